//! Handles unary calls without the overhead of streams. Nearly all calls are unary.
//!
//! ```text
//! body ── one message in one frame, uncompressed ──> checked, decoded, answered, encoded
//!   └──── anything else ──> tonic's server receives it from its first byte; then the same
//! ```
//!
//! Invariants
//! - Both paths send the same response.
//! - At most one message and one frame after it are read from the body before the path is chosen.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Request, Response};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use prost::Message;
use tonic::Status;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};

use super::reply_memory::{PREFIX_BYTES, framed};

/// The header that names a message's compression.
static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Returns the message of a call if it is complete in the first frame, uncompressed and not too
/// large; else the call as it was.
#[expect(clippy::result_large_err, reason = "a box would cost such a call an allocation")]
pub(super) async fn message<B>(
    request: Request<B>,
    bytes_max: usize,
) -> Result<tonic::Request<Bytes>, Request<PeekedBody<B>>>
where
    B: Body<Data = Bytes> + Unpin,
{
    let (head, mut body) = request.into_parts();
    let first = body.frame().await;
    let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
    let is_plain = !head.headers.contains_key(&ENCODING);
    let message = data.filter(|_| is_plain).and_then(|data| single_message(data, bytes_max));
    let second = if message.is_some() { next_nonempty_frame(&mut body).await } else { None };
    match message.filter(|_| second.is_none()) {
        Some(message) => {
            let metadata = MetadataMap::from_headers(head.headers);
            Ok(tonic::Request::from_parts(metadata, head.extensions, message))
        }
        None => Err(Request::from_parts(head, PeekedBody { taken: [first, second], body })),
    }
}

/// Returns the first bytes of a call's body, and the call as it was.
pub(super) async fn peek(
    request: Request<tonic::body::Body>,
) -> (Bytes, Request<tonic::body::Body>) {
    let (head, mut body) = request.into_parts();
    let first = body.frame().await;
    let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref().cloned());
    let body = tonic::body::Body::new(PeekedBody { taken: [first, None], body });
    (data.unwrap_or_default(), Request::from_parts(head, body))
}

/// Returns the next frame that is not empty. Some clients end a body with an empty frame.
async fn next_nonempty_frame<B: Body<Data = Bytes> + Unpin>(body: &mut B) -> FrameResult<B> {
    while !body.is_end_stream() {
        match body.frame().await {
            Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            other => return other,
        }
    }
    None
}

/// Returns the message if `data` is exactly one message.
fn single_message(data: &Bytes, bytes_max: usize) -> Option<Bytes> {
    let ([0, length @ ..], _) = data.split_first_chunk::<PREFIX_BYTES>()? else { return None };
    let length = u32::from_be_bytes(*length) as usize;
    let is_whole = length <= bytes_max && data.len() == PREFIX_BYTES + length;
    is_whole.then(|| data.slice(PREFIX_BYTES..))
}

/// The result of reading a frame from a body.
type FrameResult<B> = Option<Result<Frame<<B as Body>::Data>, <B as Body>::Error>>;

/// A body, and the frames that were read from it.
pub(super) struct PeekedBody<B: Body> {
    taken: [FrameResult<B>; 2],
    body: B,
}

/// The frames are moved out by value, so pinning does not matter.
impl<B: Body + Unpin> Unpin for PeekedBody<B> {}

impl<B: Body + Unpin> Body for PeekedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        match self.taken.iter_mut().find_map(Option::take) {
            Some(frame) => Poll::Ready(Some(frame)),
            None => Pin::new(&mut self.body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.taken.iter().all(Option::is_none) && self.body.is_end_stream()
    }
}

/// Builds the HTTP response.
pub(super) fn answer<A: Message>(
    answer: Result<tonic::Response<A>, Status>,
) -> Response<tonic::body::Body> {
    let framed = answer.and_then(|answer| {
        let (metadata, message, extensions) = answer.into_parts();
        Ok((metadata, framed(&message)?, extensions))
    });
    let (metadata, message, extensions) = match framed {
        Ok(framed) => framed,
        Err(status) => return status.into_http(),
    };
    let mut answer = Response::new(tonic::body::Body::new(ResponseBody::Message(message)));
    *answer.headers_mut() = metadata.into_headers();
    *answer.extensions_mut() = extensions;
    answer.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    answer
}

/// The body of a successful response: the parts still to be sent.
enum ResponseBody {
    Message(Bytes),
    Trailers,
    Nothing,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, rest) = match std::mem::replace(&mut *self, Self::Nothing) {
            Self::Message(message) => (Frame::data(message), Self::Trailers),
            Self::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                (Frame::trailers(trailers), Self::Nothing)
            }
            Self::Nothing => return Poll::Ready(None),
        };
        *self = rest;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;
    use quorate_proto::etcdserverpb::PutRequest;
    use tokio_stream::iter;

    use super::*;

    const BYTES_MAX: usize = 100;

    /// Runs `message` on a body with these frames; returns the message, or the whole body if the
    /// call was passed on.
    async fn way(headers: &[(&'static str, &str)], frames: &[&[u8]]) -> Result<Bytes, Vec<u8>> {
        let frames = frames.iter().map(|bytes| Bytes::copy_from_slice(bytes));
        let frames: Vec<_> = frames.map(|bytes| Ok::<_, Status>(Frame::data(bytes))).collect();
        let mut request = Request::new(StreamBody::new(iter(frames)));
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        match message(request, BYTES_MAX).await {
            Ok(request) => Ok(request.into_inner()),
            Err(request) => Err(request.into_body().collect().await.unwrap().to_bytes().to_vec()),
        }
    }

    #[tokio::test]
    async fn fast_path_takes_only_one_complete_uncompressed_message() {
        let put = PutRequest { key: Bytes::from_static(b"key"), ..PutRequest::default() };
        let bytes = framed(&put).unwrap().to_vec();
        let put = Bytes::from(put.encode_to_vec());
        assert_eq!(way(&[], &[&bytes]).await, Ok(put.clone()));
        // Many clients end a body with an empty frame.
        assert_eq!(way(&[], &[&bytes, b""]).await, Ok(put));

        let (first, second) = bytes.split_at(6);
        let compressed = [&[1], &bytes[1..]].concat();
        let value = vec![7; BYTES_MAX].into();
        let large = framed(&PutRequest { value, ..PutRequest::default() }).unwrap();
        let others: [&[&[u8]]; 5] =
            [&[first, second], &[&bytes, &bytes], &[&compressed], &[&large], &[]];
        for frames in others {
            assert_eq!(way(&[], frames).await, Err(frames.concat()));
        }
        assert_eq!(way(&[("grpc-encoding", "gzip")], &[&bytes]).await, Err(bytes));
    }
}
