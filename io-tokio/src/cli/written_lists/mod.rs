//! Checks that a list of machines or of audited prefixes loses no entry, whether it was written as
//! a flag, as a variable or in the configuration file.
//!
//! A machine whose list is empty or too short founds a cluster of its own, and an audit log that
//! lacks a prefix records nothing of it. By etcd's rules that happens silently: the last of
//! repeated values wins, an empty value counts as unset, and a configuration file replaces flags
//! and variables. For our own flags, each such loss is an error. For etcd's flags it is a warning,
//! because any configuration that starts etcd must also start Quorate.

use std::collections::BTreeMap;

use super::parse::CliError;
use super::security::list;
use super::table::{Flags, variable};

const JOIN: &str = "join";
/// The flags that say with whom a machine forms its cluster.
const LISTS: [&str; 4] = [JOIN, "initial-cluster", "discovery-endpoints", "discovery-srv"];
const AUDIT_LOG: &str = "audit-log";
/// The flags that say what is audited.
const AUDIT: [&str; 3] = [AUDIT_LOG, "audit-write-prefix", "audit-read-prefix"];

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
    /// Returns `None` if that flag is not checked.
    pub(super) fn new(flag: &str, source: Source, value: &str) -> Option<Self> {
        let flag = LISTS.into_iter().chain(AUDIT).find(|known| *known == flag)?;
        Some(Self { flag, source, value: value.to_owned() })
    }

    /// Finds a list in one parsed flag. The list may also hide in the flag's value: in `--name
    /// $UNSET --join=a,b`, the word `--join=a,b` becomes the value of `--name`.
    pub(super) fn in_flag(flag: &str, value: &str) -> Option<Self> {
        if let Some(written) = Self::new(flag, Source::Flag, value) {
            return Some(written);
        }
        let (flag, value) = value.strip_prefix('-')?.trim_start_matches('-').split_once('=')?;
        Self::new(flag, Source::Flag, value)
    }

    pub(super) fn in_environment(environment: &BTreeMap<String, String>) -> Vec<Self> {
        let read = |flag| Self::new(flag, Source::Variable, environment.get(&variable(flag))?);
        LISTS.into_iter().chain(AUDIT).filter_map(read).collect()
    }

    fn place(&self) -> String {
        match self.source {
            Source::Flag => format!("--{}", self.flag),
            Source::Variable => variable(self.flag),
            Source::File => format!("{} in the configuration file", self.flag),
        }
    }

    /// Whether this value may be empty, because configuration templates leave unused settings
    /// empty.
    fn is_placeholder(&self, flags: &Flags) -> bool {
        let is_used = |flag: &str| !used_entries(flags, flag).is_empty();
        if AUDIT.contains(&self.flag) {
            // Elsewhere an empty prefix means all keys, so it must not silently mean none.
            let is_replaced = self.source == Source::Variable && is_used(self.flag);
            return self.flag == AUDIT_LOG || !is_used(AUDIT_LOG) || is_replaced;
        }
        LISTS.into_iter().any(is_used) && (self.flag != JOIN || self.source == Source::Variable)
    }

    /// Describes how this value is empty or loses entries, and the remedy. Returns `None` if
    /// nothing is lost.
    fn find_loss(&self, flags: &Flags) -> Option<&'static str> {
        let entries = list(&self.value);
        if entries.is_empty() {
            let loss = "is empty; give it a value, or leave it out";
            return (!self.is_placeholder(flags)).then_some(loss);
        }
        if self.value.split(',').any(|entry| entry.trim().is_empty()) {
            return Some("has an empty entry; fill it in, or remove it");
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
            // The audit log is no list: the last value wins, as for any other flag.
            _ if self.flag == AUDIT_LOG && flags.is_given(AUDIT_LOG) => return None,
            _ if !flags.is_given(self.flag) || AUDIT.contains(&self.flag) => {
                "is read as the value of the flag before it; give that flag a value"
            }
            _ => "is repeated, and loses entries; give it once, with commas between them",
        })
    }
}

/// Whether this module reports the losses of that flag.
pub(super) fn is_checked(flag: &str) -> bool {
    LISTS.contains(&flag) || AUDIT.contains(&flag)
}

fn used_entries(flags: &Flags, flag: &str) -> Vec<String> {
    match flag {
        JOIN => list(&flags.join),
        "initial-cluster" if flags.is_given(flag) => list(&flags.initial_cluster),
        "discovery-endpoints" => list(&flags.discovery_endpoints),
        "discovery-srv" => list(&flags.discovery_srv),
        AUDIT_LOG => list(&flags.audit_log),
        "audit-write-prefix" => flags.audit_write_prefix.clone(),
        "audit-read-prefix" => flags.audit_read_prefix.clone(),
        _ => Vec::new(),
    }
}

/// Compares what was written with the flags that are used. Returns the warnings.
pub(super) fn check(lists: &[WrittenList], flags: &Flags) -> Result<Vec<String>, CliError> {
    let mut warnings = Vec::new();
    if flags.audit_log.is_empty() && lists.iter().any(|written| written.flag == AUDIT_LOG) {
        warnings.push(format!("--{AUDIT_LOG} is empty, so this member audits nothing"));
    }
    for written in lists {
        let Some(loss) = written.find_loss(flags) else { continue };
        let text = format!("{} {loss}", written.place());
        if written.flag == JOIN || AUDIT.contains(&written.flag) {
            return Err(CliError::settings(text));
        }
        warnings.push(text);
    }
    warnings.dedup();
    Ok(warnings)
}

#[cfg(test)]
mod tests;
