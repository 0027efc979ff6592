//! Reduces the numbers in faults and calls: a pause of nine seconds may be replaced by one second.

use std::collections::BTreeMap;

use quorate_io_sim::world::Plan;
use quorate_io_sim::world::plan::{ClientCall, Fault};

use super::Shrinking;

/// Smallest number that is an amount. Smaller ones are IDs of members, or options.
const AMOUNT: u64 = 1_000;
/// Widths and depths of small transactions, and how many of each are tried.
const FORMS: [(u64, u64); 4] = [(1, 0), (2, 0), (2, 1), (4, 1)];
const DICE: u64 = 64;

impl Shrinking<'_> {
    /// Halves amounts in faults.
    pub(super) fn simplify_faults(&mut self) {
        for item in 0..self.plan.faults.len() {
            for place in 0..self.plan.faults[item].fault.fields().len() {
                while self.accept(self.with_fault(item, place)) {}
            }
        }
    }

    /// Removes options of calls and halves their numbers, for kinds that occur at most `often`
    /// times. A large number can be the reason for which many other calls are needed: a read of the
    /// hundredth revision before the newest one needs a hundred writes.
    pub(super) fn simplify_calls(&mut self, often: usize) {
        let mut counts = BTreeMap::<_, usize>::new();
        for planned_call in &self.plan.client_calls {
            *counts.entry(planned_call.client_call.word()).or_default() += 1;
        }
        for item in 0..self.plan.client_calls.len() {
            let client_call = self.plan.client_calls[item].client_call;
            // Each try copies the plan, which is dear if it is long.
            if self.runs >= self.runs_max {
                return;
            }
            if counts[client_call.word()] > often {
                continue;
            }
            for place in 0..client_call.fields().len() {
                if !self.accept(self.with_client_call(item, place, u64::MAX)) {
                    while self.accept(self.with_client_call(item, place, 2)) {}
                }
            }
        }
    }

    /// Replaces composed transactions by narrower and flatter ones. Their form follows from their
    /// dice, so a smaller one with the same effect has to be searched for.
    pub(super) fn simplify_composed(&mut self) {
        for item in 0..self.plan.client_calls.len() {
            let ClientCall::Compose { width, depth, .. } = self.plan.client_calls[item].client_call
            else {
                continue;
            };
            let is_smaller =
                |it: &(u64, u64)| it.0 <= width && it.1 <= depth && *it != (width, depth);
            let forms = FORMS.into_iter().filter(is_smaller);
            for ((width, depth), dice) in forms.flat_map(|it| (0..DICE).map(move |dice| (it, dice)))
            {
                let mut plan = self.plan.clone();
                plan.client_calls[item].client_call = ClientCall::Compose { dice, width, depth };
                if self.accept(plan) || self.runs >= self.runs_max {
                    break;
                }
            }
        }
    }

    /// The plan with one amount of one fault halved.
    fn with_fault(&self, item: usize, place: usize) -> Plan {
        let mut plan = self.plan.clone();
        let fault = &mut plan.faults[item].fault;
        let mut numbers = numbers_of(&fault.fields());
        if numbers[place] >= AMOUNT {
            numbers[place] /= 2;
        }
        *fault = Fault::read(fault.word(), &numbers).unwrap_or(*fault);
        plan
    }

    /// The plan with one number of one call divided.
    fn with_client_call(&self, item: usize, place: usize, by: u64) -> Plan {
        let mut plan = self.plan.clone();
        let client_call = &mut plan.client_calls[item].client_call;
        let mut numbers = numbers_of(&client_call.fields());
        numbers[place] /= by;
        *client_call = ClientCall::read(client_call.word(), &numbers).unwrap_or(*client_call);
        plan
    }
}

fn numbers_of(fields: &[(&str, u64)]) -> Vec<u64> {
    fields.iter().map(|(_, number)| *number).collect()
}
