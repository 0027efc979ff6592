//! Decides when a call with the metadata `hasleader` fails for lack of a leader.

use super::Library;
use crate::member::Facts;
use crate::time::Duration;

/// How often in an election timeout the leader of jetcd's renewals is checked.
const JAVA_CHECKS_IN_TIMEOUT: u32 = 5;

/// The purpose for which a call needs a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderNeed {
    /// The leader answers these also for a member that gets no entries. The clients for Go and Java
    /// require a leader for them.
    Renewals,
    /// Any other call.
    Entries,
}

impl LeaderNeed {
    /// Whether a member with these facts has that leader.
    pub fn is_met(self, facts: &Facts) -> bool {
        match self {
            Self::Renewals => facts.role.leader.is_some() || facts.is_electing,
            Self::Entries => facts.hears_leader(),
        }
    }

    /// Returns the interval at which a stream's leader is checked, and the number of checks in a
    /// row without a leader that end the stream.
    pub fn checks(self, library: Library, election_timeout: Duration) -> (Duration, u32) {
        if self != Self::Renewals || library != Library::Java {
            return (election_timeout, self.checks_max());
        }
        // Only the stream's end moves jetcd to another member. A leader that is cut off stops
        // renewing sooner than etcd's, so the stream ends at the earliest time at which etcd's can.
        let intervals = (self.checks_max() - 1) * JAVA_CHECKS_IN_TIMEOUT;
        (election_timeout / JAVA_CHECKS_IN_TIMEOUT, intervals + 1)
    }

    /// The number of checks, if there is one in each election timeout.
    pub(super) const fn checks_max(self) -> u32 {
        match self {
            // As in etcd.
            Self::Renewals => 3,
            // etcd's members keep a silent leader for up to two election timeouts longer.
            Self::Entries => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_stream_ends_before_etcds_could_and_the_renewals_of_jetcd_end_right_then() {
        let earliest_and_latest_ms = |need: LeaderNeed, library| {
            let (interval, checks) = need.checks(library, Duration::from_secs(1));
            [checks - 1, checks].map(|count| (interval * count).as_millis())
        };
        assert_eq!(earliest_and_latest_ms(LeaderNeed::Renewals, Library::Java), [2_000, 2_200]);
        assert_eq!(earliest_and_latest_ms(LeaderNeed::Renewals, Library::Go), [2_000, 3_000]);
        assert_eq!(earliest_and_latest_ms(LeaderNeed::Entries, Library::Java), [4_000, 5_000]);
    }
}
