//! Filters that write a value for another program, or read one: JSON, YAML, shell, base64, hashes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::value::Serde;
use minijinja::{Environment, Error, ErrorKind, Value};
use serde_json::Value as Json;
use serde_json::ser::{PrettyFormatter, Serializer};
use sha2::Digest as _;

use super::methods::padding;
use super::{add_filter, count_or, given, invalid, text_or, visit};

pub(super) fn add(environment: &mut Environment<'_>) {
    for name in ["json", "yaml"] {
        add_filter(environment, name, [], |_, value, []| Ok(one_line(&sorted(value)?)));
    }
    add_filter(environment, "tojson", ["indent"], |_, value, [indent]| {
        let text = python_json(&sorted(value)?, &indent)?;
        Ok(escape(&text, |it| it > '~' || "<>&'".contains(it)))
    });
    for (name, is_nice) in [("to_json", false), ("to_nice_json", true)] {
        let names = ["indent", "sort_keys", "ensure_ascii"];
        add_filter(environment, name, names, move |_, value, [indent, is_sorted, is_ascii]| {
            let indent = if is_nice && indent.is_undefined() { 4.into() } else { indent };
            let sorted = Value::from(Serde(sorted(value)?));
            let is_sorted = given(&is_sorted).map_or(is_nice, Value::is_true);
            let text = python_json(if is_sorted { &sorted } else { value }, &indent)?;
            Ok(escape(&text, |it| it > '~' && given(&is_ascii).is_none_or(Value::is_true)))
        });
    }
    for (name, usual) in [("to_yaml", 2), ("to_nice_yaml", 4)] {
        add_filter(environment, name, ["indent"], move |_, value, [indent]| {
            let indent = count_or(&indent, usual)?.clamp(2, 9);
            Ok(yaml_lines(&sorted(value)?, indent).join("\n") + "\n")
        });
    }
    let not_json = |error| invalid(format!("not JSON: {error}"));
    environment.add_filter("fromjson", move |text: &str| {
        serde_json::from_str::<Json>(text).map(|it| Value::from(Serde(it))).map_err(not_json)
    });
    environment.add_filter("from_json", move |text: &str| {
        serde_json::from_str::<Value>(text).map_err(not_json)
    });
    add_filter(environment, "shell", [], |_, value, []| shell(value));
    add_filter(environment, "quote", [], |_, value, []| {
        let text = text_or(value, "");
        let is_plain =
            text.chars().all(|it| it.is_ascii_alphanumeric() || "_@%+=:,./-".contains(it));
        if is_plain && !text.is_empty() { Ok(text) } else { shell(&text.into()) }
    });
    add_filter(environment, "b64encode", [], |_, value, []| Ok(STANDARD.encode(value.to_string())));
    add_filter(environment, "b64decode", [], |_, value, []| {
        // The program `base64` breaks its output into lines.
        let letters: String = value.to_string().split_ascii_whitespace().collect();
        let bytes = STANDARD.decode(letters).map_err(|it| invalid(format!("not base64: {it}")))?;
        String::from_utf8(bytes).map_err(|_| invalid("the decoded value is not UTF-8"))
    });
    add_filter(environment, "hash", ["hashtype"], |_, value, [kind]| {
        hash(value, &text_or(&kind, "sha1"))
    });
    add_filter(environment, "checksum", [], |_, value, []| hash(value, "sha1"));
}

/// Converts a value, which sorts the keys of its maps. Nothing undefined becomes `null`.
fn sorted(value: &Value) -> Result<Json, Error> {
    let check =
        |it: &Value| if it.is_undefined() { Err(ErrorKind::UndefinedError.into()) } else { Ok(()) };
    visit(value, 0, &check)?;
    serde_json::to_value(value).map_err(|error| invalid(error.to_string()))
}

/// Writes JSON on one line, which is also YAML: what only YAML cannot have in a text is escaped.
fn one_line(value: &Json) -> String {
    escape(&value.to_string(), |it| {
        matches!(
            it,
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
    })
}

/// Writes JSON with the spaces of Python's `json.dumps`.
fn python_json(value: &impl serde::Serialize, indent: &Value) -> Result<String, Error> {
    let spaces = padding(" ", count_or(indent, 0)?)?;
    let mut bytes = Vec::new();
    let formatter = PrettyFormatter::with_indent(spaces.as_bytes());
    let written = value.serialize(&mut Serializer::with_formatter(&mut bytes, formatter));
    written.map_err(|error| invalid(error.to_string()))?;
    let text = String::from_utf8_lossy(&bytes);
    // Line breaks within texts are escaped, so these are all between items.
    Ok(if given(indent).is_some() {
        text.into()
    } else {
        text.replace(",\n", ", ").replace('\n', "")
    })
}

/// Escapes characters that JSON has only within texts.
fn escape(json: &str, is_escaped: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if is_escaped(character) {
            let mut units = [0; 2];
            text.extend(character.encode_utf16(&mut units).iter().map(|it| format!("\\u{it:04x}")));
        } else {
            text.push(character);
        }
    }
    text
}

/// Writes YAML in block style.
fn yaml_lines(value: &Json, indent: usize) -> Vec<String> {
    let mut lines = Vec::new();
    match value {
        Json::Array(items) if !items.is_empty() => {
            for item in items {
                let mut inner = yaml_lines(item, indent).into_iter();
                let is_block = inner.len() > 1 || item.is_object() || item.is_array();
                let width = if is_block { indent } else { 2 };
                lines.extend(inner.next().map(|first| format!("{:width$}{first}", "-")));
                lines.extend(inner.map(|line| format!("{:width$}{line}", "")));
            }
        }
        Json::Object(map) if !map.is_empty() => {
            for (key, item) in map {
                let key = yaml_text(key);
                let inner = yaml_lines(item, indent);
                let width = match item {
                    Json::Array(items) if !items.is_empty() => 0,
                    Json::Object(map) if !map.is_empty() => indent,
                    _ => {
                        lines.push(format!("{key}: {}", inner.concat()));
                        continue;
                    }
                };
                lines.push(format!("{key}:"));
                lines.extend(inner.iter().map(|line| format!("{:width$}{line}", "")));
            }
        }
        Json::String(text) => lines.push(yaml_text(text)),
        _ => lines.push(value.to_string()),
    }
    lines
}

/// Quotes a text unless every version of YAML reads it as that text.
fn yaml_text(text: &str) -> String {
    let words = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_./-".contains(it))
        && !words.contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text.into() } else { one_line(&text.into()) }
}

/// Writes one word for a POSIX shell.
fn shell(value: &Value) -> Result<String, Error> {
    let text = value.to_string();
    if text.contains('\0') {
        return Err(invalid("a shell cannot take a zero byte"));
    }
    Ok(format!("'{}'", text.replace('\'', r"'\''")))
}

fn hash(value: &Value, kind: &str) -> Result<String, Error> {
    let text = value.to_string();
    let digest = match kind {
        "md5" => md5::Md5::digest(text).to_vec(),
        "sha1" => sha1::Sha1::digest(text).to_vec(),
        "sha256" => sha2::Sha256::digest(text).to_vec(),
        "sha512" => sha2::Sha512::digest(text).to_vec(),
        _ => return Err(invalid("hash takes md5, sha1, sha256 or sha512")),
    };
    Ok(digest.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat())
}
