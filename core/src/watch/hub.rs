//! The *hub* holds all watch streams of a member: it takes clients' watch requests, and produces
//! *frames*, which are `WatchResponse`s.
//!
//! The *shell*, which does the I/O, takes the frames. A stream's *credit* is the number of frames
//! that the shell can still take, and a stream *has room* if credit and a limit in bytes allow
//! another frame. A watcher is *synced* if it has been sent all events so far. Otherwise it is
//! *behind*, and catches up from history.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::sync::Arc;

use bytes::Bytes;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};

use super::history_cache::HistoryCache;
use super::index::Index;
use super::read_queue::ReadQueue;
use super::recent::RecentChanges;
use super::responses::{self, HeaderFields};
use super::stream::{Message, Messages, Stream};
use super::throttle::CatchUpThrottle;
use super::watcher::{Slot, Slots, SyncState, WatchOptions, Watcher};
use crate::history::KeyRange;
use crate::ids::{ClusterId, MemberId, Revision, StreamId, Term, WatchId};
use crate::limits::STREAM_MESSAGES_BYTES_MAX;
use crate::tight_limits::TightLimits;
use crate::time::{Duration, Time};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const OVERRUN: &str = "etcdserver: too many requests";

/// No progress notification is sent more often than this.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Identity and settings of a hub.
#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// The cluster, for headers.
    pub cluster: ClusterId,
    /// The member, for headers.
    pub member: MemberId,
    /// Seed that spreads the progress notifications of streams over time.
    pub seed: u64,
    /// Time between progress notifications of an idle watch; raised to 100 ms if it is less.
    pub progress_interval: Duration,
    /// The store's revision when the hub is made.
    pub revision: Revision,
    /// Limits that a simulator tightens.
    pub tight_limits: TightLimits,
}

/// Numbers of streams, watches and frames in the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// Open streams.
    pub streams: usize,
    /// Watches, canceled ones that still hold their id included.
    pub watchers: usize,
    /// Watchers that are behind.
    pub behind: usize,
    /// Frames that were not taken yet.
    pub frames: usize,
}

/// All watch streams of one member. See the [module](super).
#[derive(Debug)]
pub struct Hub {
    pub(super) header: HeaderFields,
    pub(super) seed: u64,
    pub(super) progress_interval: Duration,
    /// The last revision that went through the hub.
    pub(super) revision: Revision,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    pub(super) watchers: Slots,
    /// The synced watchers.
    pub(super) synced: Index,
    pub(super) recent: RecentChanges,
    pub(super) history_cache: HistoryCache,
    pub(super) throttle: CatchUpThrottle,
    pub(super) read_queue: ReadQueue,
    tight_limits: TightLimits,
    /// Number of watchers queued for catching up, over all streams.
    pub(super) behind: usize,
    /// Streams with frames to take.
    pub(super) ready: VecDeque<StreamId>,
    /// Streams with watchers to catch up and room for their events.
    pub(super) catching_up: VecDeque<StreamId>,
    /// When progress notifications are due.
    pub(super) ticks: BTreeSet<(Time, StreamId)>,
    /// Streams whose progress request waits for a start revision.
    pub(super) early_progress: BTreeSet<(Revision, StreamId)>,
}

// The released `Hub` has these traits. The view in a running read is a trait object, which hides
// that it is immutable, so the compiler does not derive them.
impl core::panic::UnwindSafe for Hub {}
impl core::panic::RefUnwindSafe for Hub {}

impl Hub {
    /// A hub without streams.
    pub fn new(setup: HubConfig) -> Self {
        let HubConfig { cluster, member, seed, progress_interval, revision, tight_limits } = setup;
        Self {
            header: HeaderFields { cluster, member, term: Term(0) },
            seed,
            progress_interval: progress_interval.max(PROGRESS_INTERVAL_MIN),
            revision,
            streams: BTreeMap::new(),
            watchers: Slots::default(),
            synced: Index::default(),
            recent: RecentChanges::new(tight_limits),
            history_cache: HistoryCache::new(tight_limits),
            throttle: CatchUpThrottle::new(tight_limits),
            read_queue: ReadQueue::default(),
            tight_limits,
            behind: 0,
            ready: VecDeque::new(),
            catching_up: VecDeque::new(),
            ticks: BTreeSet::new(),
            early_progress: BTreeSet::new(),
        }
    }

    /// Sets the term in response headers.
    pub fn set_term(&mut self, term: Term) {
        self.header.term = term;
    }

    /// Opens a stream. Responses of watches that ask for fragments are split when their encoding
    /// reaches `frame_bytes_max`.
    pub fn open(&mut self, stream: StreamId, frame_bytes_max: usize) {
        self.close(stream);
        self.streams.insert(stream, Stream::new(frame_bytes_max, self.tight_limits));
    }

    /// Closes a stream and ends all its watches.
    pub fn close(&mut self, stream: StreamId) {
        self.drop_watchers(stream);
        if let Some(start) = self.streams.remove(&stream).and_then(|open| open.progress_waits_for) {
            self.early_progress.remove(&(start, stream));
        }
    }

    /// Handles a client's message. The caller has already checked that the user has the permission
    /// for it.
    pub fn handle_message(
        &mut self,
        now: Time,
        stream: StreamId,
        (message, user): (WatchRequest, Arc<str>),
    ) {
        self.handle(now, stream, Message::Request(message, user));
    }

    /// Refuses a watch that the client may not create; `reason` is sent to it.
    pub fn handle_refused(&mut self, now: Time, stream: StreamId, reason: &str) {
        self.handle(now, stream, Message::Refused(reason.to_string()));
    }

    /// The shell passed `frames` frames on and can take as many more.
    pub fn handle_ready(&mut self, now: Time, stream: StreamId, frames: usize) {
        let Some(open) = self.streams.get_mut(&stream) else { return };
        open.on_passed(frames);
        self.queue_if_ready(stream);
        while let Some(message) = self.next_message(stream) {
            self.execute(now, stream, message);
        }
        self.answer_progress(stream);
        self.tell_last_progress(stream);
        self.list_running(stream);
    }

    /// Returns the next frame of any stream that has credit.
    #[must_use]
    pub fn poll_frame(&mut self) -> Option<(StreamId, WatchResponse)> {
        loop {
            let id = *self.ready.front()?;
            let stream = self.streams.get_mut(&id);
            if let Some(stream) = stream {
                if let Some(frame) = stream.take_frame() {
                    return Some((id, frame));
                }
                stream.is_ready = false;
            }
            self.ready.pop_front();
        }
    }

    /// How many watches there are.
    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// How many streams are open.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Number of watchers that are behind.
    pub fn behind(&self) -> usize {
        self.behind
    }

    /// Counts everything, at a cost that grows with the number of streams.
    pub fn counts(&self) -> Counts {
        Counts {
            streams: self.streams.len(),
            watchers: self.watchers(),
            behind: self.behind,
            frames: self.streams.values().map(|stream| stream.frames.len()).sum(),
        }
    }

    fn handle(&mut self, now: Time, stream: StreamId, message: Message) {
        let Some(open) = self.streams.get_mut(&stream) else { return };
        if open.is_ended {
            return;
        }
        if open.has_room() {
            self.execute(now, stream, message);
        } else if open.messages.bytes() < STREAM_MESSAGES_BYTES_MAX {
            open.messages.push(message);
        } else {
            self.end(stream, OVERRUN);
        }
    }

    fn next_message(&mut self, stream: StreamId) -> Option<Message> {
        let stream = self.streams.get_mut(&stream)?;
        if stream.has_room() { stream.messages.pop() } else { None }
    }

    fn execute(&mut self, now: Time, stream: StreamId, message: Message) {
        let (request, user) = match message {
            Message::Refused(reason) => return self.refuse(stream, reason),
            Message::Request(request, user) => (request.request_union, user),
        };
        match request {
            Some(RequestUnion::CreateRequest(request)) => self.create(now, stream, &request, user),
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(stream, WatchId(request.watch_id));
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(stream),
            None => {}
        }
    }

    fn refuse(&mut self, stream: StreamId, reason: String) {
        let frame = self.header.refused(reason, self.revision);
        self.push(stream, frame);
    }

    fn create(
        &mut self,
        now: Time,
        stream: StreamId,
        request: &WatchCreateRequest,
        user: Arc<str>,
    ) {
        match self.parse(stream, request, user) {
            Err(reason) => self.refuse(stream, reason.to_string()),
            Ok(watcher) => {
                let frame = self.header.created(watcher.id, self.revision);
                self.push(stream, frame);
                self.register(now, watcher);
            }
        }
    }

    fn parse(
        &mut self,
        id: StreamId,
        request: &WatchCreateRequest,
        user: Arc<str>,
    ) -> Result<Watcher, &'static str> {
        if request.start_revision < 0 {
            return Err(COMPACTED);
        }
        // As in etcd, an empty key stands for the smallest key.
        let first = Bytes::from_static(&[0]);
        let key = if request.key.is_empty() { &first } else { &request.key };
        let keys = KeyRange::parse(key, &request.range_end);
        if matches!(&keys, KeyRange::Between(start, end) if end <= start) {
            return Err(EMPTY_RANGE);
        }
        let stream = self.streams.get_mut(&id).ok_or(DUPLICATE_ID)?;
        let start = Revision(request.start_revision);
        Ok(Watcher {
            stream: id,
            id: stream.assign_id(WatchId(request.watch_id)).ok_or(DUPLICATE_ID)?,
            keys,
            user,
            revoked: None,
            start,
            next: if start == Revision(0) { self.revision.next() } else { start },
            options: WatchOptions::parse(request),
            sync_state: SyncState::Synced,
            is_idle: true,
            scans_left: 0,
        })
    }

    /// Registers a new watcher.
    fn register(&mut self, now: Time, watcher: Watcher) {
        let id = watcher.id;
        let stream = watcher.stream;
        let next = watcher.next;
        let wants_progress = watcher.options.progress;
        let slot = self.watchers.insert(watcher);
        let Some(open) = self.streams.get_mut(&stream) else { return };
        open.ids.insert(id, slot);
        open.synced += 1;
        open.notified += usize::from(wants_progress);
        if let Some(watcher) = self.watchers.get(slot) {
            self.synced.insert(&watcher.keys, slot);
        }
        if next <= self.revision {
            self.fall_behind(slot, next);
        }
        self.start_ticking(now, stream);
    }

    fn cancel(&mut self, stream: StreamId, id: WatchId) {
        let slot = self.streams.get(&stream).and_then(|open| open.ids.get(&id)).copied();
        let Some(slot) = slot else { return };
        self.drop_watcher(slot);
        let frame = self.header.canceled(id, self.revision);
        self.push(stream, frame);
        self.answer_progress(stream);
    }

    /// Ends a stream with a last frame that says why.
    pub(super) fn end(&mut self, stream: StreamId, reason: &str) {
        self.drop_watchers(stream);
        let frame = self.header.ended(reason, self.revision);
        let Some(open) = self.streams.get_mut(&stream) else { return };
        open.is_ended = true;
        open.messages = Messages::default();
        open.progress_requested = false;
        self.push(stream, frame);
    }

    fn drop_watchers(&mut self, stream: StreamId) {
        let Some(open) = self.streams.get(&stream) else { return };
        let slots: BTreeSet<Slot> = open.ids.values().copied().collect();
        slots.into_iter().for_each(|slot| self.drop_watcher(slot));
    }

    fn drop_watcher(&mut self, slot: Slot) {
        let Some(watcher) = self.watchers.remove(slot) else { return };
        if watcher.sync_state == SyncState::Synced {
            self.synced.remove(&watcher.keys, slot);
        }
        let Some(stream) = self.streams.get_mut(&watcher.stream) else { return };
        stream.ids.remove(&watcher.id);
        match watcher.sync_state {
            SyncState::Synced => stream.synced -= 1,
            SyncState::Behind(turn) => {
                stream.behind.remove(&turn);
                self.behind -= 1;
                if self.behind == 0 {
                    self.history_cache.clear();
                }
            }
            SyncState::Canceled => {}
        }
        stream.notified -= usize::from(watcher.options.progress);
        self.stop_ticking(watcher.stream);
    }

    /// Marks a watcher as behind: it catches up from `next`.
    pub(super) fn fall_behind(&mut self, slot: Slot, next: Revision) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        let id = watcher.stream;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if watcher.sync_state == SyncState::Synced {
            self.synced.remove(&watcher.keys, slot);
            stream.synced -= 1;
        }
        watcher.next = next;
        watcher.sync_state = SyncState::Behind(stream.queue(slot));
        self.behind += 1;
        self.list_running(id);
    }

    /// Sends one response of a watch, in fragments if it asked for them.
    pub(super) fn push_response(&mut self, slot: Slot, response: WatchResponse) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        let stream = watcher.stream;
        let fragment = watcher.options.fragment;
        watcher.is_idle = false;
        if !fragment {
            return self.push(stream, response);
        }
        let bytes_max = self.streams.get(&stream).map_or(0, |open| open.frame_bytes_max);
        for part in responses::split(response, bytes_max) {
            self.push(stream, part);
        }
    }

    /// Appends a frame to its stream.
    pub(super) fn push(&mut self, stream: StreamId, frame: WatchResponse) {
        let Some(open) = self.streams.get_mut(&stream) else { return };
        open.push(frame);
        if open.note_ready() {
            self.ready.push_back(stream);
        }
    }

    fn queue_if_ready(&mut self, id: StreamId) {
        if self.streams.get_mut(&id).is_some_and(Stream::note_ready) {
            self.ready.push_back(id);
        }
    }

    /// Queues a stream for catching up, if it has watchers behind and room.
    pub(super) fn list_running(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !stream.is_running && stream.can_run() {
            stream.is_running = true;
            self.catching_up.push_back(id);
        }
    }
}
