//! Random numbers of one script: each depends on the seed and on the number of earlier ones.

use quorate_core::rng::{Domain, sample, sample_below};

/// A reproducible sequence of random numbers.
pub(crate) struct Rng {
    seed: u64,
    drawn: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, drawn: 0 }
    }

    /// 64 uniformly distributed bits.
    pub(crate) fn draw(&mut self) -> u64 {
        self.drawn += 1;
        sample(self.seed, Domain::Shell as u64, 0, self.drawn)
    }

    /// A number below `bound`, which is at least 1.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let random = sample_below(bound as u64, self.draw());
        usize::try_from(random).expect("below a usize")
    }

    /// A number of `from..=until`.
    pub(crate) fn between(&mut self, from: i64, until: i64) -> i64 {
        let width = until.abs_diff(from).saturating_add(1);
        from.wrapping_add_unsigned(sample_below(width, self.draw()))
    }

    pub(crate) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }

    /// A random right-hand side, weighted by the left-hand numbers.
    pub(crate) fn weigh<T: Copy>(&mut self, table: &[(usize, T)]) -> T {
        let mut random = self.below(table.iter().map(|(weight, _)| weight).sum());
        for (weight, what) in table {
            match random.checked_sub(*weight) {
                Some(rest) => random = rest,
                None => return *what,
            }
        }
        unreachable!("a lot lies below the sum of the weights")
    }
}
