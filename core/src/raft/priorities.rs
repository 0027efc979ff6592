//! Moves leadership to the healthy voter with the highest priority.
//!
//! Appends, heartbeats and answers to heartbeats carry their sender's priority. The leader hands
//! over to a follower with a higher one than its own, once that follower has kept up for a
//! probation, in which it has reached all voters that the leader hears. Priorities never influence
//! a vote.
//!
//! Each election prolongs all leases, so leadership must not move to and fro. The probation doubles
//! for a member that keeps losing leadership, or fails to take it, until it outlasts any lease. The
//! other members count that, because a member that crashes would forget it.

use alloc::collections::{BTreeMap, BTreeSet};
use core::cmp::Reverse;

use super::hints::short_id;
use crate::ids::{LogIndex, MemberId};
use crate::time::{Duration, Time};

/// Election timeouts for which a follower must have kept up.
const PROBATION_ELECTIONS: u32 = 10;
/// Doublings that a burst of failures can cause. Further ones need failures over as long a time.
const BURST_DOUBLINGS_MAX: u32 = 5;
/// Probations for which a member must lead until its failures are forgotten.
const STEADY_PROBATIONS: u32 = 6;

#[derive(Debug)]
struct Follower {
    priority: i64,
    heard_at: Time,
    /// Since when it has kept up.
    fit_since: Time,
    /// The entry that it has to acknowledge next, and since when.
    owes: (LogIndex, Time),
    /// When an entry was last appended to try its disk.
    tried_at: Time,
}

#[derive(Clone, Copy, Debug)]
struct Leader {
    member: MemberId,
    priority: i64,
    since: Time,
}

/// A member's failures since it last led steadily.
#[derive(Debug)]
struct Failures {
    since: Time,
    probation: Duration,
}

/// A leader's step towards a preferred successor.
pub(crate) enum Step {
    /// Append an empty entry: in an idle cluster, a member keeps up even if its disk hangs.
    TryDisk,
    HandOver(MemberId),
}

/// One member's priority, and what it knows of the others'.
#[derive(Debug)]
pub(crate) struct Priorities {
    pub(crate) own: i64,
    tick: Duration,
    election_timeout: Duration,
    followers: BTreeMap<MemberId, Follower>,
    leader: Option<Leader>,
    failures: BTreeMap<MemberId, Failures>,
    /// The target of the last handover, until this member's role changes.
    chosen: Option<MemberId>,
    /// Voters that this follower has failed to reach, until it has told its leader.
    pub(crate) unreached: BTreeSet<MemberId>,
}

impl Priorities {
    pub(crate) fn new(own: i32, tick: Duration, election_timeout: Duration) -> Self {
        let (followers, leader, failures, chosen, unreached) = Default::default();
        Self {
            own: own.into(),
            tick,
            election_timeout,
            followers,
            leader,
            failures,
            chosen,
            unreached,
        }
    }

    fn probation(&self) -> Duration {
        PROBATION_ELECTIONS * self.election_timeout
    }

    /// The first failure costs nothing.
    fn note_failure(&mut self, now: Time, member: MemberId) {
        let probation = self.probation();
        let double = |it: &mut Failures| {
            let longest = now.since(it.since).max((1 << BURST_DOUBLINGS_MAX) * probation);
            it.probation = longest.min(2 * it.probation);
        };
        self.failures
            .entry(member)
            .and_modify(double)
            .or_insert(Failures { since: now, probation });
    }

    /// Notes who leads, or is about to.
    pub(crate) fn note_leader(&mut self, now: Time, member: MemberId, priority: i64) {
        let former = self.leader.take_if(|it| it.member != member);
        if let Some(former) = former.filter(|it| it.priority > priority) {
            self.note_failure(now, former.member);
        }
        let since = self.leader.get_or_insert(Leader { member, priority, since: now }).since;
        if now.since(since) >= STEADY_PROBATIONS * self.probation() {
            self.failures.remove(&member);
        }
    }

    pub(crate) fn handle_role(&mut self, now: Time, is_member: impl Fn(MemberId) -> bool) {
        // The successor may fail before its first message as leader.
        if let Some(member) = self.chosen.take()
            && let Some(successor) = self.followers.get(&member)
        {
            self.note_leader(now, member, successor.priority);
        }
        self.followers.clear();
        self.unreached.clear();
        self.failures.retain(|member, _| is_member(*member));
    }

    /// Notes a voter's answer to this leader's heartbeat, which may have the [`short_id`] of a
    /// voter that it misses.
    pub(crate) fn handle_answer(
        &mut self,
        now: Time,
        from: MemberId,
        priority: i64,
        unreached: u64,
    ) {
        let would_cut_off = self.followers.keys().any(|it| short_id(*it) == unreached);
        let (owes, tried_at) = ((LogIndex(0), now), Time::ZERO);
        let new = || Follower { priority, heard_at: now, fit_since: now, owes, tried_at };
        let follower = self.followers.entry(from).or_insert_with(new);
        follower.heard_at = now;
        if follower.priority != priority || would_cut_off {
            *follower = new();
        }
    }

    /// Ends the probation of a follower that cannot be reached.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.followers.remove(&member);
    }

    /// Returns the step of a leader that is not handing over. Its log ends at `last`, and `matched`
    /// has the last entry of each follower that may lead.
    pub(crate) fn on_tick(
        &mut self,
        now: Time,
        last: LogIndex,
        matched: impl Fn(MemberId) -> Option<LogIndex>,
    ) -> Option<Step> {
        if let Some(failed) = self.chosen.take() {
            self.note_failure(now, failed);
            self.forget(failed);
        }
        let lag_max = self.election_timeout / 2;
        self.followers.retain(|member, follower| {
            let Some(matched) = matched(*member) else { return false };
            if matched >= follower.owes.0 {
                follower.owes = (last, now);
            }
            if now.since(follower.owes.1) >= lag_max {
                follower.fit_since = now;
            }
            now.since(follower.heard_at) < lag_max
        });
        let member = self.best(now).filter(|it| self.followers[it].priority > self.own)?;
        let probation = self.failures.get(&member).map_or(self.probation(), |it| it.probation);
        let follower = self.followers.get_mut(&member)?;
        if now.since(follower.fit_since) + self.election_timeout < probation {
            return None;
        }
        if follower.tried_at <= follower.fit_since {
            follower.tried_at = now;
            return Some(Step::TryDisk);
        }
        let is_due = now.since(follower.tried_at) >= self.election_timeout;
        self.chosen = (is_due && self.is_present(now, member)).then_some(member);
        self.chosen.map(Step::HandOver)
    }

    /// Returns the successor of a leader that must hand over, if priorities decide that.
    pub(crate) fn successor(&self, now: Time) -> Option<MemberId> {
        let lowest = self.followers.values().map(|it| it.priority).min()?;
        self.best(now)
            .filter(|it| self.followers[it].priority > lowest && self.is_present(now, *it))
    }

    /// Whether it has answered the last heartbeat. Writes wait for a handover that fails.
    fn is_present(&self, now: Time, member: MemberId) -> bool {
        now.since(self.followers[&member].heard_at) < self.tick * 3 / 2
    }

    fn best(&self, now: Time) -> Option<MemberId> {
        let is_fit = |it: &Follower| now.since(it.fit_since) > self.election_timeout / 2;
        let fit = self.followers.iter().filter(|(_, it)| is_fit(it));
        fit.max_by_key(|(_, it)| (it.priority, Reverse(it.fit_since))).map(|(member, _)| *member)
    }
}
