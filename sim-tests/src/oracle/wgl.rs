//! Checks tiny histories by search (Wing and Gong's algorithm, with Lowe's cache).
//!
//! It ignores revisions: it tries every order that real time allows and compares all replies with
//! the model. The search is exponential, so it suits only a dozen operations. It exists to test the
//! checker in [`linear`](super::linear).

use std::collections::BTreeSet;

use crate::history::{Operation, Outcome};
use crate::model::{Compaction, Model};

use super::linear::difference;

/// Whether some order explains all replies. Accepts at most 64 operations.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    assert!(operations.len() <= 64, "a set of operations is one word");
    let mut search = Search { operations, dead_ends: BTreeSet::new() };
    search.find_order(0, &Model::default())
}

struct Search<'a> {
    operations: &'a [Operation],
    /// Sets of executed operations, with the state they led to, from which no order was found.
    dead_ends: BTreeSet<(u64, String)>,
}

impl Search<'_> {
    /// Whether the remaining operations have a valid order. `done` has a bit for each executed one.
    fn find_order(&mut self, done: u64, model: &Model) -> bool {
        let is_pending = |place: usize| done & (1 << place) == 0;
        let places = 0..self.operations.len();
        let has_outcome = |place: usize| self.operations[place].outcome != Outcome::Unknown;
        if !places.clone().any(|place| is_pending(place) && has_outcome(place)) {
            return true;
        }
        if !self.dead_ends.insert((done, format!("{model:?}"))) {
            return false;
        }
        let returned = |place: usize| match self.operations[place].outcome {
            Outcome::Unknown => u64::MAX,
            _ => self.operations[place].returned.unwrap_or(u64::MAX),
        };
        let earliest_return = places.clone().filter(|place| is_pending(*place)).map(returned).min();
        for place in places {
            if !is_pending(place) || Some(self.operations[place].called) > earliest_return {
                continue;
            }
            if let Some(next) = step(&self.operations[place], model)
                && self.find_order(done | 1 << place, &next)
            {
                return true;
            }
        }
        false
    }
}

/// The state after an operation, if its outcome matches the model.
fn step(operation: &Operation, model: &Model) -> Option<Model> {
    let verdict = model.evaluate(&operation.call, Compaction::Checked);
    let fits = match (&operation.outcome, &verdict.reply) {
        (Outcome::Unknown, _) => true,
        (Outcome::Ok(actual), Ok(expected)) => {
            difference(&operation.call, expected, actual).is_none()
        }
        (Outcome::Refused(actual), Err(expected)) => actual == expected,
        _ => false,
    };
    fits.then(|| {
        let mut next = model.clone();
        next.commit(verdict.effect);
        next
    })
}
