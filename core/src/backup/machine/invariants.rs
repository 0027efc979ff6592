//! The invariants of the backup's state machine. All pending work is either in progress or has a
//! timer that will start it.

use super::{Backup, CUT_AFTER, KEPT_MS, KEPT_SEGMENTS, POINTS_MAX, ShutdownPhase};
use crate::backup::change::Change;
use crate::backup::name::Timeline;
use crate::backup::periods::Periods;
use crate::invariants::is_affordable;
use crate::machine::Machine as _;
use crate::time::Time;

impl Backup {
    /// Panics if two parts of this state machine that must agree do not. Simulators and tests call
    /// it once they have taken all outputs and notices; a server never does.
    pub fn check_invariants(&self) {
        let now = self.now;
        let backlog = &self.backlog;
        let timer = self.poll_timeout();
        let wake = timer.map_or(Time::FAR, |wake| wake.at);
        assert!(wake > now, "at {now}, {timer:?} is due, but brings no work");
        assert!(
            !self.is_heartbeat_busy || !backlog.is_uploading,
            "the worker for uploads has a heartbeat and a segment at once"
        );
        let is_idle = !self.is_heartbeat_busy && !backlog.is_uploading;
        let may_write = self.periods.as_ref().is_none_or(Periods::may_write);
        backlog.check_invariants(now, wake, is_idle && may_write, self.stop.is_some());
        assert!(
            self.stop != Some(ShutdownPhase::Uploading) || !is_idle || backlog.since().is_some(),
            "a stop waits for uploads, but there are none"
        );
        self.check_leadership();
        self.check_recent(wake);
        if let Some(chain) = &self.chain {
            let is_idle = !self.is_upkeep_busy && self.stop.is_none() && may_write;
            chain.check_invariants(now, wake, is_idle, backlog.is_failing());
        }
        if let Some(periods) = &self.periods {
            periods.check_invariants(now, wake, is_idle);
            self.check_period(periods, is_idle);
        }
    }

    /// A leader's parts exist only with its leadership, and belong to it.
    fn check_leadership(&self) {
        let Self { leadership, settings, .. } = *self;
        let timeline = leadership.map(|leads| Timeline { id: leads.timeline, key: settings.key });
        let written = self.chain.as_ref().map(|chain| chain.timeline);
        assert_eq!(written, timeline, "the timeline that is written is not the leadership's");
        let is_counted = leadership.is_none() || self.leadership_number > 0;
        assert!(is_counted, "the jobs of {leadership:?} would pass for those of the next one");
        assert_eq!(
            self.periods.as_ref().map(|periods| periods.leadership),
            leadership.filter(|leads| leads.term > 0 && self.time_of_day.is_some()),
            "the heartbeats are not the leadership's"
        );
    }

    /// The changes that are in no segment are the last ones, and within the role's limits.
    fn check_recent(&self, wake: Time) {
        let Self { recent, recent_bytes, recent_since, points, .. } = self;
        let full = self.settings.segment_bytes;
        let count = recent.len();
        assert!(points.len() <= POINTS_MAX, "{} points are kept", points.len());
        // Each change has a few rows.
        if is_affordable(4 * count, self.now) {
            let bytes: u64 = recent.iter().map(Change::bytes).sum();
            assert_eq!(*recent_bytes, bytes, "the count of recent bytes is not their sum");
            let mut pairs = recent.iter().zip(recent.iter().skip(1));
            let gap = pairs.find(|(before, next)| before.point().position != next.after());
            assert_eq!(gap.map(|(_, next)| next.index), None, "recent changes have a gap");
        }
        let (Some(first), Some(last)) = (recent.front(), recent.back()) else { return };
        assert_eq!(points.back(), Some(&last.point()), "the last point is not the last change's");
        let age_ms = first.time_ms.abs_diff(last.time_ms);
        match self.chain {
            Some(_) => assert!(
                *recent_bytes < full && self.stop.is_none() && wake <= *recent_since + CUT_AFTER,
                "{recent_bytes} bytes are not cut since {recent_since}, and the timer is at {wake}"
            ),
            None => assert!(
                count == 1 || (*recent_bytes <= KEPT_SEGMENTS * full && age_ms <= KEPT_MS),
                "a follower keeps {count} changes with {recent_bytes} bytes, of {age_ms} ms"
            ),
        }
    }

    /// The heartbeat vouches for all that it can, and for no change that is not even cut.
    fn check_period(&self, periods: &Periods, is_idle: bool) {
        let name = periods.present.name;
        let end = periods.present.last;
        assert!(
            name.number == self.period_number && !name.is_probe(),
            "the heartbeat {name} is not that of period {}",
            self.period_number
        );
        if let (Some(first), Some(last)) = (self.recent.front(), self.recent.back()) {
            let first = first.point();
            let last = last.point();
            assert!(
                end.position.index < first.position.index
                    && [periods.present.first.time_ms, first.time_ms, last.time_ms].is_sorted(),
                "the changes {first:?} to {last:?} do not follow {:?}",
                periods.present
            );
        } else if is_idle && self.backlog.since().is_none() {
            let applied = self.points.back();
            let time_of_day = self.time_of_day;
            assert!(
                applied.is_some_and(|applied| applied.position == end.position)
                    && time_of_day.is_some_and(|(_, now_ms)| now_ms <= end.time_ms),
                "all is uploaded up to {applied:?} at {time_of_day:?}, the period ends at {end:?}"
            );
        }
    }
}
