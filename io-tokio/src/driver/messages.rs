//! The messages between a member's four event loops: replica (Raft), log, state (applies entries)
//! and store. A *turn* is one iteration of a loop.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use quorate_core::auth::AuthInfo;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::output::{Batch, Persist};
use quorate_core::storage::{SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Request, Response, View};
use quorate_proto::raftpb;
use tokio::sync::oneshot;

use super::call_batches::{ReplyTo, WatchSink};
use super::waits::ReplicaTimes;
use crate::queue_limits::{CLIENT_INPUTS_MAX, PEER_MESSAGES_MAX, PEER_QUESTIONS_MAX, QueueLimit};

/// A message to the replica's loop.
pub(super) enum ToReplica {
    /// From another loop, in order.
    Inputs(Vec<ReplicaInput>),
    /// From the transport; counts against its limit.
    Peer { from: MemberId, message: Box<raftpb::Message> },
    /// End after this turn.
    Stop,
}

/// A message to the state's loop.
pub(super) enum ToState {
    /// From another loop, in order.
    Inputs(Vec<StateInput>),
    /// From the replica's loop, in order.
    FromReplica(Vec<StateInput>, ReplicaTimes),
    /// A client's call; counts against the limit of clients.
    Call {
        token: Token,
        who: Result<AuthInfo, Refusal>,
        request: Request,
        deadline: Option<Time>,
        answer: ReplyTo<Response>,
    },
    /// A client's linearizable read; counts against the limit of clients.
    Read { token: Token, answer: ReplyTo<View> },
    /// A client opened a watch stream; counts against the limit of clients.
    Open { stream: StreamId, frame_bytes_max: usize, sink: WatchSink },
    /// Any other input of a client; counts against the limit of clients.
    Client(StateInput),
    /// A follow-up to a client's earlier input: has no limit, since it must not be refused.
    FollowUp(StateInput),
    /// The caller has given up.
    Forget { token: Token },
    /// From another member; counts against the limit of peers.
    Peer(StateInput),
    /// Messages of one I/O thread.
    Batch(Vec<ToState>),
    /// Drop all waiting and future client requests without an answer.
    CloseClients,
    /// End after this turn.
    Stop,
}

/// A message to the log's loop.
pub(super) enum LogWork {
    /// Write and sync this batch.
    Persist(Persist),
    /// Compact the log up to this position, which is durable in the store.
    Cut(SnapshotMetadata),
    Stop,
}

/// A message to the store's loop.
pub(super) enum ToStore {
    Batches(Vec<Batch>),
    /// Replace the content by a received snapshot. The log's loop waits for the answer.
    Install {
        metadata: SnapshotMetadata,
        answer: SyncSender<Result<Arc<dyn StateRead>, StorageFault>>,
    },
    Defragment(DefragmentReply),
    Stop,
}

/// Sends the result of a defragmentation to its caller.
pub(super) type DefragmentReply = oneshot::Sender<Result<(), StorageFault>>;

/// Limits of the loops' queues.
pub(super) struct QueueLimits {
    pub(super) clients: QueueLimit,
    pub(super) peer_messages: QueueLimit,
    pub(super) peer_questions: QueueLimit,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            clients: QueueLimit::new(CLIENT_INPUTS_MAX),
            peer_messages: QueueLimit::new(PEER_MESSAGES_MAX),
            peer_questions: QueueLimit::new(PEER_QUESTIONS_MAX),
        }
    }
}
