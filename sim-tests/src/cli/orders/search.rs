//! A search of all runs that deviate from the default ("prompt") order at most a given number of
//! times. The model defines which actions are prompt, and which are deviations, such as delays.
//!
//! ```text
//!   no deviation     o--o--o--o--o--o--o     a model may offer several prompt actions
//!                       \     \     /
//!   one deviation        o--o  o---o         a run ends where it meets a known state
//!                         \  \
//!   two deviations         o  o--o--o
//! ```
//!
//! A layer has the states that need the same number of deviations. Each layer is complete before
//! the next one begins. So every state is visited once, and the first failure has the fewest
//! deviations. Prompt actions alone must lead to the end of a run.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::iter::successors;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use quorate_sim_tests::failure::Found;

use crate::cli::each_minute::EachMinute;

/// A run with more steps than this counts as endless.
const STEPS_MAX: usize = 1_000;
/// The number of new states between two checks whether a progress line is due.
const PROGRESS_STATES: usize = 1 << 16;

/// A broken invariant.
#[derive(Debug)]
pub(super) struct Violation {
    pub(super) found: Found,
    pub(super) text: String,
}

impl From<String> for Violation {
    fn from(text: String) -> Self {
        Self { found: Found::Wrong, text }
    }
}

/// Fails with that text unless an invariant holds.
pub(super) fn require(holds: bool, text: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(text().into()) }
}

/// Runs `work`, and turns a panic into a violation.
pub(super) fn catch_panic(work: impl FnOnce() -> Result<(), Violation>) -> Result<(), Violation> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        Err(Violation { found: Found::Crash, text: format!("panic: {text}") })
    })
}

/// Returns a hash that is the same in every run of the program.
pub(super) fn fingerprint(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// State machines and their surroundings. The search begins with the default state.
pub(super) trait Model {
    type State: Clone + Default + Hash;
    type Action: Copy;

    /// The actions that count as no deviation; none at the end of a run.
    fn prompt_actions(&self, state: &Self::State) -> Vec<Self::Action>;
    /// The actions that count as one deviation.
    fn deviations(&self, state: &Self::State) -> Vec<Self::Action>;
    /// Takes an action, and checks the invariants.
    fn apply(&mut self, state: &mut Self::State, action: Self::Action) -> Result<(), Violation>;
    /// Checks the end of a run. Returns whether the run had all that the search is meant to cover.
    fn finish(&self, state: &Self::State) -> Result<bool, Violation>;
    /// An action in plain words.
    fn describe(&self, state: &Self::State, action: Self::Action) -> String;
    /// The number of distinct steps that real state machines have taken.
    fn steps(&self) -> usize;
}

/// The size of a search.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) states: usize,
    pub(super) transitions: usize,
    pub(super) ends: usize,
    /// The ends for which [`Model::finish`] returned true.
    pub(super) covering_ends: usize,
}

/// A violation, and one line for each step of its run.
pub(super) struct Failure {
    pub(super) violation: Violation,
    pub(super) trace: Vec<String>,
}

/// The last step of a run.
struct Step<A> {
    before: Path<A>,
    action: A,
    is_deviation: bool,
    /// The fingerprint of the state before the action.
    from: u64,
    /// The position of this step in its run, from 1.
    number: usize,
}

type Path<A> = Option<Rc<Step<A>>>;

fn backwards<A>(path: &Path<A>) -> impl Iterator<Item = &Step<A>> {
    successors(path.as_deref(), |step| step.before.as_deref())
}

/// A state, and the first run that reached it.
struct ReachedState<M: Model> {
    state: M::State,
    fingerprint: u64,
    path: Path<M::Action>,
}

struct Search<'a, M: Model> {
    model: &'a mut M,
    counts: Counts,
    seen: HashSet<u64>,
    /// The states of the current layer, from which the next one deviates. The last layer is not
    /// kept.
    layer: Vec<ReachedState<M>>,
    deviations_left: u8,
    progress: EachMinute,
}

/// Visits every state within the bound, or stops at the first failure.
pub(super) fn search<M: Model>(model: &mut M, deviations: u8) -> (Counts, Option<Failure>) {
    let (counts, seen, layer) = Default::default();
    let progress = EachMinute::start();
    let mut search = Search { model, counts, seen, layer, deviations_left: deviations, progress };
    let failure = search.run().err();
    (search.counts, failure)
}

impl<M: Model> Search<'_, M> {
    fn run(&mut self) -> Result<(), Failure> {
        self.visit_prompt_runs(M::State::default(), None)?;
        while self.deviations_left > 0 {
            self.deviations_left -= 1;
            for visit in std::mem::take(&mut self.layer) {
                for action in self.model.deviations(&visit.state) {
                    let (state, path) = self.take(&visit, action, true)?;
                    self.visit_prompt_runs(state, path)?;
                }
            }
        }
        Ok(())
    }

    /// Visits all new states to which prompt actions lead from this one.
    fn visit_prompt_runs(&mut self, state: M::State, path: Path<M::Action>) -> Result<(), Failure> {
        let mut open = vec![(state, path)];
        while let Some((state, path)) = open.pop() {
            let visit = ReachedState { fingerprint: fingerprint(&state), state, path };
            let is_new = self.seen.insert(visit.fingerprint);
            let prompt = || backwards(&visit.path).take_while(|step| !step.is_deviation);
            let is_cycle = !is_new && prompt().any(|step| step.from == visit.fingerprint);
            if is_cycle || visit.path.as_ref().is_some_and(|step| step.number > STEPS_MAX) {
                let violation =
                    Violation { found: Found::Stuck, text: "the run never ends".into() };
                return Err(self.explain(violation, &visit.path));
            }
            if !is_new {
                continue;
            }
            self.count_state();
            let actions = self.model.prompt_actions(&visit.state);
            if actions.is_empty() {
                let end = self.model.finish(&visit.state);
                let is_covering = end.map_err(|violation| self.explain(violation, &visit.path))?;
                self.counts.ends += 1;
                self.counts.covering_ends += usize::from(is_covering);
            }
            for action in actions.into_iter().rev() {
                open.push(self.take(&visit, action, false)?);
            }
            if self.deviations_left > 0 {
                self.layer.push(visit);
            }
        }
        Ok(())
    }

    fn count_state(&mut self) {
        self.counts.states += 1;
        if self.counts.states.is_multiple_of(PROGRESS_STATES) {
            self.progress.say(|| format!("{} states", self.counts.states));
        }
    }

    fn take(
        &mut self,
        visit: &ReachedState<M>,
        action: M::Action,
        is_deviation: bool,
    ) -> Result<(M::State, Path<M::Action>), Failure> {
        self.counts.transitions += 1;
        let mut state = visit.state.clone();
        let before = visit.path.clone();
        let from = visit.fingerprint;
        let number = before.as_ref().map_or(1, |step| step.number + 1);
        let path = Some(Rc::new(Step { before, action, is_deviation, from, number }));
        match self.apply(&mut state, action) {
            Ok(()) => Ok((state, path)),
            Err(violation) => Err(self.explain(violation, &path)),
        }
    }

    fn apply(&mut self, state: &mut M::State, action: M::Action) -> Result<(), Violation> {
        catch_panic(|| self.model.apply(state, action))
    }

    /// Takes the steps of a run again, to describe each one in its state.
    fn explain(&mut self, violation: Violation, path: &Path<M::Action>) -> Failure {
        let steps: Vec<_> = backwards(path).collect();
        let mut state = M::State::default();
        let mut trace = Vec::new();
        for step in steps.into_iter().rev() {
            let sign = if step.is_deviation { '*' } else { ' ' };
            let text = self.model.describe(&state, step.action);
            trace.push(format!("{:>4} {sign} {text}", step.number));
            // Only the last step can fail, and its violation is known.
            let _ = self.apply(&mut state, step.action);
        }
        Failure { violation, trace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts up to 4 by ones. A deviation adds 10, and `trap` leads back to itself or fails.
    struct Counter {
        trap: u32,
        is_endless: bool,
    }

    impl Model for Counter {
        type State = u32;
        type Action = u32;

        fn prompt_actions(&self, state: &u32) -> Vec<u32> {
            Vec::from_iter((state % 10 < 4).then_some(u32::from(*state != self.trap)))
        }

        fn deviations(&self, _: &u32) -> Vec<u32> {
            vec![10]
        }

        fn apply(&mut self, state: &mut u32, action: u32) -> Result<(), Violation> {
            *state += action;
            require(self.is_endless || *state != self.trap, || "trapped".into())
        }

        fn finish(&self, state: &u32) -> Result<bool, Violation> {
            Ok(*state > 10)
        }

        fn describe(&self, state: &u32, action: u32) -> String {
            format!("{state}+{action}")
        }

        fn steps(&self) -> usize {
            0
        }
    }

    #[test]
    fn each_state_within_the_bound_is_visited_once() {
        let (counts, failure) = search(&mut Counter { trap: 31, is_endless: false }, 2);
        assert_eq!((counts.states, counts.ends, counts.covering_ends), (15, 3, 2));
        assert!(failure.is_none());
    }

    #[test]
    fn failure_has_the_fewest_deviations() {
        let (_, failure) = search(&mut Counter { trap: 11, is_endless: false }, 3);
        assert_eq!(failure.unwrap().trace, ["   1 * 0+10", "   2   10+1"]);
    }

    #[test]
    fn cycle_of_prompt_actions_is_a_liveness_failure() {
        let (_, failure) = search(&mut Counter { trap: 11, is_endless: true }, 1);
        assert_eq!(failure.unwrap().violation.found, Found::Stuck);
    }
}
