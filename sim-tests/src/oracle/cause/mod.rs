//! Every bad outcome needs a cause in the simulated machines, network, disks or clocks (the
//! "world"), even while unrelated faults are going on.
//!
//! ```text
//!   world --Troubled--> truth: causes by member and link --table--> excused until when?
//!   members --refusals, waits, elections, handovers, alarms, lag-------------^
//! ```
//!
//! A bad outcome is not a wrong answer, but a refusal, a delay, an election or an alarm. A cause is
//! a fault, or anything else that may explain a bad outcome. A cause "excuses" an outcome if it is
//! a documented reason why that outcome is no violation.
//!
//! Invariants:
//! - only [`table`] says what a cause excuses, and for how long;
//! - a member's own behaviour, such as a handover, counts as a cause only if it needed a cause
//!   itself.

mod alarms;
mod calls;
mod events;
mod excuses;
mod handovers;
mod leaders;
mod remedies;
mod store_lag;
mod table;
#[cfg(test)]
mod tests;
mod truth;
mod waits;

use quorate_core::member::Config;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Verdict, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::liveness::Pace;
use truth::GroundTruth;
use waits::Elapsed;

/// An error describes an outcome without a cause.
type CheckResult = Result<(), String>;

/// The oracle `cause`.
#[derive(Debug, Default)]
pub(super) struct Causes {
    pace: Pace,
    config: Config,
    /// `None` if the simulator does not report the faults that it injects.
    checks: Option<Box<Checks>>,
}

#[derive(Debug, Default)]
struct Checks {
    truth: GroundTruth,
    calls: calls::Calls,
    leaders: leaders::Leaders,
    alarms: alarms::Alarms,
    events: events::Events,
    waits: waits::Waits,
    remedies: remedies::Remedies,
    handovers: handovers::Handovers,
}

impl Causes {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }
}

impl Checks {
    fn check(&mut self, now: Time, seen: &Observation) -> CheckResult {
        self.remedies.follow(now, seen);
        self.handovers.follow(seen);
        self.calls.observe(&self.truth, now, seen)?;
        self.leaders.observe(&mut self.truth, now, seen)?;
        self.alarms.observe(&self.truth, now, seen)
    }

    fn check_shell(&mut self, now: Time, seen: &ShellObservation<'_>) -> CheckResult {
        let truth = &mut self.truth;
        self.calls.follow_shell(truth, now, seen);
        self.leaders.follow_shell(truth, now, seen);
        self.events.follow_shell(now, seen);
        self.remedies.follow_shell(truth, now, seen);
        self.handovers.check(truth, now, seen)?;
        match *seen {
            ShellObservation::Elapsed { idle_since, .. } => {
                let elapsed = Elapsed { now, idle_since };
                self.events.check(truth, elapsed)?;
                self.waits.check(truth, elapsed)?;
                self.calls.check(truth, elapsed)?;
                self.remedies.check(truth, now)?;
                leaders::check_elected(truth, elapsed)
            }
            ShellObservation::Noted { member, note } => {
                alarms::check_note(truth, now, member, note)
            }
            _ => Ok(()),
        }
    }

    fn verdict(&self, now: Time, checked: CheckResult) -> Result<(), Violation> {
        let Err(outcome) = checked else { return Ok(()) };
        let matters = |id| {
            self.truth.leadership.0.leader == Some(id) || outcome.contains(&format!("member {id} "))
        };
        let causes = self.truth.excuses.describe(now, matters);
        let what = format!("{outcome}, and nothing explains that{causes}");
        Err(Violation { verdict: Verdict::Liveness, oracle: "cause", what })
    }
}

impl Observer for Causes {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let Some(checks) = &mut self.checks else { return Ok(()) };
        let checked = checks.check(at, seen);
        checks.truth.follow(at, seen);
        checks.verdict(at, checked)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Configured(config) => self.config = config.clone(),
            ShellObservation::Timed(timing) => {
                let truth = GroundTruth::new(self.config.clone(), timing, self.pace);
                let leaders = leaders::Leaders::new(&truth);
                self.checks = Some(Box::new(Checks { truth, leaders, ..Checks::default() }));
            }
            _ => {}
        }
        let Some(checks) = &mut self.checks else { return Ok(()) };
        let checked = checks.check_shell(at, seen);
        checks.truth.follow_shell(at, seen);
        checks.verdict(at, checked)
    }
}
