//! Frames of the Raft log that wait to be written. Large data is not copied: it is written from its
//! original buffer, in one vectored write.
//!
//! ```text
//!   copied:  frame frame head|        |padding frame head|        |padding
//!   shared:                   large data                  large data
//! ```

use std::fs::File;
use std::io::{self, IoSlice};

use bytes::Bytes;
use rustix::io::Errno;

use super::STEP_BYTES_MAX;
use super::frame::{self, RecordKind};

/// Data of at least this size is shared. Copying smaller data costs less than one more part in the
/// write.
const SHARED_BYTES_MIN: usize = 4 << 10;
/// Maximum number of parts in one write: Linux takes no more.
const PARTS_MAX: usize = 1024;

/// Frames that wait to be written to the log.
#[derive(Debug, Default)]
pub(super) struct Frames {
    copied: Vec<u8>,
    /// Shared data, and how much of `copied` precedes it.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: u64,
}

impl Frames {
    /// Returns the size of all frames.
    pub(super) fn bytes(&self) -> u64 {
        self.copied.len() as u64 + self.shared_bytes
    }

    /// Appends a frame whose data is `head` and then `tail`.
    pub(super) fn push(&mut self, kind: RecordKind, crc: u32, head: &[u8], tail: &Bytes) {
        let out = &mut self.copied;
        let padding = frame::encode_start(out, kind, crc, head.len() + tail.len());
        out.extend_from_slice(head);
        if tail.len() < SHARED_BYTES_MIN {
            out.extend_from_slice(tail);
        } else {
            self.shared.push((out.len(), tail.clone()));
            self.shared_bytes += tail.len() as u64;
        }
        out.resize(out.len() + padding, 0);
    }

    /// Writes all frames at `offset`, and forgets them.
    pub(super) fn write_out(&mut self, file: &File, offset: u64) -> io::Result<()> {
        let mut parts = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut from = 0;
        for (until, data) in &self.shared {
            parts.extend([IoSlice::new(&self.copied[from..*until]), IoSlice::new(data)]);
            from = *until;
        }
        parts.push(IoSlice::new(&self.copied[from..]));
        write_all_at(file, &mut parts, offset)?;
        self.shared.clear();
        self.shared_bytes = 0;
        self.copied.clear();
        self.copied.shrink_to(STEP_BYTES_MAX as usize);
        Ok(())
    }
}

fn write_all_at(file: &File, mut parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match rustix::io::pwritev(file, &parts[..parts.len().min(PARTS_MAX)], offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                offset += written as u64;
                IoSlice::advance_slices(&mut parts, written);
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More parts than one write takes, of sizes around the one from which data is shared.
    #[test]
    fn shared_and_copied_data_write_the_same_bytes() {
        let mut frames = Frames::default();
        let mut expected = b"before".to_vec();
        for number in 0..PARTS_MAX {
            let tail = Bytes::from(vec![number as u8; SHARED_BYTES_MIN - 2 + number % 5]);
            frames.push(RecordKind::Entry, 7, b"head", &tail);
            let data = [b"head", &*tail].concat();
            frame::encode(&mut expected, RecordKind::Entry, 7, &data);
        }
        assert!(frames.shared.len() > PARTS_MAX / 2, "parts are shared");
        assert_eq!(frames.bytes() as usize, expected.len() - 6);
        let mut file = tempfile::tempfile().expect("a temporary file");
        io::Write::write_all(&mut file, b"before").expect("it takes bytes");
        frames.write_out(&file, 6).expect("it takes frames");
        assert_eq!(frames.bytes(), 0);
        let mut found = Vec::new();
        io::Seek::rewind(&mut file).expect("it has a beginning");
        io::Read::read_to_end(&mut file, &mut found).expect("it is read");
        assert!(found == expected, "what was written differs");
    }
}
