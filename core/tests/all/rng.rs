//! Random numbers that depend on a seed alone.

use quorate_core::rng::{Domain, sample, sample_below};

pub(crate) struct Rng {
    pub(crate) seed: u64,
    /// Number of draws so far, which also serves as a unique value.
    pub(crate) draws: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, draws: 0 }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        sample_below(bound, sample(self.seed, Domain::Shell as u64, 0, self.draws))
    }
}
