//! Watches.

use std::time::Duration;

use madsim::net::{Endpoint, Receiver, Sender};
use madsim::time::{Instant, sleep};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb;

use super::macros::{answers, getters, options, spans};
use super::types::{KeyValue, Span};
use super::{Ask, Client, Error, REST, Result};

pub use mvccpb::event::EventType;
pub use pb::watch_create_request::FilterType as WatchFilterType;

/// Maximum size of an encoded frame in bytes, like gRPC's default limit.
const FRAME_BYTES_MAX: usize = 2 << 20;
/// Time in which a member must create a watch, before another member is tried.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Options of a watch.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    request: pb::WatchCreateRequest,
    span: Span,
}
spans!(WatchOptions);

options! {
    WatchOptions.request {
        /// Start revision, inclusive.
        with_start_revision(revision: i64) sets start_revision = revision,
        /// Requests progress notifications while the watch is idle.
        with_progress_notify() sets progress_notify = true,
        /// Returns the previous value with each event.
        with_prev_key() sets prev_kv = true,
        /// Requests this watch ID instead of one chosen by the member.
        with_watch_id(watch_id: i64) sets watch_id = watch_id,
        /// Allows large responses to be split into fragments.
        with_fragment() sets fragment = true,
    }
}

impl WatchOptions {
    /// Excludes events of these types.
    #[must_use]
    pub fn with_filters(mut self, filters: impl Into<Vec<WatchFilterType>>) -> Self {
        self.request.filters = filters.into().into_iter().map(Into::into).collect();
        self
    }

    fn resolve(self, key: Vec<u8>) -> pb::WatchRequest {
        let (key, end) = self.span.resolve(key);
        let create =
            pb::WatchCreateRequest { key: key.into(), range_end: end.into(), ..self.request };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }
}

answers! {
    /// A response of a watch stream.
    WatchResponse, WatchResponse;
}

getters! {
    WatchResponse {
        /// ID of the watch.
        watch_id: i64,
        /// Whether it confirms the creation of the watch.
        created: bool,
        /// Whether the watch was cancelled.
        canceled: bool,
        /// The lowest revision that can still be watched, if the requested one was compacted.
        compact_revision: i64,
    }
}

impl WatchResponse {
    /// The reason for the cancellation.
    #[must_use]
    pub fn cancel_reason(&self) -> &str {
        &self.0.cancel_reason
    }

    /// The events.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.0.events.iter().cloned().map(Event).collect()
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Event(mvccpb::Event);

impl Event {
    /// Type of the event.
    #[must_use]
    pub fn event_type(&self) -> EventType {
        self.0.r#type()
    }

    /// The key after the change.
    #[must_use]
    pub fn kv(&self) -> Option<KeyValue> {
        self.0.kv.clone().map(KeyValue)
    }

    /// The key before the change, if it was requested.
    #[must_use]
    pub fn prev_kv(&self) -> Option<KeyValue> {
        self.0.prev_kv.clone().map(KeyValue)
    }
}

/// A watch stream on one member. It ends with its connection; the caller then resumes at the
/// revision after the last one it received.
#[derive(Debug)]
pub struct WatchStream {
    sender: Sender,
    receiver: Receiver,
    /// A response received before the caller asked for one.
    first: Option<WatchResponse>,
}

impl WatchStream {
    async fn open(client: &Client, request: &pb::WatchRequest) -> std::io::Result<Self> {
        let endpoint = Endpoint::bind("0.0.0.0:0").await?;
        let (sender, receiver) = endpoint.connect1(client.endpoints[client.current]).await?;
        let open = Ask::Watch { frame_bytes_max: FRAME_BYTES_MAX };
        sender.send(Box::new(open)).await?;
        sender.send(Box::new(request.clone())).await?;
        let mut stream = Self { sender, receiver, first: None };
        let late = |_| std::io::Error::new(std::io::ErrorKind::TimedOut, "no watch in time");
        let first = madsim::time::timeout(CREATE_TIMEOUT, stream.receive());
        stream.first = Some(first.await.map_err(late)??);
        Ok(stream)
    }

    async fn receive(&mut self) -> std::io::Result<WatchResponse> {
        let frame = self.receiver.recv().await?.downcast::<pb::WatchResponse>();
        let other = |_| std::io::Error::new(std::io::ErrorKind::InvalidData, "not a frame");
        frame.map(|frame| WatchResponse(*frame)).map_err(other)
    }

    async fn send(&mut self, request: pb::WatchRequest) -> Result<()> {
        self.sender.send(Box::new(request)).await.map_err(Error::IoError)
    }

    /// The next response; the first one confirms the creation of the watch.
    ///
    /// # Errors
    /// If the connection broke.
    pub async fn message(&mut self) -> Result<Option<WatchResponse>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        self.receive().await.map(Some).map_err(|error| Error::WatchError(error.to_string()))
    }

    /// Creates another watch on this stream.
    ///
    /// # Errors
    /// If the connection broke. This applies to all methods below.
    pub async fn watch(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<WatchOptions>,
    ) -> Result<()> {
        self.send(options.unwrap_or_default().resolve(key.into())).await
    }

    /// Cancels a watch.
    ///
    /// # Errors
    /// As `watch`.
    pub async fn cancel(&mut self, watch_id: i64) -> Result<()> {
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
        self.send(pb::WatchRequest { request_union: Some(cancel) }).await
    }

    /// Requests a progress notification.
    ///
    /// # Errors
    /// As `watch`.
    pub async fn request_progress(&mut self) -> Result<()> {
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        self.send(pb::WatchRequest { request_union: Some(progress) }).await
    }
}

impl Client {
    /// Opens a watch stream on the first member that answers.
    ///
    /// # Errors
    /// If no member answers before the timeout.
    pub async fn watch(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<WatchOptions>,
    ) -> Result<WatchStream> {
        let request = options.unwrap_or_default().resolve(key.into());
        let deadline = Instant::now() + self.timeout;
        loop {
            match WatchStream::open(self, &request).await {
                Ok(stream) => return Ok(stream),
                Err(error) if Instant::now() + REST >= deadline => {
                    return Err(Error::IoError(error));
                }
                Err(_) => self.turn_to_next(),
            }
            sleep(REST).await;
        }
    }
}
