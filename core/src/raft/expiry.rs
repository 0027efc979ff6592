//! Keeps a proposal out of the log once its call may have failed.
//!
//! ```text
//!   leader     ---stamp----------------------------| drops it from here on
//!                    \                        expiry
//!   follower   -------received---proposal-------------| the call fails
//!                                               deadline
//! ```
//!
//! A leader stamps its appends, heartbeats and snapshots with its clock. So a follower knows a
//! time which that clock will have reached at a call's deadline, and sends it with the proposal.
//! A proposal that is in the log by then precedes every write that begins after the failure.
//!
//! Invariants
//! - No expiry is later than the leader's clock at the deadline, if that clock runs at least seven
//!   eighths as fast as the follower's. A late stamp only makes an expiry earlier.
//! - A stamp counts only in its term, because a proposal can enter the log only in that term.

use crate::ids::Term;
use crate::time::Time;

/// The leader's clock may lose one part in so many against this member's.
const DRIFT_PART: u64 = 8;

/// A reading of a leader's clock, in microseconds from 1. In messages, 0 stands for none.
pub(crate) const fn stamp(now: Time) -> u64 {
    now.0 / 1_000 + 1
}

/// Whether a leader drops a proposal with this expiry.
pub(crate) const fn has_expired(expiry: u64, now: Time) -> bool {
    expiry != 0 && expiry <= stamp(now)
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    term: Term,
    stamp: u64,
    received_at: Time,
}

impl Reading {
    /// The least that the leader's clock shows at a later time of this member.
    fn least_at(self, time: Time) -> u64 {
        let passed = time.0.saturating_sub(self.received_at.0) / 1_000;
        self.stamp.saturating_add(passed - passed.div_ceil(DRIFT_PART))
    }
}

/// A follower's knowledge of its leader's clock.
#[derive(Debug, Default)]
pub(crate) struct LeaderClock {
    best: Option<Reading>,
}

impl LeaderClock {
    pub(crate) fn handle_stamp(&mut self, now: Time, term: Term, stamp: u64) {
        // After a cut, old stamps arrive first. They would let sound proposals expire.
        let is_better = |best: Reading| (term, stamp) >= (best.term, best.least_at(now));
        if stamp != 0 && self.best.is_none_or(is_better) {
            self.best = Some(Reading { term, stamp, received_at: now });
        }
    }

    /// The expiry of a proposal with this deadline; 0 if the leader of that term sends no stamps.
    pub(crate) fn expiry(&self, term: Term, deadline: Time) -> u64 {
        self.best.filter(|best| best.term == term).map_or(0, |best| best.least_at(deadline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Term = Term(3);

    fn ms(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    #[test]
    fn proposal_expires_before_its_deadline_on_a_slow_clock() {
        let mut clock = LeaderClock::default();
        clock.handle_stamp(ms(1_000), TERM, stamp(ms(50_000)));
        let expiry = clock.expiry(TERM, ms(9_000));
        assert_eq!([56_999, 57_000].map(|at| has_expired(expiry, ms(at))), [false, true]);
    }

    #[test]
    fn late_stamp_does_not_shorten_a_lifetime() {
        let mut clock = LeaderClock::default();
        clock.handle_stamp(ms(0), TERM, stamp(ms(0)));
        clock.handle_stamp(ms(4_000), TERM, stamp(ms(100)));
        assert_eq!(clock.expiry(TERM, ms(8_000)), stamp(ms(7_000)));
        clock.handle_stamp(ms(4_000), TERM, stamp(ms(4_000)));
        assert_eq!(clock.expiry(TERM, ms(8_000)), stamp(ms(7_500)));
    }

    #[test]
    fn stamp_counts_only_in_its_term() {
        let mut clock = LeaderClock::default();
        let next = Term(4);
        clock.handle_stamp(ms(0), TERM, stamp(ms(50_000)));
        clock.handle_stamp(ms(0), next, 0);
        assert!(!has_expired(clock.expiry(next, ms(0)), Time::FAR), "that leader sends none");
        clock.handle_stamp(ms(0), next, stamp(ms(7)));
        clock.handle_stamp(ms(0), TERM, stamp(ms(50_000)));
        assert_eq!(clock.expiry(next, ms(0)), stamp(ms(7)));
    }
}
