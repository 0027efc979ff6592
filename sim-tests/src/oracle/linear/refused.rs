//! Checks the responses that no revision places in the order of the history: refusals, which have
//! no revision, and answers about leases, which can change without a new revision. Each must match
//! the model in some state between its call and its return.
//!
//! A step is one committed call, and state N is the model after N steps.

use std::collections::BTreeMap;

use quorate_core::error::Refusal;

use super::times::Windows;
use super::{Earliest, NAME, Step, name};
use crate::history::{Call, History, Operation, Outcome, Reply, Truth};
use crate::model::{Compaction, Model, has_too_many_ops};

/// An operation whose outcome has not matched any state so far.
struct UnexplainedOperation {
    /// Its position in the list of operations.
    place: usize,
    /// The last state that may explain it.
    last: usize,
    /// Whether changes of keys may explain it; otherwise only compactions, grants and revocations
    /// may.
    needs_keys: bool,
    /// Whether no state was checked yet.
    is_new: bool,
}

/// Replays the steps again, and compares open refusals with the model in each state.
pub(super) fn check(
    history: &History,
    steps: &[Step],
    windows: &Windows,
    start: &Model,
    earliest: &mut Earliest,
) {
    let operations = &history.operations;
    let mut waiting = waiting(operations, steps, windows, start);
    if waiting.is_empty() {
        return;
    }
    let mut model = start.clone();
    let mut open: Vec<UnexplainedOperation> = Vec::new();
    let mut changed_leases_or_compaction = true;
    for state in 0..=steps.len() {
        open.extend(waiting.remove(&state).unwrap_or_default());
        open.retain_mut(|it| {
            let needs_check =
                std::mem::take(&mut it.is_new) || it.needs_keys || changed_leases_or_compaction;
            !(needs_check && is_right(&model, &operations[it.place]))
        });
        for late in open.iter().filter(|it| it.last <= state && !is_excused(history, it)) {
            let operation = &operations[late.place];
            earliest.note_operation(operation, NAME, || describe(operation));
        }
        open.retain(|it| it.last > state);
        if let Some(step) = steps.get(state) {
            let verdict = model.evaluate(&step.call, Compaction::Checked);
            changed_leases_or_compaction = verdict.effect.aside.is_some();
            model.commit(verdict.effect);
        }
    }
}

/// Whether the model gives the same answer in this state.
fn is_right(model: &Model, operation: &Operation) -> bool {
    match &operation.outcome {
        Outcome::Refused(Refusal::TooManyOps) => {
            let ops_max = model.settings().txn_ops_max;
            matches!(&operation.call, Call::Txn(txn) if has_too_many_ops(txn, ops_max))
        }
        Outcome::Refused(refusal) => {
            model.evaluate(&operation.call, Compaction::Checked).reply == Err(*refusal)
        }
        Outcome::Ok(reply) => explains(model, &operation.call, reply),
        Outcome::Unknown => true,
    }
}

/// Whether the answer may depend on keys, not only on compactions and leases.
const fn needs_keys(operation: &Operation) -> bool {
    !matches!(
        (&operation.call, &operation.outcome),
        (Call::LeaseKeepAlive(_) | Call::LeaseLeases(_), _)
            | (Call::LeaseGrant(_) | Call::LeaseRevoke(_), _)
            | (Call::Range(_) | Call::Compact(_), Outcome::Refused(Refusal::Compacted))
    )
}

fn describe(operation: &Operation) -> String {
    let what = match &operation.outcome {
        Outcome::Refused(refusal) => format!("refused as {}", refusal.name()),
        outcome => format!("answered {outcome:?}"),
    };
    format!("{} was {what}, which was never correct", name(operation))
}

/// Whether an answer about leases matches the model's leases and keys. Another oracle checks times.
fn explains(model: &Model, call: &Call, reply: &Reply) -> bool {
    match (call, reply) {
        (Call::LeaseKeepAlive(ask), Reply::LeaseKeepAlive(answer)) => {
            ask.id == answer.id && model.has_lease(ask.id) == (answer.ttl > 0)
        }
        (Call::LeaseTimeToLive(ask), Reply::LeaseTimeToLive(answer)) => {
            let mut keys = answer.keys.clone();
            keys.sort_unstable();
            let expected = if ask.keys { model.lease_keys(ask.id) } else { Vec::new() };
            model.granted(ask.id) == answer.granted_ttl && expected == keys
        }
        (Call::LeaseLeases(_), Reply::LeaseLeases(answer)) => {
            let mut ids: Vec<i64> = answer.leases.iter().map(|lease| lease.id).collect();
            ids.sort_unstable();
            model.lease_ids().eq(ids)
        }
        _ => true,
    }
}

/// Whether answers to this call have no position in the order of revisions.
const fn is_about_leases(call: &Call) -> bool {
    matches!(call, Call::LeaseKeepAlive(_) | Call::LeaseTimeToLive(_) | Call::LeaseLeases(_))
}

/// Whether the answer may be stale: any member lists its own leases, and a renewal asks other
/// members only if the lease is missing.
fn may_be_stale(operation: &Operation) -> bool {
    match (&operation.call, &operation.outcome) {
        (Call::LeaseLeases(_), _) => true,
        (Call::LeaseKeepAlive(_), Outcome::Ok(Reply::LeaseKeepAlive(answer))) => answer.ttl > 0,
        (call, _) => call.is_serializable(),
    }
}

/// For each lease that `start` lacks, the first state that can have it. A renewal is not compared
/// with earlier states.
fn first_states_of_leases(steps: &[Step], start: &Model) -> BTreeMap<i64, usize> {
    let mut first_states = BTreeMap::new();
    for (place, step) in steps.iter().enumerate() {
        if let Call::LeaseGrant(grant) = &step.call
            && !start.has_lease(grant.id)
        {
            first_states.entry(grant.id).or_insert(place + 1);
        }
    }
    first_states
}

/// Operations without a step that must be explained, by the first state that may explain each.
fn waiting(
    operations: &[Operation],
    steps: &[Step],
    windows: &Windows,
    start: &Model,
) -> BTreeMap<usize, Vec<UnexplainedOperation>> {
    let first_states = first_states_of_leases(steps, start);
    let mut has_step = vec![false; operations.len()];
    for place in steps.iter().filter_map(|step| step.operation) {
        has_step[place] = true;
    }
    let mut waiting: BTreeMap<usize, Vec<UnexplainedOperation>> = BTreeMap::new();
    for (place, operation) in operations.iter().enumerate() {
        let is_checked = match operation.outcome {
            Outcome::Refused(refusal) => is_about_state(refusal),
            Outcome::Ok(_) => is_about_leases(&operation.call),
            Outcome::Unknown => false,
        };
        if has_step[place] || !is_checked {
            continue;
        }
        let window = windows[place];
        // Windows are in coordinates, in which state N is at 2N.
        let first = match &operation.call {
            _ if !may_be_stale(operation) => window.first.div_ceil(2),
            Call::LeaseKeepAlive(ask) => first_states.get(&ask.id).copied().unwrap_or(0),
            _ => 0,
        };
        let last = (window.last / 2).min(steps.len());
        let first = first.min(last);
        let needs_keys = needs_keys(operation);
        let open = UnexplainedOperation { place, last, needs_keys, is_new: true };
        waiting.entry(first).or_default().push(open);
    }
    waiting
}

/// Whether the model can check a refusal: by the request, or by the state of keys and leases.
const fn is_about_state(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::EmptyKey
            | Refusal::KeyNotFound
            | Refusal::ValueProvided
            | Refusal::LeaseProvided
            | Refusal::TooManyOps
            | Refusal::DuplicateKey
            | Refusal::InvalidSortOption
            | Refusal::Compacted
            | Refusal::FutureRev
            | Refusal::LeaseNotFound
            | Refusal::LeaseExist
            | Refusal::LeaseTtlTooLarge
    )
}

/// Whether an unmatched outcome is no violation, because the history has no log. Events that create
/// no revision are then not recorded, and may explain a refusal: a compaction or lease change that
/// was not answered, or the expiry of a lease.
fn is_excused(history: &History, open: &UnexplainedOperation) -> bool {
    let operation = &history.operations[open.place];
    // Such a history does not contain the times at which leases end.
    let Outcome::Refused(refusal) = operation.outcome else {
        return matches!(history.truth, Truth::Changes(_));
    };
    let is_lease = matches!(refusal, Refusal::LeaseNotFound | Refusal::LeaseExist);
    let is_traceless = |call: &Call| match call {
        Call::LeaseGrant(_) | Call::LeaseRevoke(_) => is_lease,
        Call::Compact(_) => refusal == Refusal::Compacted,
        _ => false,
    };
    let returned = operation.returned.unwrap_or(u64::MAX);
    let ended = |operation: &Operation| match &operation.call {
        Call::LeaseGrant(grant) => {
            let ttl = u64::try_from(grant.ttl).unwrap_or(0);
            operation.called.saturating_add(ttl.saturating_mul(1_000_000_000)) < returned
        }
        _ => false,
    };
    matches!(history.truth, Truth::Changes(_))
        && history.operations.iter().any(|operation| {
            operation.called < returned
                && (operation.outcome == Outcome::Unknown && is_traceless(&operation.call)
                    || (refusal == Refusal::LeaseNotFound && ended(operation)))
        })
}
