//! Whether a membership change is safe. Its leader checks that before it proposes it, because the
//! answer depends on which members are active, and members see that differently.
//!
//! ```text
//!   3 voters, one of them silent:  add a voter  -->  quorum of 4 is 3, but 2 are active: refused
//!   2 voters, one of them silent:  remove it    -->  the other one is a quorum alone: allowed
//! ```
//!
//! A member is *started* once it has published its name, and *active* if the leader has heard from
//! it lately.
//!
//! See etcd v3.7.1 `server/etcdserver/server.go` (mayAddMember, mayRemoveMember,
//! mayPromoteMember), `server/etcdserver/api/membership/cluster.go` (IsReadyTo...)

use quorate_proto::etcdserverpb::Member;

use super::{Change, MemberRecord, Members};
use crate::error::Refusal;
use crate::ids::MemberId;
use crate::input::Followers;

/// The conditions of a check, besides the members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReconfigConditions<'a> {
    /// The checking member.
    pub(crate) leader: MemberId,
    /// The active members, and those in sync.
    pub(crate) followers: &'a Followers,
    /// Most learners.
    pub(crate) learners_max: usize,
    /// Whether changes that could cost the quorum are refused.
    pub(crate) is_strict: bool,
}

impl Members {
    /// Checks that a change is safe. `check_change` has found it possible.
    pub(crate) fn check(
        &self,
        change: &Change,
        conditions: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        match change {
            Change::Add(record) => {
                self.check_learners(change, conditions.learners_max)?;
                self.check_addition(record, conditions)
            }
            Change::Promote(member) => self.check_promotion(*member, conditions),
            Change::Remove(member) => self.check_removal(*member, conditions),
            Change::Update(_) => Ok(()),
        }
    }

    fn check_addition(
        &self,
        record: &MemberRecord,
        conditions: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        if !conditions.is_strict {
            return Ok(());
        }
        let voters = self.count_voters(|_| true);
        let started = self.count_voters(MemberRecord::is_started);
        let quorum = quorum_of(voters + 1);
        // The second voter makes the quorum two before it has started. If that were refused, a
        // cluster of one could never add a voter.
        let is_second_voter = started == 1 && voters == 1;
        if record.kind().votes() && started < quorum && !is_second_voter {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        if voters > 1 && self.count_active(conditions, |_| true) < quorum {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    fn check_promotion(
        &self,
        member: MemberId,
        conditions: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        // A learner stays in sync after it has stopped, as long as nobody writes.
        if !conditions.followers.in_sync.contains(&member)
            || !conditions.followers.active.contains(&member)
        {
            return Err(Refusal::LearnerNotReady);
        }
        let voters = self.count_voters(|_| true);
        let started = self.count_voters(MemberRecord::is_started);
        // The learner is started, too.
        if conditions.is_strict && started + 1 < quorum_of(voters + 1) {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        Ok(())
    }

    fn check_removal(
        &self,
        member: MemberId,
        conditions: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        let is_voter = self.members.get(&member).is_some_and(|known| known.kind().votes());
        // Raft keeps its last voter. That member would go on leading a cluster that has removed it.
        if is_voter && self.count_voters(|_| true) == 1 {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        if !conditions.is_strict || !is_voter {
            return Ok(());
        }
        let is_other = |other: &MemberRecord| other.id != member.get();
        let remaining = self.count_voters(is_other);
        let started = self.count_voters(|other| is_other(other) && other.is_started());
        if started < quorum_of(remaining) {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        // Removing a silent member does not reduce the active ones. Unlike etcd we count them all
        // the same: a leader that was just elected has not heard from any follower yet.
        let others = self.count_active(conditions, |other| other.id != member.get());
        if others < quorum_of(remaining) {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    fn count_voters(&self, is_wanted: impl Fn(&MemberRecord) -> bool) -> usize {
        let voters = self.members.values().filter(|member| member.kind().votes());
        voters.filter(|member| is_wanted(member)).count()
    }

    /// Counts active voters; the leader itself is one of them.
    fn count_active(
        &self,
        conditions: &ReconfigConditions<'_>,
        is_wanted: impl Fn(&MemberRecord) -> bool,
    ) -> usize {
        let is_active = |member: &MemberRecord| {
            let id = MemberId(member.id);
            id == conditions.leader || conditions.followers.active.contains(&id)
        };
        self.count_voters(|member| is_wanted(member) && is_active(member))
    }
}

/// Whether the healthy voters are a quorum after the change.
pub(crate) fn keeps_quorum(
    members: &[Member],
    change: &Change,
    is_healthy: impl Fn(MemberId) -> bool,
) -> bool {
    let voters = members.iter().filter(|member| match member.is_learner {
        true => *change == Change::Promote(MemberId(member.id)),
        false => *change != Change::Remove(MemberId(member.id)),
    });
    let healthy = voters.clone().filter(|voter| is_healthy(MemberId(voter.id))).count();
    healthy >= quorum_of(voters.count())
}

const fn quorum_of(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests;
