//! Deferred flushing: sends the responses that are ready together in one system call.
//!
//! The HTTP/2 library flushes after every frame of more than 256 bytes, so every response would
//! cost a system call. Here a flush only collects bytes while the connection's task runs. The task
//! then yields once, so that other calls can add their responses, and one send takes them all. A
//! *turn* is one poll of the connection's task.
//!
//! ```text
//! turn 1   write A, write B, flush ... nothing is sent; the task asks for another turn
//!          (other tasks run; two of them respond)
//! turn 2   write C, write D, flush ... turn ends: A B C D leave in one send
//! ```
//!
//! Invariants
//! - Written bytes are sent at the end of the next turn at the latest.
//! - At most [`BUFFER_BYTES_MAX`] wait for a slow reader. Beyond that, writes and flushes are
//!   pending, and only the socket wakes the task.
//! - Shutting down sends everything first, such as a last GOAWAY.
//! - An idle connection holds no buffer.
//!
//! Deliberately absent: timers. On a single-threaded runtime, a task that wakes itself runs after
//! all tasks that were ready before, and that is delay enough.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_transport_flush::*;

use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::metrics::Traffic;
use crate::mutex::Mutex;

/// Most unsent bytes of one connection.
pub const BUFFER_BYTES_MAX: usize = 64 << 10;
/// An empty buffer with more capacity than this is freed.
const BUFFER_BYTES_KEPT: usize = 4 << 10;

/// The side that HTTP/2 uses: reads pass through, writes are collected.
#[derive(Debug)]
pub struct DeferredIo<T>(Shared<T>);

/// The side of the connection's task, which sends at the end of a turn.
#[derive(Debug)]
pub struct FlushTurns<T>(Shared<T>);

impl<T> Clone for FlushTurns<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Both sides are in one task, so the lock is never contended.
type Shared<T> = Arc<Mutex<Outbox<T>>>;

#[derive(Debug)]
struct Outbox<T> {
    io: T,
    out: BytesMut,
    /// The socket did not take everything, and will wake the task.
    is_blocked: bool,
    /// The task has asked for another turn since the last send.
    has_yielded: bool,
    failed: Option<io::ErrorKind>,
    traffic: Traffic,
}

/// Splits a connection into the side for HTTP/2 and the side for its task.
pub fn deferred<T>(io: T, traffic: Traffic) -> (DeferredIo<T>, FlushTurns<T>) {
    let shared = Arc::new(Mutex::new(Outbox {
        io,
        out: BytesMut::new(),
        is_blocked: false,
        has_yielded: false,
        failed: None,
        traffic,
    }));
    (DeferredIo(shared.clone()), FlushTurns(shared))
}

impl<T: AsyncRead + AsyncWrite + Unpin> FlushTurns<T> {
    /// Runs the connection until it ends.
    pub async fn drive<F: Future>(self, connection: F) -> F::Output {
        let mut connection = pin!(connection);
        poll_fn(move |cx| {
            self.0.lock().begin_turn(cx);
            let polled = connection.as_mut().poll(cx);
            if polled.is_pending() {
                self.0.lock().end_turn(cx);
            }
            polled
        })
        .await
    }

    /// Sends the remaining bytes, then `last_frame`, then shuts down; the connection must not be
    /// driven any more. Keep the socket open for a while after that: if it is closed with unread
    /// input, the system discards bytes that were sent last.
    pub async fn say_last(&self, last_frame: &[u8]) -> io::Result<()> {
        let mut last_frame = Some(last_frame);
        poll_fn(|cx| {
            let mut outbox = self.0.lock();
            // A full buffer may end within a frame, and nothing can follow that.
            if let Some(last_frame) = last_frame.take()
                && outbox.out.len() < BUFFER_BYTES_MAX
            {
                outbox.out.extend_from_slice(last_frame);
            }
            ready!(outbox.poll_drain(cx))?;
            Pin::new(&mut outbox.io).poll_shutdown(cx)
        })
        .await
    }
}

impl<T: AsyncWrite + Unpin> Outbox<T> {
    fn begin_turn(&mut self, cx: &mut Context<'_>) {
        if self.is_blocked {
            self.drain_or_fail(cx);
        }
    }

    fn end_turn(&mut self, cx: &mut Context<'_>) {
        if self.out.is_empty() || self.is_blocked {
            return;
        }
        if self.has_yielded {
            self.drain_or_fail(cx);
        } else {
            self.has_yielded = true;
            cx.waker().wake_by_ref();
        }
    }

    /// Sends the buffer, for callers that cannot return an error. An error is stored, and the
    /// connection's next write or flush returns it.
    fn drain_or_fail(&mut self, cx: &mut Context<'_>) {
        if let Poll::Ready(Err(error)) = self.poll_drain(cx) {
            self.failed = Some(error.kind());
            cx.waker().wake_by_ref();
        }
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_failed()?;
        self.is_blocked = true;
        while !self.out.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.out))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.out.advance(sent),
            }
        }
        // TLS buffers bytes that the socket did not take.
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        self.is_blocked = false;
        self.has_yielded = false;
        // This succeeds only if the empty buffer's capacity exceeds `BUFFER_BYTES_KEPT`.
        if self.out.try_reclaim(BUFFER_BYTES_KEPT + 1) {
            self.out = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    fn check_failed(&mut self) -> io::Result<()> {
        self.failed.map_or(Ok(()), |kind| Err(kind.into()))
    }

    /// Makes room for at least one byte.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.check_failed()?;
        if self.out.len() >= BUFFER_BYTES_MAX
            && let Poll::Ready(drained) = self.poll_drain(cx)
        {
            drained?;
        }
        match BUFFER_BYTES_MAX - self.out.len() {
            0 => Poll::Pending,
            room => Poll::Ready(Ok(room)),
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_failed()?;
        if self.is_blocked {
            ready!(self.poll_drain(cx))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for DeferredIo<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut outbox = self.0.lock();
        let before = buffer.filled().len();
        ready!(Pin::new(&mut outbox.io).poll_read(cx, buffer))?;
        outbox.traffic.received.add((buffer.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for DeferredIo<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut outbox = self.0.lock();
        let mut room = ready!(outbox.poll_room(cx))?;
        let mut total = 0;
        for slice in slices {
            let taken = slice.len().min(room);
            // Growing step by step would copy a large response once more.
            if outbox.out.len() + taken > BUFFER_BYTES_KEPT {
                outbox.out.reserve(room);
            }
            outbox.out.extend_from_slice(&slice[..taken]);
            total += taken;
            room -= taken;
            if room == 0 {
                break;
            }
        }
        outbox.traffic.sent.add(total as u64);
        Poll::Ready(Ok(total))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut outbox = self.0.lock();
        ready!(outbox.poll_drain(cx))?;
        Pin::new(&mut outbox.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
