//! A *survey* lists the leader's timeline in the backup bucket, and plans the [tasks](super::tasks)
//! that merge, expire and *scrub* (read and verify) its objects.
//!
//! A *timeline* holds the objects of one cluster history: *bases*, which are full copies of the
//! store, and *segments* of changes. A *span* is a base and the segments that follow it without a
//! gap.
//!
//! Invariant: memory use is bounded. If a timeline has too many objects, for example because an
//! earlier release has not merged them, a survey sees only the oldest and the newest. Later surveys
//! see more as those objects are merged or expire.

mod invariants;

use alloc::vec::Vec;

use self::invariants::SurveyPlan;
use super::bucket::{Bucket, Fault, Folder, Listed, Object};
use super::catalog::{Catalog, Span};
use super::heartbeat::{HEARTBEATS_MAX, Heartbeat, HeartbeatName};
use super::interface::Settings;
use super::name::{Kind, Name, Point, Position, Timeline};
use super::retention::Expired;
use super::tasks::{ScrubSet, Task};
use super::{losses, merge, retention};
use crate::time::Duration;

/// If a listing has over three times this many segments or parts, only this many are kept at each
/// end.
pub(super) const WINDOW: usize = 8_192;
/// The longest time between surveys. `DAY` is the longest between two scrubs of an object that the
/// newest state needs, and between two bases.
const SURVEY_INTERVAL_MAX: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(86_400);
/// How much one survey scrubs of each set, in full segments. It scrubs more of the current set if
/// that is needed to finish a round in time.
const CHECKED_SEGMENTS: u64 = 8;
/// Most objects of each set that one survey scrubs.
const CHECKED_MAX: usize = 2_048;

/// The time between surveys.
pub(super) fn interval(settings: &Settings) -> Duration {
    SURVEY_INTERVAL_MAX.min(settings.retention / 4)
}

/// The time in which all objects that the newest state needs are read again.
pub(super) fn round(settings: &Settings) -> Duration {
    DAY.min(settings.retention / 4)
}

pub(super) fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// A leader's knowledge before a survey.
pub(super) struct Survey {
    pub(super) settings: Settings,
    pub(super) timeline: Timeline,
    /// The end of its last upload or base, if a base should lead there.
    pub(super) uploaded: Option<Position>,
    /// Its present heartbeat, which the bucket may not have yet.
    pub(super) heartbeat: Option<Heartbeat>,
    pub(super) damage: Vec<Fault>,
    /// The bucket's clock has reached this time.
    pub(super) bucket_ms: u64,
    pub(super) may_expire: bool,
    pub(super) merged_until: u64,
    /// For each [`ScrubSet`]: `None` if no scrub is due, else the last object that was read, if
    /// any.
    pub(super) scrubbed_until: [Option<Option<Name>>; 2],
}

/// The results of one survey of the bucket.
pub(super) struct SurveyReport {
    pub(super) own: Uploads,
    pub(super) spans: usize,
    pub(super) objects: usize,
    /// Whether the middle of the list was left out.
    pub(super) is_partial: bool,
    /// The damaged objects that are still there, and the parts that bases lack.
    pub(super) damage: Vec<Fault>,
    /// Gaps in which the bucket has lost objects.
    pub(super) losses: usize,
    /// The distance by which the last entry's time is ahead of the leader's clock.
    pub(super) ahead_ms: u64,
    pub(super) bucket_ms: u64,
    pub(super) tasks: Vec<Task>,
}

/// The place of a leader's uploads in the bucket.
pub(super) enum Uploads {
    /// The leader had uploaded nothing before the survey.
    None,
    In(OwnSpan),
    /// No base leads to them.
    WithoutBase,
}

pub(super) struct OwnSpan {
    pub(super) first: Point,
    /// The space that its newest base takes, and when that was stored.
    pub(super) base_bytes: u64,
    pub(super) base_stored_ms: u64,
    /// The number of segments since, and the space that they take.
    pub(super) segments: u64,
    pub(super) segments_bytes: u64,
    /// Whether that base has reached its age, or a newer one is damaged.
    pub(super) needs_base: bool,
}

/// The oldest and the newest of the objects that it is given.
#[derive(Default)]
struct OldestAndNewest {
    objects: Vec<Object>,
    is_partial: bool,
}

impl OldestAndNewest {
    fn push(&mut self, object: Object) {
        if self.objects.len() == 3 * WINDOW {
            self.is_partial = true;
            self.trim();
        }
        self.objects.push(object);
    }

    fn trim(&mut self) {
        if self.is_partial {
            self.objects.sort_unstable();
            self.objects.drain(WINDOW..self.objects.len() - WINDOW);
        }
    }
}

impl Survey {
    pub(super) fn run(self, bucket: &dyn Bucket, now_ms: u64) -> Result<SurveyReport, Fault> {
        let mut segments = OldestAndNewest::default();
        let mut parts = OldestAndNewest::default();
        let mut heartbeats = Vec::new();
        let mut count = 0;
        let mut bucket_ms = self.bucket_ms;
        bucket.visit(Folder::Timeline(self.timeline), &mut |listed| match listed {
            Listed::Object(object) => {
                count += 1;
                bucket_ms = bucket_ms.max(object.stored_ms);
                match object.name.kind {
                    Kind::Segment { .. } => segments.push(object),
                    Kind::Part { .. } => parts.push(object),
                }
            }
            Listed::Heartbeat(name, stored_ms) if heartbeats.len() < HEARTBEATS_MAX => {
                bucket_ms = bucket_ms.max(stored_ms);
                heartbeats.push((name, stored_ms));
            }
            _ => {}
        })?;
        heartbeats.sort_unstable();
        segments.trim();
        parts.trim();
        let is_partial = segments.is_partial || parts.is_partial;
        let mut objects = segments.objects;
        objects.append(&mut parts.objects);
        objects.sort_unstable();
        let is_listed =
            |name: &Name| objects.binary_search_by_key(name, |object| object.name).is_ok();
        let damage = self.damage.iter().filter(|fault| fault.object().is_some_and(is_listed));
        let damage: Vec<Fault> = damage.cloned().collect();
        let catalog = Catalog::load_without(bucket, objects, &damage)?;
        let own = self.uploaded.map(|end| catalog.span_of(bucket, end)).transpose()?;
        let tasks = self.plan(&catalog, own.flatten(), &heartbeats, now_ms, bucket_ms);
        let last_ms = catalog.objects.last().map_or(0, |object| object.name.last.time_ms);
        let own = match own.flatten().and_then(|span| self.describe(span, &catalog, bucket_ms)) {
            Some(span) => Uploads::In(span),
            None if self.uploaded.is_some() => Uploads::WithoutBase,
            None => Uploads::None,
        };
        let count_losses = || losses::count(bucket, &catalog, &heartbeats, self.heartbeat.as_ref());
        Ok(SurveyReport {
            own,
            spans: catalog.spans.len(),
            objects: count,
            is_partial,
            losses: if is_partial { 0 } else { count_losses() },
            damage: if parts.is_partial { damage } else { catalog.faults },
            ahead_ms: last_ms.saturating_sub(now_ms),
            bucket_ms,
            tasks,
        })
    }

    fn plan(
        &self,
        catalog: &Catalog,
        own: Option<&Span>,
        heartbeats: &[(HeartbeatName, u64)],
        now_ms: u64,
        bucket_ms: u64,
    ) -> Vec<Task> {
        let Settings { retention, segment_bytes, .. } = self.settings;
        let cutoff = |age| retention::cutoff_ms(now_ms, bucket_ms, millis(age));
        let abandoned = retention::abandoned(catalog, cutoff(SURVEY_INTERVAL_MAX.min(retention)));
        let expired = retention::expired(catalog, heartbeats, cutoff(retention));
        let (abandoned, expired) =
            if self.may_expire { (abandoned, expired) } else { (None, None) };
        let gone_until = expired.as_ref().map_or(0, Expired::until);
        let mut sound = catalog.objects.clone();
        sound.retain(|object| !catalog.faults.iter().any(|fault| fault.is_about(&object.name)));
        // Delete the parts of merged segments first, since the merged segment itself may expire.
        let mut tasks: Vec<_> =
            merge::replaced(&sound).into_iter().map(Task::DeleteParts).collect();
        tasks.extend(abandoned.into_iter().chain(expired).map(Task::Expire));
        tasks.extend(self.checks(catalog, own, gone_until));
        let periods = heartbeats.iter().map(|(name, _)| name).filter(|name| !name.is_probe());
        let mut terms: Vec<_> = periods.map(|name| (name.term, name.index)).collect();
        terms.dedup_by_key(|(term, _)| *term);
        let terms: Vec<u64> = terms.into_iter().map(|(_, index)| index).collect();
        let runs =
            |span| merge::runs(span, self.merged_until.max(gone_until), &terms, segment_bytes);
        // Do not merge spans that a recovery has abandoned: their merged segments would look like
        // the newest objects.
        let is_earlier = |span: &&Span| own.is_some_and(|own| span.last() < own.first());
        let spans = catalog.spans.iter().filter(is_earlier).chain(own);
        tasks.extend(spans.flat_map(runs).map(Task::Merge));
        if cfg!(debug_assertions) {
            let survey = self;
            let clocks_ms = [now_ms, bucket_ms];
            let tasks = &tasks[..];
            SurveyPlan { survey, catalog, own, heartbeats, clocks_ms, gone_until, tasks }
                .check_invariants();
        }
        tasks
    }

    /// Plans the next scrub of each set, among the objects after entry `from`.
    fn checks(&self, catalog: &Catalog, own: Option<&Span>, from: u64) -> Vec<Task> {
        let newest = own.or(catalog.spans.last()).and_then(|span| span.bases.last());
        let Some(newest) = newest.map(|base| base.parts[0].name) else { return Vec::new() };
        let mut used: Vec<&Object> = catalog.spans.iter().flat_map(|span| &span.segments).collect();
        used.extend(catalog.spans.iter().flat_map(|span| &span.bases).flat_map(|base| &base.parts));
        used.retain(|object| object.name.index() > from);
        used.sort_unstable();
        let (older, current) = used.split_at(used.partition_point(|object| object.name < newest));
        let least = CHECKED_SEGMENTS * self.settings.segment_bytes;
        let surveys = millis(round(&self.settings)) / millis(interval(&self.settings)).max(1);
        let needed = current.iter().map(|object| object.bytes).sum::<u64>() / surveys.max(1);
        let current = self.check(ScrubSet::Current, current, least.max(needed));
        current.into_iter().chain(self.check(ScrubSet::Older, older, least)).collect()
    }

    /// Plans to scrub about `bytes` more bytes of a set, if its scrub is due.
    fn check(&self, set: ScrubSet, objects: &[&Object], mut bytes: u64) -> Option<Task> {
        let until = self.scrubbed_until[set as usize]?;
        let left = &objects[objects.partition_point(|object| Some(object.name) <= until)..];
        let mut names = Vec::new();
        for object in left.iter().take(CHECKED_MAX) {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(object.bytes);
            names.push(object.name);
        }
        Some(Task::Scrub { is_last: names.len() == left.len(), names, set })
    }

    fn describe(&self, span: &Span, catalog: &Catalog, bucket_ms: u64) -> Option<OwnSpan> {
        let base = span.bases.last()?;
        let index = base.point.position.index;
        let base_stored_ms = base.parts.last()?.stored_ms;
        let since = span.segments.iter().filter(|segment| segment.name.index() > index);
        let segments = since.clone().count() as u64;
        let age_max = millis(DAY.min(self.settings.retention));
        let is_aged = segments > 0 && bucket_ms.saturating_sub(base_stored_ms) >= age_max;
        let is_newer_base = |name: &Name| name.after().is_none() && name.index() > index;
        let is_replaced = catalog.faults.iter().filter_map(Fault::object).any(is_newer_base);
        Some(OwnSpan {
            first: span.first(),
            base_bytes: base.parts.iter().map(|part| part.bytes).sum(),
            base_stored_ms,
            segments,
            segments_bytes: since.map(|segment| segment.bytes).sum(),
            needs_base: is_aged || is_replaced,
        })
    }
}
