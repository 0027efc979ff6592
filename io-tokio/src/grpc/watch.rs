//! `etcdserverpb.Watch`: connects the client's stream with the core's.
//!
//! ```text
//! client ── requests ───> a separate task ──> core
//!        <── responses ── Frames, polled when the client has room <── core
//! ```
//!
//! Requests are received even if the client does not read. The core buffers the responses, up to a
//! limit. The client may close its side and keep receiving. A watch ends when its user loses the
//! permission for it: the core then tells the client.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use futures_util::FutureExt as _;
use quorate_core::error::Refusal;
use quorate_core::watch::is_sent_away;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::watch_server::Watch;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status, Streaming};

use super::callers::StreamCaller;
use super::gateways::FollowedWatches;
use super::watch_admission::{self, OpenWatches, WatchAdmitter};
use super::{Answers, Credentials, ServiceContext, origin};
use crate::driver::{StreamEntry, WatchStream};
use crate::metrics::Calls;
use crate::status::{SENT_AWAY, message_status, status};
use crate::when_woken::WhenWoken;

#[tonic::async_trait]
impl Watch for ServiceContext {
    type WatchStream = Answers<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.has_memory(true)?;
        let stream = self.core.open_stream(self.limits.message_bytes_max).map_err(status)?;
        let method = Calls::find("/etcdserverpb.Watch/Watch");
        let origin = origin::here(request.metadata().as_ref(), <_>::default());
        let (admitter, watches) = watch_admission::begin(origin);
        let caller = request.extensions().get::<StreamCaller>();
        let sending_away = caller.map(|caller| {
            let end = caller.until_watches_end(self.core.clone());
            let entry = stream.entry().clone();
            tokio::spawn(end.map(move |()| entry.send_away()))
        });
        let followed = request.extensions().get().cloned().unwrap_or_default();
        let listening = listen(self.clone(), request, stream.entry().clone(), admitter, method);
        Ok(Response::new(Box::pin(Frames {
            stream,
            watches,
            followed,
            listening: Some(WhenWoken::new(tokio::spawn(listening))),
            sending_away,
            is_over: false,
            method,
            context: self.clone(),
        })))
    }
}

/// Passes the client's requests to the core until it sends no more; returns the status that then
/// ends the stream, if any.
async fn listen(
    context: ServiceContext,
    request: Request<Streaming<pb::WatchRequest>>,
    entry: StreamEntry,
    admitter: WatchAdmitter,
    method: Option<usize>,
) -> Option<Status> {
    let credentials = Credentials::of(&request);
    let mut messages = request.into_inner();
    loop {
        match messages.message().await {
            Ok(Some(message)) => {
                method.inspect(|method| context.metrics.calls.received(*method));
                let who = match &message.request_union {
                    Some(RequestUnion::CreateRequest(create)) => {
                        admitter.admit(&context, &credentials, create).await
                    }
                    _ => context.identify_stream(&credentials).await,
                };
                if let Err(refusal) = entry.send(who, message) {
                    return Some(status(refusal));
                }
            }
            Ok(None) => return None,
            Err(end) => {
                context.metrics.note_stream_failure("receive", "watch");
                return Some(match end.code() {
                    Code::Cancelled => status(Refusal::WatchCanceled),
                    _ => message_status(end),
                });
            }
        }
    }
}

/// The stream of responses.
struct Frames {
    stream: WatchStream,
    watches: OpenWatches,
    followed: FollowedWatches,
    /// Passes the client's requests to the core, until it sends no more.
    listening: Option<WhenWoken<JoinHandle<Option<Status>>>>,
    /// Tells the core when the client shall resume at another member. It is a task of its own, so
    /// that it is not polled for each event.
    sending_away: Option<JoinHandle<()>>,
    is_over: bool,
    /// The method's index in the counters.
    method: Option<usize>,
    context: ServiceContext,
}

impl Frames {
    /// Returns the status with which the client's requests end the stream, if they do.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let Some(listening) = &mut self.listening else { return Poll::Pending };
        let end = ready!(Pin::new(listening).poll(cx));
        self.listening = None;
        match end {
            Ok(Some(end)) => Poll::Ready(end),
            Ok(None) => Poll::Pending,
            Err(_) => Poll::Ready(Status::internal("receiving watch requests panicked")),
        }
    }
}

impl Stream for Frames {
    type Item = Result<pb::WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let end = match self.poll_end(cx) {
            Poll::Ready(end) => end,
            Poll::Pending => match ready!(self.stream.poll_recv(cx)) {
                Some(frame) if is_sent_away(&frame) => Status::unavailable(SENT_AWAY),
                Some(mut frame) => {
                    let Self { watches, followed, context, .. } = &mut *self;
                    followed.handle_frame(&context.core, &frame);
                    watches.handle_response(context.core.accounts(), &mut frame);
                    context.metrics.work.sent_events.add(frame.events.len() as u64);
                    self.method.inspect(|method| self.context.metrics.calls.sent(*method));
                    return Poll::Ready(Some(Ok(frame)));
                }
                None => status(Refusal::Stopped),
            },
        };
        self.is_over = true;
        Poll::Ready(Some(Err(end)))
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        self.sending_away.iter().for_each(JoinHandle::abort);
        let listening = self.listening.as_ref().map(WhenWoken::get);
        let Some(listening) = listening.filter(|task| !task.is_finished()) else { return };
        listening.abort();
        if !self.is_over {
            // The client left, and no task is left to count that.
            self.context.metrics.note_stream_failure("receive", "watch");
        }
    }
}
