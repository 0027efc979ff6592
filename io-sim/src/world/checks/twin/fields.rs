//! Compares two values field by field, by their `Debug` texts.
//!
//! ```text
//!   A { b: [C { d: 1 }, C { d: 2 }], e: Time(7) }     a.b     [C, C]
//!                                                     a.b.d   1; 2
//!                                                     a.e     Time()
//! ```
//!
//! A field is named by its path, and has the texts of all its occurrences. Instants are left out,
//! because a restart begins every timer anew.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::meant::ExpectedDifferences;

/// Characters that a message shows before and after the first difference.
const CONTEXT_CHARS: usize = 50;

/// Checks that the value of a running member and that of its twin differ only as they are meant to.
pub(super) fn compare(
    expected: &mut ExpectedDifferences,
    name: &str,
    running: &dyn Debug,
    twin: &dyn Debug,
) -> Result<(), String> {
    let texts = [format!("{running:?}"), format!("{twin:?}")];
    if texts[0] == texts[1] {
        return Ok(());
    }
    let [running, twin] = texts.each_ref().map(|text| split(name, text));
    // A field that one side lacks has a parent that differs.
    for (path, a) in &running {
        if let Some(b) = twin.get(path).filter(|b| *b != a && !expected.excuses(path)) {
            return Err(describe(path, a, b));
        }
    }
    Ok(())
}

/// Describes the difference between two values that must be equal, instants included.
pub(super) fn contrast<T: Debug + PartialEq>(name: &str, running: &T, twin: &T) -> Option<String> {
    (running != twin).then(|| describe(name, &format!("{running:?}"), &format!("{twin:?}")))
}

fn describe(path: &str, running: &str, twin: &str) -> String {
    let [running, twin] = excerpts(running, twin);
    format!("in {path}: {running}, but {twin} after a restart")
}

/// The text of each field, without that of the fields inside it.
fn split(name: &str, text: &str) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::<String, String>::new();
    let mut path = name.to_owned();
    // For each open bracket: the length of the path before it, if it begins a structure.
    let mut open: Vec<Option<usize>> = Vec::new();
    let bytes = text.as_bytes();
    let mut from = 0;
    let mut at = 0;
    let mut add = |path: &String, piece: &str, end: &str| match fields.get_mut(path) {
        Some(text) => text.extend([piece, end]),
        None => _ = fields.insert(path.clone(), [piece, end].concat()),
    };
    while let Some(&byte) = bytes.get(at) {
        at += 1;
        match (byte, open.last()) {
            (b'"', _) => at += quoted_len(&bytes[at..]),
            (b'(', _) if text[..at].ends_with("Time(") => {
                add(&path, &text[from..at], "");
                at += bytes[at..].iter().take_while(|it| it.is_ascii_digit()).count();
                from = at;
                open.push(None);
            }
            (b'{', _) if text[..at].ends_with(" {") && text[at..].starts_with(' ') => {
                add(&path, &text[from..at - 2], "");
                open.push(Some(path.len()));
                at += enter_field(&mut path, &text[at..]);
                from = at;
            }
            (b',' | b'}', Some(&Some(parent))) => {
                add(&path, text[from..at - 1].trim_end(), "; ");
                path.truncate(parent);
                if byte == b',' {
                    at += enter_field(&mut path, &text[at..]);
                } else {
                    open.pop();
                }
                from = at;
            }
            (b'(' | b'[' | b'{', _) => open.push(None),
            (b')' | b']' | b'}', _) => _ = open.pop(),
            _ => {}
        }
    }
    add(&path, &text[from..], "");
    fields
}

/// The length of the rest of a string, with its closing quote.
fn quoted_len(rest: &[u8]) -> usize {
    let mut at = 0;
    while rest.get(at).is_some_and(|byte| *byte != b'"') {
        at += 1 + usize::from(rest[at] == b'\\');
    }
    rest.len().min(at + 1)
}

/// Adds the name in ` name: ` to the path, and returns the length of that text.
fn enter_field(path: &mut String, rest: &str) -> usize {
    let name = rest.bytes().skip(1).take_while(|it| it.is_ascii_alphanumeric() || *it == b'_');
    let end = 1 + name.count();
    // A structure may end with `..`.
    if !rest[end..].starts_with(": ") {
        return 0;
    }
    path.extend([".", &rest[1..end]]);
    end + 2
}

/// The parts of two texts around their first difference.
fn excerpts(a: &str, b: &str) -> [String; 2] {
    let same = a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count();
    let start = same.saturating_sub(CONTEXT_CHARS / 2);
    [a, b].map(|text| {
        let text = text.trim_end_matches("; ");
        let shown: String = text.chars().skip(start).take(same - start + CONTEXT_CHARS).collect();
        let dots = |is_cut: bool| if is_cut { ".." } else { "" };
        format!("{}{shown}{}", dots(start > 0), dots(!text.ends_with(&shown)))
    })
}

/// The fields of a message that are set, without its header.
pub(super) fn without_defaults(message: &dyn Debug) -> String {
    let is_set = |(path, text): &(String, String)| {
        !["None; ", "0; "].contains(&text.as_str())
            && !text.starts_with("Some(")
            && path.starts_with('.')
            && !path.starts_with(".header")
    };
    let fields = split("", &format!("{message:?}")).into_iter().filter(is_set);
    let fields =
        fields.map(|(path, text)| format!("{} {}", &path[1..], text.trim_end_matches("; ")));
    fields.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_split_by_the_paths_of_its_fields() {
        let text = r#"A { b: [C { d: 1 }, C { d: "}, \" {" }], e: {1: Time(7)}, f: G { .. } }"#;
        let fields: Vec<_> =
            split("a", text).into_iter().map(|(k, v)| format!("{k} {v}")).collect();
        let expected =
            ["a A", "a.b [C, C]; ", r#"a.b.d 1; "}, \" {"; "#, "a.e {1: Time()}; ", "a.f G ..; ; "];
        assert_eq!(fields, expected);
    }

    #[test]
    fn the_place_of_a_difference_stays_in_a_long_text() {
        let list = |odd| Vec::from_iter((0..1_000).map(|n| if n == 500 { odd } else { 1 }));
        let what =
            compare(&mut ExpectedDifferences::default(), "list", &list(7), &list(8)).unwrap_err();
        assert!(what.contains("1, 7, 1") && what.contains("1, 8, 1") && what.len() < 200, "{what}");
    }
}
