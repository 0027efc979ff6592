//! Decides whose data counts: one record for each machine, one comparison, and one table.
//!
//! ```text
//!   own facts ----------------------> Evidence --.
//!                                                 compare --> Relation --rules::decide--> Action
//!   a greeting, answer or profile --> Evidence --'
//! ```
//!
//! *Evidence* is what a machine, which here always means a host, says about its data. A *history*
//! is the sequence of states of one cluster, and its *origin* is the data with which it began. Two
//! histories can have one cluster ID, for example after a restore with the same flags.
//!
//! Founding, joining, voting, a recovery and the status all take this way. A record says "unknown"
//! where its machine cannot tell, and an unknown part never proves a difference.
//! `docs/internals/identity.md` explains the table with examples.

pub(crate) mod legacy;
mod log_state;
mod rules;
#[cfg(test)]
mod tests;

pub(crate) use log_state::{LogPosition, LogState};
use quorate_proto::etcdserverpb::Member;
pub(crate) use rules::{Action, PeerPrecedence, Situation, decide};

use crate::identity::Identity;
use crate::ids::{ClusterId, MemberId};
use crate::schema::history_id::HistoryId;

/// A machine's description of its data. The default is that of a machine without any.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence<'a> {
    /// Both are 0 for a machine that is no member.
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    /// The ID of its data directory, and those that it has recorded of its peers.
    pub(crate) directory: Option<&'a Identity>,
    /// The beginning of its history.
    pub(crate) origin: HistoryId,
    /// Whether its cluster has had a leader, and so may have acknowledged writes.
    pub(crate) has_begun: bool,
    /// The end of its log, and the last entry that it knows to be committed.
    pub(crate) log: LogState,
    /// The members that it knows, or none if it does not say, and those that it has removed.
    pub(crate) members: &'a [Member],
    pub(crate) removed: &'a [MemberId],
    /// Its revision. Only [`legacy`] reads that.
    pub(crate) revision: Option<u64>,
}

/// How a machine's data relates to that of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The other one has not answered.
    Unknown,
    /// The other one belongs to another cluster, or to one that began differently.
    Foreign,
    /// The other one has recorded an earlier data directory of this member.
    Replaced,
    /// This member is the only voter, and the other one knows voters that came later.
    Outgrown,
    /// Both began alike, but have committed entries that contradict each other.
    Forked,
    /// This machine lacks an entry that the other one knows to be committed.
    Behind,
    /// The other one's log is newer, by entries that it does not know to be committed.
    Shorter,
    /// This machine has everything that the other one shows.
    Covers,
}

/// Compares two records. The first difference counts.
pub(crate) fn compare(own: &Evidence<'_>, other: &Evidence<'_>) -> Relation {
    if own.cluster.get() == 0 {
        return if other.has_begun { Relation::Behind } else { Relation::Covers };
    }
    if began_differently(own, other) {
        return Relation::Foreign;
    }
    if is_replaced(own, other) {
        return Relation::Replaced;
    }
    if own.log.is_only_voter && !other.members.is_empty() {
        if other.members.iter().any(|member| own.lacks_voter(member)) {
            return Relation::Outgrown;
        }
        // All entries of this history come from this member, so it would know who has any.
        if !own.has_known(other.member) {
            return Relation::Foreign;
        }
    }
    if own.log.committed.contradicts(other.log.committed) {
        return Relation::Forked;
    }
    if own.log.lacks(other.log.committed) {
        return Relation::Behind;
    }
    let is_newer = own.log.end.zip(other.log.end).is_some_and(|(own, other)| own < other);
    // A deposed leader's last entries may have a later term than entries that were committed.
    if is_newer && !other.log.lacks(own.log.committed) {
        return Relation::Shorter;
    }
    Relation::Covers
}

fn began_differently(own: &Evidence<'_>, other: &Evidence<'_>) -> bool {
    if own.cluster != other.cluster || own.origin.differs(other.origin) {
        return true;
    }
    // Clusters that work have come through such a difference, for example as those of etcd.
    if !(own.has_begun && other.has_begun) && own.log.has_other_founders(&other.log) {
        return true;
    }
    // One snapshot gives each cluster that is restored from it the same origin.
    let is_just_restored = own.origin.is_restored() && !own.has_begun;
    is_just_restored && (other.has_seen_serve(own.member) || legacy::has_less(other, own.origin))
}

fn is_replaced(own: &Evidence<'_>, other: &Evidence<'_>) -> bool {
    let (Some(own), Some(other)) = (own.directory, other.directory) else { return false };
    other.peers.get(&own.member).is_some_and(|recorded| *recorded != own.directory)
}

impl Evidence<'_> {
    /// Whether it lists that member, or has removed it.
    pub(crate) fn has_known(&self, member: MemberId) -> bool {
        self.find(member).is_some() || self.removed.contains(&member)
    }

    pub(crate) fn find(&self, member: MemberId) -> Option<&Member> {
        self.members.iter().find(|listed| listed.id == member.get())
    }

    /// A member publishes its client URLs before it serves.
    fn has_seen_serve(&self, member: MemberId) -> bool {
        self.find(member).is_some_and(|listed| !listed.client_ur_ls.is_empty())
    }

    /// Whether that is a voter which has served, and which this single voter has not removed.
    fn lacks_voter(&self, member: &Member) -> bool {
        let id = MemberId(member.id);
        let has_served = !member.client_ur_ls.is_empty();
        !member.is_learner && has_served && id != self.member && !self.removed.contains(&id)
    }
}
