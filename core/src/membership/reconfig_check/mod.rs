//! Whether a membership change is safe. Its leader checks that before it proposes it, because the
//! answer depends on which members are active, and members see that differently.
//!
//! ```text
//!   3 voters, one of them silent:  add a voter  -->  quorum of 4 is 3, but 2 are active: refused
//!   2 voters, one of them silent:  remove it    -->  the other one is a quorum alone: allowed
//! ```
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
    /// Checks a change that is possible.
    pub(crate) fn check(
        &self,
        change: &Change,
        on: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        match change {
            Change::Add(record) => {
                self.check_learners(change, on.learners_max)?;
                self.check_addition(record, on)
            }
            Change::Promote(member) => self.check_promotion(*member, on),
            Change::Remove(member) => self.check_removal(*member, on),
            Change::Update(_) => Ok(()),
        }
    }

    fn check_addition(
        &self,
        record: &MemberRecord,
        on: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        if !on.is_strict {
            return Ok(());
        }
        let voters = self.count_voters(|_| true);
        let started = self.count_voters(MemberRecord::is_started);
        let quorum = quorum_of(voters + 1);
        let is_second = started == 1 && voters == 1;
        if record.kind().votes() && started < quorum && !is_second {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        if voters > 1 && self.count_active(on, |_| true) < quorum {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    fn check_promotion(
        &self,
        member: MemberId,
        on: &ReconfigConditions<'_>,
    ) -> Result<(), Refusal> {
        // A learner stays in sync after it has stopped, as long as nobody writes.
        if !on.followers.in_sync.contains(&member) || !on.followers.active.contains(&member) {
            return Err(Refusal::LearnerNotReady);
        }
        let voters = self.count_voters(|_| true);
        let started = self.count_voters(MemberRecord::is_started);
        // The learner is started, too.
        if on.is_strict && started + 1 < quorum_of(voters + 1) {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        Ok(())
    }

    fn check_removal(&self, member: MemberId, on: &ReconfigConditions<'_>) -> Result<(), Refusal> {
        let is_voter = self.members.get(&member).is_some_and(|known| known.kind().votes());
        // Raft keeps its last voter. That member would go on leading a cluster that has removed it.
        if is_voter && self.count_voters(|_| true) == 1 {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        if !on.is_strict || !is_voter {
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
        let others = self.count_active(on, |other| other.id != member.get());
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
        on: &ReconfigConditions<'_>,
        is_wanted: impl Fn(&MemberRecord) -> bool,
    ) -> usize {
        let is_there = |member: &MemberRecord| {
            let id = MemberId(member.id);
            id == on.leader || on.followers.active.contains(&id)
        };
        self.count_voters(|member| is_wanted(member) && is_there(member))
    }
}

/// Whether those voters that are well are a quorum after the change.
pub(crate) fn keeps_quorum(
    members: &[Member],
    change: &Change,
    is_well: impl Fn(MemberId) -> bool,
) -> bool {
    let voters = members.iter().filter(|member| match member.is_learner {
        true => *change == Change::Promote(MemberId(member.id)),
        false => *change != Change::Remove(MemberId(member.id)),
    });
    voters.clone().filter(|voter| is_well(MemberId(voter.id))).count() >= quorum_of(voters.count())
}

const fn quorum_of(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests;
