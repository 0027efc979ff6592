//! Checks that a list of machines is used whole, wherever it was written.
//!
//! A machine whose list is empty or too short founds a cluster of its own. By etcd's rules that
//! happens silently: the last of repeated values wins, an empty value counts as unset, and a
//! configuration file replaces flags and variables. For `--join`, each such loss is an error. For
//! etcd's flags it is a warning, because what starts etcd must start Quorate.

use std::collections::BTreeMap;

use super::parse::CliError;
use super::security::list;
use super::table::{Flags, variable};

const JOIN: &str = "join";
/// The flags that say with whom a machine forms its cluster.
const LISTS: [&str; 4] = [JOIN, "initial-cluster", "discovery-endpoints", "discovery-srv"];

/// Where a value was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Flag,
    Variable,
    File,
}

/// A value that was written for a list, whether or not it is used.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WrittenList {
    flag: &'static str,
    source: Source,
    value: String,
}

impl WrittenList {
    /// Returns `None` if that flag is no list of machines.
    pub(super) fn new(flag: &str, source: Source, value: &str) -> Option<Self> {
        let flag = LISTS.into_iter().find(|known| *known == flag)?;
        Some(Self { flag, source, value: value.to_owned() })
    }

    /// The list in a flag and its value. In `--name $UNSET --join=a,b`, it is the value of another
    /// flag.
    pub(super) fn in_flag(flag: &str, value: &str) -> Option<Self> {
        if let Some(written) = Self::new(flag, Source::Flag, value) {
            return Some(written);
        }
        let (flag, value) = value.strip_prefix('-')?.trim_start_matches('-').split_once('=')?;
        Self::new(flag, Source::Flag, value)
    }

    pub(super) fn in_environment(environment: &BTreeMap<String, String>) -> Vec<Self> {
        let read = |flag| Self::new(flag, Source::Variable, environment.get(&variable(flag))?);
        LISTS.into_iter().filter_map(read).collect()
    }

    fn place(&self) -> String {
        match self.source {
            Source::Flag => format!("--{}", self.flag),
            Source::Variable => variable(self.flag),
            Source::File => format!("{} in the configuration file", self.flag),
        }
    }

    /// Describes what is wrong with it, and the remedy.
    fn find_loss(&self, flags: &Flags) -> Option<&'static str> {
        let entries = list(&self.value);
        if entries.is_empty() {
            // Templates leave empty what they do not use.
            let has_other_list = LISTS.iter().any(|flag| !used_entries(flags, flag).is_empty());
            let is_placeholder = self.flag != JOIN || self.source == Source::Variable;
            if has_other_list && is_placeholder {
                return None;
            }
            return Some("is empty; give it a value, or leave it out");
        }
        if self.value.split(',').any(|entry| entry.trim().is_empty()) {
            return Some("has an empty entry; name that machine, or remove the entry");
        }
        let used = used_entries(flags, self.flag);
        if entries.iter().all(|entry| used.contains(entry)) {
            return None;
        }
        Some(match self.source {
            Source::File => "loses entries; write the key once, unindented, in the first document",
            _ if !flags.config_file.is_empty() => {
                "is ignored because of --config-file; move it into that file"
            }
            _ if !flags.is_given(self.flag) => {
                "is read as the value of the flag before it; give that flag a value"
            }
            _ => "is repeated, and loses entries; give it once, with commas between them",
        })
    }
}

fn used_entries(flags: &Flags, flag: &str) -> Vec<String> {
    match flag {
        JOIN => list(&flags.join),
        "initial-cluster" if flags.is_given(flag) => list(&flags.initial_cluster),
        "discovery-endpoints" => list(&flags.discovery_endpoints),
        "discovery-srv" => list(&flags.discovery_srv),
        _ => Vec::new(),
    }
}

/// Compares what was written with the flags that are used. Returns the warnings.
pub(super) fn check(lists: &[WrittenList], flags: &Flags) -> Result<Vec<String>, CliError> {
    let mut warnings = Vec::new();
    for written in lists {
        let Some(loss) = written.find_loss(flags) else { continue };
        let text = format!("{} {loss}", written.place());
        if written.flag == JOIN {
            return Err(CliError::settings(text));
        }
        warnings.push(text);
    }
    warnings.dedup();
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use crate::cli::settings::Settings;
    use crate::cli::{Called, Outcome, parse};

    const OWN_URL: &str = "http://127.0.0.1:2380";

    /// Reads settings that are separated by `|`: flags, variables and lines of the file. Returns
    /// the number of machines in `--join`, and the warnings.
    fn read(settings: &str) -> Result<(usize, Vec<String>), String> {
        let settings = settings.replace("$A", OWN_URL).replace("$B", "http://127.0.0.2:2380");
        let mut words = vec![format!("--initial-advertise-peer-urls={OWN_URL}")];
        let mut variables = Vec::new();
        let mut text = String::new();
        for setting in settings.split('|') {
            if setting.starts_with("ETCD_") {
                let (name, value) = setting.split_once('=').unwrap();
                variables.push((name.to_owned(), value.to_owned()));
            } else if setting.starts_with("--") {
                words.extend(setting.split(' ').map(String::from));
            } else {
                text = format!("initial-advertise-peer-urls: {OWN_URL}\n{setting}\n");
            }
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        if !text.is_empty() {
            std::fs::write(&file, text).unwrap();
            words.push(format!("--config-file={}", file.path().display()));
        }
        let outcome = parse(&words, variables).map_err(|error| error.text)?;
        let Outcome::Run { flags, warnings } = outcome else { panic!("{outcome:?}") };
        Settings::of(&flags, Called::Quorate).map_err(|error| error.text)?;
        Ok((super::list(&flags.join).len(), warnings))
    }

    #[test]
    fn list_that_is_empty_or_loses_entries_is_refused() {
        for (settings, expected) in [
            ("--join=", "--join is empty"),
            ("--join=,", "--join is empty"),
            ("--join= --join=$A", "--join is empty"),
            ("--join=$A,", "--join has an empty entry"),
            ("--join=$A,,$B", "--join has an empty entry"),
            ("--join=$B --join=$A", "--join is repeated"),
            ("--join $A $B", "unknown command"),
            ("--name --join=$A,$B", "--join is read as the value"),
            ("--peer-auto-tls --join --console", "invalid --join"),
            ("--join=$A,$B|name: a", "--join is ignored"),
            ("--join=$B|join: $A", "--join is ignored"),
            ("ETCD_JOIN=", "ETCD_JOIN is empty"),
            ("ETCD_JOIN= ", "ETCD_JOIN is empty"),
            ("ETCD_JOIN=,$A", "ETCD_JOIN has an empty entry"),
            ("ETCD_JOIN=$A $B", "invalid --join"),
            ("ETCD_JOIN=$B|--join=$A", "ETCD_JOIN is shadowed"),
            ("ETCD_JOIN=$A,$B|name: a", "ETCD_JOIN is ignored"),
            ("join:", "file is empty"),
            ("join: []", "file is empty"),
            ("join: ''", "file is empty"),
            ("JOIN: [~]", "file is empty"),
            ("<<: {join: []}", "file is empty"),
            ("join: $A\njoin:", "file is empty"),
            ("join:\n- $A\n-", "file has an empty entry"),
            ("join:\n  $A\n  $B", "invalid --join"),
            ("join: $B\njoin: $A", "file loses entries"),
            ("Join: $B\njoin: $A", "file loses entries"),
            ("join: $B\n<<: {join: '$A'}", "file loses entries"),
            ("name: a\n---\njoin: $A,$B", "file loses entries"),
            ("peer-transport-security:\n  join: $A,$B", "file loses entries"),
            ("--initial-cluster=", "no member is given"),
            ("ETCD_INITIAL_CLUSTER=default=$A b=$B", "invalid --initial-cluster"),
            ("--discovery-token=t --discovery-endpoints=$A,", "has an empty endpoint"),
            ("discovery-config: {token: t, client: {endpoints: []}}", "need each other"),
        ] {
            let error = read(settings).expect_err(settings);
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }

    #[test]
    fn whole_list_is_read_without_a_warning() {
        for settings in [
            "--join=$A,$B",
            "--join=$A --join=$A,$B",
            "--join=$A,$B|ETCD_JOIN=|ETCD_INITIAL_CLUSTER=",
            "--join=$A,$B|join: $B,$A",
            "ETCD_JOIN=$A, $B",
            "join:\n- $A\n- $B\ninitial-cluster:",
            "<<: {join: other}\njoin: $A,$B",
            "join: $A,$B\n...\n[",
        ] {
            assert_eq!(read(settings), Ok((2, Vec::new())), "{settings}");
        }
    }

    #[test]
    fn losses_that_etcd_accepts_are_warnings() {
        for (settings, expected) in [
            ("--initial-cluster=b=$B --initial-cluster=default=$A", "cluster is repeated"),
            ("--initial-cluster=default=$A,", "--initial-cluster has an empty entry"),
            ("--initial-cluster=default=$A,b=$B|name: a", "--initial-cluster is ignored"),
            ("ETCD_INITIAL_CLUSTER=", "ETCD_INITIAL_CLUSTER is empty"),
            ("initial-cluster:", "file is empty"),
            ("initial-cluster: b=$B\ninitial-cluster: default=$A", "file loses entries"),
            ("--discovery-srv=", "--discovery-srv is empty"),
            ("--discovery-token=t --discovery-endpoints=$A --discovery-endpoints=$B", "repeated"),
        ] {
            let (_, warnings) = read(settings).expect(settings);
            assert_eq!(warnings.len(), 1, "{settings}: {warnings:?}");
            assert!(warnings[0].contains(expected), "{settings}: {warnings:?}");
        }
    }
}
