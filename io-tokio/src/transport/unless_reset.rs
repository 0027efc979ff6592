//! A connection whose input ends as soon as its client has reset it.
//!
//! Linux still delivers the bytes that have arrived before a reset. A process that was frozen would
//! execute those requests, although their client has already retried them at another member.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

#[derive(Debug)]
pub(super) struct UnlessReset(pub(super) TcpStream);

impl AsyncRead for UnlessReset {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // `try_io` calls the closure only if the socket has reported an error. The runtime learns
        // that from the same event as the bytes, so the check costs no system call.
        if self.0.try_io(Interest::ERROR, || Ok(())).is_ok() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for UnlessReset {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::time::Duration;

    use socket2::SockRef;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn request_is_read_after_a_close_and_not_after_a_reset() {
        for (linger, expected) in [(None, Some(7)), (Some(Duration::ZERO), None)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            client.write_all(b"request").unwrap();
            SockRef::from(&client).set_linger(linger).unwrap();
            drop(client);
            while !stream.ready(Interest::READABLE).await.unwrap().is_read_closed() {
                tokio::task::yield_now().await;
            }
            assert_eq!(UnlessReset(stream).read(&mut [0; 16]).await.ok(), expected);
        }
    }
}
