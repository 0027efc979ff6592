//! The core proposes these entries by itself: compactions, revokes of expired leases, checkpoints,
//! alarms and announcements.

use quorate_proto::etcdserverpb::{
    self as pb, AlarmRequest, AlarmType, InternalRaftRequest, LeaseRevokeRequest,
    alarm_request::AlarmAction,
};

use super::State;
use crate::error::Refusal;
use crate::ids::MemberId;
use crate::limits::{CHECKPOINTS_PER_ENTRY_MAX, REVOKES_PER_PASS_MAX};
use crate::requests::pending::Waiter;
use crate::tight_limits::TightLimit;
use crate::upkeep::announce::{attributes, attributes_due};

pub(super) fn checkpoint_request(checkpoints: &[pb::LeaseCheckpoint]) -> InternalRaftRequest {
    let request = pb::LeaseCheckpointRequest { checkpoints: checkpoints.to_vec() };
    InternalRaftRequest { lease_checkpoint: Some(request.into()), ..InternalRaftRequest::default() }
}

impl State {
    /// Proposes the core's own work: compactions, revokes of expired leases, checkpoints.
    pub(super) fn on_upkeep(&mut self) {
        self.auto_compact();
        if !self.role.is_leader || self.integrity.is_fenced() {
            return;
        }
        let revokes_max = self.config.tight_limits.bound(TightLimit::Revokes, REVOKES_PER_PASS_MAX);
        for lease in self.replicated.leases.expired(self.now, revokes_max) {
            self.counters.leases_expired += 1;
            let revoke = LeaseRevokeRequest { id: lease.get() };
            let envelope = InternalRaftRequest {
                lease_revoke: Some(revoke.into()),
                ..InternalRaftRequest::default()
            };
            if self.propose(envelope, Waiter::Expiry(lease)).is_err() {
                self.replicated.leases.on_revoke_failed(lease, self.now);
            }
        }
        let checkpoints_max =
            self.config.tight_limits.bound(TightLimit::Checkpoints, CHECKPOINTS_PER_ENTRY_MAX);
        // etcd members would end a lease when its checkpoint says so, renewed or not.
        let checkpoints = match self.has_etcd_members() {
            true => self.replicated.leases.checkpoints_to_clear(self.now, checkpoints_max),
            false => self.replicated.leases.checkpoints_due(self.now, checkpoints_max),
        };
        if !checkpoints.is_empty() {
            self.propose_checkpoints(&checkpoints);
        }
    }

    fn auto_compact(&mut self) {
        let kv = &self.replicated.kv;
        let may_ask = self.role.is_leader;
        let target = self.compactor.poll(self.now, kv.revision(), kv.compacted(), may_ask);
        if let Some(target) = target {
            let compaction = pb::CompactionRequest { revision: target.get(), physical: false };
            let envelope = InternalRaftRequest {
                compaction: Some(compaction.into()),
                ..InternalRaftRequest::default()
            };
            let _ = self.propose(envelope, Waiter::Upkeep);
        }
    }

    /// Proposes lease checkpoints. Lost ones are made again when they are next due.
    fn propose_checkpoints(&mut self, checkpoints: &[pb::LeaseCheckpoint]) {
        // A small --max-request-bytes would refuse the same checkpoints each time.
        let outcome = self.propose(checkpoint_request(checkpoints), Waiter::Checkpoint);
        if outcome == Err(Refusal::RequestTooLarge) && checkpoints.len() > 1 {
            let halves = checkpoints.chunks(checkpoints.len().div_ceil(2));
            halves.for_each(|half| self.propose_checkpoints(half));
        }
    }

    /// Announces what other members must know: this member's attributes, the cluster's version.
    pub(super) fn announce(&mut self) {
        if self.role.leader.is_none() || !self.announcer.is_due(self.now) {
            return;
        }
        let (due, waiter) = match self.version_due() {
            None => (self.attributes_due(), Waiter::Upkeep),
            version => (version, Waiter::Decision),
        };
        if let Some(envelope) = self.announcer.poll(self.now, due) {
            // A refused or lost announcement is repeated after a while.
            let _ = self.propose(envelope, waiter);
        }
    }

    /// This member's attributes, if they are not published yet, or must carry its limits.
    pub(super) fn attributes_due(&self) -> Option<InternalRaftRequest> {
        let applied = self.replicated.progress.metadata.term;
        attributes_due(&self.config, &self.replicated.members, applied)
            .or_else(|| self.limits_due().map(|_| attributes(&self.config)))
    }

    /// Raises this member's NOSPACE alarm, unless it is raised already.
    pub(super) fn raise_no_space(&mut self) {
        let own = self.config.member;
        if !self.replicated.alarms.has(own, AlarmType::Nospace) {
            self.propose_alarm(AlarmAction::Activate, own, AlarmType::Nospace, Waiter::Upkeep);
        }
    }

    /// Proposes to raise or clear an alarm. That may be refused or get lost: callers check again
    /// after a while.
    pub(super) fn propose_alarm(
        &mut self,
        action: AlarmAction,
        of: MemberId,
        kind: AlarmType,
        waiter: Waiter,
    ) {
        let alarm = AlarmRequest { action: action as i32, member_id: of.get(), alarm: kind as i32 };
        let envelope =
            InternalRaftRequest { alarm: Some(alarm.into()), ..InternalRaftRequest::default() };
        let _ = self.propose(envelope, waiter);
    }
}
