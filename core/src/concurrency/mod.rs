//! Locks and elections: procedures built only from ordinary client requests.
//!
//! A procedure is a state machine without clocks and sockets. It yields a [`Step`]; the *driver*,
//! which is the server code that runs the procedure, executes it and hands in the [`Answer`]; the
//! next step comes back. *Contenders*, the clients that want a lock or leadership, are queued by
//! the revision that created their keys, and each watches only the one before it:
//!
//! ```text
//!   name/a  created 5   holds           a lease ends or a key is deleted
//!   name/7  created 8   watches name/a    -> the next one is notified, reads, and holds
//!   name/c  created 9   watches name/7       (no other contender wakes up)
//!
//!   Lock { name, lease 7 }
//!     Request  txn if create(name/7) = 0 then put name/7, get oldest else get name/7, ...
//!     Read     name/ up to created 8, newest first, two    -> name/7, and name/a before it
//!     Watch    name/a from the revision read               -> Frame: deleted
//!     Read     as before                                   -> name/7 alone
//!     Yield    Ok: held, as of that read
//! ```
//!
//! Invariants
//! - A contender gets the lock only if a single read shows that its key exists and that no other
//!   key has a smaller create revision. A contender whose lease ended while it waited gets an
//!   error, never the lock.
//! - No request is sent twice. A contender that gives up deletes its key, guarded by the create
//!   revision: a later contender's key is left alone.
//! - A wrong answer ends a procedure with [`Failure::Misanswered`]; nothing handed in panics.
//! - [`Observe`] reports leaders at ever later revisions, no leader's value twice, and never ends
//!   by itself.
//!
//! The driver must wait for the answer to every request, because only the answer tells which key to
//! delete. It may hand in [`Answer::ClientGone`] instead of the answer to any other step, and
//! instead of beginning any step. There is no limit on how long [`Step::Listen`] takes.
//!
//! etcd's own recipes do less: they report success to a candidate whose lease ended while it
//! waited; they leave the key of a failed candidate in the queue, which may then lead without
//! knowing; they grant an unused lease for a resignation that names none; and they silently end an
//! observer when a read fails.
//!
//! Deliberately absent: keeping leases alive (the client does), fairness beyond the order of
//! arrival, try-lock.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3lock/lock.go`,
//! `server/etcdserver/api/v3election/election.go`, `client/v3/concurrency/`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_concurrency::*;

mod contender;
mod election;
mod lock;
mod observe;
mod once;
mod requests;

use alloc::string::String;

use quorate_proto::etcdserverpb as pb;

use crate::input::Request;
use crate::output::Response;
use crate::time::Duration;

pub use election::{Campaign, Proclaim, leader, resign};
pub use lock::{Lock, unlock};
pub use observe::Observe;
pub use once::Once;

/// A procedure under way; `E` is the driver's type of refusal.
pub trait Procedure<E> {
    /// Its result.
    type Yield;

    /// Handles the answer to the last step, and returns the next one.
    fn handle(&mut self, answer: Answer<E>) -> Step<Self::Yield>;
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Step<T> {
    /// Make this request and hand in its response.
    Request(Request),
    /// Make this linearizable read, and hand in its response.
    Read(pb::RangeRequest),
    /// Open this watch, close any earlier one, and hand in the first frame (a `WatchResponse`).
    Watch(pb::WatchCreateRequest),
    /// Hand in the next frame of that watch.
    Listen,
    /// Wait this long.
    Rest(Duration),
    /// Answer the client. A procedure with one answer has ended then.
    Yield(T),
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer<E> {
    /// The response to a request.
    Response(Response),
    /// The response to a read.
    Read(pb::RangeResponse),
    /// A frame of the watch that was opened or listened to.
    Frame(pb::WatchResponse),
    /// The watch was lost, without being cancelled.
    WatchLost,
    /// The wait is over.
    Rested,
    /// The client can take another answer; only for procedures that yield several.
    Taken,
    /// The step was refused.
    Refused(E),
    /// The step was refused temporarily, for example because there is no leader.
    Unavailable(E),
    /// The client does not wait any more.
    ClientGone,
}

/// Why a procedure failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure<E> {
    /// A step was refused.
    Refused(E),
    /// The lease of a waiting lock ended.
    SessionExpired,
    /// Another candidate leads, or none.
    NotLeader,
    /// There is no leader.
    NoLeader,
    /// The request does not name the leader's key.
    MissingLeader,
    /// The watch was cancelled for this reason.
    WatchCanceled(String),
    /// The client left; this reaches no one.
    Abandoned,
    /// An answer did not belong to the step.
    Misanswered,
}

impl<T> Step<T> {
    /// Converts the yielded value.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Step<U> {
        match self {
            Self::Request(request) => Step::Request(request),
            Self::Read(range) => Step::Read(range),
            Self::Watch(create) => Step::Watch(create),
            Self::Listen => Step::Listen,
            Self::Rest(duration) => Step::Rest(duration),
            Self::Yield(told) => Step::Yield(change(told)),
        }
    }
}
