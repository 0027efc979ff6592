//! Accepts requests whose `:authority` is not a host and a port.
//!
//! A frame header has 9 bytes: the length (0 to 2), the type (3), the flags (4) and the stream (5
//! to 8).
//!
//! Clients send whole URLs, lists of addresses, paths of sockets, notes in brackets, or nothing
//! there. Go's servers accept that, but the HTTP/2 library here resets the stream. So header blocks
//! are collected as they are read, and passed on with a valid authority (`header_block.rs`).
//!
//! ```text
//! read      | HEADERS .. :authority = #initially=[ | CONTINUATION a:1;b:2] .. | DATA ..
//! passed on | HEADERS .. :authority = authority.invalid ..                    | DATA ..
//! ```
//!
//! Invariants
//! - Only header blocks are held back, up to [`HELD_BYTES_MAX`]; everything else passes as it
//!   comes.
//! - A block in one frame that needs no change is not copied, unless it is read in pieces.
//! - A block that is malformed or too large ends the connection: the header tables of both sides
//!   would differ after it.

use std::borrow::Cow;
use std::mem;

use bytes::BytesMut;

use super::capacity::METADATA_BYTES_MAX;
use super::header_block::HeaderTable;
use super::ping_limit::{FRAME_BYTES_MAX, FRAME_HEAD_BYTES, HEADERS, PREFACE_BYTES};

/// Limit for the frames of one block. The library would not take more either.
const HELD_BYTES_MAX: usize = METADATA_BYTES_MAX as usize * 3 / 2;
/// The type of the frames that follow a HEADERS frame.
const CONTINUATION: u8 = 9;
/// Flags of HEADERS frames.
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// Length of the priority, which comes before the block.
const PRIORITY_BYTES: usize = 5;
/// A CONTINUATION frame that continues nothing. The library answers it with GOAWAY.
const PROTOCOL_ERROR: [u8; FRAME_HEAD_BYTES] = [0, 0, 0, CONTINUATION, END_HEADERS, 0, 0, 0, 1];

/// Rewrites invalid authorities in the bytes read from a connection.
#[derive(Debug)]
pub(super) struct AuthorityRewriter {
    /// Bytes that pass unchanged before the next frame header. `None` after a protocol error: from
    /// then on, all bytes pass unchanged.
    ahead: Option<usize>,
    /// An incomplete frame header or block.
    held: Vec<u8>,
    /// Length of the complete frames of that block.
    examined: usize,
    table: HeaderTable,
}

/// What to do with the next bytes.
enum Step {
    /// This number of bytes passes unchanged.
    Pass(usize),
    /// This number of bytes is replaced by the given frames.
    Replace(usize, Vec<u8>),
}

impl Default for AuthorityRewriter {
    /// Starts at the first byte of a connection.
    fn default() -> Self {
        let table = HeaderTable::default();
        Self { ahead: Some(PREFACE_BYTES), held: Vec::new(), examined: 0, table }
    }
}

impl AuthorityRewriter {
    /// Filters the bytes in `read`. Returns the length of the prefix of `read` that passes
    /// unchanged, and appends the output that follows this prefix to `ready`.
    pub(super) fn filter(&mut self, read: &[u8], ready: &mut BytesMut) -> usize {
        let mut held = mem::take(&mut self.held);
        let is_in_place = held.is_empty();
        if !is_in_place {
            held.extend_from_slice(read);
        }
        let bytes = if is_in_place { read } else { &held[..] };
        let mut offset = 0;
        let mut kept = 0;
        while offset < bytes.len() {
            match self.step(&bytes[offset..]) {
                None => break,
                Some(Step::Pass(length)) if is_in_place && kept == offset => {
                    offset += length;
                    kept = offset;
                }
                Some(Step::Pass(length)) => {
                    ready.extend_from_slice(&bytes[offset..][..length]);
                    offset += length;
                }
                Some(Step::Replace(length, frames)) => {
                    ready.extend_from_slice(&frames);
                    offset += length;
                }
            }
        }
        self.held = if is_in_place || offset > 0 { bytes[offset..].to_vec() } else { held };
        kept
    }

    /// Examines the beginning of `bytes`; `None` if too few are there.
    fn step(&mut self, bytes: &[u8]) -> Option<Step> {
        let Some(mut ahead) = self.ahead else { return Some(Step::Pass(bytes.len())) };
        if ahead == 0 {
            let first = bytes.first_chunk()?;
            if first[3] == HEADERS {
                return self.block(*first, bytes);
            }
            ahead = frame_bytes(first);
        }
        let passed = ahead.min(bytes.len());
        self.ahead = Some(ahead - passed);
        Some(Step::Pass(passed))
    }

    /// Examines the block at the beginning of `bytes`; `None` if it is incomplete.
    fn block(&mut self, first: [u8; FRAME_HEAD_BYTES], bytes: &[u8]) -> Option<Step> {
        loop {
            let head = bytes[self.examined..].first_chunk()?;
            let end = self.examined + frame_bytes(head);
            let belongs =
                self.examined == 0 || (head[3] == CONTINUATION && head[5..] == first[5..]);
            let fits = frame_bytes(head) <= FRAME_HEAD_BYTES + FRAME_BYTES_MAX;
            if !belongs || !fits || end > HELD_BYTES_MAX {
                return Some(self.refuse(bytes));
            }
            let frames = bytes.get(..end)?;
            if head[4] & END_HEADERS != 0 {
                self.examined = 0;
                return Some(self.rewrite(first, frames).unwrap_or_else(|| self.refuse(bytes)));
            }
            self.examined = end;
        }
    }

    /// Rewrites the frames of a complete block; `None` if it is malformed. Many small frames become
    /// few large ones, since the library limits their number.
    fn rewrite(&mut self, first: [u8; FRAME_HEAD_BYTES], frames: &[u8]) -> Option<Step> {
        let (frame, mut rest) = frames.split_at(frame_bytes(&first));
        let flags = first[4];
        let mut payload = &frame[FRAME_HEAD_BYTES..];
        if flags & PADDED != 0 {
            let (padding, padded) = payload.split_first()?;
            payload = &padded[..padded.len().checked_sub(usize::from(*padding))?];
        }
        let priority_bytes = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let (priority, first_fragment) = payload.split_at_checked(priority_bytes)?;
        let mut block = Cow::Borrowed(first_fragment);
        while let Some(head) = rest.first_chunk() {
            let (frame, after) = rest.split_at(frame_bytes(head));
            block.to_mut().extend_from_slice(&frame[FRAME_HEAD_BYTES..]);
            rest = after;
        }
        Some(match self.table.rewrite(&block, HELD_BYTES_MAX)? {
            Cow::Borrowed(_) if flags & END_HEADERS != 0 => Step::Pass(frames.len()),
            block => Step::Replace(frames.len(), encode(first, &[priority, &block].concat())),
        })
    }

    fn refuse(&mut self, bytes: &[u8]) -> Step {
        self.ahead = None;
        Step::Replace(bytes.len(), PROTOCOL_ERROR.to_vec())
    }
}

/// The length of a frame, with its header.
fn frame_bytes(head: &[u8; FRAME_HEAD_BYTES]) -> usize {
    FRAME_HEAD_BYTES + u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize
}

/// Makes the frames for this payload, with the stream and flags of `first`, but without padding.
fn encode(first: [u8; FRAME_HEAD_BYTES], mut payload: &[u8]) -> Vec<u8> {
    let mut kind = HEADERS;
    let mut flags = first[4] & !(PADDED | END_HEADERS);
    let mut frames = Vec::with_capacity(FRAME_HEAD_BYTES + payload.len());
    loop {
        let (piece, rest) = payload.split_at(payload.len().min(FRAME_BYTES_MAX));
        frames.extend_from_slice(&(piece.len() as u32).to_be_bytes()[1..]);
        frames.extend([kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
        frames.extend_from_slice(&first[5..]);
        frames.extend_from_slice(piece);
        if rest.is_empty() {
            return frames;
        }
        kind = CONTINUATION;
        flags = 0;
        payload = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: u8 = 0;
    /// POST, an authority, and `http`.
    const VALID: &[u8] = b"\x83\x01\x03a:1\x86";
    const INVALID: &[u8] = b"\x83\x01\x03a/1\x86";
    const REPLACED: &[u8] = b"\x83\x01\x11authority.invalid\x86";

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [length[1], length[2], length[3], kind, flags, 0, 0, 0, 1];
        [&head, payload].concat()
    }

    /// Filters these frames after a preface, read in pieces of this size.
    fn filtered(frames: &[Vec<u8>], size: usize) -> Vec<u8> {
        let sent = [vec![b'P'; PREFACE_BYTES], frames.concat()].concat();
        let mut rewriter = AuthorityRewriter::default();
        let mut passed = Vec::new();
        for read in sent.chunks(size) {
            let mut ready = BytesMut::new();
            let kept = rewriter.filter(read, &mut ready);
            passed.extend([&read[..kept], &ready].concat());
            assert!(rewriter.held.len() <= HELD_BYTES_MAX + FRAME_HEAD_BYTES);
        }
        passed.split_off(PREFACE_BYTES)
    }

    #[test]
    fn only_header_blocks_are_rewritten() {
        let data = frame(DATA, 0, INVALID);
        let valid = frame(HEADERS, END_HEADERS | PADDED, &[&[1], VALID, &[0]].concat());
        let sent = [
            valid.clone(),
            frame(HEADERS, 1 | PADDED | PRIORITY, &[b"\x02prio!", &INVALID[..4], &[0, 0]].concat()),
            frame(CONTINUATION, 0, b""),
            frame(CONTINUATION, END_HEADERS, &INVALID[4..]),
            data.clone(),
        ];
        let rewritten = frame(HEADERS, 1 | END_HEADERS | PRIORITY, &[b"prio!", REPLACED].concat());
        let expected = [valid, rewritten, data].concat();
        for size in [1, 7, 40, 1_000] {
            assert_eq!(filtered(&sent, size), expected, "{size}");
        }
    }

    #[test]
    fn malformed_and_endless_blocks_end_the_connection() {
        let first_fragment = frame(HEADERS, 0, INVALID);
        for sent in [
            vec![frame(HEADERS, END_HEADERS, &INVALID[..5])],
            vec![frame(HEADERS, END_HEADERS | PADDED, b"\x02\x83")],
            vec![frame(HEADERS, END_HEADERS, &[0x83; FRAME_BYTES_MAX + 1])],
            vec![first_fragment.clone(), frame(DATA, 0, b"")],
            vec![first_fragment, frame(CONTINUATION, 0, b"").repeat(100_000)],
        ] {
            assert!(filtered(&sent, 4_096).starts_with(&PROTOCOL_ERROR));
        }
    }
}
