//! Random numbers, keyed and stateless: the same four numbers always give the same sample.
//!
//! There is no generator whose state a new draw could shift: a draw added in one place leaves all
//! others as they were, which keeps old seeds meaningful.

/// The purpose of a sample. Two domains never share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Domain {
    /// Randomised election timeouts.
    Election = 1,
    /// Lease ids picked by the server.
    Lease = 2,
    /// Spread of progress notifications over watch streams.
    Watch = 3,
    /// Reserved for programs outside the core, such as the simulator. They number their own domains
    /// from this one up.
    Shell = 1 << 32,
}

/// Returns 64 uniform random bits for (`seed`, `domain`, `node`, `n`).
pub const fn sample(seed: u64, domain: u64, node: u64, n: u64) -> u64 {
    let mut random = mix(seed ^ 0x9e37_79b9_7f4a_7c15);
    random = mix(random ^ domain);
    random = mix(random ^ node);
    mix(random ^ n)
}

/// Scales `random` to `0..bound` (`bound` > 0) by multiplication: no division, negligible bias.
pub const fn sample_below(bound: u64, random: u64) -> u64 {
    ((random as u128 * bound as u128) >> 64) as u64
}

/// The finaliser of SplitMix64: a bijection that spreads every input bit over all output bits.
pub(crate) const fn mix(value: u64) -> u64 {
    let mut z = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_rng::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_depends_only_on_its_arguments() {
        let random = sample(1, 2, 3, 4);
        assert_eq!(random, sample(1, 2, 3, 4));
        for other in
            [sample(2, 2, 3, 4), sample(1, 3, 3, 4), sample(1, 2, 4, 4), sample(1, 2, 3, 5)]
        {
            assert_ne!(random, other);
        }
    }

    #[test]
    fn sample_below_covers_exactly_its_range() {
        let mut seen = [false; 7];
        for n in 0..200 {
            seen[sample_below(7, sample(9, 9, 9, n)) as usize] = true;
        }
        assert_eq!(seen, [true; 7]);
    }
}
