//! Keeps a forwarded proposal out of the log once the client's call may have timed out.
//!
//! ```text
//!   leader     ---timestamp------------------------| drops it from here on
//!                    \                        expiry
//!   follower   -------received---proposal-------------| the call fails
//!                                               deadline
//! ```
//!
//! A leader puts a timestamp of its own clock into its appends, heartbeats and snapshots. From
//! that, a follower computes a time which the leader's clock will have reached at a call's
//! deadline. That time is the proposal's *expiry*, and is sent with the proposal. A proposal that
//! is in the log by then precedes every write that begins after the call has failed. The two clocks
//! need not show the same time, only run at about the same rate.
//!
//! Invariants
//! - No expiry is later than the leader's clock at the deadline, if that clock runs at least seven
//!   eighths as fast as the follower's. A delayed timestamp only makes an expiry earlier.
//! - A timestamp counts only in its term, because a proposal can enter the log only in that term.

use crate::ids::Term;
use crate::time::Time;

/// The leader's clock may run slower than this member's by at most this fraction (1/8).
const DRIFT_PART: u64 = 8;

/// A leader's time in microseconds. It counts from 1, because 0 in a message means no timestamp.
pub(crate) const fn timestamp(now: Time) -> u64 {
    now.0 / 1_000 + 1
}

/// Whether a leader drops a proposal with this expiry.
pub(crate) const fn has_expired(expiry: u64, now: Time) -> bool {
    expiry != 0 && expiry <= timestamp(now)
}

/// A leader's timestamp, and this member's own time when it arrived.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    term: Term,
    timestamp: u64,
    received_at: Time,
}

impl ClockSample {
    /// Returns a lower bound of the leader's timestamp at `time`, a later time on this member's
    /// clock.
    fn lower_bound_at(self, time: Time) -> u64 {
        let passed = time.0.saturating_sub(self.received_at.0) / 1_000;
        self.timestamp.saturating_add(passed - passed.div_ceil(DRIFT_PART))
    }
}

/// A follower's knowledge of its leader's clock.
#[derive(Debug, Default)]
pub(crate) struct LeaderClock {
    /// The sample of the latest term that gives the highest bound.
    best: Option<ClockSample>,
}

impl LeaderClock {
    pub(crate) fn handle_timestamp(&mut self, now: Time, term: Term, timestamp: u64) {
        // After a partition, delayed timestamps arrive first. They would make the leader's clock
        // seem behind, so that new proposals expire at once.
        let is_better =
            |best: ClockSample| (term, timestamp) >= (best.term, best.lower_bound_at(now));
        if timestamp != 0 && self.best.is_none_or(is_better) {
            self.best = Some(ClockSample { term, timestamp, received_at: now });
        }
    }

    /// The least timestamp that the leader of that term has at `time`; 0 if it sends no timestamps.
    /// At a proposal's deadline, this is its expiry.
    pub(crate) fn lower_bound_at(&self, term: Term, time: Time) -> u64 {
        self.best.filter(|best| best.term == term).map_or(0, |best| best.lower_bound_at(time))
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
        clock.handle_timestamp(ms(1_000), TERM, timestamp(ms(50_000)));
        let expiry = clock.lower_bound_at(TERM, ms(9_000));
        assert_eq!([56_999, 57_000].map(|at| has_expired(expiry, ms(at))), [false, true]);
    }

    #[test]
    fn delayed_timestamp_does_not_shorten_a_lifetime() {
        let mut clock = LeaderClock::default();
        clock.handle_timestamp(ms(0), TERM, timestamp(ms(0)));
        clock.handle_timestamp(ms(4_000), TERM, timestamp(ms(100)));
        assert_eq!(clock.lower_bound_at(TERM, ms(8_000)), timestamp(ms(7_000)));
        clock.handle_timestamp(ms(4_000), TERM, timestamp(ms(4_000)));
        assert_eq!(clock.lower_bound_at(TERM, ms(8_000)), timestamp(ms(7_500)));
    }

    #[test]
    fn timestamp_counts_only_in_its_term() {
        let mut clock = LeaderClock::default();
        let next = Term(4);
        clock.handle_timestamp(ms(0), TERM, timestamp(ms(50_000)));
        clock.handle_timestamp(ms(0), next, 0);
        assert!(
            !has_expired(clock.lower_bound_at(next, ms(0)), Time::FAR),
            "that leader sends none"
        );
        clock.handle_timestamp(ms(0), next, timestamp(ms(7)));
        clock.handle_timestamp(ms(0), TERM, timestamp(ms(50_000)));
        assert_eq!(clock.lower_bound_at(next, ms(0)), timestamp(ms(7)));
    }
}
