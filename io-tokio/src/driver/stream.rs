//! A client's watch stream: its handle for the tasks of the client API.
//!
//! A *frame* is one `WatchResponse`. The state machine sends only a limited number of frames ahead.
//! The stream *credits* the frames that it has received, which lets the state machine send more.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use quorate_core::auth::AuthInfo;
use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_core::member::StateInput;
use quorate_core::watch::frame_bytes;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tokio::sync::mpsc;

use super::handle::CoreHandle;
use super::messages::ToState;
use crate::queue_limits::{STREAM_CREDIT_BYTES, STREAM_CREDIT_FRAMES};

/// Sends a client's messages into a watch stream. Cloning is cheap.
#[derive(Clone)]
pub struct StreamEntry {
    stream: StreamId,
    core: CoreHandle,
}

impl StreamEntry {
    /// Sends a client's message, with its user or the reason why there is none.
    pub fn send(
        &self,
        who: Result<AuthInfo, Refusal>,
        mut message: WatchRequest,
    ) -> Result<(), Refusal> {
        if let Some(RequestUnion::CreateRequest(create)) = &mut message.request_union {
            keep_known_filters(&mut create.filters);
        }
        self.core.client(StateInput::StreamMessage { stream: self.stream, who, message })
    }

    /// Asks for the stream's final responses before its client moves to another member: the
    /// progress of each watch, and a cancellation with watch ID -1.
    pub(crate) fn send_away(&self) {
        self.core.send_follow_up(StateInput::StreamSentAway { stream: self.stream });
    }
}

/// Removes unknown and duplicate filters. Only two exist, but a message has room for a million,
/// which would occupy memory in the queue.
fn keep_known_filters(filters: &mut Vec<i32>) {
    if !filters.is_empty() {
        filters.retain(|filter| FilterType::try_from(*filter).is_ok());
        filters.sort_unstable();
        filters.dedup();
        filters.shrink_to_fit();
    }
}

/// A watch stream. Dropping it closes it.
pub struct WatchStream {
    entry: StreamEntry,
    frames: mpsc::Receiver<WatchResponse>,
    /// Number and bytes of frames that were received but not yet credited to the state machine.
    uncredited_frames: usize,
    uncredited_bytes: usize,
}

impl WatchStream {
    pub(super) fn new(
        stream: StreamId,
        frames: mpsc::Receiver<WatchResponse>,
        core: CoreHandle,
    ) -> Self {
        let entry = StreamEntry { stream, core };
        Self { entry, frames, uncredited_frames: 0, uncredited_bytes: 0 }
    }

    /// Returns the sender for the client's messages.
    pub const fn entry(&self) -> &StreamEntry {
        &self.entry
    }

    /// Waits for the next frame; `None` when the server has closed the stream. Cancel-safe.
    /// Credits received frames to the state machine, several at a time.
    pub async fn recv(&mut self) -> Option<WatchResponse> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Polls for the next frame, like [`recv`](Self::recv).
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchResponse>> {
        let Some(frame) = ready!(self.frames.poll_recv(cx)) else { return Poll::Ready(None) };
        self.uncredited_frames += 1;
        self.uncredited_bytes += frame_bytes(&frame);
        if self.uncredited_frames >= STREAM_CREDIT_FRAMES
            || self.uncredited_bytes >= STREAM_CREDIT_BYTES
        {
            self.uncredited_bytes = 0;
            let frames = std::mem::take(&mut self.uncredited_frames);
            let StreamEntry { stream, core } = &self.entry;
            core.send_follow_up(StateInput::StreamReady { stream: *stream, frames });
        }
        Poll::Ready(Some(frame))
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let StreamEntry { stream, core } = &self.entry;
        core.send_follow_up(StateInput::StreamClosed { stream: *stream });
    }
}

impl CoreHandle {
    /// Sends a follow-up to an earlier input, past the queue's limit.
    fn send_follow_up(&self, input: StateInput) {
        self.send_unlimited(ToState::FollowUp(input));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_watch_filters_are_dropped() {
        let mut filters = [1, 0, 7, 1].repeat(1_000);
        keep_known_filters(&mut filters);
        assert_eq!(filters, [0, 1]);
        assert!(filters.capacity() < 10);
    }
}
