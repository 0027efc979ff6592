//! How etcd's members write raft messages on a stream. There are two streams in each direction.
//!
//! ```text
//! messages  | length | raftpb.Message |                      any message
//! appends   | 0 |                                            nothing to send: the link is alive
//!           | 1 | count | length | raftpb.Entry | .. | commit |     goes on after the last append
//!           | 2 | length | raftpb.Message |                         an append
//! ```
//!
//! Numbers have 8 bytes, big endian, except the first byte of the appends' records. A record of
//! kind 1 leaves out what both sides know: it has the term of the last append, and begins behind
//! its last entry. We read it and never write it.
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/msgappv2_codec.go`, `message.go`

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_proto::raftpb::{self, MessageType};

use crate::transport::capacity::PEER_MESSAGE_BYTES_MAX;

/// Bytes of a number.
const NUMBER_BYTES: usize = 8;

/// The two streams that a member asks of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StreamKind {
    /// Appends only.
    Appends,
    /// Everything else, and appends while the other stream is missing.
    Messages,
}

impl StreamKind {
    pub(super) const ALL: [Self; 2] = [Self::Appends, Self::Messages];

    /// The path at which the stream is asked for; the asking member's ID follows.
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::Appends => "/raft/stream/msgapp/",
            Self::Messages => "/raft/stream/message/",
        }
    }

    /// etcd's name, in log lines.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Appends => "stream MsgApp v2",
            Self::Messages => "stream Message",
        }
    }

    /// Returns the frame that says that the link is alive.
    pub(super) fn heartbeat(self) -> Bytes {
        let kind = MessageType::MsgHeartbeat.into();
        match self {
            Self::Appends => Bytes::from_static(&[0]),
            Self::Messages => {
                self.encode(&raftpb::Message { r#type: kind, ..raftpb::Message::default() })
            }
        }
    }

    /// Encodes a message as one frame.
    pub(super) fn encode(self, message: &raftpb::Message) -> Bytes {
        let length = message.encoded_len();
        let mut frame = Vec::with_capacity(1 + NUMBER_BYTES + length);
        if self == Self::Appends {
            frame.push(2);
        }
        frame.put_u64(length as u64);
        message.encode_raw(&mut frame);
        frame.into()
    }
}

/// Reads the messages of one stream from its bytes.
#[derive(Debug)]
pub(super) struct FrameReader {
    kind: StreamKind,
    from: MemberId,
    to: MemberId,
    unread: BytesMut,
    /// Term and last index of the last append.
    term: u64,
    index: u64,
}

impl FrameReader {
    pub(super) fn new(kind: StreamKind, from: MemberId, to: MemberId) -> Self {
        Self { kind, from, to, unread: BytesMut::new(), term: 0, index: 0 }
    }

    /// Takes the next bytes of the stream.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
    }

    /// The size of the unfinished message so far.
    pub(super) fn unread_bytes(&self) -> usize {
        self.unread.len()
    }

    /// Returns the next complete message. The error is the reason why the stream is unreadable.
    pub(super) fn next(&mut self) -> Result<Option<raftpb::Message>, &'static str> {
        loop {
            let found = match (self.kind, self.unread.first()) {
                (_, None) => return Ok(None),
                (StreamKind::Messages, _) => self.message(0)?,
                (StreamKind::Appends, Some(0)) => {
                    self.unread.advance(1);
                    continue;
                }
                (StreamKind::Appends, Some(1)) => self.following()?,
                (StreamKind::Appends, Some(2)) => self.message(1)?,
                (StreamKind::Appends, Some(_)) => return Err("a record has an unknown kind"),
            };
            let Some(message) = found else { return Ok(None) };
            if self.kind == StreamKind::Appends {
                self.term = message.term;
                self.index = message.entries.last().map_or(message.index, |last| last.index);
            }
            // A message without a sender says that the link is alive.
            if message.from != 0 {
                return Ok(Some(message));
            }
        }
    }

    /// Reads a whole message `at` so many bytes from here.
    fn message(&mut self, at: usize) -> Result<Option<raftpb::Message>, &'static str> {
        let mut parts = Parts { bytes: &self.unread, at };
        let Some(length) = parts.part()? else { return Ok(None) };
        let record = self.unread.split_to(at + NUMBER_BYTES + length).freeze();
        let message = record.slice(at + NUMBER_BYTES..);
        raftpb::Message::decode(message).map(Some).map_err(|_| "a message does not decode")
    }

    /// Reads an append that leaves out what the last one said.
    fn following(&mut self) -> Result<Option<raftpb::Message>, &'static str> {
        let mut parts = Parts { bytes: &self.unread, at: 1 };
        let Some(count) = parts.number() else { return Ok(None) };
        let mut ends = Vec::new();
        for _ in 0..count {
            let Some(length) = parts.part()? else { return Ok(None) };
            ends.push((parts.at - length, parts.at));
        }
        let Some(commit) = parts.number() else { return Ok(None) };
        let end = parts.at;
        let record = self.unread.split_to(end).freeze();
        let entries =
            ends.into_iter().map(|(from, to)| raftpb::Entry::decode(record.slice(from..to)));
        Ok(Some(raftpb::Message {
            r#type: MessageType::MsgApp.into(),
            from: self.from.get(),
            to: self.to.get(),
            term: self.term,
            log_term: self.term,
            index: self.index,
            entries: entries.collect::<Result<_, _>>().map_err(|_| "an entry does not decode")?,
            commit,
            ..raftpb::Message::default()
        }))
    }
}

/// Steps over the parts of a record that may be incomplete.
struct Parts<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Parts<'_> {
    fn number(&mut self) -> Option<u64> {
        let number = self.bytes.get(self.at..)?.first_chunk::<NUMBER_BYTES>()?;
        self.at += NUMBER_BYTES;
        Some(u64::from_be_bytes(*number))
    }

    /// Steps over a length and so many bytes; returns the length.
    fn part(&mut self) -> Result<Option<usize>, &'static str> {
        let Some(length) = self.number() else { return Ok(None) };
        let end = usize::try_from(length).ok().and_then(|length| self.at.checked_add(length));
        let Some(end) = end.filter(|end| *end <= PEER_MESSAGE_BYTES_MAX) else {
            return Err("a message is too large");
        };
        if self.bytes.len() < end {
            return Ok(None);
        }
        self.at = end;
        Ok(Some(length as usize))
    }
}

/// Sorts appends that arrived together by their place in the log. etcd 3.7 writes a batch in
/// reverse; a follower would refuse all but the last of it.
pub(super) fn order(messages: &mut [raftpb::Message]) {
    let is_append = |message: &raftpb::Message| message.r#type() == MessageType::MsgApp;
    for appends in messages.chunk_by_mut(|a, b| is_append(a) && is_append(b)) {
        appends.sort_by_key(|append| (append.term, append.index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: MemberId = MemberId(0x7ea1_3363_cf85_2696);
    const OWN: MemberId = MemberId(0xb4cb_d3c3_62ea_a630);

    fn append(index: u64, count: u64) -> raftpb::Message {
        let entry = |index| raftpb::Entry { term: 2, index, data: vec![7; 9].into(), r#type: 0 };
        raftpb::Message {
            r#type: MessageType::MsgApp.into(),
            from: LEADER.get(),
            to: OWN.get(),
            term: 2,
            log_term: 2,
            index,
            entries: (index + 1..=index + count).map(entry).collect(),
            commit: 8,
            ..raftpb::Message::default()
        }
    }

    /// Reads the stream in pieces of each size.
    fn read(kind: StreamKind, bytes: &[u8]) -> Result<Vec<raftpb::Message>, &'static str> {
        let mut results = (1..=bytes.len()).map(|size| {
            let mut reader = FrameReader::new(kind, LEADER, OWN);
            let mut all = Vec::new();
            for piece in bytes.chunks(size) {
                reader.push(piece);
                while let Some(message) = reader.next()? {
                    all.push(message);
                }
            }
            Ok(all)
        });
        let first = results.next().expect("there are bytes");
        assert!(results.all(|other| other == first), "it depends on how the stream is cut");
        first
    }

    #[test]
    fn frames_round_trip() {
        for kind in StreamKind::ALL {
            let messages = [append(3, 2), append(5, 0)];
            let frames = [kind.encode(&messages[0]), kind.heartbeat(), kind.encode(&messages[1])];
            assert_eq!(read(kind, &frames.concat()), Ok(messages.to_vec()));
        }
    }

    /// Bytes as an etcd 3.7.1 leader writes them: an append, one that follows it, and a commit.
    #[test]
    fn short_appends_follow_the_last_one() {
        let mut bytes = StreamKind::Appends.encode(&append(3, 1)).to_vec();
        for entries in [vec![append(4, 1).entries.remove(0)], vec![]] {
            bytes.put_u8(1);
            bytes.put_u64(entries.len() as u64);
            for entry in entries {
                bytes.put_u64(entry.encoded_len() as u64);
                entry.encode_raw(&mut bytes);
            }
            bytes.put_u64(8);
        }
        let expected = vec![append(3, 1), append(4, 1), append(5, 0)];
        assert_eq!(read(StreamKind::Appends, &bytes), Ok(expected));
    }

    #[test]
    fn unreadable_streams_are_given_up() {
        let endless = [&[1][..], &[255; 16]].concat();
        for bytes in [&[3][..], &endless, &[2, 0, 0, 0, 0, 0, 0, 0, 1, 255]] {
            assert!(read(StreamKind::Appends, bytes).is_err(), "{bytes:?}");
        }
        assert!(read(StreamKind::Messages, &[255; 8]).is_err());
    }

    #[test]
    fn a_reversed_batch_is_put_in_order() {
        let mut batch = vec![append(9, 0), append(7, 2), append(5, 2)];
        order(&mut batch);
        assert_eq!(batch, [append(5, 2), append(7, 2), append(9, 0)]);
    }
}
