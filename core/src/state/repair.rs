//! Corruption of this member's state: it is fenced, and replaced by the leader's snapshot.
//!
//! ```text
//!   digest differs from the majority's --.                        Installed
//!   stored data cannot be read ----------+--> fenced ... WantSnapshot ------> repaired
//! ```
//!
//! The *digest* is a running hash of the rows that entries have written. Followers report theirs,
//! and the leader sends a [`Correction`] with the majority's digest to one that differs.
//!
//! A *fenced* member answers no client, sends no watch events and applies nothing. It still votes
//! and keeps its log, which is sound, so it looks like a lagging follower. A member whose digest
//! differs raises the CORRUPT alarm for itself, and all members refuse changes until it is
//! repaired; damage found by a read affects no other member. If no digest has a majority, nobody
//! can be repaired, and the leader raises an alarm for the whole cluster.
//!
//! Invariants
//! - A digest mismatch is stored: a fenced member that restarts is still fenced.
//! - Repair is tried [`REPAIRS_MAX`] times in one run; a sole voter has no member to be repaired
//!   from. Then the member halts.
//! - An error of the operating system halts the member, which keeps its store.
//!
//! See etcd v3.7.1 `server/etcdserver/corrupt.go`, which leaves the repair to an operator

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use quorate_proto::peer::{Correction, PeerMessage, Report, peer_message::Message};

use super::State;
use crate::error::{Refusal, StorageFault};
use crate::ids::{LogIndex, MemberId};
use crate::invariants::Timer;
use crate::member::{Note, StateOutput, ToReplica};
use crate::requests::pending::Waiter;
use crate::schema::{fenced_row, meta};
use crate::storage::StateRead;
use crate::time::{Duration, Time, Wake};
use crate::upkeep::compare::{Comparison, DigestHistory, Verdict};

/// Repairs in one run: damage that recurs more often has another cause.
const REPAIRS_MAX: u32 = 3;
/// Time before a proposal to raise or clear this member's alarm is repeated.
const RETRY: Duration = Duration::from_secs(2);
/// Time after a repair in which this member's own alarm may still arrive.
const ALARM_GRACE: Duration = Duration::from_secs(60);
/// An alarm with this ID blames no single member.
const WHOLE_CLUSTER: MemberId = MemberId(0);

/// Why a state is corrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CorruptionReason {
    /// Its digest is not the majority's after that entry.
    DigestMismatch(LogIndex),
    /// It cannot be read.
    Damaged(StorageFault),
}

/// What this member knows about corrupt data: its own, and as leader that of its followers.
#[derive(Debug)]
pub(super) struct Integrity {
    pub(super) digest_history: DigestHistory,
    pub(super) comparison: Comparison,
    corruption: Option<CorruptionReason>,
    repairs: u32,
    /// Until then this member clears its own alarm, because it was repaired.
    clears_alarm_until: Option<Time>,
    /// When alarms are checked next.
    next_at: Time,
    /// Whether this member's Raft half (the `Replica`) has asked for a snapshot to send to a
    /// follower. A fenced member has no data to give, so the request waits for the repair.
    pub(super) owes_snapshot: bool,
}

impl Integrity {
    /// Restores the stored fence, if there is one.
    pub(super) fn load(
        snapshot: &dyn StateRead,
        digest_history: DigestHistory,
    ) -> Result<Self, StorageFault> {
        let fenced_at = meta::load_number(snapshot, meta::FENCED)?;
        Ok(Self {
            digest_history,
            comparison: Comparison::default(),
            corruption: fenced_at.map(|index| match index {
                // Index 0 marks a store that is known to lack data: see `meta::FENCED`.
                0 => CorruptionReason::Damaged(StorageFault::damage("the store was damaged")),
                index => CorruptionReason::DigestMismatch(LogIndex(index)),
            }),
            repairs: 0,
            clears_alarm_until: None,
            next_at: Time::ZERO,
            owes_snapshot: false,
        })
    }

    /// Whether the state must not be served.
    pub(super) fn is_fenced(&self) -> bool {
        self.corruption.is_some()
    }

    /// Forgets all comparisons, because leader or term changed.
    pub(super) fn on_leader(&mut self) {
        self.comparison = Comparison::default();
    }

    pub(super) fn poll_timeout(&self) -> Option<Wake> {
        let is_due = matches!(self.corruption, Some(CorruptionReason::DigestMismatch(_)))
            || self.clears_alarm_until.is_some();
        is_due.then_some(Wake { at: self.next_at, timer: "corruption alarm" })
    }

    pub(super) fn check_invariants(&self, state: &State, timer: Timer) {
        let Self { corruption, repairs, clears_alarm_until, .. } = self;
        let begun = repairs + u32::from(self.is_fenced());
        assert!(begun <= REPAIRS_MAX, "{begun} repairs were begun in one run");
        assert!(self.is_fenced() || !self.owes_snapshot, "a sound member owes a snapshot");
        assert!(*repairs > 0 || clears_alarm_until.is_none(), "a repair was not counted");
        let has_alarm = matches!(corruption, Some(CorruptionReason::DigestMismatch(_)))
            || clears_alarm_until.is_some();
        if has_alarm && state.role.leader.is_some() {
            timer.check_interval("the corruption alarm", self.next_at, RETRY);
            let is_over = clears_alarm_until.is_some_and(|until| until + RETRY < self.next_at);
            assert!(!is_over, "a member still clears its alarm after {clears_alarm_until:?}");
        }
        self.comparison.check_invariants(|id| state.may_hold_report_of(id));
        if !self.is_fenced() {
            let progress = &state.replicated.progress;
            self.digest_history.check_invariants((progress.metadata.index, progress.digest));
        }
    }
}

impl State {
    /// Stops serving this member's state until the leader's snapshot has replaced it.
    pub(super) fn fence(&mut self, corruption: CorruptionReason) {
        if self.integrity.is_fenced() {
            return;
        }
        if let CorruptionReason::Damaged(fault) = &corruption
            && fault.is_of_system()
        {
            return self.halt(fault.clone());
        }
        let other_voters =
            self.replicated.members.voters().filter(|id| *id != self.config.member).count();
        if other_voters == 0 || self.integrity.repairs >= REPAIRS_MAX {
            return self.halt(match corruption {
                CorruptionReason::Damaged(fault) if other_voters == 0 => StorageFault {
                    what: format!(
                        "{}; no other member has its data: start again, which repairs the store \
                         if the log begins with the first entry; otherwise restore a snapshot",
                        fault.what
                    ),
                    ..fault
                },
                CorruptionReason::Damaged(fault) => fault,
                CorruptionReason::DigestMismatch(index) => StorageFault::new(format!(
                    "the state differs from the majority's after entry {index}, again: move the \
                     data directory away and add the member anew"
                )),
            });
        }
        if let CorruptionReason::DigestMismatch(index) = corruption {
            // Wrong data reads without an error, so only a stored fence keeps a restart from
            // serving it.
            self.applied_batch.writes.push(fenced_row(Some(index)));
            self.send_batch();
            if self.is_halted {
                return;
            }
        }
        let why = match &corruption {
            CorruptionReason::DigestMismatch(index) => {
                format!("it differs from the majority's after entry {index}")
            }
            CorruptionReason::Damaged(fault) => fault.what.clone(),
        };
        self.integrity.corruption = Some(corruption);
        self.begin_repair(why);
    }

    /// Asks for the leader's snapshot; also called when a member starts fenced.
    pub(super) fn begin_repair(&mut self, why: String) {
        self.note(Note::Fenced { why });
        self.refuse_unanswered_reads(Refusal::Corrupt);
        self.compact_at = None;
        // Other threads serve reads and the status from what was last published, so they must be
        // told of the fence.
        self.applied_batch.has_new_view = true;
        self.applied_batch.has_new_facts = true;
        self.integrity.next_at = self.now;
        self.tell_replica(ToReplica::WantSnapshot);
    }

    /// Lifts the fence, because a snapshot has replaced the whole state.
    pub(super) fn on_repaired(&mut self) {
        self.integrity.digest_history = DigestHistory::from((
            self.replicated.progress.metadata.index,
            self.replicated.progress.digest,
        ));
        let Some(corruption) = self.integrity.corruption.take() else { return };
        self.integrity.repairs += 1;
        if matches!(corruption, CorruptionReason::DigestMismatch(_)) {
            // The alarm that this member proposed may be applied only after the repair.
            self.integrity.clears_alarm_until = Some(self.now + ALARM_GRACE);
            self.integrity.next_at = self.now;
        }
        self.note(Note::Repaired);
    }

    /// Raises this member's CORRUPT alarm while its digest differs, and clears it after the repair.
    pub(super) fn update_corrupt_alarm(&mut self) {
        if self.role.leader.is_none() || self.now < self.integrity.next_at {
            return;
        }
        let is_raised = self.replicated.alarms.has(self.config.member, AlarmType::Corrupt);
        self.integrity.clears_alarm_until =
            self.integrity.clears_alarm_until.filter(|until| self.now < *until);
        let action = match &self.integrity.corruption {
            Some(CorruptionReason::DigestMismatch(_)) => AlarmAction::Activate,
            None if self.integrity.clears_alarm_until.is_some() && is_raised => {
                AlarmAction::Deactivate
            }
            _ => {
                self.integrity.next_at = self.now + RETRY;
                return;
            }
        };
        self.integrity.next_at = self.now + RETRY;
        self.propose_alarm(action, self.config.member, AlarmType::Corrupt, Waiter::Upkeep);
    }

    /// Compares a member's digests with this leader's own.
    pub(super) fn compare_digests(&mut self, from: MemberId, report: &Report) {
        // Zero means unknown: a member whose data was converted from etcd's has no digest yet.
        let is_known = |digest: &u64| *digest != 0;
        for reported in report.digests.iter().filter(|reported| is_known(&reported.digest)) {
            let index = LogIndex(reported.index);
            let own = self.integrity.digest_history.at(index).filter(is_known);
            // A mismatch counts only once the follower has accepted this leader's entries. Before,
            // its data may stem from another cluster with the same ID, such as one from before a
            // restore. Such a member stops itself (`HistoryCheck`), and would leave a CORRUPT alarm
            // behind that no repair clears.
            if own == Some(reported.digest) || self.followers.in_sync.contains(&from) {
                self.integrity.comparison.record(from, (index, reported.digest), own);
            }
        }
        if self.integrity.is_fenced() || report.digests.is_empty() {
            return;
        }
        let voters: Vec<_> = self.replicated.members.voters().collect();
        match self.integrity.comparison.check(self.now, &voters) {
            Verdict::Undecided => {}
            Verdict::FollowersDiffer(members) => {
                for (member, index) in members {
                    self.send_correction(member, index);
                }
            }
            Verdict::LeaderDiffers(healthy) => {
                // Another successor may have this leader's wrong data, and would send it back.
                let why = "this member's data is corrupt";
                self.tell_replica(ToReplica::TransferLeader { to: Some(healthy), why });
                let index = self.replicated.progress.metadata.index;
                self.fence(CorruptionReason::DigestMismatch(index));
            }
            Verdict::NoMajority
                if self.replicated.alarms.has(WHOLE_CLUSTER, AlarmType::Corrupt) => {}
            Verdict::NoMajority => {
                let raise = AlarmAction::Activate;
                self.propose_alarm(raise, WHOLE_CLUSTER, AlarmType::Corrupt, Waiter::Decision);
            }
        }
    }

    fn send_correction(&mut self, to: MemberId, index: LogIndex) {
        let Some(digest) = self.integrity.digest_history.at(index) else { return };
        let correction = Correction { index: index.get(), digest };
        let message = PeerMessage { message: Some(Message::Correction(correction)) };
        self.outputs.push_back(StateOutput::Send { to, message });
    }

    /// Compares this member's digest with the majority's, which the leader sent.
    pub(super) fn handle_correction(&mut self, from: MemberId, correction: &Correction) {
        let index = LogIndex(correction.index);
        let own = self.integrity.digest_history.at(index);
        if self.role.leader == Some(from)
            && own.is_some_and(|own| own != 0 && own != correction.digest)
        {
            self.fence(CorruptionReason::DigestMismatch(index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Rows;

    #[test]
    fn new_term_forgets_differing_digests() {
        let voters = [1, 2].map(MemberId);
        let mut integrity = Integrity::load(&Rows::default(), DigestHistory::default()).unwrap();
        integrity.comparison.record(voters[1], (LogIndex(5), 7), Some(8));
        assert_eq!(integrity.comparison.check(Time::ZERO, &voters), Verdict::NoMajority);
        integrity.on_leader();
        assert_eq!(integrity.comparison.check(Time::ZERO, &voters), Verdict::Undecided);
    }
}
