//! Automatic compaction, by age or by number of revisions.
//!
//! ```text
//! periodic, 1h:   check check check ... check  each 6 minutes; the newest 11 revisions are kept
//!                 r0    r1    r2        r10    after an hour: compact to r0, then hourly to the
//!                                              oldest kept
//! ```
//!
//! Every member samples revisions, so that a new leader knows their age; only the leader proposes.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3compactor/periodic.go`, `revision.go`

use alloc::collections::VecDeque;

use crate::config::AutoCompaction;
use crate::ids::Revision;
use crate::invariants::Timer;
use crate::member::Config;
use crate::tight_limits::{TightLimit, TightLimits};
use crate::time::{Duration, Time, Wake};

/// Seconds between two checks in revision mode.
const REVISION_MODE_SECONDS: usize = 300;
/// Samples of the revision per interval of the periodic mode.
const SAMPLES_PER_INTERVAL: u32 = 10;
/// Shortest time between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Longest time between two compactions in periodic mode.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// Time after which a requested compaction counts as failed. Without this wait, every check would
/// propose another compaction while the log is slow.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most samples that are kept: 30 days at one sample every 6 minutes.
const SAMPLES_MAX: u128 = 7_200;

/// Requests automatic compactions. A failed one is repeated at the first check after its timeout.
#[derive(Debug)]
pub(crate) struct AutoCompactor {
    mode: AutoCompaction,
    tight_limits: TightLimits,
    next_at: Time,
    /// Revisions at past checks, the oldest first.
    samples: VecDeque<Revision>,
    /// When history was last compacted, or sampling began.
    compacted_at: Time,
    has_compacted: bool,
    /// The requested compaction, and when, until it is seen to have happened.
    asked: Option<(Time, Revision)>,
}

impl AutoCompactor {
    /// Takes the first sample: the store is at `revision` now.
    pub(crate) fn new(config: &Config, revision: Revision, now: Time) -> Self {
        let mut this = Self {
            mode: config.auto_compaction,
            tight_limits: config.tight_limits,
            next_at: Time::FAR,
            samples: VecDeque::from([revision]),
            compacted_at: now,
            has_compacted: false,
            asked: None,
        };
        this.next_at = now + this.check_interval();
        this
    }

    /// Returns the time between two checks.
    fn check_interval(&self) -> Duration {
        match self.mode {
            AutoCompaction::Off => Duration::MAX,
            AutoCompaction::Periodic(age) => {
                (age.min(INTERVAL_MAX) / SAMPLES_PER_INTERVAL).max(CHECK_INTERVAL_MIN)
            }
            AutoCompaction::Revisions(_) => {
                let seconds =
                    self.tight_limits.bound(TightLimit::CompactedKeys, REVISION_MODE_SECONDS);
                Duration::from_secs(seconds as u64)
            }
        }
    }

    /// Returns the revision to compact to now, if a check is due and there is something to compact.
    /// A member that may not propose it still takes its sample.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        revision: Revision,
        compacted: Revision,
        may_propose: bool,
    ) -> Option<Revision> {
        if now < self.next_at {
            return None;
        }
        self.next_at = now + self.check_interval();
        let target = match self.mode {
            AutoCompaction::Off => None,
            AutoCompaction::Revisions(keep) => Some(Revision(revision.get() - keep)),
            AutoCompaction::Periodic(age) => self.sample(now, revision, compacted, age),
        };
        if self.asked.is_some_and(|(at, _)| now.since(at) < TIMEOUT) {
            return None;
        }
        let target =
            target.filter(|target| *target > compacted && target.get() > 0 && may_propose)?;
        self.asked = Some((now, target));
        Some(target)
    }

    /// Takes a sample. Returns the revision that has reached `age`, if a compaction is due.
    fn sample(
        &mut self,
        now: Time,
        revision: Revision,
        compacted: Revision,
        age: Duration,
    ) -> Option<Revision> {
        if let Some((at, _)) = self.asked.take_if(|(_, target)| compacted >= *target) {
            self.compacted_at = at;
            self.has_compacted = true;
        }
        // The first compaction waits until the oldest sample has the full age. From then on the
        // oldest one always has it.
        let interval = if self.has_compacted { age.min(INTERVAL_MAX) } else { age };
        let oldest =
            self.samples.front().copied().filter(|_| now.since(self.compacted_at) >= interval);
        let samples_kept = (age.as_nanos() / self.check_interval().as_nanos() + 1).min(SAMPLES_MAX);
        self.samples.push_back(revision);
        while self.samples.len() as u128 > samples_kept {
            self.samples.pop_front();
        }
        oldest
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        (self.mode != AutoCompaction::Off)
            .then_some(Wake { at: self.next_at, timer: "auto-compaction" })
    }

    pub(crate) fn check_invariants(&self, timer: Timer) {
        if self.mode == AutoCompaction::Off {
            return assert_eq!(self.asked, None, "automatic compaction is off, but has asked");
        }
        timer.check_deadline("automatic compaction", self.next_at, self.check_interval());
        let samples = self.samples.len() as u32;
        let age = if let AutoCompaction::Periodic(age) = self.mode { age } else { Duration::ZERO };
        let is_needed = samples > 0 && self.check_interval() * (samples - 1) <= age;
        assert!(is_needed, "automatic compaction keeps {samples} samples for the age {age:?}");
        if let (AutoCompaction::Periodic(_), Some((_, target))) = (self.mode, self.asked) {
            let oldest = self.samples[0];
            assert!(target <= oldest, "compaction to {target} takes the kept revision {oldest}");
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const NEVER: Revision = Revision(-1);

    fn in_mode(auto_compaction: AutoCompaction) -> AutoCompactor {
        let config = Config { auto_compaction, ..Config::default() };
        AutoCompactor::new(&config, Revision(1), Time::ZERO)
    }

    fn at(minutes: u64) -> Time {
        Time::ZERO + Duration::from_secs(60 * minutes)
    }

    fn periodic(minutes: u64) -> AutoCompactor {
        let age = Duration::from_secs(60 * minutes);
        in_mode(AutoCompaction::Periodic(age))
    }

    /// Returns each requested compaction, with one revision a minute; all of them succeed.
    fn run(minutes: u64, until: u64) -> Vec<(u64, i64)> {
        let mut compactor = periodic(minutes);
        let mut compacted = NEVER;
        let mut asked = Vec::new();
        for minute in 1..=until {
            let revision = Revision(1 + minute as i64);
            if let Some(target) = compactor.poll(at(minute), revision, compacted, true) {
                asked.push((minute, target.get()));
                compacted = target;
            }
        }
        asked
    }

    #[test]
    fn one_hour_retention_compacts_after_the_first_hour() {
        // As in etcd, the current sample is added after the check.
        assert_eq!(run(60, 185), [(60, 1), (120, 55), (180, 115)]);
    }

    #[test]
    fn one_day_retention_compacts_hourly() {
        let day = 24 * 60;
        assert_eq!(run(day, day + 125), [(day, 1), (day + 60, 55), (day + 120, 115)]);
    }

    #[test]
    fn failed_compaction_is_retried_at_the_next_check() {
        let mut compactor = periodic(60);
        let mut poll = |minute, compacted| {
            compactor.poll(at(minute), Revision(minute as i64 + 1), Revision(compacted), true)
        };
        for minute in (6..60).step_by(6) {
            assert_eq!(poll(minute, -1), None, "nothing is an hour old at minute {minute}");
        }
        assert_eq!(poll(60, -1), Some(Revision(1)));
        assert_eq!(poll(66, -1), Some(Revision(1)), "refused, or lost with its leader");
        assert_eq!(poll(72, 1), None, "seen: an hour from minute 66");
        for minute in (78..126).step_by(6) {
            assert_eq!(poll(minute, 1), None, "minute {minute}");
        }
        assert_eq!(poll(126, 1), Some(Revision(61)));
    }

    #[test]
    fn pending_compaction_is_not_requested_again() {
        let second = AutoCompaction::Periodic(Duration::from_secs(1));
        let mut compactor = in_mode(second);
        let asks = |sample: &u32| {
            let now = Time::ZERO + CHECK_INTERVAL_MIN * *sample;
            let revision = Revision((*sample).into());
            compactor.poll(now, revision, NEVER, true).is_some()
        };
        assert_eq!((1..=120).filter(asks).collect::<Vec<_>>(), [10, 60, 110]);
    }

    #[test]
    fn follower_samples_revisions_and_compacts_once_it_leads() {
        let mut compactor = periodic(60);
        for sample in 1..=12 {
            let now = at(6 * sample);
            let revision = Revision(10 * sample as i64);
            assert_eq!(compactor.poll(now, revision, NEVER, false), None);
        }
        assert_eq!(compactor.poll(at(78), Revision(200), NEVER, true), Some(Revision(20)));
    }

    #[test]
    fn revision_mode_keeps_the_configured_count() {
        let keep = AutoCompaction::Revisions(100);
        let mut compactor = in_mode(keep);
        assert_eq!(compactor.poll(at(4), Revision(500), NEVER, true), None);
        assert_eq!(compactor.poll(at(5), Revision(500), NEVER, true), Some(Revision(400)));
        assert_eq!(compactor.poll(at(10), Revision(500), Revision(400), true), None);
    }
}
