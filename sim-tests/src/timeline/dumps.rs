//! Rewrites `Debug` output within a sentence as words.
//!
//! ```text
//!   kvs[0] is KeyValue { key: b"a", mod_revision: 5, value: b"x", lease: 0 }, should be None
//!   kvs[0] is a="x" of revision 5, should be none
//! ```
//!
//! Oracles describe violations with `Debug`, which is exact but full of defaults and type names.

use std::fmt::Write;

use super::contrast::{contrast, narrow_sides};

/// A value in `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// A number, a string or a unit variant, as it is printed.
    Atom(String),
    /// A list, a set or a map.
    List(Vec<Value>),
    /// Key and value in a map.
    Entry(Box<Value>, Box<Value>),
    Tuple(String, Vec<Value>),
    Struct(String, Vec<(String, Value)>),
}

/// Types whose only field says everything.
const WRAPPERS: [&str; 8] =
    ["Some", "Ok", "Err", "LogIndex", "Revision", "LeaseId", "StreamId", "WatchId"];

/// Fields that only repeat what the sentence says.
const NOISE: [&str; 4] = ["header", "cluster_id", "raft_term", "is_leader"];

/// Words that set the dump behind them against the dump before them. `assert_eq!` has the last.
const LINKS: [&str; 3] = [", should be ", ", but ", "\n right: "];

/// Replaces each `Debug` dump in a text by words. Two long values that the text sets against each
/// other are shortened to the part in which they differ.
#[must_use]
pub(crate) fn reword(text: &str) -> String {
    let mut reworded = String::with_capacity(text.len());
    let mut rest = text;
    let mut is_boundary = true;
    while let Some(first) = rest.chars().next() {
        let found = is_boundary.then(|| linked(rest).or_else(|| composite(rest))).flatten();
        if let Some((words, behind)) = found {
            reworded += &words;
            rest = behind;
            is_boundary = false;
            continue;
        }
        reworded.push(first);
        rest = &rest[first.len_utf8()..];
        is_boundary = !first.is_alphanumeric() && first != '_' && first != '"';
    }
    narrow_sides(reworded)
}

/// Two dumps with a link between them at the start of the text, in words, and the rest.
fn linked(text: &str) -> Option<(String, &str)> {
    let (came, rest) = parse(text).filter(|(came, _)| !matches!(came, Value::Atom(_)))?;
    let link = LINKS.iter().find(|link| rest.starts_with(**link))?;
    let (due, rest) = parse(&rest[link.len()..])?;
    if matches!(&due, Value::Atom(word) if word != "None") {
        return None;
    }
    Some((contrast(&came, &due).join(link), rest))
}

/// The dump at the start of the text in words, and the rest. A plain word or number is no dump.
fn composite(text: &str) -> Option<(String, &str)> {
    let first = text.chars().next()?;
    let is_bytes = text.starts_with("b\"");
    if !(first.is_uppercase() || first == '[' || is_bytes) {
        return None;
    }
    let (value, rest) = parse(text)?;
    let is_word = matches!(&value, Value::Atom(atom) if !is_bytes && atom != "None");
    (!is_word).then(|| (in_plain_words(&value), rest))
}

fn parse(text: &str) -> Option<(Value, &str)> {
    let first = text.chars().next()?;
    match first {
        '[' | '(' | '{' => {
            let end = [']', ')', '}']["[({".find(first)?];
            let (items, rest) = parse_items(&text[1..], end)?;
            Some((Value::List(items), rest))
        }
        '"' => parse_string(text),
        _ if text.starts_with("b\"") => parse_string(&text[1..]),
        _ => parse_named(text),
    }
}

/// Parses values up to the closing bracket.
fn parse_items(mut text: &str, end: char) -> Option<(Vec<Value>, &str)> {
    let mut items = Vec::new();
    loop {
        if let Some(rest) = text.strip_prefix(end) {
            return Some((items, rest));
        }
        let (mut item, mut rest) = parse(text)?;
        if let Some(behind) = rest.strip_prefix(": ").filter(|_| end == '}') {
            let (value, behind) = parse(behind)?;
            item = Value::Entry(item.into(), value.into());
            rest = behind;
        }
        items.push(item);
        text = rest.strip_prefix(", ").unwrap_or(rest);
        if text.len() == rest.len() && !rest.starts_with(end) {
            return None;
        }
    }
}

fn parse_string(text: &str) -> Option<(Value, &str)> {
    let mut is_escaped = false;
    for (at, char) in text.char_indices().skip(1) {
        match char {
            '"' if !is_escaped => {
                return Some((Value::Atom(text[..=at].to_owned()), &text[at + 1..]));
            }
            _ => is_escaped = char == '\\' && !is_escaped,
        }
    }
    None
}

/// Parses `7`, `None`, `Term(7)`, `Role { term: .. }`.
fn parse_named(text: &str) -> Option<(Value, &str)> {
    let is_part = |char: char| char.is_alphanumeric() || "_-.+".contains(char);
    let end = text.find(|char| !is_part(char)).unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    // A full stop or a dash behind a word belongs to the sentence.
    let trimmed = name.trim_end_matches(['.', '-']);
    let (name, rest) = if trimmed == name { (name, rest) } else { text.split_at(trimmed.len()) };
    if name.is_empty() {
        return None;
    }
    if let Some(inner) = rest.strip_prefix('(') {
        let (items, rest) = parse_items(inner, ')')?;
        return Some((Value::Tuple(name.to_owned(), items), rest));
    }
    if let Some(inner) = rest.strip_prefix(" { ") {
        let (fields, rest) = parse_fields(inner)?;
        return Some((Value::Struct(name.to_owned(), fields), rest));
    }
    Some((Value::Atom(name.to_owned()), rest))
}

type Fields = Vec<(String, Value)>;

fn parse_fields(mut text: &str) -> Option<(Fields, &str)> {
    let mut fields = Vec::new();
    loop {
        let (name, rest) = text.split_once(": ")?;
        if !name.chars().all(|char| char.is_alphanumeric() || "_#".contains(char)) {
            return None;
        }
        let (value, rest) = parse(rest)?;
        fields.push((name.trim_start_matches("r#").to_owned(), value));
        match rest.strip_prefix(", ") {
            Some(more) => text = more,
            None => return Some((fields, rest.strip_prefix(" }")?)),
        }
    }
}

pub(super) fn in_plain_words(value: &Value) -> String {
    match value {
        // A unit variant or struct. Strings begin with a quote.
        Value::Atom(atom) if atom.starts_with(char::is_uppercase) => spaced(atom),
        Value::Atom(atom) => atom.clone(),
        Value::List(items) if items.is_empty() => "none".to_owned(),
        Value::List(items) => listed(items),
        Value::Entry(key, value) => format!("{}: {}", in_plain_words(key), in_plain_words(value)),
        Value::Tuple(name, items) => match (name.as_str(), items.as_slice()) {
            ("Term", [number]) => format!("term {}", in_plain_words(number)),
            ("MemberId", [number]) => format!("member {}", in_plain_words(number)),
            (name, [item]) if WRAPPERS.contains(&name) => in_plain_words(item),
            (_, [item @ (Value::Tuple(..) | Value::Struct(..))]) => in_plain_words(item),
            (name, items) => format!("{} {}", spaced(name), listed(items)),
        },
        Value::Struct(name, fields) if name == "KeyValue" => key_value(fields),
        Value::Struct(name, fields) => structure(name, fields),
    }
}

fn listed(items: &[Value]) -> String {
    items.iter().map(in_plain_words).collect::<Vec<_>>().join(", ")
}

/// The type's name and every field that has a value.
fn structure(name: &str, fields: &[(String, Value)]) -> String {
    let mut text = spaced(name);
    let said = fields.iter().filter(|field| is_telling(field));
    for (place, (name, value)) in said.enumerate() {
        let name = spaced(name);
        let value = in_plain_words(value);
        let separator = if place == 0 { " with" } else { "," };
        // `term: Term(7)` is "term 7", not "term term 7".
        let name = if value.starts_with(&name) { "" } else { &name };
        let gap = if name.is_empty() { "" } else { " " };
        write!(text, "{separator}{gap}{name} {value}").expect("a string takes all");
    }
    text
}

/// Whether a field is worth its words.
pub(super) fn is_telling((name, value): &(String, Value)) -> bool {
    !is_default(value) && !NOISE.contains(&name.as_str())
}

fn is_default(value: &Value) -> bool {
    match value {
        Value::Atom(atom) => ["0", "\"\"", "None", "false", "0.0"].contains(&atom.as_str()),
        Value::List(items) => items.is_empty(),
        Value::Tuple(_, items) => items.len() == 1 && is_default(&items[0]),
        Value::Struct(..) | Value::Entry(..) => false,
    }
}

/// `a="x" of revision 5, version 2, lease 7`.
fn key_value(fields: &[(String, Value)]) -> String {
    let field = |wanted: &str| {
        let found = fields.iter().find(|(name, value)| name == wanted && !is_default(value));
        found.map(|(_, value)| in_plain_words(value))
    };
    let key = field("key").unwrap_or_default();
    let mut text = key.trim_matches('"').to_owned();
    if let Some(value) = field("value") {
        text += &format!("={value}");
    }
    let parts = [
        ("mod_revision", " of revision "),
        ("create_revision", ", created at "),
        ("version", ", version "),
        ("lease", ", lease "),
    ];
    for (name, words) in parts {
        text += &field(name).map_or_else(String::new, |value| format!("{words}{value}"));
    }
    text
}

/// `KeyValue` and `key_value` as `key value`.
pub(super) fn spaced(name: &str) -> String {
    let mut text = String::new();
    for char in name.chars() {
        if char.is_uppercase() && !text.is_empty() && !text.ends_with(' ') {
            text.push(' ');
        }
        text.extend(char.to_lowercase());
    }
    text.replace("ur_ls", "URLs").replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dumps_within_a_sentence_become_words_and_the_rest_stays() {
        let kv = "KeyValue { key: b\"k000/1\", create_revision: 3, mod_revision: 5, version: 2, \
                  value: b\"v1\\\"7\", lease: 0 }";
        let role = "Role { term: Term(9), leader: Some(MemberId(d)), is_leader: false }";
        for (text, expected) in [
            (
                format!("kvs[0] is {kv}, should be None"),
                "kvs[0] is k000/1=\"v1\\\"7\" of revision 5, created at 3, version 2, should be \
                 none",
            ),
            (
                format!("no leader for 10 election timeouts: [{role}, {role}]"),
                "no leader for 10 election timeouts: role with term 9, leader member d, role with \
                 term 9, leader member d",
            ),
            (
                "voters [1, 2] and learners [], should be [1] and []".to_owned(),
                "voters 1, 2 and learners none, should be 1 and none",
            ),
            (
                "operation 7 (Put by client 2 on member 1): The end. {x} [y".to_owned(),
                "operation 7 (Put by client 2 on member 1): The end. {x} [y",
            ),
            (
                "Ok(Response(Put(PutResponse { header: None, prev_kv: None }))) at 5".to_owned(),
                "put response at 5",
            ),
        ] {
            assert_eq!(reword(&text), expected);
        }
    }
}
