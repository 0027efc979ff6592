//! One client's stream: its watches, its credit, its queues.
//!
//! A *frame* is one `WatchResponse`. The *shell*, which does the I/O, first *takes* a frame and
//! later *passes it on* to the client. *Credit* is the number of frames that the shell can still
//! take: taking a frame costs one, and passing it on returns it. The *hub* owns all streams. A
//! watcher is *synced* if it has been sent all events so far, and *behind* while it catches up.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::size_of;
use core::ops::Bound;

use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchRequest, WatchResponse};

use super::responses::frame_bytes;
use super::watcher::Slot;
use crate::ids::{Revision, StreamId, WatchId};
use crate::limits::{STREAM_BYTES_MAX, STREAM_FRAMES_MAX};
use crate::tight_limits::{TightLimit, TightLimits};
use crate::time::Time;

/// One client's watch stream, with its watches, credit and queues.
#[derive(Debug)]
pub(super) struct Stream {
    /// Encoded size at which responses are split, for watches that asked for it.
    pub(super) frame_bytes_max: usize,
    /// Limits for frames that were made and not passed on: their number and their bytes.
    frames_max: usize,
    bytes_max: usize,
    /// Frames the shell can still take.
    pub(super) credit: usize,
    /// Frames made and not taken yet.
    pub(super) frames: VecDeque<WatchResponse>,
    /// Bytes of all frames made and not passed on, the oldest first.
    held: VecDeque<usize>,
    held_bytes: usize,
    /// Messages that arrived while there was no room for replies; empty when there is room.
    pub(super) messages: Messages,
    /// Every watch whose id is in use.
    pub(super) ids: BTreeMap<WatchId, Slot>,
    /// How many of them are synced.
    pub(super) synced: usize,
    /// The catch-up queue: watchers that are behind, by a sequence number (their *turn*).
    pub(super) behind: BTreeMap<u64, Slot>,
    /// Whether the client's last progress request is unanswered.
    pub(super) progress_requested: bool,
    /// Set if that answer waits only for this revision to be reached.
    pub(super) progress_waits_for: Option<Revision>,
    /// How many watches want progress notifications.
    pub(super) notified: usize,
    /// When the next notifications are due.
    pub(super) tick: Option<Time>,
    /// Whether it is in the hub's list of streams with frames to take.
    pub(super) is_ready: bool,
    /// Whether it is in the hub's list of streams with watchers to catch up, or waits for a read.
    pub(super) is_running: bool,
    /// Set while the stream is being ended so that its client resumes at another member. The
    /// watches with ids after this bound have not been sent their last progress notification yet.
    pub(super) told_up_to: Option<Bound<WatchId>>,
    /// Whether the hub ended it.
    pub(super) is_ended: bool,
    next_id: i64,
    next_turn: u64,
}

/// A client's message that has passed its checks.
#[derive(Debug)]
pub(super) enum Message {
    /// A request to be carried out, and its user.
    Request(WatchRequest, Arc<str>),
    /// A request to create a watch that the client may not have, and why.
    Refused(String),
}

impl Message {
    /// Bytes it takes in memory.
    fn bytes(&self) -> usize {
        let held = match self {
            Self::Request(request, _) => match &request.request_union {
                Some(RequestUnion::CreateRequest(create)) => {
                    create.key.len()
                        + create.range_end.len()
                        + create.filters.len() * size_of::<i32>()
                }
                _ => 0,
            },
            Self::Refused(reason) => reason.len(),
        };
        size_of::<Self>() + held
    }
}

/// Queued messages, in order.
#[derive(Debug, Default)]
pub(super) struct Messages {
    waiting: VecDeque<Message>,
    bytes: usize,
}

impl Messages {
    /// Bytes they take in memory.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, message: Message) {
        self.bytes += message.bytes();
        self.waiting.push_back(message);
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        let message = self.waiting.pop_front()?;
        self.bytes -= message.bytes();
        if self.waiting.is_empty() {
            // Frees the memory of a burst: the stream may live for days.
            self.waiting = VecDeque::new();
        }
        Some(message)
    }

    /// Replaces each message for which `other` returns a replacement.
    pub(super) fn replace(&mut self, other: impl Fn(&Message) -> Option<Message>) {
        for message in &mut self.waiting {
            if let Some(other) = other(message) {
                self.bytes = self.bytes + other.bytes() - message.bytes();
                *message = other;
            }
        }
    }
}

impl Stream {
    /// A stream without watches, with full credit.
    pub(super) fn new(frame_bytes_max: usize, tight_limits: TightLimits) -> Self {
        let frames_max = tight_limits.bound(TightLimit::StreamFrames, STREAM_FRAMES_MAX);
        Self {
            frame_bytes_max,
            frames_max,
            bytes_max: tight_limits.bound(TightLimit::StreamBytes, STREAM_BYTES_MAX),
            credit: frames_max,
            frames: VecDeque::new(),
            held: VecDeque::new(),
            held_bytes: 0,
            messages: Messages::default(),
            ids: BTreeMap::new(),
            synced: 0,
            behind: BTreeMap::new(),
            progress_requested: false,
            progress_waits_for: None,
            notified: 0,
            tick: None,
            is_ready: false,
            is_running: false,
            told_up_to: None,
            is_ended: false,
            next_id: 0,
            next_turn: 0,
        }
    }

    /// Whether another frame may be made.
    pub(super) fn has_room(&self) -> bool {
        self.credit > self.frames.len() && self.held_bytes < self.bytes_max && !self.is_ended
    }

    /// Appends a frame.
    pub(super) fn push(&mut self, frame: WatchResponse) {
        let bytes = frame_bytes(&frame);
        self.held.push_back(bytes);
        self.held_bytes += bytes;
        self.frames.push_back(frame);
    }

    /// Marks the stream as ready if it has frames to take; returns whether that is new.
    pub(super) fn note_ready(&mut self) -> bool {
        let is_new = !self.is_ready && self.credit > 0 && !self.frames.is_empty();
        self.is_ready |= is_new;
        is_new
    }

    /// Notes that the shell passed on `frames` of the frames it took.
    pub(super) fn on_passed(&mut self, frames: usize) {
        self.credit = self.credit.saturating_add(frames).min(self.frames_max);
        let taken = self.held.len() - self.frames.len();
        self.held_bytes -= self.held.drain(..frames.min(taken)).sum::<usize>();
    }

    /// Whether a watcher can be caught up now.
    pub(super) fn can_run(&self) -> bool {
        self.has_room() && !self.behind.is_empty()
    }

    /// Whether every watch is synced.
    pub(super) fn is_synced(&self) -> bool {
        self.synced == self.ids.len()
    }

    /// Returns the next frame, if there is credit.
    pub(super) fn take_frame(&mut self) -> Option<WatchResponse> {
        if self.credit == 0 {
            return None;
        }
        let frame = self.frames.pop_front()?;
        self.credit -= 1;
        Some(frame)
    }

    /// Returns the id of a new watch: `wanted`, or the next free one if that is 0. `None` if
    /// `wanted` is in use.
    pub(super) fn assign_id(&mut self, wanted: WatchId) -> Option<WatchId> {
        if wanted != WatchId(0) {
            return (!self.ids.contains_key(&wanted)).then_some(wanted);
        }
        while self.ids.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(WatchId(self.next_id - 1))
    }

    /// Queues a watcher for catching up; returns its turn.
    pub(super) fn queue(&mut self, slot: Slot) -> u64 {
        let turn = self.next_turn;
        self.next_turn += 1;
        self.behind.insert(turn, slot);
        turn
    }

    pub(super) fn check_invariants(&self, id: StreamId) {
        let Self { credit, frames, held, messages, .. } = self;
        let credit_and_unpassed = credit + held.len();
        let limit_and_untaken = self.frames_max + frames.len();
        assert_eq!(
            credit_and_unpassed, limit_and_untaken,
            "the credit of stream {id} and its frames do not add up"
        );
        let bytes: usize = held.iter().sum();
        assert_eq!(bytes, self.held_bytes, "stream {id} miscounts the bytes of its frames");
        let bytes: usize = messages.waiting.iter().map(Message::bytes).sum();
        assert_eq!(bytes, messages.bytes, "stream {id} miscounts the bytes of its messages");
        let has_room = *credit > frames.len() && self.held_bytes < self.bytes_max;
        assert_eq!(self.has_room(), has_room && !self.is_ended, "stream {id} misjudges its room");
        let has_queue = messages.waiting.capacity() > 0;
        assert!(!has_room || !has_queue, "stream {id} has room, but keeps a queue of messages");
        assert!(!self.is_ended || (self.ids.is_empty() && !has_queue), "ended stream {id} goes on");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::etcdserverpb::WatchCreateRequest;

    #[test]
    fn queued_request_counts_its_keys_and_filters() {
        let key = "abc".into();
        let range_end = "abd".into();
        let filters = [0; 5].into();
        let create = WatchCreateRequest { key, range_end, filters, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        assert_eq!(Message::Request(request, "".into()).bytes(), size_of::<Message>() + 26);
    }
}
