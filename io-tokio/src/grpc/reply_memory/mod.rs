//! Limits the memory of large responses.
//!
//! ```text
//! range ── small ──────────────────────────────────────────────> answered at once
//!   └───── large: is there memory? ── yes ──> read in pieces, sent as fast as the client reads
//!                      no │                              ^
//!                         └──> queue: the first waits for memory that others release
//! ```
//!
//! This server holds a large response in memory until its client has read it. If a thousand clients
//! list all keys, they are answered one after the other, as memory allows, while small reads are
//! served at once. A *piece* is an encoded part of a response, and a *turn* is the right to proceed
//! that a response gets from a fair queue.
//!
//! Invariants
//! - Few large responses are read at once. Connections take turns, and other tasks run in between.
//!   A response that waits for a turn holds one piece, which is counted.
//! - Responses hold at most [`REPLY_BYTES_MAX`], or less under a memory limit. A response larger
//!   than that needs all of it, so it is the only one.
//! - Only the first in the queue holds memory while it waits for more, so there is no deadlock.
//! - A response that its client has not read from for [`STALL_MAX`] is dropped when others need its
//!   memory.
//!
//! Responses to writes count as well, once they are read: `large_write_answers.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_core::Stream;
use futures_util::stream;
use http::{HeaderMap, Response};
use http_body::Frame;
use prost::Message;
use quorate_core::error::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tonic::Status;
use tonic::body::Body;

use super::fair_queue::{Bounds, FairQueue, Turn};
use crate::mutex::Mutex;
use crate::queue_limits::{RANGES_WAITING_MAX, REPLY_BYTES_MAX};
use crate::status::status;
use crate::transport::ConnectionNumber;

/// Target size for a piece of a large response. A response below twice this size is small.
pub(super) const PIECE_BYTES: usize = 64 << 10;
/// Bytes passed to a connection at once.
const SLICE_BYTES: usize = 64 << 10;
/// How long a client may read nothing of its response while others wait.
const STALL_MAX: Duration = Duration::from_secs(3);
/// Large responses that are read at once; the other processors are for other work.
const READERS: Bounds = Bounds { at_once: 4, of_one: 3, waiting: RANGES_WAITING_MAX };
/// Responses that found no memory wait in this queue, and are served one at a time.
const MEMORY_QUEUE: Bounds = Bounds { at_once: 1, of_one: 1, waiting: RANGES_WAITING_MAX };
/// How often waiting responses check for stalled clients.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Length of a message's prefix: a compression flag, and the message's length.
pub(super) const PREFIX_BYTES: usize = 5;

/// All large responses of a server; cloning is cheap.
#[derive(Clone, Debug)]
pub struct Replies(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    budget: Arc<Semaphore>,
    bytes_max: usize,
    memory_queue: FairQueue,
    readers: FairQueue,
    /// Turns for reading responses to writes: several for small ones, one for large ones.
    write_turns: [Arc<Semaphore>; 2],
    sending: Mutex<ResponsesInFlight>,
}

/// Responses being sent, by number.
#[derive(Debug, Default)]
struct ResponsesInFlight {
    /// The number of the newest response.
    last_number: u64,
    /// When stalled responses were last searched.
    checked_at: Option<Instant>,
    open: BTreeMap<u64, Weak<Mutex<UnsentRest>>>,
}

impl Default for Replies {
    fn default() -> Self {
        Self::holding(REPLY_BYTES_MAX)
    }
}

impl Replies {
    /// Limits large responses to so many bytes.
    pub fn holding(bytes_max: usize) -> Self {
        Self(Arc::new(Inner {
            budget: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
            memory_queue: FairQueue::new(MEMORY_QUEUE),
            readers: FairQueue::new(READERS),
            write_turns: [READERS.at_once, 1].map(|turns| Arc::new(Semaphore::new(turns))),
            sending: Mutex::default(),
        }))
    }
}

impl Replies {
    /// Creates an empty reservation for one response.
    pub(super) fn reservation(&self, waits_for_memory: bool) -> Result<Reservation, Status> {
        let permit = self.0.budget.clone().try_acquire_many_owned(0);
        let permit = permit.map_err(|_| status(Refusal::Stopped))?;
        Ok(Reservation { replies: self.clone(), permit, waits_for_memory })
    }

    /// Runs `work` when it is first in the queue.
    pub(super) async fn in_turn<T>(
        &self,
        work: impl AsyncFnOnce() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let _turn =
            self.0.memory_queue.enter(ConnectionNumber::here(), None).await.map_err(status)?;
        work().await
    }

    /// Sends a body slice by slice; it is dropped if the client stalls.
    fn send(&self, body: Body) -> Body {
        let rest =
            UnsentRest { body: Some(body), frame_rest: Bytes::new(), last_read_at: Instant::now() };
        let rest = Arc::new(Mutex::new(rest));
        let mut sending = self.0.sending.lock();
        sending.last_number += 1;
        let number = sending.last_number;
        sending.open.insert(number, Arc::downgrade(&rest));
        drop(sending);
        Body::new(ResponseInFlight { rest, number, replies: self.clone() })
    }

    /// Waits for a turn to read large responses on the serving threads.
    pub(super) async fn reader(&self, connection: ConnectionNumber) -> Result<Turn, Status> {
        self.0.readers.enter(connection, None).await.map_err(status)
    }

    /// Waits for a turn to read the rest of a response to a write, first come, first served.
    pub(super) async fn write_turn(&self, is_large: bool) -> Result<OwnedSemaphorePermit, Status> {
        let turns = self.0.write_turns[usize::from(is_large)].clone();
        turns.acquire_owned().await.map_err(|_| status(Refusal::Stopped))
    }

    /// Drops stalled responses; runs at most once per [`POLL_INTERVAL`].
    fn drop_stalled(&self) {
        let mut sending = self.0.sending.lock();
        if sending.checked_at.is_some_and(|checked_at| checked_at.elapsed() < POLL_INTERVAL) {
            return;
        }
        sending.checked_at = Some(Instant::now());
        let open: Vec<_> = sending.open.values().filter_map(Weak::upgrade).collect();
        drop(sending);
        for rest in open {
            // If it is locked, it is being sent right now, perhaps by this thread.
            let Ok(mut rest) = rest.try_lock() else { continue };
            if rest.last_read_at.elapsed() > STALL_MAX {
                rest.body = None;
                rest.frame_rest = Bytes::new();
            }
        }
    }
}

/// Memory reserved for a response; released when dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    replies: Replies,
    permit: OwnedSemaphorePermit,
    waits_for_memory: bool,
}

impl Reservation {
    /// Reserves `bytes` more. If they are not available, waits for them if `waits_for_memory` is
    /// set, and otherwise returns false. A response that holds the whole budget needs no more.
    pub(super) async fn grow(&mut self, bytes: usize) -> bool {
        let bytes = bytes.min(self.replies.0.bytes_max - self.permit.num_permits());
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let budget = &self.replies.0.budget;
        match budget.clone().try_acquire_many_owned(bytes) {
            Ok(more) => {
                self.permit.merge(more);
                return true;
            }
            Err(TryAcquireError::NoPermits) if self.waits_for_memory => {}
            Err(_) => return false,
        }
        // One future for all rounds of the loop: a new one would lose its place in the semaphore's
        // queue, and the permits that it has gathered.
        let mut waiting = pin!(budget.clone().acquire_many_owned(bytes));
        loop {
            tokio::select! {
                biased;
                more = &mut waiting => {
                    let Ok(more) = more else { return false };
                    self.permit.merge(more);
                    return true;
                }
                () = tokio::time::sleep(POLL_INTERVAL) => self.replies.drop_stalled(),
            }
        }
    }

    pub(super) const fn waits_for_memory(&self) -> bool {
        self.waits_for_memory
    }

    /// The reserved bytes; unlimited if this response holds the whole budget.
    pub(super) fn bytes_max(&self) -> usize {
        match self.permit.num_permits() {
            all if all == self.replies.0.bytes_max => usize::MAX,
            some => some,
        }
    }

    /// Releases all but so many bytes.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.permit.num_permits().saturating_sub(bytes);
        drop(self.permit.split(surplus));
    }
}

/// The messages of a response in parts, with their prefixes.
type PartStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// Tells how to send a response, in its extensions. tonic's own encoder would keep a buffer of the
/// largest message for as long as the response lasts.
#[derive(Clone)]
pub(super) enum ResponseBody {
    /// Sends these pieces instead of the message.
    Pieces { pieces: VecDeque<Bytes>, reservation: Arc<Reservation> },
    /// Sends these messages, which may be large, instead of the stream's.
    Stream { parts: Arc<Mutex<Option<PartStream>>>, replies: Replies },
}

impl ResponseBody {
    /// Sends a stream of encoded messages.
    pub(super) fn stream(
        replies: Replies,
        parts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
    ) -> Self {
        Self::Stream { parts: Arc::new(Mutex::new(Some(Box::pin(parts)))), replies }
    }
}

/// Encodes a message with its prefix.
pub(super) fn framed(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut framed = buffer_with_prefix(length, length)?;
    // The buffer grows, so this cannot fail.
    let _ = message.encode(&mut framed);
    Ok(framed.freeze())
}

/// Writes the prefix for a message of that length, into a buffer with this capacity for the rest.
fn buffer_with_prefix(length: usize, capacity: usize) -> Result<BytesMut, Status> {
    let length = u32::try_from(length);
    let length = length.map_err(|_| Status::resource_exhausted("the response is too large"))?;
    let mut head = BytesMut::with_capacity(PREFIX_BYTES + capacity);
    head.put_u8(0);
    head.put_u32(length);
    Ok(head)
}

/// The size of a response's message, however it is sent.
pub(super) fn bytes_of(answer: &tonic::Response<impl Message>) -> usize {
    match answer.extensions().get::<ResponseBody>() {
        Some(ResponseBody::Pieces { pieces, .. }) => pieces.iter().map(Bytes::len).sum(),
        Some(ResponseBody::Stream { .. }) | None => answer.get_ref().encoded_len(),
    }
}

/// The parts of an encoded message; empty parts are left out.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    bytes: usize,
    pieces: VecDeque<Bytes>,
}

impl Pieces {
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, mut part: Vec<u8>) {
        if !part.is_empty() {
            // Only the part's length counts against the limit, so its spare capacity is bounded
            // here.
            part.shrink_to(2 * part.len());
            self.bytes += part.len();
            self.pieces.push_back(part.into());
        }
    }

    /// Responds with `first` and then these pieces; `placeholder` takes the message's place until
    /// it is sent.
    pub(super) fn answer<T>(
        mut self,
        first: &impl Message,
        mut reservation: Reservation,
        placeholder: T,
    ) -> Result<tonic::Response<T>, Status> {
        let length = first.encoded_len();
        reservation.shrink_to(self.bytes + length);
        let mut head = buffer_with_prefix(self.bytes + length, length)?;
        // The buffer grows, so this cannot fail.
        let _ = first.encode(&mut head);
        self.pieces.push_front(head.freeze());
        let mut answer = tonic::Response::new(placeholder);
        let reservation = Arc::new(reservation);
        answer.extensions_mut().insert(ResponseBody::Pieces { pieces: self.pieces, reservation });
        Ok(answer)
    }
}

/// Keeps the memory of a large response reserved until this value is dropped.
#[derive(Clone, Debug)]
pub(crate) struct HeldReservation(Arc<Reservation>);

impl HeldReservation {
    /// Sends the same response in another form, such as JSON.
    pub(crate) fn send(self, body: Body) -> Body {
        let replies = self.0.replies.clone();
        replies.send(Body::new(ReservedBody { body, _held: self }))
    }
}

/// Replaces the body of a response by the one in its extensions.
pub(super) fn attach_body(mut answer: Response<Body>) -> Response<Body> {
    match answer.extensions_mut().remove::<ResponseBody>() {
        None => answer,
        Some(ResponseBody::Stream { parts, replies }) => match parts.lock().take() {
            Some(parts) => {
                answer.map(|_| replies.send(Body::new(PartsBody { parts, is_over: false })))
            }
            None => answer,
        },
        Some(ResponseBody::Pieces { pieces, reservation }) => {
            let held = HeldReservation(reservation);
            answer.extensions_mut().insert(held.clone());
            let parts = Box::pin(stream::iter(pieces.into_iter().map(Ok)));
            answer.map(|_| held.send(Body::new(PartsBody { parts, is_over: false })))
        }
    }
}

/// A body with its reservation.
struct ReservedBody {
    body: Body,
    _held: HeldReservation,
}

impl http_body::Body for ReservedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }
}

/// The encoded messages of a response, then its trailers.
struct PartsBody {
    parts: PartStream,
    is_over: bool,
}

impl http_body::Body for PartsBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let end = match ready!(self.parts.as_mut().poll_next(cx)) {
            Some(Ok(part)) => return Poll::Ready(Some(Ok(Frame::data(part)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.is_over = true;
        let mut trailers = HeaderMap::new();
        // Refusals are plain text, which is always a valid header value.
        let _ = end.add_header(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

/// The unread rest of a response; no body if it was dropped.
#[derive(Debug)]
struct UnsentRest {
    body: Option<Body>,
    /// The unsent rest of a frame.
    frame_rest: Bytes,
    /// When the client last read from it.
    last_read_at: Instant,
}

struct ResponseInFlight {
    rest: Arc<Mutex<UnsentRest>>,
    number: u64,
    replies: Replies,
}

impl http_body::Body for ResponseInFlight {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut rest = self.rest.lock();
        let rest = &mut *rest;
        let Some(body) = &mut rest.body else {
            let why = "etcdserver: the response was dropped: the client read it too slowly while \
                       others needed its memory";
            return Poll::Ready(Some(Err(Status::unavailable(why))));
        };
        if rest.frame_rest.is_empty() {
            let frame = ready!(Pin::new(body).poll_frame(cx));
            rest.last_read_at = Instant::now();
            match frame.map(|frame| frame.map(Frame::into_data)) {
                None => return Poll::Ready(None),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Ok(Ok(data))) => rest.frame_rest = data,
            }
        }
        rest.last_read_at = Instant::now();
        let slice = rest.frame_rest.len().min(SLICE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(rest.frame_rest.split_to(slice)))))
    }
}

impl Drop for ResponseInFlight {
    fn drop(&mut self) {
        self.replies.0.sending.lock().open.remove(&self.number);
    }
}

#[cfg(test)]
mod tests;
