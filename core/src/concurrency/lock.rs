//! etcd's `Lock` and `Unlock` calls. Each is a *procedure*: a state machine that returns a `Step`,
//! such as a request to make, and is given its `Answer`.

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::contender::{Contender, Ownership, Purpose};
use super::once::{Once, StartedProcedure};
use super::{Answer, Failure, Procedure, Step};
use crate::input::Request;
use crate::output::Response;

/// Waits until the lock is held; at once if its lease holds it already.
#[derive(Debug)]
pub struct Lock<E>(Contender<E>);

type Outcome<E> = Result<LockResponse, Failure<E>>;

impl<E> Lock<E> {
    /// Creates the procedure and its first step.
    pub fn begin(request: LockRequest) -> (Self, Step<Outcome<E>>) {
        let (contender, step) =
            Contender::begin(Purpose::Lock, &request.name, Bytes::new(), request.lease);
        (Self(contender), step.map(locked))
    }
}

impl<E> Procedure<E> for Lock<E> {
    type Yield = Outcome<E>;

    fn handle(&mut self, answer: Answer<E>) -> Step<Outcome<E>> {
        self.0.handle(answer).map(locked)
    }
}

fn locked<E>(ownership: Result<Ownership, Failure<E>>) -> Outcome<E> {
    ownership.map(|ownership| LockResponse { header: ownership.reached, key: ownership.key })
}

/// Deletes a lock's key, whichever client holds it and whether it exists or not.
pub fn unlock<E>(request: UnlockRequest) -> StartedProcedure<UnlockResponse, E> {
    let delete = pb::DeleteRangeRequest { key: request.key, ..pb::DeleteRangeRequest::default() };
    let unlocked = |answer| match answer {
        Answer::Response(Response::DeleteRange(deleted)) => {
            Ok(UnlockResponse { header: deleted.header })
        }
        _ => Err(Failure::Misanswered),
    };
    (Once::new(unlocked), Step::Request(Request::DeleteRange(delete)))
}
