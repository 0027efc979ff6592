//! Faults, the places at which they happen, and their text.
//!
//! ```text
//! compact at event 4 of watch svc/
//! lose at write 7 to /test/*/n
//! ```

use std::fmt;

/// Most characters of a key in a place. Longer keys with the same beginning share a place.
const KEY_CHARS_MAX: usize = 200;
/// A hexadecimal word of this length is taken for an ID that changes from run to run.
const ID_CHARS_MIN: usize = 8;

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// An event is withheld, the history is compacted beyond it, and the stream ends.
    Compact,
    /// A lease ends.
    Expire,
    /// A stream ends.
    Break,
    /// All connections fail for a while.
    Cut,
    /// A write is applied, and answered with a timeout.
    Lose,
    /// A watch is created late.
    Delay,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Compact => "compact",
            Self::Expire => "expire",
            Self::Break => "break",
            Self::Cut => "cut",
            Self::Lose => "lose",
            Self::Delay => "delay",
        }
    }

    /// Whether calls fail, so that a test may fail merely because it passes their error on.
    pub(super) fn fails_calls(self) -> bool {
        matches!(self, Self::Cut | Self::Lose)
    }
}

/// Something that a client does, or is about to be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// A watch gets the events of one revision.
    Event,
    /// A lease gets its first key.
    Attach,
    /// A call has changed a key.
    Write,
    /// A watch is asked for.
    Start,
    /// A lease is to be renewed.
    Renewal,
}

impl Step {
    const ALL: [Self; 5] = [Self::Event, Self::Attach, Self::Write, Self::Start, Self::Renewal];

    /// The faults that can happen at this step.
    pub(super) fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Event => &[Kind::Compact, Kind::Break, Kind::Cut],
            Self::Attach => &[Kind::Expire],
            Self::Write => &[Kind::Lose],
            Self::Start => &[Kind::Delay],
            Self::Renewal => &[Kind::Expire, Kind::Break, Kind::Cut],
        }
    }

    /// The words before and after the number of an occurrence.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Event => ("event", "of watch"),
            Self::Attach => ("attach", "of"),
            Self::Write => ("write", "to"),
            Self::Start => ("start", "of watch"),
            Self::Renewal => ("renewal", "of"),
        }
    }
}

/// A step at all keys of one pattern. A lease has the pattern of its first key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) step: Step,
    pub(super) pattern: String,
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (step, link) = self.step.words();
        write!(out, "{step} {link} {}", self.pattern)
    }
}

/// A fault at one occurrence of a place. Occurrences are counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) place: Place,
    pub(super) occurrence: u32,
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (step, link) = self.place.step.words();
        write!(
            out,
            "{} at {step} {} {link} {}",
            self.kind.name(),
            self.occurrence,
            self.place.pattern
        )
    }
}

/// Faults in one line.
pub(super) fn describe(faults: &[Fault]) -> String {
    faults.iter().map(Fault::to_string).collect::<Vec<_>>().join(", and ")
}

/// A key as one word of printable characters.
pub(super) fn printable(key: &[u8]) -> String {
    let escaped = key.escape_ascii().map(char::from).take(KEY_CHARS_MAX);
    escaped.collect::<String>().replace(' ', "\\x20")
}

/// A key in which numbers and IDs are replaced by `*`, so that all runs have the same places.
pub(super) fn pattern(key: &[u8]) -> String {
    let is_id = |word: &str| {
        let digits = word.replace('-', "");
        digits.len() >= ID_CHARS_MIN && digits.chars().all(|it| it.is_ascii_hexdigit())
    };
    let is_number = |word: &str| !word.is_empty() && word.chars().all(|it| it.is_ascii_digit());
    // A UUID has dashes, and words that are too short to be taken for IDs.
    let without_uuids = replace_words(&printable(key), |it| it == '-', is_id);
    replace_words(&without_uuids, |_| false, |word| is_id(word) || is_number(word))
}

/// Replaces each chosen word by `*`. A word has letters, digits, and the characters that join.
fn replace_words(text: &str, joins: fn(char) -> bool, is_chosen: impl Fn(&str) -> bool) -> String {
    let separates = |it: char| !it.is_ascii_alphanumeric() && !joins(it);
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(separates);
        if is_chosen(word) { piece.replacen(word, "*", 1) } else { piece.to_owned() }
    };
    text.split_inclusive(separates).map(replace).collect()
}

/// Reads a schedule: a fault in each line, except in empty ones and those that begin with `#`.
pub(super) fn parse(text: &str) -> Result<Vec<Fault>, String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    let read = |(line, number)| parse_line(line).map_err(|why| format!("line {number}: {why}"));
    let faults: Vec<Fault> = lines.map(read).collect::<Result<_, _>>()?;
    if faults.is_empty() {
        return Err("there is no fault in it; docs/chaos.md#schedules has the form".to_owned());
    }
    Ok(faults)
}

fn parse_line(line: &str) -> Result<Fault, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [kind, "at", step, occurrence, link @ .., pattern] = &words[..] else {
        return Err("write a fault such as `compact at event 4 of watch svc/`".to_owned());
    };
    let Some(step) = Step::ALL.into_iter().find(|it| it.words().0 == *step) else {
        let steps = Step::ALL.map(|it| it.words().0).join(", ");
        return Err(format!("{step} is no step; write one of {steps}"));
    };
    let (name, wanted_link) = step.words();
    let Some(&kind) = step.kinds().iter().find(|it| it.name() == *kind) else {
        let kinds: Vec<_> = step.kinds().iter().map(|it| it.name()).collect();
        return Err(format!("{kind} cannot happen at `{name}`; write {}", kinds.join(" or ")));
    };
    let occurrence = occurrence.parse().ok().filter(|number| *number > 0);
    let occurrence =
        occurrence.ok_or_else(|| format!("write a number from 1 on after `{name}`"))?;
    if link.join(" ") != wanted_link {
        return Err(format!("write `{wanted_link}` and one key after the number"));
    }
    Ok(Fault { kind, place: Place { step, pattern: (*pattern).to_owned() }, occurrence })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_become_stars() {
        for (key, expected) in [
            (&b"/svc/a"[..], "/svc/a"),
            (b"/leader/694d7a1b2c3f", "/leader/*"),
            (b"jobs/17/v2", "jobs/*/v2"),
            (b"worker-3", "worker-*"),
            (b"t/123e4567-e89b-12d3-a456-426614174000/n", "t/*/n"),
            (b"test-0123abcd_x", "test-*_x"),
            (b"a b\n\0\xff", r"a\x20b\n\x00\xff"),
        ] {
            assert_eq!(pattern(key), expected);
        }
        assert_eq!(pattern(&[b'z'; 1000]).len(), KEY_CHARS_MAX);
    }

    #[test]
    fn every_fault_is_read_as_it_is_written() {
        for step in Step::ALL {
            for &kind in step.kinds() {
                let place = Place { step, pattern: pattern(b"# a/1") };
                let fault = Fault { kind, place, occurrence: 7 };
                assert_eq!(parse(&format!("\u{feff}# note\r\n\r\n {fault} \r\n")), Ok(vec![fault]));
            }
        }
    }

    #[test]
    fn wrong_line_is_explained() {
        for (text, expected) in [
            ("# nothing", "there is no fault"),
            ("\ncompact", "line 2: write a fault such as"),
            ("lose at put 1 to a", "put is no step; write one of event, attach"),
            ("lose at event 1 of watch a", "write compact or break or cut"),
            ("lose at write 0 to a", "a number from 1 on"),
            ("lose at write 1 to a b", "write `to` and one key"),
        ] {
            assert!(parse(text).is_err_and(|error| error.contains(expected)), "{text}");
        }
    }
}
