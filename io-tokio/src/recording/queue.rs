//! The queue between the state machine's thread and the recorder's. A *segment* is one part of a
//! recording: a copy of the store (its *checkpoint*), and all events after it.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use prost::Message as _;
use quorate_core::recording::events::{Beginning, Event};
use quorate_core::storage::StateRead;

use crate::mutex::Mutex;

/// Most bytes of events in the queue: more than a second of a busy member.
const BYTES_MAX: usize = 32 << 20;

/// Work for the recorder's thread, in order.
pub(super) enum Work {
    /// Begin a segment.
    Begin(Box<Beginning>),
    /// Copy this store: the present segment's checkpoint.
    Copy(Arc<dyn StateRead>),
    /// Write these events, each after its length.
    Events(Vec<u8>),
    /// Events are missing here.
    Gap,
}

/// Carries events from the state's thread to the recorder's.
#[derive(Default)]
pub(super) struct Queue {
    content: Mutex<Content>,
    needs_segment: AtomicBool,
}

#[derive(Default)]
struct Content {
    works: Vec<Work>,
    bytes: usize,
    /// An empty buffer for the next events, so that none has to grow again.
    spare: Vec<u8>,
    is_ended: bool,
}

impl Queue {
    /// Adds an event. Returns false if there is no room: then events are missing from here on.
    pub(super) fn add_event(&self, event: &Event) -> bool {
        let content = &mut *self.content.lock();
        if content.bytes >= BYTES_MAX {
            content.works.push(Work::Gap);
            return false;
        }
        if !matches!(content.works.last(), Some(Work::Events(_))) {
            content.works.push(Work::Events(mem::take(&mut content.spare)));
        }
        if let Some(Work::Events(bytes)) = content.works.last_mut() {
            let before = bytes.len();
            event.encode_length_delimited(bytes).expect("a vector grows");
            content.bytes += bytes.len() - before;
        }
        true
    }

    /// Adds other work, which is rare and needs no limit.
    pub(super) fn add(&self, work: Work) {
        self.content.lock().works.push(work);
    }

    /// Takes out all work. The second value is false if no more will come.
    pub(super) fn take(&self) -> (Vec<Work>, bool) {
        let content = &mut *self.content.lock();
        content.bytes = 0;
        (mem::take(&mut content.works), !content.is_ended)
    }

    /// Gives a written buffer back.
    pub(super) fn give_back(&self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.content.lock().spare = buffer;
    }

    /// Asks the state's thread to begin a segment.
    pub(super) fn ask_for_segment(&self) {
        self.needs_segment.store(true, Ordering::Relaxed);
    }

    /// Returns whether a segment was asked for, and clears that request.
    pub(super) fn take_need(&self) -> bool {
        self.needs_segment.load(Ordering::Relaxed)
            && self.needs_segment.swap(false, Ordering::Relaxed)
    }

    /// Notes that no more work will come.
    pub(super) fn end(&self) {
        self.content.lock().is_ended = true;
    }
}
