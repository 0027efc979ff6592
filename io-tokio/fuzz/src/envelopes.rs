//! Any bytes on a stream of frames between members, in reads of any size.

use prost::Message as _;
use quorate_io_tokio::transport::peers::FrameReader;
use quorate_proto::peer::{Envelope, PeerMessage, peer_message};
use quorate_proto::raftpb;
use tokio::io::{AsyncWriteExt as _, duplex};

use crate::records::{self, Record};

/// A record is a frame's content, or bytes without a length. One of the third kind is repeated
/// until its frame is so large that the reader counts its fields.
const FRAME: u8 = 0;
const RAW: u8 = 1;
const LARGE: u8 = 255;
/// Too few bytes to have too many fields.
const FRAME_BYTES_MAX: usize = 300 << 10;

/// Runs one input.
///
/// # Panics
/// If the reader returns other envelopes than the whole stream contains up to its first fault.
pub fn run(input: &[u8]) {
    let mut stream = Vec::new();
    for Record { kind, mut body } in records::read(input) {
        if kind == LARGE && stream.is_empty() {
            body = body.repeat(FRAME_BYTES_MAX / body.len().max(1));
        }
        if kind != RAW {
            stream.extend((body.len() as u32).to_be_bytes());
        }
        stream.extend(body);
    }
    let (mut near, far) = duplex(1 + input.len() % 64 + stream.len() / 100);
    let expected = parse(&stream);
    let mut found = Vec::<Envelope>::new();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        tokio::spawn(async move { near.write_all(&stream).await });
        let mut reader = FrameReader::new(far);
        while let Ok(envelope) = reader.next(FRAME_BYTES_MAX).await {
            found.push(envelope);
        }
    });
    assert!(found == expected, "{} envelopes are read of {}", found.len(), expected.len());
}

fn parse(mut stream: &[u8]) -> Vec<Envelope> {
    let frames = std::iter::from_fn(|| {
        let (length, rest) = stream.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        stream = rest;
        (frame.len() <= FRAME_BYTES_MAX).then_some(frame)
    });
    frames.filter(|frame| !frame.is_empty()).map_while(|it| Envelope::decode(it).ok()).collect()
}

pub(crate) fn seeds() -> Vec<Vec<Record>> {
    let entry = raftpb::Entry { index: 7, data: "value".into(), ..raftpb::Entry::default() };
    let append = raftpb::Message { entries: vec![entry; 2], ..raftpb::Message::default() };
    let messages = vec![PeerMessage { message: Some(peer_message::Message::Raft(append.into())) }];
    let envelope = Envelope { from: 2, to: 1, messages, ..Envelope::default() }.encode_to_vec();
    let record = |kind| Record::new(kind, envelope.clone());
    [FRAME, RAW, LARGE].map(|it| vec![record(it), Record::new(FRAME, ""), record(FRAME)]).into()
}
