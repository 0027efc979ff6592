//! Limits the memory of incomplete messages from clients.
//!
//! ```text
//! bytes ── message complete ───> passed on; nothing is counted
//!   └───── a part of it ───────> counted until it is complete, with the parts of all others
//!                                    too much: the message silent for longest is refused
//! ```
//!
//! Without a limit, a client could send nearly all of a message on each of its calls, and this
//! server would hold all those bytes indefinitely. Above the limit, the message that has received
//! no data for the longest time is refused, so one that keeps arriving survives. Clients that
//! repeatedly start messages that are too large get the error at a limited rate ([`ErrorDelay`]).
//!
//! Invariants
//! - Parts of messages hold at most [`ARRIVING_BYTES_MAX`], or less under a memory limit. A message
//!   larger than that is kept only while no other is incomplete.
//! - A message that arrives in one piece takes no lock.
//!
//! Deliberately absent: websocket frames, each of which is bounded.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::task::AtomicWaker;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Status;
use tonic::codegen::StdError;

use super::error_delay::ErrorDelay;
use super::reply_memory::PREFIX_BYTES;
use crate::mutex::Mutex;
use crate::queue_limits::ARRIVING_BYTES_MAX;

const TOO_SLOW: &str =
    "the request was dropped: it came too slowly while others needed its memory; try again";

/// All incomplete messages of a server; cloning is cheap.
#[derive(Clone, Debug)]
pub struct PartialMessages(Arc<Mutex<Inner>>);

/// Incomplete messages, ordered by when data last arrived for each.
#[derive(Debug)]
struct Inner {
    bytes: usize,
    bytes_max: usize,
    sequence: u64,
    parts: BTreeMap<u64, Part>,
    oversized: ErrorDelay,
}

#[derive(Debug)]
struct Part {
    bytes: usize,
    state: Arc<PartState>,
}

/// Whether a message was refused, and the task to wake then.
#[derive(Debug, Default)]
struct PartState {
    is_refused: AtomicBool,
    waker: AtomicWaker,
}

impl Inner {
    fn take_out(&mut self, sequence: u64) {
        if let Some(part) = self.parts.remove(&sequence) {
            self.bytes -= part.bytes;
        }
    }

    /// Adds a part that has just received data, and refuses the stalest parts while the total is
    /// above the limit. Returns the part's new key in `parts`.
    fn put_in(&mut self, part: Part) -> u64 {
        self.sequence += 1;
        self.bytes += part.bytes;
        self.parts.insert(self.sequence, part);
        while self.bytes > self.bytes_max && self.parts.len() > 1 {
            let Some((_, silent)) = self.parts.pop_first() else { break };
            self.bytes -= silent.bytes;
            silent.state.is_refused.store(true, Ordering::Release);
            silent.state.waker.wake();
        }
        self.sequence
    }
}

impl Default for PartialMessages {
    fn default() -> Self {
        Self::holding(ARRIVING_BYTES_MAX)
    }
}

impl PartialMessages {
    /// Limits incomplete messages to so many bytes.
    pub fn holding(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            bytes: 0,
            bytes_max,
            sequence: 0,
            parts: BTreeMap::new(),
            oversized: ErrorDelay::default(),
        })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// A message of which nothing has arrived yet.
    pub(crate) fn arrival(&self) -> PartialMessageSlot {
        PartialMessageSlot { partial_messages: self.clone(), held: None }
    }
}

/// A call's incomplete message; the call's messages follow each other.
#[derive(Debug)]
pub(crate) struct PartialMessageSlot {
    partial_messages: PartialMessages,
    held: Option<(u64, Arc<PartState>)>,
}

impl PartialMessageSlot {
    /// Notes that data has arrived, and how many bytes are held until there is more.
    pub(crate) fn hold(&mut self, bytes: usize) {
        if bytes == 0 && self.held.is_none() {
            return;
        }
        let mut inner = self.partial_messages.inner();
        let before = self.held.take();
        if let Some((sequence, _)) = &before {
            inner.take_out(*sequence);
        }
        if bytes > 0 {
            let state = before.map(|(_, state)| state).unwrap_or_default();
            let sequence = inner.put_in(Part { bytes, state: state.clone() });
            self.held = Some((sequence, state));
        }
    }

    fn poll_refused(&self, cx: &Context<'_>) -> Poll<Status> {
        let Some((_, state)) = &self.held else { return Poll::Pending };
        state.waker.register(cx.waker());
        match state.is_refused.load(Ordering::Acquire) {
            true => Poll::Ready(Status::resource_exhausted(TOO_SLOW)),
            false => Poll::Pending,
        }
    }

    /// Waits for `next`, unless the message is refused to make room for others.
    pub(crate) async fn or_refused<T>(&self, next: impl Future<Output = T>) -> Result<T, Status> {
        tokio::select! {
            biased;
            refused = poll_fn(|cx| self.poll_refused(cx)) => Err(refused),
            next = next => Ok(next),
        }
    }
}

impl Drop for PartialMessageSlot {
    fn drop(&mut self) {
        self.hold(0);
    }
}

/// A body of gRPC messages; it fails when a message is refused.
pub(super) struct BoundedRequestBody<B> {
    body: B,
    message_bytes_max: usize,
    arrival: PartialMessageSlot,
    part: Framing,
    /// The first frame of a message that is too large, and when the decoder may see it.
    oversized: Option<(Frame<Bytes>, Pin<Box<Sleep>>)>,
}

impl<B> BoundedRequestBody<B> {
    pub(super) fn new(
        body: B,
        message_bytes_max: usize,
        partial_messages: &PartialMessages,
    ) -> Self {
        let arrival = partial_messages.arrival();
        let part = Framing::default();
        Self { body, message_bytes_max, arrival, part, oversized: None }
    }

    /// Notes a frame that arrived; returns it unless it must be delayed.
    fn take_in(&mut self, frame: Frame<Bytes>) -> Option<Frame<Bytes>> {
        let Some(data) = frame.data_ref() else { return Some(frame) };
        let held = self.part.take_in(data);
        self.arrival.hold(held);
        if self.part.wanted() <= self.message_bytes_max.saturating_add(PREFIX_BYTES) {
            return Some(frame);
        }
        let now = Instant::now();
        let due = self.arrival.partial_messages.inner().oversized.next(now);
        if due <= now {
            return Some(frame);
        }
        self.oversized = Some((frame, Box::pin(sleep_until(due))));
        None
    }

    /// Returns the delayed frame when it is due.
    fn poll_oversized(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let Some((_, due)) = &mut self.oversized else { return Poll::Ready(None) };
        ready!(due.as_mut().poll(cx));
        Poll::Ready(self.oversized.take().map(|(frame, _)| frame))
    }
}

impl<B> Body for BoundedRequestBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<StdError>,
{
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        if let Poll::Ready(status) = self.arrival.poll_refused(cx) {
            return Poll::Ready(Some(Err(status.into())));
        }
        loop {
            if let Some(frame) = ready!(self.poll_oversized(cx)) {
                return Poll::Ready(Some(Ok(frame)));
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => self.take_in(frame),
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => return Poll::Ready(None),
            };
            if let Some(frame) = frame {
                return Poll::Ready(Some(Ok(frame)));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.oversized.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The position of a body within its current message.
#[derive(Debug, Default)]
struct Framing {
    prefix: [u8; PREFIX_BYTES],
    /// Bytes that have arrived of the prefix and the message.
    received: usize,
}

impl Framing {
    /// Bytes of prefix and message, as far as known.
    fn wanted(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        match self.received < PREFIX_BYTES {
            true => PREFIX_BYTES,
            false => (u32::from_be_bytes(length) as usize).saturating_add(PREFIX_BYTES),
        }
    }

    /// Takes more data; returns how many bytes of the incomplete message have arrived.
    fn take_in(&mut self, mut data: &[u8]) -> usize {
        while data.has_remaining() {
            let count = data.len().min(self.wanted() - self.received);
            if let Some(prefix) = self.prefix.get_mut(self.received..) {
                let count = prefix.len().min(count);
                prefix[..count].copy_from_slice(&data[..count]);
            }
            data.advance(count);
            self.received += count;
            if self.received >= PREFIX_BYTES && self.received == self.wanted() {
                self.received = 0;
            }
        }
        self.received
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use http_body_util::{BodyExt as _, Full};

    use super::*;

    fn is_refused(arrival: &PartialMessageSlot) -> bool {
        let waiting = arrival.or_refused(pending::<()>()).now_or_never();
        waiting.is_some_and(|refused| {
            refused.is_err_and(|status| status.code() == tonic::Code::ResourceExhausted)
        })
    }

    #[test]
    fn partial_message_is_counted_at_every_split_point() {
        let message = |length: u8| {
            let mut bytes = vec![0, 0, 0, 0, length];
            bytes.resize(PREFIX_BYTES + usize::from(length), 7);
            bytes
        };
        let all = [message(3), message(0), message(9)].concat();
        let ends = [8, 13, 27];
        for first in 0..all.len() {
            for second in first..all.len() {
                let mut framing = Framing::default();
                let mut come = 0;
                for part in [&all[..first], &all[first..second], &all[second..]] {
                    come += part.len();
                    let begun = ends.iter().rfind(|end| **end <= come).copied().unwrap_or(0);
                    assert_eq!(framing.take_in(part), come - begun, "{first} {second}");
                }
            }
        }
    }

    #[test]
    fn longest_idle_message_is_evicted() {
        let partial_messages = PartialMessages::default();
        let third = ARRIVING_BYTES_MAX / 3;
        let [mut one, mut two, mut three, mut four] = [(); 4].map(|()| partial_messages.arrival());
        one.hold(third);
        two.hold(third);
        // Data arrives for `one`, so `two` has been silent for longest.
        one.hold(third + 1);
        three.hold(third - 1);
        assert!(![&one, &two, &three].into_iter().any(is_refused));
        four.hold(third);
        assert!(is_refused(&two));
        assert!(![&one, &three, &four].into_iter().any(is_refused));
        drop((one, two, three, four));
        assert_eq!(partial_messages.inner().bytes, 0);
    }

    #[tokio::test]
    async fn sole_message_may_exceed_the_budget() {
        let partial_messages = PartialMessages::default();
        let mut large = partial_messages.arrival();
        large.hold(2 * ARRIVING_BYTES_MAX);
        assert!(!is_refused(&large));
        let waiting = tokio::spawn(async move { large.or_refused(pending::<()>()).await });
        tokio::task::yield_now().await;
        partial_messages.arrival().hold(1);
        assert!(waiting.await.expect("it hears of it").is_err());
        assert_eq!(partial_messages.inner().bytes, 0);
    }

    #[test]
    fn a_whole_message_is_not_kept() {
        let partial_messages = PartialMessages::default();
        let mut arrival = partial_messages.arrival();
        arrival.hold(5);
        arrival.hold(0);
        assert!(partial_messages.inner().parts.is_empty());
    }

    /// When the beginning of a message of so many bytes is passed on.
    async fn passed_on(partial_messages: &PartialMessages, bytes: u32) -> Instant {
        let head = [&[0], &bytes.to_be_bytes()[..]].concat();
        let mut body =
            BoundedRequestBody::new(Full::new(Bytes::from(head)), 1_000, partial_messages);
        assert!(body.frame().await.expect("there is a frame").is_ok());
        Instant::now()
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_oversized_messages_are_refused_with_a_delay() {
        let partial_messages = PartialMessages::default();
        let begun = Instant::now();
        for _ in 0..1_000 {
            assert_eq!(passed_on(&partial_messages, 1_000).await, begun);
        }
        assert_eq!(passed_on(&partial_messages, 1_001).await, begun);
        let mut last = begun;
        for _ in 0..200 {
            last = passed_on(&partial_messages, u32::MAX).await;
        }
        assert!(last >= begun + Duration::from_secs(1));
        assert_eq!(passed_on(&partial_messages, 1_000).await, last);
    }
}
