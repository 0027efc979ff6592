//! Members whose disk is nearly full.
//!
//! ```text
//!   member --Report: its disk is low--> leader --PauseReplication--> Replica: no entries to it
//!                                         '--too few have space-> the alarm NOSPACE
//! ```
//!
//! A member whose disk is low keeps its data, votes, and serves requests that need no new entries.
//! Its leader sends it no entries while the members with free space form a quorum, and resumes when
//! it has space again. A leader whose own disk is low hands leadership over. If too few members
//! have space, all get entries as before, and an alarm refuses writes until there is space.
//!
//! The alarm is raised for the cluster's id instead of a member's, to tell it from quota and
//! operator alarms, which only an operator clears.
//!
//! Invariant: a leader that pauses replication to members keeps an active quorum with space.
//!
//! Deliberately absent: how much free space is enough. [`crate::disk_budget`] decides that.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;

use super::State;
use crate::error::Refusal;
use crate::ids::MemberId;
use crate::input::{Followers, Request};
use crate::invariants::Timer;
use crate::member::{Note, ToReplica};
use crate::requests::pending::Waiter;
use crate::time::{Duration, Time, Wake};

/// Time between two checks while a disk is low.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which writes go on when enough members have space, but too few of them answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// This member's knowledge of low disks.
#[derive(Debug, Default)]
pub(super) struct LowDisks {
    /// Whether this member's own disk is low.
    pub(super) is_low: bool,
    /// Other members whose disk is low, as reported to this leader.
    low: BTreeSet<MemberId>,
    /// Members to which this leader's replica sends no entries.
    paused: Vec<MemberId>,
    /// Since when the active members with space have been no quorum.
    no_quorum_since: Option<Time>,
    /// Whether writes are refused for that reason.
    pub(super) is_refusing_writes: bool,
    next_at: Time,
}

impl LowDisks {
    /// Forgets all reports, because leader or term changed.
    pub(super) fn on_leader(&mut self, now: Time) {
        *self = Self { is_low: self.is_low, next_at: now, ..Self::default() };
    }

    /// Makes the next check due now, because something changed.
    pub(super) fn make_due(&mut self, now: Time) {
        self.next_at = now;
    }

    /// When a leader checks next. `has_other_work` says that it must check even if no disk is low,
    /// to clear the alarm or to pause outdated members.
    pub(super) fn poll_timeout(&self, has_other_work: bool) -> Option<Wake> {
        let needs_check =
            self.is_low || !self.low.is_empty() || self.is_refusing_writes || has_other_work;
        needs_check.then_some(Wake { at: self.next_at, timer: "low disks" })
    }

    fn has_space(&self, member: MemberId, own: MemberId) -> bool {
        if member == own { !self.is_low } else { !self.low.contains(&member) }
    }

    pub(super) fn check_invariants(&self, state: &State, timer: Timer) {
        let Self { is_low, low, paused, no_quorum_since, is_refusing_writes, next_at } = self;
        for id in low.iter().chain(&state.outdated) {
            assert!(
                state.may_hold_report_of(*id),
                "{id} counts as low or outdated, but is no follower"
            );
        }
        let is_any_low = *is_low || !low.is_empty();
        let has_cause =
            no_quorum_since.map_or(!is_refusing_writes, |_| is_any_low && state.role.is_leader);
        assert!(has_cause, "space is short without a cause: {self:?}");
        assert!(paused.is_empty() || state.role.is_leader, "a follower has paused {paused:?}");
        if !state.replicated.leases.is_primary() {
            return;
        }
        if is_any_low || !paused.is_empty() || state.has_disk_alarm() {
            timer.check_interval("the check of low disks", *next_at, INTERVAL);
        }
        let none = BTreeSet::new();
        let expected = state.outdated.union(if no_quorum_since.is_none() { low } else { &none });
        assert!(
            expected.eq(paused),
            "{:?} are outdated, and others paused: {self:?}",
            state.outdated
        );
    }
}

impl State {
    /// Handles the shell's report on this member's disk.
    pub(super) fn handle_disk(&mut self, is_low: bool) {
        if core::mem::replace(&mut self.disks.is_low, is_low) == is_low {
            return;
        }
        self.note(Note::DiskLow { is_low });
        self.disks.next_at = self.now;
        self.reports.make_due(self.now);
    }

    /// Handles another member's report on its disk.
    pub(super) fn handle_disk_of(&mut self, member: MemberId, is_low: bool) {
        let low = &mut self.disks.low;
        let has_changed = if is_low { low.insert(member) } else { low.remove(&member) };
        if has_changed {
            self.disks.next_at = self.now;
        }
    }

    /// Whether the leader sends this member no entries, so that its data is outdated.
    pub(super) fn is_paused(&self) -> bool {
        let has_other_leader = self.role.leader.is_some() && !self.role.is_leader;
        self.disks.is_low && has_other_leader && !self.has_disk_alarm()
    }

    /// While the leader sends this member no entries, refuses the requests that would wait for one.
    /// Their clients then try another member.
    pub(super) fn check_not_paused(&self, request: &Request) -> Result<(), Refusal> {
        let needs_no_entry = matches!(
            request,
            Request::LeaseKeepAlive(_)
                | Request::LeaseTimeToLive(_)
                | Request::LeaseLeases(_)
                | Request::MoveLeader(_)
        );
        if self.is_paused() && !needs_no_entry { Err(Refusal::Unhealthy) } else { Ok(()) }
    }

    /// Whether writes are refused because too few members have space.
    pub(super) fn has_disk_alarm(&self) -> bool {
        self.replicated.alarms.has(self.disk_alarm_id(), AlarmType::Nospace)
    }

    /// Returns the id that the alarm is raised for: the cluster's.
    fn disk_alarm_id(&self) -> MemberId {
        MemberId(self.config.cluster.get())
    }

    /// As leader: decides which members get entries, which leads, and whether to refuse writes.
    pub(super) fn manage_low_disks(&mut self) {
        // Until all entries of earlier terms are applied, the list of members may be outdated.
        if !self.replicated.leases.is_primary() || self.now < self.disks.next_at {
            return;
        }
        self.disks.next_at = self.now + INTERVAL;
        let has_quorum = self.update_space_quorum();
        let low = self.disks.low.iter().copied();
        // Without a quorum that has space, a pause would stop all commits, even that of the alarm.
        let low = low.filter(|_| has_quorum);
        let paused: BTreeSet<_> = low.chain(self.outdated.iter().copied()).collect();
        let paused = Vec::from_iter(paused);
        if paused != self.disks.paused {
            self.disks.paused = paused.clone();
            let in_term = self.role.term;
            self.tell_replica(ToReplica::PauseReplication { to: paused, in_term });
        }
        if has_quorum && self.disks.is_low {
            self.transfer_to_member_with_space();
        }
        if self.disks.is_refusing_writes != self.has_disk_alarm() {
            let is_refusing_writes = self.disks.is_refusing_writes;
            let action =
                if is_refusing_writes { AlarmAction::Activate } else { AlarmAction::Deactivate };
            self.propose_alarm(action, self.disk_alarm_id(), AlarmType::Nospace, Waiter::Decision);
        }
    }

    /// Whether members that answer and have space are a quorum. Notes whether to refuse writes.
    fn update_space_quorum(&mut self) -> bool {
        let own = self.config.member;
        let voters: Vec<_> = self.replicated.members.voters().collect();
        let is_quorum = |members: usize| members > voters.len() / 2;
        let with_space = || voters.iter().filter(|member| self.disks.has_space(**member, own));
        let is_active =
            |member: &&MemberId| **member == own || self.followers.active.contains(member);
        let has_quorum = is_quorum(with_space().filter(is_active).count());
        let has_enough_with_space = is_quorum(with_space().count());
        let is_any_low = self.disks.is_low || !self.disks.low.is_empty();
        if has_quorum || !is_any_low {
            self.disks.no_quorum_since = None;
            self.disks.is_refusing_writes = false;
            return has_quorum;
        }
        let since = *self.disks.no_quorum_since.get_or_insert(self.now);
        // If enough members have space but some are silent, they may be back in a moment.
        let is_refusing_writes = !has_enough_with_space || self.now.since(since) >= TIMEOUT;
        let was_refusing_writes =
            core::mem::replace(&mut self.disks.is_refusing_writes, is_refusing_writes);
        if is_refusing_writes && !was_refusing_writes {
            self.note_full_disks();
        }
        false
    }

    fn note_full_disks(&mut self) {
        let own = self.config.member;
        let ids = self.replicated.members.ids();
        let members = ids.filter(|member| !self.disks.has_space(*member, own)).collect();
        self.note(Note::DisksFull { members });
    }

    /// Hands leadership to a member that has space and is in sync.
    fn transfer_to_member_with_space(&mut self) {
        let own = self.config.member;
        let Followers { active, in_sync } = &self.followers;
        let mut successors = in_sync.iter().copied().filter(|member| {
            *member != own
                && active.contains(member)
                && self.replicated.members.is_voter(*member)
                && self.disks.has_space(*member, own)
        });
        if let Some(to) = successors.next() {
            let why = "this member's disk is nearly full";
            self.tell_replica(ToReplica::TransferLeader { to: Some(to), why });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_concern_alone_sets_the_timer() {
        assert!(LowDisks::default().poll_timeout(false).is_none());
        assert!(LowDisks::default().poll_timeout(true).is_some());
        for disks in [
            LowDisks { is_low: true, ..LowDisks::default() },
            LowDisks { low: [MemberId(2)].into(), ..LowDisks::default() },
            LowDisks { is_refusing_writes: true, ..LowDisks::default() },
        ] {
            assert!(disks.poll_timeout(false).is_some(), "{disks:?}");
        }
    }
}
