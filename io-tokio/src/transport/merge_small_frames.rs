//! Merges small DATA frames before the HTTP/2 library sees them.
//!
//! The library (h2) keeps every unread frame in a slot of its own. It therefore closes a connection
//! with a few thousand unread frames of less than 256 bytes: `too_many_data_frames`. Honest clients
//! send that many in one burst: etcd's Go client renews 10,000 leases in 10,000 messages of 16
//! bytes on one stream. hyper does not expose h2's setting for this limit, and the slots would cost
//! memory anyway. How messages are cut into frames has no meaning, so frames of one stream that are
//! read together become one:
//!
//! ```text
//! read      | DATA 1: a | DATA 1: b | DATA 3: x | DATA 1: c | HEADERS 5 | DATA 1: d |
//! passed on | DATA 1: a b c | DATA 3: x | HEADERS 5 | DATA 1: d |
//! ```
//!
//! The library's limit stays: frames that cannot be merged, such as empty ones, still count.
//!
//! Invariants
//! - Each stream gets its bytes in order, and flow control counts as many as were sent.
//! - Only DATA frames are reordered, and only with those of other streams.
//! - Frames with padding, and frames that end a stream, pass unchanged.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::ping_limit::{DATA, FRAME_BYTES_MAX, FRAME_HEAD_BYTES, FrameHeaders};

/// Frames of at least this size are not merged: the library does not count them.
const SMALL_BYTES: usize = 256;
/// The list of frames keeps this capacity between two reads.
const FRAMES_KEPT: usize = 16;

/// A connection whose small DATA frames are merged as they are read.
#[derive(Debug)]
pub(super) struct MergingIo<T> {
    io: T,
    merger: Merger,
}

impl<T> MergingIo<T> {
    /// Wraps a connection whose frames begin after a preface of `preface_bytes`.
    pub(super) const fn new(io: T, preface_bytes: usize) -> Self {
        Self {
            io,
            merger: Merger { frame_headers: FrameHeaders::after(preface_bytes), run: Vec::new() },
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for MergingIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        let kept = self.merger.merge(&mut buffer.filled_mut()[before..]);
        buffer.set_filled(before + kept);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for MergingIo<T> {
    super::pass_writes!(io);
}

/// Merges frames in the bytes read.
#[derive(Debug)]
struct Merger {
    frame_headers: FrameHeaders,
    /// Consecutive small DATA frames; empty between two reads.
    run: Vec<SmallFrame>,
}

/// A complete small DATA frame in the bytes read.
#[derive(Clone, Copy, Debug)]
struct SmallFrame {
    stream: [u8; 4],
    start: usize,
    end: usize,
}

impl SmallFrame {
    const fn payload(self) -> Range<usize> {
        self.start + FRAME_HEAD_BYTES..self.end
    }
}

impl Merger {
    /// Merges frames in place; returns how many bytes remain.
    fn merge(&mut self, bytes: &mut [u8]) -> usize {
        // Offsets in `bytes`: the input is parsed up to `seen`, and moved or merged up to `done`.
        // The output ends at `kept`.
        let mut seen = 0;
        let mut done = 0;
        let mut kept = 0;
        loop {
            let mut rest = &bytes[seen..];
            let head = self.frame_headers.next(&mut rest);
            seen = bytes.len() - rest.len();
            let small = head.and_then(|head| self.small(head, seen, bytes.len()));
            if let Some(small) = small {
                self.run.push(small);
                continue;
            }
            if let [first, .., last] = self.run[..] {
                let merged = self.join(bytes);
                if kept < done {
                    bytes.copy_within(done..first.start, kept);
                }
                kept += first.start - done;
                bytes[kept..][..merged.len()].copy_from_slice(&merged);
                kept += merged.len();
                done = last.end;
            }
            self.run.clear();
            if head.is_none() {
                break;
            }
        }
        self.run.shrink_to(FRAMES_KEPT);
        if kept < done {
            bytes.copy_within(done.., kept);
        }
        kept + bytes.len() - done
    }

    /// The frame whose header ends at `seen`, if it is small, complete and may be merged.
    fn small(&self, head: [u8; FRAME_HEAD_BYTES], seen: usize, read: usize) -> Option<SmallFrame> {
        let [_, _, _, kind, flags, stream @ ..] = head;
        let length = self.frame_headers.ahead();
        let is_small = kind == DATA && flags == 0 && (1..SMALL_BYTES).contains(&length);
        let start = seen.checked_sub(FRAME_HEAD_BYTES).filter(|_| is_small)?;
        (seen + length <= read).then_some(SmallFrame { stream, start, end: seen + length })
    }

    /// Merges the collected frames into one for each stream, or a few if they are many.
    fn join(&mut self, bytes: &[u8]) -> Vec<u8> {
        // The sort is stable: each stream's frames keep their order.
        self.run.sort_by_key(|small| small.stream);
        let mut merged = Vec::with_capacity(bytes.len());
        for frames in self.run.chunk_by(|one, other| one.stream == other.stream) {
            // This number of small frames always fits into the largest frame.
            for frames in frames.chunks(FRAME_BYTES_MAX / SMALL_BYTES) {
                let length: usize = frames.iter().map(|small| small.payload().len()).sum();
                let length = u32::try_from(length).unwrap_or_default().to_be_bytes();
                merged.extend_from_slice(&length[1..]);
                merged.extend_from_slice(&[DATA, 0]);
                merged.extend_from_slice(&frames[0].stream);
                frames.iter().for_each(|small| merged.extend_from_slice(&bytes[small.payload()]));
            }
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::super::ping_limit::HEADERS;
    use super::*;

    const END_STREAM: u8 = 1;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    fn data(stream: u8, payload: &[u8]) -> Vec<u8> {
        frame(DATA, 0, stream, payload)
    }

    /// Merges bytes that are read in pieces of this size.
    fn merged(bytes: &[u8], size: usize) -> Vec<u8> {
        let mut merger = MergingIo::new((), 0).merger;
        let piece = |piece: &[u8]| {
            let mut piece = piece.to_vec();
            let kept = merger.merge(&mut piece);
            piece.truncate(kept);
            piece
        };
        bytes.chunks(size).flat_map(piece).collect()
    }

    /// The type, flags, stream and payload of every frame.
    fn frames(mut bytes: &[u8]) -> Vec<(u8, u8, u8, Vec<u8>)> {
        let mut all = Vec::new();
        while let [_, a, b, kind, flags, _, _, _, stream, rest @ ..] = bytes {
            let (payload, after) = rest.split_at(usize::from(*a) << 8 | usize::from(*b));
            all.push((*kind, *flags, *stream, payload.to_vec()));
            bytes = after;
        }
        assert!(bytes.is_empty());
        all
    }

    #[test]
    fn small_frames_of_a_stream_become_one() {
        let read = [
            frame(HEADERS, 4, 1, b"head"),
            data(1, b"a"),
            data(1, b"b"),
            data(3, b"x"),
            data(1, b"c"),
            frame(HEADERS, 4, 5, b"head"),
            data(1, b"d"),
            frame(DATA, END_STREAM, 1, b"e"),
        ];
        let expected = [
            frame(HEADERS, 4, 1, b"head"),
            data(1, b"abc"),
            data(3, b"x"),
            frame(HEADERS, 4, 5, b"head"),
            data(1, b"d"),
            frame(DATA, END_STREAM, 1, b"e"),
        ];
        assert_eq!(merged(&read.concat(), 1_000), expected.concat());
    }

    #[test]
    fn a_burst_becomes_few_frames_and_none_too_large() {
        for payload in [1, 16, 255] {
            let burst = data(1, &vec![7; payload]).repeat(5_000);
            let passed = frames(&merged(&burst, 64 << 10));
            assert!(passed.len() < 5_000 / 40, "{} of {payload}", passed.len());
            assert!(passed.iter().all(|(.., payload)| payload.len() <= FRAME_BYTES_MAX));
            assert_eq!(
                passed.iter().map(|(.., payload)| payload.len()).sum::<usize>(),
                5_000 * payload
            );
        }
    }

    #[test]
    fn frames_that_the_library_must_validate_pass_unchanged() {
        let padded = frame(DATA, 8, 1, b"\x01ab");
        let large = data(1, &[7; SMALL_BYTES]);
        for kept in [padded, large, data(1, b""), frame(DATA, END_STREAM, 1, b"e")] {
            let read = kept.repeat(9);
            assert_eq!(merged(&read, 10_000), read);
        }
    }

    /// Whatever the sizes of the reads, other frames stay unchanged and each stream gets its bytes.
    #[test]
    fn no_byte_is_lost_or_moved_within_its_stream() {
        let mut read = Vec::new();
        for number in 0..=255_u8 {
            let payload = vec![number; 1 + usize::from(number) * 7 % 300];
            read.extend(data(1 + number % 3, &payload));
            if number % 17 == 0 {
                read.extend(frame(HEADERS, 4, number, b"head"));
            }
        }
        let describe = |bytes: &[u8]| {
            let all = frames(bytes);
            let others: Vec<_> = all.iter().filter(|frame| frame.0 != DATA).cloned().collect();
            let of = |stream| {
                let own = all.iter().filter(|frame| (frame.0, frame.2) == (DATA, stream));
                own.flat_map(|frame| frame.3.clone()).collect::<Vec<u8>>()
            };
            (others, [1, 2, 3].map(of))
        };
        for size in [1, 8, 9, 10, 100, 1_000, 8_192, 100_000] {
            assert_eq!(describe(&merged(&read, size)), describe(&read), "{size}");
        }
    }
}
