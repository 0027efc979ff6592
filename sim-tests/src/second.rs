//! Runs one plan in the world and on madsim, under the same oracles.
//!
//! The two schedulers and networks never run a plan alike, so only the verdicts are compared: both
//! runs pass, or both fail.

use quorate_io_sim::on_madsim::trial;
use quorate_io_sim::world::observe::Violation;
use quorate_io_sim::world::{Plan, Wanted, run};

use crate::scenario::{CoreMembers, Scenario, shape};

/// The results of both runs.
#[derive(Clone, Debug)]
pub struct Opinions {
    /// Violation found in the world.
    pub world: Option<Violation>,
    /// Calls answered in the world.
    pub world_answered: u64,
    /// Report of the run on madsim.
    pub trial: trial::Report,
}

impl Opinions {
    /// Whether both runs pass or both fail.
    #[must_use]
    pub fn agree(&self) -> bool {
        self.world.is_some() == self.trial.violation.is_some()
    }
}

/// The plan of a seed, without what madsim does not support.
#[must_use]
pub fn plan(seed: u64, nodes: u64, seconds: u64) -> Plan {
    trial::fit(Plan::draw(seed, shape(nodes, seconds)))
}

/// Runs a plan once on madsim.
#[must_use]
pub fn try_out(plan: &Plan) -> trial::Report {
    trial::run(plan, Box::new(CoreMembers::oracles(plan)))
}

/// Runs a plan in the world and on madsim.
#[must_use]
pub fn ask_both(plan: &Plan) -> Opinions {
    let world =
        run(plan.clone(), CoreMembers::factory(), CoreMembers::oracles(plan), Wanted::default());
    let violation = world.violation;
    let world_answered = world.answered;
    Opinions { world: violation, world_answered, trial: try_out(plan) }
}
