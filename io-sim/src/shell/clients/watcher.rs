//! A client that watches all keys.
//!
//! After a failure it resumes at the first revision that it lacks. When the faults have ended
//! ("healed") and the auditor has made the last write, the watcher must reach that revision within
//! the timeout `DUE`; otherwise it reports a liveness violation with `ClientLog::miss`.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::caller::{ANSWER_MAX, Caller};
use super::{KEYS, KEYS_END};
use crate::shell::run_state::{DUE, RunState, leave};

/// Silence after which a watcher tries another member.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Maximum time for which a slow watcher does not read, in milliseconds.
const PAUSE_MS_MAX: u64 = 6_000;
/// Maximum number of requests that wait to be sent.
const REQUESTS_MAX: usize = 4;

/// Watches all keys, across failures, until it has received all changes.
pub(in crate::shell) async fn follow(
    run_state: Rc<RunState>,
    number: u32,
    is_slow: bool,
) -> turmoil::Result {
    let mut watcher = Watcher { caller: Caller::new(&run_state, number), next: 1, is_slow };
    while !run_state.is_healed() {
        watcher.watch_once().await;
        sleep(Duration::from_millis(20)).await;
    }
    run_state.until(|run_state| run_state.last_revision.get().is_some()).await;
    let catching_up = async {
        while !watcher.has_seen_all() {
            watcher.watch_once().await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    if timeout(DUE, catching_up).await.is_err() {
        run_state.client_log.miss(format!("watcher {number} waits for revision {}", watcher.next));
    }
    leave(&run_state.watching);
    Ok(())
}

struct Watcher {
    caller: Caller,
    /// Start revision of the next watch.
    next: i64,
    is_slow: bool,
}

impl Watcher {
    fn has_seen_all(&self) -> bool {
        self.caller.run_state.last_revision.get().is_some_and(|last| last < self.next)
    }

    /// Follows one stream until it breaks or there are no more changes. The next stream resumes at
    /// the first missing change.
    async fn watch_once(&mut self) {
        let Some((member, channel)) = self.caller.connect().await else { return };
        let (requests, sent) = mpsc::channel(REQUESTS_MAX);
        let client_log = self.caller.run_state.client_log.clone();
        let client = self.caller.id;
        let stream = client_log.open_stream(client, member);
        let create = self.create_request();
        client_log.sent(client, stream, &create);
        if requests.try_send(create).is_ok() {
            let mut client_of_watch = WatchClient::new(channel);
            let opening = client_of_watch.watch(ReceiverStream::new(sent));
            if let Ok(Ok(opened)) = timeout(ANSWER_MAX, opening).await {
                self.read(stream, opened.into_inner()).await;
            }
        }
        client_log.end_stream(client, stream);
        if self.caller.rng.below(2) == 0 || self.caller.run_state.is_healed() {
            self.caller.hang_up();
        }
    }

    async fn read(
        &mut self,
        stream: quorate_core::ids::StreamId,
        mut frames: tonic::Streaming<pb::WatchResponse>,
    ) {
        let client_log = self.caller.run_state.client_log.clone();
        let client = self.caller.id;
        while !self.has_seen_all() {
            self.pause().await;
            let Ok(Ok(Some(frame))) = timeout(SILENCE_MAX, frames.message()).await else { return };
            client_log.received(client, stream, &frame);
            if frame.canceled {
                return;
            }
            if let Some(last) = frame.events.iter().filter_map(|event| event.kv.as_ref()).last() {
                // A client that leaves between fragments receives the whole revision again.
                self.next = last.mod_revision + i64::from(!frame.fragment);
            }
            // Some clients leave in the middle of a stream.
            if !self.caller.run_state.is_healed() && self.caller.rng.below(60) == 0 {
                return;
            }
        }
    }

    async fn pause(&mut self) {
        if self.is_slow && !self.caller.run_state.is_healed() && self.caller.rng.below(8) == 0 {
            self.caller.run_state.client_log.count("pauses of watchers");
            let pause_ms = self.caller.rng.below(PAUSE_MS_MAX);
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    fn create_request(&mut self) -> pb::WatchRequest {
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(KEYS),
            range_end: Bytes::from_static(KEYS_END),
            start_revision: self.next,
            prev_kv: self.caller.rng.below(2) == 0,
            fragment: self.caller.rng.below(2) == 0,
            progress_notify: self.caller.rng.below(2) == 0,
            ..Default::default()
        };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }
}
