//! Expiry on the *primary*, which is the leader's lessor: deadlines, and revokes until they are
//! applied.
//!
//! A *pass* is one call of [`Lessor::expired`] that reports leases. The revoke of each is then *in
//! flight*: the caller proposes it, and the lease exists until that entry is applied.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::checkpoint::Checkpoints;
use super::lessor::{Lease, Lessor};
use crate::error::Refusal;
use crate::ids::LeaseId;
use crate::invariants::Timer;
use crate::limits::REVOKES_PER_PASS_MAX;
use crate::time::{Duration, Time, Wake};

/// Deadlines that a new primary allows in any one second: three quarters of what can be revoked,
/// which leaves room for leases that expire in the ordinary way.
pub const EXPIRIES_PER_SECOND_MAX: usize = 750;

/// Minimum time between two reports of expired leases.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease lives for another `ttl` seconds.
    Renewed {
        /// TTL as granted.
        ttl: i64,
    },
    /// Propose what [`Lessor::clear`] returns, and renew again once it is applied: otherwise a
    /// later primary would use the old checkpoint.
    ClearFirst,
    /// The lease has expired. Wait until its revoke is applied (then there is no such lease), or
    /// until this member is not primary any more (then ask the next one).
    Expired,
}

/// A lease's deadline, and the TTL that decides whether it needs checkpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) deadline: Time,
    pub(super) ttl: i64,
}

impl Timing {
    /// The timing of a lease that starts, or restarts, at `now`.
    pub(super) fn of(lease: &Lease, now: Time) -> Self {
        let ttl = lease.restart_ttl();
        Self { deadline: now + seconds(ttl), ttl }
    }
}

/// The seconds from `now` to `deadline`, rounded up.
pub(super) fn seconds_left(deadline: Time, now: Time) -> i64 {
    let left = deadline.since(now);
    i64::try_from(left.as_secs() + u64::from(left.subsec_nanos() > 0)).unwrap_or(i64::MAX)
}

pub(super) fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// The primary's lease deadlines, and its revokes that are not applied yet.
#[derive(Debug)]
pub(super) struct Expiry {
    deadlines: BTreeMap<LeaseId, Time>,
    /// Leases whose revoke is not in flight, by deadline.
    waiting: BTreeSet<(Time, LeaseId)>,
    /// Revokes in flight, by the time at which they count as lost and are retried.
    in_flight: BTreeSet<(Time, LeaseId)>,
    /// The time at which each lease's revoke in flight is retried.
    retries: BTreeMap<LeaseId, Time>,
    /// No expired leases are reported before this time.
    next_pass_at: Time,
    pub(super) checkpoints: Checkpoints,
}

impl Expiry {
    /// Starts without leases; long ones are checkpointed every `interval`.
    fn new(interval: Duration) -> Self {
        Self {
            deadlines: BTreeMap::new(),
            waiting: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            retries: BTreeMap::new(),
            next_pass_at: Time::ZERO,
            checkpoints: Checkpoints::new(interval),
        }
    }

    /// Starts or restarts a lease.
    pub(super) fn insert(&mut self, id: LeaseId, timing: Timing, now: Time) {
        self.remove(id);
        self.deadlines.insert(id, timing.deadline);
        self.waiting.insert((timing.deadline, id));
        self.checkpoints.schedule(id, timing.ttl, now);
    }

    /// Removes a lease.
    pub(super) fn remove(&mut self, id: LeaseId) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.waiting.remove(&(deadline, id));
        }
        if let Some(retry_at) = self.retries.remove(&id) {
            self.in_flight.remove(&(retry_at, id));
        }
        self.checkpoints.remove(id);
    }

    /// Whole seconds left, rounded towards 0.
    pub(super) fn remaining(&self, id: LeaseId, now: Time) -> Option<i64> {
        let deadline = *self.deadlines.get(&id)?;
        let left = deadline.since(now);
        let overdue = now.since(deadline);
        let whole = |rest: Duration| i64::try_from(rest.as_secs()).unwrap_or(i64::MAX);
        Some(if left > Duration::ZERO { whole(left) } else { -whole(overdue) })
    }

    /// The instant a lease ends.
    pub(super) fn deadline(&self, id: LeaseId) -> Option<Time> {
        self.deadlines.get(&id).copied()
    }

    /// All leases, by deadline.
    pub(super) fn by_deadline(&self) -> Vec<LeaseId> {
        let mut leases: Vec<(Time, LeaseId)> =
            self.deadlines.iter().map(|(&id, &deadline)| (deadline, id)).collect();
        leases.sort_unstable();
        leases.into_iter().map(|(_, id)| id).collect()
    }

    fn renew(&mut self, id: LeaseId, deadline: Time) {
        if let Some(before) = self.deadlines.insert(id, deadline) {
            self.waiting.remove(&(before, id));
        }
        self.waiting.insert((deadline, id));
    }

    /// Copies a lease's revoke from `before`, if one is in flight, and returns whether it did. Such
    /// a lease must stay expired: the revoke may still be applied, and would undo a renewal.
    fn inherit_revoke(&mut self, id: LeaseId, before: &Self) -> bool {
        let (Some(&deadline), Some(&retry_at)) =
            (before.deadlines.get(&id), before.retries.get(&id))
        else {
            return false;
        };
        self.deadlines.insert(id, deadline);
        self.mark_in_flight(id, retry_at);
        true
    }

    fn mark_in_flight(&mut self, id: LeaseId, retry_at: Time) {
        debug_assert!(self.deadlines.contains_key(&id), "the unknown lease {id} is being revoked");
        self.retries.insert(id, retry_at);
        self.in_flight.insert((retry_at, id));
    }

    /// Returns expired leases: first those whose revoke was lost, then others while there is room
    /// in flight.
    fn take_expired(&mut self, now: Time, max: usize, retry_at: Time) -> Vec<LeaseId> {
        let mut expired = Vec::new();
        while expired.len() < max
            && let Some(&(at, id)) = self.in_flight.first().filter(|(at, _)| *at <= now)
        {
            self.in_flight.remove(&(at, id));
            expired.push(id);
        }
        // Back-pressure: if revokes are slow to be applied, further ones would only fill the log
        // ahead of the requests of clients.
        let room = REVOKES_PER_PASS_MAX.saturating_sub(self.in_flight.len()).min(max);
        while expired.len() < room
            && let Some(&(at, id)) = self.waiting.first().filter(|(at, _)| *at <= now)
        {
            self.waiting.remove(&(at, id));
            expired.push(id);
        }
        for &id in &expired {
            self.mark_in_flight(id, retry_at);
        }
        expired
    }

    fn wake(&self) -> Option<Wake> {
        let has_room = self.in_flight.len() < REVOKES_PER_PASS_MAX;
        // Without room a pass could not take the lease, and the timer would stay due.
        let waiting = self.waiting.first().filter(|_| has_room);
        let due = [waiting, self.in_flight.first()].into_iter().flatten().map(|(at, _)| *at).min();
        let expiry = due.map(|at| Wake { at: at.max(self.next_pass_at), timer: "lease expiry" });
        Wake::earlier(expiry, self.checkpoints.wake())
    }

    pub(super) fn check_invariants(&self, lessor: &Lessor, now: Time) {
        let Self { deadlines, waiting, in_flight, retries, next_pass_at, checkpoints } = self;
        let timer = Timer::new(now, lessor.poll_timeout());
        let leases = &lessor.leases;
        assert!(
            deadlines.keys().eq(leases.keys()),
            "not all leases, or others, have {deadlines:?}"
        );
        let revokes = retries.len();
        let queued = (waiting.len() + in_flight.len(), revokes);
        assert_eq!(queued, (leases.len(), in_flight.len()), "the expiry queues miscount leases");
        assert!(in_flight.len() <= REVOKES_PER_PASS_MAX, "{} revokes are in flight", revokes);
        assert!(*next_pass_at <= now + PASS_INTERVAL, "no lease expires before {next_pass_at}");
        for (&id, &deadline) in deadlines {
            if let Some(&retry_at) = retries.get(&id) {
                assert!(deadline <= now, "lease {id} is being revoked, but lasts until {deadline}");
                assert!(
                    in_flight.contains(&(retry_at, id)),
                    "the revoke of lease {id} has no retry"
                );
                let span = lessor.retry_after.max(PASS_INTERVAL);
                timer.check_deadline("the retry of a revoke", retry_at.max(*next_pass_at), span);
                continue;
            }
            assert!(waiting.contains(&(deadline, id)), "lease {id} is not queued for {deadline}");
            if in_flight.len() < REVOKES_PER_PASS_MAX {
                timer.check_covers("the expiry of a lease", deadline.max(*next_pass_at));
            }
        }
        checkpoints.check_invariants(lessor, self, timer);
    }
}

impl Lessor {
    /// Makes this member the primary: every lease lasts from `now` for `extend` plus its TTL, or
    /// what remained at its last checkpoint. If it was primary before, leases that it reported
    /// expired stay so, and checkpoints that it proposed may still be applied.
    pub fn promote(&mut self, now: Time, extend: Duration) {
        let timing = |lease| {
            let extend = self.extension_of(lease, extend);
            Timing::of(lease, now + extend)
        };
        let mut timings: Vec<(LeaseId, Timing)> =
            self.leases.iter().map(|(&id, lease)| (id, timing(lease))).collect();
        timings.sort_by_key(|(id, timing)| (timing.deadline, *id));
        // All leases restart at the same instant, so those with equal TTLs would expire together.
        spread_deadlines(&mut timings);
        let mut expiry = Expiry::new(self.checkpoint_interval);
        // A primary is promoted again when it wakes from a pause. Its proposals are still valid.
        let before = self.expiry.take();
        for (id, timing) in timings {
            if !before.as_ref().is_some_and(|before| expiry.inherit_revoke(id, before)) {
                expiry.insert(id, timing, now);
            }
        }
        if let Some(before) = before {
            expiry.checkpoints.inherit_in_flight(before.checkpoints);
        }
        self.expiry = Some(expiry);
        self.plan_all_overdue_checkpoints(now);
    }

    /// Ends this member's time as primary: nothing expires here.
    pub fn demote(&mut self) {
        self.expiry = None;
    }

    /// Whether this member renews leases and has them revoked.
    pub fn is_primary(&self) -> bool {
        self.expiry.is_some()
    }

    /// Renews a lease for a client.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] unless this is the primary, [`Refusal::LeaseNotFound`]
    /// if there is no such lease.
    pub fn renew(&mut self, id: LeaseId, now: Time) -> Result<Renewal, Refusal> {
        let expiry = self.expiry.as_mut().ok_or(Refusal::NotLeader)?;
        let lease = self.leases.get(&id).ok_or(Refusal::LeaseNotFound)?;
        let has_expired = expiry.deadline(id).is_some_and(|deadline| deadline <= now);
        // Its revoke may be in the log already, and would delete the keys after the renewal.
        if has_expired {
            return Ok(Renewal::Expired);
        }
        // A renewal never shortens the extension of a new primary. The deposed leader may still
        // acknowledge a renewal a moment later, and only that extension covers it.
        let ttl = lease.ttl;
        let deadline = expiry.deadline(id).unwrap_or(now).max(now + seconds(ttl));
        let needs_clear = lease.has_checkpoint() || expiry.checkpoints.is_in_flight(id);
        let has_overdue_checkpoints = self.elections.is_some();
        if needs_clear {
            crate::probe!("renewal of a checkpointed lease");
            // Postpones the next checkpoint. If it came right behind the clear, the renewal would
            // have to wait again, and time out.
            expiry.checkpoints.schedule(id, ttl, now);
            if has_overdue_checkpoints {
                // The renewal came in time, so the lease must not expire while the clear commits.
                expiry.renew(id, deadline);
            }
            return Ok(Renewal::ClearFirst);
        }
        expiry.renew(id, deadline);
        if has_overdue_checkpoints {
            expiry.checkpoints.schedule(id, ttl, now);
            self.plan_overdue_checkpoint(id, now);
        }
        Ok(Renewal::Renewed { ttl })
    }

    /// Returns up to `max` expired leases, whose revokes must be proposed; none between two passes.
    /// Each is reported again if it still exists after the retry time.
    pub fn expired(&mut self, now: Time, max: usize) -> Vec<LeaseId> {
        let retry_at = now + self.retry_after;
        let Some(expiry) = self.expiry.as_mut().filter(|expiry| expiry.next_pass_at <= now) else {
            return Vec::new();
        };
        let expired = expiry.take_expired(now, max.min(REVOKES_PER_PASS_MAX), retry_at);
        if !expired.is_empty() {
            expiry.next_pass_at = now + PASS_INTERVAL;
        }
        expired
    }

    /// Handles a failed proposal to revoke a lease: it is due again at the next pass.
    pub fn on_revoke_failed(&mut self, id: LeaseId, now: Time) {
        let Some(expiry) = &mut self.expiry else { return };
        if let Some(retry_at) = expiry.retries.get(&id).copied() {
            expiry.in_flight.remove(&(retry_at, id));
            expiry.mark_in_flight(id, now);
        }
    }

    /// When to ask for expired leases and due checkpoints; never, unless this is the primary.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Wake> {
        self.expiry.as_ref()?.wake()
    }
}

/// Postpones deadlines until no second has too many of them. They must be sorted, and stay so.
fn spread_deadlines(timings: &mut [(LeaseId, Timing)]) {
    for n in EXPIRIES_PER_SECOND_MAX..timings.len() {
        let (_, window_start) = timings[n - EXPIRIES_PER_SECOND_MAX];
        let earliest = window_start.deadline + Duration::from_secs(1);
        let (_, timing) = &mut timings[n];
        timing.deadline = timing.deadline.max(earliest);
    }
}
