//! The events that observers receive: everything that an oracle may check, as it happens.
//!
//! ```text
//!   client --Called--------> member --Proposed--> log --Persisting, Persisted-->
//!          <-Returned------         <-Applied---- Committed
//!          <-Frame (watch)-
//! ```
//!
//! Times are the simulator's time, which no member sees. An outcome is reported when the client
//! learns it, so a lost answer is never reported.
//!
//! Invariants:
//! - every [`Called`](Observation::Called) is followed by exactly one
//!   [`Returned`](Observation::Returned) of the same call, with [`Outcome::Unknown`] if the client
//!   gave up;
//! - a retry is a new call; no two calls write the same value;
//! - between [`Stopped`](Observation::Stopped) and [`Started`](Observation::Started) of a member,
//!   only changes of its disk are reported.
//!
//! Not included: any check. The simulator reports, observers decide.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_world_observe::*;

use bytes::Bytes;
use quorate_core::auth::AuthInfo;
use quorate_core::error::{Misbehaviour, Refusal, StorageFault};
use quorate_core::history::ReadError;
use quorate_core::ids::{LogIndex, MemberId, RequestId, StreamId, Term};
use quorate_core::member::{Facts, ToState};
use quorate_core::mvcc::KvHash;
use quorate_core::schema::RowKey;
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_core::{Request, Response, Role, View, txn};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{self, ConfState, MessageType};

use super::shell_observation::ShellObservation;
use crate::world::bucket::BucketObservation;
use crate::world::factory::Factory;

/// A client, numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// A call of a client. Numbers are unique in a run, and ascend in order of the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// The request of a call.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// `KV.Range`, linearizable or serializable as requested.
    Range(pb::RangeRequest),
    /// Any other request, executed by the core's state machines.
    Request(Request),
}

impl Operation {
    /// Whether a read-only operation is serializable; `None` if it may write. Read-only operations
    /// do not go through the log.
    pub(crate) fn is_serializable(&self) -> Option<bool> {
        match self {
            Self::Range(range) => Some(range.serializable),
            Self::Request(Request::Txn(txn)) if txn::is_read_only(txn) => {
                Some(txn::is_serializable(txn))
            }
            Self::Request(_) => None,
        }
    }

    /// Answers a read-only operation from a view.
    pub(crate) fn read(&self, factory: &impl Factory, view: &View) -> Result<Outcome, ReadError> {
        match self {
            Self::Range(range) => factory.range(view, range).map(Outcome::Range),
            Self::Request(Request::Txn(txn)) => {
                factory.read_txn(view, txn).map(|it| Outcome::Response(Response::Txn(it)))
            }
            Self::Request(_) => Err(ReadError::Refused(Refusal::NotCapable)),
        }
    }
}

/// The outcome of a call, as its client knows it.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The answer to a range.
    Range(pb::RangeResponse),
    /// The answer to a request.
    Response(Response),
    /// A refusal. Whether the request may still take effect depends on the refusal and on what was
    /// [`Proposed`](Observation::Proposed) for it.
    Refused(Refusal),
    /// No answer in time, or the connection broke.
    Unknown,
}

impl Outcome {
    /// The outcome for the client once the answer is complete; a fault if stored data cannot be
    /// read.
    pub(crate) fn of(result: Result<Response, Refusal>) -> Result<Self, StorageFault> {
        match result.map(Response::complete) {
            Ok(Ok(response)) => Ok(Self::Response(response)),
            Ok(Err(ReadError::Refused(refusal))) | Err(refusal) => Ok(Self::Refused(refusal)),
            Ok(Err(ReadError::Fault(fault))) => Err(fault),
        }
    }
}

/// The credential that a client sends with a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ShownCredential {
    /// No credential.
    #[default]
    Nothing,
    /// A token.
    Token(String),
    /// The common name of a verified certificate.
    CommonName(String),
}

/// The reason for which a member stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The simulator killed it: unsynced data may be lost.
    Crash,
    /// It halted because of its storage, with the fault's text.
    Halt(String),
    /// It was removed from the cluster.
    Removed,
    /// It panicked, with this message. This is always a failure of the run.
    Panic(String),
}

/// The fields of a raft message that the invariants concern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// Type of the message.
    pub kind: MessageType,
    /// The message's term.
    pub term: Term,
    /// Index: that of the entry before the appended ones, or of the last acknowledged one.
    pub index: LogIndex,
    /// The sender's commit index, if the message carries it.
    pub commit: LogIndex,
    /// Whether the message is a rejection.
    pub reject: bool,
}

impl Sent {
    /// Extracts these fields from a message.
    #[must_use]
    pub fn of(from: MemberId, to: MemberId, message: &raftpb::Message) -> Self {
        Self {
            from,
            to,
            kind: message.r#type(),
            term: Term(message.term),
            index: LogIndex(message.index),
            commit: LogIndex(message.commit),
            reject: message.reject,
        }
    }
}

/// An event of a run.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    /// A client sends a call to `member`.
    Called {
        /// The client.
        client: ClientId,
        /// The call.
        call: CallId,
        /// The member.
        member: MemberId,
        /// The request.
        operation: Operation,
    },
    /// A client learned the outcome of a call, or gave up.
    Returned {
        /// The client.
        client: ClientId,
        /// The call.
        call: CallId,
        /// The outcome.
        outcome: Outcome,
    },
    /// A member authenticated a call, using what it had applied: for a read, the state that is
    /// read; for other calls, the state before it receives the call. Reported only in runs with
    /// users.
    Identified {
        /// The member.
        member: MemberId,
        /// The call.
        call: CallId,
        /// The member's applied index.
        index: LogIndex,
        /// The credential.
        shown: ShownCredential,
        /// The user, or the reason for which authentication failed.
        who: Result<AuthInfo, Refusal>,
    },
    /// The password of a user who logs in, as a member has stored it.
    Password {
        /// The member.
        member: MemberId,
        /// The member's applied index.
        index: LogIndex,
        /// The user.
        user: String,
        /// The hash of the password.
        hash: Bytes,
    },
    /// A member answered a call, whether or not the answer reaches the client. From now on the
    /// effect must survive.
    Acknowledged {
        /// The member.
        member: MemberId,
        /// The call.
        call: CallId,
    },
    /// A member answers a physical compaction: what its store holds of the history up to there, as
    /// a crash would leave it.
    Compacted {
        /// The member.
        member: MemberId,
        /// The call.
        call: CallId,
        /// The compacted revision.
        revision: i64,
        /// Row and key of each record, in order.
        records: Vec<(RowKey, Bytes)>,
    },
    /// A member's hash of its history.
    Hashed {
        /// The member.
        member: MemberId,
        /// The hash, and what it covers.
        hash: KvHash,
    },
    /// A member refused to hash its history.
    HashRefused {
        /// The member.
        member: MemberId,
        /// The revision up to which it was asked.
        revision: i64,
        /// Its compacted revision, and its newest one.
        kept: (i64, i64),
        /// The refusal.
        refusal: Refusal,
    },
    /// A client was told that it holds a lock.
    Locked {
        /// The client.
        client: ClientId,
        /// The client's key in the queue for the lock.
        key: Bytes,
        /// The revision at which it holds the lock.
        revision: i64,
    },
    /// A client opened a watch stream.
    StreamOpened {
        /// The client.
        client: ClientId,
        /// The stream; unique in a run.
        stream: StreamId,
        /// The member that serves it.
        member: MemberId,
        /// The client's user; `None` if it may watch all keys.
        user: Option<String>,
    },
    /// A client sent a message on its stream.
    StreamSent {
        /// The client.
        client: ClientId,
        /// The stream.
        stream: StreamId,
        /// The message.
        message: pb::WatchRequest,
    },
    /// A client received a frame.
    Frame {
        /// The client.
        client: ClientId,
        /// The stream.
        stream: StreamId,
        /// The frame.
        frame: pb::WatchResponse,
    },
    /// A client's stream broke or was closed. Frames still on the way are lost.
    StreamEnded {
        /// The client.
        client: ClientId,
        /// The stream.
        stream: StreamId,
    },
    /// The cluster was begun by etcd, so all entries are applied as etcd does.
    BeganAsEtcd,
    /// A member opened its log and store.
    Started {
        /// The member.
        member: MemberId,
        /// Number of earlier starts.
        boot: u64,
        /// Contents of the log.
        log: LogContents,
        /// The store's durable snapshot metadata.
        stored: SnapshotMetadata,
    },
    /// A member stopped.
    Stopped {
        /// The member.
        member: MemberId,
        /// The reason.
        why: Stop,
    },
    /// A member that is down gets an empty disk.
    DiskReplaced {
        /// The member.
        member: MemberId,
    },
    /// Rows are lost from the store of a member that is down.
    RowsLost {
        /// The member.
        member: MemberId,
    },
    /// A member pauses, and keeps its memory.
    Paused {
        /// The member.
        member: MemberId,
        /// Whether its clock stands still, too.
        is_frozen: bool,
    },
    /// A member resumes.
    Resumed {
        /// The member.
        member: MemberId,
    },
    /// A member's role, term or known leader changed.
    Role {
        /// The member.
        member: MemberId,
        /// The role.
        role: Role,
    },
    /// A member proposed an entry, or asked the leader to do so.
    Proposed {
        /// The member.
        member: MemberId,
        /// ID of the proposal.
        id: RequestId,
        /// Term of the proposal.
        term: Term,
        /// The client's call, if there is one; reported only at the first proposal.
        call: Option<CallId>,
        /// The encoded `InternalRaftRequest`, or `ConfChange`.
        data: Bytes,
    },
    /// A raft message left a member.
    Sent(Sent),
    /// A member began to write a batch to its log.
    Persisting {
        /// The member.
        member: MemberId,
        /// The batch's number in this boot.
        number: u64,
        /// Term, vote and commit index, if they changed.
        hard_state: Option<HardState>,
        /// Entries.
        entries: Vec<Entry>,
        /// The snapshot that replaces the store first.
        snapshot: Option<SnapshotMetadata>,
    },
    /// This batch and all earlier ones are durable.
    Persisted {
        /// The member.
        member: MemberId,
        /// The batch's number in this boot.
        number: u64,
    },
    /// A member passed committed entries to its state.
    Committed {
        /// The member.
        member: MemberId,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// A member's commit index changed.
    CommitIndex {
        /// The member.
        member: MemberId,
        /// The index.
        index: LogIndex,
    },
    /// A member's replica uses this configuration from an entry on, or was opened with it.
    ConfState {
        /// The member.
        member: MemberId,
        /// Index of the entry.
        index: LogIndex,
        /// The configuration.
        conf_state: ConfState,
    },
    /// A member's member list changed.
    Members {
        /// The member.
        member: MemberId,
        /// The member's applied index.
        index: LogIndex,
        /// Each member, and whether it is a learner.
        list: Vec<(MemberId, bool)>,
    },
    /// A member applied everything up to an entry.
    Applied {
        /// The member.
        member: MemberId,
        /// The applied index.
        index: LogIndex,
        /// Digest of all state at that entry.
        digest: u64,
    },
    /// A member's store is durable up to an entry.
    Synced {
        /// The member.
        member: MemberId,
        /// Index of the entry.
        index: LogIndex,
    },
    /// A member's store was replaced by a snapshot from another member.
    Installed {
        /// The member.
        member: MemberId,
        /// Metadata of the snapshot.
        metadata: SnapshotMetadata,
    },
    /// A member compacted its log.
    Cut {
        /// The member.
        member: MemberId,
        /// The position from which the log may begin now.
        metadata: SnapshotMetadata,
    },
    /// A member rejected a peer's message.
    Misbehaved {
        /// The member.
        member: MemberId,
        /// The peer.
        from: MemberId,
        /// The reason.
        how: Misbehaviour,
    },
    /// A member wrote a log message for its operator.
    #[doc(hidden)]
    #[deprecated(note = "use `ShellObservation::Noted`")]
    Noted {
        /// The member.
        member: MemberId,
        /// The message.
        note: crate::released::Note,
    },
    /// Faults are over within a quorum, and stay outside it. The cluster must work from now on.
    Healed {
        /// The members of the quorum.
        quorum: Vec<MemberId>,
    },
    /// The run is over; all calls have returned.
    Finished {
        /// The members of the quorum, all up.
        quorum: Vec<MemberId>,
    },
}

impl Observation {
    /// The observation of a message to a member's state, if oracles need one.
    pub(crate) fn of_message(member: MemberId, message: &ToState) -> Option<Self> {
        Some(match message {
            ToState::Committed { entries } => Self::Committed { member, entries: entries.clone() },
            ToState::CommitIndex { index } => Self::CommitIndex { member, index: *index },
            ToState::Role(role) => Self::Role { member, role: *role },
            _ => return None,
        })
    }

    /// The observation of the member list in a member's facts.
    pub(crate) fn of_members(member: MemberId, facts: &Facts) -> Self {
        let list = facts.members.iter().map(|it| (MemberId(it.id), it.is_learner)).collect();
        Self::Members { member, index: facts.applied, list }
    }
}

/// The kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A wrong answer or a broken invariant.
    Correctness,
    /// Something did not happen in time.
    Liveness,
    /// A member panicked, or halted without a reason.
    Crash,
}

/// A violation. It ends the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Kind of violation.
    pub verdict: Verdict,
    /// Short name of the oracle. Kind and oracle identify a failure.
    pub oracle: &'static str,
    /// Description in one or a few lines.
    pub what: String,
}

/// Receives all events of a run, and may report a violation.
pub trait Observer {
    /// An event at simulator time `at`.
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation>;

    /// An event of the bucket that the cluster backs up to.
    fn observe_bucket(&mut self, _at: Time, _seen: &BucketObservation) -> Result<(), Violation> {
        Ok(())
    }

    /// An event in the shell of a member.
    fn observe_shell(&mut self, _at: Time, _seen: &ShellObservation<'_>) -> Result<(), Violation> {
        Ok(())
    }

    /// Asked after a violation has ended the run: the first wrong event among those that this
    /// observer checks only in hindsight, and the time of that event.
    fn review(&mut self) -> Option<(Time, Violation)> {
        None
    }
}

/// Ignores all events.
impl Observer for () {
    fn observe(&mut self, _at: Time, _seen: &Observation) -> Result<(), Violation> {
        Ok(())
    }
}

/// Two observers; the first one receives each event first.
impl<A: Observer, B: Observer> Observer for (A, B) {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.0.observe(at, seen)?;
        self.1.observe(at, seen)
    }

    fn observe_bucket(&mut self, at: Time, seen: &BucketObservation) -> Result<(), Violation> {
        self.0.observe_bucket(at, seen)?;
        self.1.observe_bucket(at, seen)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        self.0.observe_shell(at, seen)?;
        self.1.observe_shell(at, seen)
    }

    fn review(&mut self) -> Option<(Time, Violation)> {
        self.0.review().into_iter().chain(self.1.review()).min_by_key(|(at, _)| *at)
    }
}
