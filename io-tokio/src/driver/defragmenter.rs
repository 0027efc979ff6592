//! Defragmentation in the background, on a thread of its own, one at a time.
//!
//! It begins when a client asks for it, or when the core's [`DefragmentationSchedule`] says so.
//! The thread has a low priority, and reads and writes continue. A request that arrives during a
//! run causes another run, because rows may have been removed from files that the first run had
//! already handled. Clients get their answer after the new size of the store was reported: the
//! quota may allow writes again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_core::disk_budget::{DefragmentationSchedule, Scope, StoreSize};
use quorate_core::error::StorageFault;
use tracing::{info, warn};

use super::Observer;
use super::messages::DefragmentReply;
use crate::background;
use crate::disk::budget::now;
use crate::disk::{CompactionPriority, Defragment, Size, StateWrite};

/// Delays after the end of a run at which the store tries to delete replaced files. It tries
/// several times, because readers may need the files for a while.
const RELEASES: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(500), Duration::from_secs(5), Duration::from_secs(60)];
/// The thread's niceness. On a busy machine it still makes progress.
const NICENESS: i32 = 3;

/// Starts defragmentations, and answers the clients that wait for them.
#[derive(Default)]
pub(super) struct Defragmenter {
    running: Option<JoinHandle<Result<(), StorageFault>>>,
    /// The clients that asked for the present run.
    callers: Vec<DefragmentReply>,
    /// The clients that asked after the present run began.
    next_callers: Vec<DefragmentReply>,
    /// Answers that wait for the store's new size.
    ended: Vec<(DefragmentReply, Result<(), StorageFault>)>,
    schedule: DefragmentationSchedule,
    /// Times at which replaced files are released.
    releases: VecDeque<Instant>,
}

impl Defragmenter {
    /// Takes a client's request.
    pub(super) fn request(
        &mut self,
        done: DefragmentReply,
        observer: &Arc<dyn Observer>,
        store: &mut dyn StateWrite,
    ) {
        self.next_callers.retain(|caller| !caller.is_closed());
        self.next_callers.push(done);
        self.serve_callers(observer, store);
    }

    /// Begins a run if clients wait for one, or the store's size calls for it.
    pub(super) fn consider(
        &mut self,
        Size { allocated, in_use, removed, .. }: Size,
        observer: &Arc<dyn Observer>,
        store: &mut dyn StateWrite,
    ) {
        self.serve_callers(observer, store);
        let size = StoreSize { allocated, in_use, removed, is_outdated: store.is_outdated() };
        let priority = match self.schedule.consider(now(), size) {
            Some(Scope::Incremental) => CompactionPriority::Incremental,
            Some(Scope::Full) => CompactionPriority::GivesWay,
            None => return,
        };
        self.begin(observer, priority, store.defragment_automatically());
    }

    fn serve_callers(&mut self, observer: &Arc<dyn Observer>, store: &mut dyn StateWrite) {
        self.join_if_finished();
        if self.running.is_none() && !self.next_callers.is_empty() {
            self.schedule.on_requested();
            self.begin(observer, CompactionPriority::GivesWay, store.defragment());
        }
    }

    fn begin(
        &mut self,
        observer: &Arc<dyn Observer>,
        priority: CompactionPriority,
        work: Defragment,
    ) {
        let observer = Arc::clone(observer);
        let body = move || {
            info!("starting defragment");
            let begun = Instant::now();
            observer.defragmenting(None);
            let end = work(priority);
            observer.defragmenting(Some(begun.elapsed()));
            match &end {
                Ok(()) => info!("finished defragment"),
                Err(fault) => warn!(error = fault.what, "failed to defragment"),
            }
            end
        };
        self.callers = std::mem::take(&mut self.next_callers);
        match background::start("sweep", NICENESS, body) {
            Ok(thread) => self.running = Some(thread),
            Err(error) => {
                warn!(%error, "failed to defragment");
                self.end(Err(StorageFault::new(error.to_string())));
            }
        }
    }

    fn end(&mut self, end: Result<(), StorageFault>) {
        self.schedule.on_end(now(), end.is_ok());
        self.ended.extend(self.callers.drain(..).map(|caller| (caller, end.clone())));
    }

    /// Answers clients, once replaced files no longer count in the store's reported size.
    pub(super) fn answer(&mut self) {
        // `releases` is full from the end of a run until the first release, which also reports the
        // size.
        if self.releases.len() < RELEASES.len() {
            self.ended.drain(..).for_each(|(caller, end)| _ = caller.send(end));
        }
    }

    /// Finishes a run whose thread has ended.
    fn join_if_finished(&mut self) {
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            let panicked = |_| Err(StorageFault::new("a defragmentation panicked"));
            self.end(thread.join().unwrap_or_else(panicked));
            let now = Instant::now();
            self.releases = RELEASES.iter().map(|after| now + *after).collect();
        }
    }

    /// Returns whether a release of replaced files is due, and removes that release from the list.
    pub(super) fn poll_release(&mut self) -> bool {
        self.releases.pop_front_if(|at| *at <= Instant::now()).is_some()
    }

    /// Whether a run is replacing files.
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the store should check again soon.
    pub(super) fn is_busy(&self) -> bool {
        self.is_running() || !self.releases.is_empty()
    }
}
