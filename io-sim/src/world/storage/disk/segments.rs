//! The sizes of a store's segments, from which the core chooses what a defragmentation rewrites.
//!
//! A *segment* is a file with neighbouring records, and its *garbage* is the removed records that
//! are still in it. The simulated store has only rows, so each measurement assigns the new records
//! to segments, and finds out which older ones are gone.

use std::ops::{ControlFlow, Range};

use quorate_core::disk_budget::{STORE_SEGMENT_BYTES, SegmentSize, plan_rewrites};
use quorate_core::storage::{StateRead, Table};

use super::space::SCALE;
use crate::world::table::Content;

/// The segments of one store, in the order of their records.
#[derive(Clone, Default)]
pub(crate) struct Segments(Vec<Segment>);

#[derive(Clone, Default)]
struct Segment {
    last_row: Vec<u8>,
    /// The bytes of its live records, and those of all its records. Neither is scaled.
    live: u64,
    written: u64,
}

impl Segments {
    pub(crate) fn measure(&mut self, content: &Content) {
        self.0.iter_mut().for_each(|segment| segment.live = 0);
        let scanned = content.scan(Table::Key, b"", b"", &mut |row, value| {
            self.count_record(row, (row.len() + value.len()) as u64);
            ControlFlow::Continue(())
        });
        scanned.expect("memory can be read");
    }

    fn count_record(&mut self, row: &[u8], bytes: u64) {
        let place = self.0.partition_point(|segment| &segment.last_row[..] < row);
        if let Some(segment) = self.0.get_mut(place) {
            segment.live += bytes;
            // A snapshot may have brought records that this store did not have before.
            segment.written = segment.written.max(segment.live);
            return;
        }
        if self.0.last().is_none_or(|last| last.written * SCALE >= STORE_SEGMENT_BYTES) {
            self.0.push(Segment::default());
        }
        let last = self.0.last_mut().expect("there is a segment with room");
        row.clone_into(&mut last.last_row);
        last.live += bytes;
        last.written += bytes;
    }

    pub(crate) fn live(&self) -> u64 {
        self.0.iter().map(|segment| segment.live).sum()
    }

    pub(crate) fn garbage(&self) -> u64 {
        self.0.iter().map(|segment| segment.written - segment.live).sum()
    }

    /// Rewrites the segments that the core chooses, for as long as `copy` finds room for their live
    /// bytes. Returns whether it has rewritten them all; an error describes a wrong choice.
    pub(crate) fn defragment(
        &mut self,
        is_complete: bool,
        mut copy: impl FnMut(u64) -> bool,
    ) -> Result<bool, String> {
        let size = |segment: &Segment| SegmentSize {
            live: segment.live * SCALE,
            garbage: (segment.written - segment.live) * SCALE,
        };
        let sizes: Vec<_> = self.0.iter().map(size).collect();
        let mut has_room = true;
        for run in plan_rewrites(&sizes, is_complete) {
            let live = self.live_bytes_of(run.clone())?;
            has_room = copy(live);
            if !has_room {
                break;
            }
            self.merge(run, live);
        }
        self.0.retain(|segment| segment.written > 0);
        // With more garbage than this, the next automatic defragmentation would be due at once.
        let garbage_max = if is_complete { 0 } else { self.live() / 3 };
        if has_room && self.garbage() > garbage_max {
            return Err(format!("a defragmentation leaves too much garbage of {sizes:?}"));
        }
        Ok(has_room)
    }

    /// A nearly full disk is freed step by step, so no step may copy more than one segment holds.
    fn live_bytes_of(&self, run: Range<usize>) -> Result<u64, String> {
        let live: u64 = self.0[run.clone()].iter().map(|segment| segment.live).sum();
        if run.len() > 1 && live * SCALE > STORE_SEGMENT_BYTES {
            return Err(format!("a defragmentation merges {} bytes in one step", live * SCALE));
        }
        Ok(live)
    }

    /// The other segments of the run stay as empty ones, so that later runs keep their positions.
    fn merge(&mut self, run: Range<usize>, live: u64) {
        for segment in &mut self.0[run.clone()] {
            segment.live = 0;
            segment.written = 0;
        }
        let last = &mut self.0[run.end - 1];
        last.live = live;
        last.written = live;
    }
}
