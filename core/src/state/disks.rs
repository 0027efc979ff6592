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
pub(super) struct Disks {
    /// Whether this member's own disk is low.
    pub(super) is_low: bool,
    /// Other members whose disk is low, as reported to this leader.
    low: BTreeSet<MemberId>,
    /// Members to which this leader's replica sends no entries.
    paused: Vec<MemberId>,
    /// Since when too few members with space answer.
    short_since: Option<Time>,
    /// Whether writes are refused for that reason.
    pub(super) is_short: bool,
    next_at: Time,
}

impl Disks {
    /// Forgets all reports, because leader or term changed.
    pub(super) fn on_leader(&mut self, now: Time) {
        *self = Self { is_low: self.is_low, next_at: now, ..Self::default() };
    }

    /// Makes the next check due now, because something changed.
    pub(super) fn hurry(&mut self, now: Time) {
        self.next_at = now;
    }

    /// When a leader checks next; `is_needed` is whether there is a reason besides low disks.
    pub(super) fn poll_timeout(&self, is_needed: bool) -> Option<Wake> {
        let is_concerned = self.is_low || !self.low.is_empty() || self.is_short || is_needed;
        is_concerned.then_some(Wake { at: self.next_at, timer: "low disks" })
    }

    fn has_room(&self, member: MemberId, own: MemberId) -> bool {
        if member == own { !self.is_low } else { !self.low.contains(&member) }
    }

    pub(super) fn check_invariants(&self, state: &State, timer: Timer) {
        let Self { is_low, low, paused, short_since, is_short, next_at } = self;
        for id in low.iter().chain(&state.outdated) {
            assert!(state.may_report(*id), "{id} counts as low or outdated, but is no follower");
        }
        let is_any_low = *is_low || !low.is_empty();
        let has_cause = short_since.map_or(!is_short, |_| is_any_low && state.role.is_leader);
        assert!(has_cause, "space is short without a cause: {self:?}");
        assert!(paused.is_empty() || state.role.is_leader, "a follower has paused {paused:?}");
        if !state.replicated.leases.is_primary() {
            return;
        }
        if is_any_low || !paused.is_empty() || state.has_disk_alarm() {
            timer.check_interval("the check of low disks", *next_at, INTERVAL);
        }
        let none = BTreeSet::new();
        let meant = state.outdated.union(if short_since.is_none() { low } else { &none });
        assert!(meant.eq(paused), "{:?} are outdated, and others paused: {self:?}", state.outdated);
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
        self.reports.hurry(self.now);
    }

    /// Handles another member's report on its disk.
    pub(super) fn handle_disk_of(&mut self, member: MemberId, is_low: bool) {
        let low = &mut self.disks.low;
        let is_news = if is_low { low.insert(member) } else { low.remove(&member) };
        if is_news {
            self.disks.next_at = self.now;
        }
    }

    /// Whether the leader sends this member no entries, so that its data is outdated.
    pub(super) fn is_paused(&self) -> bool {
        let has_other_leader = self.role.leader.is_some() && !self.role.is_leader;
        self.disks.is_low && has_other_leader && !self.has_disk_alarm()
    }

    /// Refuses requests that need new entries while none come; clients try another member.
    pub(super) fn check_not_paused(&self, request: &Request) -> Result<(), Refusal> {
        let needs_none = matches!(
            request,
            Request::LeaseKeepAlive(_)
                | Request::LeaseTimeToLive(_)
                | Request::LeaseLeases(_)
                | Request::MoveLeader(_)
        );
        if self.is_paused() && !needs_none { Err(Refusal::Unhealthy) } else { Ok(()) }
    }

    /// Whether writes are refused because too few members have space.
    pub(super) fn has_disk_alarm(&self) -> bool {
        self.replicated.alarms.has(self.disk_alarm(), AlarmType::Nospace)
    }

    /// Returns the id that the alarm is raised for: the cluster's.
    fn disk_alarm(&self) -> MemberId {
        MemberId(self.config.cluster.get())
    }

    /// As leader: decides which members get entries, which leads, and whether to refuse writes.
    pub(super) fn look_after_disks(&mut self) {
        // Until all entries of earlier terms are applied, the list of members may be outdated.
        if !self.replicated.leases.is_primary() || self.now < self.disks.next_at {
            return;
        }
        self.disks.next_at = self.now + INTERVAL;
        let has_quorum = self.check_disks();
        let low = self.disks.low.iter().copied();
        let low = low.filter(|_| has_quorum);
        let paused: BTreeSet<_> = low.chain(self.outdated.iter().copied()).collect();
        let paused = Vec::from_iter(paused);
        if paused != self.disks.paused {
            self.disks.paused = paused.clone();
            let in_term = self.role.term;
            self.tell_replica(ToReplica::PauseReplication { to: paused, in_term });
        }
        if has_quorum && self.disks.is_low {
            self.give_way_to_room();
        }
        if self.disks.is_short != self.has_disk_alarm() {
            let is_short = self.disks.is_short;
            let action = if is_short { AlarmAction::Activate } else { AlarmAction::Deactivate };
            self.propose_alarm(action, self.disk_alarm(), AlarmType::Nospace, Waiter::Decision);
        }
    }

    /// Whether members that answer and have space are a quorum. Notes whether to refuse writes.
    fn check_disks(&mut self) -> bool {
        let own = self.config.member;
        let voters: Vec<_> = self.replicated.members.voters().collect();
        let is_quorum = |members: usize| members > voters.len() / 2;
        let with_room = || voters.iter().filter(|member| self.disks.has_room(**member, own));
        let answers =
            |member: &&MemberId| **member == own || self.followers.active.contains(member);
        let has_quorum = is_quorum(with_room().filter(answers).count());
        let would_have = is_quorum(with_room().count());
        let is_any_low = self.disks.is_low || !self.disks.low.is_empty();
        if has_quorum || !is_any_low {
            self.disks.short_since = None;
            self.disks.is_short = false;
            return has_quorum;
        }
        let since = *self.disks.short_since.get_or_insert(self.now);
        let is_short = !would_have || self.now.since(since) >= TIMEOUT;
        let was_short = core::mem::replace(&mut self.disks.is_short, is_short);
        if is_short && !was_short {
            self.note_full_disks();
        }
        false
    }

    fn note_full_disks(&mut self) {
        let own = self.config.member;
        let ids = self.replicated.members.ids();
        let members = ids.filter(|member| !self.disks.has_room(*member, own)).collect();
        self.note(Note::DisksFull { members });
    }

    /// Hands leadership to a member that has space and is in sync.
    fn give_way_to_room(&mut self) {
        let own = self.config.member;
        let Followers { active, in_sync } = &self.followers;
        let mut heirs = in_sync.iter().copied().filter(|member| {
            *member != own
                && active.contains(member)
                && self.replicated.members.is_voter(*member)
                && self.disks.has_room(*member, own)
        });
        if let Some(to) = heirs.next() {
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
        assert!(Disks::default().poll_timeout(false).is_none());
        assert!(Disks::default().poll_timeout(true).is_some());
        for disks in [
            Disks { is_low: true, ..Disks::default() },
            Disks { low: [MemberId(2)].into(), ..Disks::default() },
            Disks { is_short: true, ..Disks::default() },
        ] {
            assert!(disks.poll_timeout(false).is_some(), "{disks:?}");
        }
    }
}
