//! How etcd's members write raft messages on a stream. There are two streams in each direction.
//!
//! ```text
//! messages  | length | raftpb.Message |                      any message
//! appends   | 0 |                                            a heartbeat of the link
//!           | 1 | count | length | raftpb.Entry | .. | commit |     a short append
//!           | 2 | length | raftpb.Message |                         a full append
//! ```
//!
//! Numbers have 8 bytes, big endian, except the first byte of a record of the appends' stream,
//! which is its kind. A short append leaves out what both sides know: it has the term of the
//! previous append, and its entries follow directly after that append's last entry. This member
//! reads short appends but writes only full ones. etcd accepts a full append at any point, so the
//! writer needs no state.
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
    /// The term of the previous append, and the index of its last entry. A short append continues
    /// from there.
    previous_term: u64,
    previous_index: u64,
}

impl FrameReader {
    pub(super) fn new(kind: StreamKind, from: MemberId, to: MemberId) -> Self {
        Self { kind, from, to, unread: BytesMut::new(), previous_term: 0, previous_index: 0 }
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
                (StreamKind::Messages, _) => self.read_message(0)?,
                (StreamKind::Appends, Some(0)) => {
                    self.unread.advance(1);
                    continue;
                }
                (StreamKind::Appends, Some(1)) => self.read_short_append()?,
                (StreamKind::Appends, Some(2)) => self.read_message(1)?,
                (StreamKind::Appends, Some(_)) => return Err("a record has an unknown kind"),
            };
            let Some(message) = found else { return Ok(None) };
            if self.kind == StreamKind::Appends {
                self.previous_term = message.term;
                self.previous_index =
                    message.entries.last().map_or(message.index, |last| last.index);
            }
            // A message without a sender says that the link is alive.
            if message.from != 0 {
                return Ok(Some(message));
            }
        }
    }

    /// Reads a length and a message, which begin at `offset` in the unread bytes.
    fn read_message(&mut self, offset: usize) -> Result<Option<raftpb::Message>, &'static str> {
        let mut parts = Parts { bytes: &self.unread, offset };
        let Some(length) = parts.part()? else { return Ok(None) };
        let record = self.unread.split_to(offset + NUMBER_BYTES + length).freeze();
        let message = record.slice(offset + NUMBER_BYTES..);
        raftpb::Message::decode(message).map(Some).map_err(|_| "a message does not decode")
    }

    /// Reads a short append, and fills in the fields that it leaves out.
    fn read_short_append(&mut self) -> Result<Option<raftpb::Message>, &'static str> {
        let mut parts = Parts { bytes: &self.unread, offset: 1 };
        let Some(count) = parts.number() else { return Ok(None) };
        let mut entry_ranges = Vec::new();
        for _ in 0..count {
            let Some(length) = parts.part()? else { return Ok(None) };
            entry_ranges.push(parts.offset - length..parts.offset);
        }
        let Some(commit) = parts.number() else { return Ok(None) };
        let end = parts.offset;
        let record = self.unread.split_to(end).freeze();
        let entries =
            entry_ranges.into_iter().map(|range| raftpb::Entry::decode(record.slice(range)));
        Ok(Some(raftpb::Message {
            r#type: MessageType::MsgApp.into(),
            from: self.from.get(),
            to: self.to.get(),
            term: self.previous_term,
            log_term: self.previous_term,
            index: self.previous_index,
            entries: entries.collect::<Result<_, _>>().map_err(|_| "an entry does not decode")?,
            commit,
            ..raftpb::Message::default()
        }))
    }
}

/// Steps over the parts of a record that may be incomplete.
struct Parts<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl Parts<'_> {
    fn number(&mut self) -> Option<u64> {
        let number = self.bytes.get(self.offset..)?.first_chunk::<NUMBER_BYTES>()?;
        self.offset += NUMBER_BYTES;
        Some(u64::from_be_bytes(*number))
    }

    /// Steps over a length and the bytes that it announces. Returns the length, or `None` if those
    /// bytes have not all arrived.
    fn part(&mut self) -> Result<Option<usize>, &'static str> {
        let Some(length) = self.number() else { return Ok(None) };
        let end = usize::try_from(length).ok().and_then(|length| self.offset.checked_add(length));
        let Some(end) = end.filter(|end| *end <= PEER_MESSAGE_BYTES_MAX) else {
            return Err("a message is too large");
        };
        if self.bytes.len() < end {
            return Ok(None);
        }
        self.offset = end;
        Ok(Some(length as usize))
    }
}

/// Sorts each run of consecutive appends by term and log index. An etcd 3.7 leader can send a batch
/// of appends in reverse order. Unsorted, all but the last one to arrive would leave a gap in the
/// follower's log, and the follower would reject them.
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
