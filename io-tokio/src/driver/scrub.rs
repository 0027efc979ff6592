//! The scrub: reads the whole store slowly, to find damage before the data is needed.
//!
//! Disks change bytes silently. The scrub reports damage like any other read does
//! (`Generation::damage`). It finds lost rows by the checksum of all rows that each batch stores.
//! Segments, the files that hold the records, are always read from the disk. Blocks in the cache of
//! fjall, the storage engine, are not: the cached copies are correct, and the blocks on disk are
//! checked after eviction, or at the next start. The scrub uses at most a tenth of one CPU, at a
//! low priority.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::error::StorageFault;
use quorate_core::schema::checksum::Checksum;
use quorate_core::storage::{StateRead, Table};
use tracing::{debug, warn};

use crate::background;

/// Bytes read between two pauses.
const STEP_BYTES: usize = 1 << 20;
/// Length of a pause, as a multiple of the time that the step before it took.
const PAUSE_FACTOR: u32 = 9;
/// The thread's niceness: on a busy machine the scrub takes longer.
const NICENESS: i32 = 10;

pub(super) struct Scrub {
    interval: Duration,
    next_at: Instant,
    running: Option<JoinHandle<Result<(), StorageFault>>>,
}

impl Scrub {
    /// The first scrub begins after one interval, so that restarts do not cause more of them.
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, next_at: Instant::now() + interval, running: None }
    }

    /// Ignores the running scrub, because its store was replaced.
    pub(super) fn forget(&mut self) {
        self.running = None;
    }

    /// Begins the next scrub if it is due. Returns the damage that the previous one found.
    pub(super) fn consider(
        &mut self,
        snapshot: impl FnOnce() -> Arc<dyn StateRead>,
    ) -> Option<StorageFault> {
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            return thread.join().ok().and_then(Result::err);
        }
        if self.running.is_some() || Instant::now() < self.next_at {
            return None;
        }
        self.next_at = Instant::now() + self.interval;
        let snapshot = snapshot();
        let body = move || {
            crate::test_points::pass("scrub");
            let read = read_all(snapshot.as_ref());
            match &read {
                Ok(()) => debug!("the scrub found no damage in the store"),
                Err(fault) if fault.is_of_system() => {
                    warn!(error = fault.what, "the scrub cannot read the store");
                    return Ok(());
                }
                Err(fault) => warn!(error = fault.what, "the scrub found damage in the store"),
            }
            read
        };
        match background::start("scrub", NICENESS, body) {
            Ok(thread) => self.running = Some(thread),
            Err(error) => warn!(%error, "cannot start the scrub of the store"),
        }
        None
    }
}

/// Reads all tables step by step, then compares the checksum of all rows with the stored one.
fn read_all(snapshot: &dyn StateRead) -> Result<(), StorageFault> {
    let mut found = Checksum::default();
    for table in Table::ALL {
        let mut from = Some(Vec::new());
        while let Some(first) = from.take() {
            let begun = Instant::now();
            from = read_step(snapshot, table, &first, &mut found)?;
            thread::sleep(begun.elapsed() * PAUSE_FACTOR);
        }
    }
    found.check(snapshot)
}

/// Reads the rows of one step. Returns the key at which the next step begins.
fn read_step(
    snapshot: &dyn StateRead,
    table: Table,
    from: &[u8],
    found: &mut Checksum,
) -> Result<Option<Vec<u8>>, StorageFault> {
    let mut bytes = 0;
    let mut next = None;
    let mut added = Ok(());
    snapshot.scan(table, from, &[], &mut |key, value| {
        added = found.add(table, key, value);
        if added.is_err() {
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        if bytes < STEP_BYTES {
            return ControlFlow::Continue(());
        }
        // The smallest key after this one.
        next = Some([key, &[0]].concat());
        ControlFlow::Break(())
    })?;
    added.map(|()| next)
}
