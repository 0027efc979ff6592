//! Numbers the states of a process that cannot be cloned, and remembers its transitions.
//!
//! Two states are the same if their `Debug` texts are. A state is rebuilt by the steps that first
//! led to it. So the real code runs once for each distinct step of one process, however many states
//! of the whole cluster contain that step.

use std::collections::HashMap;
use std::fmt::{Debug, Write as _};
use std::hash::Hash;
use std::iter::successors;

use xxhash_rust::xxh3::xxh3_64;

use super::search::{Violation, fingerprint};

/// Deterministic state machines, with the code that feeds them inputs and executes their outputs.
/// The default is a process that was never started.
pub(super) trait Process: Debug + Default {
    type Step: Hash;
    /// The part of a step's result that others see.
    type Effects;
    /// The part of a state by which a model chooses its actions.
    type Summary: Default;

    fn run(&mut self, step: &Self::Step) -> Result<Self::Effects, Violation>;
    /// Checks the invariants of a state, and summarizes it.
    fn check(&self) -> Result<Self::Summary, Violation>;
    /// Whether the `Debug` text shows the whole state now. If not, the state equals no other.
    fn is_comparable(&self) -> bool {
        true
    }
}

/// The number of a state; 0 for the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct StateId(u32);

struct StateRecord<P: Process> {
    /// The state and the step that first led to this state; `None` for the default.
    origin: Option<(StateId, P::Step)>,
    summary: P::Summary,
}

pub(super) struct Memo<P: Process> {
    states: Vec<StateRecord<P>>,
    /// The states, by the hash of their `Debug` text.
    by_text: HashMap<u64, StateId>,
    /// The result of each step, by the fingerprint of the state and the step.
    transitions: HashMap<u64, (StateId, P::Effects)>,
    /// The result of the last step that ran: the next one usually continues from it.
    live: Option<(StateId, P)>,
    text: String,
}

impl<P: Process> Default for Memo<P> {
    fn default() -> Self {
        let (by_text, transitions, live, text) = Default::default();
        let states = vec![StateRecord { origin: None, summary: P::Summary::default() }];
        Self { states, by_text, transitions, live, text }
    }
}

impl<P: Process> Memo<P> {
    /// The number of distinct steps that the real code has taken.
    pub(super) fn steps(&self) -> usize {
        self.transitions.len()
    }

    pub(super) fn summary(&self, id: StateId) -> &P::Summary {
        &self.states[id.0 as usize].summary
    }

    /// Builds a process in that state.
    pub(super) fn rebuild(&self, id: StateId) -> P {
        let origin = |id: StateId| self.states[id.0 as usize].origin.as_ref();
        let origins: Vec<_> = successors(origin(id), |(before, _)| origin(*before)).collect();
        let mut process = P::default();
        for (_, step) in origins.into_iter().rev() {
            process.run(step).expect("a deterministic step that has succeeded before");
        }
        process
    }

    /// Advances a state by one step.
    pub(super) fn run(
        &mut self,
        id: &mut StateId,
        step: P::Step,
    ) -> Result<&P::Effects, Violation> {
        let key = fingerprint((*id, &step));
        if !self.transitions.contains_key(&key) {
            let live = self.live.take().filter(|(live, _)| live == id);
            let mut process = live.map_or_else(|| self.rebuild(*id), |(_, process)| process);
            let effects = process.run(&step)?;
            let next = self.intern(&process, (*id, step))?;
            self.transitions.insert(key, (next, effects));
            self.live = Some((next, process));
        }
        let (next, effects) = &self.transitions[&key];
        *id = *next;
        Ok(effects)
    }

    /// Returns the ID of the process's state. A new state is checked and gets a new ID.
    fn intern(&mut self, process: &P, origin: (StateId, P::Step)) -> Result<StateId, Violation> {
        let text = process.is_comparable().then(|| {
            self.text.clear();
            write!(self.text, "{process:?}").expect("a string takes any text");
            xxh3_64(self.text.as_bytes())
        });
        if let Some(known) = text.and_then(|text| self.by_text.get(&text)) {
            return Ok(*known);
        }
        let id = StateId(u32::try_from(self.states.len()).expect("memory ends before the numbers"));
        self.states.push(StateRecord { origin: Some(origin), summary: process.check()? });
        self.by_text.extend(text.map(|text| (text, id)));
        Ok(id)
    }
}
