//! Calls of the lock and election services that need only one request or read, such as `Unlock`.

use core::fmt;

use super::{Answer, Failure, Procedure, Step};

/// One step, and the function that interprets its answer.
pub struct Once<T, E> {
    parse: fn(Answer<E>) -> Result<T, Failure<E>>,
}

/// A procedure, and the step that the caller must execute for it.
pub(super) type StartedProcedure<T, E> = (Once<T, E>, Step<Result<T, Failure<E>>>);

impl<T, E> Once<T, E> {
    pub(super) fn new(parse: fn(Answer<E>) -> Result<T, Failure<E>>) -> Self {
        Self { parse }
    }
}

impl<T, E> Procedure<E> for Once<T, E> {
    type Yield = Result<T, Failure<E>>;

    fn handle(&mut self, answer: Answer<E>) -> Step<Self::Yield> {
        Step::Yield(match answer {
            Answer::Refused(why) | Answer::Unavailable(why) => Err(Failure::Refused(why)),
            Answer::ClientGone => Err(Failure::Abandoned),
            answer => (self.parse)(answer),
        })
    }
}

impl<T, E> fmt::Debug for Once<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Once").finish_non_exhaustive()
    }
}
