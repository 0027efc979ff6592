//! The scripts by which a running replica is compared with its twins.
//!
//! A replica is a member's consensus state machine. A twin is a second replica that is freshly
//! opened from the same log. A "calm" is a long time without faults, after which both must have
//! forgotten all earlier events.
//!
//! ```text
//!   running  --- calm --- script --- new leader --- calm --- script --- new leader --- calm
//!   twin     open ------------------------------|open -----------------------------|open --
//!                      ^  `-- equal outputs --'           ^ equal fields                   ^
//! ```
//!
//! The running replica lives through all scripts, and each twin through one. So they differ in
//! whatever the run or an earlier script has left behind.

use bytes::Bytes;
use quorate_core::ids::{LogIndex, MemberId, RequestId, Term};
use quorate_core::member::{ReplicaInput, ToReplica};
use quorate_core::storage::EntryKind;
use quorate_proto::raftpb::{self, ConfState, Message, MessageType};

use super::peers::Peers;
use crate::world::factory::Factory;

/// Length of a calm in election timeouts. It exceeds the longest back-off of a replica.
const CALM_ELECTIONS: u32 = 1_500;
/// No member of a run has this ID or a slightly higher one.
const UNKNOWN_PEER: u64 = 1 << 40;

/// A name, and the events. At their start, the member follows the preferred peer.
type Script<P> = (&'static str, fn(&mut P));

impl<F: Factory> Peers<'_, F> {
    pub(super) const SCRIPTS: [Script<Self>; 12] = [
        ("a silent leader", Self::silence_leader),
        ("a false alarm", Self::delay_leader),
        ("a refused connection", Self::stop_leader),
        ("a partition", Self::cut_off),
        ("a follower's hung disk", Self::hang_disk),
        ("a leader's hung disk", Self::hang_leaders_disk),
        ("a hung state", Self::hang_state),
        ("a burst of proposals", Self::propose_burst),
        ("a preferred follower", Self::await_handover),
        ("a follower without data", Self::refill_follower),
        ("a rollback", Self::show_rollback),
        ("a repair", Self::repair),
    ];

    /// Ends both sides' campaigns within their term, so that their votes stay.
    pub(super) fn end_campaigns(&mut self) {
        // A member that may not stand still knows its last leader, which may be any of the others.
        self.conditions.leader = Some(MemberId(UNKNOWN_PEER));
        self.pass_calm();
        self.conditions.leader = self.others.first().copied().or(self.conditions.leader);
        self.hear_from_all_members();
    }

    /// Makes the running member one of three or five voters, so that every script fits it.
    pub(super) fn form_cluster(&mut self) {
        self.close_twin();
        let count = if self.others.len() > 2 { 4 } else { 2 };
        self.others.extend((UNKNOWN_PEER..).map(MemberId).take(count));
        self.others.truncate(count);
        self.send_snapshot();
        self.replace_leader();
    }

    /// Ends all faults, and commits the whole log under a new leader.
    pub(super) fn replace_leader(&mut self) {
        self.begin_term(self.others[1]);
        self.write();
    }

    /// Tells a new twin of its surroundings, and lets both follow the preferred peer for long.
    pub(super) fn settle(&mut self, surroundings: &[ReplicaInput]) {
        surroundings.iter().for_each(|input| self.give(input.clone()));
        self.give(ReplicaInput::HoldCampaign { is_held: false });
        self.give(ReplicaInput::RequireEntry { holder: None, term: Term(0), index: LogIndex(0) });
        self.tell(ToReplica::Published { members: self.others.clone() });
        self.tell(ToReplica::Paused { is_paused: false });
        self.begin_term(self.others[0]);
        self.write();
        self.pass_calm();
        self.hear_from_all_members();
    }

    /// The pauses also make both sides tick at the same instants.
    fn pass_calm(&mut self) {
        for _ in 0..2 {
            self.send_heartbeat();
            self.pause(CALM_ELECTIONS * self.config.election_timeout);
        }
    }

    fn hear_from_all_members(&mut self) {
        // A member has also heard itself if one of its messages was misrouted.
        for peer in self.others.clone().into_iter().chain([self.config.member]) {
            self.receive(self.message(peer, MessageType::MsgHeartbeatResp));
        }
        (0..3).for_each(|_| self.tick());
        self.send_heartbeat();
    }

    fn tell(&mut self, message: ToReplica) {
        self.give(ReplicaInput::FromState(message));
    }

    /// A peer's message that names the end of the log.
    fn message_at_end(&self, from: MemberId, kind: MessageType) -> Message {
        let end = self.end();
        Message { index: end.index.get(), log_term: end.term.get(), ..self.message(from, kind) }
    }

    fn send_heartbeat(&mut self) {
        let Some(leader) = self.conditions.leader else { return };
        let commit = self.end().index.get();
        self.receive(Message { commit, ..self.message(leader, MessageType::MsgHeartbeat) });
    }

    fn tick(&mut self) {
        self.send_heartbeat();
        self.pass(self.config.heartbeat_interval);
    }

    fn pass_elections(&mut self, count: usize) {
        (0..count * self.config.election_ticks()).for_each(|_| self.tick());
    }

    /// Adds an entry: a peer that leads appends it, and otherwise the member proposes it.
    fn write(&mut self) {
        let index = self.end().index.get() + 1;
        let in_term = self.log.hard_state.term;
        let Some(leader) = self.conditions.leader else {
            let id = RequestId(index);
            let data = Bytes::new();
            let kind = EntryKind::Normal;
            return self.tell(ToReplica::Propose { id, data, kind, in_term, may_forward: false });
        };
        let entries = vec![raftpb::Entry { index, term: in_term.get(), ..Default::default() }];
        let append = self.message_at_end(leader, MessageType::MsgApp);
        self.receive(Message { entries, commit: index, ..append });
    }

    fn send_snapshot(&mut self) {
        self.begin_term(self.others[0]);
        let message = self.message(self.others[0], MessageType::MsgSnap);
        let voters = self.others.iter().chain([&self.config.member]).map(|id| id.get()).collect();
        let metadata = raftpb::SnapshotMetadata {
            conf_state: Some(ConfState { voters, ..ConfState::default() }),
            index: self.end().index.get() + 1,
            term: message.term,
        };
        let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..Default::default() };
        self.receive(Message { snapshot: Some(snapshot), ..message });
    }

    fn win_election(&mut self) {
        self.conditions.leader = None;
        self.receive(self.message(self.others[0], MessageType::MsgTimeoutNow));
        self.tick();
    }

    /// The other followers suspect the leader, and leave it to this member to stand.
    fn silence_leader(&mut self) {
        self.conditions.leader = None;
        self.conditions.silent = vec![self.others[0]];
        let suspect = |peer: &MemberId| Message {
            reject: true,
            ..self.message_at_end(*peer, MessageType::MsgHeartbeatResp)
        };
        let suspicions: Vec<_> = self.others[1..].iter().map(suspect).collect();
        for _ in 0..self.config.election_ticks() {
            suspicions.iter().for_each(|suspicion| self.receive(suspicion.clone()));
            self.tick();
        }
    }

    fn delay_leader(&mut self) {
        self.pass(self.config.election_timeout * 7 / 10);
        self.tick();
        self.give(ReplicaInput::Unreachable { to: self.others[1] });
    }

    /// The leader's process ends, and another follower stands.
    fn stop_leader(&mut self) {
        self.give(ReplicaInput::ConnectionRefused { by: self.others[0] });
        for kind in [MessageType::MsgPreVote, MessageType::MsgVote] {
            let request = self.message_at_end(self.others[1], kind);
            self.receive(Message { term: request.term + 1, ..request });
        }
    }

    fn cut_off(&mut self) {
        self.win_election();
        self.conditions.silent = self.others.clone();
        self.write();
        self.pass_elections(3);
    }

    fn hang_disk(&mut self) {
        self.conditions.is_disk_hung = true;
        self.write();
        self.pass_elections(2);
    }

    fn hang_leaders_disk(&mut self) {
        self.win_election();
        self.hang_disk();
    }

    fn hang_state(&mut self) {
        self.conditions.is_state_hung = true;
        self.write();
        self.pass_elections(4);
    }

    /// One follower begins to lag in the middle of the burst, and another one reads.
    fn propose_burst(&mut self) {
        self.win_election();
        for number in 0..16 {
            if number == 10 {
                self.conditions.silent = vec![self.others[0]];
            }
            self.write();
            self.pass(self.config.append_delay / 4);
        }
        let entries = vec![raftpb::Entry { data: "read".into(), ..Default::default() }];
        let read = self.message(self.others[1], MessageType::MsgReadIndex);
        self.receive(Message { entries, term: 0, ..read });
        self.write();
    }

    /// The preferred follower keeps up for its probation, and then fails to take over.
    fn await_handover(&mut self) {
        self.win_election();
        self.pass_elections(12);
    }

    fn refill_follower(&mut self) {
        self.win_election();
        let request = self.message(self.others[1], MessageType::MsgAppResp);
        let request = Message { reject: true, blank_boot: request.term, ..request };
        // The leader confirms its term for the first request, then takes a snapshot, then sends it.
        (0..3).for_each(|_| self.receive(request.clone()));
    }

    /// The leader's heartbeat commits an entry that the member lacks, as after a rollback of the
    /// member's disk.
    fn show_rollback(&mut self) {
        let commit = self.end().index.get() + 1;
        self.receive(Message { commit, ..self.message(self.others[0], MessageType::MsgHeartbeat) });
        self.tick();
    }

    fn repair(&mut self) {
        self.tell(ToReplica::WantSnapshot);
        self.tick();
        self.send_snapshot();
    }
}
