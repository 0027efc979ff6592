//! Tells a leader which forwarded proposals are older than a silence of their sender.
//!
//! ```text
//!   follower   --proposal--[ frozen, or without a network ]--sends it-------proposes it again--
//!   leader     ------------[ hears nothing from that member ]---returns it--------------appends
//! ```
//!
//! While a member is silent, a gateway may reset the connections of its clients. They then make
//! newer writes elsewhere, which an old proposal would overwrite. The follower cannot prevent that,
//! because the proposal may already be in a queue or a socket. So the leader *returns* such a
//! proposal, and the follower proposes it again only if its caller is still there.
//!
//! Invariants
//! - A returned proposal has not entered the log, and no transport duplicates a proposal or its
//!   return. So the second attempt is the only one that can be applied.
//! - A silence returns a proposal only once. The return has a [timestamp](super::expiry) from after
//!   that silence, and the second attempt is no older than that timestamp.

use super::expiry::timestamp;
use crate::time::{Duration, Time};

/// No gateway resets a connection after a shorter silence, even if it counts from an earlier time.
pub(crate) const SILENCE_MIN: Duration = Duration::from_secs(1);
/// With long heartbeat intervals, a healthy follower may be silent for almost this many of them.
const SILENT_HEARTBEATS_MIN: u32 = 3;

/// Returns the shortest silence that counts, in a cluster with this heartbeat interval.
pub(crate) fn silence_min(heartbeat_interval: Duration) -> Duration {
    SILENCE_MIN.max(SILENT_HEARTBEATS_MIN * heartbeat_interval)
}

/// When this member has heard from another one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    pub(crate) last_at: Time,
    /// The first message after the last silence, or the first message of all.
    resumed_at: Time,
}

impl Heard {
    pub(crate) const fn first(now: Time) -> Self {
        Self { last_at: now, resumed_at: now }
    }

    pub(crate) fn handle_message(&mut self, now: Time, silence_min: Duration) {
        if now.since(self.last_at) >= silence_min {
            self.resumed_at = now;
        }
        self.last_at = now;
    }

    /// Whether a proposal has waited through the last silence. `made_at` is the timestamp of this
    /// member's clock at which it was made, or 0 if its sender does not say so.
    pub(crate) fn has_outlasted_silence(self, made_at: u64, silence_min: Duration) -> bool {
        let waited = Duration::from_micros(timestamp(self.resumed_at).saturating_sub(made_at));
        made_at != 0 && waited >= silence_min
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    fn is_returned(made_at_ms: u64, heard_at_ms: &[u64]) -> bool {
        let mut heard = Heard::first(Time::ZERO);
        heard_at_ms.iter().for_each(|at| heard.handle_message(ms(*at), SILENCE_MIN));
        heard.has_outlasted_silence(timestamp(ms(made_at_ms)), SILENCE_MIN)
    }

    #[test]
    fn only_a_proposal_from_before_a_silence_is_returned() {
        assert!(is_returned(100, &[100, 1_100]));
        assert!(is_returned(100, &[100, 1_100, 1_200, 2_000]), "other messages may overtake it");
        assert!(!is_returned(100, &[100, 1_000, 1_900, 2_800]), "a slow link is not silent");
        assert!(!is_returned(2_500, &[100, 3_000]), "its caller was there a moment ago");
    }

    #[test]
    fn proposal_of_an_older_release_is_never_returned() {
        assert!(!Heard::first(ms(9_000)).has_outlasted_silence(0, SILENCE_MIN));
    }

    #[test]
    fn gap_between_slow_heartbeats_is_no_silence() {
        let of = |ms| silence_min(Duration::from_millis(ms)).as_millis();
        assert_eq!([100, 500, 2_000].map(of), [1_000, 1_500, 6_000]);
    }
}
