//! Checkpoints: the remaining TTLs of long leases, written to the log now and then, so that a
//! change of leaders does not restart them.
//!
//! A *clear* is a checkpoint of 0 seconds: it removes the lease's checkpoint, so that the next
//! leader gives the lease its whole TTL again. A checkpoint is *in flight* from its proposal until
//! it is applied. Only the *primary*, which is the leader's lessor, plans checkpoints.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::LeaseCheckpoint;

use super::expiry::{Expiry, seconds, seconds_left};
use super::lessor::{Lessor, encode_row};
use crate::ids::LeaseId;
use crate::invariants::Timer;
use crate::storage::Write;
use crate::time::{Duration, Time, Wake};

/// Minimum time between two entries with checkpoints.
const ENTRY_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two checkpoints of a lease. With an interval of 0, a lease would be due
/// again at once, and `checkpoints_due` might never return.
const INTERVAL_MIN: Duration = Duration::from_millis(1);

/// When leases are to be checkpointed.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// Time between two checkpoints of a lease. Leases with a TTL up to that need none.
    interval: Duration,
    /// The planned checkpoints, the earliest first.
    due: BTreeSet<(Time, LeaseId)>,
    /// The time of each lease's planned checkpoint.
    due_by_lease: BTreeMap<LeaseId, Time>,
    /// Remaining TTLs of the checkpoints that were proposed and not applied yet, oldest first. Only
    /// a few per lease: a member whose entries are not committed is not primary for long, and
    /// consecutive clears count as one.
    in_flight: BTreeMap<LeaseId, VecDeque<i64>>,
    /// No checkpoints are proposed before this time.
    next_entry_at: Time,
}

impl Checkpoints {
    /// Starts without leases.
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval: interval.max(INTERVAL_MIN),
            due: BTreeSet::new(),
            due_by_lease: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            next_entry_at: Time::ZERO,
        }
    }

    /// Plans the next checkpoint of a lease with `ttl` seconds left, if it needs one.
    pub(super) fn schedule(&mut self, id: LeaseId, ttl: i64, now: Time) {
        self.unschedule(id);
        if u64::try_from(ttl).is_ok_and(|ttl| ttl > self.interval.as_secs()) {
            self.schedule_at(id, now + self.interval);
        }
    }

    fn schedule_at(&mut self, id: LeaseId, at: Time) {
        self.unschedule(id);
        self.due_by_lease.insert(id, at);
        self.due.insert((at, id));
    }

    /// Removes a lease.
    pub(super) fn remove(&mut self, id: LeaseId) {
        self.unschedule(id);
        self.in_flight.remove(&id);
    }

    /// Keeps what this member proposed as primary before: it may still be applied.
    pub(super) fn inherit_in_flight(&mut self, before: Self) {
        self.in_flight = before.in_flight;
    }

    /// Whether a checkpoint that shortens this lease may still be applied.
    pub(super) fn is_in_flight(&self, id: LeaseId) -> bool {
        self.in_flight
            .get(&id)
            .is_some_and(|proposals| proposals.iter().any(|remaining| *remaining > 0))
    }

    /// Notes that a checkpoint, or with 0 a clear, is proposed.
    fn note_proposed(&mut self, id: LeaseId, remaining: i64) {
        let proposals = self.in_flight.entry(id).or_default();
        if remaining > 0 || proposals.back() != Some(&0) {
            proposals.push_back(remaining);
        }
    }

    /// Notes that a checkpoint or a clear was applied.
    fn note_applied(&mut self, id: LeaseId, remaining: i64) {
        let Some(proposals) = self.in_flight.get_mut(&id) else { return };
        if let Some(position) = proposals.iter().position(|proposed| *proposed == remaining) {
            // Entries are applied in the order of their proposal, so the earlier ones were lost.
            proposals.drain(..=position);
        }
        if proposals.is_empty() {
            self.in_flight.remove(&id);
        }
    }

    /// When the next checkpoint is due.
    pub(super) fn wake(&self) -> Option<Wake> {
        let &(at, _) = self.due.first()?;
        Some(Wake { at: at.max(self.next_entry_at), timer: "lease checkpoint" })
    }

    fn unschedule(&mut self, id: LeaseId) {
        if let Some(at) = self.due_by_lease.remove(&id) {
            self.due.remove(&(at, id));
        }
    }

    pub(super) fn check_invariants(&self, lessor: &Lessor, expiry: &Expiry, timer: Timer) {
        let Self { interval, due, due_by_lease, in_flight, next_entry_at } = self;
        assert_eq!(
            due.len(),
            due_by_lease.len(),
            "the queue of checkpoints differs from its index"
        );
        for (&id, &at) in due_by_lease {
            assert!(lessor.exists(id), "a checkpoint is planned for the missing lease {id}");
            assert!(due.contains(&(at, id)), "the checkpoint of lease {id} is not queued for {at}");
            timer.check_deadline(
                "a checkpoint",
                at.max(*next_entry_at),
                ENTRY_INTERVAL.max(*interval),
            );
        }
        for (&id, proposals) in in_flight {
            assert!(lessor.exists(id), "checkpoints of the missing lease {id} are in flight");
            let has_two_clears =
                proposals.iter().zip(proposals.iter().skip(1)).any(|two| two == (&0, &0));
            assert!(
                !proposals.is_empty() && !has_two_clears,
                "lease {id} has {proposals:?} in flight"
            );
        }
        for (&id, lease) in &lessor.leases {
            let ttl = lease.restart_ttl();
            let needs_checkpoint =
                ttl.unsigned_abs() > interval.as_secs() && expiry.deadline(id) > Some(timer.now);
            let is_planned = || due_by_lease.contains_key(&id) || in_flight.contains_key(&id);
            assert!(!needs_checkpoint || is_planned(), "lease {id} of {ttl} s gets no checkpoint");
        }
    }
}

impl Expiry {
    /// Plans a checkpoint `interval_secs` from now, but not before the lease has only `left_max`
    /// seconds left. The periodic checkpoint of a long lease still applies, if it comes sooner.
    pub(super) fn plan_overdue_checkpoint(
        &mut self,
        id: LeaseId,
        now: Time,
        left_max: i64,
        interval_secs: i64,
    ) {
        let Some(deadline) = self.deadline(id) else { return };
        let checkpoints = &mut self.checkpoints;
        let left = left_max.min(seconds_left(deadline, now) - interval_secs);
        let is_being_cleared = checkpoints.in_flight.get(&id).and_then(VecDeque::back) == Some(&0);
        // A renewal waits for that clear. A checkpoint behind it would block the renewal again.
        if left > 0 && !is_being_cleared {
            checkpoints.schedule_at(id, (deadline - seconds(left)).min(now + checkpoints.interval));
        }
    }

    /// Returns the checkpoint of a lease that is due; `None` if it has expired, or has more than
    /// `ttl_max` seconds left.
    fn checkpoint(&mut self, id: LeaseId, ttl_max: i64, now: Time) -> Option<LeaseCheckpoint> {
        let remaining_ttl = seconds_left(self.deadline(id)?, now);
        // Schedules the next one even if this one is lost, unless the lease ends first.
        self.checkpoints.schedule(id, remaining_ttl, now);
        // A checkpoint of 0 would be a clear, and give an expired lease its whole TTL. During a new
        // primary's extension more than the TTL is left, and to record that would lengthen the
        // lease with each election.
        if remaining_ttl == 0 || remaining_ttl > ttl_max {
            return None;
        }
        self.checkpoints.note_proposed(id, remaining_ttl);
        Some(LeaseCheckpoint { id: id.get(), remaining_ttl })
    }
}

impl Lessor {
    /// Takes out the checkpoints that are due, for one entry: at most `max`.
    pub fn checkpoints_due(&mut self, now: Time, max: usize) -> Vec<LeaseCheckpoint> {
        let mut checkpoints = Vec::new();
        let Some(expiry) =
            self.expiry.as_mut().filter(|expiry| expiry.checkpoints.next_entry_at <= now)
        else {
            return checkpoints;
        };
        let mut taken = Vec::new();
        while checkpoints.len() < max
            && let Some(&(_, id)) = expiry.checkpoints.due.first().filter(|(at, _)| *at <= now)
        {
            expiry.checkpoints.unschedule(id);
            let ttl = self.leases.get(&id).map_or(0, |lease| lease.ttl);
            // A checkpoint of the whole TTL is useful only with the checkpoints of overdue leases:
            // it then keeps the next primary from extending the lease.
            let ttl_max = if self.elections.is_some() { ttl } else { ttl - 1 };
            checkpoints.extend(expiry.checkpoint(id, ttl_max, now));
            taken.push(id);
        }
        if !checkpoints.is_empty() {
            expiry.checkpoints.next_entry_at = now + ENTRY_INTERVAL;
        }
        taken.into_iter().for_each(|id| self.plan_overdue_checkpoint(id, now));
        checkpoints
    }

    /// Takes out clears for the leases that have a checkpoint, for one entry: at most `max`. A
    /// cluster with etcd members calls this instead of [`checkpoints_due`](Self::checkpoints_due).
    pub fn checkpoints_to_clear(&mut self, now: Time, max: usize) -> Vec<LeaseCheckpoint> {
        match &mut self.expiry {
            Some(expiry) if expiry.checkpoints.next_entry_at <= now => {
                expiry.checkpoints.next_entry_at = now + ENTRY_INTERVAL;
            }
            _ => return Vec::new(),
        }
        let checkpointed = self.leases.iter().filter(|(_, lease)| lease.has_checkpoint());
        let ids: Vec<_> = checkpointed.map(|(id, _)| *id).take(max).collect();
        ids.into_iter().map(|id| self.clear(id)).collect()
    }

    /// Whether a checkpoint that this member has proposed may still shorten the lease.
    pub(crate) fn has_checkpoint_in_flight(&self, id: LeaseId) -> bool {
        self.expiry.as_ref().is_some_and(|expiry| expiry.checkpoints.is_in_flight(id))
    }

    /// Returns the request to propose that clears a lease's checkpoint.
    pub fn clear(&mut self, id: LeaseId) -> LeaseCheckpoint {
        if let Some(expiry) = &mut self.expiry {
            expiry.checkpoints.note_proposed(id, 0);
        }
        LeaseCheckpoint { id: id.get(), remaining_ttl: 0 }
    }

    /// Applies a checkpoint; 0 seconds clear it. Returns the row to store, if the lease exists.
    pub fn apply_checkpoint(&mut self, id: LeaseId, remaining: i64, now: Time) -> Option<Write> {
        let lease = self.leases.get_mut(&id)?;
        lease.checkpointed_ttl = remaining;
        if let Some(expiry) = &mut self.expiry {
            expiry.checkpoints.note_applied(id, remaining);
            expiry.checkpoints.schedule(id, lease.restart_ttl(), now);
        }
        let row = Some(encode_row(id, lease));
        self.plan_overdue_checkpoint(id, now);
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_is_due_after_the_chosen_interval() {
        let second = Duration::from_secs(1);
        let mut lessor = Lessor::open([], 1, second).unwrap().checkpointing(10 * second);
        lessor.promote(Time::ZERO, Duration::ZERO);
        lessor.grant(LeaseId(7), 60, Time::ZERO).unwrap();
        assert_eq!(lessor.checkpoints_due(Time::ZERO + 9 * second, 9), []);
        let due = lessor.checkpoints_due(Time::ZERO + 10 * second, 9);
        assert_eq!(due, [LeaseCheckpoint { id: 7, remaining_ttl: 50 }]);
    }
}
