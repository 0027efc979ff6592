//! The simulated clients that watch keys.
//!
//! ```text
//!   one stream:  the main watch, resumed whenever the stream is opened again
//!                side watches, created and cancelled: from old or future revisions, filtered, ...
//! ```

use std::collections::{BTreeMap, VecDeque};

use quorate_core::auth::{AuthInfo, Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::extreme::number;
use super::request::key;
use super::settings::ClientSettings;
use super::{
    Class, ClientId, Event, MILLISECOND, Observation, Observer, Rng, Shape, Stream, ToMember, World,
};
use crate::world::driver::Phase;
use crate::world::factory::Factory;
use crate::world::operations::auth_admin::user_name;

/// Maximum number of side watches on one stream.
const SIDES_MAX: usize = 3;

/// A client that watches some keys.
pub(crate) struct Watcher {
    /// The first key, and the one after the last.
    pub(crate) keys: (u64, u64),
    /// The revision up to which it received all events.
    pub(crate) seen: i64,
    /// The revision up to which the member reported progress for the whole stream.
    pub(crate) synced: i64,
    /// Start revision of the main watch. The member reports no progress for the stream before that
    /// revision exists.
    pub(crate) from: i64,
    stream: Option<StreamId>,
    /// ID of the main watch, once it is created.
    main: Option<i64>,
    /// Unanswered create requests: `None` for the main watch, the start revision for a side watch.
    unconfirmed: VecDeque<Option<i64>>,
    /// Start revisions of the side watches, by ID.
    sides: BTreeMap<i64, i64>,
    /// Number of checks at which the main watch was still not created.
    waits: u32,
    pub(crate) node: usize,
    /// Its user; 0 is root, who may watch all keys.
    pub(crate) user: u64,
    pub(crate) is_slow: bool,
    prev_kv: bool,
    progress_notify: bool,
    fragment: bool,
    pub(crate) frame_bytes_max: usize,
    /// Whether it sometimes chooses extreme numbers.
    chooses_extremes: bool,
}

impl Watcher {
    pub(crate) fn new(rng: &mut Rng, number: usize, shape: &Shape) -> Self {
        let Shape { keys, nodes, users, .. } = *shape;
        let is_root = users == 0 || !number.is_multiple_of(4);
        let first = rng.below(keys);
        let span = if rng.one_in(3) { keys } else { rng.between(1, 10) };
        let (first, end) = if span == keys { (0, keys) } else { (first, first + span) };
        Self {
            keys: (first, end),
            seen: 0,
            synced: 0,
            from: 0,
            stream: None,
            main: None,
            unconfirmed: VecDeque::new(),
            sides: BTreeMap::new(),
            waits: 0,
            node: rng.below(nodes) as usize,
            user: if is_root { 0 } else { 1 + (number / 4) as u64 % users },
            is_slow: rng.one_in(4),
            prev_kv: rng.one_in(2),
            progress_notify: rng.one_in(2),
            fragment: rng.one_in(2),
            // So small that a transaction, or a part of the history, needs several frames.
            frame_bytes_max: if rng.one_in(2) { 200 } else { super::FRAME_BYTES_MAX },
            chooses_extremes: shape.extremes > 0,
        }
    }

    /// The revision at which its main watch would resume, if that watch is open.
    pub(super) fn resumes_at(&self) -> Option<i64> {
        self.main.map(|_| self.seen + 1)
    }

    fn request(&self) -> pb::WatchCreateRequest {
        let (first, end) = self.keys;
        pb::WatchCreateRequest {
            key: key(first),
            range_end: if end == first + 1 { bytes::Bytes::new() } else { key(end) },
            start_revision: if self.seen > 0 { self.seen + 1 } else { 0 },
            progress_notify: self.progress_notify,
            prev_kv: self.prev_kv,
            fragment: self.fragment,
            ..pb::WatchCreateRequest::default()
        }
    }

    /// A random side watch.
    fn side_request(&self, rng: &mut Rng, keys: u64) -> pb::WatchCreateRequest {
        let first = rng.below(keys);
        let start_revision = match rng.below(16) {
            0..6 => 0,
            6..10 => (self.seen - rng.below(100) as i64).max(1),
            10 => 1,
            11..14 => self.seen + 1 + rng.below(60) as i64,
            14 => -1,
            _ => self.seen + 1_000_000,
        };
        let filter = [FilterType::Noput, FilterType::Nodelete][rng.below(2) as usize];
        let request = pb::WatchCreateRequest {
            key: key(first),
            range_end: match rng.below(12) {
                0 => bytes::Bytes::from_static(&[0]),
                1 => key(0),
                2..6 => bytes::Bytes::new(),
                _ => key(first + rng.between(1, 6)),
            },
            start_revision,
            filters: if rng.one_in(3) { vec![filter.into()] } else { Vec::new() },
            watch_id: if rng.one_in(3) { rng.between(1, 4) as i64 } else { 0 },
            progress_notify: rng.one_in(2),
            prev_kv: rng.one_in(2),
            fragment: rng.one_in(2),
        };
        if self.chooses_extremes { self.exaggerate(request, rng) } else { request }
    }

    /// Replaces a number by any other. The ID -1 means all watches of a stream.
    fn exaggerate(&self, request: pb::WatchCreateRequest, rng: &mut Rng) -> pb::WatchCreateRequest {
        let number = number(rng, self.seen);
        match rng.below(6) {
            0 | 1 if number != -1 => pb::WatchCreateRequest { watch_id: number, ..request },
            2 => pb::WatchCreateRequest { start_revision: number, ..request },
            _ => request,
        }
    }

    /// Processes a frame. Returns true if the stream is useless from now on.
    pub(crate) fn learn(&mut self, frame: &pb::WatchResponse) -> bool {
        let revision = frame.header.as_ref().map_or(0, |header| header.revision);
        if frame.created {
            return self.learn_created(frame, revision);
        }
        let is_main = self.main == Some(frame.watch_id);
        if frame.canceled {
            self.sides.remove(&frame.watch_id);
            if is_main && frame.compact_revision > 0 {
                self.seen = self.seen.max(frame.compact_revision - 1);
            }
            return is_main || frame.watch_id == -1;
        }
        if frame.watch_id == -1 {
            self.synced = self.synced.max(revision);
        }
        if frame.events.is_empty() && (is_main || frame.watch_id == -1) && self.main.is_some() {
            self.seen = self.seen.max(revision);
        }
        if is_main
            && !frame.fragment
            && let Some(last) = frame.events.last().and_then(|event| event.kv.as_ref())
        {
            self.seen = self.seen.max(last.mod_revision);
        }
        false
    }

    fn learn_created(&mut self, frame: &pb::WatchResponse, revision: i64) -> bool {
        match self.unconfirmed.pop_front() {
            Some(Some(start)) if !frame.canceled => {
                self.sides.insert(frame.watch_id, start);
            }
            Some(None) if !frame.canceled => {
                self.main = Some(frame.watch_id);
                if self.seen == 0 {
                    self.seen = revision;
                }
            }
            _ => {}
        }
        false
    }
}

fn progress() -> RequestUnion {
    RequestUnion::ProgressRequest(pb::WatchProgressRequest {})
}

pub(crate) fn cancel(watch_id: i64) -> RequestUnion {
    RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })
}

/// The next action of a watcher.
pub(crate) enum NextStep {
    /// It leaves for another member.
    Leave,
    /// It sends these messages.
    Send(Vec<RequestUnion>),
    /// It sends this cancellation and then watches other keys: the ID is free as soon as it is
    /// sent.
    Replace(RequestUnion),
}

impl Watcher {
    /// The first message of a new stream.
    pub(crate) fn begin(&mut self) -> RequestUnion {
        self.unconfirmed.push_back(None);
        let request = self.request();
        self.from = request.start_revision;
        RequestUnion::CreateRequest(request)
    }

    /// Its stream ended: it continues at the next member.
    pub(crate) fn end(&mut self, next: usize) {
        self.stream = None;
        self.main = None;
        self.waits = 0;
        self.unconfirmed.clear();
        self.sides.clear();
        self.node = next;
    }

    /// A periodic check: sometimes it asks for progress, changes its side watches, or leaves.
    pub(crate) fn next_step(&mut self, rng: &mut Rng, keys: u64, is_winding_up: bool) -> NextStep {
        if self.main.is_none() {
            self.waits += 1;
            if self.waits > 2 {
                return NextStep::Leave;
            }
        }
        if is_winding_up {
            return NextStep::Send(self.wind_up());
        }
        NextStep::Send(match rng.below(24) {
            0 => return NextStep::Leave,
            1 | 2 => vec![progress()],
            3..9 => self.watch_aside(rng, keys).into_iter().collect(),
            9..12 => vec![self.cancel_aside(rng)],
            12 => return NextStep::Replace(self.cancel_aside(rng)),
            _ => Vec::new(),
        })
    }

    /// Faults are over: cancels side watches from future revisions, which would block progress
    /// reports.
    fn wind_up(&self) -> Vec<RequestUnion> {
        let newest = self.seen.max(self.synced);
        let ahead = self.sides.iter().filter(|(_, start)| **start > newest);
        ahead.map(|(id, _)| cancel(*id)).chain([progress()]).collect()
    }

    /// Creates a side watch, if there is room.
    pub(crate) fn watch_aside(&mut self, rng: &mut Rng, keys: u64) -> Option<RequestUnion> {
        if self.sides.len() + self.unconfirmed.len() >= SIDES_MAX {
            return None;
        }
        let request = self.side_request(rng, keys);
        self.unconfirmed.push_back(Some(request.start_revision));
        Some(RequestUnion::CreateRequest(request))
    }

    /// Cancels a side watch, or one that does not exist.
    fn cancel_aside(&self, rng: &mut Rng) -> RequestUnion {
        let ids: Vec<_> = self.sides.keys().copied().collect();
        let place = rng.below(ids.len() as u64 + 1) as usize;
        cancel(ids.get(place).copied().unwrap_or(77))
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The user of a stream, whose client shows a certificate.
    pub(super) fn identify_watcher(&self, client: usize, node: usize) -> Result<AuthInfo, Refusal> {
        let name =
            user_name(self.clients.watcher_of(client).map_or(0, |n| self.clients.watchers[n].user));
        let Some(view) = &self.nodes[node].view else {
            // Production takes no stream before its first view; this one is checked after that.
            return Ok(AuthInfo { user: name.into(), revision: u64::MAX });
        };
        let now = self.nodes[node].clock.local(self.now());
        match view.facts().auth.identify(
            Credential::CommonName(&name),
            view.facts().applied,
            now,
        )? {
            // A stream keeps its name while authentication is off.
            Identified::As { who, .. } => Ok(AuthInfo { user: name.into(), ..who }),
            Identified::NotYet(_) => Err(Refusal::TimeoutWaitAppliedIndex),
        }
    }

    /// A periodic check of the watcher's stream; opens one if there is none.
    pub(super) fn wake_watcher(&mut self, client: usize, number: usize) {
        let rest = self.clients.rng[client].between(500, 3_000) * MILLISECOND;
        self.queue.push(self.now() + rest, Class::Client, Event::Wake(client));
        let watcher = &mut self.clients.watchers[number];
        let Some(stream) = watcher.stream else { return self.open_stream(client, number) };
        let rng = &mut self.clients.rng[client];
        let keys = self.plan.shape.keys;
        match watcher.next_step(rng, keys, self.phase != Phase::Faults) {
            NextStep::Leave => self.leave(client, stream),
            NextStep::Send(requests) => {
                for request in requests {
                    self.send_on_stream(client, stream, request);
                }
            }
            NextStep::Replace(cancel) => {
                self.send_on_stream(client, stream, cancel);
                let watcher = &mut self.clients.watchers[number];
                let rng = &mut self.clients.rng[client];
                if let Some(request) = watcher.watch_aside(rng, keys) {
                    self.send_on_stream(client, stream, request);
                }
            }
        }
    }

    pub(super) fn leave(&mut self, client: usize, stream: StreamId) {
        if let Some(open) = self.clients.streams.get(&stream) {
            let node = open.node;
            if self.send_up(client, node, ToMember::Close(stream)).is_none() {
                self.close_at_member(node, stream);
            }
        }
        self.stream_broke(client, stream);
    }

    fn open_stream(&mut self, client: usize, number: usize) {
        let watcher = &mut self.clients.watchers[number];
        let node = watcher.node;
        let request = watcher.begin();
        self.clients.watchers[number].stream = Some(self.open_stream_at(client, node, request));
    }

    /// Opens a stream of a watcher or a lease client, and sends its first message.
    pub(super) fn open_stream_at(
        &mut self,
        client: usize,
        node: usize,
        first: RequestUnion,
    ) -> StreamId {
        self.clients.last_stream += 1;
        let stream = StreamId(self.clients.last_stream);
        let watcher = self.clients.watcher_of(client).map(|n| &self.clients.watchers[n]);
        let frame_bytes_max = watcher.map_or(super::FRAME_BYTES_MAX, |it| it.frame_bytes_max);
        let user = watcher.map(|it| it.user).filter(|user| *user > 0).map(user_name);
        let (up, down, is_broken, admitted) = Default::default();
        let followed = ClientSettings::of(client, &self.setup).from.map(|_| Default::default());
        let open = Stream { client, node, up, down, is_broken, admitted, followed };
        self.clients.streams.insert(stream, open);
        let member = self.nodes[node].id();
        let client_id = ClientId(client as u32);
        self.tell(&Observation::StreamOpened { client: client_id, stream, member, user });
        self.send_up_stream(stream, ToMember::Open(stream, frame_bytes_max));
        self.send_on_stream(client, stream, first);
        stream
    }

    fn send_on_stream(&mut self, client: usize, stream: StreamId, request: RequestUnion) {
        if !self.clients.streams.contains_key(&stream) {
            return;
        }
        let message = pb::WatchRequest { request_union: Some(request) };
        let client = ClientId(client as u32);
        self.tell(&Observation::StreamSent { client, stream, message: message.clone() });
        self.send_up_stream(stream, ToMember::Watch(stream, message));
    }

    pub(super) fn take_frame(&mut self, client: usize, stream: StreamId, frame: pb::WatchResponse) {
        if let Some(Stream { followed: Some(followed), .. }) = self.clients.streams.get_mut(&stream)
        {
            followed.frames_under_way -= 1;
        }
        let Some(number) = self.clients.watcher_of(client) else {
            let seen = Observation::Frame {
                client: ClientId(client as u32),
                stream,
                frame: frame.clone(),
            };
            self.tell(&seen);
            return self.listen(client, stream, Some(frame));
        };
        let watcher = &mut self.clients.watchers[number];
        let is_over = watcher.learn(&frame);
        let id = frame.watch_id;
        let is_behind = frame.compact_revision > 0;
        self.tell(&Observation::Frame { client: ClientId(client as u32), stream, frame });
        if is_over {
            self.leave(client, stream);
        } else if is_behind {
            // A watch that the member cancelled keeps its ID until the client cancels it, too.
            self.send_on_stream(client, stream, cancel(id));
        }
    }

    /// The client learns that its stream ended; it will continue at the next member.
    pub(super) fn stream_broke(&mut self, client: usize, stream: StreamId) {
        if self.clients.streams.remove(&stream).is_none() {
            return;
        }
        self.tell(&Observation::StreamEnded { client: ClientId(client as u32), stream });
        let Some(number) = self.clients.watcher_of(client) else {
            return self.listen(client, stream, None);
        };
        let next = self.next_node(self.clients.watchers[number].node);
        self.clients.watchers[number].end(next);
    }
}
