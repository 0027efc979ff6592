//! Client histories: calls and watch events as clients saw them, recorded in the simulator or from
//! a real cluster (Quorate's or etcd's), stored as JSON lines, and checked by
//! [`linear`](crate::oracle::linear) and [`watch`](crate::oracle::watch).
//!
//! ```text
//!   {"kind":"operation","id":7,"client":1,"member":2,"called":1200,"returned":3400,
//!    "method":"Put","request":"0a0161120131","outcome":{"ok":"0a021802"}}
//!   {"kind":"changes","revision":2,"events":["12090a01611002180220012a0131"]}
//! ```
//!
//! The outcome of a call without an answer cannot be known from the calls alone. So a history also
//! contains the ground truth, in one of two forms: the committed *log* (from the simulator), or all
//! *changes* from revision 2 on (from a watch of every key beside the clients).
//!
//! Invariants:
//! - times are nanoseconds on one clock; an operation without `returned` got no answer;
//! - an outcome other than an answer or a final refusal is `Unknown`: the call may still take
//!   effect.
//!
//! Not included: anything that only one implementation reports, and permission checks, because
//! requests that auth refused are not in the log.

use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::Event;

mod call;
mod describe;
mod lines;
mod recorder;

pub use call::{Call, Reply};
pub use describe::Detail;
pub use lines::{BadLine, read, write};
pub use recorder::Recorder;

/// A call of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// ID, unique in the history.
    pub id: u64,
    /// Client that called.
    pub client: u64,
    /// Member that received the call; 0 if not known.
    pub member: u64,
    /// Time of the call.
    pub called: u64,
    /// Time of the answer, or of the client's timeout; `None` if there was neither.
    pub returned: Option<u64>,
    /// The request.
    pub call: Call,
    /// The outcome, as the client knows it.
    pub outcome: Outcome,
}

/// Outcome of a call, as its client knows it.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The answer.
    Ok(Reply),
    /// A final refusal: the call had no effect and never will.
    Refused(Refusal),
    /// No answer, or an error after which the call may still take effect.
    Unknown,
}

impl Outcome {
    /// Classifies a refusal as final or unknown.
    pub const fn from_refusal(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoSpace
            | Refusal::NoRoomForAnswer
            | Refusal::NoLeader
            | Refusal::NotLeader
            | Refusal::LeaderChanged
            | Refusal::Stopped
            | Refusal::Timeout
            | Refusal::TimeoutDueToLeaderFail
            | Refusal::TimeoutDueToConnectionLost
            | Refusal::TimeoutWaitAppliedIndex => Self::Unknown,
            _ => Self::Refused(refusal),
        }
    }
}

/// A committed entry that concerns keys or leases.
#[derive(Clone, Debug, PartialEq)]
pub struct Logged {
    /// Index in the log.
    pub index: u64,
    /// The operation that proposed it, if a client did.
    pub operation: Option<u64>,
    /// The request.
    pub call: Call,
}

/// All changes of one revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// The revision.
    pub revision: i64,
    /// Its events, in order.
    pub events: Vec<Event>,
}

/// An event of a watch stream.
#[derive(Clone, Debug, PartialEq)]
pub struct Watched {
    /// Time at which the client sent or received it.
    pub at: u64,
    /// The stream, unique in the history.
    pub stream: u64,
    /// The event.
    pub what: Traffic,
}

/// A message of a watch stream, or its end.
#[derive(Clone, Debug, PartialEq)]
pub enum Traffic {
    /// From the client.
    Request(pb::WatchRequest),
    /// To the client.
    Response(pb::WatchResponse),
    /// The stream ended.
    Ended,
}

/// The ground truth: what was committed.
#[derive(Clone, Debug, PartialEq)]
pub enum Truth {
    /// Every committed entry, in order.
    Log(Vec<Logged>),
    /// Every revision's changes, in order.
    Changes(Vec<Changes>),
}

/// A whole history.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    /// Operations, in any order.
    pub operations: Vec<Operation>,
    /// Traffic of watch streams, in order of time.
    pub watched: Vec<Watched>,
    /// The committed calls or changes.
    pub truth: Truth,
}

impl History {
    /// Prepares a history whose log is incomplete, because the run ended early. Answers about
    /// leases that came after the last logged call become `Unknown`: they may depend on entries
    /// that are not in the log yet.
    pub(crate) fn forget_last_lease_answers(&mut self) {
        let Truth::Log(log) = &self.truth else { return };
        let last = log.iter().rev().find_map(|entry| entry.operation);
        let last = self.operations.iter().find(|operation| Some(operation.id) == last);
        let last_called = last.map_or(0, |operation| operation.called);
        for Operation { call, outcome, returned, .. } in &mut self.operations {
            if matches!(call, Call::LeaseKeepAlive(_) | Call::LeaseTimeToLive(_))
                && *returned >= Some(last_called)
            {
                *outcome = Outcome::Unknown;
            }
        }
    }
}

impl Default for History {
    fn default() -> Self {
        Self { operations: Vec::new(), watched: Vec::new(), truth: Truth::Changes(Vec::new()) }
    }
}
