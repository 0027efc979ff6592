//! Ansible's filters and tests with regular expressions.

use minijinja::value::{Rest, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, Value};
use regex_lite::{Captures, Regex, RegexBuilder};

use super::{add_filter, bind, check_defined, count_or, invalid, required, text_or};

pub(super) fn add(environment: &mut Environment<'_>) {
    let names = ["pattern", "replacement", "ignorecase", "multiline", "count"];
    add_filter(environment, "regex_replace", names, |_, value, args| {
        let [pattern, replacement, ignorecase, multiline, count] = args;
        let (regex, text) = compile(&pattern, value, &ignorecase, &multiline)?;
        let replacement = translate(&regex, &text_or(&replacement, ""))?;
        Ok(regex.replacen(&text, count_or(&count, 0)?, replacement).into_owned())
    });
    let names = ["regex", "group", "second_group", "third_group", "ignorecase", "multiline"];
    add_filter(environment, "regex_search", names, |_, value, args| {
        let [pattern, groups @ .., ignorecase, multiline] = args;
        let (regex, text) = compile(&pattern, value, &ignorecase, &multiline)?;
        let Some(found) = regex.captures(&text) else { return Ok(Value::from(())) };
        let groups = groups.iter().filter(|group| !group.is_undefined()).map(|group| {
            let mut text = String::new();
            found.expand(&translate(&regex, &group.to_string())?, &mut text);
            Ok(text)
        });
        let groups = groups.collect::<Result<Vec<_>, Error>>()?;
        Ok(if groups.is_empty() { found[0].into() } else { groups.into() })
    });
    let names = ["regex", "multiline", "ignorecase"];
    add_filter(
        environment,
        "regex_findall",
        names,
        |_, value, [pattern, multiline, ignorecase]| {
            let (regex, text) = compile(&pattern, value, &ignorecase, &multiline)?;
            let item = |found: Captures<'_>| {
                let group = |at| Value::from(found.get(at).map_or("", |it| it.as_str()));
                match found.len() {
                    count @ (1 | 2) => group(count - 1),
                    count => (1..count).map(group).collect(),
                }
            };
            Ok(regex.captures_iter(&text).map(item).collect::<Value>())
        },
    );
    add_filter(environment, "regex_escape", [], |_, value, []| {
        Ok(regex_lite::escape(&value.to_string()))
    });
    for (name, is_at_start) in [("match", true), ("search", false), ("regex", false)] {
        let test = move |state: &State<'_, '_>, value: &Value, args: Rest<ValueOrKwargs>| {
            check_defined(state, value)?;
            let names = ["pattern", "ignorecase", "multiline"];
            let [pattern, ignorecase, multiline] = bind(&args.into_values(), names)?;
            let (regex, text) = compile(&pattern, value, &ignorecase, &multiline)?;
            Ok::<_, Error>(regex.find(&text).is_some_and(|it| !is_at_start || it.start() == 0))
        };
        environment.add_test(name, test);
    }
}

/// Returns the expression for this value, and the value's text.
fn compile(
    pattern: &Value,
    value: &Value,
    ignorecase: &Value,
    multiline: &Value,
) -> Result<(Regex, String), Error> {
    let mut source = required(pattern)?;
    let text = value.to_string();
    // Python's `$` also matches before a final newline. Without look-ahead, that can be said only
    // if the text has no other: it is then the end of any line.
    if text.strip_suffix('\n').is_some_and(|line| !line.contains('\n')) {
        let parts = Regex::new(r"(?s)\\.|\[\^?\]?(?:\\.|\[:\w+:\]|[^\]])*\]|\$");
        let widen = |it: &Captures<'_>| if &it[0] == "$" { "(?m:$)" } else { &it[0] }.to_owned();
        source = parts.expect("the pattern is valid").replace_all(&source, widen).into();
    }
    let mut builder = RegexBuilder::new(&source);
    let built =
        builder.case_insensitive(ignorecase.is_true()).multi_line(multiline.is_true()).build();
    let unusable = |error| invalid(format!("cannot use the pattern {pattern:?}: {error}"));
    Ok((built.map_err(unusable)?, text))
}

/// Translates Python's replacement, with `\1` and `\g<name>`, into one with `${1}`.
fn translate(regex: &Regex, python: &str) -> Result<String, Error> {
    // Jinja reads '\1' as a control character, which nobody means here.
    if python.contains(|it| ('\u{1}'..='\u{7}').contains(&it)) {
        return Err(Error::new(ErrorKind::BadEscape, r"write a group as '\\1'"));
    }
    let special = Regex::new(r"\$|\\(?:(\d\d?)|g<(\w+)>|(.))").expect("the pattern is valid");
    let mut unknown = None;
    let translated = special.replace_all(python, |found: &Captures<'_>| {
        let group = found.get(1).or(found.get(2)).map(|it| it.as_str());
        let exists = |group: &str| {
            group.parse().is_ok_and(|at: usize| at < regex.captures_len())
                || regex.capture_names().any(|name| name == Some(group))
        };
        match (group, &found[0]) {
            (Some(group), _) if exists(group) => format!("${{{group}}}"),
            (_, r"\n") => "\n".into(),
            (_, r"\r") => "\r".into(),
            (_, r"\t") => "\t".into(),
            (_, r"\\") => r"\".into(),
            (_, other) if other.contains(char::is_alphanumeric) => {
                unknown.insert(other.to_owned()).clone()
            }
            (_, other) => other.replace('$', "$$"),
        }
    });
    match unknown {
        Some(unknown) => Err(invalid(format!("the pattern has no group {unknown}"))),
        None => Ok(translated.into()),
    }
}
