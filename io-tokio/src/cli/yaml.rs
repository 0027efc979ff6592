//! Reads a YAML file and keeps every value as it was typed.
//!
//! ```text
//! name: 01               Plain("01"), which a setting may take as text
//! snapshot-count: 1e+04  Plain("1e+04"), which `decimal` writes as 10000
//! name: '01'             Quoted("01")
//! ```
//!
//! etcd reads YAML 1.1: `yes` is a boolean, `010` is 8, and `<<` merges maps. The last of equal
//! keys counts, and only the first document is read.
//!
//! See go.yaml.in/yaml/v2 v2.4.4 `resolve.go`, `decode.go`

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use granit_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use crate::units::parse_integer;

/// The entries of a map.
pub(super) type Map = BTreeMap<String, Value>;

/// A value of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// Text without quotes, whose type depends on the setting.
    Plain(String),
    /// Text in quotes, or in a block.
    Quoted(String),
    List(Rc<Vec<Self>>),
    Map(Rc<Map>),
}

impl Value {
    /// Whether it stands for an unset value.
    pub(super) fn is_null(&self) -> bool {
        let nulls = ["", "~", "null", "Null", "NULL"];
        matches!(self, Self::Plain(text) if nulls.contains(&text.as_str()))
    }
}

/// Writes a plain number in decimal digits: `0x10` and `1.6e+01` as `16`.
pub(super) fn decimal(text: &str) -> Option<String> {
    let text = text.replace('_', "");
    if let Some(number) = parse_integer(&text) {
        return Some(number.to_string());
    }
    let has_digits_only = text.chars().all(|c| c.is_ascii_digit() || "+-.eE".contains(c));
    text.parse().ok().filter(|_| has_digits_only).map(|number: f64| number.to_string())
}

/// The value of a plain boolean.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Some(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Some(false)
        }
        _ => None,
    }
}

/// Reads the first document.
pub(super) fn parse(bytes: &[u8]) -> Result<Value, String> {
    // A byte order mark tells UTF-16 from UTF-8.
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        return Err(format!("it is not valid {}; save it as UTF-8", encoding.name()));
    }
    let mut reader = Reader { events: Parser::new_from_str(&text), anchors: HashMap::new() };
    loop {
        match reader.next()? {
            Event::StreamStart { .. } | Event::DocumentStart { .. } => {}
            Event::StreamEnd { .. } => return Ok(Value::Plain(String::new())),
            event => {
                let value = reader.value(event)?;
                // Reading one more event reports a syntax error directly after the value.
                reader.next()?;
                return Ok(value);
            }
        }
    }
}

/// Returns the top-level entries as they were written, including those that [`parse`] drops:
/// repeated keys, and the entries of later documents. Stops at the first error.
pub(super) fn written_entries(bytes: &[u8]) -> Vec<(String, Value)> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    let mut reader = Reader { events: Parser::new_from_str(&text), anchors: HashMap::new() };
    let mut entries = Vec::new();
    loop {
        match reader.next() {
            Ok(Event::MappingStart { .. }) => {}
            Ok(Event::StreamEnd { .. }) | Err(_) => return entries,
            Ok(_) => continue,
        }
        loop {
            match reader.entry() {
                Ok(Some((Value::Plain(key) | Value::Quoted(key), value))) => {
                    entries.push((key, value))
                }
                Ok(None) => break,
                Ok(Some(_)) | Err(_) => return entries,
            }
        }
    }
}

/// Builds values from the parser's events. The parser limits how deep they are nested.
struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// Values that an alias may repeat.
    anchors: HashMap<usize, Value>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        match self.events.next_event() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(error.to_string()),
            None => Ok(Event::stream_end()),
        }
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event<'a>) -> Result<Value, String> {
        let (value, anchor) = match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (scalar(value.into_owned(), style, tag.as_deref())?, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => (self.list()?, anchor_id),
            Event::MappingStart { anchor_id, .. } => (self.map()?, anchor_id),
            Event::Alias { anchor_id, .. } => {
                let value = self.anchors.get(&anchor_id).cloned();
                return value.ok_or_else(|| "an alias stands inside its own anchor".to_owned());
            }
            _ => return Err("it ends too early".to_owned()),
        };
        // The parser gives a value without an anchor the ID 0.
        if anchor != 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn list(&mut self) -> Result<Value, String> {
        let mut values = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd { .. } => return Ok(Value::List(Rc::new(values))),
                event => values.push(self.value(event)?),
            }
        }
    }

    /// Reads the next key of a map with its value; `None` at the map's end.
    fn entry(&mut self) -> Result<Option<(Value, Value)>, String> {
        let key = match self.next()? {
            Event::MappingEnd { .. } => return Ok(None),
            event => self.value(event)?,
        };
        let event = self.next()?;
        Ok(Some((key, self.value(event)?)))
    }

    fn map(&mut self) -> Result<Value, String> {
        let mut map = Map::new();
        loop {
            let Some((key, value)) = self.entry()? else { return Ok(Value::Map(Rc::new(map))) };
            match key {
                key if key.is_null() => return Err("a value has no key".to_owned()),
                Value::Plain(key) if key == "<<" => merge(&mut map, &value)?,
                Value::Plain(key) | Value::Quoted(key) => {
                    map.insert(key, value);
                }
                Value::List(_) | Value::Map(_) => return Err("a key must be a text".to_owned()),
            }
        }
    }
}

/// Adds the entries of other maps. In a list of maps, the first one with a key counts.
fn merge(map: &mut Map, value: &Value) -> Result<(), String> {
    match value {
        Value::Map(other) => {
            map.extend(other.iter().map(|(key, value)| (key.clone(), value.clone())));
            Ok(())
        }
        Value::List(others) if others.iter().all(|other| matches!(other, Value::Map(_))) => {
            others.iter().rev().try_for_each(|other| merge(map, other))
        }
        _ => Err("<< must be followed by a map, or by a list of maps".to_owned()),
    }
}

/// Makes a value from text. A tag such as `!!str` decides whether the value counts as plain or
/// quoted, whatever its style.
fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, String> {
    let is_plain = match tag.map(|tag| (tag.core_suffix(), tag)) {
        None => matches!(style, ScalarStyle::Plain { .. }),
        Some((Some("int" | "float" | "bool" | "null"), _)) => true,
        Some((None, tag)) if tag.to_string().ends_with("binary") => {
            return Err("!!binary is not supported; write the value as text".to_owned());
        }
        Some(_) => false,
    };
    Ok(if is_plain { Value::Plain(text) } else { Value::Quoted(text) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(text: &str) -> Value {
        Value::Plain(text.to_owned())
    }

    fn entries(text: &[u8]) -> Vec<(String, Value)> {
        match parse(text) {
            Ok(Value::Map(map)) => map.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn values_stay_as_they_were_typed() {
        for text in ["01", "1.10", "1e3", "yes", "2024-01-01", "0x10", "a:b", "1_0"] {
            let found = entries(format!("a: {text}").as_bytes());
            assert_eq!(found, [("a".to_owned(), plain(text))]);
        }
        let quoted = Value::Quoted("5".to_owned());
        for text in ["'5'", "\"5\"", "!!str 5", "|-\n 5"] {
            assert_eq!(entries(format!("a: {text}").as_bytes())[0].1, quoted, "{text}");
        }
        assert_eq!(entries(b"a: !!int '5'")[0].1, plain("5"));
    }

    #[test]
    fn numbers_are_read_as_yaml_1_1_has_them() {
        for (text, number) in [
            ("8.589934592e+09", Some("8589934592")),
            ("1.048576e+07", Some("10485760")),
            ("0x10", Some("16")),
            ("010", Some("8")),
            ("08", Some("8")),
            ("0b11", Some("3")),
            ("+1_000", Some("1000")),
            ("-5.", Some("-5")),
            ("1.5", Some("1.5")),
            ("1e21", Some("1000000000000000000000")),
            ("1:30", None),
            ("inf", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(decimal(text).as_deref(), number, "{text}");
        }
    }

    #[test]
    fn encodings_with_a_bom_are_read() {
        let text = "\u{feff}a: \u{e4}\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), &little, &big] {
            assert_eq!(entries(bytes), [("a".to_owned(), plain("\u{e4}"))]);
        }
        let error = parse(b"a: \xe4").unwrap_err();
        assert_eq!(error, "it is not valid UTF-8; save it as UTF-8");
    }

    #[test]
    fn the_last_of_equal_keys_counts_and_the_first_document() {
        for text in [
            "a: 1\na: 2",
            "a: 2\n---\na: 3",
            "%YAML 1.1\n---\na: 2\n...\n[",
            "<<: {a: 1}\na: 2",
            "a: 1\n<<: [{a: 2}, {a: 3}]",
        ] {
            assert_eq!(entries(text.as_bytes()), [("a".to_owned(), plain("2"))], "{text}");
        }
        for text in ["", "# a\n", "---\n", "~"] {
            assert!(parse(text.as_bytes()).unwrap().is_null(), "{text:?}");
        }
    }

    #[test]
    fn invalid_yaml_is_refused() {
        for (text, why) in [
            ("a: &x [*x]", "an alias stands inside its own anchor"),
            ("? [a]\n: 1", "a key must be a text"),
            (": 1", "a value has no key"),
            ("<<: 1", "<< must be followed by a map, or by a list of maps"),
            ("a: !!binary YQ==", "!!binary is not supported; write the value as text"),
        ] {
            assert_eq!(parse(text.as_bytes()).unwrap_err(), why, "{text}");
        }
        for text in ["a: [", "a: b: c", "a: *no", "a: 1\n]", &"[".repeat(10_000)] {
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
