//! Linearizability, checked in one pass over the revisions (oracle 1).
//!
//! Every response contains the store's revision, and every mutation creates exactly one, so a
//! history is already ordered and no search is needed.
//!
//! ```text
//!   truth   step 0: put a     step 1: put b          step 2: compact 2
//!   state  0 ------------- 1 --------------- 2 ----------------------- 3
//!   revision 1             2                 3                         3
//!   coordinate  0     1     2       3        4           5             6
//! ```
//!
//! 1. Steps: every committed call, in order, from the log or rebuilt from the changes.
//! 2. Replay: the model executes each step and each read at its revision, and every field of every
//!    reply must match.
//! 3. Real time: an operation has a coordinate (a step) or a range of them (a read at one
//!    revision). If one returned before another was called, it must come first. One pass in order
//!    of time finds any violation.
//! 4. Refusals have no revision, and answers about leases have none of their own: each must match
//!    the model in some state between the operations that returned before its call and those called
//!    after its return.
//!
//! Serializable reads may be stale, but never from the future, and always from one revision.
//!
//! Cost: O(n log n) in operations for sorting, everything else is linear.
//!
//! Not included: remaining times and alarms, which depend on time or members, not on keys.

use std::collections::BTreeMap;

use quorate_io_sim::world::observe::Violation;

use super::wrong;
use crate::history::{Call, History, Operation, Outcome, Truth};
use crate::model::{Model, Settings, check as check_shape};

mod agree;
mod rebuild;
mod refused;
mod replay;
mod times;

pub use agree::difference;

const NAME: &str = "linear";

/// One committed call.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// The request.
    call: Call,
    /// The operation that requested it; `None` if a member did so itself.
    operation: Option<usize>,
}

/// Checks a history of a cluster with these settings.
pub fn check(history: &History, settings: Settings) -> Result<(), Violation> {
    check_from(history, &Model::new(settings))
}

/// Checks a history that begins in this state. One without a log must begin with an empty store.
pub(crate) fn check_from(history: &History, start: &Model) -> Result<(), Violation> {
    let (operations, settings) = (&history.operations, start.settings());
    for operation in operations {
        check_alone(operation, settings).map_err(|what| wrong(NAME, what))?;
    }
    let steps = match &history.truth {
        Truth::Log(_) => from_log(history),
        Truth::Changes(changes) => rebuild::rebuild(operations, changes, settings),
    };
    let steps = steps.map_err(|what| wrong(NAME, what))?;
    let places = replay::replay(operations, &steps, start).map_err(|what| wrong(NAME, what))?;
    let windows = times::check(operations, &places).map_err(|what| wrong(NAME, what))?;
    refused::check(history, &steps, &windows, start).map_err(|what| wrong(NAME, what))
}

/// Checks an operation independently of all others.
fn check_alone(operation: &Operation, settings: Settings) -> Result<(), String> {
    if let Some(returned) = operation.returned.filter(|at| *at < operation.called) {
        let called = operation.called;
        return Err(format!(
            "{} returned at {returned}, before its call at {called}",
            name(operation)
        ));
    }
    let shape = check_shape(&operation.call, settings.txn_ops_max);
    match (&operation.outcome, shape) {
        (Outcome::Ok(reply), Ok(())) if !agree::is_reply_to(&operation.call, reply) => {
            Err(format!("{} was answered like another method", name(operation)))
        }
        (Outcome::Ok(_), Err(refusal)) => {
            Err(format!("{} was answered, must be refused: {}", name(operation), refusal.name()))
        }
        _ => Ok(()),
    }
}

/// Converts the log's entries to steps.
fn from_log(history: &History) -> Result<Vec<Step>, String> {
    let Truth::Log(log) = &history.truth else { return Ok(Vec::new()) };
    let places = history.operations.iter().enumerate().map(|(place, it)| (it.id, place));
    let places: BTreeMap<u64, usize> = places.collect();
    let mut indexes: BTreeMap<usize, u64> = BTreeMap::new();
    let mut steps = Vec::with_capacity(log.len());
    for entry in log {
        let operation = entry.operation.and_then(|id| places.get(&id).copied());
        if let Some(place) = operation
            && let Some(first) = indexes.insert(place, entry.index)
        {
            let operation = name(&history.operations[place]);
            let second = entry.index;
            return Err(format!("{operation} is in the log twice, at {first} and {second}"));
        }
        let by_itself = matches!(entry.call, Call::LeaseRevoke(_) | Call::Compact(_));
        if operation.is_none() && !by_itself {
            let method = entry.call.name();
            return Err(format!("entry {} is a {method} that no client sent", entry.index));
        }
        steps.push(Step { call: entry.call.clone(), operation });
    }
    Ok(steps)
}

/// Describes an operation for an error message.
pub(super) fn name(operation: &Operation) -> String {
    let Operation { id, client, member, call, .. } = operation;
    format!("operation {id} ({} by client {client} on member {member:x})", call.name())
}

/// Whether an answered call must be in the log.
const fn needs_step(call: &Call) -> bool {
    matches!(
        call,
        Call::Put(_)
            | Call::DeleteRange(_)
            | Call::Txn(_)
            | Call::Compact(_)
            | Call::LeaseGrant(_)
            | Call::LeaseRevoke(_)
    )
}

#[cfg(test)]
mod tests;
