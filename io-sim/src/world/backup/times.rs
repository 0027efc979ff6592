//! Records which entry each leader had applied at each time of its wall clock. From this, the
//! oracles know which state a restore to a given time must produce.
//!
//! A timeline is the backup of one cluster since its founding or restore. A step is one call of a
//! member's backup state machine.

use std::ops::RangeInclusive;

use quorate_core::backup::{Backup, Leadership};
use quorate_core::time::{Duration, Time};

/// A leader that does nothing for longer was paused, or its clock has skipped that time.
const STEP_MS_MAX: u64 = 5_600;
/// A new leader takes over the changes of less than this time from before.
const TAKEN_OVER_MS: u64 = 11_000;

/// A period in which one member led, or was about to, and its wall clock did not jump.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Stretch {
    /// The ID of its timeline.
    pub timeline: u64,
    /// Times of day, in order, and the last entry from then on. The last one is the end.
    pub applied: Vec<(u64, u64)>,
    /// The times throughout which it led, its clocks agreed, and its metrics showed no delay.
    pub healthy: Vec<RangeInclusive<u64>>,
}

impl Stretch {
    /// The entries that were the last one in this millisecond; `None` outside of the stretch.
    pub fn applied_at(&self, time_ms: u64) -> Option<RangeInclusive<u64>> {
        let before = self.applied.partition_point(|(ms, _)| *ms < time_ms);
        let until = self.applied.partition_point(|(ms, _)| *ms <= time_ms);
        let is_within = until > 0 && before < self.applied.len();
        is_within.then(|| self.applied[before.saturating_sub(1)].1..=self.applied[until - 1].1)
    }
}

/// Whether the metrics of a leader's backup show that its last heartbeat was written in time.
pub(crate) fn has_fresh_heartbeat(machine: &Backup, now: Time) -> bool {
    machine.health(now).heartbeat_age <= Duration::from_millis(3_200)
}

/// Builds the stretches of one member, from its start to its stop.
#[derive(Default)]
pub(crate) struct Times {
    /// The monotonic clock, and the wall clock in milliseconds, at the last step.
    last: (Time, u64),
    /// As leader: the number of its present stretch.
    stretch: Option<usize>,
    /// While it does not lead: the times of day and applied entries since it last led.
    applied_as_follower: Vec<(u64, u64)>,
}

impl Times {
    /// Whether the member leads, both its clocks have advanced alike since the last step, and its
    /// backup is up to date.
    pub(crate) fn is_healthy(&self, machine: &Backup, now: Time, now_ms: u64) -> bool {
        let passed_ms = now.since(self.last.0).as_millis() as u64;
        self.stretch.is_some()
            && (self.last.1 + passed_ms).abs_diff(now_ms) < 500
            && machine.status(now).lag <= Some(Duration::from_secs(1))
            && has_fresh_heartbeat(machine, now)
    }

    /// Notes a step with the last entry before and after it, and the leadership with its health.
    pub(crate) fn note(
        &mut self,
        stretches: &mut Vec<Stretch>,
        now: Time,
        now_ms: u64,
        entries: [u64; 2],
        leads: Option<(Leadership, bool)>,
    ) {
        let (_, last_ms) = std::mem::replace(&mut self.last, (now, now_ms));
        let is_skip = self.stretch.is_some() && now_ms > last_ms + STEP_MS_MAX;
        if now_ms < last_ms || is_skip {
            self.stretch = None;
            self.applied_as_follower = Vec::new();
        }
        let step = entries.map(|index| (now_ms, index));
        let Some((Leadership { timeline, .. }, is_healthy)) = leads else {
            self.stretch = None;
            return self.applied_as_follower.extend(step);
        };
        let number = self.stretch.filter(|it| stretches[*it].timeline == timeline);
        let number = *self.stretch.insert(number.unwrap_or(stretches.len()));
        if number == stretches.len() {
            let mut applied = std::mem::take(&mut self.applied_as_follower);
            let old = applied.partition_point(|(ms, _)| ms + TAKEN_OVER_MS < now_ms);
            applied.drain(..old.saturating_sub(1));
            stretches.push(Stretch { timeline, applied, healthy: Vec::new() });
        }
        let Stretch { applied, healthy, .. } = &mut stretches[number];
        applied.extend(step);
        if is_healthy {
            let before = healthy.pop_if(|it| *it.end() == last_ms);
            healthy.push(before.map_or(last_ms, |it| *it.start())..=now_ms);
        }
    }
}
