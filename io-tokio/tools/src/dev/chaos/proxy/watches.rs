//! Passes a stream of watches on, with the faults `delay`, `break`, `cut` and `compact`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::uri::PathAndQuery;
use prost::Message as _;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use tonic::Status;

use super::super::schedule::Kind;
use super::super::store::{Messages, Store};
use super::{Proxy, broken_stream};

pub(super) const PATH: &str = "/etcdserverpb.Watch/Watch";
/// Time by which `delay` holds back the request for a watch.
const DELAY_TIME: Duration = Duration::from_millis(700);

/// One stream of a client.
#[derive(Clone)]
struct Stream {
    proxy: Arc<Proxy>,
    store: Store,
    id: u64,
}

/// Tells the record when the client has gone.
struct Responses(Stream);

impl Drop for Responses {
    fn drop(&mut self) {
        self.0.proxy.record().on_stream_closed(self.0.id, self.0.proxy.now());
    }
}

pub(super) async fn pass(
    proxy: Arc<Proxy>,
    store: Store,
    requests: BoxStream<'static, Bytes>,
) -> Result<Messages, Status> {
    let id = proxy.next_stream.fetch_add(1, Ordering::Relaxed);
    let stream = Stream { proxy, store: store.clone(), id };
    let outgoing = Responses(stream.clone());
    let requests = requests.then(move |request| stream.clone().pass_request(request));
    let responses = store.open(PathAndQuery::from_static(PATH), requests.boxed()).await?;
    let passed = responses.then(move |response| {
        // The closure must own the whole guard, and not only its field.
        let outgoing = &outgoing;
        outgoing.0.clone().pass_response(response)
    });
    Ok(end_at_error(passed.boxed()))
}

/// Ends a stream after its first error, without a look at what follows.
pub(super) fn end_at_error(responses: Messages) -> Messages {
    let next = async |responses: Option<Messages>| {
        let mut responses = responses?;
        let response = responses.next().await?;
        let rest = response.is_ok().then_some(responses);
        Some((response, rest))
    };
    stream::unfold(Some(responses), next).boxed()
}

impl Stream {
    async fn pass_request(self, request: Bytes) -> Bytes {
        let now = self.proxy.now();
        match WatchRequest::decode(request.clone()).ok().and_then(|it| it.request_union) {
            Some(RequestUnion::CreateRequest(create)) => {
                let (is_new, is_late) = self.proxy.record().on_watch(self.id, &create, now);
                if is_new {
                    self.proxy.spawn(self.clone().follow_changes(create));
                }
                if is_late {
                    tokio::time::sleep(DELAY_TIME).await;
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.proxy.record().on_watch_cancel(self.id, cancel.watch_id, now);
            }
            _ => {}
        }
        request
    }

    async fn pass_response(self, response: Result<Bytes, Status>) -> Result<Bytes, Status> {
        let message = response?;
        let Ok(response) = WatchResponse::decode(message.clone()) else { return Ok(message) };
        let due = self.proxy.record().on_watch_response(self.id, &response, self.proxy.now());
        let Some(fault) = due else { return Ok(message) };
        if fault.kind == Kind::Cut {
            return self.proxy.cut().await;
        }
        if fault.kind == Kind::Compact
            && let Err(status) = self.store.compact().await
        {
            self.proxy.record().on_obstacle(&fault, status.message());
        }
        Err(broken_stream())
    }

    /// Shows the record what a watch without faults gets. If the store refuses that watch, it
    /// refuses the client's, too.
    async fn follow_changes(self, create: WatchCreateRequest) {
        let request_union = Some(RequestUnion::CreateRequest(create.clone()));
        let request = Bytes::from(WatchRequest { request_union }.encode_to_vec());
        let requests = stream::iter([request]).chain(stream::pending()).boxed();
        let opened = self.store.open(PathAndQuery::from_static(PATH), requests).await;
        let Ok(mut responses) = opened else { return };
        while let Some(Ok(message)) = responses.next().await {
            let response = WatchResponse::decode(message).unwrap_or_default();
            self.proxy.record().on_change(&create, &response, self.proxy.now());
        }
    }
}
