//! Finds the objects of a backup that have expired.
//!
//! A restore needs a *base*, which is a full copy of the store, and the *segments* of changes after
//! it. A base with the segments that follow it without a gap is a *span*.
//!
//! ```text
//!   base ---- base ---- base -----|------ base -----> now
//!   '--- expired ----'            now - retention
//! ```
//!
//! The guarantee: each restorable state since `now - retention` stays restorable.
//!
//! Invariants:
//! - One wrong clock deletes nothing early: an object must be old by both the member's clock and
//!   the bucket's.
//! - Nothing is deleted before the bases that replace it were read back.
//! - Segments are kept by their index, also duplicates. So two leaders that see different lists
//!   cannot each delete the copy that the other relies on.

use alloc::vec::Vec;

use super::bucket::{Bucket, Fault, Object};
use super::catalog::{Base, Catalog};
use super::change::Body;
use super::heartbeat::HeartbeatName;
use super::name::{Kind, Name};

/// Objects to delete.
#[derive(Clone, Debug, Default)]
pub(super) struct Expired {
    /// The parts of the oldest bases that stay.
    pub(super) replacements: Vec<Name>,
    pub(super) names: Vec<Name>,
    pub(super) heartbeats: Vec<HeartbeatName>,
}

/// The time before which objects are old.
pub(super) fn cutoff_ms(now_ms: u64, bucket_ms: u64, retention_ms: u64) -> u64 {
    now_ms.min(bucket_ms).saturating_sub(retention_ms)
}

/// Finds what has expired. The heartbeats are in order, with the times when they were stored.
pub(super) fn expired(
    catalog: &Catalog,
    heartbeats: &[(HeartbeatName, u64)],
    cutoff: u64,
) -> Option<Expired> {
    let is_old = |object: &Object| object.stored_ms.max(object.name.last.time_ms) < cutoff;
    let is_old_base = |base: &&Base| base.parts.iter().all(is_old);
    let old_bases = catalog.spans.iter().flat_map(|span| &span.bases).filter(is_old_base);
    let newest_old = old_bases.map(|base| base.point.time_ms).max()?;
    let mut kept_from = u64::MAX;
    let mut replacements = Vec::new();
    for span in &catalog.spans {
        let has_ended = span.last().time_ms < newest_old
            && span.bases.iter().all(|base| is_old_base(&base) && base.point.time_ms < newest_old)
            && span.segments.iter().all(is_old);
        if !has_ended {
            let base = span.bases.iter().take_while(is_old_base).last().unwrap_or(&span.bases[0]);
            kept_from = kept_from.min(base.point.position.index);
            replacements.extend(base.parts.iter().map(|part| part.name));
        }
    }
    let unneeded =
        catalog.objects.iter().filter(|object| is_old(object) && object.name.index() < kept_from);
    let names: Vec<Name> = unneeded.map(|object| object.name).rev().collect();
    let heartbeats = expired_heartbeats(heartbeats, kept_from, cutoff);
    if names.is_empty() && heartbeats.is_empty() {
        return None;
    }
    Some(Expired { replacements, names, heartbeats })
}

/// The old probes, and the old heartbeats of periods that end before entry `kept_from`.
fn expired_heartbeats(
    all: &[(HeartbeatName, u64)],
    kept_from: u64,
    cutoff: u64,
) -> Vec<HeartbeatName> {
    let probes = all.iter().filter(|(name, _)| name.is_probe());
    let periods = all.iter().filter(|(name, _)| !name.is_probe());
    // A period, the time that one heartbeat covers, ends before the next one begins. The newest
    // heartbeat always stays, because it records where the timeline branched off.
    let ends = periods.clone().skip(1).map(|(next, _)| next.index);
    let ended = periods.zip(ends).filter(|(_, end)| *end < kept_from).map(|(period, _)| period);
    let old = ended.chain(probes).filter(|(_, stored_ms)| *stored_ms < cutoff);
    old.map(|(name, _)| *name).collect()
}

/// Finds the parts that were stored before `cutoff` for a base that was given up. They may be what
/// fills the bucket.
pub(super) fn abandoned(catalog: &Catalog, cutoff: u64) -> Option<Expired> {
    let attempt = |object: &Object| match object.name.kind {
        Kind::Part { attempt, .. } => Some((object.name.last, attempt)),
        Kind::Segment { .. } => None,
    };
    let is_leftover = |object: &Object| {
        matches!(object.name.kind, Kind::Part { is_last: false, .. }) && object.stored_ms < cutoff
    };
    let bases = catalog.objects.chunk_by(|a, b| attempt(a) == attempt(b));
    let parts = bases.filter(|parts| parts.iter().all(is_leftover)).flatten();
    let names: Vec<Name> = parts.map(|part| part.name).collect();
    (!names.is_empty()).then(|| Expired { names, ..Expired::default() })
}

impl Expired {
    /// The last entry of its objects.
    pub(super) fn until(&self) -> u64 {
        self.names.iter().map(Name::index).max().unwrap_or(0)
    }

    /// Deletes the expired objects, unless a base that replaces them is damaged.
    pub(super) fn delete(&self, bucket: &dyn Bucket) -> Result<(), Fault> {
        self.replacements.iter().try_for_each(|name| Body::read(bucket, name).map(drop))?;
        // Delete the last part of each base first. If the other deletions fail, the remains look
        // like an unfinished base; with its last part but without another, a base would look
        // damaged.
        let is_last = |name: &&Name| matches!(name.kind, Kind::Part { is_last: true, .. });
        let (last_parts, others): (Vec<Name>, Vec<Name>) = self.names.iter().partition(is_last);
        bucket.delete(&last_parts)?;
        bucket.delete(&others)?;
        bucket.delete_heartbeats(&self.heartbeats)
    }
}
