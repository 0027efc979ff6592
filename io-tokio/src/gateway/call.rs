//! Makes a call through a client stub to the services of the same process.
//!
//! A *shape* describes the fields of a message type, for its conversion to JSON.

use bytes::Bytes;
use futures_core::Stream;
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use tonic::client::Grpc;
use tonic::{Status, Streaming};

use super::convert::Converter;
use super::routes::Route;
use super::shapes::Shape;
use super::{Caller, Gateway, json, reply};
use crate::grpc::AsBytes;
use crate::grpc::reply_memory::HeldReservation;

/// The response to a call.
pub(super) struct Answers {
    /// The response's headers.
    pub(super) head: HeaderMap,
    /// Whether the response is a stream.
    pub(super) is_stream: bool,
    shape: &'static Shape,
    converter: Converter,
    /// The memory reserved for the response, if it is large.
    pub(super) held: Option<HeldReservation>,
    first: Option<Bytes>,
    rest: Streaming<Bytes>,
}

/// A call that failed before its first message.
pub(super) struct EarlyFailure {
    pub(super) status: Status,
    /// Whether the response would have been a stream. It then consists of the error.
    pub(super) is_stream: bool,
}

impl From<Status> for EarlyFailure {
    /// The error of a request that did not become a call.
    fn from(status: Status) -> Self {
        Self { status, is_stream: false }
    }
}

impl Route {
    /// The error of a call to this method.
    pub(super) fn refused(&self, status: Status) -> EarlyFailure {
        EarlyFailure { status, is_stream: self.is_server_streaming }
    }
}

impl Gateway {
    /// Makes a call and waits for the first message of the response.
    pub(super) async fn call<S>(
        &self,
        route: &Route,
        caller: Caller,
        messages: S,
    ) -> Result<Answers, EarlyFailure>
    where
        S: Stream<Item = Bytes> + Send + 'static,
    {
        let converter = self.converter(&caller.metadata);
        let request = caller.request(messages);
        let mut stub = Grpc::new(self.0.backend.clone()).max_decoding_message_size(usize::MAX);
        let answer = stub.streaming(request, route.path.clone(), AsBytes).await;
        let answer = answer.map_err(|status| route.refused(status))?;
        let (head, mut rest, mut extensions) = answer.into_parts();
        let held = extensions.remove();
        let first = rest.message().await.map_err(|status| route.refused(status))?;
        let Route { is_server_streaming: is_stream, gives: shape, .. } = *route;
        let head = head.into_headers();
        Ok(Answers { head, is_stream, shape, converter, held, first, rest })
    }
}

impl Answers {
    /// Returns the only message of a unary response as JSON.
    pub(super) async fn into_message(self) -> Result<Bytes, Status> {
        let message = self.first.ok_or_else(|| Status::internal("the response has no message"))?;
        self.converter.write(self.shape, message).await
    }

    /// Returns a line of JSON for each message, and one for the error that ended the stream.
    pub(super) fn into_lines(self) -> impl Stream<Item = Bytes> + Send + 'static {
        let shape = self.shape;
        stream::iter(self.first.map(Ok)).chain(self.rest).map(move |message| {
            let line = message.and_then(|message| json::result_line(shape, &message));
            line.unwrap_or_else(|status| reply::error_line(&status))
        })
    }
}
