//! Chooses the faults of each run, from the places that the calm runs have passed.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::schedule::{Fault, Kind, Place, Step};

/// How often a run has passed each place.
pub(super) type Passages = BTreeMap<Place, u32>;

/// The passages that both runs have, and the places that only one of them has.
pub(super) fn compare(first: &Passages, second: &Passages) -> (Passages, Vec<Place>) {
    let in_both =
        |(place, count): (&Place, &u32)| Some((place.clone(), *count.min(second.get(place)?)));
    let common: Passages = first.iter().filter_map(in_both).collect();
    let others = first.keys().chain(second.keys()).filter(|place| !common.contains_key(place));
    let others = others.cloned().collect();
    (common, others)
}

/// Each fault at the first passage of each place, then at the last one. After those, each watch
/// breaks at its last event, and again while it catches up.
pub(super) fn list_singles(passages: &Passages) -> Vec<Vec<Fault>> {
    let mut first = Vec::new();
    let mut last = Vec::new();
    let mut twice = Vec::new();
    for (place, &count) in passages {
        let fault = |kind, passage| Fault { kind, place: place.clone(), passage };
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
pub(super) fn draw(passages: &Passages, seed: u64) -> Vec<Fault> {
    let places: Vec<_> = passages.iter().collect();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut faults: Vec<Fault> = Vec::new();
    for _ in 0..rng.random_range(2..=3) {
        let (place, &count) = places[rng.random_range(0..places.len())];
        let mut place = place.clone();
        let mut passage = rng.random_range(1..=count);
        // A client that is catching up is at its most fragile.
        if let Some(before) = faults.last().filter(|it| it.place.step == Step::Event)
            && rng.random_ratio(1, 3)
        {
            place = before.place.clone();
            passage = before.passage;
        }
        let kinds = place.step.kinds();
        let fault = Fault { kind: kinds[rng.random_range(0..kinds.len())], place, passage };
        // Only an event comes a second time.
        if fault.place.step == Step::Event || !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    faults
}

/// Whether `faults` has each of the `known` ones, at whatever passage. A compaction also breaks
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

    fn passages(all: &[(Step, &str, u32)]) -> Passages {
        let place = |step, pattern: &str| Place { step, pattern: pattern.to_owned() };
        all.iter().map(|&(step, pattern, count)| (place(step, pattern), count)).collect()
    }

    #[test]
    fn only_passages_of_both_calm_runs_are_planned() {
        let first =
            passages(&[(Step::Event, "a", 9), (Step::Write, "n", 1), (Step::Write, "x", 1)]);
        let second = passages(&[(Step::Event, "a", 4), (Step::Write, "n", 1)]);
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
        let all = passages(&[(Step::Event, "a", 3), (Step::Renewal, "b", 2)]);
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
