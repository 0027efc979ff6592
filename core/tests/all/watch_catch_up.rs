//! The cost of catching up, on a member that is busy with writes.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::history::History as _;
use quorate_core::ids::{ClusterId, MemberId, StreamId};
use quorate_core::tight_limits::TightLimits;
use quorate_core::time::Time;
use quorate_core::watch::{Hub, HubConfig, frame_bytes};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};

use crate::watch_history::Memory;

/// The time from one turn of a busy member to the next.
const TURN: Duration = Duration::from_millis(2);

struct Member {
    hub: Hub,
    store: Memory,
    now: Time,
    /// The revisions of the events that each stream has got.
    seen: Vec<Vec<i64>>,
    largest_frame: usize,
}

impl Member {
    fn new() -> Self {
        let store = Memory::new();
        let hub = Hub::new(HubConfig {
            cluster: ClusterId(1),
            member: MemberId(1),
            seed: 0,
            progress_interval: Duration::from_secs(600),
            revision: store.revision(),
            tight_limits: TightLimits::default(),
        });
        Self { hub, store, now: Time::ZERO, seen: Vec::new(), largest_frame: 0 }
    }

    fn write(&mut self, key: usize, value: Option<Bytes>) {
        let changes = self.store.apply(&[(key.to_string().into(), value)]).unwrap();
        self.hub.on_applied(&changes, &self.store).unwrap();
    }

    fn put(&mut self, count: usize, value_bytes: usize) {
        let value = Bytes::from(vec![0; value_bytes]);
        (0..count).for_each(|number| self.write(number % 8, Some(value.clone())));
    }

    fn watch_all_from(&mut self, start_revision: i64) {
        let stream = StreamId(self.seen.len() as u64);
        self.seen.push(Vec::new());
        self.hub.open(stream, usize::MAX);
        let range_end = Bytes::from_static(&[0]);
        let create =
            WatchCreateRequest { range_end, start_revision, prev_kv: true, ..<_>::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        self.hub.handle_message(self.now, stream, (request, "".into()));
    }

    /// Ends a turn. The clients read everything at once.
    fn step(&mut self) {
        self.now += TURN;
        self.hub.note_served(self.now);
        self.hub.step(self.now, &self.store).unwrap();
        while let Some((stream, frame)) = self.hub.poll_frame() {
            self.largest_frame = self.largest_frame.max(frame_bytes(&frame));
            let revisions = frame.events.iter().map(|it| it.kv.as_ref().unwrap().mod_revision);
            self.seen[stream.0 as usize].extend(revisions);
            self.hub.handle_ready(self.now, stream, 1);
        }
        self.hub.check_invariants(self.now);
    }

    fn assert_all_seen_from(&self, first: i64) {
        let all = Vec::from_iter(first..=self.store.revision().get());
        let counts = Vec::from_iter(self.seen.iter().map(Vec::len));
        assert!(self.seen.iter().all(|seen| *seen == all), "{counts:?} of {}", all.len());
    }
}

#[test]
fn index_is_seldom_searched_for_keys_that_change_often() {
    let mut member = Member::new();
    member.put(400, 10_000);
    member.watch_all_from(2);
    while member.hub.behind() > 0 {
        member.step();
    }
    member.assert_all_seen_from(2);
    let searches = member.store.searches.get();
    let scans = member.store.reads.get();
    assert!(searches > 1 && 10 * searches < scans, "{searches} searches, {scans} scans");
}

#[test]
fn previous_values_do_not_make_a_response_large() {
    let mut member = Member::new();
    let value = Bytes::from(vec![0; 100_000]);
    (0..100).for_each(|key| member.write(key, Some(value.clone())));
    (0..100).for_each(|key| member.write(key, None));
    member.watch_all_from(102);
    while member.hub.behind() > 0 {
        member.step();
    }
    member.assert_all_seen_from(102);
    assert!(member.largest_frame < 400_000, "{}", member.largest_frame);
}
