//! Whole numbers and durations in Go's format.

use std::time::Duration;

/// Nanoseconds in each unit; longer names come before their prefixes.
const UNITS: [(&str, u64); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
];

/// Parses a whole number: `16`, `0x10`, `0o20`, `020`, `0b10000` and `1_6` are the same.
pub(crate) fn parse_integer(word: &str) -> Option<i128> {
    let digits = word.strip_prefix(['+', '-']).unwrap_or(word).to_ascii_lowercase();
    let prefixed = |prefix: &str, base| digits.strip_prefix(prefix).map(|rest| (rest, base));
    let octal = || prefixed("0", 8).filter(|(rest, _)| !rest.is_empty());
    let based = prefixed("0x", 16).or_else(|| prefixed("0o", 8)).or_else(|| prefixed("0b", 2));
    let (digits, base) = match based.or_else(octal) {
        // An underscore may also follow the prefix.
        Some((rest, base)) => (rest.strip_prefix('_').unwrap_or(rest), base),
        None => (digits.as_str(), 10),
    };
    let is_group = |group: &str| !group.is_empty() && group.chars().all(|c| c.is_digit(base));
    if !digits.split('_').all(is_group) {
        return None;
    }
    let number = i128::from_str_radix(&digits.replace('_', ""), base).ok()?;
    Some(if word.starts_with('-') { -number } else { number })
}

/// Parses `100ms`, `1h30m`, `1.5s` or `0`; negative durations are refused.
pub fn parse_duration(word: &str) -> Option<Duration> {
    parse_duration_with_days(word).filter(|_| !word.contains('d'))
}

/// Also parses `7d` or `1d12h`, which Go refuses.
#[doc(hidden)]
pub fn parse_duration_with_days(word: &str) -> Option<Duration> {
    let mut rest = word.strip_prefix('+').unwrap_or(word);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    if rest.is_empty() {
        return None;
    }
    let mut nanos: u64 = 0;
    while !rest.is_empty() {
        let (part, after) = parse_part(rest)?;
        nanos = nanos.checked_add(part)?;
        rest = after;
    }
    Some(Duration::from_nanos(nanos))
}

/// Parses one number with its unit; returns nanoseconds and the rest of the text.
fn parse_part(text: &str) -> Option<(u64, &str)> {
    let number_end = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, after) = text.split_at(number_end);
    let (name, unit) = UNITS.iter().find(|(name, _)| starts_with_unit(after, name))?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut nanos = whole.checked_mul(*unit)?;
    let mut place = *unit;
    for digit in fraction.bytes() {
        place /= 10;
        nanos = nanos.checked_add(u64::from(digit.checked_sub(b'0')?.min(9)) * place)?;
    }
    Some((nanos, &after[name.len()..]))
}

/// Whether `text` begins with exactly this unit: `ms` does not begin with `m`.
fn starts_with_unit(text: &str, unit: &str) -> bool {
    text.strip_prefix(unit)
        .is_some_and(|after| after.chars().next().is_none_or(|c| c.is_ascii_digit() || c == '.'))
}

/// Formats a duration as Go does: `1.5s`, `250ms`.
pub fn show_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let (unit, size) = match nanos {
        0 => return "0s".to_owned(),
        1..1_000 => ("ns", 1),
        1_000..1_000_000 => ("\u{b5}s", 1_000),
        1_000_000..1_000_000_000 => ("ms", 1_000_000),
        _ => return show_seconds(nanos),
    };
    format!("{}{unit}", decimal(nanos, size))
}

fn show_seconds(nanos: u128) -> String {
    let minutes = nanos / 60_000_000_000;
    let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, m) => format!("{m}m{seconds}s"),
        (h, m) => format!("{h}h{m}m{seconds}s"),
    }
}

/// Formats `value / unit` with all its decimals.
fn decimal(value: u128, unit: u128) -> String {
    let fraction = value % unit;
    if fraction == 0 {
        return (value / unit).to_string();
    }
    let width = unit.ilog10() as usize;
    let digits = format!("{fraction:0width$}");
    format!("{}.{}", value / unit, digits.trim_end_matches('0'))
}

/// Formats a size in decimal units: `156 kB`, `1.2 GB`.
pub fn show_bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut size = 1_u64;
    let mut unit = 0;
    while bytes / size >= 1_000 {
        size *= 1_000;
        unit += 1;
    }
    // Tenths of the unit, rounded. From 10 units on, only whole units are shown.
    let tenths = (u128::from(bytes) * 10 + u128::from(size) / 2) / u128::from(size);
    match tenths {
        0..100 => format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit]),
        _ => format!("{} {}", round_half_even(tenths), UNITS[unit]),
    }
}

/// Rounds tenths to a whole number, half to even, as Go's `%.0f` does.
const fn round_half_even(tenths: u128) -> u128 {
    let whole = tenths / 10;
    let rest = tenths % 10;
    if rest > 5 || (rest == 5 && whole % 2 == 1) { whole + 1 } else { whole }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_are_read_as_go_reads_them() {
        for (word, number) in [
            ("600", Some(600)),
            ("0x258", Some(600)),
            ("0X2_58", Some(600)),
            ("01130", Some(600)),
            ("0o1130", Some(600)),
            ("0b_1001011000", Some(600)),
            ("6_00", Some(600)),
            ("+600", Some(600)),
            ("-0x258", Some(-600)),
            ("0", Some(0)),
            ("08", None),
            ("6__00", None),
            ("_600", None),
            ("600_", None),
            ("0x", None),
            ("+-6", None),
            ("6e2", None),
            (" 600", None),
            ("", None),
        ] {
            assert_eq!(parse_integer(word), number, "{word}");
        }
    }

    #[test]
    fn sizes_are_rounded_as_go_rounds_them() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (1_949, "1.9 kB"),
            (9_960, "10 kB"),
            (20_480, "20 kB"),
            (155_648, "156 kB"),
            (2_147_483_648, "2.1 GB"),
        ] {
            assert_eq!(show_bytes(bytes), text);
        }
    }
}
