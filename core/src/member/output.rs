//! All outputs of a member: one enum for each state machine. An output that must wait for durable
//! data is emitted only afterwards. [`member`](super) has the rules for their execution.
//!
//! The *replica* runs consensus, and the *state* applies committed entries. The *shell* drives both
//! and executes their outputs. A *drain* takes all waiting outputs. A *view* is an immutable
//! snapshot of the state. "Log" is the Raft log, and "log file" is the text log for operators.

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb;

use super::{Note, Snapshot, ToReplica, ToState};
use crate::backup::{Change, Leadership};
use crate::error::{Misbehaviour, Refusal, StorageFault};
use crate::ids::{MemberId, StreamId, Token};
use crate::output::{Batch, Persist, Response};
use crate::storage::SnapshotMetadata;
use crate::view::View;
use crate::watch::HistoryRead;

/// Outputs of the [`Replica`](super::Replica).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ReplicaOutput {
    /// To the state, as [`FromReplica`](super::StateInput::FromReplica).
    ToState(ToState),
    /// To the transport.
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: Box<raftpb::Message>,
    },
    /// To the transport: a snapshot, and then its announcement; answered by `SnapshotSent`.
    SendSnapshot {
        /// The receiver.
        to: MemberId,
        /// The receiver's shell passes it in as `Peer`, once it has the whole snapshot.
        announcement: Box<raftpb::Message>,
        /// The snapshot.
        snapshot: Snapshot,
    },
    /// To the log; answered by `Persisted`.
    Persist(Persist),
    /// To the log: drop entries up to here. Emitted only once the store durably holds them.
    Cut {
        /// The log's new start.
        metadata: SnapshotMetadata,
    },
    /// To the counters: a peer misbehaved; its message was dropped.
    Misbehaved {
        /// The peer.
        from: MemberId,
        /// The kind of misbehaviour.
        how: Misbehaviour,
    },
    /// To the log file.
    Note(Note),
    /// This member was removed from the cluster, and another member confirmed it: stop.
    Removed,
    /// A fault that this member cannot recover from: stop.
    Halt(StorageFault),
}

/// Outputs of [`State`](super::State).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StateOutput {
    /// To the replica, as [`FromState`](super::ReplicaInput::FromState).
    ToReplica(ToReplica),
    /// To the client: a request's answer.
    Respond {
        /// The request.
        token: Token,
        /// The answer, or why the request was refused.
        result: Result<Response, Refusal>,
    },
    /// To the client's reader: this view is current enough for the read.
    ReadReady {
        /// The read.
        token: Token,
        /// The view to read from.
        result: Result<View, Refusal>,
    },
    /// To the client's watch stream, in order.
    Stream {
        /// The stream.
        stream: StreamId,
        /// The frame.
        frame: pb::WatchResponse,
    },
    /// To the shell: the newest view, for reads that need no ReadIndex round.
    Publish(View),
    /// To the store; answered by `Stored`, and by `Synced` if it asks for that.
    Store(Batch),
    /// To the backup, if [`Config::has_backup`](super::Config::has_backup): the last output of a
    /// drain, if entries were applied or the leadership has changed.
    #[doc(hidden)]
    Backup {
        /// The effect of each entry. The core has no calendar: the shell sets `time_ms`.
        changes: Vec<Change>,
        /// This member's right to write the backup.
        leads: Option<Leadership>,
    },
    /// To any thread, if [`Config::reads_history_apart`](super::Config::reads_history_apart): a
    /// read for watchers that are behind; answered by `HistoryRead`. No further read is emitted
    /// before that answer.
    ReadHistory(HistoryRead),
    /// To the transport: a message to another member.
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: PeerMessage,
    },
    /// To the log file.
    Note(Note),
    /// A fault that this member cannot recover from: stop.
    Halt(StorageFault),
}
