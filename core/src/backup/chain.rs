//! A leader's care for its timeline: a base must lead to its segments, and old objects must go.
//!
//! ```text
//!   elected --> Unknown --survey--> Whole --segments outweigh the base--> new base
//!                   '-----survey--> Broken <--gap, or a later survey--'
//!                                      '--new base--> Whole
//! ```

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::base::BaseWriter;
use super::bucket::Fault;
use super::job::{Survey, Upkeep, UpkeepOutcome};
use super::machine::{Event, Settings};
use super::name::{Name, Point, Timeline};
use crate::storage::StateRead;
use crate::time::{Duration, Time};

/// Time after a failure, and after [`FAILURES_MAX`] in a row.
const RETRY: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_secs(10);
/// Failures in a row after which a base is given up: its snapshot keeps old files on the disk.
const FAILURES_MAX: u32 = 5;
/// The longest time between surveys.
const SURVEY_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// A base weighs at least so many full segments, or a small store would be copied all the time.
const BASE_SEGMENTS_MIN: u64 = 8;
/// A segment weighs this fraction (1/256) of a full one besides its size: it costs a request.
const REQUEST_PART: u64 = 256;

/// Whether a base leads to this leader's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coverage {
    Unknown,
    Broken,
    /// It was whole, and then the bucket lost an object.
    Lost,
    Whole,
}

/// The next thing to do.
pub(super) enum Step {
    Work(Upkeep),
    TakeSnapshot,
}

/// One leadership's knowledge of its timeline.
pub(super) struct Chain {
    settings: Settings,
    pub(super) timeline: Timeline,
    coverage: Coverage,
    /// When the coverage was last whole.
    whole_at: Time,
    /// This member's segments have no gap after this entry, so a base must be at least as new. A
    /// survey must wait until the bucket has it.
    sound_from: u64,
    /// The end of this member's last upload.
    pub(super) uploaded: Option<Point>,
    /// The oldest point of the present span, and the number of spans.
    pub(super) first: Option<Point>,
    pub(super) spans: usize,
    base_bytes: u64,
    /// The weight of the segments since that base.
    segments_weight: u64,
    writer: Option<BaseWriter>,
    expired: Vec<Name>,
    survey_at: Time,
    /// Nothing begins before this time.
    pause_until: Time,
    failures: u32,
    pub(super) events: Vec<Event>,
}

impl Chain {
    /// Begins a leadership, in which entry `index` is applied.
    pub(super) fn new(settings: Settings, timeline: Timeline, index: u64, now: Time) -> Self {
        Self {
            settings,
            timeline,
            coverage: Coverage::Unknown,
            whole_at: now,
            sound_from: index,
            uploaded: None,
            first: None,
            spans: 0,
            base_bytes: 0,
            segments_weight: 0,
            writer: None,
            expired: Vec::new(),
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

    /// Entries up to `index` may be missing in the bucket.
    pub(super) fn on_gap(&mut self, since: Time, index: u64) {
        self.sound_from = self.sound_from.max(index);
        if core::mem::replace(&mut self.coverage, Coverage::Broken) == Coverage::Whole {
            self.whole_at = since;
        }
    }

    pub(super) fn on_uploaded(&mut self, name: &Name, bytes: u64) {
        if name.timeline == self.timeline {
            self.uploaded = Some(name.last);
            self.segments_weight += self.weight((1, bytes));
        }
    }

    fn weight(&self, (count, bytes): (u64, u64)) -> u64 {
        bytes + count * (self.settings.segment_bytes / REQUEST_PART)
    }

    fn is_broken(&self) -> bool {
        matches!(self.coverage, Coverage::Broken | Coverage::Lost)
    }

    fn is_base_due(&self) -> bool {
        let base_bytes = self.base_bytes.max(BASE_SEGMENTS_MIN * self.settings.segment_bytes);
        self.is_broken() || self.coverage == Coverage::Whole && self.segments_weight > base_bytes
    }

    fn surveyed(&self) -> Option<Point> {
        self.uploaded.filter(|it| it.position.index >= self.sound_from)
    }

    /// When [`poll`](Self::poll) has something to do.
    pub(super) fn poll_timeout(&self) -> Option<Time> {
        let has_work = self.writer.is_some() || self.is_base_due() || !self.expired.is_empty();
        let survey_at = self.surveyed().map(|_| self.survey_at.max(self.pause_until));
        has_work.then_some(self.pause_until).or(survey_at)
    }

    /// `is_failing`: uploads fail, so only a base that has begun goes on, until it is given up.
    pub(super) fn poll(&mut self, now: Time, is_failing: bool) -> Option<Step> {
        self.poll_timeout().filter(|at| *at <= now)?;
        if let Some(writer) = self.writer.clone() {
            return Some(Step::Work(Upkeep::Part {
                writer,
                bytes_aim: self.settings.segment_bytes,
            }));
        }
        if is_failing {
            self.pause_until = now + RETRY;
            return None;
        }
        if !self.expired.is_empty() && self.coverage == Coverage::Whole {
            return Some(Step::Work(Upkeep::Delete(core::mem::take(&mut self.expired))));
        }
        // A cluster that writes one base after the other must still delete old ones.
        let is_survey_due = !self.is_broken() && self.survey_at <= now;
        if let Some(uploaded) = self.surveyed().filter(|_| is_survey_due) {
            let retention_ms = self.settings.retention.as_millis().try_into().unwrap_or(u64::MAX);
            let (timeline, uploaded) = (self.timeline, uploaded.position);
            return Some(Step::Work(Upkeep::Survey { timeline, uploaded, retention_ms }));
        }
        // If the snapshot is of no use, another one is asked for then.
        self.pause_until = now + RETRY;
        self.is_base_due().then_some(Step::TakeSnapshot)
    }

    /// Begins a base at `point`, if one is due and can be there. Returns whether it does.
    pub(super) fn begin_base(
        &mut self,
        now: Time,
        snapshot: Arc<dyn StateRead>,
        (point, attempt): (Point, u32),
    ) -> bool {
        if self.writer.is_some() || !self.is_base_due() || point.position.index < self.sound_from {
            return false;
        }
        let follows_gap = self.coverage == Coverage::Broken;
        self.writer = Some(BaseWriter::new(snapshot, self.timeline, point, attempt, follows_gap));
        self.pause_until = now;
        true
    }

    pub(super) fn on_done(&mut self, now: Time, outcome: UpkeepOutcome) {
        match outcome {
            UpkeepOutcome::Part(Ok(writer)) => self.on_part(writer),
            UpkeepOutcome::Part(Err(fault)) => {
                if self.has_failed_too_often(now, "write a base", fault) {
                    self.writer = None;
                }
            }
            UpkeepOutcome::Survey(Ok(survey)) => self.on_survey(now, survey),
            UpkeepOutcome::Survey(Err(fault)) => {
                if self.has_failed_too_often(now, "list the bucket", fault) {
                    self.plan_survey(now);
                    // Credentials that may only write still give a complete backup.
                    if self.coverage == Coverage::Unknown {
                        self.coverage = Coverage::Broken;
                    }
                }
            }
            UpkeepOutcome::Deleted(Ok(())) => {}
            UpkeepOutcome::Deleted(Err(fault)) => {
                self.events.push(Event::Failed { what: "delete expired objects", fault });
            }
        }
    }

    fn has_failed_too_often(&mut self, now: Time, what: &'static str, fault: Fault) -> bool {
        self.failures = (self.failures + 1) % FAILURES_MAX;
        let is_too_often = self.failures == 0;
        self.pause_until = now + if is_too_often { PAUSE } else { RETRY };
        self.events.extend(is_too_often.then_some(Event::Failed { what, fault }));
        is_too_often
    }

    fn on_part(&mut self, writer: BaseWriter) {
        self.failures = 0;
        let BaseWriter { point, stored_bytes, .. } = writer;
        // After another gap, this base no longer leads to the newest segments.
        let is_useful = point.position.index >= self.sound_from;
        if is_useful && writer.is_finished() {
            if self.is_broken() {
                (self.first, self.spans) = (Some(point), self.spans + 1);
            }
            (self.coverage, self.sound_from) = (Coverage::Whole, point.position.index);
            (self.base_bytes, self.segments_weight) = (stored_bytes, 0);
            self.events.push(Event::BaseWritten { revision: point.revision, bytes: stored_bytes });
        }
        self.writer = (is_useful && !writer.is_finished()).then_some(writer);
    }

    fn on_survey(&mut self, now: Time, survey: Survey) {
        self.failures = 0;
        self.plan_survey(now);
        (self.spans, self.expired) = (survey.spans, survey.expired);
        match survey.own {
            // A gap has come meanwhile.
            _ if self.is_broken() => {}
            Some(own) => {
                (self.coverage, self.first) = (Coverage::Whole, Some(own.first));
                (self.base_bytes, self.segments_weight) =
                    (own.base_bytes, self.weight(own.segments));
            }
            None => {
                let why = "no base in the bucket leads to the newest changes".into();
                self.events.extend((survey.spans > 0).then_some(Event::Gap { why }));
                let was_whole = self.coverage == Coverage::Whole;
                self.on_gap(now, self.uploaded.map_or(0, |it| it.position.index));
                if was_whole {
                    self.coverage = Coverage::Lost;
                }
            }
        }
    }

    fn plan_survey(&mut self, now: Time) {
        self.survey_at = now + SURVEY_INTERVAL_MAX.min(self.settings.retention / 4);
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
