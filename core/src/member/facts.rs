//! A member's status (leader, members, alarms, sizes), and the calls that this status allows.
//!
//! These *facts* and the keys together make up a *view*: an immutable snapshot of the member, which
//! any thread may read. The *autopilot* manages the members of a cluster that was started with
//! `--join`. Its *roster* lists the members that it may change, and a *spare* is a learner on that
//! list.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;

use super::{ApplyRules, Limits, MemberKind, Roster};
use crate::auth::AuthView;
use crate::counters::Counters;
use crate::error::Refusal;
use crate::evidence::{LogPosition, LogState};
use crate::ids::{ClusterId, LogIndex, MemberId, Term};
use crate::input::{Memory, Role};
use crate::lease_ids::LeaseIds;
use crate::schema::history_id::HistoryId;

/// A view's content besides keys.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Facts {
    /// The answering member.
    pub member: MemberId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Last applied entry.
    pub applied: LogIndex,
    /// Last entry known to be committed.
    pub committed: LogIndex,
    /// The term and its leader.
    pub role: Role,
    /// All members, by id.
    pub members: Arc<[pb::Member]>,
    /// Ids of members that were removed, for ever.
    pub removed: Arc<[MemberId]>,
    /// Users, roles, tokens.
    pub auth: AuthView,
    /// Raised alarms.
    pub alarms: Arc<[pb::AlarmMember]>,
    /// The cluster's version, X.Y.Z; empty until decided.
    pub cluster_version: Arc<str>,
    /// The target version of a downgrade in progress.
    pub downgrade: Option<Arc<str>>,
    /// The rules by which entries are applied. etcd members can take part only by
    /// [`ApplyRules::Etcd`].
    pub apply_rules: ApplyRules,
    /// Whether this member's attributes are published.
    pub is_published: bool,
    /// Whether this member's state is corrupt: it serves nothing.
    pub is_fenced: bool,
    /// Whether this member's disk is nearly full.
    pub is_disk_low: bool,
    /// Whether the leader has stopped sending entries because this member's disk is nearly full.
    /// The member then knows nothing newer than `applied`.
    pub is_paused: bool,
    /// Whether this member is the whole cluster, so that its newest view is current.
    pub is_single_member: bool,
    /// The memory that this member has left.
    pub memory: Memory,
    /// Bytes the store occupies.
    pub db_size: u64,
    /// Bytes of them that hold data.
    pub db_size_in_use: u64,
    /// Proposals of this member that wait to be applied.
    pub pending: usize,
    /// Leases alive.
    pub leases: usize,
    /// Watchers on this member.
    pub watchers: usize,
    /// Watch streams on this member.
    pub streams: usize,
    /// Watchers that are behind and read from history.
    pub watchers_behind: usize,
    /// Event counts since the member was opened.
    pub counters: Counters,
    /// How the cluster began, as far as the member knows.
    pub history: HistoryId,
    /// The ID of the timeline to which the cluster's backup belongs.
    pub timeline: u64,
    /// See [`Config::learner_serves_watches`](super::Config::learner_serves_watches).
    pub learner_serves_watches: bool,
    /// The wanted number of voters, and the members that the autopilot may change.
    pub roster: Arc<Roster>,
    /// Whether a majority is electing a leader just now, so that calls should wait for it.
    pub is_electing: bool,
    pub(crate) applied_term: Term,
    /// The last entry of the log, while the member has no leader.
    pub(crate) log_end: Option<LogPosition>,
    pub(crate) limits: Arc<Limits>,
    /// The stored bytes below each prefix that has a limit on them.
    pub(crate) prefix_sizes: Vec<(Bytes, u64)>,
    pub(crate) lease_ids: LeaseIds,
}

/// A call of a client, as far as [`Facts::check_call`] tells calls apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Call {
    /// `Maintenance.Status`
    Status,
    /// `Maintenance.Snapshot`
    Snapshot,
    /// `KV.Range`
    Range,
    /// `Watch.Watch`
    Watch,
    /// `Auth.Authenticate`
    Authenticate,
    /// `Lease.LeaseTimeToLive`
    LeaseTimeToLive,
    /// Any other call.
    Other,
}

impl Facts {
    /// The limits that operators have set.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Resets the log positions and the role, so that the facts of two runs can be compared.
    #[cfg(feature = "internal")]
    pub fn forget_progress(&mut self) {
        (self.applied, self.applied_term) = Default::default();
        (self.committed, self.role, self.log_end) = Default::default();
    }

    /// Brings a description of this member's log up to date.
    pub(crate) fn update(&self, log: &mut LogState) {
        log.note_committed(LogPosition::new(self.applied_term, self.applied));
        // The first views may come before the consensus state machine has reported anything.
        if self.log_end.is_some() || self.role.leader.is_some() {
            log.end = self.log_end;
        }
        if self.applied.get() >= log.committed.index {
            log.is_only_voter = self.voters().map(|voter| voter.id).eq([self.member.get()]);
        }
    }

    /// This member's kind. It counts as a voter until the list of members has it.
    pub fn kind(&self) -> MemberKind {
        let own = self.members.iter().find(|member| member.id == self.member.get());
        own.map(MemberKind::of).unwrap_or_default()
    }

    /// The members that count for the quorum.
    pub fn voters(&self) -> impl Iterator<Item = &pb::Member> {
        self.members.iter().filter(|member| MemberKind::of(member).votes())
    }

    /// Whether this member is retired and about to be removed, so that its clients should finish
    /// their calls and use other members.
    pub fn is_leaving(&self) -> bool {
        let own = self.member.get();
        own != 0 && self.roster.leaving == own && self.voters().any(|voter| voter.id != own)
    }

    /// Whether there is a leader whose commits reach this member, or will be in a moment.
    pub fn hears_leader(&self) -> bool {
        (self.role.leader.is_some() || self.is_electing) && !self.is_paused
    }

    /// Whether the cluster applies entries by etcd's rules or later ones. Under the first release's
    /// rules, etcd members cannot take part.
    pub fn knows_etcd_rules(&self) -> bool {
        self.apply_rules >= ApplyRules::Etcd
    }

    /// Whether a member's newest view, with these facts, can answer a read without a ReadIndex
    /// round: the read is serializable, or this member is the whole cluster.
    pub fn suffices(&self, is_serializable: bool) -> bool {
        is_serializable || self.is_single_member
    }

    /// Refuses a call that this member does not serve, before its request is read.
    pub fn check_call(&self, call: Call) -> Result<(), Refusal> {
        if self.is_fenced && call != Call::Status {
            return Err(Refusal::Corrupt);
        }
        let is_served_by_learners = match call {
            Call::Status | Call::Snapshot | Call::Range => true,
            // Watchers log in, and `quorate discover` asks whether a deleted key's lease has ended.
            Call::Watch | Call::Authenticate | Call::LeaseTimeToLive => self.learner_serves_watches,
            Call::Other => false,
        };
        if is_served_by_learners { Ok(()) } else { self.check_full_service() }
    }

    /// Refuses what a learner that was added by hand does not serve, such as a linearizable read
    /// of keys. A spare of `--join` serves everything, because clients may list its address.
    pub fn check_full_service(&self) -> Result<(), Refusal> {
        match self.kind() {
            MemberKind::Voter => Ok(()),
            MemberKind::Learner if self.roster.contains(self.member) => Ok(()),
            MemberKind::Learner => Err(Refusal::NotSupportedForLearner),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Call::{Authenticate, LeaseTimeToLive, Other, Range, Snapshot, Status, Watch};
    use super::*;

    #[test]
    fn learners_and_fenced_members_serve_few_calls() {
        let all = [Status, Snapshot, Range, Watch, Authenticate, LeaseTimeToLive, Other];
        let served = |is_learner, learner_serves_watches, is_fenced| -> Vec<Call> {
            let members = [pb::Member { is_learner, ..pb::Member::default() }].into();
            let facts = Facts { members, learner_serves_watches, is_fenced, ..Facts::default() };
            all.into_iter().filter(|call| facts.check_call(*call).is_ok()).collect()
        };
        assert_eq!(served(false, false, false), all);
        assert_eq!(served(true, true, false), all[..6]);
        assert_eq!(served(true, false, false), all[..3]);
        assert_eq!(served(false, false, true), [Status]);
        assert_eq!(served(true, true, true), [Status]);
    }

    #[test]
    fn spare_serves_every_call() {
        let members = [pb::Member { is_learner: true, ..pb::Member::default() }].into();
        let roster = Arc::new(Roster { members: [0].into(), ..Roster::default() });
        let facts = Facts { members, roster, ..Facts::default() };
        assert_eq!([Watch, Other].map(|call| facts.check_call(call)), [Ok(()); 2]);
    }
}
