//! Frames on an [upgraded](super::upgrades) connection between two members.
//!
//! ```text
//!   length(4) protobuf   length(4) protobuf   0 0 0 0   ...        lengths are big endian
//! ```
//!
//! The member that has connected sends envelopes, which are batches of messages. The other one
//! sends a refusal when it ends the stream. Both send an empty frame (a *beat*) each second, which
//! shows that the connection is alive. [`protocol`](super::protocol) has the messages.
//!
//! Invariants
//! - The reader's buffer grows with the bytes that have arrived, and not with the length that is
//!   announced.
//! - A decoded message shares no memory with the reader, so a small entry keeps no large buffer.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::message_budget::Reservation;
use crate::tls::explain;

const LENGTH_BYTES: usize = 4;
/// Room for one read: a record of TLS.
const READ_BYTES: usize = 16 << 10;
/// A buffer that has held more than this is freed.
const KEPT_BYTES_MAX: usize = 256 << 10;
/// Most protobuf fields in a frame, counted down to raft's entries. The limit bounds memory: once
/// decoded, an empty field takes a hundred times its encoded size.
const FIELDS_MAX: usize = 1 << 18;
/// The levels of an envelope that have repeated fields: itself, a message, and raft's message.
const LEVELS: u32 = 3;
pub(super) const BEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Intervals without a byte after which a connection is given up. TCP's fifth retransmission comes
/// after 6.4 s, and may still bring a write in time.
const SILENT_BEATS_MAX: u32 = 7;

/// Returns the timer for beats. A pause of this process counts as a single interval, because the
/// process could not read during the pause.
fn beats() -> Interval {
    let mut beats = interval(BEAT_INTERVAL);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    beats
}

/// Reads frames. Only the fuzzer uses it from outside.
#[doc(hidden)]
pub struct FrameReader<R> {
    input: R,
    buffer: BytesMut,
    beats: Interval,
    silent_beats: u32,
    /// The size of the last message.
    pub(super) last_bytes: usize,
    /// The room for the current frame, on a connection that a peer has opened.
    pub(super) reservation: Option<Reservation>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub fn new(input: R) -> Self {
        Self {
            input,
            buffer: BytesMut::new(),
            beats: beats(),
            silent_beats: 0,
            last_bytes: 0,
            reservation: None,
        }
    }

    /// Returns the next frame that is not empty, or why the stream has ended.
    pub async fn next<M: Message + Default>(&mut self, bytes_max: usize) -> Result<M, String> {
        loop {
            self.reserve(0)?;
            self.fill(LENGTH_BYTES).await?;
            let length = self.buffer.get_u32() as usize;
            if length > bytes_max {
                return Err(format!("a frame of {length} bytes exceeds the limit of {bytes_max}"));
            }
            if length > 0 {
                self.reserve(length)?;
                self.fill(length).await?;
                self.last_bytes = length;
                return self.decode(length);
            }
        }
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), String> {
        self.reservation.as_mut().map_or(Ok(()), |reservation| reservation.resize(bytes))
    }

    fn decode<M: Message + Default>(&mut self, length: usize) -> Result<M, String> {
        let frame = &self.buffer[..length];
        // Each field takes at least one byte, so a shorter frame cannot have too many.
        if length > FIELDS_MAX && count_fields(frame, LEVELS) > FIELDS_MAX {
            return Err(format!("a frame has more than {FIELDS_MAX} fields"));
        }
        let message = M::decode(frame).map_err(|error| error.to_string());
        self.buffer.advance(length);
        if length > KEPT_BYTES_MAX {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        message
    }

    async fn fill(&mut self, bytes: usize) -> Result<(), String> {
        poll_fn(|cx| {
            while self.buffer.len() < bytes {
                self.buffer.reserve(READ_BYTES);
                match pin!(self.input.read_buf(&mut self.buffer)).poll(cx) {
                    Poll::Ready(Ok(0)) => return Poll::Ready(Err("EOF".to_owned())),
                    Poll::Ready(Ok(_)) => self.silent_beats = 0,
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(explain(&error))),
                    Poll::Pending if self.silent_beats > SILENT_BEATS_MAX => {
                        let silence = SILENT_BEATS_MAX * BEAT_INTERVAL;
                        return Poll::Ready(Err(format!("nothing has arrived for {silence:?}")));
                    }
                    Poll::Pending => {
                        ready!(self.beats.poll_tick(cx));
                        self.silent_beats += 1;
                    }
                }
            }
            Poll::Ready(Ok(()))
        })
        .await
    }
}

/// Counts the fields of a protobuf message, down to a depth of `levels`. Stops at the first
/// malformed field, or above `FIELDS_MAX`.
fn count_fields(mut bytes: &[u8], levels: u32) -> usize {
    let mut count = 0;
    while levels > 0
        && count <= FIELDS_MAX
        && let Ok((tag, kind)) = decode_key(&mut bytes)
    {
        let start = bytes;
        if skip_field(kind, tag, &mut bytes, DecodeContext::default()).is_err() {
            break;
        }
        let mut field = &start[..start.len() - bytes.len()];
        let is_nested = kind == WireType::LengthDelimited && decode_varint(&mut field).is_ok();
        count += 1 + if is_nested { count_fields(field, levels - 1) } else { 0 };
    }
    count
}

/// Writes frames.
pub(super) struct FrameWriter<W> {
    output: W,
    unsent: BytesMut,
    beats: Interval,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(super) fn new(output: W) -> Self {
        Self { output, unsent: BytesMut::new(), beats: beats() }
    }

    /// Sends a frame, and returns the size of its message. If this is cancelled, the next call
    /// sends the rest.
    pub(super) async fn send(&mut self, message: &impl Message) -> Result<usize, String> {
        let length = message.encoded_len();
        self.unsent.reserve(LENGTH_BYTES + length);
        self.unsent.put_u32(u32::try_from(length).map_err(|error| error.to_string())?);
        message.encode_raw(&mut self.unsent);
        self.output.write_all_buf(&mut self.unsent).await.map_err(|error| explain(&error))?;
        if length > KEPT_BYTES_MAX {
            self.unsent = BytesMut::new();
        }
        self.output.flush().await.map(|()| length).map_err(|error| explain(&error))
    }

    /// Sends empty frames until `work` is done.
    pub(super) async fn beat_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let beating = async {
            loop {
                self.beats.tick().await;
                // The reader notices a broken connection, and may still get the reason.
                if self.send(&()).await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = beating => never,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::peer::{Envelope, PeerMessage, peer_message};
    use quorate_proto::raftpb;
    use tokio::io::duplex;

    use super::*;

    fn append(entries: usize, bytes: usize) -> Envelope {
        let entry = raftpb::Entry { data: vec![8; bytes].into(), ..<_>::default() };
        let raft = raftpb::Message { entries: vec![entry; entries], ..<_>::default() };
        let message = Some(peer_message::Message::Raft(raft.into()));
        Envelope { messages: vec![PeerMessage { message }], ..<_>::default() }
    }

    async fn read_back(sent: &Envelope, bytes_max: usize) -> Result<bool, String> {
        let mut bytes = Vec::new();
        FrameWriter::new(&mut bytes).send(sent).await?;
        Ok(FrameReader::new(&bytes[..]).next::<Envelope>(bytes_max).await? == *sent)
    }

    #[tokio::test]
    async fn size_and_number_of_fields_are_bounded() {
        // The value looks like many fields.
        assert_eq!(read_back(&append(1, 4 * FIELDS_MAX), usize::MAX).await, Ok(true));
        let too_many = read_back(&append(FIELDS_MAX, 0), usize::MAX).await;
        assert_eq!(too_many.unwrap_err(), "a frame has more than 262144 fields");
        let too_long = read_back(&append(1, 100), 100).await;
        assert_eq!(too_long.unwrap_err(), "a frame of 108 bytes exceeds the limit of 100");
    }

    #[tokio::test]
    async fn announced_length_takes_no_memory() {
        let mut reader = FrameReader::new(&[0x10, 0, 0, 0, 1][..]);
        assert_eq!(reader.next::<Envelope>(usize::MAX).await.unwrap_err(), "EOF");
        assert!(reader.buffer.capacity() <= 2 * READ_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_lasts_and_silent_one_ends() {
        let (near, far) = duplex(3);
        let mut writer = FrameWriter::new(near);
        let mut reader = FrameReader::new(far);
        let sending = async {
            writer.beat_during(tokio::time::sleep(100 * BEAT_INTERVAL)).await;
            writer.send(&append(2, 9)).await.unwrap();
        };
        assert_eq!(tokio::join!(sending, reader.next(100)).1, Ok(append(2, 9)));
        assert_eq!(reader.next::<Envelope>(100).await.unwrap_err(), "nothing has arrived for 7s");
    }
}
