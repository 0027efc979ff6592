//! Sits between a socket and the HTTP library, and inspects the bytes in both directions.
//!
//! ```text
//! socket ──> bytes read before ──> authorities rewritten ──> pings counted ──> HTTP/2
//! socket <────────────────────────────── resets logged <── answers noted <── HTTP/2
//! ```
//!
//! Invariants
//! - Bytes that were read to detect the protocol are passed on first.
//! - All bytes are passed on, in order, except those of header blocks that are rewritten.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority_rewriter::AuthorityRewriter;
use super::ping_limit::{Answers, Pings};
use super::refusal_log::Resets;

/// A connection whose bytes are inspected.
#[derive(Debug)]
pub(super) struct FilteredIo<T> {
    io: T,
    /// Bytes to pass on before anything else is read.
    ready: BytesMut,
    rewriter: Option<AuthorityRewriter>,
    pings: Option<Pings>,
    answers: Option<Answers>,
    resets: Option<Resets>,
}

impl<T> FilteredIo<T> {
    /// Wraps a connection of which `head` was read already.
    pub(super) const fn new(io: T, head: BytesMut) -> Self {
        Self { io, ready: head, rewriter: None, pings: None, answers: None, resets: None }
    }

    /// Adds what an HTTP/2 server needs, for a client at this address.
    pub(super) fn for_http2(self, pings: Option<Pings>, from: Option<SocketAddr>) -> Self {
        let mut rewriter = AuthorityRewriter::default();
        let mut rest = BytesMut::new();
        let mut ready = self.ready;
        ready.truncate(rewriter.filter(&ready, &mut rest));
        ready.unsplit(rest);
        let answers = pings.as_ref().map(Pings::answers);
        let resets = Some(Resets::new(from));
        Self { io: self.io, ready, rewriter: Some(rewriter), pings, answers, resets }
    }
}

impl<T: AsyncRead + Unpin> FilteredIo<T> {
    /// Reads ahead until the input ends. Pauses while more than 4 KiB wait to be passed on.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut block = [0; 4 << 10];
        if self.ready.len() > block.len() {
            return Poll::Pending;
        }
        let mut read = ReadBuf::new(&mut block);
        let outcome = ready!(Pin::new(&mut self.io).poll_read(cx, &mut read));
        // This read has consumed the readiness event that the HTTP library waits for, so wake the
        // task again.
        cx.waker().wake_by_ref();
        if outcome.is_err() || read.filled().is_empty() {
            return Poll::Ready(());
        }
        self.ready.extend_from_slice(read.filled());
        Poll::Pending
    }

    fn poll_read_rewritten(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
            let read = &buffer.filled()[before..];
            let Some(rewriter) = self.rewriter.as_mut().filter(|_| !read.is_empty()) else {
                return Poll::Ready(Ok(()));
            };
            let kept = rewriter.filter(read, &mut self.ready);
            buffer.set_filled(before + kept);
            if kept > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let taken = self.ready.len().min(buffer.remaining());
        buffer.put_slice(&self.ready[..taken]);
        self.ready.advance(taken);
        if self.ready.is_empty() {
            self.ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FilteredIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.poll_read_rewritten(cx, buffer))?;
        if let Some(pings) = &mut self.pings {
            pings.parse(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for FilteredIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let taken = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        if let Some(answers) = &mut self.answers {
            answers.parse(&bytes[..taken]);
        }
        if let Some(resets) = &mut self.resets {
            resets.parse(&bytes[..taken]);
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
