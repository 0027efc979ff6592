//! Closes connections of clients that ping too often, as Go's servers do.
//!
//! A ping costs a client nothing, but wakes the server up; thousands of clients with eager
//! keep-alives would keep it busy. The HTTP/2 library answers every ping and counts none, so frame
//! headers are inspected here as they are read and written.
//!
//! ```text
//! ping       the first is free
//! ping       too early: a strike        a response, or a part of one: strikes are reset
//! ping       too early: a strike
//! ping       too early: GOAWAY ENHANCE_YOUR_CALM "too_many_pings"
//! ```
//!
//! Go's clients ping whenever data arrives, to measure latency. A large response does not count
//! against them, since each of its parts resets the strikes.
//!
//! Invariants
//! - A ping is too early before the interval in the settings has passed; on a connection without
//!   calls, before [`IDLE_MIN`].
//! - No bytes are held back or changed.
//!
//! See grpc-go `internal/transport/http2_server.go`

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;

use super::status_text;

/// Early pings that are tolerated.
const STRIKES_MAX: u8 = 2;
/// Shortest interval between pings while no call is in progress.
const IDLE_MIN: Duration = Duration::from_secs(7_200);
/// Length of the HTTP/2 connection preface.
pub(super) const PREFACE_BYTES: usize = 24;
/// Length of a frame header: length, type, flags, stream.
pub(super) const FRAME_HEAD_BYTES: usize = 9;
/// The largest payload of a frame that may be sent by default.
pub(super) const FRAME_BYTES_MAX: usize = 16 << 10;
/// Frame types.
pub(super) const HEADERS: u8 = 1;
pub(super) const DATA: u8 = 0;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// The flag of a ping that answers another.
const ACK: u8 = 1;
/// The error code of the GOAWAY frame, and its text.
const ENHANCE_YOUR_CALM: u32 = 0xb;
const TOO_MANY_PINGS: &[u8] = b"too_many_pings";

/// State shared between the reader of a connection and its calls.
#[derive(Debug, Default)]
pub(super) struct ConnectionActivity {
    calls: AtomicUsize,
    has_answered: AtomicBool,
    last_stream: AtomicU32,
    too_many_pings: Notify,
}

impl ConnectionActivity {
    /// Waits until the client has pinged too often.
    pub(super) async fn enough(&self) {
        self.too_many_pings.notified().await;
    }

    /// The GOAWAY frame for such a client.
    pub(super) fn goodbye(&self) -> Vec<u8> {
        let length = (8 + TOO_MANY_PINGS.len()) as u8;
        let mut frame = vec![0, 0, length, GOAWAY, 0, 0, 0, 0, 0];
        frame.extend(self.last_stream.load(Ordering::Relaxed).to_be_bytes());
        frame.extend(ENHANCE_YOUR_CALM.to_be_bytes());
        frame.extend(TOO_MANY_PINGS);
        frame
    }

    /// Counts a call as in progress until the result is dropped.
    pub(super) fn enter(self: &Arc<Self>) -> Call {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Call(Arc::clone(self))
    }
}

/// A call in progress.
#[derive(Debug)]
pub(super) struct Call(Arc<ConnectionActivity>);

impl Call {
    /// Counts the call until its response has been sent, and gives its errors etcd's form.
    pub(super) fn follow<B>(self, mut answer: http::Response<B>) -> http::Response<Answer<B>> {
        status_text::unescape(answer.headers_mut());
        answer.map(|body| Answer { _call: self, body })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The body of a response; the call is in progress until it is dropped.
#[derive(Debug)]
pub(super) struct Answer<B> {
    _call: Call,
    body: B,
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for Answer<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                status_text::unescape(trailers);
            }
            frame
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Finds frame headers in one direction of a connection.
#[derive(Debug)]
pub(super) struct FrameHeaders {
    /// Bytes until the next frame header.
    ahead: usize,
    /// The part of a frame header that has been read.
    partial_header: Vec<u8>,
}

impl FrameHeaders {
    /// Expects the first frame header after `bytes` bytes, such as those of the preface.
    pub(super) const fn after(bytes: usize) -> Self {
        Self { ahead: bytes, partial_header: Vec::new() }
    }

    /// Bytes until the next header: the payload of the current frame.
    pub(super) const fn ahead(&self) -> usize {
        self.ahead
    }

    /// Returns the next complete frame header in these bytes, and advances `bytes` past it.
    pub(super) fn next(&mut self, bytes: &mut &[u8]) -> Option<[u8; FRAME_HEAD_BYTES]> {
        let passed = self.ahead.min(bytes.len());
        self.ahead -= passed;
        *bytes = &bytes[passed..];
        let taken = (FRAME_HEAD_BYTES - self.partial_header.len()).min(bytes.len());
        self.partial_header.extend_from_slice(&bytes[..taken]);
        *bytes = &bytes[taken..];
        let head: [u8; FRAME_HEAD_BYTES] = *self.partial_header.first_chunk()?;
        self.partial_header.clear();
        let [a, b, c, ..] = head;
        self.ahead = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
        Some(head)
    }
}

/// Notes responses in the bytes written.
#[derive(Debug)]
pub(super) struct Answers {
    activity: Arc<ConnectionActivity>,
    frame_headers: FrameHeaders,
}

impl Answers {
    /// Inspects bytes that were written.
    pub(super) fn parse(&mut self, mut bytes: &[u8]) {
        while let Some([_, _, _, kind, ..]) = self.frame_headers.next(&mut bytes) {
            if matches!(kind, HEADERS | DATA) {
                self.activity.has_answered.store(true, Ordering::Relaxed);
            }
        }
    }
}

/// Counts pings in the bytes read.
#[derive(Debug)]
pub(super) struct Pings {
    min_time: Duration,
    activity: Arc<ConnectionActivity>,
    frame_headers: FrameHeaders,
    last_at: Option<Instant>,
    strikes: u8,
}

impl Pings {
    /// Starts at the first byte of a connection.
    pub(super) const fn new(min_time: Duration, activity: Arc<ConnectionActivity>) -> Self {
        let frame_headers = FrameHeaders::after(PREFACE_BYTES);
        Self { min_time, activity, frame_headers, last_at: None, strikes: 0 }
    }

    /// The counterpart that inspects the writes of the same connection, from its first byte.
    pub(super) fn answers(&self) -> Answers {
        Answers { activity: self.activity.clone(), frame_headers: FrameHeaders::after(0) }
    }

    /// Inspects bytes that were read.
    pub(super) fn parse(&mut self, mut bytes: &[u8]) {
        while let Some(head) = self.frame_headers.next(&mut bytes) {
            self.check_frame(head);
        }
    }

    fn check_frame(&mut self, head: [u8; FRAME_HEAD_BYTES]) {
        let [_, _, _, kind, flags, stream @ ..] = head;
        if kind == HEADERS {
            self.activity.last_stream.store(u32::from_be_bytes(stream), Ordering::Relaxed);
        }
        if kind == PING && flags & ACK == 0 {
            self.record_ping(Instant::now());
        }
    }

    fn record_ping(&mut self, now: Instant) {
        let last_at = self.last_at.replace(now);
        if self.activity.has_answered.swap(false, Ordering::Relaxed) {
            self.strikes = 0;
            return;
        }
        let is_idle = self.activity.calls.load(Ordering::Relaxed) == 0;
        let min_time = if is_idle { IDLE_MIN } else { self.min_time };
        if last_at.is_some_and(|last_at| now < last_at + min_time) {
            // One read may contain a thousand pings.
            self.strikes = self.strikes.saturating_add(1);
        }
        if self.strikes > STRIKES_MAX {
            self.activity.too_many_pings.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let head = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 5];
        [&head, payload].concat()
    }

    fn ping() -> Vec<u8> {
        frame(PING, 0, &[7; 8])
    }

    fn counted() -> (Pings, Arc<ConnectionActivity>) {
        let activity = Arc::new(ConnectionActivity::default());
        let mut pings = Pings::new(SECOND, activity.clone());
        pings.parse(&[b'P'; PREFACE_BYTES]);
        (pings, activity)
    }

    async fn too_many_pings(activity: &ConnectionActivity) -> bool {
        tokio::time::timeout(Duration::from_nanos(1), activity.enough()).await.is_ok()
    }

    #[tokio::test]
    async fn fourth_ping_of_a_burst_exceeds_the_limit_at_any_split() {
        for size in [1, 3, 9, 1_000] {
            let (mut pings, activity) = counted();
            let answers = frame(PING, ACK, &[7; 8]).repeat(9);
            let read = [frame(HEADERS, 4, b"..."), answers, frame(0, 0, &[PING; 200])].concat();
            let burst = [read, ping().repeat(3)].concat();
            burst.chunks(size).for_each(|piece| pings.parse(piece));
            assert!(!too_many_pings(&activity).await);
            ping().chunks(size).for_each(|piece| pings.parse(piece));
            assert!(too_many_pings(&activity).await);
            assert_eq!(activity.goodbye()[9..17], [0, 0, 0, 5, 0, 0, 0, 0xb]);
        }
    }

    #[tokio::test]
    async fn any_number_of_pings_may_be_read_at_once() {
        let (mut pings, activity) = counted();
        pings.parse(&ping().repeat(1_000));
        assert!(too_many_pings(&activity).await);
    }

    #[tokio::test]
    async fn pings_in_time_are_no_strikes_while_a_call_is_under_way() {
        let (mut pings, activity) = counted();
        let mut now = Instant::now();
        let mut ping = |times| {
            for _ in 0..times {
                now += SECOND;
                pings.record_ping(now);
            }
        };
        let call = activity.enter();
        ping(20);
        assert!(!too_many_pings(&activity).await);
        drop(call);
        ping(2);
        assert!(!too_many_pings(&activity).await);
        ping(1);
        assert!(too_many_pings(&activity).await);
    }

    #[tokio::test]
    async fn only_response_frames_reset_the_strikes() {
        for (kind, is_forgiving) in [(HEADERS, true), (DATA, true), (4, false), (PING, false)] {
            let (mut pings, activity) = counted();
            let mut answers = pings.answers();
            for number in 0..20 {
                pings.parse(&ping().repeat(3));
                let written = frame(kind, 0, &[DATA; 200]);
                let size = 1 + number % 13;
                written.chunks(size).for_each(|piece| answers.parse(piece));
            }
            assert_eq!(too_many_pings(&activity).await, !is_forgiving, "{kind}");
        }
    }
}
