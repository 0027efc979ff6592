//! Carries applied changes from the state machine's thread to the backup's thread.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use quorate_core::backup::{Change, Leadership, SEGMENT_BYTES};

use super::service::Message;
use crate::mutex::Mutex;

/// If the queue holds more than this, it is emptied when more changes arrive. The backup's state
/// machine detects the resulting gap when it gets the later changes.
const QUEUE_BYTES_MAX: u64 = 16 * SEGMENT_BYTES;

/// What the backup's thread has not taken yet.
#[derive(Default)]
struct QueuedChanges {
    changes: Vec<Change>,
    bytes: u64,
    leads: Option<Leadership>,
    /// Whether the backup's thread was woken for these changes.
    is_announced: bool,
}

/// The queue between the two threads.
#[derive(Clone)]
pub(super) struct ChangeQueue {
    queued: Arc<Mutex<QueuedChanges>>,
    service: Sender<Message>,
}

impl ChangeQueue {
    pub(super) fn new(service: Sender<Message>) -> Self {
        Self { queued: Arc::default(), service }
    }

    /// Adds the changes from one iteration of the state's loop, and stamps them with the time of
    /// day.
    pub(super) fn push(&self, mut changes: Vec<Change>, leads: Option<Leadership>) {
        let time_ms = super::now_ms();
        changes.iter_mut().for_each(|change| change.time_ms = time_ms);
        let bytes: u64 = changes.iter().map(Change::bytes).sum();
        let mut queued = self.queued.lock();
        if queued.bytes > QUEUE_BYTES_MAX && bytes > 0 {
            (queued.changes, queued.bytes) = Default::default();
        }
        queued.changes.append(&mut changes);
        queued.bytes += bytes;
        queued.leads = leads;
        if !std::mem::replace(&mut queued.is_announced, true) {
            self.service.send(Message::ChangesQueued).ok();
        }
    }

    /// Empties the queue. Also returns the newest leadership.
    pub(super) fn take(&self) -> (Vec<Change>, Option<Leadership>) {
        let mut queued = self.queued.lock();
        let leads = queued.leads;
        let taken =
            std::mem::replace(&mut *queued, QueuedChanges { leads, ..QueuedChanges::default() });
        (taken.changes, leads)
    }
}
