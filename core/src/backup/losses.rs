//! Finds the cause of a gap in a backup: either the bucket has lost objects, or no leader ever
//! uploaded those changes.
//!
//! A gap lies between two *spans*, each of which is a *base* (a full copy of the store) and the
//! *segments* of changes that follow it. A *heartbeat* is an object in which a leader records what
//! it has uploaded.
//!
//! ```text
//!   segments     ---|---|   |---|       |base
//!   uploaded     ===============|
//!                        lost    never uploaded
//!                       |----- gap -----|
//! ```
//!
//! A gap may have holes of both kinds. It counts as a loss if any missing entry was once uploaded.
//!
//! A new leader sees only that no base leads to its segments, and marks its base as following a
//! gap. The heartbeats of earlier leaders say which of the missing entries the bucket once had.

use alloc::vec::Vec;
use core::ops::Range;

use super::bucket::Bucket;
use super::catalog::{Catalog, Span};
use super::contents::HEARTBEAT_GRACE_MS;
use super::heartbeat::{Heartbeat, HeartbeatName};

/// The most heartbeats that `count` reads.
const READ_MAX: usize = 64;

/// Returns the spans after which the bucket has lost objects. `heartbeats` must be in order. If the
/// caller is the leader, `own` is its current heartbeat, which is newer than the stored one.
pub(super) fn spans_before<'a>(
    catalog: &'a Catalog,
    heartbeats: &[Heartbeat],
    own: Option<&Heartbeat>,
) -> Vec<&'a Span> {
    let is_loss = |pair: &[&Span; 2]| {
        !pair[1].follows_gap() || has_loss(catalog, heartbeats, own, &between(*pair))
    };
    catalog.gaps().filter(is_loss).map(|[before, _]| before).collect()
}

/// Counts the losses for the leader's periodic check. Reads only the heartbeats around gaps.
/// `listed` has the name of each heartbeat and the time when it was stored, in milliseconds.
pub(super) fn count(
    bucket: &dyn Bucket,
    catalog: &Catalog,
    listed: &[(HeartbeatName, u64)],
    own: Option<&Heartbeat>,
) -> usize {
    let names: Vec<_> =
        listed.iter().map(|(name, _)| *name).filter(|name| !name.is_probe()).collect();
    let gaps: Vec<_> = catalog.gaps().map(between).collect();
    let is_near_gap = |nth: &usize| {
        let end = names.get(nth + 1).map_or(u64::MAX, |next| next.index);
        gaps.iter().any(|gap| names[*nth].index <= gap.end && gap.start <= end)
    };
    let near = (0..names.len()).rev().filter(is_near_gap).take(READ_MAX);
    // Ignore errors: the credentials may not allow reading.
    let mut heartbeats: Vec<_> =
        near.filter_map(|nth| Heartbeat::read(bucket, names[nth]).ok()?).collect();
    heartbeats.reverse();
    spans_before(catalog, &heartbeats, own).len()
}

/// The entries between two spans. Ranges in this file exclude the entry `start` and include the
/// entry `end`.
fn between([before, after]: [&Span; 2]) -> Range<u64> {
    before.last().position.index..after.first().position.index
}

/// Whether a heartbeat shows that the bucket once had an entry that is now missing in `gap`.
fn has_loss(
    catalog: &Catalog,
    heartbeats: &[Heartbeat],
    own: Option<&Heartbeat>,
    gap: &Range<u64>,
) -> bool {
    let missing = missing(catalog, gap);
    let is_missing = |run: &Range<u64>| {
        missing.iter().any(|hole| hole.start.max(run.start) < hole.end.min(run.end))
    };
    if own.is_some_and(|own| own.uploaded.iter().any(is_missing)) {
        return true;
    }
    heartbeats.iter().enumerate().any(|(number, heartbeat)| {
        if heartbeat.uploaded.iter().any(is_missing) {
            return true;
        }
        // Heartbeats of earlier releases list no uploads, so their *period*, the entries from
        // `first` to `last`, stands in for the list. A current leader's list is empty, too, if it
        // has given up all its segments, but its heartbeat names an owner.
        //
        // A leader that skips entries itself uploads the base at `gap.end` within its period, so a
        // period that reaches `gap.end` may have entries that were never uploaded. A period that
        // ends before `gap.end` was uploaded whole, and any hole in it is a loss.
        let is_earlier_release = heartbeat.uploaded.is_empty() && !heartbeat.owner.is_known();
        let period = heartbeat.first.position.index..heartbeat.last.position.index;
        let is_period_whole = is_earlier_release && period.end < gap.end;
        if is_period_whole && is_missing(&period) {
            return true;
        }
        // The leader may have uploaded more after it last wrote this heartbeat. It uploads segments
        // in order, so a hole before one of those last segments is a loss, too.
        let next = heartbeats.get(number + 1);
        let term = heartbeat.name.term;
        // The leader that asks knows exactly what it has uploaded, which was checked above.
        if own.is_some_and(|own| own.name.term == term) {
            return false;
        }
        let end = next.map_or(u64::MAX, |next| next.name.index);
        // Unless the next heartbeat directly follows this one, later segments may be those of a
        // leader that wrote no heartbeat.
        let is_next_known =
            next.is_none_or(|next| next.name.term == term || next.term_before == term);
        is_next_known && is_missing(&last_uploads(catalog, heartbeat, end.min(gap.end)))
    })
}

/// Returns the parts of a gap that no undamaged segment covers.
fn missing(catalog: &Catalog, gap: &Range<u64>) -> Vec<Range<u64>> {
    let names = catalog.objects.iter().map(|object| object.name);
    let mut segments: Vec<(u64, u64)> = names
        .filter(|name| !catalog.faults.iter().any(|fault| fault.is_about(name)))
        .filter_map(|name| Some((name.after()?.index, name.index())))
        .filter(|(after, last)| gap.start < *last && *after < gap.end)
        .collect();
    segments.sort_unstable();
    let mut reached = gap.start;
    let mut missing = Vec::new();
    for (after, last) in segments.into_iter().chain([(gap.end, gap.end)]) {
        if reached < after {
            missing.push(reached..after);
        }
        reached = reached.max(last);
    }
    missing
}

/// The entries before `end` that a leader has uploaded before its next heartbeat was due.
fn last_uploads(catalog: &Catalog, heartbeat: &Heartbeat, end: u64) -> Range<u64> {
    let objects = &catalog.objects;
    let from = heartbeat.last.position.index;
    let later = &objects[objects.partition_point(|object| object.name.index() <= from)..];
    // Only segments count: after a gap, a base is uploaded without waiting for earlier segments.
    let segments = later.iter().map(|object| object.name).filter(|name| name.after().is_some());
    let close = segments.take_while(|name| {
        let passed_ms = name.last.time_ms.wrapping_sub(heartbeat.last.time_ms);
        name.index() < end && passed_ms <= HEARTBEAT_GRACE_MS
    });
    from..close.last().map_or(from, |name| name.index())
}
