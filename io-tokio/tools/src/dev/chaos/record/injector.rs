//! Counts the occurrences of each place, and says when a fault is due.
//!
//! Events are counted by revision, because batches and repeated deliveries vary from run to run. A
//! fault that appears twice in a schedule hits its event again at the next delivery.

use std::collections::BTreeMap;

use super::super::plan::Occurrences;
use super::super::schedule::{Fault, Place, Step};

/// Most places of one run. Further ones get no faults.
pub(super) const PLACES_MAX: usize = 1_000;

struct PendingFault {
    fault: Fault,
    /// The revision of its event, once that has happened.
    revision: Option<i64>,
}

pub(super) struct Injector {
    pending: Vec<PendingFault>,
    pub(super) occurrences: Occurrences,
    /// For each place of events, the newest revision that was counted.
    counted: BTreeMap<Place, i64>,
}

impl Injector {
    pub(super) fn new(faults: &[Fault]) -> Self {
        let pending =
            faults.iter().map(|fault| PendingFault { fault: fault.clone(), revision: None });
        Self {
            pending: pending.collect(),
            occurrences: Occurrences::new(),
            counted: BTreeMap::new(),
        }
    }

    /// Notes a step other than an event, and returns the fault that is due.
    pub(super) fn pass(&mut self, step: Step, pattern: &str) -> Option<Fault> {
        debug_assert_ne!(step, Step::Event);
        let place = Place { step, pattern: pattern.to_owned() };
        let occurrence = self.count(&place)?;
        self.take(|it| it.fault.place == place && it.fault.occurrence == occurrence)
    }

    /// Notes that a watch is about to get an event, and returns the fault that is due.
    pub(super) fn pass_event(&mut self, pattern: &str, revision: i64) -> Option<Fault> {
        let place = Place { step: Step::Event, pattern: pattern.to_owned() };
        if self.counted.get(&place).is_none_or(|newest| revision > *newest) {
            let occurrence = self.count(&place)?;
            self.counted.insert(place.clone(), revision);
            let here = self.pending.iter_mut().filter(|it| it.fault.place == place);
            for pending in here.filter(|it| it.fault.occurrence == occurrence) {
                pending.revision = Some(revision);
            }
        }
        self.take(|it| it.fault.place == place && it.revision == Some(revision))
    }

    fn count(&mut self, place: &Place) -> Option<u32> {
        if self.occurrences.len() == PLACES_MAX && !self.occurrences.contains_key(place) {
            return None;
        }
        let count = self.occurrences.entry(place.clone()).or_default();
        *count = count.saturating_add(1);
        Some(*count)
    }

    fn take(&mut self, is_due: impl Fn(&PendingFault) -> bool) -> Option<Fault> {
        let position = self.pending.iter().position(is_due)?;
        Some(self.pending.remove(position).fault)
    }
}
