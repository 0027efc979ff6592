//! Handles members that have lost their data, whether this member or a peer. The rules are in
//! [`lost_data`](crate::raft::lost_data).

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::error::Misbehaviour;
use crate::ids::MemberId;
use crate::member::{Config, Note, ReplicaOutput};
use crate::raft::lost_data::Handling;
use crate::raft::node::SnapshotRequestResult;
use crate::time::{Duration, Time};

/// Election timeouts that a sole voter without data listens for. The others may have lost their
/// leader just now, and then speak within two.
const LISTENING_TIMEOUTS: u32 = 3;
/// Shortest time of listening: peers connect again at their own pace, whatever the timeout.
const LISTENING_MIN: Duration = Duration::from_secs(3);

/// The timers of a member that waits for its data, or to learn whether it has lost any.
#[derive(Debug)]
pub(super) struct WaitForData {
    /// For this long, a sole voter without data still listens whether others speak to it: its
    /// cluster may have grown before it lost its data. Ticks count it down, since a process that
    /// did not run has not listened.
    listening: Duration,
    /// Whether peers are still asked if this member is an old copy.
    pub(super) is_held: bool,
    /// The leader that was asked for a snapshot last, and when.
    asked: Option<(MemberId, Time)>,
    pub(super) noted_at: Option<Time>,
    note_interval: Duration,
}

impl WaitForData {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            listening: LISTENING_MIN.max(config.election_timeout * LISTENING_TIMEOUTS),
            is_held: false,
            asked: None,
            noted_at: None,
            note_interval: config.note_interval,
        }
    }

    pub(super) fn on_tick(&mut self, tick: Duration) {
        self.listening = self.listening.saturating_sub(tick);
    }
}

impl Replica {
    /// Whether this member must not stand for election, because it has lost its data or may have.
    pub(super) fn waits_for_data(&self) -> bool {
        if self.waiting.is_held {
            return true;
        }
        // The first entries of a refilled log may make this member the only voter, as it once was.
        // It would then elect itself, without the later entries.
        if self.node.is_being_refilled() && self.node.is_sole_voter() {
            return true;
        }
        let Some(lost_data) = self.node.lost_data() else { return false };
        lost_data.has_met_data || (!self.waiting.listening.is_zero() && self.node.is_sole_voter())
    }

    /// Handles a request for a snapshot, and any message that raft must not get while this member
    /// lacks its data. Returns whether it has consumed the message.
    pub(super) fn handle_lost_data_message(
        &mut self,
        from: MemberId,
        message: &raftpb::Message,
    ) -> bool {
        if message.blank_boot != 0 && message.r#type() == MessageType::MsgAppResp {
            self.handle_snapshot_request(from, message);
            return true;
        }
        // The raft crate would answer a new leader with the request that was meant for the last
        // one.
        let is_from_leader =
            matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgHeartbeat);
        if is_from_leader && (self.runs_etcd(from) || self.node.has_asked_before(message.term)) {
            self.node.forget_snapshot_request();
        }
        if let Some(acknowledgement) = self.node.acknowledge_requested(from, message) {
            self.send(acknowledgement);
        }
        self.node.note_served(from, message);
        if self.node.note_old_copy(from, message) {
            let how = Misbehaviour::MissingEntries;
            self.outputs.push_back(ReplicaOutput::Misbehaved { from, how });
        }
        let Some(lost_data) = self.node.lost_data() else { return false };
        match self.node.check_while_data_is_lost(&lost_data, from, message) {
            Ok(Handling::PassToRaft) => return false,
            Ok(Handling::Ignore) => {}
            Ok(Handling::AskSnapshot) if self.runs_etcd(from) => self.note_no_snapshot(from),
            Ok(Handling::AskSnapshot) => {
                crate::probe!("member without data asked for a snapshot");
                self.waiting.asked = Some((from, self.now));
                self.send(lost_data.ask_snapshot(message));
            }
            Err(how) => self.outputs.push_back(ReplicaOutput::Misbehaved { from, how }),
        }
        self.note_data_lost();
        true
    }

    fn handle_snapshot_request(&mut self, from: MemberId, message: &raftpb::Message) {
        match self.node.handle_snapshot_request(from, message) {
            Ok(SnapshotRequestResult::Known) => {}
            Ok(SnapshotRequestResult::New) => {
                // A snapshot that was withheld from its previous disk is not on its way.
                if self.paused.contains(from) {
                    self.node.handle_snapshot_sent(from, false);
                }
                let note = Note::PeerWithoutData { member: from };
                self.outputs.push_back(ReplicaOutput::Note(note));
            }
            Ok(SnapshotRequestResult::SteppedDown) => {
                self.announce_role("the only other voter lost its data, and has to vote again");
            }
            Err(how) => self.outputs.push_back(ReplicaOutput::Misbehaved { from, how }),
        }
    }

    /// Asks the leader for a snapshot, if the state wants one. A leader has no one to ask, so it
    /// first hands leadership over. A leader that runs etcd is not asked, because it would take the
    /// request for a rejection of entries.
    pub(super) fn ask_snapshot(&mut self) {
        if !self.wants_snapshot {
            return;
        }
        if self.node.role().is_leader {
            if !self.node.is_handing_over() {
                self.hand_over(None, "this member's data is corrupt");
            }
        } else if let Some(leader) = self.node.role().leader.filter(|it| self.runs_etcd(*it)) {
            self.node.forget_snapshot_request();
            self.note_no_snapshot(leader);
        } else {
            self.node.ask_snapshot();
        }
    }

    /// Whether the lack of data is to be noted now: at once, and then regularly.
    fn is_note_due(&mut self) -> bool {
        let is_due = |at: Time| self.now.since(at) >= self.waiting.note_interval;
        let is_due = self.waiting.noted_at.is_none_or(is_due);
        if is_due {
            self.waiting.noted_at = Some(self.now);
        }
        is_due
    }

    /// Notes that this member needs a snapshot, and its leader sends none on request.
    pub(super) fn note_no_snapshot(&mut self, leader: MemberId) {
        if self.is_note_due() {
            self.outputs.push_back(ReplicaOutput::Note(Note::NoSnapshot { leader }));
        }
    }

    /// Notes that this member waits for data.
    pub(super) fn note_data_lost(&mut self) {
        if !self.node.awaits_data() || !self.is_note_due() {
            return;
        }
        let asked = self.waiting.asked;
        let asked = asked.filter(|(_, at)| self.now.since(*at) < self.election_timeout);
        let leader = asked.map(|(leader, _)| leader);
        self.outputs.push_back(ReplicaOutput::Note(Note::DataLost { leader }));
    }
}
