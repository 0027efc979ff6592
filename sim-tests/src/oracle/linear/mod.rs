//! Linearizability, checked in one pass over the revisions.
//!
//! Every response contains the store's revision, and every mutation creates exactly one, so a
//! history is already ordered and no search is needed.
//!
//! A step is one committed call. Coordinates number the states and the steps between them
//! alternately:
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
//! No pass stops at a wrong operation, so the violation is about the one that returned first.
//!
//! Serializable reads may be stale, but never from the future, and always from one revision.
//!
//! Cost: O(n log n) in operations for sorting, everything else is linear.
//!
//! Not included: remaining times and alarms, which depend on time or members, not on keys.

use std::collections::BTreeMap;

use quorate_core::time::Time;
use quorate_io_sim::world::observe::Violation;

use super::Earliest;
use crate::history::{Call, History, Logged, Operation, Outcome, Truth};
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
    Earliest::of(|earliest| review(history, &Model::new(settings), earliest))
}

/// Notes what is wrong in a history that begins in this state. One without a log must begin with
/// an empty store.
pub(super) fn review(history: &History, start: &Model, earliest: &mut Earliest) {
    let operations = &history.operations;
    let settings = start.settings();
    for operation in operations {
        if let Err(what) = check_alone(operation, settings) {
            earliest.note_operation(operation, NAME, || what);
        }
    }
    let steps = match &history.truth {
        Truth::Log(log) => from_log(operations, log, earliest),
        Truth::Changes(changes) => match rebuild::rebuild(operations, changes, settings) {
            Ok(steps) => steps,
            // Changes have no time.
            Err(what) => return earliest.note(Time(u64::MAX), NAME, || what),
        },
    };
    let places = replay::replay(operations, &steps, start, earliest);
    let windows = times::check(operations, places, earliest);
    refused::check(history, &steps, &windows, start, earliest);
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
fn from_log(operations: &[Operation], log: &[Logged], earliest: &mut Earliest) -> Vec<Step> {
    let places = operations.iter().enumerate().map(|(place, it)| (it.id, place));
    let places: BTreeMap<u64, usize> = places.collect();
    let mut indexes: BTreeMap<usize, u64> = BTreeMap::new();
    let mut steps = Vec::with_capacity(log.len());
    for Logged { index, operation, call } in log {
        let mut operation = operation.and_then(|id| places.get(&id).copied());
        if operation.is_none() && !matches!(call, Call::LeaseRevoke(_) | Call::Compact(_)) {
            let what = format!("entry {index} is a {} that no client sent", call.name());
            earliest.note_entry(*index, NAME, what);
        }
        if let Some(place) = operation
            && let Some(first) = indexes.insert(place, *index)
        {
            let repeated = name(&operations[place]);
            let what = format!("{repeated} is in the log twice, at {first} and {index}");
            earliest.note_entry(*index, NAME, what);
            // The response belongs to the first entry.
            operation = None;
        }
        steps.push(Step { call: call.clone(), operation });
    }
    steps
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
