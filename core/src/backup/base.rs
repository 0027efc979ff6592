//! Divides a snapshot of the store into the parts of a *base*, the full copy of the store from
//! which a restore begins. Each part is one object in the backup's bucket.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::change::{Body, Row};
use super::name::{Kind, Name, Point, Timeline};
use crate::error::StorageFault;
use crate::storage::{StateRead, Table};

/// The size of parts doubles after this many parts, at most [`DOUBLINGS_MAX`] times. The leader
/// keeps only the newest parts of a long listing of the bucket, so a base with too many parts would
/// look incomplete and be replaced again and again.
const PARTS_OF_ONE_SIZE: u32 = 2_048;
const DOUBLINGS_MAX: u32 = 5;

/// A base that is being written. A clone produces the same next part, so an upload can be retried.
#[derive(Clone, Debug)]
pub(super) struct BaseWriter {
    snapshot: Arc<dyn StateRead>,
    timeline: Timeline,
    pub(super) point: Point,
    attempt: u32,
    follows_gap: bool,
    number: u32,
    /// The tables that are left, the next one last.
    tables: Vec<Table>,
    /// The next key of that table.
    from: Vec<u8>,
    /// The space that its parts take so far.
    pub(super) stored_bytes: u64,
}

impl BaseWriter {
    pub(super) fn new(
        snapshot: Arc<dyn StateRead>,
        timeline: Timeline,
        point: Point,
        attempt: u32,
        follows_gap: bool,
    ) -> Self {
        // The records of keys come last, so that a restore has read all other tables before it
        // streams the records.
        let others = Table::OF_ETCD.into_iter().rev().filter(|table| *table != Table::Key);
        let tables = [Table::Key].into_iter().chain(others).collect();
        let number = 0;
        let from = Vec::new();
        let stored_bytes = 0;
        Self { snapshot, timeline, point, attempt, follows_gap, number, tables, from, stored_bytes }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.tables.is_empty()
    }

    fn name(&self, number: u32, is_last: bool) -> Name {
        let Self { timeline, point: last, attempt, follows_gap, .. } = *self;
        Name { timeline, last, kind: Kind::Part { attempt, follows_gap, number, is_last } }
    }

    /// The names of all parts, once it is finished.
    pub(super) fn names(&self) -> Vec<Name> {
        (0..self.number).map(|number| self.name(number, number + 1 == self.number)).collect()
    }

    /// The name of its first part, once it is finished and if it has more than one.
    pub(super) fn first_of_several(&self) -> Option<Name> {
        (self.is_finished() && self.number > 1).then(|| self.name(0, false))
    }

    /// Reads the next part, which ends with the row that reaches the target size. `first_aim` is
    /// the target size in bytes before any doubling.
    pub(super) fn next_part(&mut self, first_aim: u64) -> Result<(Name, Body), StorageFault> {
        let doublings = (self.number / PARTS_OF_ONE_SIZE).min(DOUBLINGS_MAX);
        let bytes_aim = first_aim.saturating_mul(1 << doublings);
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        while let Some(&table) = self.tables.last() {
            self.snapshot.scan(table, &self.from, &[], &mut |key, value| {
                if bytes >= bytes_aim {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                let key = Bytes::copy_from_slice(key);
                let value = Some(value.clone());
                let row = Row { table: table as u32, key, value };
                bytes += row.bytes();
                rows.push(row);
                ControlFlow::Continue(())
            })?;
            self.from = next.clone().unwrap_or_default();
            if next.is_some() {
                break;
            }
            self.tables.pop();
        }
        debug_assert!(
            rows.last().is_none_or(|row| bytes - row.bytes() < bytes_aim)
                && (bytes >= bytes_aim || self.is_finished())
                && bytes == rows.iter().map(Row::bytes).sum::<u64>(),
            "a part that counts {bytes} bytes does not end with the row that reaches {bytes_aim}"
        );
        let name = self.name(self.number, self.is_finished());
        self.number += 1;
        Ok((name, Body { rows, changes: Vec::new() }))
    }
}
