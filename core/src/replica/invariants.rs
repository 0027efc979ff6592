//! The invariants of `Replica`, the state machine for consensus. Some hold after a *drain*, when
//! all its outputs have been taken, and others after a Raft tick.

use super::leadership::{ELECTIONS_MAX, LeaderOutage};
use super::{REMOVAL_GRACE_ELECTIONS, Replica};
use crate::invariants::is_affordable;
use crate::machine::Machine as _;
use crate::time::Time;

/// A check that allocates costs as much as a walk over this many items.
const ALLOCATION_ITEMS: usize = 64;

impl Replica {
    /// Panics if two parts of the replica that must agree do not. Simulators and tests call it
    /// after each drain; a server never does.
    pub fn check_invariants(&self) {
        if self.is_halted {
            return;
        }
        let Self { now, node, role, .. } = self;
        let wake = self.poll_timeout().map_or(Time::FAR, |wake| wake.at);
        node.check_invariants(*now);
        self.unsynced.check_invariants(*now, wake, node.emitted());
        self.barriers.check_invariants();
        self.forwarded.check_invariants();
        self.paused.check_invariants(role.is_leader);
        self.pinned.check_invariants(self.snapshot, node.offered_snapshot());
        self.lag.check_invariants(role.is_leader, node.committed(), node.persisted());
        self.read_quorum.check_invariants(wake, role.is_leader, node.reads_waiting(), |members| {
            is_affordable(ALLOCATION_ITEMS, *now).then(|| node.is_quorum_with(members))
        });
        self.failover.iter().for_each(|failover| failover.check_invariants(role.term));
        self.batches.iter().for_each(|it| it.check_invariants(*now, wake, role.is_leader));
        self.check_announcements();
        self.check_log_positions();
        self.check_raft_has_inputs();
        self.check_timers(wake);
    }

    /// The state has been told what raft knows.
    fn check_announcements(&self) {
        let role = self.node.role();
        let committed = self.node.committed();
        assert_eq!(self.role, role, "the announced role is not raft's");
        assert_eq!(self.announced_commit, committed, "the announced commit index is not raft's");
        let handover = self.leadership.handover;
        assert!(role.is_leader || handover.is_none(), "a follower hands over: {handover:?}");
        if is_affordable(2 * self.heard.len(), self.now) {
            let former = self.heard.keys().find(|member| !self.node.has_member(**member));
            assert_eq!(former, None, "a peer that is no member counts as heard");
        }
    }

    /// Each entry is as far on its way to the disk and the state as it can be.
    fn check_log_positions(&self) {
        let at = self.pointers();
        let emitted = self.node.emitted();
        assert!(
            !self.unsynced.is_clear() || at.persisted == at.accepted,
            "entries are neither durable nor in a batch: {at:?}"
        );
        if self.unsynced.is_installing() {
            let start = self.node.purged();
            return assert_eq!(emitted, start, "entries are handed out beside an installation");
        }
        assert_eq!(at.snapshot, at.purged, "the log on disk and in memory begin differently");
        self.backlog.check_invariants(self.now, at.applied, emitted);
        let ready = at.committed.min(at.persisted);
        let may_wait =
            || self.unsynced.holds_entries() || self.backlog.room(at.applied, emitted) == 0;
        assert!(
            emitted == ready || (emitted < ready && may_wait()),
            "entries are handed out up to {emitted}, but the log has {at:?}"
        );
    }

    /// Raft has been told what the replica has decided.
    fn check_raft_has_inputs(&self) {
        let Self { node, role, .. } = self;
        assert!(
            (self.proposals.is_empty() || self.holds_proposals())
                && (self.forwarded.is_empty() || node.is_handing_over()),
            "proposals wait without a transfer of leadership: {:?}, {:?}",
            self.proposals,
            self.forwarded
        );
        assert!(
            self.wants_snapshot || !node.has_asked_snapshot(),
            "raft asks for a snapshot that the state does not want"
        );
        assert!(
            self.etcd_members.is_empty() || node.withholds_first_entry(),
            "the first entry is not withheld beside the etcd members {:?}",
            self.etcd_members
        );
        assert!(!self.stands_first || role.term.get() <= 1, "a member stands first in {role:?}");
        if role.leader.is_none() && (self.stands_first || node.is_sole_voter()) {
            assert!(
                !self.may_campaign() || node.has_campaigned(),
                "a member that needs no timeout has not stood for election in {role:?}"
            );
        }
    }

    /// The next tick is near, and the last one has left nothing overdue.
    fn check_timers(&self, wake: Time) {
        let Self { now, next_tick, tick, election_timeout, removal_grace, .. } = *self;
        assert!(
            wake <= next_tick && next_tick <= now + tick,
            "at {now}, the next tick is at {next_tick} and the timer at {wake}"
        );
        let last_tick = next_tick - tick;
        let grace_max = now + REMOVAL_GRACE_ELECTIONS * election_timeout;
        let ends = if self.is_removed { Time::ZERO..=now } else { last_tick..=grace_max };
        assert!(
            removal_grace.map_or(!self.is_removed, |end| ends.contains(&end)),
            "the grace period after a removal ends at {removal_grace:?}, not in {ends:?}"
        );
        if let Some(LeaderOutage { since, noted_at }) = self.leadership.outage {
            let first = since + ELECTIONS_MAX * election_timeout;
            let due = noted_at.map_or(first, |at| at + self.leadership.note_interval);
            assert!(due >= last_tick, "at {now}, a missing leader is not noted since {due}");
        }
    }

    /// Panics if a timer that has come is still due.
    pub(super) fn check_timeout(&self) {
        // No timer can be later than the end of time, or half a nanosecond away.
        let is_exempt = self.now == Time::FAR || (self.election_timeout / 2).is_zero();
        let due = self.poll_timeout().filter(|wake| wake.at <= self.now && !is_exempt);
        assert_eq!(due, None, "a timer is still due after the timeout at {}", self.now);
    }

    /// Panics if a tick has left out a part of its work.
    pub(super) fn check_tick(&self) {
        let Self { now, node, leadership, .. } = self;
        let role = node.role();
        assert!(
            !role.is_leader || node.is_handing_over() || leadership.handover.is_none(),
            "raft has given up the transfer {:?}",
            leadership.handover
        );
        let has_leader = role.is_leader || role.leader.is_some_and(|it| self.has_heard(it));
        let misses_leader = !has_leader && node.has_member(leadership.own) && !node.awaits_data();
        assert!(
            leadership.outage.is_some() == misses_leader,
            "the outage {:?} does not fit {role:?}",
            leadership.outage
        );
        assert!(
            !misses_leader || node.is_voter(leadership.own) || role.leader.is_none(),
            "a learner keeps a silent leader: {role:?}"
        );
        let noted_at = self.waiting.noted_at;
        let is_noted = noted_at.is_some_and(|at| now.since(at) <= leadership.note_interval);
        assert!(is_noted || !node.awaits_data(), "at {now}, lost data was noted at {noted_at:?}");
        if self.wants_snapshot && role.leader.is_some_and(|it| !self.runs_etcd(it)) {
            node.check_snapshot_is_sought();
        }
        if !role.is_leader || is_affordable(ALLOCATION_ITEMS, *now) {
            let followers = node.followers(|member| self.has_heard(member));
            assert_eq!(self.followers, followers, "the announced followers are not raft's");
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use bytes::Bytes;

    use crate::ids::LogIndex;
    use crate::in_memory::Cluster;
    use crate::machine::Machine as _;
    use crate::member::ReplicaOutput;
    use crate::time::Duration;

    #[test]
    fn leader_with_a_broken_invariant_neither_writes_nor_sends_its_entry() {
        let mut cluster = Cluster::new(3, |_| ());
        cluster.advance(Duration::from_secs(5));
        let leader = cluster.leader().unwrap();
        let replica = &mut cluster.member(leader).replica;
        assert!(replica.node.propose([(Bytes::from_static(b"entry"), 0)].into_iter()));
        replica.stored = LogIndex(1_000);

        let outputs = Vec::from_iter(core::iter::from_fn(|| replica.poll_output()));
        let [ReplicaOutput::Halt(fault)] = &outputs[..] else { panic!("{outputs:?}") };
        assert!(fault.what.starts_with("an invariant is broken: log positions"), "{fault}");
    }
}
