//! etcd's flags that have no effect here. They are accepted with a warning that says why, so that
//! existing scripts work, or refused where ignoring them would mislead.

use super::table::FlagValue;

/// The type that a flag's value must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueKind {
    Text,
    Bool,
    Whole,
    Unsigned,
    Duration,
    /// Stages of the removal of etcd's v2 store, separated by commas.
    V2,
    /// The reaction if no cluster is found.
    Fallback,
    /// Anything, also nothing.
    Any,
}

/// The effect of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlagEffect {
    /// It is ignored, for this reason.
    Without(&'static str),
    /// Any value but the default is an error, for this reason.
    Not(&'static str),
}

/// A flag of etcd that has no effect here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Accepted {
    /// Its name, without dashes.
    pub(super) name: &'static str,
    /// Its default value.
    pub(super) default: &'static str,
    kind: ValueKind,
    verdict: FlagEffect,
}

use FlagEffect::{Not, Without};
use ValueKind::{Any, Bool, Duration, Fallback, Text, Unsigned, V2, Whole};

const fn flag(
    name: &'static str,
    kind: ValueKind,
    default: &'static str,
    verdict: FlagEffect,
) -> Accepted {
    Accepted { name, default, kind, verdict }
}

const NOT_BBOLT: FlagEffect = Without("the store is not bbolt and batches writes itself");
const NOT_FILES: FlagEffect =
    Without("old snapshots and log segments are deleted as soon as they are unused");
const NO_COMPACTION_TUNING: FlagEffect =
    Without("compaction runs in slices of less than a millisecond");
const LEGACY: FlagEffect = Without("etcd ignores it too");
/// All such flags, in the order of etcd's help.
pub(super) const ACCEPTED: &[Accepted] = &[
    flag("max-snapshots", Unsigned, "5", NOT_FILES),
    flag("max-wals", Unsigned, "5", NOT_FILES),
    flag(
        "initial-election-tick-advance",
        Bool,
        "true",
        Without("a starting member never waits longer than necessary"),
    ),
    flag("backend-bbolt-freelist-type", Text, "", NOT_BBOLT),
    flag("backend-batch-interval", Duration, "0s", NOT_BBOLT),
    flag("backend-batch-limit", Whole, "0", NOT_BBOLT),
    flag("socket-reuse-port", Bool, "false", Without("ports are never shared")),
    flag("socket-reuse-address", Bool, "false", Without("addresses are always reused")),
    flag("raft-read-timeout", Duration, "5s", Without("peer connections are probed every 3 s")),
    flag("raft-write-timeout", Duration, "5s", Without("peer connections are probed every 3 s")),
    flag("memory-mlock", Bool, "false", Without("no file is mapped into memory")),
    flag("pre-vote", Bool, "true", Without("pre-vote is always on")),
    flag("v2-deprecation", V2, "write-only", Without("there is no v2 store")),
    flag(
        "discovery-fallback",
        Fallback,
        "exit",
        Not("a member that finds no cluster exits; there is no proxy mode"),
    ),
    flag("compaction-batch-limit", Whole, "0", NO_COMPACTION_TUNING),
    flag("compaction-sleep-interval", Duration, "0s", NO_COMPACTION_TUNING),
    flag(
        "bootstrap-defrag-threshold-megabytes",
        Unsigned,
        "0",
        Without("unused space is freed automatically"),
    ),
    flag("unsafe-no-fsync", Bool, "false", Without("acknowledged writes are always fsynced")),
    flag("cluster-active-size", Any, "0", LEGACY),
    flag("cluster-remove-delay", Any, "0", LEGACY),
    flag("cluster-sync-interval", Any, "0", LEGACY),
    flag("config", Any, "", LEGACY),
    flag("force", Any, "false", LEGACY),
    flag("max-result-buffer", Any, "0", LEGACY),
    flag("max-retry-attempts", Any, "0", LEGACY),
    flag("peer-heartbeat-interval", Any, "0", LEGACY),
    flag("peer-election-timeout", Any, "0", LEGACY),
    flag("retry-interval", Any, "0", LEGACY),
    flag("snapshot", Any, "false", LEGACY),
    flag("v", Any, "false", LEGACY),
    flag("vv", Any, "false", LEGACY),
    flag("test.coverprofile", Any, "", LEGACY),
    flag("test.outputdir", Any, "", LEGACY),
];

/// Finds a flag by its name.
pub(super) fn find(name: &str) -> Option<&'static Accepted> {
    ACCEPTED.iter().find(|flag| flag.name == name)
}

impl Accepted {
    /// Whether it may be given without a value.
    pub(super) fn is_boolean(&self) -> bool {
        matches!(self.kind, Bool | Any)
    }

    /// Whether its value is a number.
    pub(super) fn is_number(&self) -> bool {
        matches!(self.kind, Whole | Unsigned)
    }

    /// Whether etcd's configuration file has a key for it.
    pub(super) fn is_key(&self) -> bool {
        let is_flag_only = ["raft-read-timeout", "raft-write-timeout"].contains(&self.name);
        !is_flag_only && !matches!(self.kind, Any | Fallback | V2)
    }

    /// Whether its value is a duration.
    pub(super) fn is_duration(&self) -> bool {
        self.kind == Duration
    }

    /// Validates its value; the error says what was expected.
    pub(super) fn check(&self, word: &str) -> Result<(), &'static str> {
        match self.kind {
            Text | Any => Ok(()),
            V2 => {
                let stages =
                    ["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];
                let is_known = word.split(',').all(|stage| stages.contains(&stage));
                is_known.then_some(()).ok_or("write-only, write-only-drop-data or gone")
            }
            Fallback => ["exit", "proxy"].contains(&word).then_some(()).ok_or("exit"),
            Bool => bool::read(word).map(drop),
            Whole => i64::read(word).map(drop),
            Unsigned => u64::read(word).map(drop),
            Duration => std::time::Duration::read(word).map(drop),
        }
    }

    /// Returns the warning to log, or the error that stops the start.
    pub(super) fn check_supported(&self, word: &str) -> Result<String, String> {
        let is_default = word == self.default;
        match self.verdict {
            Without(why) => Ok(format!("--{} has no effect: {why}", self.name)),
            Not(_) if is_default => Ok(format!("--{} has its default value: ignored", self.name)),
            Not(why) => Err(format!("--{} {word:?} is not supported: {why}", self.name)),
        }
    }

    /// The reason, for the help text.
    pub(super) fn why(&self) -> &'static str {
        match self.verdict {
            Without(why) | Not(why) => why,
        }
    }
}
