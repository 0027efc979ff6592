//! The event loop of the store: writes the state machine's batches, and syncs them now and then.
//!
//! Clients do not wait for these syncs. Their writes are durable in the Raft log, and what the
//! store loses in a crash is applied again from there. A *turn* is one iteration of the loop.

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use quorate_core::error::StorageFault;
use quorate_core::member::StateInput;
use quorate_core::output::Batch;

use super::defragmenter::Defragmenter;
use super::event_loop::{LoopBody, Next};
use super::messages::{ToState, ToStore};
use super::scrub::Scrub;
use super::{Fatal, LoopContext, Queues};
use crate::disk::{Size, StateWrite};

/// Pause after a turn that wrote. No client waits for the store, and each report costs the other
/// loops a turn, so batches that arrive meanwhile are written and reported together.
const PAUSE: Duration = Duration::from_millis(5);
/// The pause after a turn that wrote at most `LIGHT_ROWS_MAX` rows. With so few rows, waking up is
/// most of the cost.
const LIGHT_PAUSE: Duration = Duration::from_millis(20);
const LIGHT_ROWS_MAX: usize = 128;
/// Minimum time between syncs, each of which syncs several files.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Time without writes after which the rest is synced. A restart then applies nothing again.
const SYNC_IDLE_AFTER: Duration = Duration::from_secs(2);
/// Interval of reports of the store's size while it changes.
const SIZE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of measuring the size while nothing is written: compactions change it.
const SIZE_IDLE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct StoreLoop {
    store: Box<dyn StateWrite>,
    state: Sender<ToState>,
    common: LoopContext,
    /// Inputs for the state's loop.
    state_inputs: Vec<StateInput>,
    /// Number of the last batch written and not yet reported.
    written: Option<u64>,
    /// Whether the state machine is known to use the store's present content. False from the
    /// installation of a snapshot until the first batch after it is written.
    is_used_by_state: bool,
    /// Whether the present turn wrote.
    has_written: bool,
    /// Number of rows that the present turn wrote.
    rows: usize,
    /// Number of the last batch written; 0 if there is none since the last snapshot.
    last_batch: u64,
    /// Whether a batch since the last sync asked for one.
    must_sync: bool,
    synced_at: Option<Instant>,
    written_at: Instant,
    reported_size: Option<Size>,
    reported_at: Instant,
    defragmenter: Defragmenter,
    scrub: Scrub,
    has_reported_damage: bool,
}

impl LoopBody for StoreLoop {
    type Message = ToStore;

    fn begin(&mut self) {
        self.report_size();
        // The size after the first write is reported at once, so that the store does not look
        // empty.
        self.reported_at -= SIZE_INTERVAL;
        self.send_to_state();
    }

    fn timeout(&mut self) -> Option<Duration> {
        let is_settled =
            self.reported_size.is_some() && !self.defragmenter.is_busy() && !self.must_sync;
        Some(if is_settled { SIZE_IDLE_INTERVAL } else { SIZE_INTERVAL })
    }

    fn take(&mut self, messages: &mut Vec<ToStore>) -> Next {
        let taken = self.take_turn(messages.drain(..));
        self.send_to_state();
        // After the new size was sent, so that a client's next write is checked against that size.
        self.defragmenter.answer();
        match taken {
            Ok(true) if self.has_written && self.rows <= LIGHT_ROWS_MAX => Next::Rest(LIGHT_PAUSE),
            Ok(true) if self.has_written => Next::Rest(PAUSE),
            Ok(true) => Next::Turn,
            Ok(false) => Next::End,
            Err(fault) => {
                self.common.report(Fatal::Halted(fault));
                Next::End
            }
        }
    }
}

impl StoreLoop {
    pub(super) fn new(
        store: Box<dyn StateWrite>,
        scrub: Scrub,
        queues: &Queues,
        common: &LoopContext,
    ) -> Self {
        Self {
            store,
            state: queues.to_state.clone(),
            common: common.clone(),
            state_inputs: Vec::new(),
            written: None,
            is_used_by_state: true,
            has_written: false,
            rows: 0,
            last_batch: 0,
            must_sync: false,
            synced_at: None,
            written_at: Instant::now(),
            reported_size: None,
            reported_at: Instant::now(),
            defragmenter: Defragmenter::default(),
            scrub,
            has_reported_damage: false,
        }
    }

    /// Returns false after [`ToStore::Stop`].
    fn take_turn(&mut self, works: impl Iterator<Item = ToStore>) -> Result<bool, StorageFault> {
        self.has_written = false;
        self.rows = 0;
        for work in works {
            match work {
                ToStore::Batches(batches) => self.write(batches)?,
                ToStore::Install { metadata, answer } => {
                    self.report_writes()?;
                    let installed = self.store.install(&metadata);
                    let outcome = installed.as_ref().map(|_| ()).map_err(Clone::clone);
                    // The log's loop is blocked on this answer, so it gets it before an error ends
                    // this loop.
                    answer.send(installed).ok();
                    outcome?;
                    self.reported_size = None;
                    self.has_reported_damage = false;
                    self.scrub.forget();
                    self.is_used_by_state = false;
                    // The snapshot is durable, and replaced all batches before it.
                    self.last_batch = 0;
                    self.must_sync = false;
                }
                ToStore::Defragment(done) => {
                    self.defragmenter.request(done, &self.common.observer, &mut *self.store);
                }
                ToStore::Stop => {
                    self.report_writes()?;
                    unless_damaged(self.store.sync())?;
                    return Ok(false);
                }
            }
        }
        self.report_writes()?;
        if self.is_sync_due() {
            self.sync()?;
        }
        if !self.has_reported_damage {
            let found = self.scrub.consider(|| self.store.snapshot());
            self.report_damage(found);
        }
        if self.reported_at.elapsed() >= SIZE_INTERVAL {
            self.report_size();
        }
        if self.defragmenter.poll_release() {
            unless_damaged(self.store.release())?;
            self.renew_snapshot();
            self.report_size();
        } else if self.defragmenter.is_running() && !self.has_written {
            self.renew_snapshot();
        }
        Ok(true)
    }

    fn write(&mut self, batches: Vec<Batch>) -> Result<(), StorageFault> {
        let start = Instant::now();
        for batch in batches {
            let number = batch.number;
            let sync = batch.sync;
            self.rows += batch.writes.len();
            if unless_damaged(self.store.write(batch))?.unwrap_or(false) {
                self.written = Some(number);
                self.last_batch = number;
                self.must_sync |= sync;
            }
        }
        self.written_at = Instant::now();
        self.common.observer.store_written(start.elapsed());
        self.reported_size = None;
        Ok(())
    }

    /// Reports the written batches.
    fn report_writes(&mut self) -> Result<(), StorageFault> {
        let Some(number) = self.written.take() else { return Ok(()) };
        self.has_written = true;
        self.is_used_by_state = true;
        self.state_inputs.push(StateInput::Stored { number, snapshot: self.store.snapshot() });
        self.send_to_state();
        Ok(())
    }

    fn is_sync_due(&self) -> bool {
        let is_interval_over = self.synced_at.is_none_or(|at| at.elapsed() >= SYNC_INTERVAL);
        let is_idle = self.written_at.elapsed() >= SYNC_IDLE_AFTER;
        let unsynced = self.store.unsynced();
        // The sync begins before the maximum is reached, because more rows arrive while it runs.
        let is_full = unsynced >= self.store.unsynced_max() / 4 * 3;
        (self.must_sync && is_interval_over) || (unsynced > 0 && is_idle) || is_full
    }

    /// Makes the written batches durable, and reports that.
    fn sync(&mut self) -> Result<(), StorageFault> {
        self.must_sync = false;
        let start = Instant::now();
        // A damaged store must not report a sync: the Raft log would then discard entries that the
        // store does not hold.
        if unless_damaged(self.store.sync())?.is_some() {
            self.common.observer.store_synced(start.elapsed());
            self.state_inputs.push(StateInput::Synced { number: self.last_batch });
            self.send_to_state();
        }
        self.synced_at = Some(Instant::now());
        Ok(())
    }

    /// Gives the state a new snapshot, because its old one keeps replaced files on the disk.
    fn renew_snapshot(&mut self) {
        if self.is_used_by_state && self.store.damage().is_none() {
            self.state_inputs.push(StateInput::FilesRewritten { snapshot: self.store.snapshot() });
        }
    }

    /// Reports damage, but only once: either the content is replaced, or the process ends.
    fn report_damage(&mut self, found: Option<StorageFault>) {
        if let Some(fault) = self.store.damage().or(found) {
            self.has_reported_damage = true;
            self.state_inputs.push(StateInput::Damaged { fault });
        }
    }

    fn report_size(&mut self) {
        self.reported_at = Instant::now();
        let size = self.store.size();
        self.defragmenter.consider(size, &self.common.observer, &mut *self.store);
        self.common.observer.store_measured(&size);
        self.common.observer.store_compressed(self.store.compression_ratio());
        // The free space changes all the time, and only matters when the disk is nearly full.
        let size = Size { disk_free: 0, ..size };
        if self.reported_size.replace(size) != Some(size) {
            let Size { allocated, in_use, is_disk_low, .. } = size;
            self.state_inputs.push(StateInput::DbSize { allocated, in_use, is_disk_low });
        }
    }

    fn send_to_state(&mut self) {
        if !self.state_inputs.is_empty() {
            self.state.send(ToState::Inputs(std::mem::take(&mut self.state_inputs))).ok();
        }
    }
}

/// Returns `None` if the store failed because it is damaged. The state learns of the damage and
/// replaces the store.
fn unless_damaged<T>(done: Result<T, StorageFault>) -> Result<Option<T>, StorageFault> {
    match done {
        Err(fault) if fault.is_damage => Ok(None),
        done => done.map(Some),
    }
}
