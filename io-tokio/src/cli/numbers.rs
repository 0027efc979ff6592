//! Finds numbers that Go or YAML read differently than a person would: `010` is 8, and `10.000` is
//! 10.
//!
//! A flag of etcd keeps that meaning and warns, because a configuration that starts etcd must start
//! Quorate. All other flags refuse such a number.

// The tools use the public function.
#![cfg_attr(not(feature = "internal"), allow(unreachable_pub))]

use super::parse::KnownFlag;
use super::yaml;

/// The numbers in the table of flags that etcd has, too.
const SHARED_WITH_ETCD: [&str; 13] = [
    "auth-token-ttl",
    "bcrypt-cost",
    "distributed-tracing-sampling-rate",
    "election-timeout",
    "heartbeat-interval",
    "max-concurrent-streams",
    "max-learners",
    "max-request-bytes",
    "max-txn-ops",
    "quota-backend-bytes",
    "self-signed-cert-validity",
    "snapshot-catchup-entries",
    "snapshot-count",
];

/// Whether a leading zero changes the meaning of a number: it does in `010`, but not in `007`.
pub fn is_misread_as_octal(word: &str) -> bool {
    let digits = word.trim_start_matches(['+', '-']).replace('_', "");
    digits.starts_with('0') && u128::from_str_radix(&digits, 8).is_ok_and(|number| number > 7)
}

fn has_thousands_point(word: &str) -> bool {
    let thousands = word.strip_suffix(".000").and_then(|digits| digits.parse::<u16>().ok());
    thousands.is_some_and(|thousands| (1..1_000).contains(&thousands))
}

/// Returns the warning for a misleading number. The error says what was expected.
pub(super) fn check(flag: KnownFlag, word: &str) -> Result<Option<String>, &'static str> {
    let expected = match word {
        _ if !flag.is_number() => return Ok(None),
        _ if is_misread_as_octal(word) => "a number without a leading zero, which makes it octal",
        _ if has_thousands_point(word) => "a number without a point",
        _ => return Ok(None),
    };
    let name = flag.name();
    if matches!(flag, KnownFlag::Own(_)) && !SHARED_WITH_ETCD.contains(&name) {
        return Err(expected);
    }
    let warning = |read| format!("--{name} {word} means {read}, as in etcd; write {expected}");
    Ok(yaml::decimal(word).map(warning))
}

#[cfg(test)]
mod tests {
    use crate::cli::{Outcome, parse};

    /// Gives a flag as a word, as a variable, and in a file.
    fn parse_each_way(flag: &str, value: &str) -> [Result<(u64, Vec<String>), String>; 3] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{flag}: {value}\n")).unwrap();
        let outcomes = [
            parse(&[format!("--{flag}={value}")], []),
            parse(&[], [(crate::cli::table::variable(flag), value.to_owned())]),
            parse(&[format!("--config-file={}", file.path().display())], []),
        ];
        outcomes.map(|outcome| match outcome.map_err(|error| error.text)? {
            Outcome::Run { flags, warnings } => Ok((flags.max_txn_ops, warnings)),
            _ => panic!("{flag} starts no member"),
        })
    }

    #[test]
    fn flags_of_etcd_keep_their_meaning_and_warn() {
        let warning = "--max-txn-ops 0100 means 64, as in etcd; write a number without a leading \
                       zero, which makes it octal";
        for outcome in parse_each_way("max-txn-ops", "0100") {
            assert_eq!(outcome, Ok((64, vec![warning.to_owned()])));
        }
        let [word, variable, file] = parse_each_way("max-txn-ops", "2.000");
        assert!(word.is_err() && variable.is_err());
        let warning = "--max-txn-ops 2.000 means 2, as in etcd; write a number without a point";
        assert_eq!(file, Ok((2, vec![warning.to_owned()])));
    }

    #[test]
    fn own_flags_refuse_misleading_numbers() {
        for (value, advice) in [("010", "leading zero"), ("-0_10", "zero"), ("1.000", "point")] {
            for outcome in parse_each_way("leader-priority", value) {
                assert!(outcome.unwrap_err().contains(advice), "{value}");
            }
        }
    }

    #[test]
    fn clear_numbers_pass_without_warning() {
        for value in ["0", "007", "100", "0x10", "0o17", "1_000"] {
            for outcome in parse_each_way("leader-priority", value) {
                assert_eq!(outcome, Ok((128, Vec::new())), "{value}");
            }
        }
    }
}
