//! The two ways in which HTTP ends on a connection: this module closes streaming bodies when the
//! server stops, and hands upgraded connections over.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::sync::{mpsc, watch};
use tonic::Status;
use tonic::body::Body;

/// The task that uses a connection after HTTP.
pub(super) type UpgradedConnection = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Takes a connection over after HTTP; in the extensions of requests that may do so.
#[derive(Clone, Debug)]
pub struct Upgrade(mpsc::Sender<UpgradedConnection>);

impl Upgrade {
    /// Creates the handle, and the receiver of the task that takes over.
    pub(super) fn new() -> (Self, mpsc::Receiver<UpgradedConnection>) {
        // A connection is taken over only once.
        let (exit, taken) = mpsc::channel(1);
        (Self(exit), taken)
    }

    /// Runs `upgraded` on the connection's task after HTTP has ended. The future is dropped if the
    /// server stops.
    pub fn take_over(self, upgraded: impl Future<Output = ()> + Send + 'static) {
        // A second task would wait for an upgrade that never comes.
        let _ = self.0.try_send(Box::pin(upgraded));
    }
}

/// A body that ends when the server stops; data that is ready by then is still sent.
pub(super) struct StoppableBody {
    body: Body,
    stopped: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl StoppableBody {
    pub(super) fn new(body: Body, mut stop: watch::Receiver<bool>) -> Self {
        let stopped = async move {
            // An error means that the sender is gone, which also ends the body.
            let _ = stop.wait_for(|is_over| *is_over).await;
        };
        Self { body, stopped: Box::pin(stopped) }
    }
}

impl http_body::Body for StoppableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        ready!(self.stopped.as_mut().poll(cx));
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
