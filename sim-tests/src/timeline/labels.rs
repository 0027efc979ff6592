//! Names members and leases as `etcdctl` does, so that a page can be laid beside a log.
//! Also formats durations.

use std::collections::BTreeMap;

/// The names of members, by ID.
pub type Names = BTreeMap<u64, String>;

/// A member's ID after its name, if that is known.
pub(super) fn member(id: &str, names: &Names) -> String {
    let name = u64::from_str_radix(id, 16).ok().and_then(|id| names.get(&id));
    name.map_or_else(|| id.to_owned(), |name| format!("{name} ({id})"))
}

/// Adds names to `member 8e9e05c52164694d`, and writes `lease 255` as `lease 00000000000000ff`.
/// Text in quotes is a client's, and stays.
pub(super) fn relabel(text: &mut String, names: &Names) {
    let mut noun = "";
    let mut is_quoted = false;
    let words = text.split(' ').map(|word| {
        let number = word.trim_end_matches([',', ':', ';', ')']);
        let label = match (noun, number.parse::<i64>()) {
            _ if is_quoted => None,
            ("member" | "leader", _) => Some(member(number, names)),
            ("lease" | "leases", Ok(id)) => Some(format!("{id:016x}")),
            _ => None,
        };
        // A list of leases goes on after a comma.
        if noun != "leases" || !word.ends_with(',') {
            noun = word;
        }
        is_quoted ^= word.replace("\\\\", "").replace("\\\"", "").matches('"').count() % 2 == 1;
        label.map_or_else(|| word.to_owned(), |label| label + &word[number.len()..])
    });
    *text = words.collect::<Vec<_>>().join(" ");
}

/// A duration in nanoseconds as `12 ms` or `1.5 s`.
pub(super) fn duration(ns: u64) -> String {
    match ns {
        0..1_000_000 => format!("{} us", ns / 1_000),
        1_000_000..1_000_000_000 => format!("{} ms", ns / 1_000_000),
        _ => format!("{}.{} s", ns / 1_000_000_000, ns / 100_000_000 % 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_names_and_leases_are_hexadecimal() {
        let mut text = r#"at member 1f: put k="a \" lease 10 b", lease 10; leases 11, 12"#.into();
        relabel(&mut text, &Names::from([(31, "infra1".into())]));
        assert!(text.starts_with(r#"at member infra1 (1f): put k="a \" lease 10 b", lease 0000"#));
        assert!(text.contains("000a; leases 000000000000000b, 000000000000000c"), "{text}");
    }
}
