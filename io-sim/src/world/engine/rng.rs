//! Random numbers by key: the same seed, purpose, place and counter always give the same number.
//!
//! Each link, disk and client counts its own draws, so an additional draw in one place changes no
//! other. A probability is a `u32` over 2^32; a distribution is a table of integers.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_world_rng::*;

use quorate_core::rng::{Domain, sample, sample_below};

/// The purpose of a draw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Base latencies and clock rates.
    Topology = 1,
    /// The parts of a schedule.
    Swarm = 2,
    /// Faults that are aimed, or added by a mutation.
    Fault = 3,
    /// The requests that a call's dice stand for.
    Client = 4,
    /// Faults of messages on a link.
    Link = 5,
    /// Durations and losses of a disk.
    Disk = 6,
    /// Offset and drift of a clock.
    Clock = 7,
    /// Duration of a state machine's turn, and its number of inputs.
    Step = 8,
    /// Decisions of a client during the run.
    Choice = 9,
    /// Free for decisions of an operator.
    Operator = 10,
    /// Which members begin with an older release.
    Release = 11,
    /// Whether members begin beside one that runs etcd, and until when.
    Etcd = 12,
    /// Whether clients take locks.
    Lock = 13,
}

/// A sequence of random numbers for one purpose in one place.
#[derive(Clone, Debug)]
pub struct Rng {
    seed: u64,
    domain: u64,
    place: u64,
    drawn: u64,
}

impl Rng {
    /// The sequence for `purpose` at `place`.
    pub fn new(seed: u64, purpose: Purpose, place: u64) -> Self {
        Self { seed, domain: Domain::Shell as u64 + purpose as u64, place, drawn: 0 }
    }

    /// 64 uniformly distributed bits.
    pub fn bits(&mut self) -> u64 {
        self.drawn += 1;
        sample(self.seed, self.domain, self.place, self.drawn)
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        sample_below(bound, self.bits())
    }

    /// A number from `least` to `most`, both included.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most.saturating_sub(least).saturating_add(1))
    }

    /// True with the probability `chance` / 2^32. A chance of 0 draws no number.
    pub fn hits(&mut self, chance: u32) -> bool {
        chance > 0 && (self.bits() >> 32) < u64::from(chance)
    }

    /// True in one of `n` cases.
    pub(crate) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// 0 or 1, for a field of a schedule that says yes or no.
    pub(crate) fn flag(&mut self) -> u64 {
        self.below(2)
    }

    /// A random row of the table.
    pub fn pick<'a, T>(&mut self, table: &'a [T]) -> &'a T {
        &table[self.below(table.len() as u64) as usize]
    }
}

/// Converts `n` per mille to a chance.
pub const fn per_mille(n: u32) -> u32 {
    n.saturating_mul(4_294_967)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_independent() {
        let mut a = Rng::new(1, Purpose::Link, 0);
        let mut b = Rng::new(1, Purpose::Link, 1);
        let first = a.bits();
        b.bits();
        let second = a.bits();
        let mut again = Rng::new(1, Purpose::Link, 0);
        assert_eq!((again.bits(), again.bits()), (first, second));
    }

    #[test]
    fn hit_rate_matches_the_probability() {
        let mut rng = Rng::new(7, Purpose::Disk, 0);
        let hits = (0..100_000).filter(|_| rng.hits(per_mille(250))).count();
        assert!((24_000..26_000).contains(&hits), "{hits}");
        assert!(!rng.hits(0));
    }

    #[test]
    fn between_includes_both_ends() {
        let mut rng = Rng::new(7, Purpose::Disk, 0);
        let drawn: std::collections::BTreeSet<_> = (0..100).map(|_| rng.between(3, 5)).collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [3, 4, 5]);
    }
}
