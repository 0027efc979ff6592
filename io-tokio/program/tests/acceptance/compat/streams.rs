//! The watch streams of one server: the requests, and all responses, grouped by what has a defined
//! order.
//!
//! etcd guarantees only three orders on a stream: among answers to requests, among the responses of
//! one watch, and between progress notifications and the events before them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::compare::normalize_header;

/// A watch of a stream: its ID, and the number of earlier watches with that ID.
pub(crate) type WatchName = (i64, usize);

/// Less than any server buffers for a stream with a slow client.
const FLOOD_BYTES: usize = 256 << 10;

/// Everything received on one stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Received {
    /// Answers to create and cancel requests.
    pub(crate) answers: Vec<pb::WatchResponse>,
    /// Responses of each watch after its creation.
    pub(crate) watches: BTreeMap<WatchName, Vec<pb::WatchResponse>>,
    /// Progress notifications of the whole stream.
    pub(crate) progress: Vec<pb::WatchResponse>,
    /// Status of the stream's end, if it has ended.
    pub(crate) end: Option<(tonic::Code, String)>,
    /// Number of creations by ID.
    created: BTreeMap<i64, usize>,
}

impl Received {
    fn take_in(&mut self, mut response: pb::WatchResponse) {
        response.header.iter_mut().for_each(normalize_header);
        let id = response.watch_id;
        let is_answer = response.created || (response.canceled && response.compact_revision == 0);
        if is_answer {
            if response.created && !response.canceled {
                *self.created.entry(id).or_default() += 1;
            }
            self.answers.push(response);
        } else if id == -1 && response.events.is_empty() && !response.canceled {
            self.progress.push(response);
        } else {
            let before = self.created.get(&id).copied().unwrap_or_default();
            self.watches.entry((id, before)).or_default().push(response);
        }
    }

    /// IDs in use, according to the answers.
    pub(crate) fn live(&self) -> Vec<i64> {
        let mut live = Vec::new();
        for answer in &self.answers {
            match (answer.created, answer.canceled) {
                (true, false) => live.push(answer.watch_id),
                (false, true) => live.retain(|id| *id != answer.watch_id),
                _ => {}
            }
        }
        live
    }

    /// The watch created last, if the last answer confirms a creation.
    pub(crate) fn newest(&self) -> Option<WatchName> {
        let answer = self.answers.last().filter(|answer| answer.created && !answer.canceled)?;
        let id = answer.watch_id;
        Some((id, self.created.get(&id).copied().unwrap_or_default()))
    }

    /// Removes at most `times_max` progress notifications that etcd did not send.
    pub(crate) fn forgive_late_progress(&mut self, etcd: &Self, times_max: usize) {
        let mut expected = etcd.progress.iter().peekable();
        let mut left = times_max;
        self.progress.retain(|responses| {
            let is_expected = expected.next_if(|next| *next == responses).is_some();
            let is_kept = is_expected || left == 0;
            left -= usize::from(!is_kept);
            is_kept
        });
    }

    /// Whether a watch may have fallen behind because of the amount of data, and received the rest
    /// from the history.
    pub(crate) fn is_flooded(&self) -> bool {
        let responses = self.watches.values().flatten();
        responses.map(pb::WatchResponse::encoded_len).sum::<usize>() >= FLOOD_BYTES
    }

    /// Number of events.
    pub(crate) fn events(&self) -> usize {
        self.watches.values().flatten().map(|response| response.events.len()).sum()
    }

    /// Whether a watch with this ID reported a change at `revision`.
    pub(crate) fn has_event(&self, id: i64, revision: i64) -> bool {
        let mut responses =
            self.watches.range((id, 0)..=(id, usize::MAX)).flat_map(|(_, responses)| responses);
        responses.any(|response| response.events.iter().any(|event| at(event) == revision))
    }
}

/// The revision of an event.
pub(crate) fn at(event: &quorate_proto::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// One open stream.
struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    received: Arc<Mutex<Received>>,
    listening: AbortHandle,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

/// All streams of one server, by the script's numbers.
#[derive(Default)]
pub(crate) struct Streams {
    open: BTreeMap<u64, Stream>,
}

impl Streams {
    pub(crate) fn open(&mut self, number: u64, channel: Channel) {
        let (requests, outgoing) = mpsc::channel(16);
        let received = Arc::new(Mutex::new(Received::default()));
        let shared = Arc::clone(&received);
        let listening = tokio::spawn(async move {
            let end = listen(channel, outgoing, &shared).await.err();
            let end = end.unwrap_or_else(|| tonic::Status::ok("the stream ended"));
            lock(&shared).end = Some((end.code(), end.message().to_string()));
        });
        let listening = listening.abort_handle();
        self.open.insert(number, Stream { requests, received, listening });
    }

    pub(crate) async fn send(&self, number: u64, request_union: Option<RequestUnion>) {
        if let Some(stream) = self.open.get(&number) {
            // If the stream has ended, the received data show it.
            let _ = stream.requests.send(pb::WatchRequest { request_union }).await;
        }
    }

    pub(crate) fn close(&mut self, number: u64) {
        self.open.remove(&number);
    }

    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.open.keys().copied().collect()
    }

    /// A copy of everything received on a stream so far.
    pub(crate) fn received(&self, number: u64) -> Received {
        self.open.get(&number).map(|stream| lock(&stream.received).clone()).unwrap_or_default()
    }

    /// Reads the received data without a copy.
    pub(crate) fn inspect<T>(&self, number: u64, read: impl FnOnce(&Received) -> T) -> Option<T> {
        self.open.get(&number).map(|stream| read(&lock(&stream.received)))
    }
}

fn lock(received: &Mutex<Received>) -> std::sync::MutexGuard<'_, Received> {
    received.lock().expect("nobody panics while holding it")
}

async fn listen(
    channel: Channel,
    outgoing: mpsc::Receiver<pb::WatchRequest>,
    received: &Mutex<Received>,
) -> Result<(), tonic::Status> {
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut answers = client.watch(ReceiverStream::new(outgoing)).await?.into_inner();
    while let Some(answer) = answers.message().await? {
        lock(received).take_in(answer);
    }
    Ok(())
}
