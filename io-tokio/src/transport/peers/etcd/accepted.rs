//! Streams that etcd's members have opened at this member. In etcd's protocol the receiver opens a
//! stream, so this member writes its messages to those members into the HTTP responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::unfold;
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_core::ids::MemberId;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;
use tonic::body::Body;

use super::HEARTBEAT_INTERVAL;
use super::frames::StreamKind;
use crate::mutex::Mutex;
use crate::transport::capacity::ENVELOPES_AHEAD_MAX;

/// The open streams of all members.
#[derive(Debug, Default)]
pub(in super::super) struct AcceptedStreams {
    open: Mutex<BTreeMap<(MemberId, StreamKind), mpsc::Sender<Bytes>>>,
}

impl AcceptedStreams {
    /// Opens a stream, and ends an older one of the same kind. Returns the body that carries it.
    pub(super) fn open(&self, to: MemberId, kind: StreamKind) -> Body {
        let (frames, waiting) = mpsc::channel(ENVELOPES_AHEAD_MAX);
        self.open.lock().insert((to, kind), frames);
        let mut heartbeats = interval(HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stream =
            unfold((waiting, heartbeats), move |(mut waiting, mut heartbeats)| async move {
                let frame = tokio::select! {
                    biased;
                    frame = waiting.recv() => frame?,
                    _ = heartbeats.tick() => kind.heartbeat(),
                };
                Some((Ok::<_, Status>(Frame::data(frame)), (waiting, heartbeats)))
            });
        Body::new(StreamBody::new(stream))
    }

    /// Returns the queue of an open stream.
    pub(super) fn queue(&self, to: MemberId, kind: StreamKind) -> Option<mpsc::Sender<Bytes>> {
        self.open.lock().get(&(to, kind)).filter(|frames| !frames.is_closed()).cloned()
    }

    /// Ends the streams of members for which `is_member` is false.
    pub(in super::super) fn retain(&self, is_member: impl Fn(MemberId) -> bool) {
        self.open.lock().retain(|(to, _), frames| is_member(*to) && !frames.is_closed());
    }
}
