//! Keeps a leader's timeline restorable: an undamaged base must lead to its segments without a gap.
//!
//! ```text
//!   elected --> Unknown --survey--> Whole --weight, age, damage or command--> new base
//!                   '-----survey--> Broken <--gap, or a later survey--'
//!                                      '--new base--> Whole
//! ```
//!
//! A *base* is a full copy of the store, and a *segment* has the changes of consecutive entries. A
//! *survey* lists the bucket, and plans *tasks* that read, merge or delete objects. The *weight* of
//! segments is their size plus a charge for each request: the cost of restoring from them.
//!
//! Between bases the leader runs surveys and their tasks. Those go on while uploads fail, because a
//! bucket that is full takes no upload before something is deleted.
//!
//! The *coverage* is `Whole` while a base leads to this leader's newest segments. A *timeline*
//! holds the objects of one history of the cluster; a *span* is a base and the segments that follow
//! it without a gap.
//!
//! Invariant: while the coverage is whole, a base is stored only after the segments that lead to
//! it. If segments are missing before such a base, a restore treats them as lost.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::base::BaseWriter;
use super::bucket::Fault;
use super::interface::{Event, Settings};
use super::job::{Upkeep, UpkeepOutcome};
use super::name::{Name, Point, Timeline};
use super::survey::{self, SurveyReport, Uploads};
use super::tasks::{Task, Tasks};
use crate::storage::StateRead;
use crate::time::{Duration, Time};

/// The wait after one failure. `PAUSE` is the wait after [`FAILURES_MAX`] failures in a row.
const RETRY: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_secs(10);
/// Failures in a row after which a base is given up: its snapshot keeps old files on the disk.
const FAILURES_MAX: u32 = 5;
/// If this member's clock is further than this behind the last entry in the bucket, that is
/// reported.
const SKEW_MAX: Duration = Duration::from_secs(60);
/// A base counts as at least this many full segments, or a small store would be copied all the
/// time.
const BASE_SEGMENTS_MIN: u64 = 8;
/// A segment weighs this fraction (1/256) of a full one besides its size: it costs a request.
const REQUEST_PART: u64 = 256;

/// Whether a base leads to this leader's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coverage {
    /// No survey has finished yet.
    Unknown,
    /// There is no base, or a gap follows the newest one.
    Broken,
    /// The coverage was whole, and then the bucket lost an object.
    Lost,
    Whole,
}

/// The next thing to do.
pub(super) enum UpkeepStep {
    Work(Upkeep),
    TakeSnapshot,
}

/// A leader's knowledge of its timeline during one term of leadership.
#[derive(Debug)]
pub(super) struct Chain {
    settings: Settings,
    pub(super) timeline: Timeline,
    coverage: Coverage,
    /// When the coverage was last whole.
    whole_at: Time,
    /// This member's segments have no gap after this entry, so a new base must not be older. A
    /// survey looks for this member's uploads only once they have reached this entry.
    gapless_from: u64,
    /// The end of this member's last upload.
    pub(super) uploaded: Option<Point>,
    /// The oldest point of the present span, and the number of spans.
    pub(super) first: Option<Point>,
    pub(super) spans: usize,
    /// The last base that this member has written.
    base: Option<Point>,
    base_bytes: u64,
    /// The weight of the segments since that base.
    segments_weight: u64,
    /// When the newest base was stored, in milliseconds since 1970; 0 until a survey has seen one.
    pub(super) base_stored_ms: u64,
    /// Whether a base is due for its age, for damage, or by command.
    pub(super) is_base_wanted: bool,
    /// Whether a base was given up since the last survey, which may free the space for it.
    has_base_failed: bool,
    writer: Option<BaseWriter>,
    pub(super) tasks: Tasks,
    survey_at: Time,
    /// Nothing begins before this time.
    pause_until: Time,
    failures: u32,
    pub(super) events: Vec<Event>,
}

impl Chain {
    /// Creates the state for a new leader, whose applied index is `index`.
    pub(super) fn new(settings: Settings, timeline: Timeline, index: u64, now: Time) -> Self {
        Self {
            settings,
            timeline,
            coverage: Coverage::Unknown,
            whole_at: now,
            gapless_from: index,
            uploaded: None,
            first: None,
            spans: 0,
            base: None,
            base_bytes: 0,
            segments_weight: 0,
            base_stored_ms: 0,
            is_base_wanted: false,
            has_base_failed: false,
            writer: None,
            tasks: Tasks::default(),
            survey_at: now,
            pause_until: now,
            failures: 0,
            events: Vec::new(),
        }
    }

    /// Returns the time from which changes may lack a base; `None` while they have one.
    pub(super) fn uncovered_since(&self) -> Option<Time> {
        (self.coverage != Coverage::Whole).then_some(self.whole_at)
    }

    /// Notes that entries up to `index` may be missing from the bucket.
    pub(super) fn on_gap(&mut self, since: Time, index: u64) {
        self.drop_waiting_base();
        self.gapless_from = self.gapless_from.max(index);
        if core::mem::replace(&mut self.coverage, Coverage::Broken) == Coverage::Whole {
            self.whole_at = since;
        }
    }

    pub(super) fn on_uploaded(&mut self, now: Time, name: &Name, bytes: u64) {
        if name.timeline == self.timeline {
            self.uploaded = Some(name.last);
            self.tasks.on_uploaded(now, &self.settings, *name, bytes);
            self.segments_weight += self.weight(1, bytes);
        }
    }

    fn weight(&self, count: u64, bytes: u64) -> u64 {
        bytes + count * (self.settings.segment_bytes / REQUEST_PART)
    }

    fn is_broken(&self) -> bool {
        matches!(self.coverage, Coverage::Broken | Coverage::Lost)
    }

    fn is_base_due(&self) -> bool {
        let base_bytes = self.base_bytes.max(BASE_SEGMENTS_MIN * self.settings.segment_bytes);
        match self.coverage {
            Coverage::Unknown => false,
            Coverage::Broken | Coverage::Lost => true,
            Coverage::Whole => self.is_base_wanted || self.segments_weight > base_bytes,
        }
    }

    /// The newest point that a survey must find. A base after a gap may be ahead of the uploads.
    fn newest_stored(&self) -> Option<Point> {
        self.uploaded.max(self.base).filter(|point| point.position.index >= self.gapless_from)
    }

    /// Whether a base has begun, and waits for the segments that lead to it.
    fn is_base_waiting(&self) -> bool {
        let (Some(writer), Some(stored)) = (&self.writer, self.newest_stored()) else {
            return false;
        };
        self.coverage == Coverage::Whole && stored.position.index < writer.point.position.index
    }

    /// Frees the snapshot of a base whose segments may never come.
    fn drop_waiting_base(&mut self) {
        if self.is_base_waiting() {
            self.writer = None;
            self.is_base_wanted = true;
        }
    }

    /// When the next survey is due. The first one waits for an upload, unless that fails.
    fn survey_at(&self, is_failing: bool) -> Option<Time> {
        match (self.coverage, self.newest_stored()) {
            (Coverage::Unknown, Some(_)) => Some(Time::ZERO),
            (Coverage::Unknown, None) if !is_failing => None,
            _ => Some(self.survey_at),
        }
    }

    /// When [`poll`](Self::poll) has something to do.
    pub(super) fn poll_timeout(&self, is_failing: bool) -> Option<Time> {
        if self.is_base_waiting() {
            return None;
        }
        let may_begin_base = self.is_base_due() && !is_failing;
        if may_begin_base || self.writer.is_some() || !self.tasks.is_empty() {
            return Some(self.pause_until);
        }
        let planned = self.survey_at(is_failing).into_iter().chain(self.tasks.sample_at()).min()?;
        Some(planned.max(self.pause_until))
    }

    /// Returns the next step, if one is due. `is_failing` says that uploads fail; no base begins
    /// then.
    pub(super) fn poll(&mut self, now: Time, is_failing: bool) -> Option<UpkeepStep> {
        if is_failing {
            self.drop_waiting_base();
        }
        if now < self.poll_timeout(is_failing)? {
            return None;
        }
        if let Some(writer) = self.writer.clone() {
            let bytes_aim = self.settings.segment_bytes;
            return Some(UpkeepStep::Work(Upkeep::Part { writer, bytes_aim }));
        }
        // Only a base that mends a gap goes before tasks. Otherwise a busy cluster, for which a
        // base is always due, would never delete old objects.
        let is_base_urgent = self.is_broken() && !is_failing && !self.has_base_failed;
        if !is_base_urgent {
            if let Some(task) = self.tasks.poll().or_else(|| self.tasks.poll_sample(now)) {
                return Some(UpkeepStep::Work(Upkeep::Task(task)));
            }
            if self.survey_at(is_failing).is_some_and(|at| at <= now) {
                let uploaded = self.newest_stored().map(|point| point.position);
                let survey = self.tasks.survey(now, self.settings, self.timeline, uploaded);
                return Some(UpkeepStep::Work(Upkeep::Survey(survey.into())));
            }
        }
        // If the snapshot turns out to be unusable, another one is requested after this pause.
        self.pause_until = now + RETRY;
        Some(UpkeepStep::TakeSnapshot)
    }

    /// Begins a base at `point`, if one is due and `point` is not before a gap. Returns whether a
    /// base has begun.
    pub(super) fn begin_base(
        &mut self,
        now: Time,
        snapshot: Arc<dyn StateRead>,
        point: Point,
        attempt: u32,
    ) -> bool {
        if self.writer.is_some() || !self.is_base_due() {
            return false;
        }
        // The store still lags behind the last gap.
        if point.position.index < self.gapless_from {
            return false;
        }
        let follows_gap = self.coverage == Coverage::Broken;
        self.writer = Some(BaseWriter::new(snapshot, self.timeline, point, attempt, follows_gap));
        self.pause_until = now;
        self.is_base_wanted = false;
        true
    }

    pub(super) fn on_done(&mut self, now: Time, outcome: UpkeepOutcome, is_failing: bool) {
        match outcome {
            UpkeepOutcome::Part(Ok(writer)) => self.on_part(now, writer),
            // The first part of the base is gone, so the base must be written anew.
            UpkeepOutcome::Part(Err(Fault::Damaged(..))) => {
                self.writer = None;
                self.is_base_wanted = true;
                self.pause_until = now + RETRY;
            }
            UpkeepOutcome::Part(Err(fault)) => {
                if self.has_failed_too_often(now, "write a base", fault) {
                    self.writer = None;
                    self.has_base_failed = true;
                    self.is_base_wanted = true;
                }
            }
            UpkeepOutcome::Survey(Ok(report)) => self.on_survey(now, report),
            UpkeepOutcome::Survey(Err(fault)) if fault.object().is_some() => {
                self.tasks.unreadable.push(fault);
            }
            // The failing uploads have already reported the fault. Avoid the long pause, so that a
            // base can begin as soon as uploads succeed again.
            UpkeepOutcome::Survey(Err(_)) if is_failing => {
                self.survey_at = now + survey::interval(&self.settings);
                self.pause_until = now + RETRY;
            }
            UpkeepOutcome::Survey(Err(fault)) => {
                if self.has_failed_too_often(now, "list the bucket", fault) {
                    self.survey_at = now + survey::interval(&self.settings);
                    // Credentials that may only write still give a complete backup.
                    if self.coverage == Coverage::Unknown {
                        self.coverage = Coverage::Broken;
                    }
                }
            }
            UpkeepOutcome::Task(task, done) => {
                if self.tasks.on_done(now, &self.settings, &task, done) {
                    // The next survey finds out what the damage has cost.
                    self.survey_at = self.survey_at.min(now + RETRY);
                }
            }
        }
    }

    /// Panics if the state is inconsistent, or if the timer `wake` is later than pending work. The
    /// latter is checked only with `is_idle`, when the caller could begin such work.
    pub(super) fn check_invariants(&self, now: Time, wake: Time, is_idle: bool, is_failing: bool) {
        let Self { coverage, writer, survey_at, pause_until, gapless_from, base, .. } = self;
        self.tasks.check_invariants(now, &self.settings);
        assert_eq!(self.events, [], "events of the timeline are not reported");
        assert!(
            *survey_at <= now + survey::interval(&self.settings) && *pause_until <= now + PAUSE,
            "at {now}, a survey is due at {survey_at}, and work rests until {pause_until}"
        );
        let is_covered = match coverage {
            Coverage::Unknown => writer.is_none() && base.is_none() && self.first.is_none(),
            Coverage::Whole | Coverage::Lost => self.first.is_some() && self.base_bytes > 0,
            Coverage::Broken => true,
        };
        assert!(
            is_covered
                && base.is_none_or(|base| base.position.index <= *gapless_from)
                && writer.as_ref().is_none_or(|writer| !writer.is_finished())
                && self.failures < FAILURES_MAX,
            "the coverage and the bases disagree: {self:?}"
        );
        let awaits_upload = *coverage == Coverage::Unknown && self.newest_stored().is_none();
        let is_base_wanted = *coverage != Coverage::Unknown && self.is_base_wanted;
        let needs_base = is_base_wanted || self.is_broken();
        let work = [
            ("the next part of a base", writer.as_ref().map(|_| now)),
            ("a base", (needs_base && !is_failing).then_some(now)),
            ("a planned task", (!self.tasks.is_empty()).then_some(now)),
            ("a sample", self.tasks.sample_at()),
            ("a survey", (!awaits_upload || is_failing).then_some(*survey_at)),
        ];
        for (what, at) in work.into_iter().filter(|_| is_idle && !self.is_base_waiting()) {
            let due = at.map_or(Time::FAR, |at| at.max(*pause_until));
            assert!(wake <= due, "{what} is due at {due}, but the timer is at {wake}");
        }
    }

    fn has_failed_too_often(&mut self, now: Time, what: &'static str, fault: Fault) -> bool {
        self.failures = (self.failures + 1) % FAILURES_MAX;
        let is_too_often = self.failures == 0;
        self.pause_until = now + if is_too_often { PAUSE } else { RETRY };
        self.events.extend(is_too_often.then_some(Event::Failed { what, fault }));
        is_too_often
    }

    fn on_part(&mut self, now: Time, writer: BaseWriter) {
        self.failures = 0;
        let BaseWriter { point, stored_bytes, .. } = writer;
        debug_assert!(
            self.is_broken()
                || self
                    .newest_stored()
                    .is_none_or(|stored| stored.position.index >= point.position.index),
            "a base has overtaken its segments: {self:?}"
        );
        // After another gap, this base no longer leads to the newest segments.
        if point.position.index < self.gapless_from {
            self.writer = None;
            return;
        }
        if !writer.is_finished() {
            self.writer = Some(writer);
            return;
        }
        if self.is_broken() {
            self.first = Some(point);
            self.spans += 1;
        }
        self.writer = None;
        self.coverage = Coverage::Whole;
        self.gapless_from = point.position.index;
        self.base = Some(point);
        self.base_bytes = stored_bytes;
        self.segments_weight = 0;
        self.events.push(Event::BaseWritten { revision: point.revision, bytes: stored_bytes });
        self.tasks.read_back(writer.names());
        self.survey_at = self.survey_at.min(now + PAUSE);
    }

    fn on_survey(&mut self, now: Time, mut report: SurveyReport) {
        self.failures = 0;
        self.has_base_failed = false;
        let interval = survey::interval(&self.settings);
        let is_behind = report.is_partial && report.tasks.iter().any(Task::reduces);
        self.survey_at = now + if is_behind { interval.min(PAUSE) } else { interval };
        self.spans = if report.is_partial { 1 } else { report.spans };
        self.tasks.on_survey(now, &mut report);
        let ahead = Duration::from_millis(report.ahead_ms);
        self.events.extend((ahead > SKEW_MAX).then_some(Event::ClockBehind(ahead)));
        // A gap has opened while the survey ran, so its result about the uploads is out of date.
        if self.is_broken() {
            return;
        }
        match report.own {
            Uploads::None => {}
            Uploads::In(own) => {
                self.coverage = Coverage::Whole;
                self.first = Some(own.first);
                self.base_bytes = own.base_bytes;
                self.segments_weight = self.weight(own.segments, own.segments_bytes);
                self.base_stored_ms = own.base_stored_ms;
                self.is_base_wanted |= own.needs_base;
            }
            Uploads::WithoutBase => self.on_uploads_without_base(now, &report),
        }
    }

    fn on_uploads_without_base(&mut self, now: Time, report: &SurveyReport) {
        let was_whole = self.coverage == Coverage::Whole;
        let has_earlier_span = report.spans > 0 && !report.is_partial;
        if was_whole || has_earlier_span {
            let why = "no base in the bucket leads to the newest changes".into();
            self.events.push(Event::Gap { why });
        }
        self.on_gap(now, self.uploaded.map_or(0, |end| end.position.index));
        if was_whole {
            self.coverage = Coverage::Lost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_is_due_after_a_gap_or_when_segments_outweigh_the_last() {
        let settings = Settings { key: 0, retention: PAUSE, segment_bytes: 100, seed: 0 };
        for (coverage, base_bytes, segments_weight, is_due) in [
            (Coverage::Whole, 0, 800, false),
            (Coverage::Whole, 0, 801, true),
            (Coverage::Whole, 900, 801, false),
            (Coverage::Unknown, 0, 801, false),
            (Coverage::Broken, 0, 0, true),
        ] {
            let new = Chain::new(settings, Timeline::default(), 0, Time::ZERO);
            let chain = Chain { coverage, base_bytes, segments_weight, ..new };
            assert_eq!(chain.is_base_due(), is_due, "{coverage:?} {base_bytes} {segments_weight}");
        }
    }
}
