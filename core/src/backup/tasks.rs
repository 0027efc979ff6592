//! Runs the tasks that a [survey](super::survey), the leader's periodic listing of the backup's
//! bucket, has planned, and keeps their results for the next survey.
//!
//! To *scrub* is to read stored objects again, a few at a time, so that damage is found before a
//! restore needs them. A *sample* is one recent small upload that is read between two surveys.
//!
//! Each task is safe by itself, whenever it runs. A task that finds damage cancels the remaining
//! ones, since they may rely on the damaged object.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::discriminant;

use super::bucket::{Bucket, Fault};
use super::change::Body;
use super::interface::{Event, Notice, Settings};
use super::merge::{MergeRun, MergedSegment};
use super::name::{Name, Position, Timeline};
use super::retention::Expired;
use super::survey::{self, Survey, SurveyReport};
use crate::time::{Duration, Time};

/// The most damaged objects that are remembered.
const DAMAGE_MAX: usize = 1_024;
/// The time between samples, by which a leader notices an emptied bucket long before its survey.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// Only uploads of at most this fraction (1/64) of a full segment are used as samples.
const SAMPLE_PART: u64 = 64;

/// The two sets of objects that are scrubbed, each in its own passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScrubSet {
    /// The newest base, which is a full copy of the store, and the segments of changes after it.
    Current,
    Older,
}

#[derive(Clone, Debug)]
pub(super) enum Task {
    /// Reads a recent upload.
    Sample(Name),
    /// Reads a new base.
    ReadBack(Vec<Name>),
    /// Reads the next objects of a set. `is_last` ends the pass.
    Scrub {
        names: Vec<Name>,
        set: ScrubSet,
        is_last: bool,
    },
    Expire(Expired),
    Merge(MergeRun),
    DeleteParts(MergedSegment),
}

impl Task {
    pub(super) const fn deletes(&self) -> bool {
        matches!(self, Self::Expire(_) | Self::DeleteParts(_))
    }

    /// Whether it leads to fewer objects.
    pub(super) const fn reduces(&self) -> bool {
        self.deletes() || matches!(self, Self::Merge(_))
    }

    /// Runs the task. Returns the damage that it has found, or why the bucket could not be used.
    pub(super) fn run(&self, bucket: &dyn Bucket) -> Result<Vec<Fault>, Fault> {
        let damage = |done: Result<(), Fault>| match done {
            Err(fault) if fault.object().is_some() => Some(Ok(fault)),
            other => other.err().map(Err),
        };
        let done = match self {
            Self::ReadBack(names) | Self::Scrub { names, .. } => {
                let read = |name| Body::read(bucket, name).map(drop);
                return names.iter().map(read).filter_map(damage).collect();
            }
            // Report only damage. Uploads already report an unreachable bucket, and the credentials
            // may not allow reading.
            Self::Sample(name) => {
                let fault = Body::read(bucket, name).err();
                return Ok(fault.into_iter().filter(|fault| fault.object().is_some()).collect());
            }
            Self::Expire(expired) => expired.delete(bucket),
            Self::Merge(run) => run.merge(bucket),
            Self::DeleteParts(replaced) => replaced.delete_parts(bucket),
        };
        damage(done).into_iter().collect()
    }

    const fn verb(&self) -> &'static str {
        match self {
            Self::Sample(_) | Self::ReadBack(_) | Self::Scrub { .. } => "read objects back",
            Self::Expire(_) => "delete expired objects",
            Self::Merge(_) => "merge segments",
            Self::DeleteParts(_) => "delete merged segments",
        }
    }
}

/// The progress of one pass over a set.
#[derive(Clone, Copy, Debug, Default)]
struct ScrubPass {
    /// The last object that was read; `None` between passes.
    until: Option<Name>,
    /// When the next pass may begin.
    next_at: Time,
}

/// The uploads that are read as samples.
#[derive(Clone, Copy, Debug)]
struct Samples {
    next: Name,
    due_at: Time,
    /// The newest upload, which is read after `next`.
    newest: Name,
}

/// The tasks of one leadership.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    planned: VecDeque<Task>,
    pub(super) damage: Vec<Fault>,
    /// Objects that could not be read since the last survey. Another leader may have deleted them,
    /// so they count as damage only if the next survey lists them.
    pub(super) unreadable: Vec<Fault>,
    pub(super) losses: usize,
    pub(super) objects: usize,
    /// Bases that were read back and are sound.
    pub(super) bases: u64,
    samples: Option<Samples>,
    merged_until: u64,
    passes: [ScrubPass; 2],
    /// The latest time seen on the bucket's clock, and this member's time then. It is extrapolated,
    /// because a full bucket stores nothing and so shows no newer time.
    bucket_clock: Option<(u64, Time)>,
    /// The earliest time of the next expiry. It backs off while the bucket refuses deletions,
    /// because each attempt reads a whole base.
    expire_at: Time,
    expire_failures: u32,
    pub(super) events: Vec<Event>,
    pub(super) notices: Vec<Notice>,
}

impl Tasks {
    pub(super) fn is_empty(&self) -> bool {
        self.planned.is_empty()
    }

    pub(super) fn poll(&mut self) -> Option<Task> {
        self.planned.pop_front()
    }

    pub(super) fn read_back(&mut self, base: Vec<Name>) {
        self.planned.push_front(Task::ReadBack(base));
    }

    pub(super) fn on_uploaded(&mut self, now: Time, settings: &Settings, name: Name, bytes: u64) {
        let is_small = bytes <= settings.segment_bytes / SAMPLE_PART;
        if is_small && survey::interval(settings) > SAMPLE_INTERVAL {
            let first = Samples { next: name, due_at: now + SAMPLE_INTERVAL, newest: name };
            self.samples.get_or_insert(first).newest = name;
        }
    }

    pub(super) fn sample_at(&self) -> Option<Time> {
        self.samples.map(|samples| samples.due_at)
    }

    pub(super) fn poll_sample(&mut self, now: Time) -> Option<Task> {
        let Samples { next, newest, .. } = self.samples.filter(|samples| samples.due_at <= now)?;
        self.samples = Some(Samples { next: newest, due_at: now + SAMPLE_INTERVAL, newest });
        Some(Task::Sample(next))
    }

    /// A lower bound of the bucket's clock, even if this member's clock runs a tenth too fast.
    fn bucket_ms(&self, now: Time) -> u64 {
        let Some((ms, at)) = self.bucket_clock else { return 0 };
        ms.saturating_add(survey::millis(now.since(at) * 9 / 10))
    }

    pub(super) fn survey(
        &self,
        now: Time,
        settings: Settings,
        timeline: Timeline,
        uploaded: Option<Position>,
    ) -> Survey {
        let due =
            |pass: ScrubPass| (pass.until.is_some() || pass.next_at <= now).then_some(pass.until);
        Survey {
            settings,
            timeline,
            uploaded,
            heartbeat: None,
            damage: [&self.damage[..], &self.unreadable].concat(),
            bucket_ms: self.bucket_ms(now),
            may_expire: self.expire_at <= now,
            merged_until: self.merged_until,
            scrubbed_until: self.passes.map(due),
        }
    }

    pub(super) fn on_survey(&mut self, now: Time, report: &mut SurveyReport) {
        if report.bucket_ms > self.bucket_ms(now) {
            self.bucket_clock = Some((report.bucket_ms, now));
        }
        self.losses = report.losses;
        self.objects = report.objects;
        self.planned.extend(report.tasks.drain(..));
        self.damage
            .retain(|known| report.damage.iter().any(|found| found.object() == known.object()));
        self.unreadable.clear();
        self.note_damage(core::mem::take(&mut report.damage));
    }

    /// Returns whether the task has found damage.
    pub(super) fn on_done(
        &mut self,
        now: Time,
        settings: &Settings,
        task: &Task,
        done: Result<Vec<Fault>, Fault>,
    ) -> bool {
        let damage = match done {
            Ok(damage) => damage,
            Err(fault) => {
                self.on_failed(now, settings, task, fault);
                return false;
            }
        };
        match task {
            Task::ReadBack(_) => self.bases += u64::from(damage.is_empty()),
            Task::Scrub { names, set, is_last } => {
                let pass = &mut self.passes[*set as usize];
                if pass.until.is_none() {
                    pass.next_at = now + survey::round(settings);
                }
                pass.until = names.last().copied().filter(|_| !is_last);
            }
            Task::Expire(_) => self.expire_failures = 0,
            Task::Merge(run) if damage.is_empty() => {
                self.merged_until = run.parts.last().map_or(0, Name::index);
            }
            Task::Sample(_) if !damage.is_empty() => self.samples = None,
            Task::Sample(_) | Task::Merge(_) | Task::DeleteParts(_) => {}
        }
        let is_damaged = !damage.is_empty();
        if is_damaged {
            self.planned.clear();
            self.unreadable.extend(damage);
        }
        is_damaged
    }

    pub(super) fn check_invariants(&self, now: Time, settings: &Settings) {
        let Self { damage, samples, passes, expire_at, expire_failures, .. } = self;
        assert_eq!(self.events, [], "events of tasks are not reported");
        assert_eq!(self.notices, [], "damage is not reported");
        if let Some((newest, older)) = damage.split_last() {
            let is_repeated = older.iter().any(|fault| fault.object() == newest.object());
            assert!(!is_repeated && damage.len() <= DAMAGE_MAX, "too much is noted: {damage:?}");
        }
        let has_frequent_surveys = survey::interval(settings) <= SAMPLE_INTERVAL;
        assert!(
            self.sample_at().is_none_or(|at| at <= now + SAMPLE_INTERVAL && !has_frequent_surveys),
            "at {now}, the samples {samples:?} do not come before a survey"
        );
        let latest = now + survey::round(settings);
        let is_timed = |pass: &ScrubPass| {
            pass.next_at <= latest && (pass.until.is_none() || pass.next_at > Time::ZERO)
        };
        assert!(passes.iter().all(is_timed), "at {now}, the rounds of reading are {passes:?}");
        assert!(
            *expire_at <= if *expire_failures == 0 { now } else { latest },
            "at {now}, expiry rests until {expire_at} after {expire_failures} failures"
        );
    }

    fn on_failed(&mut self, now: Time, settings: &Settings, task: &Task, fault: Fault) {
        self.events.push(Event::Failed { what: task.verb(), fault });
        // Drop the other tasks of this kind. If a deletion failed, drop merges too: they would only
        // add objects to a bucket from which nothing can be deleted.
        let is_futile = |other: &Task| {
            if discriminant(other) == discriminant(task) {
                return true;
            }
            task.deletes() && matches!(other, Task::Merge(_))
        };
        self.planned.retain(|other| !is_futile(other));
        if let Task::Expire(_) = task {
            let rest = survey::interval(settings) * ((1 << self.expire_failures.min(8)) - 1);
            self.expire_at = now + rest.min(survey::round(settings));
            self.expire_failures += 1;
        }
    }

    fn note_damage(&mut self, found: Vec<Fault>) {
        for fault in found {
            if !self.damage.iter().any(|known| known.object() == fault.object()) {
                // The newest damage matters most.
                self.damage.drain(..(self.damage.len() + 1).saturating_sub(DAMAGE_MAX));
                self.notices.push(Notice::Damaged(fault.clone()));
                self.damage.push(fault);
            }
        }
    }
}
