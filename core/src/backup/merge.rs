//! Merges runs of small segments, so that a long retention needs few objects.
//!
//! A *segment* is an object of the backup with the changes of consecutive entries. A *span* is a
//! *base*, a full copy of the store, with the segments that follow it without a gap. A *survey* is
//! the leader's periodic listing of the bucket.
//!
//! ```text
//!   one survey      |--|--|--|--|--|     are read, and written again as     |--------------|
//!   the next one    reads that back, and deletes the segments that it has
//! ```
//!
//! A merged segment is an ordinary one with all changes of its parts, so each revision stays.
//!
//! Invariant: a segment is deleted only after a longer segment was read back and contains both its
//! ends. So two leaders that see different listings cannot each delete the copy that the other
//! relies on.

use alloc::vec::Vec;

use prost::Message as _;

use super::bucket::{Bucket, Fault, Object};
use super::catalog::Span;
use super::change::Body;
use super::name::{Kind, Name, Point, Position};

/// The size of a full segment divided by this is the most parts of a merged segment: 1,024 in a
/// server.
pub(super) const BYTES_PER_PART: u64 = 4_096;
/// The most bytes of changes in a merged segment, in full segments.
pub(super) const MERGED_SEGMENTS: u64 = 2;
/// A segment that takes this fraction (1/8) of a full one stays as it is.
pub(super) const LARGE_PART: u64 = 8;

/// Consecutive segments of a span.
#[derive(Clone, Debug)]
pub(super) struct MergeRun {
    /// The end of the segment before them.
    pub(super) after: Position,
    pub(super) parts: Vec<Name>,
    bytes_max: u64,
}

/// A merged segment whose parts are still there.
#[derive(Clone, Debug)]
pub(super) struct MergedSegment {
    pub(super) merged: Name,
    /// In order.
    pub(super) parts: Vec<Name>,
}

/// Finds the runs of segments in a span, after entry `from`, that will not grow any more. `terms`
/// has the index at which each leader began, in ascending order.
pub(super) fn runs(span: &Span, from: u64, terms: &[u64], segment_bytes: u64) -> Vec<MergeRun> {
    let parts_max = (segment_bytes / BYTES_PER_PART).max(4) as usize;
    let bytes_max = MERGED_SEGMENTS * segment_bytes;
    let mut runs = Vec::new();
    let mut parts = Vec::new();
    let mut bytes = 0;
    let mut after = span.first().position;
    let mut before = span.first();
    let mut bases = span.bases.iter().map(|base| base.point.position.index).peekable();
    for segment in &span.segments {
        let last = segment.name.last;
        // A leader's first segment repeats earlier changes with that leader's timestamps. A restore
        // finds this segment by its name, so a run ends before it.
        let term = terms.get(terms.partition_point(|start| *start <= before.position.index));
        if term.is_some_and(|start| *start <= last.position.index) {
            runs.push(MergeRun { after, parts: core::mem::take(&mut parts), bytes_max });
            after = before.position;
            bytes = 0;
        }
        let has_base = bases.peek().is_some_and(|base| *base <= last.position.index);
        while bases.next_if(|base| *base <= last.position.index).is_some() {}
        // Names must go on showing where a base joins, and where a clock was set back.
        let stays_unmerged = has_base
            || last.time_ms < before.time_ms
            || last.position.index <= from
            || segment.bytes >= segment_bytes / LARGE_PART;
        if !stays_unmerged {
            parts.push(segment.name);
            bytes += segment.bytes;
        }
        if stays_unmerged || parts.len() >= parts_max || bytes >= bytes_max {
            runs.push(MergeRun { after, parts: core::mem::take(&mut parts), bytes_max });
            after = last.position;
            bytes = 0;
        }
        before = last;
    }
    runs.retain(|run| run.parts.len() > 1);
    runs
}

impl MergeRun {
    /// Writes the run as one merged segment, or as several if its changes are too large for one.
    pub(super) fn merge(&self, bucket: &dyn Bucket) -> Result<(), Fault> {
        let mut body = Vec::new();
        let mut count = 0;
        let mut after = self.after;
        let mut last = Point { position: self.after, ..Point::default() };
        for (number, name) in self.parts.iter().enumerate() {
            let mut part = Body::read(bucket, name)?;
            if !part.has(last.position) {
                return Err(Fault::Damaged(*name, "it belongs to another history".into()));
            }
            part.changes.retain(|change| change.index > last.position.index);
            // Concatenated protobuf messages decode as one message with all their changes.
            part.encode(&mut body).expect("a vector grows");
            last = name.last;
            count += 1;
            if body.len() as u64 >= self.bytes_max || number + 1 == self.parts.len() {
                if count > 1 {
                    bucket.put(&Name { last, kind: Kind::Segment { after }, ..*name }, &body)?;
                }
                body.clear();
                after = last.position;
                count = 0;
            }
        }
        Ok(())
    }
}

/// Finds merged segments whose parts are among these sorted objects. A merged segment ends as its
/// last part does, and is longer.
pub(super) fn replaced(objects: &[Object]) -> Vec<MergedSegment> {
    let same_end = objects.chunk_by(|a, b| a.name.last == b.name.last);
    let has_two = |all: &&[Object]| all.get(1).is_some_and(|second| second.name.after().is_some());
    let find_parts = |merged: Name| {
        let from = merged.after().map_or(0, |after| after.index);
        let later = objects[objects.partition_point(|object| object.name.index() <= from)..].iter();
        let within =
            later.map(|object| object.name).take_while(|name| name.index() <= merged.index());
        let is_part =
            |name: &Name| *name != merged && name.after().is_some_and(|after| after.index >= from);
        MergedSegment { merged, parts: within.filter(is_part).collect() }
    };
    same_end.filter(has_two).map(|all| find_parts(all[0].name)).collect()
}

impl MergedSegment {
    /// Reads the merged segment back, and deletes the parts that it has.
    pub(super) fn delete_parts(&self, bucket: &dyn Bucket) -> Result<(), Fault> {
        let body = Body::read(bucket, &self.merged)?;
        let is_merged = |part: &&Name| {
            part.after().is_some_and(|after| body.has(after)) && body.has(part.last.position)
        };
        // Delete the last part last: as long as it exists, the next survey finds the parts that a
        // failed deletion has left.
        let (last, others): (Vec<Name>, Vec<Name>) =
            self.parts.iter().filter(is_merged).partition(|part| part.last == self.merged.last);
        bucket.delete(&others)?;
        bucket.delete(&last)
    }
}
