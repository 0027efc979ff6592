//! The configuration file: YAML whose keys are the names of flags.
//!
//! ```text
//! name: a                                    --name=a
//! log-outputs: [stderr, /var/log/a]          --log-outputs=stderr,/var/log/a
//! grpc-keepalive-min-time: 5000000000        --grpc-keepalive-min-time=5000000000ns
//! peer-transport-security:
//!   cert-file: peer.crt                      --peer-cert-file=peer.crt
//! ```
//!
//! Keys may be in any case. Durations are whole nanoseconds, as in etcd. Unknown keys are ignored,
//! with a warning, unless they seem to be meant for the audit log.
//!
//! See etcd v3.7.1 `server/embed/config.go` (ConfigFromFile)

use std::path::Path;

use super::outdated::Outdated;
use super::parse::{CliError, KnownFlag};
use super::written_lists::{Source, WrittenList};
use super::yaml::{self, Map, Value};

/// Nested maps: the path of each, and its keys with the flags they set. A key with an empty flag
/// name holds another nested map.
const MAPS: &[(&str, &[(&str, &str)])] = &[
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
        ],
    ),
    (
        "socket-options",
        &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")],
    ),
    ("discovery-config", &[("token", "discovery-token"), ("client", "")]),
    (
        "discovery-config.client",
        &[
            ("endpoints", "discovery-endpoints"),
            ("request-timeout", "discovery-request-timeout"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
            ("secure", ""),
            ("auth", ""),
        ],
    ),
    (
        "discovery-config.client.secure",
        &[
            ("cert", "discovery-cert"),
            ("key", "discovery-key"),
            ("cacert", "discovery-cacert"),
            ("insecure-transport", "discovery-insecure-transport"),
            ("insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
        ],
    ),
    (
        "discovery-config.client.auth",
        &[("username", "discovery-user"), ("password", "discovery-password")],
    ),
];

/// Flags that the file cannot set.
pub(super) const NOT_KEYS: [&str; 3] = ["config-file", "version", "help"];

/// Values that count as unset in a file, as in etcd.
const UNSET: [(&str, &str); 2] =
    [("initial-cluster-state", ""), ("self-signed-cert-validity", "0")];

/// A parsed file: flags with their values, and a warning for each key without effect.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) words: Vec<(KnownFlag, String)>,
    pub(super) lists: Vec<WrittenList>,
    pub(super) warnings: Vec<String>,
    pub(super) outdated: Vec<Outdated>,
    /// The keys that have an effect here, and none in etcd.
    pub(super) only_ours: Vec<String>,
}

/// Reads the file at `place`. `path` is the value of `--config-file`, for error messages.
pub(super) fn load(path: &str, place: &Path) -> Result<Content, CliError> {
    let wrong =
        |why: String| CliError::settings(format!("cannot read --config-file {path}: {why}"));
    let bytes = std::fs::read(place).map_err(|error| wrong(error.to_string()))?;
    parse(&bytes).map_err(wrong)
}

fn parse(bytes: &[u8]) -> Result<Content, String> {
    let value = yaml::parse(bytes)?;
    let mut content = Content::default();
    match value {
        Value::Map(map) => content.take(&map)?,
        value if value.is_null() => {}
        _ => return Err("the file must be a map; write one \"flag: value\" per line".to_owned()),
    }
    for (key, value) in yaml::written_entries(bytes) {
        content.note_list(&key, &value);
    }
    Ok(content)
}

impl Content {
    fn take(&mut self, map: &Map) -> Result<(), String> {
        for (key, value) in map {
            let name = key.to_ascii_lowercase();
            match MAPS.iter().find(|(known, _)| *known == name) {
                Some((_, keys)) => self.take_map(&name, keys, value)?,
                None => self.take_flag(key, &name, value)?,
            }
        }
        Ok(())
    }

    fn take_map(&mut self, place: &str, keys: &[(&str, &str)], map: &Value) -> Result<(), String> {
        let map = match map {
            Value::Map(map) => map,
            value if value.is_null() => return Ok(()),
            _ => return Err(format!("{place} must be a map")),
        };
        for (key, value) in map.iter() {
            let name = key.to_ascii_lowercase();
            let inner = format!("{place}.{name}");
            match keys.iter().find(|(known, _)| *known == name) {
                Some((_, "")) => {
                    let inner_keys = MAPS.iter().find(|(known, _)| *known == inner);
                    let inner_keys = inner_keys.map_or(&[][..], |(_, keys)| keys);
                    self.take_map(&inner, inner_keys, value)?;
                }
                Some((_, flag)) => self.take_flag(&inner, flag, value)?,
                None => {
                    self.note_list(key, value);
                    self.ignore(&format!("{place}.{key}"));
                }
            }
        }
        Ok(())
    }

    /// Notes the value if its key is a list that `written_lists` checks for lost entries.
    fn note_list(&mut self, key: &str, value: &Value) {
        let Some(flag) = KnownFlag::find(&key.to_ascii_lowercase()) else { return };
        let text = word(flag, value).filter(|_| !value.is_null()).unwrap_or_default();
        let Some(written) = WrittenList::new(flag.name(), Source::File, &text) else { return };
        if !self.lists.contains(&written) {
            self.lists.push(written);
        }
    }

    fn ignore(&mut self, place: &str) {
        self.warnings.push(format!("unknown key {place} in the configuration file: ignored"));
    }

    fn take_flag(&mut self, place: &str, name: &str, value: &Value) -> Result<(), String> {
        let Some(flag) = KnownFlag::find(name).filter(|_| !NOT_KEYS.contains(&name)) else {
            // A misspelled audit key is an error and not a warning, because nobody would notice the
            // missing audit lines until they are needed.
            if name.starts_with("audit") {
                return Err(format!(
                    "unknown key {place}; write audit-log, audit-write-prefix or audit-read-prefix"
                ));
            }
            self.ignore(place);
            self.outdated
                .extend(Outdated::find(name, place).map(|it| it.written_by(str::to_owned)));
            return Ok(());
        };
        if place.eq_ignore_ascii_case(name) && !value.is_null() && is_ignored_by_etcd(name) {
            self.only_ours.push(place.to_owned());
        }
        if matches!(flag, KnownFlag::Accepted(flag) if !flag.is_key()) {
            self.warnings.push(format!("{place} has no effect in a configuration file: ignored"));
            return Ok(());
        }
        self.note_list(name, value);
        // Check for misleading numbers now: the conversion below rewrites `010` as `8`.
        if let Value::Plain(text) = value {
            let wrong = |expected| format!("{place} must be {expected}");
            self.warnings.extend(super::numbers::check(flag, text).map_err(wrong)?);
        }
        let word = match value {
            value if value.is_null() => return Ok(()),
            Value::List(values) if values.is_empty() => return Ok(()),
            value if flag.is_own_duration() => nanoseconds(value)
                .or_else(|| word(flag, value))
                .ok_or_else(|| format!("{place} must be a duration such as 7d"))?,
            value if flag.is_duration() => nanoseconds(value)
                .ok_or_else(|| format!("{place} must be a whole number of nanoseconds"))?,
            value => word(flag, value)
                .ok_or_else(|| format!("{place} must be a text, a number or a list"))?,
        };
        if !UNSET.contains(&(name, word.as_str())) {
            self.words.push((flag, word));
        }
        Ok(())
    }
}

/// Whether etcd ignores a setting of TLS at the top level of the file.
fn is_ignored_by_etcd(flag: &str) -> bool {
    let maps = MAPS.iter().filter(|(name, _)| name.ends_with("-transport-security"));
    flag.ends_with("-crl-file") || maps.flat_map(|(_, keys)| *keys).any(|(_, it)| *it == flag)
}

fn nanoseconds(value: &Value) -> Option<String> {
    let Value::Plain(text) = value else { return None };
    let number = yaml::decimal(text).filter(|number| !number.contains('.'))?;
    Some(format!("{number}ns"))
}

/// Writes a value as the command line does. Text stays as it was typed.
fn word(flag: KnownFlag, value: &Value) -> Option<String> {
    match value {
        Value::Plain(text) if flag.is_number() => {
            yaml::decimal(text).or_else(|| Some(text.clone()))
        }
        Value::Plain(text) if flag.is_boolean() => {
            Some(yaml::boolean(text).map_or_else(|| text.clone(), |value| value.to_string()))
        }
        Value::Plain(text) | Value::Quoted(text) => Some(text.clone()),
        Value::List(values) => {
            let words: Option<Vec<&str>> = values.iter().map(element).collect();
            words.map(|words| words.join(","))
        }
        Value::Map(_) => None,
    }
}

/// The text of a list's element.
fn element(value: &Value) -> Option<&str> {
    match value {
        value if value.is_null() => Some(""),
        Value::Plain(text) | Value::Quoted(text) => Some(text),
        Value::List(_) | Value::Map(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flags that a file sets, sorted.
    fn words(text: &str) -> Vec<(&'static str, String)> {
        let words = parse(text.as_bytes()).expect("it is understood").words;
        let mut words: Vec<_> = words.into_iter().map(|(flag, word)| (flag.name(), word)).collect();
        words.sort();
        words
    }

    #[test]
    fn yaml_values_convert_to_flag_values() {
        let text = "name: a\nsnapshot-count: 5\nstrict-reconfig-check: false\n\
                    log-outputs: [stderr, '/a b']\ngrpc-keepalive-min-time: 5000000000\n\
                    data-dir:\n";
        let expected = [
            ("grpc-keepalive-min-time", "5000000000ns"),
            ("log-outputs", "stderr,/a b"),
            ("name", "a"),
            ("snapshot-count", "5"),
            ("strict-reconfig-check", "false"),
        ];
        assert_eq!(words(text), expected.map(|(name, word)| (name, word.to_owned())));
    }

    #[test]
    fn maps_stand_for_flags_and_json_is_yaml() {
        let text = r#"{"socket-options": {"reuse-port": true},
            "discovery-config": {"token": "t", "client": {"dial-timeout": 7, "auth": null}}}"#;
        let expected = [
            ("discovery-dial-timeout", "7ns"),
            ("discovery-token", "t"),
            ("socket-reuse-port", "true"),
        ];
        assert_eq!(words(text), expected.map(|(name, word)| (name, word.to_owned())));
    }

    #[test]
    fn a_value_has_the_type_of_its_flag() {
        let text = "name: 1e3\nsnapshot-count: 1e3\nSTRICT-reconfig-check: yes\n\
                    Peer-Transport-Security: {Cert-File: 01}\ncorrupt-check-time: 6e10\n\
                    initial-cluster-state: ''\ncipher-suites: []\ninitial-cluster-token: ~\n";
        let expected = [
            ("corrupt-check-time", "60000000000ns"),
            ("name", "1e3"),
            ("peer-cert-file", "01"),
            ("snapshot-count", "1000"),
            ("strict-reconfig-check", "true"),
        ];
        assert_eq!(words(text), expected.map(|(name, word)| (name, word.to_owned())));
    }

    #[test]
    fn flags_without_a_key_are_passed_over() {
        let content = parse(b"discovery-fallback: proxy\nforce: {a: b}\n").unwrap();
        assert_eq!(content.words, []);
        let passed_over = ["discovery-fallback", "force"]
            .map(|key| format!("{key} has no effect in a configuration file: ignored"));
        assert_eq!(content.warnings, passed_over);
    }

    #[test]
    fn unknown_keys_are_reported_and_invalid_values_refused() {
        let content = parse(b"no-such: 1\nhelp: true\ndiscovery-config: {x: 1}\n").unwrap();
        let ignored = |what| format!("unknown key {what} in the configuration file: ignored");
        let mut warnings = content.warnings;
        warnings.sort();
        assert_eq!(warnings, ["discovery-config.x", "help", "no-such"].map(ignored));
        for (text, why) in [
            ("grpc-keepalive-min-time: 10m", "must be a whole number of nanoseconds"),
            ("name: {a: b}", "must be a text, a number or a list"),
            ("audit-read-prefixes: /a/", "write audit-log, audit-write-prefix or"),
            ("socket-options: 5", "must be a map"),
            ("[1, 2]", "the file must be a map"),
            ("name: 'a", ""),
        ] {
            let error = parse(text.as_bytes()).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }
}
