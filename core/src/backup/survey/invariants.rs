//! Checks the tasks that a *survey*, the leader's periodic listing of the backup's bucket, has
//! planned. Whatever the bucket holds, each task must be allowed, and no task that is due may be
//! left out.

use alloc::vec::Vec;

use super::{CHECKED_MAX, SURVEY_INTERVAL_MAX, Survey, millis};
use crate::backup::bucket::Object;
use crate::backup::catalog::{Base, Catalog, Span};
use crate::backup::heartbeat::HeartbeatName;
use crate::backup::merge::{BYTES_PER_PART, LARGE_PART, MERGED_SEGMENTS, MergeRun, MergedSegment};
use crate::backup::name::{Kind, Name};
use crate::backup::retention::Expired;
use crate::backup::tasks::{ScrubSet, Task};
use crate::time::Duration;

/// The tasks of a survey, and what they were planned from.
pub(super) struct SurveyPlan<'a> {
    pub(super) survey: &'a Survey,
    pub(super) catalog: &'a Catalog,
    pub(super) own: Option<&'a Span>,
    pub(super) heartbeats: &'a [(HeartbeatName, u64)],
    /// The member's time and the bucket's.
    pub(super) clocks_ms: [u64; 2],
    /// The last entry of the objects that expire.
    pub(super) gone_until: u64,
    pub(super) tasks: &'a [Task],
}

impl SurveyPlan<'_> {
    pub(super) fn check_invariants(&self) {
        let Self { catalog, own, .. } = *self;
        assert!(catalog.objects.is_sorted(), "the objects of a catalog are not in order");
        assert!(self.heartbeats.is_sorted(), "the heartbeats of a survey are not in order");
        catalog.spans.iter().for_each(check_span);
        let mut runs = Vec::new();
        let mut replaced = Vec::new();
        let mut expired = None;
        for task in self.tasks {
            assert!(
                self.survey.may_expire || !matches!(task, Task::Expire(_)),
                "{task:?} is early"
            );
            match task {
                Task::Merge(run) => runs.push(run),
                Task::DeleteParts(parts) => replaced.push(parts),
                Task::Expire(objects) if objects.replacements.is_empty() => {
                    self.check_abandoned(objects)
                }
                Task::Expire(objects) => expired = Some(objects),
                _ => {}
            }
        }
        self.check_expired(expired);
        self.check_replaced(&replaced);
        [ScrubSet::Current, ScrubSet::Older].into_iter().for_each(|set| self.check_reads(set));
        let mut runs = &runs[..];
        let earlier =
            catalog.spans.iter().filter(|span| own.is_some_and(|own| span.last() < own.first()));
        for span in earlier.chain(own) {
            self.check_merges(span, &mut runs);
        }
        assert!(runs.is_empty(), "merges are not of the leader's history: {runs:?}");
    }

    /// Only the last of several consecutive old bases stays. Old objects before that base expire.
    fn check_expired(&self, expired: Option<&Expired>) {
        let cutoff = self.ago_ms(self.survey.settings.retention);
        let is_old =
            |object: &Object| object.stored_ms < cutoff && object.name.last.time_ms < cutoff;
        let kept_from = match (expired, &self.catalog.spans[..]) {
            (_, [only]) if self.survey.may_expire => {
                let old = only.bases.iter().take_while(|base| base.parts.iter().all(is_old));
                old.last().map(|base| base.point.position.index)
            }
            _ => None,
        };
        let read_back =
            expired.and_then(|expired| expired.replacements.iter().map(Name::index).min());
        let Some(kept_from) = kept_from.or(read_back) else { return };
        let due = self
            .catalog
            .objects
            .iter()
            .filter(|object| object.name.index() < kept_from && is_old(object));
        let names = expired.map_or(&[][..], |expired| &expired.names);
        assert!(
            names.iter().rev().eq(due.map(|object| &object.name))
                && read_back.is_none_or(|index| index == kept_from),
            "{expired:?} is not what is older than {cutoff} ms and before entry {kept_from}"
        );
        let mut periods = self.heartbeats.iter().filter(|(name, _)| !name.is_probe()).skip(1);
        let has_ended = |(name, stored_ms): &&(HeartbeatName, u64)| {
            let is_over =
                name.is_probe() || periods.next().is_some_and(|(next, _)| next.index < kept_from);
            is_over && *stored_ms < cutoff
        };
        let due: Vec<_> = self.heartbeats.iter().filter(has_ended).map(|(name, _)| *name).collect();
        let mut gone = expired.map_or_else(Vec::new, |expired| expired.heartbeats.clone());
        gone.sort_unstable();
        assert_eq!(gone, due, "the heartbeats that expire are not those before entry {kept_from}");
    }

    /// No base that is complete, or may still be written, loses a part.
    fn check_abandoned(&self, abandoned: &Expired) {
        let cutoff = self.ago_ms(SURVEY_INTERVAL_MAX.min(self.survey.settings.retention));
        let objects = &self.catalog.objects;
        assert!(!abandoned.names.is_empty(), "a task deletes nothing");
        for name in &abandoned.names {
            let object = &objects[objects.partition_point(|object| object.name < *name)];
            assert!(
                matches!(name.kind, Kind::Part { is_last: false, .. })
                    && object.stored_ms < cutoff
                    && self.bases().all(|base| base.parts.binary_search(object).is_err()),
                "{object:?} is deleted as an abandoned part from before {cutoff} ms"
            );
        }
    }

    /// The longest sound segment replaces the others that have the same end.
    fn check_replaced(&self, replaced: &[&MergedSegment]) {
        let is_sound = |name: &Name| !self.catalog.faults.iter().any(|fault| fault.is_about(name));
        for MergedSegment { merged, parts } in replaced {
            let is_within = |part: &Name| {
                let [from, own] = [part, merged].map(|name| name.after().map(|after| after.index));
                part != merged && own.is_some() && from >= own && part.index() <= merged.index()
            };
            assert!(is_sound(merged) && parts.iter().all(is_within), "{merged} lacks {parts:?}");
        }
        for pair in self.catalog.objects.windows(2) {
            let long = pair[0].name;
            let short = pair[1].name;
            let is_part = long.last == short.last && long != short && short.after().is_some();
            if is_part && is_sound(&long) && is_sound(&short) {
                let merged = replaced.iter().find(|task| task.merged.last == short.last);
                let is_deleted = merged.is_some_and(|task| task.parts.contains(&short));
                assert!(is_deleted, "{short} stays beside {long}");
            }
        }
    }

    /// A scrub set that is due is read on from where its last task ended, and no object is skipped.
    fn check_reads(&self, set: ScrubSet) {
        let task = self.tasks.iter().find_map(|task| match task {
            Task::Scrub { names, set: its, is_last } if *its == set => Some((names, *is_last)),
            _ => None,
        });
        let newest = self.own.or(self.catalog.spans.last()).and_then(|span| span.bases.last());
        let due = self.survey.scrubbed_until[set as usize].zip(newest);
        assert_eq!(task.is_some(), due.is_some(), "{set:?} is read by {task:?}, due is {due:?}");
        let (Some((names, is_last)), Some((until, newest))) = (task, due) else { return };
        let segments = self.catalog.spans.iter().flat_map(|span| &span.segments);
        let used =
            segments.chain(self.bases().flat_map(|base| &base.parts)).map(|object| object.name);
        let is_left = |name: &Name| {
            let is_current = *name >= newest.parts[0].name;
            is_current == (set == ScrubSet::Current)
                && name.index() > self.gone_until
                && Some(*name) > until
        };
        let mut left: Vec<Name> = used.filter(is_left).collect();
        left.sort_unstable();
        assert!(
            left.starts_with(names)
                && is_last == (left.len() == names.len())
                && (usize::from(!is_last)..=CHECKED_MAX).contains(&names.len()),
            "{set:?} is read by {task:?}, but {} objects are left after {until:?}",
            left.len()
        );
    }

    /// Takes the runs of this span from the front of `runs`. Each run has all neighbours that may
    /// be merged, up to its limits. Only the last ones, which may become more, are in no run.
    fn check_merges(&self, span: &Span, runs: &mut &[&MergeRun]) {
        let full = self.survey.settings.segment_bytes;
        let segments = &span.segments;
        let from = self.survey.merged_until.max(self.gone_until);
        let mut periods: Vec<_> =
            self.heartbeats.iter().filter(|(name, _)| !name.is_probe()).collect();
        periods.dedup_by_key(|(name, _)| name.term);
        // Heartbeats of two copies of a cluster do not say where a term begins.
        if !periods.is_sorted_by_key(|(name, _)| name.index) {
            return *runs = &[];
        }
        let has = |at: usize, index| {
            segments[at - 1].name.index() < index && index <= segments[at].name.index()
        };
        let may_merge = |at: usize| {
            segments[at].bytes < full / LARGE_PART
                && segments[at].name.index() > from
                && segments[at - 1].name.last.time_ms <= segments[at].name.last.time_ms
                && !span.bases.iter().any(|base| has(at, base.point.position.index))
        };
        let may_join =
            |at: usize| may_merge(at) && !periods.iter().any(|(name, _)| has(at, name.index));
        let is_full = |count: usize, bytes: u64| {
            count as u64 >= (full / BYTES_PER_PART).max(4) || bytes >= MERGED_SEGMENTS * full
        };
        // The first segment shows where the first base joins.
        let mut at = 1;
        while at < segments.len() {
            let mut end = at + 1;
            let mut bytes = segments[at].bytes;
            while may_merge(at)
                && end < segments.len()
                && !is_full(end - at, bytes)
                && may_join(end)
            {
                (end, bytes) = (end + 1, bytes + segments[end].bytes);
            }
            let parts = &segments[at..end];
            if parts.len() > 1 && (end < segments.len() || is_full(parts.len(), bytes)) {
                let run = runs.split_off_first();
                assert!(
                    run.is_some_and(|run| run.after == segments[at - 1].name.last.position
                        && run.parts.iter().eq(parts.iter().map(|part| &part.name))),
                    "the next merge is {run:?}, not that of {parts:?}"
                );
            }
            at = end;
        }
    }

    /// The time that is at least so long ago by both clocks.
    fn ago_ms(&self, age: Duration) -> u64 {
        self.clocks_ms[0].min(self.clocks_ms[1]).saturating_sub(millis(age))
    }

    fn bases(&self) -> impl Iterator<Item = &Base> {
        self.catalog.spans.iter().flat_map(|span| &span.bases)
    }
}

/// A span has complete bases, and segments without a gap.
fn check_span(span: &Span) {
    let mut reached = span.first().position.index;
    for Object { name, .. } in &span.segments {
        let joins =
            name.after().is_some_and(|after| after.index <= reached && reached < name.index());
        assert!(joins, "{name} does not continue a span at entry {reached}");
        reached = name.index();
    }
    for Base { point, parts } in &span.bases {
        let is_in_place = |(at, part): (usize, &Object)| {
            let place = (at as u32, at + 1 == parts.len());
            let Kind::Part { number, is_last, .. } = part.name.kind else { return false };
            (number, is_last) == place
        };
        assert!(
            parts.iter().enumerate().all(is_in_place) && point.position.index <= reached,
            "{parts:?} is no base of a span that ends at entry {reached}"
        );
    }
}
