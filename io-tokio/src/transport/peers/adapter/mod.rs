//! Converts between the typed [protocol](super::protocol) and the encodings of version 1.
//!
//! Version 1 consists of the public types of `quorate-proto`, which cannot grow. Members of 0.1.1
//! send them in frames, earlier ones by gRPC, and the core uses them in its interface, too. An
//! *envelope* is a batch of messages, and a *greeting* names the two ends of a stream.
//!
//! | Version 2 | Version 1 |
//! |---|---|
//! | [`Greeting`] | IDs in every envelope |
//! | [`Suspicion`] | a rejected response to a heartbeat |
//! | [`Hints`] | fields that raft leaves empty, as `core/src/raft/hints.rs` lists them |
//! | [`Reason::Removed`] | the sentence [`REMOVED`] |

use std::mem::take;

use bytes::Bytes;
use quorate_proto::peer::{self as v1, PeerMessage, peer_message::Message};
use quorate_proto::raftpb::{self, MessageType};
use tokio::io::{AsyncRead, AsyncWrite};

use super::frames::{FrameReader, FrameWriter};
use super::message_budget::MessageBudget;
use super::protocol::{Envelope, Greeting, Hints, Item, Kind, Reason, Refused, Reply, Suspicion};

/// Members of version 1 compare a refusal with this text.
const REMOVED: &str = "the member has been permanently removed from the cluster";
/// The priority that stands for [`Hints::is_unfit`].
const UNFIT: i64 = i64::MIN;
/// The context that stands for [`Hints::is_unwatched`].
const UNWATCHED: &[u8] = b"u";
/// The largest greeting or reply.
pub(super) const SMALL_FRAME_BYTES_MAX: usize = 256 << 10;

/// The version of the frames on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V2,
}

impl Version {
    /// Its name in the header `Upgrade`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::V1 => "quorate-frames/1",
            Self::V2 => "quorate-frames/2",
        }
    }

    /// Sends the first envelope of a stream, which has no messages. Returns its size.
    pub(super) async fn send_greeting(
        self,
        writer: &mut FrameWriter<impl AsyncWrite + Unpin>,
        first: v1::Envelope,
    ) -> Result<usize, String> {
        if self == Self::V1 {
            return writer.send(&first).await;
        }
        let v1::Envelope { cluster_id, from, to, peer_urls, .. } = first;
        let greeting = Some(Greeting { cluster_id, from, to, peer_urls });
        writer.send(&Envelope { greeting, items: Vec::new() }).await
    }

    /// Sends a later envelope. Returns its size.
    pub(super) async fn send_messages(
        self,
        writer: &mut FrameWriter<impl AsyncWrite + Unpin>,
        envelope: v1::Envelope,
    ) -> Result<usize, String> {
        if self == Self::V1 {
            return writer.send(&envelope).await;
        }
        let items = envelope.messages.into_iter().filter_map(encode_item).collect();
        writer.send(&Envelope { greeting: None, items }).await
    }

    pub(super) async fn send_refusal(
        self,
        writer: &mut FrameWriter<impl AsyncWrite + Unpin>,
        refused: Refused,
    ) -> Result<usize, String> {
        match self {
            Self::V1 => writer.send(&encode_v1_refusal(refused)).await,
            Self::V2 => writer.send(&Reply { refused: Some(refused) }).await,
        }
    }

    /// Waits until the receiver ends the stream.
    pub(super) async fn read_refusal(
        self,
        input: impl AsyncRead + Unpin,
    ) -> Result<Refused, String> {
        let mut reader = FrameReader::new(input);
        if self == Self::V1 {
            return reader.next(SMALL_FRAME_BYTES_MAX).await.map(parse_v1_refusal);
        }
        loop {
            let reply: Reply = reader.next(SMALL_FRAME_BYTES_MAX).await?;
            if let Some(refused) = reply.refused {
                return Ok(refused);
            }
            // Consensus shares this thread, and one read can hold thousands of frames.
            tokio::task::yield_now().await;
        }
    }
}

pub(super) fn encode_v1_refusal(refused: Refused) -> v1::Refused {
    match refused.reason() {
        Reason::Removed => v1::Refused { reason: REMOVED.to_owned() },
        _ => v1::Refused { reason: refused.text },
    }
}

pub(super) fn parse_v1_refusal(refused: v1::Refused) -> Refused {
    if refused.reason == REMOVED { Reason::Removed.into() } else { refused.reason.into() }
}

/// Reads the envelopes of a stream in either version.
pub(super) struct EnvelopeReader<R> {
    frames: FrameReader<R>,
    version: Version,
    greeting: Option<Greeting>,
}

impl<R: AsyncRead + Unpin> EnvelopeReader<R> {
    pub(super) fn new(input: R, version: Version) -> Self {
        Self { frames: FrameReader::new(input), version, greeting: None }
    }

    /// Charges the memory of arriving frames to that budget.
    pub(super) fn within(mut self, budget: &MessageBudget) -> Self {
        self.frames.reservation = Some(budget.for_connection());
        self
    }

    pub(super) async fn next(&mut self, bytes_max: usize) -> Result<v1::Envelope, String> {
        if self.version == Version::V1 {
            return self.frames.next(bytes_max).await;
        }
        let Envelope { greeting, items } = self.frames.next(bytes_max).await?;
        if self.greeting.is_none() {
            self.greeting = greeting;
        }
        let greeting = self.greeting.as_mut().ok_or("the stream does not begin with a greeting")?;
        Ok(v1::Envelope {
            cluster_id: greeting.cluster_id,
            from: greeting.from,
            to: greeting.to,
            messages: items.into_iter().filter_map(|item| parse_item(item, greeting)).collect(),
            peer_urls: take(&mut greeting.peer_urls),
        })
    }

    /// The size of the last envelope on the wire.
    pub(super) const fn last_bytes(&self) -> usize {
        self.frames.last_bytes
    }
}

fn encode_item(message: PeerMessage) -> Option<Item> {
    let kind = match message.message? {
        Message::Raft(raft) => return Some(encode_raft(raft)),
        Message::Ask(ask) => Kind::Ask(ask),
        Message::Answer(answer) => Kind::Answer(answer),
        Message::ChangeRequest(request) => Kind::ChangeRequest(request),
        Message::ChangeRefusal(refusal) => Kind::ChangeRefusal(refusal),
        Message::Report(report) => Kind::Report(report),
        Message::Correction(correction) => Kind::Correction(correction),
    };
    Some(Item { kind: Some(kind), hints: None })
}

/// Whether the priority in a message is a hint. In votes, it belongs to raft.
fn has_priority_hint(raft: &raftpb::Message) -> bool {
    use MessageType::{MsgApp, MsgHeartbeat, MsgHeartbeatResp};
    matches!(raft.r#type(), MsgApp | MsgHeartbeat | MsgHeartbeatResp)
}

fn encode_raft(mut raft: Box<raftpb::Message>) -> Item {
    let mut hints = Hints::default();
    if has_priority_hint(&raft) {
        match take(&mut raft.priority) {
            UNFIT => hints.is_unfit = true,
            priority => hints.priority = priority,
        }
    }
    match raft.r#type() {
        MessageType::MsgHeartbeatResp if raft.reject => {
            let suspicion = Suspicion {
                term: raft.term,
                last_log_term: raft.log_term,
                last_log_index: raft.index,
                may_stand: raft.reject_hint == 1,
            };
            return Item { kind: Some(Kind::Suspicion(suspicion)), hints: Some(hints) };
        }
        MessageType::MsgHeartbeatResp => hints.unreached_voter = take(&mut raft.reject_hint),
        MessageType::MsgProp => {
            hints.leader_clock = take(&mut raft.request_snapshot);
            // The entries of a leader's return have IDs in this field.
            if !raft.reject && raft.entries.iter().any(|entry| entry.index != 0) {
                hints.expiries = raft.entries.iter_mut().map(|it| take(&mut it.index)).collect();
            }
        }
        MessageType::MsgApp => {
            hints.previous_entry = take(&mut raft.reject_hint);
            hints.leader_clock = take(&mut raft.request_snapshot);
        }
        MessageType::MsgHeartbeat => {
            hints.leader_clock = take(&mut raft.request_snapshot);
            hints.shared_index = take(&mut raft.reject_hint);
            hints.commit_term = take(&mut raft.commit_term);
        }
        MessageType::MsgReadIndexResp => {
            hints.disputed_term = take(&mut raft.log_term);
            hints.disputed_entry = take(&mut raft.reject_hint);
        }
        MessageType::MsgAppResp if raft.context == UNWATCHED => {
            raft.context.clear();
            hints.is_unwatched = true;
        }
        _ => {}
    }
    Item { kind: Some(Kind::Raft(raft)), hints: (hints != Hints::default()).then_some(hints) }
}

/// Returns `None` for a kind that this release does not know.
fn parse_item(item: Item, greeting: &Greeting) -> Option<PeerMessage> {
    let hints = item.hints.unwrap_or_default();
    let message = match item.kind? {
        Kind::Raft(raft) => with_hints(raft, hints),
        Kind::Suspicion(suspicion) => {
            let raft = raftpb::Message {
                r#type: MessageType::MsgHeartbeatResp.into(),
                from: greeting.from,
                to: greeting.to,
                term: suspicion.term,
                log_term: suspicion.last_log_term,
                index: suspicion.last_log_index,
                reject: true,
                reject_hint: suspicion.may_stand.into(),
                ..raftpb::Message::default()
            };
            with_hints(Box::new(raft), hints)
        }
        Kind::Ask(ask) => Message::Ask(ask),
        Kind::Answer(answer) => Message::Answer(answer),
        Kind::ChangeRequest(request) => Message::ChangeRequest(request),
        Kind::ChangeRefusal(refusal) => Message::ChangeRefusal(refusal),
        Kind::Report(report) => Message::Report(report),
        Kind::Correction(correction) => Message::Correction(correction),
    };
    Some(PeerMessage { message: Some(message) })
}

fn with_hints(mut raft: Box<raftpb::Message>, hints: Hints) -> Message {
    if has_priority_hint(&raft) {
        raft.priority = if hints.is_unfit { UNFIT } else { hints.priority };
    }
    match raft.r#type() {
        MessageType::MsgHeartbeatResp if !raft.reject => raft.reject_hint = hints.unreached_voter,
        MessageType::MsgProp => {
            raft.request_snapshot = hints.leader_clock;
            raft.entries.iter_mut().zip(hints.expiries).for_each(|(entry, at)| entry.index = at);
        }
        MessageType::MsgApp => {
            raft.reject_hint = hints.previous_entry;
            raft.request_snapshot = hints.leader_clock;
        }
        MessageType::MsgHeartbeat => {
            raft.request_snapshot = hints.leader_clock;
            raft.reject_hint = hints.shared_index;
            raft.commit_term = hints.commit_term;
        }
        MessageType::MsgReadIndexResp => {
            raft.log_term = hints.disputed_term;
            raft.reject_hint = hints.disputed_entry;
        }
        MessageType::MsgAppResp if hints.is_unwatched => {
            raft.context = Bytes::from_static(UNWATCHED);
        }
        _ => {}
    }
    Message::Raft(raft)
}

#[cfg(test)]
mod tests;
