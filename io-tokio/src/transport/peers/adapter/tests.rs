use MessageType::{MsgApp, MsgAppResp, MsgHeartbeat, MsgHeartbeatResp, MsgReadIndexResp, MsgVote};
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
fn hinted() -> [(raftpb::Message, [u8; 2]); 11] {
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
        (raftpb::Message { request_snapshot: 6, ..raft(MsgApp) }, [80, 6]),
        (raftpb::Message { request_snapshot: 6, ..raft(MsgHeartbeat) }, [80, 6]),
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

#[test]
fn expiries_of_proposals_are_typed() {
    let entry = |index| raftpb::Entry { index, ..<_>::default() };
    let proposals = |indexes: [u64; 2]| {
        let entries = indexes.map(entry).into();
        Box::new(raftpb::Message { entries, ..raft(MessageType::MsgProp) })
    };
    let Item { kind, hints } = encode_raft(proposals([0, 6]));
    assert_eq!(kind, Some(Kind::Raft(proposals([0, 0]))));
    assert_eq!(with_hints(proposals([0, 0]), hints.unwrap()), Message::Raft(proposals([0, 6])));
}

#[test]
fn proposals_and_their_return_keep_their_timestamp_and_indexes() {
    for reject in [false, true] {
        let entries = vec![raftpb::Entry { index: u64::MAX, ..<_>::default() }];
        let message =
            raftpb::Message { entries, reject, request_snapshot: 9, ..raft(MessageType::MsgProp) };
        let Item { kind, hints } = encode_raft(message.clone().into());
        let (Some(Kind::Raft(sent)), Some(hints)) = (kind, hints) else { panic!("no hints") };
        assert_eq!((hints.leader_clock, hints.expiries.is_empty()), (9, reject));
        assert_eq!(with_hints(sent, hints), Message::Raft(message.into()));
    }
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
