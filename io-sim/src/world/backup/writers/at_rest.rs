//! The bucket of a cluster at rest, as `docs/internals/backups.md` describes it.

use std::collections::BTreeSet;

use quorate_core::backup::{
    Backup, Bucket as _, Catalog, Heartbeat, HeartbeatName, Inventory, Kind, Object, Settings,
    Span, Timeline,
};
use quorate_core::time::{Duration, Time};

use super::{Backups, EPOCH_MS, RunningBackup};
use crate::world::driver::MILLISECOND;
use crate::world::factory::Factory;
use crate::world::node::Node;

/// With a longer retention, a leader lists its objects too rarely for a run to wait.
const RETENTION_MAX: Duration = Duration::from_secs(20);

/// The leader's timeline.
struct LeaderTimeline {
    settings: Settings,
    catalog: Catalog,
    /// In order, with the times when they were stored.
    heartbeats: Vec<(HeartbeatName, u64)>,
    /// Earlier times are beyond the retention, by the clocks of both leader and bucket.
    cutoff_ms: u64,
}

impl Backups {
    /// Begins with the objects of another bucket, whose faults are over.
    pub(crate) fn copy_bucket(&mut self, original: &Self) {
        self.objects = original.objects.clone();
        self.quota = None;
        self.objects.set_quota(false);
        self.harm_found_by = original.harm_found_by;
    }

    /// The timelines, the newest revision, and the gaps after entry `index`. The objects themselves
    /// change with each election.
    pub(crate) fn describe_bucket(&self, index: u64) -> Vec<String> {
        let objects = self.objects.reader().list(None).unwrap_or_default();
        let newest = objects.iter().map(|object| object.name.last.revision).max();
        let mut lines = BTreeSet::from_iter(newest.map(|revision| format!("revision {revision}")));
        for Object { name, .. } in objects {
            lines.insert(format!("timeline {:x}", name.timeline.id));
            if name.index() > index && matches!(name.kind, Kind::Part { follows_gap: true, .. }) {
                lines.insert("a new gap".into());
            }
        }
        lines.into_iter().collect()
    }

    /// Checks that the leader has no work left in the bucket. One that `is_new` has listed it.
    pub(crate) fn check_tended<F: Factory>(
        &self,
        now: u64,
        node: usize,
        leader: &Node<F>,
        is_new: bool,
    ) -> Result<(), String> {
        let (Some(settings), Some(RunningBackup { machine, leads: Some(leads), .. })) =
            (self.settings, &leader.backup)
        else {
            return Ok(());
        };
        let timeline = Timeline { id: leads.timeline, key: settings.key };
        let retention_ms = settings.retention.as_millis() as u64;
        let bucket_ms = EPOCH_MS + now / MILLISECOND;
        let folder = LeaderTimeline {
            settings,
            catalog: self.objects.catalog(timeline).map_err(|fault| fault.to_string())?,
            heartbeats: self.objects.heartbeats(timeline),
            cutoff_ms: self.time_of_day_ms(now, node).min(bucket_ms).saturating_sub(retention_ms),
        };
        let is_complete = |span: &&Span| span.last().position.index >= leader.applied.index.get();
        let span = folder.catalog.spans.iter().find(is_complete);
        let span = span.ok_or("the newest state cannot be restored from the bucket")?;
        let local = leader.clock.local(now);
        let health = machine.health(local);
        if health.faults > 0 && self.harm_found_by == 0 {
            let inventory = Inventory::load(&self.objects.reader()).unwrap_or_default();
            let contents = inventory.timelines.get(&timeline);
            if !contents.is_some_and(|it| folder.looks_like_loss(&it.heartbeats)) {
                return Err(format!("the leader finds {} faults in a sound bucket", health.faults));
            }
        }
        let lists_often = settings.retention <= RETENTION_MAX;
        // Between two lists, a leader does not count the segments that it uploads beside a base.
        let slack = if lists_often || is_new { 1 } else { 2 };
        folder.check_base(span, slack, bucket_ms.saturating_sub(retention_ms))?;
        if lists_often || is_new {
            let listed_until = if lists_often { u64::MAX } else { leads.since };
            folder.check_merged(span, self.objects.merged_until(), listed_until)?;
        }
        if lists_often {
            folder.check_expired()?;
            folder.check_remains(health.faults > 0)?;
            folder.check_metrics(span, machine, local)?;
        }
        Ok(())
    }
}

impl LeaderTimeline {
    fn is_old(&self, object: &Object) -> bool {
        object.stored_ms.max(object.name.last.time_ms) < self.cutoff_ms
    }

    /// Whether a leader has skipped segments after its last heartbeat, and has stored a later
    /// segment. Nothing in the bucket tells that from a loss.
    fn looks_like_loss(&self, heartbeats: &[Heartbeat]) -> bool {
        let names = || self.catalog.objects.iter().map(|object| object.name);
        let segments = || names().filter_map(|name| Some((name.after()?.index, name.index())));
        let is_missing = |index| !segments().any(|(after, last)| after < index && index <= last);
        let has_hole = |pair: &&[Heartbeat]| {
            let stored = segments().map(|(_, last)| last).filter(|last| *last < pair[1].name.index);
            (pair[0].last.position.index + 1..stored.max().unwrap_or(0)).any(is_missing)
        };
        let has_one_leader = |pair: &[Heartbeat]| {
            let terms = pair[0].name.term + 1..pair[1].name.term;
            !self.heartbeats.iter().any(|(probe, _)| terms.contains(&probe.term))
        };
        heartbeats.windows(2).filter(has_hole).any(has_one_leader)
    }

    /// A base is replaced if the changes since are larger, or if it was stored before `aged_ms`.
    fn check_base(&self, span: &Span, slack: u64, aged_ms: u64) -> Result<(), String> {
        let Some(base) = span.bases.last() else { return Ok(()) };
        let index = base.point.position.index;
        let later = span.segments.iter().filter(|segment| segment.name.index() > index);
        let changed: u64 = later.map(|segment| segment.bytes).sum();
        let bytes: u64 = base.parts.iter().map(|part| part.bytes).sum();
        if changed > slack * bytes.max(8 * self.settings.segment_bytes) {
            return Err(format!(
                "the backup has {changed} bytes of changes after a base of {bytes}"
            ));
        }
        if changed > 0 && base.parts.iter().all(|part| part.stored_ms < aged_ms) {
            return Err("the backup has changes after a base that is beyond the retention".into());
        }
        Ok(())
    }

    /// Small neighbours are merged once a base or enough segments follow them. Only a base, a new
    /// leader or a clock that was set back keeps them apart.
    fn check_merged(
        &self,
        span: &Span,
        merged_until: u64,
        listed_until: u64,
    ) -> Result<(), String> {
        let full = self.settings.segment_bytes;
        let bases = || span.bases.iter().map(|base| base.point.position.index);
        let enough = (full / 4_096).max(4) as usize;
        for (at, three) in span.segments.windows(3).enumerate() {
            let entries = three[0].name.index() + 1..=three[2].name.index();
            let mut borders = bases().chain(self.heartbeats.iter().map(|(name, _)| name.index));
            let may_merge = three[1].name.index() > merged_until
                && three[1..].iter().all(|segment| segment.bytes < full / 8)
                && three.is_sorted_by_key(|segment| segment.name.last.time_ms)
                && !borders.any(|index| entries.contains(&index));
            let last = span.segments.get(at + enough).map(|segment| segment.name.index());
            let is_followed =
                bases().chain(last).any(|index| *entries.end() < index && index < listed_until);
            if may_merge && is_followed {
                return Err(format!("the small segment {} is never merged", three[1].name));
            }
        }
        Ok(())
    }

    /// Nothing is left from before a base that is beyond the retention itself.
    fn check_expired(&self) -> Result<(), String> {
        let bases = self.catalog.spans.iter().flat_map(|span| &span.bases);
        for base in bases.filter(|base| base.parts.iter().all(|part| self.is_old(part))) {
            let objects = &self.catalog.objects;
            let index = base.point.position.index;
            let earlier = &objects[..objects.partition_point(|object| object.name.index() < index)];
            let is_replaced =
                |object| self.is_old(object) && object.name.last.time_ms < base.point.time_ms;
            if !earlier.iter().all(is_replaced) {
                continue;
            }
            if let Some(oldest) = earlier.first() {
                return Err(format!("the bucket keeps {}, which has expired", oldest.name));
            }
            if let [(oldest, stored_ms), (next, _), ..] = self.heartbeats[..]
                && next.number > 0
                && next.index < index
                && stored_ms < self.cutoff_ms
            {
                return Err(format!("the bucket keeps the heartbeat {oldest}, which has expired"));
            }
        }
        Ok(())
    }

    /// Nothing is left of an unfinished base, or of the segments that were merged. A damaged
    /// segment replaces no other.
    fn check_remains(&self, has_damage: bool) -> Result<(), String> {
        let is_unfinished = |object: &Object| {
            matches!(object.name.kind, Kind::Part { is_last: false, .. }) && self.is_old(object)
        };
        for same_end in self.catalog.objects.chunk_by(|a, b| a.name.last == b.name.last) {
            let count = same_end.partition_point(|object| object.name.after().is_some());
            let (segments, parts) = same_end.split_at(count);
            if let Some(shorter) = segments.get(1).filter(|_| !has_damage) {
                return Err(format!("the bucket keeps {}, which was merged", shorter.name));
            }
            if !parts.is_empty() && parts.iter().all(is_unfinished) {
                return Err(format!("the bucket keeps {} of an unfinished base", parts[0].name));
            }
        }
        Ok(())
    }

    fn check_metrics(&self, span: &Span, machine: &Backup, local: Time) -> Result<(), String> {
        let health = machine.health(local);
        let status = machine.status(local);
        let oldest = status.span.map_or(0, |(first, _)| first.position.index);
        let newest_part = span.bases.last().and_then(|base| base.parts.last());
        let metrics = [
            ("objects", health.objects as u64, self.catalog.objects.len() as u64),
            ("gaps", status.gaps as u64, self.catalog.spans.len() as u64 - 1),
            ("oldest entry", oldest, span.first().position.index),
            ("time of a base", health.base_stored_ms, newest_part.map_or(0, |part| part.stored_ms)),
        ];
        match metrics.into_iter().find(|(_, shown, real)| shown != real) {
            Some((name, shown, real)) => {
                Err(format!("the leader shows {shown} as the backup's {name}, not {real}"))
            }
            None => Ok(()),
        }
    }
}
