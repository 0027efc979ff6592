//! The rules by which committed entries are applied.
//!
//! A release may apply some entries differently from an earlier one. All members of a cluster must
//! apply an entry alike, also while they are upgraded one by one, so a cluster changes its rules at
//! one entry:
//!
//! ```text
//!   members --Report: rules known--> leader --all know newer ones--> ClusterVersionSet with rules
//!                                      each member, when it applies that: row `quorate.layout`
//! ```
//!
//! Releases before [`ApplyRules::Etcd`] ignore the number in that entry. A member of such a release
//! cannot continue unnoticed after that entry: it refuses a store or a snapshot with the newer row,
//! its digest (a hash over all its writes) differs, and a leader sends it no more entries
//! (`state/outdated_members.rs`).
//!
//! etcd knows no rules after [`ApplyRules::Etcd`]. When an etcd member joins, the leader takes the
//! cluster back to those rules, with the same kind of entry, until the last etcd member has left.

/// The rules, in the order of their releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ApplyRules {
    /// Those of the first release.
    #[default]
    First = 1,
    /// etcd's, also where the first release differed: members count learners when they apply an
    /// addition, take transactions nested up to 128 deep and requests of etcd's old API, keep
    /// several permissions for one range, and number tokens as etcd does.
    Etcd = 2,
    /// A lease has the log index of its grant. An expiry or a checkpoint names that index, and does
    /// not affect a later lease with the same ID.
    GrantIndexes = 3,
}

impl ApplyRules {
    /// The newest rules of this release.
    pub const NEWEST: Self = Self::GrantIndexes;

    /// The number that stands for them in entries, reports and the store.
    pub const fn number(self) -> u64 {
        self as u64
    }

    /// The rules of that number, if this release knows them.
    pub const fn from_number(number: u64) -> Option<Self> {
        match number {
            1 => Some(Self::First),
            2 => Some(Self::Etcd),
            3 => Some(Self::GrantIndexes),
            _ => None,
        }
    }
}
