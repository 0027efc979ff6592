//! The state machines under simulation, their oracles, and the shape of the cluster.

use quorate_io_sim::world::factory::Factory;
use quorate_io_sim::world::observe::Observer;
use quorate_io_sim::world::{Plan, Shape};

mod members;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::{Members, Subject};
pub use members::CoreMembers;

/// State machines and the oracles that check them.
pub trait Scenario {
    /// Opens the state machines.
    type Factory: Factory;
    /// The oracles.
    type Oracles: Observer;

    /// Returns the factory of the state machines.
    fn factory() -> Self::Factory;

    /// Creates the oracles for one run of a plan.
    fn oracles(plan: &Plan) -> Self::Oracles;

    /// Removes from the plan what these state machines do not support.
    fn restrict(plan: Plan) -> Plan {
        plan
    }
}

/// The reference scenario with another number of members or another duration.
pub fn shape(nodes: u64, seconds: u64) -> Shape {
    Shape { nodes, seconds, ..Shape::R3 }
}
