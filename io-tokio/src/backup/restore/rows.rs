//! The rows of a past state, whose records stream from the bucket.

use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::backup::{Bodies, BucketRead as _, Fault, Point, Restore};
use quorate_core::error::StorageFault;
use quorate_core::storage::{StateRead, Table};

use super::archive::ProgressBucket;

/// A snapshot of a past store. A scan of the key-value records is cheap if it continues where the
/// last one ended. A scan that goes back reads all objects again.
pub struct PastRows {
    bucket: ProgressBucket,
    /// The result of the first pass.
    pub restore: Restore,
    cursor: Mutex<Cursor>,
}

#[derive(Default)]
struct Cursor {
    bodies: Option<std::iter::Enumerate<Bodies>>,
    /// The records of the present object, and the last key before them.
    records: Vec<(Bytes, Bytes)>,
    passed: Option<Bytes>,
    fault: Option<Fault>,
}

impl PastRows {
    pub(super) fn new(bucket: ProgressBucket, restore: Restore) -> Self {
        Self { bucket, restore, cursor: Mutex::default() }
    }

    /// The last entry of the state.
    pub fn point(&self) -> Point {
        self.restore.point
    }

    /// The reason why a scan has failed.
    pub(super) fn fault(&self) -> Option<Fault> {
        self.cursor().fault.clone()
    }

    fn cursor(&self) -> MutexGuard<'_, Cursor> {
        self.cursor.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateRead for PastRows {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        let mut found = None;
        self.scan(table, key, &[key, &[0]].concat(), &mut |_, value| {
            found = Some(value.clone());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        if table != Table::Key {
            return self.restore.rows.scan(table, from, until, visit);
        }
        let cursor = &mut *self.cursor();
        if cursor.passed.as_ref().is_some_and(|passed| from <= passed) {
            *cursor = Cursor { fault: cursor.fault.take(), ..Cursor::default() };
        }
        let start = || self.bucket.get(self.restore.sources()).enumerate();
        let bodies = cursor.bodies.get_or_insert_with(start);
        while cursor.fault.is_none() {
            let first = cursor.records.partition_point(|(key, _)| key < from);
            for (key, value) in &cursor.records[first..] {
                if (!until.is_empty() && key >= until) || visit(key, value).is_break() {
                    return Ok(());
                }
            }
            let Some((source, body)) = bodies.next() else { return Ok(()) };
            cursor.passed = cursor.records.pop().map(|(key, _)| key).or(cursor.passed.take());
            match body.and_then(|body| self.restore.records(source, body)) {
                Ok(records) => cursor.records = records,
                Err(fault) => cursor.fault = Some(fault),
            }
        }
        Err(StorageFault::new(cursor.fault.as_ref().map(Fault::to_string).unwrap_or_default()))
    }
}
