//! Detects whether the other side of a connection speaks HTTP/2.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use super::bind::BoxedIo;
use crate::tls::explain;

/// The type of the first frame that a server sends.
const SETTINGS: u8 = 4;
/// The position of the type in a frame.
const FRAME_TYPE_OFFSET: usize = 3;

const NO_HTTP2: &str = "the server does not speak HTTP/2: it may be a member of etcd that is \
                        stopping or starting, want an https URL or --secret-file, or be a proxy \
                        that speaks only HTTP/1.1";

/// Passes reads and writes through to the connection below.
pub(crate) struct Http2Detector {
    wire: BoxedIo,
    /// Reports the result, once.
    sender: Option<oneshot::Sender<Result<(), String>>>,
    /// Bytes read so far.
    bytes_read: usize,
}

impl Http2Detector {
    /// Returns the connection, and the receiver of the result.
    pub(super) fn new(wire: BoxedIo) -> (Self, oneshot::Receiver<Result<(), String>>) {
        let (sender, receiver) = oneshot::channel();
        (Self { wire, sender: Some(sender), bytes_read: 0 }, receiver)
    }

    /// Checks the first bytes as soon as there are enough: an HTTP/2 server begins with a SETTINGS
    /// frame. Returns `None` while more bytes are needed.
    fn check_first_bytes(
        &mut self,
        read: &io::Result<()>,
        new_bytes: &[u8],
    ) -> Option<Result<(), String>> {
        match read {
            Err(error) => return Some(Err(explain(error))),
            Ok(()) if new_bytes.is_empty() => {
                return Some(Err("EOF: the other side closed the connection".to_owned()));
            }
            Ok(()) => {}
        }
        let kind = FRAME_TYPE_OFFSET.checked_sub(self.bytes_read).and_then(|at| new_bytes.get(at));
        self.bytes_read += new_bytes.len();
        kind.map(|kind| match *kind {
            SETTINGS => Ok(()),
            _ => Err(NO_HTTP2.to_owned()),
        })
    }
}

impl AsyncRead for Http2Detector {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = ready!(Pin::new(&mut self.wire).poll_read(cx, into));
        let new_bytes = &into.filled()[before..];
        if self.sender.is_some()
            && let Some(outcome) = self.check_first_bytes(&read, new_bytes)
            && let Some(sender) = self.sender.take()
        {
            // The receiver may be gone.
            let _ = sender.send(outcome);
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Http2Detector {
    super::pass_writes!(wire);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// The result for a server that sends these pieces and closes the connection.
    async fn detect(pieces: &[&[u8]]) -> Result<(), String> {
        let (near, mut far) = tokio::io::duplex(64);
        let (mut receiver, outcome) = Http2Detector::new(Box::new(near));
        let saying = async move {
            for piece in pieces {
                far.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let reading = async {
            let mut all = Vec::new();
            receiver.read_to_end(&mut all).await.unwrap();
            assert_eq!(all, pieces.concat());
        };
        tokio::join!(saying, reading);
        outcome.await.unwrap()
    }

    #[tokio::test]
    async fn settings_frame_confirms_an_http2_server() {
        let settings = [0, 0, 0, SETTINGS, 0, 0, 0, 0, 0];
        assert_eq!(detect(&[&settings, b"more"]).await, Ok(()));
        assert_eq!(detect(&[&settings[..2], &settings[2..]]).await, Ok(()));
        let other = Err(NO_HTTP2.to_owned());
        assert_eq!(detect(&[b"HTTP/1.1 400 Bad Request"]).await, other);
        assert_eq!(detect(&[b"\x15\x03\x01\x00\x02\x02\x46"]).await, other);
        let gone = Err("EOF: the other side closed the connection".to_owned());
        assert_eq!(detect(&[]).await, gone);
        assert_eq!(detect(&[&settings[..3]]).await, gone);
    }
}
