//! All inputs of a member: one enum for each state machine.
//!
//! The *replica* runs consensus, and the *state* applies committed entries. The *shell* drives both
//! and does their I/O. A *view* is an immutable snapshot of the state, and its *facts* are the
//! member's status. A *frame* is one response on a watch stream. A `Token` identifies a call.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{Answer, Ask, ChangeRefusal, ChangeRequest, Correction, Report};
use quorate_proto::raftpb;

use super::{Limits, Step, ToReplica, ToState};
use crate::auth::AuthInfo;
use crate::error::{Refusal, StorageFault};
use crate::ids::{LogIndex, MemberId, StreamId, Term, Token};
use crate::input::{Memory, Request};
use crate::peer::Message;
use crate::storage::StateRead;
use crate::time::Time;
use crate::watch::HistorySlices;

super::inputs! {
    /// Inputs of the [`Replica`](super::Replica).
    #[derive(Clone, Debug)]
    #[non_exhaustive]
    pub enum ReplicaInput {
        /// A message of the state.
        FromState(ToReplica),
        /// A peer's message.
        Peer {
            /// The sender, according to the transport.
            from: MemberId,
            /// Untrusted.
            message: Box<raftpb::Message>,
        },
        /// The batch of that number, and all before it, are on disk.
        Persisted {
            /// The batch's number.
            number: u64,
        },
        /// The transfer of a snapshot has ended.
        SnapshotSent {
            /// The receiver.
            to: MemberId,
            /// Whether the receiver has all of it.
            delivered: bool,
        },
        /// Messages to that member are being lost.
        Unreachable {
            /// The member.
            to: MemberId,
        },
        /// Another member, which has applied the removal, says that this one was removed. Until
        /// then it keeps running, whatever its own log says.
        Removed,
        /// Other members know this one, and know that it has never served: it has lost nothing,
        /// whatever [`Config::has_served`](super::Config::has_served) says.
        NeverServed,
        /// The members that run etcd: replaces
        /// [`Config::etcd_members`](super::Config::etcd_members). Give it before their first
        /// message.
        EtcdMembers {
            /// The members.
            members: Vec<MemberId>,
        },
        /// Hand leadership over. Ignored by non-leaders.
        TransferLeader {
            /// The successor; `None` for the most up-to-date active voter.
            to: Option<MemberId>,
            /// The reason, for operators.
            why: &'static str,
        },
        /// That member's machine has refused a new connection, so its process has probably ended.
        ConnectionRefused {
            /// The member.
            by: MemberId,
        },
        /// A peer has recorded another data directory of this member. Until this one has data, it
        /// does not vote, whatever [`NeverServed`](Self::NeverServed) says.
        DirectoryReplaced,
        /// Keeps this member from standing for election, or lets it stand again.
        HoldCampaign {
            /// Whether it must wait.
            is_held: bool,
        },
        /// This member campaigns only if its log reaches this entry, and votes only for candidates
        /// whose logs do. The input replaces the previous one of its kind, and index 0 lifts the
        /// requirement.
        RequireEntry {
            /// The peer that has the entry, if one has shown it.
            holder: Option<MemberId>,
            /// The entry's term.
            term: Term,
            /// Its index.
            index: LogIndex,
        },
    }
}

super::inputs! {
    /// Inputs of [`State`](super::State).
    #[derive(Clone)]
    #[non_exhaustive]
    pub enum StateInput {
        /// A message of the replica.
        FromReplica(ToState),
        /// A client's call that changes something, or that only the leader can answer.
        Request {
            /// Comes back with the answer.
            token: Token,
            /// The authenticated user, or why there is none.
            who: Result<AuthInfo, Refusal>,
            /// Untrusted.
            request: Request,
        },
        /// A client's linearizable read: answered with a [`View`](crate::View) once it is current.
        Read {
            /// Comes back with the view.
            token: Token,
        },
        /// A client opened a watch stream.
        StreamOpened {
            /// A number never used before in this run.
            stream: StreamId,
            /// The fragment threshold: the largest frame the client accepts, in encoded bytes.
            frame_bytes_max: usize,
        },
        /// A message on a watch stream.
        StreamMessage {
            /// The stream.
            stream: StreamId,
            /// The authenticated user, or why there is none.
            who: Result<AuthInfo, Refusal>,
            /// Untrusted.
            message: pb::WatchRequest,
        },
        /// A request used this auth token: its lifetime starts anew.
        TokenUsed {
            /// Untrusted.
            token: String,
        },
        /// The shell has sent frames and can take more.
        StreamReady {
            /// The stream.
            stream: StreamId,
            /// Frames sent since the last such input.
            frames: usize,
        },
        /// The stream is gone.
        StreamClosed {
            /// The stream.
            stream: StreamId,
        },
        /// The store has executed batches up to `number` and shows them in `snapshot`.
        Stored {
            /// Number of the last batch in the snapshot.
            number: u64,
            /// The store's current content.
            snapshot: Arc<dyn StateRead>,
        },
        /// A compaction rewrote the store's files and kept all rows. Older snapshots hold disk
        /// space.
        FilesRewritten {
            /// The store's content, as of the last `Stored`.
            snapshot: Arc<dyn StateRead>,
        },
        /// Everything stored up to here will survive a crash.
        Synced {
            /// Number of the last durable batch.
            number: u64,
        },
        /// The store's content was replaced by a leader's snapshot.
        Installed {
            /// The store's current content.
            snapshot: Arc<dyn StateRead>,
        },
        /// Another member asks something that only the leader knows.
        Ask {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            ask: Ask,
        },
        /// The answer to this member's own `Ask`.
        Answer {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            answer: Answer,
        },
        /// Another member asks its leader to propose a membership change.
        ChangeRequest {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            change_request: ChangeRequest,
        },
        /// The leader refused this member's own change request.
        ChangeRefusal {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            refusal: ChangeRefusal,
        },
        /// Another member reports its condition to its leader. etcd members do not: the shell asks
        /// them for their version, and reports that.
        Report {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            report: Report,
        },
        /// The leader reports that this member's state is corrupt.
        Correction {
            /// The sender.
            from: MemberId,
            /// Untrusted.
            correction: Correction,
        },
        /// A read outside of this state machine found stored data to be damaged.
        Damaged {
            /// The fault.
            fault: StorageFault,
        },
        /// The store's size; for status and the quota.
        DbSize {
            /// Bytes the store occupies.
            allocated: u64,
            /// Bytes of it that hold data.
            in_use: u64,
            /// Whether the disk is nearly full, whatever the quota says.
            is_disk_low: bool,
        },
        /// This member's free memory has changed.
        Memory(Memory),
        /// A step of this member's [`Autopilot`](crate::autopilot::Autopilot).
        Autopilot(Box<Step>),
        /// The members that run etcd: replaces
        /// [`Config::etcd_members`](super::Config::etcd_members). Give it before entries that one
        /// of them may have written, and before one is added.
        EtcdMembers {
            /// The members.
            members: Vec<MemberId>,
        },
        /// The caller of a `Request` has gone. Its write is not proposed from now on, but takes
        /// effect if it is on its way. The request still gets its one response.
        CallEnded {
            /// The request.
            token: Token,
        },
        /// An operator has changed the limits that a view showed. The new limits are dropped if
        /// another change comes first, and may get lost: repeat the change until the facts show it.
        Limits(Box<Limits>),
        /// The shell may fail the `Request` that follows at this time, before its own timeout. With
        /// [`Config::expires_proposals`](super::Config::expires_proposals), its write then takes
        /// effect before all later ones, or never.
        Deadline {
            /// The request.
            token: Token,
            /// The time at which the call may be failed.
            at: Time,
        },
        /// The stream's client is sent to another member. Each of its watches gets a progress
        /// notification, and a last frame then cancels the watch ID -1.
        StreamSentAway {
            /// The stream.
            stream: StreamId,
        },
        /// The result of [`ReadHistory`](super::StateOutput::ReadHistory).
        HistoryRead(HistorySlices),
    }
}

impl StateInput {
    /// Converts another member's message to an input. Returns a raft message as the error, because
    /// it is for `Replica`.
    pub fn from_peer(from: MemberId, message: Message) -> Result<Self, Box<raftpb::Message>> {
        Ok(match message {
            Message::Raft(message) => return Err(message),
            Message::Ask(ask) => Self::Ask { from, ask },
            Message::Answer(answer) => Self::Answer { from, answer },
            Message::ChangeRequest(change_request) => Self::ChangeRequest { from, change_request },
            Message::ChangeRefusal(refusal) => Self::ChangeRefusal { from, refusal },
            Message::Report(report) => Self::Report { from, report },
            Message::Correction(correction) => Self::Correction { from, correction },
        })
    }

    /// Whether clients wait for this input: watchers that catch up then yield to it.
    pub(crate) fn is_service(&self) -> bool {
        match self {
            Self::FromReplica(message) => message.has_entries(),
            other => matches!(other, Self::Request { .. } | Self::Read { .. }),
        }
    }
}
