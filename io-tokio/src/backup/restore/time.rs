//! Times as people type and read them.

use chrono::{DateTime, Local, NaiveDateTime, SecondsFormat, TimeZone, Utc};

use crate::clock::now_ms;

const FORMS: &str = "write 2026-03-01T09:41:00Z, '2026-03-01 09:41', 09:41 or '10m ago'";

/// Returns milliseconds since 1970, and prints how a time without a zone was read.
pub fn parse(text: &str) -> Result<u64, String> {
    let wrong = |why: &str| format!("cannot use --at {text:?}: {why}");
    let now = local(now_ms());
    let (time, has_zone) = read(text, &now).map_err(wrong)?;
    let ms = u64::try_from(time.timestamp_millis()).map_err(|_| wrong("it is before 1970"))?;
    if !has_zone {
        eprintln!("reading {text:?} as {}", show(ms));
    }
    if time > now {
        return Err(wrong(&format!("it is in the future; here it is {}", show(now_ms()))));
    }
    Ok(ms)
}

/// Reads a time that means the same on each machine and day: one with a date and a zone.
pub(crate) fn parse_absolute(text: &str) -> Option<u64> {
    let (time, has_zone) = read(text, &DateTime::UNIX_EPOCH).ok()?;
    let has_date = text.trim().get(4..5) == Some("-");
    u64::try_from(time.timestamp_millis()).ok().filter(|_| has_date && has_zone)
}

/// Reads a time, and returns whether the text has a zone.
fn read<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Result<(DateTime<Z>, bool), &'static str> {
    let text = text.trim();
    if let Some(age) = text.to_lowercase().strip_suffix("ago") {
        let age = humantime::parse_duration(age.trim()).map_err(|_| FORMS)?;
        let age = chrono::Duration::from_std(age).map_err(|_| FORMS)?;
        return Ok((now.clone().checked_sub_signed(age).ok_or(FORMS)?, false));
    }
    // Go prints a zone twice, as in `+0000 UTC`.
    let text = text.to_uppercase().replace("+0000 UTC", "Z").replace("UTC", "Z").replace('T', " ");
    let text = match (text.contains(':'), text.get(4..5) == Some("-")) {
        (true, false) => format!("{} {text}", now.date_naive()),
        (false, _) => format!("{text} 00:00"),
        (true, true) => text,
    };
    for form in ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"] {
        if let Ok(time) = DateTime::parse_from_str(&text, &format!("{form} %#z")) {
            return Ok((time.with_timezone(&now.timezone()), true));
        }
        if let Ok(time) = NaiveDateTime::parse_from_str(&text, form) {
            let time = now.timezone().from_local_datetime(&time).single();
            return Ok((time.ok_or("the clocks changed then; add a zone, such as +01:00")?, false));
        }
    }
    Err(FORMS)
}

fn local(ms: u64) -> DateTime<Local> {
    let time = i64::try_from(ms).ok().and_then(DateTime::<Utc>::from_timestamp_millis);
    time.unwrap_or_default().with_timezone(&Local)
}

/// Formats a time in this machine's zone, as [`parse`] reads it.
pub fn show(ms: u64) -> String {
    local(ms).to_rfc3339_opts(SecondsFormat::Millis, true)
}

pub(super) fn show_in_utc(ms: u64) -> String {
    local(ms).to_utc().to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Formats a time, and how long ago it was.
pub fn show_with_age(ms: u64) -> String {
    let now_ms = now_ms();
    let side = if ms <= now_ms { "ago" } else { "ahead of this machine's clock" };
    format!("{}, {} {side}", show(ms), distance(ms, now_ms))
}

/// Whether a text means another time whenever it is read.
pub fn is_relative(text: &str) -> bool {
    text.trim().to_lowercase().ends_with("ago")
}

/// Formats the distance of two times: in whole seconds, unless it is less than one.
pub fn distance(a_ms: u64, b_ms: u64) -> String {
    let ms = a_ms.abs_diff(b_ms);
    let rounded = if ms < 1_000 { ms } else { ms - ms % 1_000 };
    humantime::format_duration(std::time::Duration::from_millis(rounded)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let now = DateTime::parse_from_rfc3339("2026-03-01T12:00:00+02:00").unwrap();
        for (text, expected, has_zone) in [
            ("2026-03-01T07:41:00Z", "09:41:00", true),
            ("2026-03-01t07:41:00.250z", "09:41:00.250", true),
            ("2026-03-01 08:41:00+01:00", "09:41:00", true),
            ("2026-03-01 02:41:00 -0500", "09:41:00", true),
            ("2026-03-01 07:41 UTC", "09:41:00", true),
            ("2026-03-01 07:41:00 +0000 UTC", "09:41:00", true),
            (" 2026-03-01 09:41:07 ", "09:41:07", false),
            ("2026-03-01T09:41", "09:41:00", false),
            ("2026-03-01", "00:00:00", false),
            ("9:41", "09:41:00", false),
            ("07:41Z", "09:41:00", true),
            ("10m ago", "11:50:00", false),
            ("2 hours ago", "10:00:00", false),
            ("1h30m AGO", "10:30:00", false),
        ] {
            let (time, found) = read(text, &now).expect(text);
            assert_eq!(
                (time.naive_local().to_string(), found),
                (format!("2026-03-01 {expected}"), has_zone)
            );
        }
        for text in ["", "10m", "yesterday", "03/01/2026", "25:00", "9999999999999h ago", "ü:ü"] {
            assert_eq!(read(text, &now), Err(FORMS), "{text}");
        }
    }
}
