//! Randomized election timeouts that are reproducible. They depend only on the configured seed, the
//! member's ID, its boot number (which differs for each start of the process), the term, and the
//! number of campaigns so far.

use crate::member::Config;
use crate::rng::{Domain, sample, sample_below};

const ELECTION: u64 = Domain::Election as u64;

/// Derives randomized election timeouts.
#[derive(Debug)]
pub(crate) struct ElectionTimeouts {
    key: u64,
    ticks: usize,
    campaign: u64,
}

impl ElectionTimeouts {
    pub(crate) fn new(config: &Config) -> Self {
        let key = sample(config.seed, ELECTION, config.member.get(), config.boot);
        Self { key, ticks: config.election_ticks(), campaign: 0 }
    }

    /// Returns the election timeout in ticks: one to two times the configured one.
    pub(crate) fn timeout(&self, term: u64) -> usize {
        let random = sample(self.key, ELECTION, term, self.campaign);
        self.ticks + sample_below(self.ticks as u64, random) as usize
    }

    /// Counts a new campaign.
    pub(crate) fn note_campaign(&mut self) {
        self.campaign += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::MemberId;

    #[test]
    fn timeouts_lie_between_one_and_two_times_and_differ_by_every_key() {
        let config = |seed, boot| Config { member: MemberId(1), seed, boot, ..Config::default() };
        let row = |election_timeouts: &ElectionTimeouts| {
            [1, 2, 3, 4, 5, 6, 7, 8].map(|term| election_timeouts.timeout(term))
        };
        let mut election_timeouts = ElectionTimeouts::new(&config(1, 1));
        let first = row(&election_timeouts);
        assert!(first.iter().all(|ticks| (10..20).contains(ticks)));
        assert_eq!(first, row(&ElectionTimeouts::new(&config(1, 1))));
        assert_ne!(first, row(&ElectionTimeouts::new(&config(2, 1))));
        assert_ne!(first, row(&ElectionTimeouts::new(&config(1, 2))));
        election_timeouts.note_campaign();
        assert_ne!(first, row(&election_timeouts));
    }
}
