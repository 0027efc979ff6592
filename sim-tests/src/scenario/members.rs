//! The state machines that `quorate-sim` runs: those of `core`, under every oracle.

use quorate_core::config::AutoCompaction;
use quorate_core::time::Duration;
use quorate_io_sim::world::Plan;
use quorate_io_sim::world::factory::Core;
use quorate_io_sim::world::member_config::config_of;
use quorate_io_sim::world::plan::Fault;

use super::Scenario;
use crate::oracle::Oracles;
use crate::oracle::liveness::Pace;

/// The state machines of `core`, under every oracle.
#[non_exhaustive]
pub struct CoreMembers;

/// Largest drift of any clock, in parts per million.
fn drift_ppm(plan: &Plan) -> u64 {
    let turned = plan.faults.iter().filter_map(|timed_fault| match timed_fault.fault {
        Fault::TurnClock { pace, .. } => Some(pace.abs_diff(1_000_000)),
        _ => None,
    });
    turned.max().unwrap_or(0).max(plan.fault_profile.drift_ppm)
}

impl Scenario for CoreMembers {
    type Factory = Core;
    type Oracles = Oracles;

    fn factory() -> Core {
        Core::default()
    }

    fn oracles(plan: &Plan) -> Oracles {
        let election_timeout = Duration::from_millis(plan.shape.election_ms);
        let config = config_of(plan, 0);
        let pace =
            Pace { election_timeout, drift_ppm: drift_ppm(plan), token_ttl: config.token_ttl };
        let kept_for = match config.auto_compaction {
            AutoCompaction::Periodic(age) => pace.shortest(age),
            AutoCompaction::Off | AutoCompaction::Revisions(_) => Duration::ZERO,
        };
        Oracles::all(pace)
            .with_tight_limits(config.tight_limits)
            .with_history_kept_for(kept_for)
            .with_progress_every(pace.longest(config.watch_progress_interval))
    }
}
