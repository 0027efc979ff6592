//! Varies the order and timing of inputs, as far as the contract of a
//! [`Machine`](quorate_core::Machine) allows.
//!
//! A shell is the code that feeds a state machine and executes its outputs. A turn is one pass of
//! its loop: it feeds the waiting inputs, then drains (takes) all outputs.
//!
//! Without [`Setup::Reorder`] a state machine takes its inputs in the order of their arrival, then
//! its timer if that is due, all at one time. With it, the shell now and then departs from that
//! order:
//!
//! | Freedom | Where |
//! |---|---|
//! | the inputs of one source are late, and come together with an input of another | `inbox` |
//! | a message that `can_wait` leaves with the next one, or after a millisecond | `inbox` |
//! | a turn takes only some of the waiting inputs | `member_loop` |
//! | `handle_timeout` comes before or between the inputs, also if no timer is due | `member_loop` |
//! | the time advances between the inputs of a turn | `member_loop` |
//! | the log and the store are late, and gather batches | `outputs` |
//! | the store syncs without a request | `outputs` |
//! | a peer answers a question, or greets, late | `exchanges` |
//!
//! The network delays the other outputs, and a crash loses them in any combination.
//!
//! Invariant: every delay ends with the faults, and later ones last at most a millisecond.

use super::turns::TURN_INPUTS_MAX;
use crate::world::driver::MILLISECOND;
use crate::world::plan::{Plan, Setup};
use crate::world::rng::{Purpose, Rng};

/// The delay that production's loops allow themselves, and the longest one after the faults.
pub(crate) const SHORT_DELAY: u64 = MILLISECOND;
/// Maximum number of inputs in a turn of production's loops.
const LARGE_TURN: usize = 1_024;
/// Offset of this module's random number streams. The machines use the streams below it.
const RNG_STREAM_OFFSET: u64 = 1 << 40;

/// The choices of one machine's shell.
pub(crate) struct ShellChoices {
    pub(crate) rng: Rng,
    /// The probability of each departure from the usual order.
    chance: u32,
    /// The longest delay of an input.
    delay_max: u64,
    /// When faults end.
    faults_end_at: u64,
}

/// How the shell runs one turn of a state machine.
pub(crate) struct TurnPlan {
    /// Number of inputs that the state machine takes.
    pub(crate) inputs: usize,
    /// Number of inputs after which `handle_timeout` is called, whether or not a timer is due.
    pub(crate) timeout_after: Option<usize>,
    /// How long before the drain the first input may have been fed.
    pub(crate) duration: u64,
}

impl ShellChoices {
    pub(crate) fn new(plan: &Plan, setup: &[Setup], node: usize) -> Self {
        let freedom = setup.iter().find_map(|it| match *it {
            Setup::Reorder { chance, rest } => Some((chance as u32, rest)),
            _ => None,
        });
        let (chance, delay_max) = freedom.unwrap_or_default();
        let rng = Rng::new(plan.seed, Purpose::Step, RNG_STREAM_OFFSET + 1 + node as u64);
        Self { rng, chance, delay_max, faults_end_at: plan.healing() }
    }

    /// Whether the shell always keeps the usual order.
    pub(crate) const fn is_fixed(&self) -> bool {
        self.chance == 0
    }

    /// Whether the shell departs from the usual order this time.
    pub(crate) fn departs(&mut self) -> bool {
        self.rng.hits(self.chance)
    }

    /// The end of a delay that begins at `from`, and would last for `delay`.
    pub(crate) fn end_of(&self, from: u64, delay: u64) -> u64 {
        from.saturating_add(delay).min(self.faults_end_at.max(from.saturating_add(SHORT_DELAY)))
    }

    /// Returns `at`, or now and then a time up to `longest` after it.
    pub(crate) fn delay(&mut self, at: u64, longest: u64) -> u64 {
        let delay = if self.departs() { self.rng.below(longest) } else { 0 };
        self.end_of(at, delay)
    }

    /// The time until which an input is held back, if it is. Only rare inputs get long delays,
    /// because long delays of frequent inputs would merely stall the member.
    pub(crate) fn hold(&mut self, now: u64, is_rare: bool) -> Option<u64> {
        let (chance, longest) = match is_rare {
            true => (self.chance.saturating_mul(2), self.delay_max),
            false => (self.chance / 4, self.delay_max.min(2 * SHORT_DELAY)),
        };
        let delay = self.rng.hits(chance).then(|| self.rng.below(longest))?;
        Some(self.end_of(now, delay))
    }

    /// Decides how to run a turn for which `waiting` inputs are ready.
    pub(crate) fn plan_turn(&mut self, waiting: usize) -> TurnPlan {
        let mut inputs = waiting.min(if self.is_fixed() { TURN_INPUTS_MAX } else { LARGE_TURN });
        if inputs > 1 && self.departs() {
            inputs = self.rng.between(1, inputs as u64) as usize;
        }
        let timeout_after = self.departs().then(|| self.rng.below(inputs as u64 + 1) as usize);
        TurnPlan { inputs, timeout_after, duration: if self.departs() { SHORT_DELAY } else { 0 } }
    }
}
