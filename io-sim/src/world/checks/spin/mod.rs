//! The oracle `spin`: a state machine in a busy loop fails the run, instead of making it endless.
//!
//! In a turn, a state machine takes its inputs and timers. The drain then polls all its outputs. It
//! rests when no timer is due soon. A cause is a client's message or a timer.
//!
//! | A member | Bound |
//! |---|---|
//! | never ends a drain | it has answered more than all its queues can hold |
//! | has a timer that is due again and again | it has had more turns than it can have work |
//! | keeps its other state machine or a peer busy | its causes explain no chain of so many turns |
//! | answers each input with several | there are more outputs than their causes explain |
//!
//! The bounds follow from the amount of work, so none depends on the speed of a member. A call that
//! never returns is left to a watchdog: see [`steps`](crate::world::steps).

use quorate_core::limits::{PENDING_READS_MAX, PENDING_REQUESTS_MAX};
use quorate_core::time::{Duration, Time, Wake};

use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::observe::{Observer, Verdict};

/// A drain can at most answer all requests and reads that wait. Its frames and messages are bound
/// by far smaller windows.
const DRAIN_OUTPUTS_MAX: u64 = (PENDING_REQUESTS_MAX + PENDING_READS_MAX) as u64;
/// A state machine rests if its next timer is at least so far away. No periodic timer is faster.
const REST_MIN: Duration = Duration::from_micros(100);
/// Turns without rest that have no output. A turn takes 5 us or more, so twenty fit in before a
/// timer, and each of a state machine's timers may then be due once in vain.
const IDLE_TURNS_MAX: u64 = 100;
/// Turns without rest: each waiting request may have a deadline of its own.
const BUSY_TURNS_MAX: u64 = PENDING_REQUESTS_MAX as u64;
/// Turns of an entry: both state machines and the disks of a follower and its leader, in both
/// directions.
const TURNS_PER_CAUSE: u64 = 8;
/// Outputs of an entry on each member: a few in each of those turns, and a frame for each watcher.
const OUTPUTS_PER_CAUSE: u64 = 64;
/// The start of a cluster counts as so many causes.
const FIRST_CAUSES: u64 = 128;

/// Watches the turns of one state machine.
#[derive(Clone, Copy, Default)]
pub(crate) struct BusyLoopDetector {
    /// Outputs of the present drain.
    outputs: u64,
    /// Turns since the last rest.
    turns: u64,
    /// Those of them that had no output.
    idle_turns: u64,
    work: u64,
}

impl BusyLoopDetector {
    /// Counts an output. Returns false if the drain must be given up.
    pub(crate) fn count_output(&mut self) -> bool {
        self.outputs += 1;
        self.outputs <= DRAIN_OUTPUTS_MAX
    }

    /// Ends a turn at `now`, and says how the state machine spins, if it does. `work` is the number
    /// of turns that the state machine may need without any output.
    pub(crate) fn end_turn(&mut self, now: Time, wake: Option<Wake>, work: u64) -> Option<String> {
        let outputs = std::mem::take(&mut self.outputs);
        if outputs > DRAIN_OUTPUTS_MAX {
            return Some("never ends its outputs".into());
        }
        let Some(wake) = wake.filter(|it| it.at < now + REST_MIN && work == self.work) else {
            *self = Self { work, ..Self::default() };
            return None;
        };
        self.turns += 1;
        self.idle_turns += u64::from(outputs == 0);
        let spins = self.idle_turns > IDLE_TURNS_MAX + work || self.turns > BUSY_TURNS_MAX + work;
        spins.then(|| format!("never rests: its timer `{}` is due again and again", wake.timer))
    }
}

/// Compares the work of all members with its causes: clients' messages and timers.
///
/// Each cause adds about one entry. A chain of turns, each of which takes an output of the one
/// before, is longest if a member catches up on all these entries one by one.
#[derive(Default)]
pub(crate) struct MessageStormDetector {
    pub(crate) causes: u64,
    pub(crate) outputs: u64,
}

impl MessageStormDetector {
    /// Says how a state machine spins whose turn is number `depth` of a chain, if it does.
    pub(crate) fn check(&self, depth: u64, machines: usize) -> Option<&'static str> {
        let causes = FIRST_CAUSES + self.causes;
        if depth > TURNS_PER_CAUSE * causes {
            return Some("is kept busy without end: each turn only leads to another one");
        }
        (self.outputs > DRAIN_OUTPUTS_MAX + OUTPUTS_PER_CAUSE * machines as u64 * causes)
            .then_some("takes part in a flood of messages that no client or timer explains")
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Ends the run, because one of a member's state machines spins in that way.
    pub(crate) fn report_busy_loop(&mut self, node: usize, machine: &str, how: &str) {
        let what = format!("the {machine} of member {} {how}", self.nodes[node].id());
        self.object(Verdict::Liveness, "spin", what);
    }
}

#[cfg(test)]
mod tests;
