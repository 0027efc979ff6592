//! Streams that this member opens at etcd's members, to read their messages.

use futures_util::FutureExt as _;
use http::{Request, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use quorate_core::ids::MemberId;
use quorate_core::peer::Message;
use quorate_proto::raftpb::{self, MessageType};
use tokio::time::timeout;

use super::frames::{FrameReader, StreamKind, order};
use super::{ANSWER_BYTES_MAX, SILENCE_MAX};
use crate::address::Url;
use crate::transport::peers::PeerContext;
use crate::transport::peers::peer_log::AcceptedStream;
use crate::transport::peers::protocol::{Reason, Refused};

/// Reading stops at this number of messages, which are then sorted and delivered as one batch.
const MESSAGES_AT_ONCE_MAX: usize = 512;

/// Opens a stream and delivers its messages until it ends. Returns the reason.
pub(super) async fn follow(
    context: &PeerContext,
    from: MemberId,
    url: &Url,
    kind: StreamKind,
) -> Refused {
    let mut body = match open(context, from, url, kind).await {
        Ok(body) => body,
        Err(reason) => return reason,
    };
    let mut stream = AcceptedStream::of_kind(context, from, kind.name());
    let received = context.metrics.network.received(from);
    let mut reader = FrameReader::new(kind, from, context.identity.member);
    let mut reservation = context.budget().for_connection();
    let ended = async {
        loop {
            let frame = timeout(SILENCE_MAX, body.frame()).await;
            let frame = frame.map_err(|_| "the stream was silent for too long".to_owned())?;
            let mut next = Some(frame);
            let mut messages = Vec::new();
            // Whatever else has arrived belongs to the same batch.
            let mut take = |frame: Option<Result<Frame<Bytes>, hyper::Error>>| {
                let frame = frame.ok_or("the member closed the stream")?;
                let frame = frame.map_err(|error| error.to_string())?;
                if let Some(data) = frame.data_ref() {
                    received.add(data.len() as u64);
                    reader.push(data);
                }
                while let Some(message) = reader.next()? {
                    messages.push(message);
                }
                reservation.resize(reader.unread_bytes())?;
                Ok::<_, String>(messages.len() < MESSAGES_AT_ONCE_MAX)
            };
            let mut may_read_more = Ok(true);
            while let Some(frame) = next.take() {
                may_read_more = take(frame);
                if may_read_more == Ok(true) {
                    next = body.frame().now_or_never();
                }
            }
            order(&mut messages);
            // Deliver what was read even if the stream then failed, because a forwarded proposal is
            // never sent again.
            messages.into_iter().for_each(|message| deliver(context, from, message));
            may_read_more?;
        }
    };
    let ended: Result<std::convert::Infallible, String> = ended.await;
    let Err(reason) = ended;
    stream.error.clone_from(&reason);
    reason.into()
}

/// Delivers one message of an etcd member.
pub(super) fn deliver(context: &PeerContext, from: MemberId, mut message: raftpb::Message) {
    if !context.admits(from) {
        return;
    }
    match message.r#type() {
        MessageType::MsgHeartbeatResp => context.metrics.network.answered(from),
        MessageType::MsgSnap => {}
        // etcd before 3.7 puts an empty snapshot into every message.
        _ => message.snapshot = None,
    }
    context.with_inbox(|inbox| inbox.deliver(from, Message::Raft(Box::new(message))));
}

async fn open(
    context: &PeerContext,
    to: MemberId,
    url: &Url,
    kind: StreamKind,
) -> Result<Incoming, Refused> {
    let path = format!("{}{:x}", kind.path(), context.identity.member.get());
    let mut request = Request::get(path).body(Full::default()).map_err(|e| e.to_string())?;
    *request.headers_mut() = context.headers(to);
    let answer = context.dialer.request(url, request).await?;
    match answer.status() {
        StatusCode::OK => Ok(answer.into_body()),
        StatusCode::GONE => Err(Reason::Removed.into()),
        status => {
            let text = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
            let text = text.map(|body| body.to_bytes()).unwrap_or_else(|_| Bytes::new());
            Err(format!("{status}: {}", String::from_utf8_lossy(&text).trim()).into())
        }
    }
}
