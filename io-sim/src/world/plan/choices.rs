//! The independent choices that a seed makes about its plan.

use crate::world::rng::{Purpose, Rng};

/// Each choice has its own random numbers, so that a change of one leaves the others as they are.
/// The discriminants select them: another number gives every seed another plan.
#[derive(Clone, Copy, Debug)]
pub(super) enum Choice {
    /// The network, the basic kinds of faults, and the quorum that heals.
    BasicFaults = 0,
    /// Snapshots, refused proposals, and the other kinds of faults.
    FurtherFaults = 1,
    MemberChanges = 2,
    AuthChanges = 3,
    TightLimits = 4,
    Variety = 5,
    FewKeys = 6,
    Bursts = 7,
    Mistakes = 8,
    Setup = 9,
}

impl Choice {
    pub(super) fn rng(self, seed: u64) -> Rng {
        Rng::new(seed, Purpose::Swarm, self as u64)
    }
}
