//! An overdue lease keeps its remaining time across elections, and a healthy lease causes no log
//! entries. A checkpoint is an entry that records a lease's remaining time.
//!
//! A lease is overdue if its client is late with the renewal, and healthy otherwise.
//!
//! - No lease gets a checkpoint in the first half of the time that this leader has promised.
//! - No lease expires without a checkpoint, if it has lasted long enough to get one.
//! - A new leader does not extend a lease that has a checkpoint.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_core::member::Config;
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::{Checkpoint, Leadership, Lease, LeaseRecord};

/// The settings of members that keep the time of overdue leases.
#[derive(Clone, Copy, Debug)]
pub(super) struct OverdueSettings {
    checkpoint_interval: Duration,
    /// Whether the limits on checkpoints per entry and on pending requests have their usual size,
    /// so that every checkpoint can be proposed in time.
    has_room: bool,
}

impl OverdueSettings {
    pub(super) fn of(config: &Config) -> Option<Self> {
        let is_usual = |limit| config.tight_limits.bound(limit, usize::MAX) == usize::MAX;
        config.keeps_lease_time.then(|| Self {
            checkpoint_interval: config.lease_checkpoint_interval,
            has_room: is_usual(TightLimit::Checkpoints) && is_usual(TightLimit::PendingRequests),
        })
    }
}

impl Lease {
    /// Returns the latest time from which the leader may count down the lease, unless it was
    /// elected later, and the most time that the lease can have had left then. A checkpoint
    /// shortens that time only if `counts` accepts it.
    pub(super) fn most_left(
        &self,
        record: &LeaseRecord,
        counts: impl Fn(&Checkpoint) -> bool,
    ) -> (Time, Duration) {
        let extension = self.extension_max();
        // A checkpoint of an earlier lease does not move the present leader's deadline.
        let Some(point) = record.checkpoint.filter(|it| !record.is_mixed_up && counts(it)) else {
            return (record.renewed, record.ttl + extension);
        };
        match self.overdue_settings {
            // A renewal would have cleared the checkpoint first.
            None => (point.committed, point.left + extension),
            // A renewal moves the deadline, even if the entry that clears the checkpoint is lost.
            Some(_) if record.renewed >= point.proposed => (record.renewed, record.ttl + extension),
            Some(_) => (point.committed, point.left + extension - self.pace.election_timeout),
        }
    }

    /// The least that a new leader adds to what this lease had left.
    pub(super) fn extension_min(&self, record: &LeaseRecord) -> Duration {
        let is_overdue = self.overdue_settings.is_some() && record.has_had_checkpoint;
        if is_overdue { Duration::ZERO } else { self.pace.election_timeout }
    }

    /// Checks the checkpoints in a member's own proposal.
    pub(super) fn check_checkpoints(
        &mut self,
        at: Time,
        member: MemberId,
        data: &Bytes,
    ) -> Result<(), String> {
        let request = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
        let points = request.lease_checkpoint.iter().flat_map(|it| &it.checkpoints);
        for lease in points.filter(|it| it.remaining_ttl > 0).map(|it| it.id) {
            self.records.entry(lease).and_modify(|record| record.has_had_checkpoint = true);
            if self.is_healthy(at, member, lease) == Some(true) {
                return Err(format!("lease {lease} gets a checkpoint, but was renewed in time"));
            }
        }
        Ok(())
    }

    fn is_healthy(&self, at: Time, leader: MemberId, lease: i64) -> Option<bool> {
        let record = self.records.get(&lease)?;
        let settings = self.overdue_settings?;
        let Leadership { since, .. } = self.leadership.filter(|it| it.member == leader)?;
        // The deposed leader may have made an earlier promise.
        let own_from = since? + self.pace.longest(self.pace.election_timeout);
        let promised = record.promised.filter(|it| *it > own_from && !record.is_over)?;
        Some(at < promised + self.pace.shortest(settings.checkpoint_interval.min(record.ttl / 2)))
    }

    /// Checks a lease that has expired.
    pub(super) fn check_was_overdue(&self, lease: i64) -> Result<(), String> {
        let record = &self.records[&lease];
        // A checkpoint may wait a second before it is proposed, and a leader may be late without
        // noticing. So only long leases must have had one.
        let is_long = record.ttl / 2 > Duration::from_secs(2) + self.pace.election_timeout;
        let is_owed = self.overdue_settings.is_some_and(|it| it.has_room) && !self.etcd.was_known;
        if is_long && is_owed && !record.has_had_checkpoint && !record.is_mixed_up {
            return Err(format!("lease {lease} has expired without a checkpoint"));
        }
        Ok(())
    }
}
