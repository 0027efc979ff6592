//! Reads messages from clients, within limits.

use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use futures_util::{StreamExt as _, future, stream};
use http_body::Body;
use http_body_util::BodyExt as _;
use tonic::Status;

use super::convert::Converter;
use super::json::Values;
use super::shapes::Shape;
use crate::grpc::PartialMessageSlot;

/// Timeout for a body that must be complete before the call starts.
const WHOLE_BODY_MAX: Duration = Duration::from_secs(60);

/// Reads a whole body. If it is too large, the rest is read and discarded, since a client that
/// still sends would not see the error.
pub(super) async fn read_all<B>(
    body: B,
    bytes_max: usize,
    arrival: PartialMessageSlot,
) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
{
    let late = |_| Err(Status::deadline_exceeded("the request's body took too long"));
    let collected = collect(body, bytes_max, arrival);
    tokio::time::timeout(WHOLE_BODY_MAX, collected).await.unwrap_or_else(late)
}

async fn collect<B>(
    mut body: B,
    bytes_max: usize,
    mut arrival: PartialMessageSlot,
) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
{
    let mut held = BytesMut::new();
    let mut is_too_much = false;
    while let Some(frame) = arrival.or_refused(body.frame()).await? {
        let frame = frame.map_err(|_| Status::invalid_argument("unexpected EOF"))?;
        let Ok(data) = frame.into_data() else { continue };
        if held.len().saturating_add(data.len()) > bytes_max {
            is_too_much = true;
            held = BytesMut::new();
        }
        if !is_too_much {
            held.extend_from_slice(&data);
        }
        arrival.hold(held.len());
    }
    match is_too_much {
        true => Err(Status::resource_exhausted(format!(
            "grpc: received JSON larger than max ({bytes_max})"
        ))),
        false => Ok(held.freeze()),
    }
}

/// Returns a body in pieces, until its end or an error.
pub(super) fn pieces<B>(body: B) -> impl Stream<Item = Bytes>
where
    B: Body<Data = Bytes>,
{
    body.into_data_stream().scan((), |(), piece| future::ready(piece.ok()))
}

/// The first value in a stream of JSON.
pub(super) async fn first(
    pieces: impl Stream<Item = Bytes>,
    bytes_max: usize,
    arrival: PartialMessageSlot,
) -> Result<BytesMut, Status> {
    let mut input = Input::new(pieces, bytes_max, arrival);
    input.value().await.ok_or_else(|| Status::invalid_argument("unexpected EOF"))
}

/// Converts a stream of JSON to messages, until its end or the first value that is invalid or too
/// large. The rest is read and discarded, to notice when the client leaves.
pub(super) fn messages<S>(
    pieces: S,
    shape: &'static Shape,
    converter: Converter,
    bytes_max: usize,
    arrival: PartialMessageSlot,
) -> impl Stream<Item = Bytes> + Send + 'static
where
    S: Stream<Item = Bytes> + Send + 'static,
{
    let input = Input::new(pieces, bytes_max, arrival);
    stream::unfold((input, converter), move |(mut input, converter)| async move {
        let message = match input.value().await {
            Some(value) => converter.read(shape, value.freeze()).await.ok(),
            None => None,
        };
        if message.is_none() {
            while input.pieces.next().await.is_some() {}
        }
        Some((message?, (input, converter)))
    })
}

struct Input<S> {
    pieces: Pin<Box<S>>,
    values: Values,
    bytes_max: usize,
    arrival: PartialMessageSlot,
}

impl<S: Stream<Item = Bytes>> Input<S> {
    fn new(pieces: S, bytes_max: usize, arrival: PartialMessageSlot) -> Self {
        Self { pieces: Box::pin(pieces), values: Values::default(), bytes_max, arrival }
    }

    /// The next value; `None` at the end, if it is too large, or if others need its memory.
    async fn value(&mut self) -> Option<BytesMut> {
        loop {
            let next = self.values.next();
            self.arrival.hold(self.values.held_bytes());
            if next.is_some() {
                return next;
            }
            if self.values.held_bytes() > self.bytes_max {
                return None;
            }
            let piece = self.arrival.or_refused(self.pieces.next()).await.ok()??;
            self.values.push(&piece);
        }
    }
}
