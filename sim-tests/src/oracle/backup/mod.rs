//! Checks the cluster's backup, with the same functions that the restore commands use.
//!
//! - `restore`: a restore of a revision that the bucket covers equals the model: keys, history,
//!   leases and users. At the end of a run, the newest one has all entries, whatever was damaged.
//!   [`times`] checks the state that a time means, and [`forks`] the choice among clusters.
//! - `retention`: no deletion takes a state away that the cluster has had within the retention
//!   time, by the simulator's clock. A full bucket keeps nothing that has expired.
//!
//! A timeline is the backup of one cluster since it was founded or restored. It consists of bases
//! (full copies of the store) and segments (the changes of consecutive entries). A span is a base
//! and the segments that follow it without a gap.

mod forks;
mod times;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::backup::{
    Base, BucketRead as _, Catalog, Contents, History, Inventory, Object, Point, Span, Target,
    Timeline, Wanted, raised_revision,
};
use quorate_core::mvcc::Mvcc;
use quorate_core::rng::sample;
use quorate_core::time::Time;
use quorate_io_sim::world::bucket::{BucketObservation, Objects};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::restores::{Restored, restore};

use super::wrong;
use crate::history::Recorder;
use crate::model::{Model, Settings, equal};

/// The number of random revisions that are restored from the final bucket.
const FINAL_SAMPLES: u64 = 3;
/// The number of earlier states of the bucket from which one random revision is restored.
const EARLIER_BUCKETS_MAX: usize = 3;

/// The oracles `restore` and `retention`.
#[derive(Default)]
pub(super) struct Backup {
    /// When the entries up to an index were first committed.
    committed_at: BTreeMap<u64, Time>,
    /// The contents of the bucket before each of the first deletions.
    earlier: Vec<Objects>,
}

/// A timeline, with the spans that remain without its damaged objects.
struct LoadedTimeline {
    timeline: Timeline,
    contents: Contents,
    catalog: Catalog,
}

impl Observer for Backup {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Committed { entries, .. } = seen
            && let Some(last) = entries.last().map(|entry| entry.index.get())
            && self.committed_at.last_key_value().is_none_or(|(index, _)| *index < last)
        {
            self.committed_at.insert(last, at);
        }
        Ok(())
    }
}

impl Backup {
    pub(super) fn check(
        &mut self,
        at: Time,
        seen: &BucketObservation,
        truth: &Recorder,
        settings: Settings,
    ) -> Result<(), Violation> {
        match seen {
            BucketObservation::Deleted { before, after, retention } => {
                if self.earlier.len() < EARLIER_BUCKETS_MAX {
                    self.earlier.push(before.clone());
                }
                let old = self.committed_at.iter().rfind(|(_, then)| **then < at - *retention);
                let promised = old.map_or(0, |(index, _)| *index);
                check_kept(before, after, promised).map_err(|what| wrong("retention", what))
            }
            BucketObservation::Final { objects, applied } => self
                .restore_samples(objects, *applied)
                .and_then(|restored| compare_all(restored, truth, settings))
                .map_err(|what| wrong("restore", what)),
            BucketObservation::Recovered { objects, applied, time_ms } => {
                check_recovered(objects, *applied, *time_ms).map_err(|what| wrong("restore", what))
            }
            BucketObservation::Times { objects, timeline, stretches, is_harmed, .. } => {
                times::check(objects, *timeline, stretches, *is_harmed)
                    .and_then(|restored| compare_all(restored, truth, settings))
                    .map_err(|what| wrong("restore", what))
            }
            BucketObservation::Full { objects, timeline, cutoff_ms, .. } => {
                check_freed(objects, *timeline, *cutoff_ms).map_err(|what| wrong("retention", what))
            }
            BucketObservation::Forked { objects, clusters, .. } => {
                forks::check(objects, clusters).map_err(|what| wrong("restore", what))
            }
            _ => Ok(()),
        }
    }

    fn restore_samples(&self, last: &Objects, applied: u64) -> Result<Vec<Restored>, String> {
        let is_complete =
            |it: &&LoadedTimeline| it.catalog.spans.last().is_some_and(|it| end(it) >= applied);
        let timelines = load(last)?;
        let complete = timelines.iter().find(is_complete);
        let complete = complete.ok_or(format!("the newest state lacks entry {applied}"))?;
        let mut restored = vec![complete.restore(last, Wanted::Newest, History::Kept)?];
        if restored[0].point.position.index < applied {
            return Err(format!("the newest state is {:?}, not {applied}", restored[0].point));
        }
        let earlier = self.earlier.iter().map(|objects| (objects, 1));
        for (objects, count) in earlier.chain([(last, FINAL_SAMPLES)]) {
            let timelines = load(objects)?;
            let spans = |it| LoadedTimeline::spans(it).map(move |span| (it, span));
            let spans: Vec<_> = timelines.iter().flat_map(spans).collect();
            for _ in (0..count).filter(|_| !spans.is_empty()) {
                let draw = |purpose| sample(applied, purpose, 0, restored.len() as u64);
                let (loaded, span) = spans[draw(0) as usize % spans.len()];
                let first = span.first().revision;
                let last = span.last().revision;
                let revision = first + (draw(1) % (last.abs_diff(first) + 1)).cast_signed();
                let history = if draw(2) % 3 == 0 { History::Compacted } else { History::Kept };
                restored.push(loaded.restore(objects, Wanted::Revision(revision), history)?);
            }
        }
        Ok(restored)
    }
}

impl LoadedTimeline {
    fn spans(&self) -> impl Iterator<Item = &Span> {
        self.catalog.spans.iter()
    }

    /// Restores a state that must be there.
    fn restore(
        &self,
        from: &Objects,
        wanted: Wanted,
        history: History,
    ) -> Result<Restored, String> {
        let restored = restore(&from.reader(), &self.contents, wanted, history);
        let restored =
            restored.map_err(|why| format!("the restore of {wanted:?} fails: {why:?}"))?;
        match wanted {
            Wanted::Revision(revision) if revision != restored.point.revision => {
                Err(format!("the restore of {wanted:?} has revision {}", restored.point.revision))
            }
            _ => Ok(restored),
        }
    }
}

/// The index of the last entry of a span.
fn end(span: &Span) -> u64 {
    span.last().position.index
}

/// Loads all timelines. One cluster may have several, because older releases may not know how the
/// cluster began.
fn load(objects: &Objects) -> Result<Vec<LoadedTimeline>, String> {
    let bucket = objects.reader();
    let load = |(timeline, contents): (Timeline, Contents)| {
        let damage = contents.objects.iter().filter_map(|it| bucket.get_one(&it.name).err());
        let damage: Vec<_> = damage.collect();
        let catalog = Catalog::load_without(&bucket, contents.objects.clone(), &damage)?;
        Ok(LoadedTimeline { timeline, contents, catalog })
    };
    let all = Inventory::load(&bucket).and_then(|it| it.timelines.into_iter().map(load).collect());
    all.map_err(|fault| fault.to_string())
}

/// Checks that the newest state in the backup is that of the recovered member, and not one that the
/// recovery discarded.
fn check_recovered(objects: &Objects, applied: u64, time_ms: u64) -> Result<(), String> {
    let bucket = objects.reader();
    let newest = |it: &LoadedTimeline| {
        it.catalog.route(Target::Newest)?.changes(&bucket, &mut |_, _| {}).ok()
    };
    let points: Vec<_> = load(objects)?.iter().map(newest).collect();
    if points.iter().flatten().any(|it| (it.position.index, it.time_ms) == (applied, time_ms)) {
        return Ok(());
    }
    Err(format!("a member has recovered at entry {applied}, but the newest states are {points:?}"))
}

/// Checks that a full bucket has deleted its oldest object, if a base from before the cutoff makes
/// that object unnecessary.
fn check_freed(objects: &Objects, timeline: u64, cutoff_ms: u64) -> Result<(), String> {
    let timelines = load(objects)?;
    let Some(loaded) = timelines.iter().find(|it| it.timeline.id == timeline) else {
        return Ok(());
    };
    let Some(span) = loaded.spans().min_by_key(|it| it.first()) else { return Ok(()) };
    let is_old = |it: &Object| it.stored_ms.max(it.name.last.time_ms) < cutoff_ms;
    let is_old_base = |base: &&Base| base.parts.iter().all(is_old);
    // A base after a gap replaces the span only if the clocks agree that it is later.
    let follows = |base: &Base| {
        let is_before = |it: &Object| is_old(it) && it.name.last.time_ms < base.point.time_ms;
        let mut earlier = loaded.contents.objects.iter().filter(|it| it.name.index() <= end(span));
        earlier.all(is_before)
    };
    let later = loaded.spans().flat_map(|it| &it.bases).filter(is_old_base).any(follows);
    let kept = span.bases.iter().take_while(is_old_base).last().map(|it| it.point.position.index);
    let kept = if later { Some(end(span)) } else { kept };
    match loaded.contents.objects.first().filter(|it| is_old(it) && Some(it.name.index()) < kept) {
        Some(oldest) => Err(format!("the full bucket keeps {}, which has expired", oldest.name)),
        None => Ok(()),
    }
}

/// Checks that a deletion leaves all entries from index `promised` on restorable that were so
/// before.
fn check_kept(before: &Objects, after: &Objects, promised: u64) -> Result<(), String> {
    let ranges = |objects| -> Result<Vec<(u64, u64)>, String> {
        let spans = load(objects)?.into_iter().flat_map(|it| it.catalog.spans);
        Ok(spans.map(|span| (span.first().position.index, end(&span))).collect())
    };
    let kept = ranges(after)?;
    for (first, last) in ranges(before)? {
        let first = first.max(promised);
        if first <= last && !kept.iter().any(|kept| kept.0 <= first && last <= kept.1) {
            return Err(format!(
                "entries {first} to {last} must stay restorable, but only {kept:?} are left"
            ));
        }
    }
    Ok(())
}

fn compare_all(mut all: Vec<Restored>, truth: &Recorder, settings: Settings) -> Result<(), String> {
    all.sort_by_key(|it| it.point.position.index);
    let mut model = Model::new(settings);
    let mut log = truth.log().iter().peekable();
    let newest = all.last().map(|it| it.point).unwrap_or_default();
    for restored in all {
        // If the backup had ended at this point, clients would still have seen the later revisions.
        // So a restore must raise the revision past them.
        if raised_revision(restored.point, newest.time_ms) < newest.revision {
            return Err(format!("revision {} is used again after a restore", newest.revision));
        }
        let Point { position, revision, .. } = restored.point;
        while let Some(entry) = log.next_if(|entry| entry.index <= position.index) {
            drop(model.apply(&entry.call));
        }
        let has_users = truth.auth_at(position.index).is_in(&restored.rows);
        let other_users = || "it has other users than the model".to_owned();
        let checked =
            compare(restored, &model).and(has_users.then_some(()).ok_or_else(other_users));
        let index = position.index;
        checked.map_err(|what| {
            format!("the restore of revision {revision} (entry {index}): {what}")
        })?;
    }
    Ok(())
}

/// Names the first thing in which a restored state differs from the model.
fn compare(restored: Restored, model: &Model) -> Result<(), String> {
    let Restored { point, history, rows, .. } = restored;
    let found = Model::load(model.settings(), &rows).map_err(|fault| fault.what)?;
    let all = Bytes::from_static(&[0]);
    let leases = |it: &Model| it.lease_ids().map(|id| (id, it.granted(id))).collect::<Vec<_>>();
    equal("the revision", point.revision, model.revision())?;
    equal("the compacted revision", found.compacted(), model.compacted())?;
    let keys = [&found, model].map(|it| it.live(&all, &all, i64::MAX));
    equal("the list of keys", &keys[0], &keys[1])?;
    equal("the list of leases and their TTLs", leases(&found), leases(model))?;
    let expected =
        model.hash(model.compacted(), model.revision()).filter(|_| history == History::Kept);
    expected.map_or(Ok(()), |expected| {
        let hash = Mvcc::open(Arc::new(rows)).ok().and_then(|kv| kv.view().hash(0).ok());
        equal("the hash of past versions", hash.map(|it| it.hash), Some(expected))
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::backup::{Bucket as _, Kind, Name, Position};
    use quorate_proto::etcdserverpb::LeaseGrantRequest;

    use super::*;
    use crate::history::Call;

    /// Empty bases at these entries.
    pub(super) fn bases(indexes: &[u64]) -> Objects {
        let objects = Objects::default();
        for &index in indexes {
            let last = Point { position: Position { index, digest: 0 }, revision: 1, time_ms: 0 };
            let kind = Kind::Part { attempt: 0, follows_gap: true, number: 0, is_last: true };
            let name = Name { timeline: Timeline::default(), last, kind };
            objects.reader().put(&name, &[]).unwrap();
        }
        objects
    }

    #[test]
    fn deletion_of_a_promised_state_is_found() {
        assert_eq!(check_kept(&bases(&[3, 7]), &bases(&[7]), 4), Ok(()));
        let what = "entries 3 to 3 must stay restorable, but only [(7, 7)] are left";
        assert_eq!(check_kept(&bases(&[3, 7]), &bases(&[7]), 3), Err(what.into()));
    }

    #[test]
    fn expired_base_in_a_full_bucket_is_found() {
        let objects = bases(&[3, 4]);
        let last = Point { position: Position { index: 4, digest: 0 }, revision: 1, time_ms: 0 };
        let kind = Kind::Segment { after: Position { index: 3, digest: 0 } };
        objects.reader().put(&Name { timeline: Timeline::default(), last, kind }, &[]).unwrap();
        assert_eq!(check_freed(&objects, 0, 0), Ok(()));
        assert!(check_freed(&objects, 0, 1).unwrap_err().contains("/000000000003-"));
    }

    #[test]
    fn restore_without_the_last_entry_or_a_lease_is_found() {
        let restore = |applied| Backup::default().restore_samples(&bases(&[7]), applied);
        assert_eq!(restore(8).err().as_deref(), Some("the newest state lacks entry 8"));
        let mut model = Model::default();
        assert_eq!(compare(restore(7).unwrap().remove(0), &model), Ok(()));
        model.apply(&Call::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 5 })).unwrap();
        let what = compare(restore(7).unwrap().remove(0), &model).unwrap_err();
        assert!(
            what.starts_with("the list of leases and their TTLs is [], should be [(1, "),
            "{what}"
        );
    }
}
