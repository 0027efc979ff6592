//! Shortens two values to the part in which they differ.
//!
//! ```text
//!   prev_kvs is [a, b, .., q, .., z], should be [a, b, .., Q, .., z]
//!   prev_kvs is (16 equal items), q, (9 equal items), should be (16 equal items), Q, ...
//! ```
//!
//! `Debug` dumps are compared by their items and fields, and any other text by its characters.

use super::dumps::{Value, in_plain_words, is_telling, spaced};

/// Number of characters up to which two values are shown whole.
const VALUE_CHARS_MAX: usize = 72;
/// Number of characters to which each side of a sentence is cut, whatever its form.
const SIDE_CHARS_MAX: usize = 200;
/// Maximum number of differing fields that are shown of a structure.
const FIELDS_MAX: usize = 3;
/// Maximum number of characters that an excerpt gives up to begin or end with a whole word.
const WORD_CHARS_MAX: usize = 10;

/// A sentence that sets the value that came against the value that was due.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Contrast<'a> {
    /// The sentence up to the value that came.
    pub(crate) subject: &'a str,
    /// The value that came; `None` if it cannot be told from the subject.
    pub(super) came: Option<&'a str>,
    pub(super) due: &'a str,
}

/// Splits "X is A, should be B" and "member 2 and its twin differ in X: A, but B after a restart".
pub(crate) fn split_contrast(text: &str) -> Option<Contrast<'_>> {
    let (first, due, verbs) = match text.strip_suffix(" after a restart") {
        Some(text) => text.rsplit_once(", but ").map(|(first, due)| (first, due, &[": "][..]))?,
        None => {
            let (first, due) = text.rsplit_once(", should be ")?;
            (first, due, &[" came as ", " is "][..])
        }
    };
    let split = verbs.iter().find_map(|verb| first.split_once(verb));
    let (subject, came) = split.map_or((first, None), |(subject, came)| (subject, Some(came)));
    Some(Contrast { subject, came, due })
}

/// Cuts both sides of a contrast around their first difference, if they are long.
pub(super) fn narrow_sides(text: String) -> String {
    let Some(Contrast { subject, came: Some(came), due }) = split_contrast(&text) else {
        return text;
    };
    let [short_came, short_due] = around_difference([came, due], SIDE_CHARS_MAX);
    let rest = text[subject.len()..].replacen(came, &short_came, 1);
    let (middle, end) = rest.rsplit_once(due).unwrap_or((&rest, ""));
    format!("{subject}{middle}{short_due}{end}")
}

/// Both values in words. Of long values, the parts that are equal are left out.
pub(super) fn contrast(came: &Value, due: &Value) -> [String; 2] {
    let whole = [came, due].map(in_plain_words);
    // Words leave out some fields, so values that differ may have equal words.
    let is_clear = whole[0] != whole[1] && whole.iter().all(|it| it.len() <= VALUE_CHARS_MAX);
    match (came, due) {
        _ if is_clear || came == due => whole,
        (Value::List(came), Value::List(due)) => contrast_items(came, due),
        (Value::Tuple(name, came), Value::Tuple(other, due)) if name == other => {
            contrast_items(came, due)
        }
        (Value::Entry(key, came), Value::Entry(other, due)) if key == other => {
            contrast(came, due).map(|words| format!("{}: {words}", in_plain_words(key)))
        }
        (Value::Struct(name, came), Value::Struct(other, due)) if name == other => {
            contrast_fields(came, due).map(|words| format!("{} with {words}", spaced(name)))
        }
        _ => around_difference([&whole[0], &whole[1]], VALUE_CHARS_MAX),
    }
}

/// The first item that differs or is missing, and the numbers of the items around it.
fn contrast_items(came: &[Value], due: &[Value]) -> [String; 2] {
    let before = came.iter().zip(due).take_while(|(came, due)| came == due).count();
    let came = &came[before..];
    let due = &due[before..];
    let ends = came.iter().rev().zip(due.iter().rev());
    let after = ends.take_while(|(came, due)| came == due).count();
    let rests = [came, due].map(|items| &items[..items.len() - after]);
    let alone = |item| excerpt(&in_plain_words(item), 0, VALUE_CHARS_MAX);
    let firsts = match rests.map(<[Value]>::first) {
        [Some(came), Some(due)] => contrast(came, due).map(Some),
        firsts => firsts.map(|first| first.map(alone)),
    };
    [0, 1].map(|side| {
        let count = |count: usize, word| match count {
            0 => None,
            1 => Some(format!("(1 {word} item)")),
            _ => Some(format!("({count} {word} items)")),
        };
        let more = count(rests[side].len().saturating_sub(1), "more");
        let parts = [count(before, "equal"), firsts[side].clone(), more, count(after, "equal")];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
    })
}

/// The fields that differ, after the first field, which mostly says what the structure is about.
fn contrast_fields(came: &[(String, Value)], due: &[(String, Value)]) -> [String; 2] {
    let pairs = came.iter().zip(due);
    let first = pairs.clone().take(1).filter(|(came, due)| came == due && is_telling(came));
    let different = pairs.filter(|(came, due)| came != due).take(FIELDS_MAX);
    let fields = first.chain(different).map(|((name, came), (_, due))| {
        let words = match came == due {
            true => [(); 2].map(|()| excerpt(&in_plain_words(came), 0, VALUE_CHARS_MAX / 2)),
            false => contrast(came, due),
        };
        words.map(|words| format!("{} {words}", spaced(name)))
    });
    let (came, due): (Vec<_>, Vec<_>) = fields.map(|[came, due]| (came, due)).unzip();
    [came.join(", "), due.join(", ")]
}

fn around_difference(texts: [&str; 2], chars_max: usize) -> [String; 2] {
    let equal = texts[0].chars().zip(texts[1].chars()).take_while(|(a, b)| a == b).count();
    texts.map(|text| excerpt(text, equal, chars_max))
}

/// Shortens a text to its beginning and the part around the character with the number `focus`.
pub(super) fn excerpt(text: &str, focus: usize, chars_max: usize) -> String {
    let chars: Vec<char> = text.chars().collect();
    if chars.len() <= chars_max {
        return text.to_owned();
    }
    // Cuts move to a space that is near, by no more than the room that the focus has around it.
    let slack = WORD_CHARS_MAX.min(chars_max / 8);
    let is_space = |place: &usize| chars[*place] == ' ';
    let back = |end: usize| (end - slack..end).rev().find(is_space).map_or(end, |it| it + 1);
    let part = |from: usize, to: usize| chars[from..to].iter().collect::<String>();
    if focus < chars_max * 2 / 3 {
        return part(0, back(chars_max - 2)) + "..";
    }
    let head = back(chars_max / 4);
    let room = chars_max - head - 2;
    let from = (focus.min(chars.len()) - room / 2).min(chars.len() - room);
    let tail = match from + room < chars.len() {
        true => back(from + room - 2),
        false => chars.len(),
    };
    let from = (from..from + slack).find(is_space).unwrap_or(from);
    let end = if tail < chars.len() { ".." } else { "" };
    format!("{}..{}{end}", part(0, head), part(from, tail))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_proto::etcdserverpb as pb;
    use quorate_proto::mvccpb::KeyValue;

    use super::super::reword;
    use super::*;

    fn said(came: impl std::fmt::Debug, due: impl std::fmt::Debug) -> String {
        reword(&format!("it is {came:?}, should be {due:?}"))
    }

    #[test]
    fn long_lists_show_the_item_that_differs_or_is_missing() {
        let kv = |n| KeyValue { key: format!("k{n}").into(), version: 1, ..<_>::default() };
        let due: Vec<_> = (0..40).map(kv).collect();
        let mut came = due.clone();
        came[30].version = 2;
        let expected = "it is (30 equal items), k30, version 2, (9 equal items), should be \
                        (30 equal items), k30, version 1, (9 equal items)";
        assert_eq!(said(&came, &due), expected);
        came.remove(30);
        let expected = "it is (30 equal items), (9 equal items), should be (30 equal items), k30, \
                        version 1, (9 equal items)";
        assert_eq!(said(&came, &due), expected);
    }

    #[test]
    fn long_value_shows_the_characters_that_differ() {
        let kv = |middle| {
            let value = format!("{0}{middle}{0}", "x".repeat(500)).into();
            KeyValue { key: "k".into(), value, ..<_>::default() }
        };
        let said = said(kv('A'), kv('B'));
        assert!(said.starts_with("it is key value with key \"k\", value \"xxx"), "{said}");
        assert!(said.contains("xAx") && said.contains("xBx") && said.len() < 250, "{said}");
    }

    #[test]
    fn field_that_words_leave_out_is_shown_if_it_differs() {
        let header = |raft_term| pb::ResponseHeader { raft_term, ..<_>::default() };
        let expected =
            "it is response header with raft term 0, should be response header with raft term 3";
        assert_eq!(said(header(0), header(3)), expected);
    }

    #[test]
    fn twins_show_the_entry_of_a_map_or_the_place_in_a_text_that_differs() {
        let twins = |came: &str, due: &str| {
            reword(&format!("member 2 and its twin differ in x: {came}, but {due} after a restart"))
        };
        let map = |ttl| (0..50).map(move |id| (id, if id == 41 { ttl } else { 60 }));
        let [came, due] = [5, 9].map(|ttl| format!("{:?}", map(ttl).collect::<BTreeMap<_, _>>()));
        let said = twins(&came, &due);
        let expected = Contrast {
            subject: "member 2 and its twin differ in x",
            came: Some("(41 equal items), 41: 5, (8 equal items)"),
            due: "(41 equal items), 41: 9, (8 equal items)",
        };
        assert_eq!(split_contrast(&said), Some(expected));
        let [came, due] = ["on", "off"].map(|word| format!("{0}{word} {0}", "a=1 ".repeat(200)));
        let said = twins(&came, &due);
        assert!(said.contains(" on ") && said.contains(" off ") && said.len() < 500, "{said}");
    }

    #[test]
    fn excerpt_keeps_its_focus_and_its_length() {
        for focus in 0..300 {
            let text: String =
                (0..300).map(|n| if n == focus { '!' } else { ['é', 'b', ' '][n % 3] }).collect();
            let excerpt = excerpt(&text, focus, 36);
            assert!(excerpt.contains('!') && excerpt.chars().count() <= 36, "{excerpt}");
        }
    }
}
