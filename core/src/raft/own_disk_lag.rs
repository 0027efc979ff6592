//! Measures how far a leader's own log lags behind those of a quorum.
//!
//! ```text
//!   committed  ----*------------------*--------------   on a quorum
//!   persisted  --------------*------------------*----   here
//!                   <-- lag -->        <-- lag -->
//! ```
//!
//! A leader applies and answers an entry only once its own disk has it too. So with a slow disk, it
//! is a slower leader than any of its followers would be. One late write means little: leadership
//! is handed over only if most writes are late for a while, or if the disk stalls while a quorum
//! makes progress. If all disks stall, nothing is committed and nothing lags, so the leader stays.
//!
//! After each handover this member backs off: for a while it does not hand over for a slow disk,
//! and waits longer before it hands over for a stalled one.

use crate::ids::LogIndex;
use crate::time::{Duration, Time};

/// A write is late if it lags behind a quorum by this fraction (1/32) of the election timeout.
const LATE_PART: u32 = 32;
/// Another member should lead once the total lag reaches this fraction (1/2) of the election
/// timeout.
const LAG_MAX_PART: u32 = 2;
/// One late write adds at most this fraction (1/4) of the largest total lag, because a single pause
/// is not a slow disk. A timely write subtracts as much.
const SAMPLE_PART: u32 = 4;
/// The length of the first back-off, in election timeouts. If the members' disks are slow one after
/// the other, leadership must not move each time.
const BACKOFF_ELECTIONS: u32 = 20;
/// The back-off doubles if the last handover has not helped, up to this many election timeouts.
const BACKOFF_ELECTIONS_MAX: u32 = 640;
/// A stall affects only this disk if it lags by this fraction (1/4) of the election timeout.
const STALL_LAG_PART: u32 = 4;
/// The lag at which a stalled leader hands over during a back-off, in election timeouts. A stalled
/// leader renews no leases, so it must not stay for long.
const BACKOFF_STALL_ELECTIONS: u32 = 2;

/// A leader's reaction to its stalled disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StallAction {
    HandOver,
    /// No other member has taken leadership over.
    StepDown,
}

/// The lag of one member's log, while it leads.
#[derive(Debug)]
pub(crate) struct OwnDiskLag {
    election_timeout: Duration,
    /// A committed entry that this disk does not have yet, and since when it has been committed.
    awaited: Option<(LogIndex, Time)>,
    /// Last entry durable here, as of the last call.
    persisted: LogIndex,
    /// The total lag of late writes, less what writes in time subtracted.
    total_lag: Duration,
    backoff: Duration,
    backoff_until: Time,
    /// When the handover for the present stall counts as failed.
    steps_down_at: Option<Time>,
}

impl OwnDiskLag {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            awaited: None,
            persisted: LogIndex(0),
            total_lag: Duration::ZERO,
            backoff: Duration::ZERO,
            backoff_until: Time::ZERO,
            steps_down_at: None,
        }
    }

    /// Resets the measurement, because this member does not lead.
    pub(crate) fn forget(&mut self) {
        self.awaited = None;
        self.total_lag = Duration::ZERO;
    }

    /// Measures a leader's lag. If another member should lead, returns the lag of the last write.
    pub(crate) fn observe(
        &mut self,
        now: Time,
        committed: LogIndex,
        persisted: LogIndex,
    ) -> Option<Duration> {
        let is_written = self.persisted < persisted;
        self.persisted = persisted;
        let lag = match self.awaited {
            Some((index, since)) if index <= persisted => Some(now.since(since)),
            // This disk had the entry no later than a quorum.
            None if is_written => Some(Duration::ZERO),
            _ => None,
        };
        if let Some(lag) = lag {
            self.awaited = None;
            self.note(lag);
        }
        if self.awaited.is_none() && committed > persisted {
            self.awaited = Some((committed, now));
        }
        let lag = lag?;
        if self.total_lag < self.lag_max() || now < self.backoff_until {
            return None;
        }
        self.total_lag = Duration::ZERO;
        self.begin_backoff(now);
        Some(lag)
    }

    /// Returns the action that is due, if any. `has_stalled` says that this leader's disk has
    /// stalled.
    pub(crate) fn poll_stall(&mut self, now: Time, has_stalled: bool) -> Option<StallAction> {
        let Some((_, since)) = self.awaited.filter(|_| has_stalled) else {
            self.steps_down_at = None;
            return None;
        };
        if let Some(at) = self.steps_down_at {
            return (at <= now).then_some(StallAction::StepDown);
        }
        let lag_max = match now < self.backoff_until {
            true => BACKOFF_STALL_ELECTIONS * self.election_timeout,
            false => self.election_timeout / STALL_LAG_PART,
        };
        if now.since(since) < lag_max {
            return None;
        }
        self.steps_down_at = Some(now + self.election_timeout / 2);
        self.begin_backoff(now);
        Some(StallAction::HandOver)
    }

    fn begin_backoff(&mut self, now: Time) {
        // If this member leads and lags again this soon, the last handover has not helped.
        self.backoff = match now < self.backoff_until + self.backoff {
            true => (2 * self.backoff).min(BACKOFF_ELECTIONS_MAX * self.election_timeout),
            false => BACKOFF_ELECTIONS * self.election_timeout,
        };
        self.backoff_until = now + self.backoff;
    }

    pub(crate) fn check_invariants(
        &self,
        is_leader: bool,
        committed: LogIndex,
        persisted: LogIndex,
    ) {
        if !is_leader {
            let is_reset = self.awaited.is_none() && self.total_lag.is_zero();
            return assert!(is_reset, "a follower measures the lag of its log: {self:?}");
        }
        let waits_for = self.awaited.map_or(persisted, |(index, _)| index);
        assert!(
            self.persisted == persisted
                && (waits_for > persisted) == (committed > persisted)
                && self.total_lag <= self.lag_max(),
            "the log is committed up to {committed} and durable up to {persisted}, but {self:?}"
        );
    }

    fn note(&mut self, lag: Duration) {
        let most = self.lag_max() / SAMPLE_PART;
        self.total_lag = if lag < self.election_timeout / LATE_PART {
            self.total_lag.saturating_sub(most)
        } else {
            (self.total_lag + lag.min(most)).min(self.lag_max())
        };
    }

    fn lag_max(&self) -> Duration {
        self.election_timeout / LAG_MAX_PART
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    /// A quorum has each entry 1 ms after it was proposed, this disk `lag` ms later, or before.
    struct Cluster {
        lag: OwnDiskLag,
        now: Time,
        index: u64,
    }

    impl Cluster {
        fn new() -> Self {
            Self { lag: OwnDiskLag::new(ELECTION), now: Time::ZERO, index: 0 }
        }

        fn write(&mut self, lag: u64) -> Option<Duration> {
            let before = LogIndex(self.index);
            self.index += 1;
            let index = LogIndex(self.index);
            self.now += Duration::from_millis(1);
            let early = self.lag.observe(self.now, index, before);
            self.now += Duration::from_millis(lag);
            early.or(self.lag.observe(self.now, index, index))
        }

        fn write_first(&mut self) -> Option<Duration> {
            let before = LogIndex(self.index);
            self.index += 1;
            let index = LogIndex(self.index);
            self.lag.observe(self.now, before, index).or(self.lag.observe(self.now, index, index))
        }
    }

    #[test]
    fn leader_hands_over_only_when_most_writes_lag() {
        let mut cluster = Cluster::new();
        assert!((0..9).all(|_| cluster.write(50).is_none()));
        assert_eq!(cluster.write(50), Some(Duration::from_millis(50)));
        // A write in time, or here before a quorum has it, subtracts more than a late one adds.
        for in_time in [|it: &mut Cluster| it.write(31), Cluster::write_first] {
            let mut cluster = Cluster::new();
            let mut round = |late: usize| {
                let after = (0..late).find_map(|_| cluster.write(50));
                after.or(in_time(&mut cluster))
            };
            assert!((0..100).all(|_| round(2).is_none()));
            assert!((0..100).any(|_| round(4).is_some()));
        }
    }

    #[test]
    fn handovers_that_do_not_help_become_rarer() {
        let mut cluster = Cluster::new();
        let at = (0..2_000).filter(|_| cluster.write(999).is_some());
        assert!(at.eq([3, 23, 63, 143, 303, 623, 1_263, 1_903]));
    }

    #[test]
    fn a_pause_is_no_slow_disk() {
        let mut cluster = Cluster::new();
        assert!((0..3).all(|_| cluster.write(60_000).is_none()));
        assert!(cluster.write(60_000).is_some());
    }

    #[test]
    fn lag_detection_pauses_after_a_handover_and_resets_on_election() {
        let mut cluster = Cluster::new();
        assert_eq!((0..500).filter(|_| cluster.write(50).is_some()).count(), 2);
        let mut cluster = Cluster::new();
        for _ in 0..10 {
            assert!((0..9).all(|_| cluster.write(50).is_none()));
            cluster.lag.forget();
        }
    }
}
