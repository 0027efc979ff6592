//! The state of one call in the [`Limiter`](super::Limiter). The server keeps this *ticket* with
//! the call. A *meter* tracks the use of one limit, and a *turn* is a position in a meter's queue.

use alloc::string::String;
use alloc::vec::Vec;

use super::meter::Reservation;
use super::queue::QueuePosition;
use super::{Client, Demand, Kind};
use crate::error::Refusal;
use crate::ids::LeaseId;
use crate::time::{Duration, Time};

/// The longest time that a rate may delay a call without a deadline.
const WAIT_WITHOUT_DEADLINE: Duration = Duration::from_secs(5);
/// The longest time that a rate may delay a call, however late its deadline is.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A quarter of a call's timeout is reserved for serving it, but at most this long.
const SERVING_MAX: Duration = Duration::from_secs(1);
/// The longest delay of a watch that resumes. It is short because all other watches of the stream
/// wait behind that one.
const WAIT_OF_RESUMED_WATCH: Duration = Duration::from_millis(100);
/// Estimates of the memory of a waiting call besides its message, and of each key in it.
const CALL_BYTES: usize = 8 << 10;
const KEY_ACCESS_BYTES: usize = 512;

/// A call from its arrival to its end, or a watch as long as it is open.
#[derive(Debug)]
#[must_use = "it holds a part of its limits until it is finished"]
pub struct Ticket {
    /// Gives the order of arrival; 0 before the first decision.
    pub(super) number: u64,
    pub(super) client: Client,
    pub(super) kind: Kind,
    pub(super) waits_until: Time,
    /// The memory that it holds while it waits.
    pub(super) bytes: usize,
    /// The meter in whose queue it waits.
    pub(super) waits_at: Option<u64>,
    /// Its turn at each meter for which it has waited.
    pub(super) turns: Vec<(u64, QueuePosition)>,
    /// The call's share of each meter, once the call is admitted.
    pub(super) shares: Vec<Reservation>,
}

impl Ticket {
    /// Makes the ticket of a call that arrives now. Its client will wait for `timeout`.
    pub fn new(
        now: Time,
        client: Client,
        demand: &Demand,
        timeout: Option<Duration>,
        message_bytes: usize,
    ) -> Self {
        let wait_max = match timeout {
            _ if demand.kind == Kind::ResumedWatch => WAIT_OF_RESUMED_WATCH,
            Some(timeout) => WAIT_MAX.min(timeout - SERVING_MAX.min(timeout / 4)),
            None => WAIT_WITHOUT_DEADLINE,
        };
        Self {
            number: 0,
            client,
            kind: demand.kind,
            waits_until: now + wait_max,
            bytes: message_bytes + CALL_BYTES + KEY_ACCESS_BYTES * demand.key_accesses.len(),
            waits_at: None,
            turns: Vec::new(),
            shares: Vec::new(),
        }
    }

    /// Whether a rate has delayed it.
    pub const fn has_waited(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn turn_at(&self, meter: u64) -> Option<QueuePosition> {
        self.turns.iter().find(|(at, _)| *at == meter).map(|(_, turn)| *turn)
    }
}

/// The decision of the limits on one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The call is served.
    Admit {
        /// The error of a limit that only reports, and would have delayed or refused it.
        reported: Option<String>,
    },
    /// The call exceeds a rate. The server asks again after a pause.
    Wait {
        /// The limit's name.
        limit: String,
        /// The pause.
        pause: Duration,
    },
    /// The call is refused, and has no effect.
    Refuse(Refused),
}

/// A call that a limit refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The limit's name.
    pub limit: String,
    /// The error for the client.
    pub text: String,
    /// How long the error is held back.
    pub delay: Duration,
}

/// How a call or a watch has ended.
#[derive(Clone, Copy, Debug)]
pub enum Ending<'a> {
    /// It was answered. A transaction has [followed](Demand::follow) its response.
    Done(&'a Demand),
    /// It has got this lease.
    Granted(LeaseId),
    /// It has failed without an effect.
    Failed,
    /// It may have had all the effects that it asked for.
    Unknown,
}

impl Ending<'_> {
    /// The ending of a call that gets this error.
    pub const fn of(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoRoomForAnswer
            | Refusal::LeaderChanged
            | Refusal::Stopped
            | Refusal::Timeout
            | Refusal::TimeoutDueToLeaderFail
            | Refusal::TimeoutDueToConnectionLost
            | Refusal::TimeoutWaitAppliedIndex => Self::Unknown,
            _ => Self::Failed,
        }
    }
}
