//! Chooses the faults of each run.
//!
//! A *calm* run is a run of the user's test without faults. A *place* is a kind of step at a
//! pattern of keys, such as "write to /test/*/n". An *occurrence* is the nth time that a run
//! reaches a place. Faults are planned only at occurrences that both calm runs had, because a later
//! run is likely to reach those, too.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::schedule::{Fault, Kind, Place, Step};

/// How often a run has reached each place.
pub(super) type Occurrences = BTreeMap<Place, u32>;

/// The occurrences that both runs have, and the places that only one of them has.
pub(super) fn compare(first: &Occurrences, second: &Occurrences) -> (Occurrences, Vec<Place>) {
    let in_both =
        |(place, count): (&Place, &u32)| Some((place.clone(), *count.min(second.get(place)?)));
    let common: Occurrences = first.iter().filter_map(in_both).collect();
    let others = first.keys().chain(second.keys()).filter(|place| !common.contains_key(place));
    let others = others.cloned().collect();
    (common, others)
}

/// Each fault at the first occurrence of each place, then at the last one. After those, each watch
/// breaks at its last event, and again while it catches up.
pub(super) fn list_singles(occurrences: &Occurrences) -> Vec<Vec<Fault>> {
    let mut first = Vec::new();
    let mut last = Vec::new();
    let mut twice = Vec::new();
    for (place, &count) in occurrences {
        let fault = |kind, occurrence| Fault { kind, place: place.clone(), occurrence };
        for &kind in place.step.kinds() {
            first.push(vec![fault(kind, 1)]);
            last.extend((count > 1).then(|| vec![fault(kind, count)]));
        }
        if place.step == Step::Event {
            twice.push(vec![fault(Kind::Break, count); 2]);
        }
    }
    [first, last, twice].concat()
}

/// Up to three faults. There must be a place.
pub(super) fn draw(occurrences: &Occurrences, seed: u64) -> Vec<Fault> {
    let places: Vec<_> = occurrences.iter().collect();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut faults: Vec<Fault> = Vec::new();
    for _ in 0..rng.random_range(2..=3) {
        let (place, &count) = places[rng.random_range(0..places.len())];
        let mut place = place.clone();
        let mut occurrence = rng.random_range(1..=count);
        // A client that is catching up is at its most fragile.
        if let Some(before) = faults.last().filter(|it| it.place.step == Step::Event)
            && rng.random_ratio(1, 3)
        {
            place = before.place.clone();
            occurrence = before.occurrence;
        }
        let kinds = place.step.kinds();
        let fault = Fault { kind: kinds[rng.random_range(0..kinds.len())], place, occurrence };
        // A repeated fault makes sense only at an event, which a resumed watch delivers again.
        if fault.place.step == Step::Event || !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    faults
}

/// Whether `faults` has each of the `known` ones, at whatever occurrence. A compaction also breaks
/// its stream.
pub(super) fn includes(faults: &[Fault], known: &[Fault]) -> bool {
    let count = |among: &[Fault], like: &Fault| {
        let is_like = |kind| kind == like.kind || (kind, like.kind) == (Kind::Compact, Kind::Break);
        among.iter().filter(|it| is_like(it.kind) && it.place == like.place).count()
    };
    known.iter().all(|fault| count(faults, fault) >= count(known, fault))
}

#[cfg(test)]
mod tests {
    use super::super::schedule::{describe, parse};
    use super::*;

    fn occurrences(all: &[(Step, &str, u32)]) -> Occurrences {
        let place = |step, pattern: &str| Place { step, pattern: pattern.to_owned() };
        all.iter().map(|&(step, pattern, count)| (place(step, pattern), count)).collect()
    }

    #[test]
    fn only_occurrences_of_both_calm_runs_are_planned() {
        let first =
            occurrences(&[(Step::Event, "a", 9), (Step::Write, "n", 1), (Step::Write, "x", 1)]);
        let second = occurrences(&[(Step::Event, "a", 4), (Step::Write, "n", 1)]);
        let (common, others) = compare(&first, &second);
        assert_eq!(others.iter().map(Place::to_string).collect::<Vec<_>>(), ["write to x"]);
        let singles: Vec<_> = list_singles(&common).iter().map(|it| describe(it)).collect();
        let expected = [
            "compact at event 1 of watch a",
            "break at event 1 of watch a",
            "cut at event 1 of watch a",
            "lose at write 1 to n",
            "compact at event 4 of watch a",
            "break at event 4 of watch a",
            "cut at event 4 of watch a",
            "break at event 4 of watch a, and break at event 4 of watch a",
        ];
        assert_eq!(singles, expected);
    }

    #[test]
    fn seeds_repeat_and_reach_every_fault_that_can_happen() {
        let all = occurrences(&[(Step::Event, "a", 3), (Step::Renewal, "b", 2)]);
        let mut drawn = std::collections::BTreeSet::new();
        for seed in 0..200 {
            assert_eq!(draw(&all, seed), draw(&all, seed));
            drawn.extend(draw(&all, seed));
        }
        assert_eq!(drawn.len(), 3 * 3 + 2 * 3);
    }

    #[test]
    fn known_pair_is_not_included_in_a_single_fault() {
        let pair = parse("break at event 2 of watch a\nbreak at event 2 of watch a").unwrap();
        let other = parse("break at event 5 of watch a\nlose at write 1 to a").unwrap();
        assert!(includes(&other, &pair[..1]));
        assert!(!includes(&other, &pair));
    }
}
