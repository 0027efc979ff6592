//! Notices that an HTTP/1 client closes its sending side while its request is answered.
//!
//! The client may merely have finished sending, as `nc` does at the end of its input, or it may be
//! gone. The server cannot tell which. So the answer is still sent, and only calls that could wait
//! for ever end ([`InputEnd`]). For example, a write stops waiting for a leader to be elected.
//!
//! The HTTP library does not read while it answers. [`SharedIo`] lets this module read in between,
//! and keeps what it read for the library.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::futures::TaskLocalFuture;

use super::filtered_io::FilteredIo;
use crate::mutex::Mutex;

/// Tells when the client's input ends; in the extensions of HTTP/1 requests.
#[derive(Clone, Debug)]
pub struct InputEnd(watch::Receiver<bool>);

tokio::task_local! {
    static CURRENT: InputEnd;
}

impl InputEnd {
    /// Returns the `InputEnd` of the HTTP/1 request which the current task answers.
    pub(crate) fn here() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(super) fn scope<F: Future>(&self, answering: F) -> TaskLocalFuture<Self, F> {
        CURRENT.scope(self.clone(), answering)
    }

    /// Resolves when the client of the current task's HTTP/1 request, if any, has closed its side.
    pub(crate) async fn wait_here() {
        match Self::here() {
            Some(end) => end.wait().await,
            None => std::future::pending().await,
        }
    }

    /// Resolves when the client has closed its sending side.
    pub async fn wait(mut self) {
        // An error means that the connection has ended, and the input with it.
        let _ = self.0.wait_for(|is_over| *is_over).await;
    }
}

/// A connection from which two futures of one task read.
#[derive(Debug)]
pub(super) struct SharedIo<T>(Arc<Mutex<FilteredIo<T>>>);

impl<T: AsyncRead + Unpin> SharedIo<T> {
    /// Returns the connection, the signal for requests, and the future that gives the signal. That
    /// future never resolves, and must be polled after each use of the connection, by the same
    /// task.
    pub(super) fn new(io: FilteredIo<T>) -> (Self, InputEnd, impl Future<Output = Infallible>) {
        let shared = Arc::new(Mutex::new(io));
        let (sender, receiver) = watch::channel(false);
        let io = Self(shared.clone());
        let watching = async move {
            std::future::poll_fn(|cx| shared.lock().poll_end(cx)).await;
            sender.send_replace(true);
            std::future::pending().await
        };
        (io, InputEnd(receiver), watching)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for SharedIo<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for SharedIo<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
