//! Moves leadership to the healthy voter with the highest priority.
//!
//! Appends, heartbeats and answers to heartbeats carry their sender's priority. The leader hands
//! over to a follower with a higher one than its own, once that follower has passed a "probation":
//! a time in which it has kept up with the log, and has reached all voters that the leader hears.
//! Priorities never influence a vote.
//!
//! Each election prolongs all leases, so leadership must not move back and forth. The probation
//! doubles for a member that keeps losing leadership, or fails to take it, until it outlasts any
//! lease. The other members count these failures, because a member that crashes would forget them.

use alloc::collections::{BTreeMap, BTreeSet};
use core::cmp::Reverse;

use super::hints::short_id;
use crate::ids::{LogIndex, MemberId};
use crate::time::{Duration, Time};

/// The length of a probation, in election timeouts.
const PROBATION_ELECTIONS: u32 = 10;
/// Doublings of the probation that a burst of failures can cause. Beyond that, a probation is no
/// longer than the time for which the member has kept failing.
const BURST_DOUBLINGS_MAX: u32 = 5;
/// A member's failures are forgotten once it has led for this many probations.
const STEADY_PROBATIONS: u32 = 6;

/// A voter that answers this leader.
#[derive(Debug)]
struct Follower {
    priority: i64,
    heard_at: Time,
    /// Since when it has kept up.
    fit_since: Time,
    /// The entry that it has to acknowledge next, and since when.
    awaited: LogIndex,
    awaited_since: Time,
    /// When an entry was last appended to test its disk.
    disk_tested_at: Time,
}

impl Follower {
    /// Begins a probation.
    const fn new(now: Time, priority: i64) -> Self {
        Self {
            priority,
            heard_at: now,
            fit_since: now,
            awaited: LogIndex(0),
            awaited_since: now,
            disk_tested_at: Time::ZERO,
        }
    }
}

/// The last known leader.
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
pub(crate) enum PriorityAction {
    /// Append an empty entry. In an idle cluster, a member would seem to keep up even if its disk
    /// hangs.
    TestDisk,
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
        Self {
            own: own.into(),
            tick,
            election_timeout,
            followers: BTreeMap::new(),
            leader: None,
            failures: BTreeMap::new(),
            chosen: None,
            unreached: BTreeSet::new(),
        }
    }

    fn probation(&self) -> Duration {
        PROBATION_ELECTIONS * self.election_timeout
    }

    fn note_failure(&mut self, now: Time, member: MemberId) {
        let probation = self.probation();
        // The first failure does not lengthen the probation.
        let Some(failures) = self.failures.get_mut(&member) else {
            self.failures.insert(member, Failures { since: now, probation });
            return;
        };
        let longest = now.since(failures.since).max((1 << BURST_DOUBLINGS_MAX) * probation);
        failures.probation = longest.min(2 * failures.probation);
    }

    /// Notes who leads, or is about to.
    pub(crate) fn note_leader(&mut self, now: Time, member: MemberId, priority: i64) {
        // A handover for priority never goes to a lower priority, so in that case the former leader
        // has failed.
        if let Some(former) = self.leader.take_if(|leader| leader.member != member)
            && former.priority > priority
        {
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

    /// Notes a voter's answer to this leader's heartbeat. `unreached` is the [`short_id`] of a
    /// voter that the sender cannot reach, or 0.
    pub(crate) fn handle_answer(
        &mut self,
        now: Time,
        from: MemberId,
        priority: i64,
        unreached: u64,
    ) {
        // As leader, the sender would lose a voter that this leader still hears.
        let would_cut_off = self.followers.keys().any(|voter| short_id(*voter) == unreached);
        let follower = self.followers.entry(from).or_insert(Follower::new(now, priority));
        follower.heard_at = now;
        if follower.priority != priority || would_cut_off {
            *follower = Follower::new(now, priority);
        }
    }

    /// Ends the probation of a follower that cannot be reached.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.followers.remove(&member);
    }

    /// Returns the next action of a leader that is not handing over. Its log ends at `last`.
    /// `matched` returns a follower's match index, or `None` if that follower may not lead.
    pub(crate) fn on_tick(
        &mut self,
        now: Time,
        last: LogIndex,
        matched: impl Fn(MemberId) -> Option<LogIndex>,
    ) -> Option<PriorityAction> {
        // This member still leads and is not handing over, so the last handover has failed.
        if let Some(failed) = self.chosen.take() {
            self.note_failure(now, failed);
            self.forget(failed);
        }
        self.check_followers(now, last, matched);
        let member = self.best(now)?;
        let failures = self.failures.get(&member);
        let probation = failures.map_or(self.probation(), |failures| failures.probation);
        let follower = self.followers.get_mut(&member)?;
        if follower.priority <= self.own {
            return None;
        }
        // The last election timeout of a probation is for the test of the disk.
        if now.since(follower.fit_since) + self.election_timeout < probation {
            return None;
        }
        if follower.disk_tested_at <= follower.fit_since {
            follower.disk_tested_at = now;
            return Some(PriorityAction::TestDisk);
        }
        if now.since(follower.disk_tested_at) < self.election_timeout {
            return None;
        }
        if !self.has_just_answered(now, member) {
            return None;
        }
        self.chosen = Some(member);
        Some(PriorityAction::HandOver(member))
    }

    /// Forgets the followers that are silent, and restarts the probation of those that lag.
    fn check_followers(
        &mut self,
        now: Time,
        last: LogIndex,
        matched: impl Fn(MemberId) -> Option<LogIndex>,
    ) {
        let lag_max = self.election_timeout / 2;
        self.followers.retain(|member, follower| {
            let Some(matched) = matched(*member) else { return false };
            if matched >= follower.awaited {
                follower.awaited = last;
                follower.awaited_since = now;
            }
            if now.since(follower.awaited_since) >= lag_max {
                follower.fit_since = now;
            }
            now.since(follower.heard_at) < lag_max
        });
    }

    /// Returns the successor of a leader that must hand over, if priorities decide that.
    pub(crate) fn successor(&self, now: Time) -> Option<MemberId> {
        let best = self.best(now)?;
        let lowest = self.followers.values().map(|follower| follower.priority).min()?;
        if self.followers[&best].priority == lowest {
            return None;
        }
        self.has_just_answered(now, best).then_some(best)
    }

    /// Whether `member` has answered the last heartbeat. That is required before a handover,
    /// because writes are blocked until a failing handover times out.
    fn has_just_answered(&self, now: Time, member: MemberId) -> bool {
        now.since(self.followers[&member].heard_at) < self.tick * 3 / 2
    }

    /// The follower with the highest priority among those that keep up. Of equals, the one that has
    /// kept up for longest.
    fn best(&self, now: Time) -> Option<MemberId> {
        self.followers
            .iter()
            .filter(|(_, follower)| now.since(follower.fit_since) > self.election_timeout / 2)
            .max_by_key(|(_, follower)| (follower.priority, Reverse(follower.fit_since)))
            .map(|(member, _)| *member)
    }
}
