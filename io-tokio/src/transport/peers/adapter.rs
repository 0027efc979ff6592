//! Converts between the typed [protocol](super::protocol) and the encodings of version 1.
//!
//! Version 1 consists of the public types of `quorate-proto`, which cannot grow. Members of 0.1.1
//! send them in frames, earlier ones by gRPC, and the core's interface has them, too.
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

    /// Makes its frames count in that budget.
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
        MessageType::MsgApp => hints.previous_entry = take(&mut raft.reject_hint),
        MessageType::MsgHeartbeat => {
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
        MessageType::MsgApp => raft.reject_hint = hints.previous_entry,
        MessageType::MsgHeartbeat => {
            (raft.reject_hint, raft.commit_term) = (hints.shared_index, hints.commit_term);
        }
        MessageType::MsgReadIndexResp => {
            (raft.log_term, raft.reject_hint) = (hints.disputed_term, hints.disputed_entry);
        }
        MessageType::MsgAppResp if hints.is_unwatched => {
            raft.context = Bytes::from_static(UNWATCHED);
        }
        _ => {}
    }
    Message::Raft(raft)
}

#[cfg(test)]
mod tests {
    use MessageType::{
        MsgApp, MsgAppResp, MsgHeartbeat, MsgHeartbeatResp, MsgReadIndexResp, MsgVote,
    };
    use prost::Message as _;

    use super::*;

    /// Member 2 of cluster 7 greets member 3.
    const GREETING: &[u8] = &[0x0a, 6, 8, 7, 16, 2, 24, 3];

    fn envelope(messages: Vec<Message>) -> v1::Envelope {
        let messages = messages.into_iter().map(|one| PeerMessage { message: Some(one) }).collect();
        v1::Envelope { cluster_id: 7, from: 2, to: 3, messages, peer_urls: Vec::new() }
    }

    fn raft(kind: MessageType) -> raftpb::Message {
        raftpb::Message { r#type: kind.into(), from: 2, to: 3, term: 5, ..<_>::default() }
    }

    fn suspicion() -> raftpb::Message {
        let response = raft(MsgHeartbeatResp);
        raftpb::Message { reject: true, reject_hint: 1, log_term: 4, index: 9, ..response }
    }

    /// Messages with a hint, and the bytes of that hint in version 2.
    fn hinted() -> [(raftpb::Message, [u8; 2]); 9] {
        [
            (raftpb::Message { priority: -2, ..raft(MsgApp) }, [8, 3]),
            (raftpb::Message { priority: i64::MIN, ..raft(MsgHeartbeatResp) }, [16, 1]),
            (raftpb::Message { reject_hint: 6, ..raft(MsgHeartbeat) }, [24, 6]),
            (raftpb::Message { reject_hint: 6, ..raft(MsgHeartbeatResp) }, [32, 6]),
            (raftpb::Message { context: "u".into(), ..raft(MsgAppResp) }, [40, 1]),
            (raftpb::Message { reject_hint: 6, ..raft(MsgApp) }, [48, 6]),
            (raftpb::Message { log_term: 6, ..raft(MsgReadIndexResp) }, [56, 6]),
            (raftpb::Message { reject_hint: 6, ..raft(MsgReadIndexResp) }, [64, 6]),
            (raftpb::Message { commit_term: 6, ..raft(MsgHeartbeat) }, [72, 6]),
        ]
    }

    fn stream(frames: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend((frame.len() as u32).to_be_bytes());
            bytes.extend(*frame);
        }
        bytes
    }

    #[test]
    fn hints_and_suspicions_are_typed() {
        for (message, hint) in hinted() {
            let plain = raft(message.r#type());
            let item = encode_raft(message.into());
            assert_eq!(item.kind, Some(Kind::Raft(plain.into())));
            assert_eq!(item.hints.unwrap().encode_to_vec(), hint);
        }
        let bytes = encode_raft(suspicion().into()).encode_to_vec();
        assert_eq!(bytes, [0x42, 8, 8, 5, 16, 4, 24, 9, 32, 1, 0x7a, 0]);
    }

    #[tokio::test]
    async fn all_messages_round_trip_in_both_versions() {
        let mut messages = vec![
            Message::Ask(<_>::default()),
            Message::Answer(<_>::default()),
            Message::ChangeRequest(<_>::default()),
            Message::ChangeRefusal(<_>::default()),
            Message::Report(<_>::default()),
            Message::Correction(<_>::default()),
        ];
        let others = [
            suspicion(),
            raftpb::Message { reject_hint: 0, priority: 3, ..suspicion() },
            raftpb::Message { priority: 3, ..raft(MsgVote) },
            raftpb::Message { reject: true, reject_hint: 6, ..raft(MsgAppResp) },
            raftpb::Message { context: "u".into(), ..raft(MsgHeartbeatResp) },
        ];
        for message in hinted().into_iter().map(|(message, _)| message).chain(others) {
            messages.push(Message::Raft(message.into()));
        }
        let first = v1::Envelope { peer_urls: vec!["http://a:1".into()], ..envelope(Vec::new()) };
        let second = envelope(messages);
        for version in [Version::V1, Version::V2] {
            let mut bytes = Vec::new();
            let mut writer = FrameWriter::new(&mut bytes);
            version.send_greeting(&mut writer, first.clone()).await.unwrap();
            let size = version.send_messages(&mut writer, second.clone()).await.unwrap();
            let mut reader = EnvelopeReader::new(&bytes[..], version);
            assert_eq!(reader.next(1_000).await.unwrap(), first);
            assert_eq!(reader.next(1_000).await.unwrap(), second);
            assert_eq!(reader.last_bytes(), size);
            let released = stream(&[&first.encode_to_vec(), &second.encode_to_vec()]);
            assert_eq!(bytes == released, version == Version::V1);
        }
    }

    #[tokio::test]
    async fn unknown_kinds_and_later_greetings_are_skipped() {
        let unknown_field = [0x72, 2, 8, 1];
        let unknown_item = [0x12, 2, 0x72, 0];
        let other_sender = [0x0a, 2, 16, 9];
        let report = [0x12, 2, 0x32, 0];
        let second = [unknown_field, unknown_item, other_sender, report].concat();
        let bytes = stream(&[GREETING, &second]);
        let mut reader = EnvelopeReader::new(&bytes[..], Version::V2);
        assert_eq!(reader.next(100).await, Ok(envelope(Vec::new())));
        assert_eq!(reader.next(100).await, Ok(envelope(vec![Message::Report(<_>::default())])));
    }

    #[tokio::test]
    async fn stream_without_greeting_or_with_too_many_entries_ends() {
        for (count, expected) in [
            (1, "the stream does not begin with a greeting"),
            (1 << 18, "a frame has more than 262144 fields"),
        ] {
            let append = raftpb::Message { entries: vec![<_>::default(); count], ..raft(MsgApp) };
            let sent = Envelope { greeting: None, items: vec![encode_raft(append.into())] };
            let bytes = stream(&[&sent.encode_to_vec()]);
            let mut reader = EnvelopeReader::new(&bytes[..], Version::V2);
            assert_eq!(reader.next(usize::MAX).await.unwrap_err(), expected);
        }
    }

    #[tokio::test]
    async fn removal_arrives_whatever_its_text_is() {
        for version in [Version::V1, Version::V2] {
            let refused = Refused { text: "other words".into(), ..Reason::Removed.into() };
            let mut bytes = Vec::new();
            version.send_refusal(&mut FrameWriter::new(&mut bytes), refused).await.unwrap();
            assert_eq!(version.read_refusal(&bytes[..]).await.unwrap().reason(), Reason::Removed);
        }
    }

    #[tokio::test]
    async fn unknown_reply_is_skipped_and_unknown_reason_is_no_removal() {
        let reply = Reply { refused: Some(Refused { reason: 99, text: REMOVED.into() }) };
        let bytes = stream(&[&[0x72, 0], &reply.encode_to_vec()]);
        let refused = Version::V2.read_refusal(&bytes[..]).await.unwrap();
        assert_eq!((refused.reason(), refused.text.as_str()), (Reason::Unknown, REMOVED));
    }
}
