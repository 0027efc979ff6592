//! Executes every step (a committed call) and every read on the model, and notes the position of
//! each operation in the order of the history.

use std::collections::BTreeMap;

use quorate_core::error::Refusal;

use super::{Earliest, NAME, Step, agree, name, needs_step};
use crate::history::{Call, Operation, Outcome, Reply};
use crate::model::{Aside, Compaction, Model, Verdict, key_written_twice};

/// The range of coordinates at which an operation may have happened. State N has the coordinate 2N,
/// and the step after it has 2N + 1.
///
/// A physical compaction takes effect early and is answered later. Its `first` is the coordinate of
/// the answer, and its `last` that of the effect. So a later operation may not come before the
/// answer, and an earlier one may not come after the effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) first: usize,
    pub(super) last: usize,
}

/// Result of the replay.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// Position of each operation, in the history's order; `None` if it has none or it is unknown.
    pub(super) operations: Vec<Option<Stretch>>,
    /// Coordinate and revision of each compaction.
    pub(super) compactions: Vec<(usize, i64)>,
}

/// Replays all steps and reads.
pub(super) fn replay(
    operations: &[Operation],
    steps: &[Step],
    start: &Model,
    earliest: &mut Earliest,
) -> Places {
    let mut replay = Replay::new(operations, steps, start, earliest);
    for (place, step) in steps.iter().enumerate() {
        replay.apply_step(place, step);
    }
    replay.check_reads(2 * steps.len());
    let Replay { model, places, reads, late, .. } = replay;
    for place in reads.into_iter().chain(late.into_values().flatten()) {
        let operation = &operations[place];
        let revision = revision_of(operation);
        let newest = model.revision();
        let what =
            || format!("{} saw revision {revision}; the newest is {newest}", name(operation));
        earliest.note_operation(operation, NAME, what);
    }
    places
}

struct Replay<'a> {
    operations: &'a [Operation],
    model: Model,
    places: Places,
    /// Answered operations without a step, sorted by descending revision.
    reads: Vec<usize>,
    /// Coordinate of the first state at the model's revision.
    since: usize,
    /// Compactions that were answered with a later revision.
    late: BTreeMap<i64, Vec<usize>>,
    earliest: &'a mut Earliest,
}

impl<'a> Replay<'a> {
    fn new(
        operations: &'a [Operation],
        steps: &[Step],
        start: &Model,
        earliest: &'a mut Earliest,
    ) -> Self {
        let mut has_step = vec![false; operations.len()];
        for place in steps.iter().filter_map(|step| step.operation) {
            has_step[place] = true;
        }
        let mut reads = Vec::new();
        for (place, operation) in operations.iter().enumerate() {
            if has_step[place] || !matches!(operation.outcome, Outcome::Ok(_)) {
                continue;
            }
            if operation.call.is_read() {
                reads.push(place);
            } else if needs_step(&operation.call) {
                let what = || format!("{} was acknowledged but never took effect", name(operation));
                earliest.note_operation(operation, NAME, what);
            }
        }
        reads.sort_by_key(|place| std::cmp::Reverse(revision_of(&operations[*place])));
        let places = Places { operations: vec![None; operations.len()], compactions: Vec::new() };
        let model = start.clone();
        Self { operations, model, places, reads, since: 0, late: BTreeMap::new(), earliest }
    }

    fn apply_step(&mut self, place: usize, step: &Step) {
        let coordinate = 2 * place + 1;
        let verdict = self.model.evaluate(&step.call, Compaction::Checked);
        if let Some(operation) = step.operation {
            if !self.is_answered_later(operation, &verdict)
                && let Err(what) = compare(&self.operations[operation], &step.call, &verdict)
            {
                self.earliest.note_operation(&self.operations[operation], NAME, || what);
            }
            self.places.operations[operation] =
                Some(Stretch { first: coordinate, last: coordinate });
        }
        if let Some(Aside::Compact(revision)) = verdict.effect.aside {
            self.places.compactions.push((coordinate, revision));
        }
        if !verdict.effect.events.is_empty() {
            self.check_reads(coordinate - 1);
            self.since = coordinate + 1;
        }
        self.model.commit(verdict.effect);
        for operation in self.late.remove(&self.model.revision()).unwrap_or_default() {
            self.places.operations[operation] =
                self.places.operations[operation].map(|it| Stretch { first: self.since, ..it });
        }
    }

    /// A physical compaction is answered when its rows are deleted, with the revision at that time.
    fn is_answered_later(&mut self, operation: usize, verdict: &Verdict) -> bool {
        let Operation { call: Call::Compact(compact), outcome: Outcome::Ok(actual), .. } =
            &self.operations[operation]
        else {
            return false;
        };
        let is_later = compact.physical
            && verdict.reply.as_ref().is_ok_and(|reply| reply.revision() < actual.revision());
        if is_later {
            self.late.entry(actual.revision()).or_default().push(operation);
        }
        is_later
    }

    /// Checks the reads at the model's revision. `last` is the coordinate of its last state.
    fn check_reads(&mut self, last: usize) {
        while let Some(place) = self.reads.last().copied() {
            let operation = &self.operations[place];
            let revision = revision_of(operation);
            if revision > self.model.revision() {
                break;
            }
            self.reads.pop();
            let checked = if revision < self.model.revision() {
                Err(format!("{} saw revision {revision}, which never existed", name(operation)))
            } else {
                let verdict = self.model.evaluate(&operation.call, Compaction::Ignored);
                compare(operation, &operation.call, &verdict)
            };
            match checked {
                Ok(()) => self.places.operations[place] = Some(Stretch { first: self.since, last }),
                Err(what) => self.earliest.note_operation(operation, NAME, || what),
            }
        }
    }
}

fn revision_of(operation: &Operation) -> i64 {
    match &operation.outcome {
        Outcome::Ok(reply) => reply.revision(),
        _ => 0,
    }
}

/// Compares an outcome with the model's.
fn compare(operation: &Operation, call: &Call, verdict: &Verdict) -> Result<(), String> {
    let says = |what: String| Err(format!("{}: {what}", name(operation)));
    match (&operation.outcome, &verdict.reply) {
        (Outcome::Unknown, _) => Ok(()),
        (Outcome::Ok(actual), Ok(expected)) => {
            match agree::difference(&operation.call, expected, actual) {
                Some(difference) => says(difference),
                None => compare_chosen_id(call, actual).or_else(says),
            }
        }
        (Outcome::Ok(_), Err(refusal)) => {
            says(format!("answered, should be refused: {}", explained(*refusal, call)))
        }
        (Outcome::Refused(actual), Err(expected)) if actual == expected => Ok(()),
        (Outcome::Refused(actual), expected) => {
            let expected = match expected {
                Ok(_) => "served".to_owned(),
                Err(refusal) => explained(*refusal, call),
            };
            says(format!("refused as {}, should be {expected}", Refusal::name(*actual)))
        }
    }
}

/// Names a refusal, with the key that causes it: a transaction can have hundreds.
fn explained(refusal: Refusal, call: &Call) -> String {
    let key = match call {
        Call::Txn(txn) if refusal == Refusal::DuplicateKey => key_written_twice(txn),
        _ => None,
    };
    let reason = key.map(|key| format!(", because it writes {} twice", key.escape_ascii()));
    format!("{}{}", refusal.name(), reason.unwrap_or_default())
}

/// An ID chosen by the server must be the one in the log.
fn compare_chosen_id(call: &Call, actual: &Reply) -> Result<(), String> {
    match (call, actual) {
        (Call::LeaseGrant(grant), Reply::LeaseGrant(reply))
            if grant.id != 0 && grant.id != reply.id =>
        {
            Err(format!("granted lease {}, but the log grants lease {}", reply.id, grant.id))
        }
        _ => Ok(()),
    }
}
