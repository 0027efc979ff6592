//! Finds out how far each mutant gets, with few runs.
//!
//! A seed first runs without mutants, and then only with those that it hits. Mutants that have not
//! changed a run so far run together, and are halved only if that run differs. A mutant counts as
//! noticed only if it fails a run alone.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use crate::cli::each_minute::EachMinute;
use crate::cli::parallel::{lock, run_until};

/// The result of one run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Trial {
    /// The oracle that objected, and its text.
    pub(super) failure: Option<(String, String)>,
    /// The hash of all that clients, peers, disks and the bucket saw, and of the memory in use.
    pub(super) seen: u64,
    /// The mutants whose code ran.
    pub(super) reached: Vec<usize>,
    /// The mutants whose result differed from the original one.
    pub(super) hit: Vec<usize>,
}

/// How far a mutant has got, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Score {
    NotReached,
    /// Its code ran, and had the original result.
    Reached,
    /// It had another result, but every run was the same.
    Unchanged,
    /// It changed the run of this seed, and no seed failed.
    Missed(u64),
    /// With this seed, the simulator did not end or ran out of memory, and reported nothing.
    Unreported(u64),
    /// This seed failed, by this oracle.
    Noticed(u64, String),
}

/// Runs a seed with these mutants; `None` if the simulator ends without a verdict.
pub(super) type Run<'a> = dyn Fn(u64, &[usize]) -> io::Result<Option<Trial>> + Sync + 'a;

struct Scores<'a> {
    scores: Mutex<Vec<Score>>,
    run: &'a Run<'a>,
}

/// Returns the score of each mutant after these seeds, and the number of seeds that were begun.
/// A run that is interrupted ends the measure early.
pub(super) fn score_all(
    count: usize,
    seeds: u64,
    jobs: u64,
    run: &Run,
) -> io::Result<(Vec<Score>, u64)> {
    let all = Scores { scores: Mutex::new(vec![Score::NotReached; count]), run };
    let each_minute = EachMinute::start();
    let done = AtomicU64::new(0);
    let error = Mutex::new(None);
    run_until(jobs, 0..seeds, |seed| {
        let failed = all.score_seed(seed).map_err(|it| *lock(&error) = Some(it)).is_err();
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        each_minute.say(|| {
            let scores = lock(&all.scores);
            let noticed = scores.iter().filter(|it| matches!(it, Score::Noticed(..))).count();
            format!("{done} of {seeds} seeds, {noticed} of {count} mutants noticed")
        });
        failed
    });
    let error = lock(&error).take().filter(|error| error.kind() != io::ErrorKind::Interrupted);
    error.map_or_else(|| Ok((lock(&all.scores).clone(), done.into_inner())), Err)
}

impl Scores<'_> {
    fn raise(&self, mutant: usize, score: Score) {
        let present = &mut lock(&self.scores)[mutant];
        if std::mem::discriminant(present) != std::mem::discriminant(&score) && score > *present {
            *present = score;
        }
    }

    fn score_seed(&self, seed: u64) -> io::Result<()> {
        let original = (self.run)(seed, &[])?.filter(|it| it.failure.is_none());
        let original = original
            .ok_or_else(|| io::Error::other(format!("seed {seed} fails without any mutant")))?;
        original.reached.iter().for_each(|mutant| self.raise(*mutant, Score::Reached));
        let mut unchanged = Vec::new();
        for &mutant in &original.hit {
            let score = lock(&self.scores)[mutant].clone();
            match score {
                Score::Unreported(_) | Score::Noticed(..) => {}
                Score::Unchanged => unchanged.push(mutant),
                _ => self.try_together(seed, &original, &[mutant])?,
            }
        }
        self.try_together(seed, &original, &unchanged)
    }

    fn try_together(&self, seed: u64, original: &Trial, mutants: &[usize]) -> io::Result<()> {
        if mutants.is_empty() {
            return Ok(());
        }
        let score = match (self.run)(seed, mutants)? {
            None => Score::Unreported(seed),
            Some(Trial { failure: Some((oracle, _)), .. }) => Score::Noticed(seed, oracle),
            Some(Trial { seen, .. }) if seen != original.seen => Score::Missed(seed),
            Some(_) => Score::Unchanged,
        };
        if let [mutant] = mutants {
            self.raise(*mutant, score);
        } else if score != Score::Unchanged {
            let (first, second) = mutants.split_at(mutants.len() / 2);
            self.try_together(seed, original, first)?;
            self.try_together(seed, original, second)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mutant 3 changes seed 2, mutant 4 makes seed 1 endless, and mutant 5 fails seed 3. Mutants 2
    /// and 6 fail only together.
    fn run(seed: u64, on: &[usize]) -> io::Result<Option<Trial>> {
        let acts = |mutant, at| on.contains(&mutant) && seed == at;
        let fails = acts(5, 3) || (on.contains(&2) && on.contains(&6));
        Ok((!acts(4, 1)).then(|| Trial {
            failure: fails.then(|| ("raft".into(), String::new())),
            seen: u64::from(acts(3, 2)),
            reached: (1..7).collect(),
            hit: (2..7).collect(),
        }))
    }

    #[test]
    fn each_mutant_is_scored_by_what_it_does_alone() {
        use Score::{Missed, NotReached, Noticed, Reached, Unchanged, Unreported};
        let noticed = Noticed(3, "raft".into());
        assert_eq!(
            score_all(7, 5, 1, &run).unwrap().0,
            [NotReached, Reached, Unchanged, Missed(2), Unreported(1), noticed, Unchanged]
        );
    }

    #[test]
    fn interrupted_measure_keeps_its_scores() {
        let interrupted = |seed, on: &[usize]| match seed {
            3 => Err(io::ErrorKind::Interrupted.into()),
            _ => run(seed, on),
        };
        let (scores, seeds) = score_all(7, 9, 1, &interrupted).unwrap();
        assert_eq!((&scores[3], &scores[5], seeds), (&Score::Missed(2), &Score::Unchanged, 4));
    }

    #[test]
    fn a_seed_that_fails_without_mutants_ends_the_measure() {
        let error = score_all(1, 5, 1, &|_, _| Ok(None)).unwrap_err();
        assert_eq!(error.to_string(), "seed 0 fails without any mutant");
    }
}
