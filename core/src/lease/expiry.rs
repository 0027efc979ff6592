//! Expiry on the primary: deadlines, and revokes until they are applied.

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
        let ttl = lease.full_ttl();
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
    /// Revokes in flight, by when they count as lost.
    in_flight: BTreeSet<(Time, LeaseId)>,
    retries: BTreeMap<LeaseId, Time>,
    /// No expired leases are reported before this time.
    next_pass: Time,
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
            next_pass: Time::ZERO,
            checkpoints: Checkpoints::new(interval),
        }
    }

    /// Starts or restarts a lease.
    pub(super) fn enter(&mut self, id: LeaseId, timing: Timing, now: Time) {
        self.leave(id);
        self.deadlines.insert(id, timing.deadline);
        self.waiting.insert((timing.deadline, id));
        self.checkpoints.schedule(id, timing.ttl, now);
    }

    /// Removes a lease.
    pub(super) fn leave(&mut self, id: LeaseId) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.waiting.remove(&(deadline, id));
        }
        if let Some(retry) = self.retries.remove(&id) {
            self.in_flight.remove(&(retry, id));
        }
        self.checkpoints.leave(id);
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

    /// Keeps a lease expired that this member reported as primary before: the log may revoke it.
    fn keep_ended(&mut self, id: LeaseId, before: &Self) -> bool {
        let (Some(&deadline), Some(&retry)) = (before.deadlines.get(&id), before.retries.get(&id))
        else {
            return false;
        };
        self.deadlines.insert(id, deadline);
        self.launch(id, retry);
        true
    }

    fn launch(&mut self, id: LeaseId, retry: Time) {
        self.retries.insert(id, retry);
        self.in_flight.insert((retry, id));
    }

    /// Returns expired leases: first those whose revoke was lost, then others while there is room
    /// in flight.
    fn take_expired(&mut self, now: Time, max: usize, retry: Time) -> Vec<LeaseId> {
        let mut expired = Vec::new();
        while expired.len() < max
            && let Some(&(at, id)) = self.in_flight.first().filter(|(at, _)| *at <= now)
        {
            self.in_flight.remove(&(at, id));
            expired.push(id);
        }
        let room = REVOKES_PER_PASS_MAX.saturating_sub(self.in_flight.len()).min(max);
        while expired.len() < room
            && let Some(&(at, id)) = self.waiting.first().filter(|(at, _)| *at <= now)
        {
            self.waiting.remove(&(at, id));
            expired.push(id);
        }
        for &id in &expired {
            self.launch(id, retry);
        }
        expired
    }

    fn wake(&self) -> Option<Wake> {
        let has_room = self.in_flight.len() < REVOKES_PER_PASS_MAX;
        let waiting = self.waiting.first().filter(|_| has_room);
        let due = [waiting, self.in_flight.first()].into_iter().flatten().map(|(at, _)| *at).min();
        let expiry = due.map(|at| Wake { at: at.max(self.next_pass), timer: "lease expiry" });
        Wake::earlier(expiry, self.checkpoints.wake())
    }

    pub(super) fn check_invariants(&self, lessor: &Lessor, now: Time) {
        let Self { deadlines, waiting, in_flight, retries, next_pass, checkpoints } = self;
        let timer = Timer::new(now, lessor.poll_timeout());
        let leases = &lessor.leases;
        assert!(
            deadlines.keys().eq(leases.keys()),
            "not all leases, or others, have {deadlines:?}"
        );
        let queued = (waiting.len() + in_flight.len(), retries.len());
        assert_eq!(queued, (leases.len(), in_flight.len()), "the expiry queues miscount leases");
        assert!(in_flight.len() <= REVOKES_PER_PASS_MAX, "{} revokes are in flight", queued.1);
        assert!(*next_pass <= now + PASS_INTERVAL, "no lease expires before {next_pass}");
        for (&id, &deadline) in deadlines {
            if let Some(&retry) = retries.get(&id) {
                assert!(deadline <= now, "lease {id} is being revoked, but lasts until {deadline}");
                assert!(in_flight.contains(&(retry, id)), "the revoke of lease {id} has no retry");
                let span = lessor.retry_after.max(PASS_INTERVAL);
                timer.check_deadline("the retry of a revoke", retry.max(*next_pass), span);
                continue;
            }
            assert!(waiting.contains(&(deadline, id)), "lease {id} is not queued for {deadline}");
            if in_flight.len() < REVOKES_PER_PASS_MAX {
                timer.check_covers("the expiry of a lease", deadline.max(*next_pass));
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
        spread(&mut timings);
        let mut expiry = Expiry::new(self.checkpoint_interval);
        let before = self.expiry.take();
        for (id, timing) in timings {
            if !before.as_ref().is_some_and(|before| expiry.keep_ended(id, before)) {
                expiry.enter(id, timing, now);
            }
        }
        if let Some(before) = before {
            expiry.checkpoints.take_over(before.checkpoints);
        }
        self.expiry = Some(expiry);
        self.plan_all_overdue(now);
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
        if has_expired {
            return Ok(Renewal::Expired);
        }
        // Never shortens what the promotion granted: the previous leader may renew the lease a
        // moment later, and its promise relies on that extension.
        let ttl = lease.ttl;
        let deadline = expiry.deadline(id).unwrap_or(now).max(now + seconds(ttl));
        let is_cut_short = lease.remaining > 0 || expiry.checkpoints.is_in_flight(id);
        let keeps_time = self.elections.is_some();
        if is_cut_short {
            crate::probe!("renewal of a checkpointed lease");
            // A checkpoint that came behind the clear would make the renewal time out.
            expiry.checkpoints.schedule(id, ttl, now);
            if keeps_time {
                // The renewal has come in time, however long the clear takes.
                expiry.renew(id, deadline);
            }
            return Ok(Renewal::ClearFirst);
        }
        expiry.renew(id, deadline);
        if keeps_time {
            expiry.checkpoints.schedule(id, ttl, now);
            self.plan_overdue(id, now);
        }
        Ok(Renewal::Renewed { ttl })
    }

    /// Returns up to `max` expired leases, whose revokes must be proposed; none between two passes.
    /// Each is reported again if it still exists after the retry time.
    pub fn expired(&mut self, now: Time, max: usize) -> Vec<LeaseId> {
        let retry = now + self.retry_after;
        let Some(expiry) = self.expiry.as_mut().filter(|expiry| expiry.next_pass <= now) else {
            return Vec::new();
        };
        let expired = expiry.take_expired(now, max.min(REVOKES_PER_PASS_MAX), retry);
        if !expired.is_empty() {
            expiry.next_pass = now + PASS_INTERVAL;
        }
        expired
    }

    /// Handles a failed proposal to revoke a lease: it is due again at the next pass.
    pub fn on_revoke_failed(&mut self, id: LeaseId, now: Time) {
        let Some(expiry) = &mut self.expiry else { return };
        if let Some(retry) = expiry.retries.get(&id).copied() {
            expiry.in_flight.remove(&(retry, id));
            expiry.launch(id, now);
        }
    }

    /// When to ask for expired leases and due checkpoints; never, unless this is the primary.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Wake> {
        self.expiry.as_ref()?.wake()
    }
}

/// Postpones deadlines until no second has too many of them. They must be sorted, and stay so.
fn spread(timings: &mut [(LeaseId, Timing)]) {
    for n in EXPIRIES_PER_SECOND_MAX..timings.len() {
        let least = timings[n - EXPIRIES_PER_SECOND_MAX].1.deadline + Duration::from_secs(1);
        let timing = &mut timings[n].1;
        timing.deadline = timing.deadline.max(least);
    }
}
