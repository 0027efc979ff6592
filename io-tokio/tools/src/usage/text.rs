//! Formats names, figures and columns for people.

use quorate_io_tokio::units::show_bytes;

use crate::command_line::quote::quote;

/// Most characters of a key, name or error. JSON has all of them.
const CHARS_MAX: usize = 200;

/// A key or name; in quotes unless it is one plain word.
pub(crate) fn word(bytes: impl AsRef<[u8]>) -> String {
    let (bytes, quoted) = (bytes.as_ref(), quote(bytes.as_ref()));
    let inner = &quoted[1..quoted.len() - 1];
    let is_plain = inner.as_bytes() == bytes && !inner.is_empty() && !inner.contains(' ');
    cut(if is_plain { inner } else { &quoted }, CHARS_MAX)
}

/// A prefix, where an empty one stands for the whole store.
pub(crate) fn prefix(bytes: &[u8]) -> String {
    if bytes.is_empty() { "(all keys)".to_owned() } else { word(bytes) }
}

/// Shortens a text to so many characters.
pub(crate) fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

/// The share of a whole, rounded down.
pub(crate) fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

/// The bytes in use against the quota, where 0 is none.
pub(crate) fn fullness(bytes: u64, quota: u64) -> String {
    let used = show_bytes(bytes);
    match quota {
        0 => used,
        _ => format!("{used} of {} quota ({} %)", show_bytes(quota), percent(bytes, quota)),
    }
}

/// The time that figures cover.
pub(crate) fn period(seconds: u32) -> String {
    match seconds {
        0..120 => format!("the last {seconds} s"),
        _ => format!("the last {} min", seconds / 60),
    }
}

/// Aligns cells in columns. The `figures` are aligned to the right, and closer to each other.
pub(crate) fn columns(rows: &[Vec<String>], figures: std::ops::Range<usize>) -> Vec<String> {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).filter_map(width).collect();
    let pad = |(column, cell): (usize, &String)| {
        let width = widths[column];
        match (figures.contains(&column), figures.contains(&(column + 1))) {
            (true, true) => format!("{cell:>width$} "),
            (true, false) => format!("{cell:>width$}  "),
            (false, _) => format!("{cell:width$}  "),
        }
    };
    let lines = rows.iter().map(|row| row.iter().enumerate().map(pad).collect::<String>());
    lines.map(|line| line.trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_lack_quotes() {
        let words = [&b"/a/b"[..], b"", b"a b", b"a\n\x1b[2J", b"\xff"].map(word);
        assert_eq!(words, ["/a/b", r#""""#, r#""a b""#, r#""a\n\x1b[2J""#, r#""\xff""#]);
        assert_eq!(word("ä".repeat(201)), "ä".repeat(199) + "…");
    }
}
