//! Moves leadership to the healthy voter with the highest priority.
//!
//! Followers send their priority with each answer to a heartbeat. The leader hands over to one with
//! a higher priority than its own, once that follower has kept up for a while. Priorities never
//! influence a vote.
//!
//! Two pauses keep leadership from moving to and fro. A leader waits longer after each handover
//! that failed, and a member that keeps losing leadership withholds its priority for longer.

use alloc::collections::BTreeMap;
use core::cmp::Reverse;

use super::hints::UNFIT;
use crate::ids::{LogIndex, MemberId};
use crate::time::{Duration, Time};

/// Election timeouts for which a follower must have kept up.
const PROBATION_ELECTIONS: u32 = 10;
/// Both pauses double at most so often.
const DOUBLINGS_MAX: u32 = 5;
/// A member that has led for so many probations has not lost leadership "again".
const STEADY_PROBATIONS: u32 = 6;

#[derive(Debug)]
struct Follower {
    priority: i64,
    heard_at: Time,
    /// Since when it has kept up.
    fit_since: Time,
    /// The committed entry that it has to acknowledge next, and since when.
    owes: (LogIndex, Time),
}

/// One member's priority, and those of its followers.
#[derive(Debug)]
pub(crate) struct Priorities {
    own: i64,
    /// The longest that a follower that keeps up is silent or behind.
    lag_max: Duration,
    probation: Duration,
    followers: BTreeMap<MemberId, Follower>,
    /// Handovers for a priority that this leader has begun.
    attempts: u32,
    leads_since: Option<Time>,
    /// Short leaderships in a row that this member has lost.
    losses: u32,
    rests_until: Time,
}

impl Priorities {
    pub(crate) fn new(own: i32, election_timeout: Duration) -> Self {
        Self {
            own: own.into(),
            lag_max: election_timeout / 2,
            probation: PROBATION_ELECTIONS * election_timeout,
            followers: BTreeMap::new(),
            attempts: 0,
            leads_since: None,
            losses: 0,
            rests_until: Time::ZERO,
        }
    }

    /// Returns the priority that this member tells others.
    pub(crate) fn told(&self, now: Time) -> i64 {
        if now < self.rests_until { UNFIT } else { self.own }
    }

    pub(crate) fn handle_role(&mut self, now: Time, is_leader: bool) {
        if let Some(since) = self.leads_since.filter(|_| self.attempts == 0) {
            if now.since(since) >= STEADY_PROBATIONS * self.probation {
                self.losses = 0;
            }
            self.rests_until = now + ((1 << self.losses) - 1) * self.probation;
            self.losses = DOUBLINGS_MAX.min(self.losses + 1);
        }
        (self.leads_since, self.attempts) = (is_leader.then_some(now), 0);
        self.followers.clear();
    }

    /// Notes a voter's answer to this leader's heartbeat.
    pub(crate) fn handle_answer(&mut self, now: Time, from: MemberId, priority: i64) {
        let new = || Follower { priority, heard_at: now, fit_since: now, owes: (LogIndex(0), now) };
        let follower = self.followers.entry(from).or_insert_with(new);
        follower.heard_at = now;
        if follower.priority != priority {
            *follower = new();
        }
    }

    /// Ends the probation of a follower that cannot be reached.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.followers.remove(&member);
    }

    /// Returns the member to which this leader hands over now. `matched` has the last entry of each
    /// follower that may lead.
    pub(crate) fn on_tick(
        &mut self,
        now: Time,
        committed: LogIndex,
        matched: impl Fn(MemberId) -> Option<LogIndex>,
    ) -> Option<MemberId> {
        self.followers.retain(|member, follower| {
            let Some(matched) = matched(*member) else { return false };
            if matched >= follower.owes.0 {
                follower.owes = (committed, now);
            }
            if now.since(follower.owes.1) >= self.lag_max {
                follower.fit_since = now;
            }
            now.since(follower.heard_at) < self.lag_max
        });
        let member = self.best(now).filter(|it| self.followers[it].priority > self.own)?;
        let follower = self.followers.get_mut(&member)?;
        if now.since(follower.fit_since) < (1 << self.attempts) * self.probation {
            return None;
        }
        follower.fit_since = now;
        self.attempts = DOUBLINGS_MAX.min(self.attempts + 1);
        Some(member)
    }

    /// Returns the successor of a leader that must hand over, if priorities decide that.
    pub(crate) fn successor(&self, now: Time) -> Option<MemberId> {
        let lowest = self.followers.values().map(|it| it.priority).min()?;
        self.best(now).filter(|best| self.followers[best].priority > lowest)
    }

    fn best(&self, now: Time) -> Option<MemberId> {
        let fit = self.followers.iter().filter(|(_, it)| now.since(it.fit_since) > self.lag_max);
        fit.max_by_key(|(_, it)| (it.priority, Reverse(it.fit_since))).map(|(member, _)| *member)
    }
}
