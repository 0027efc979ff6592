//! Compression of records, in the store, between members and in backups.

use std::cell::RefCell;
use std::io;

use zstd::bulk::{Compressor, Decompressor};

/// zstd's level; decision 017 compares it with others.
const LEVEL: i32 = 1;
/// A block is stored compressed only if that saves more than `1 / SAVED_PART` of its size.
const SAVED_PART: usize = 8;
/// After a block that did not compress, up to this many blocks are stored without trying.
const SKIPPED_MAX: u32 = 15;
/// Size of a sample. One sample is taken from every `16 * SAMPLE_BYTES` bytes of a large object.
const SAMPLE_BYTES: usize = 32 << 10;

thread_local! {
    /// Kept, because it takes longer to create than to use.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

#[cfg(test)]
thread_local! {
    /// Number of blocks that this thread has decompressed.
    pub(super) static DECOMPRESSIONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Compresses blocks, and tries less and less often while that does not pay.
#[derive(Default)]
pub(crate) struct Compression {
    compressor: Option<Compressor<'static>>,
    skips_left: u32,
    skips: u32,
}

impl Compression {
    /// Returns `None` if the values are better left as they are.
    pub(super) fn compress(&mut self, values: &[u8]) -> Option<Vec<u8>> {
        if let Some(left) = self.skips_left.checked_sub(1) {
            self.skips_left = left;
            return None;
        }
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            none => none.insert(Compressor::new(LEVEL).ok()?),
        };
        let pays = |stored: &Vec<u8>| stored.len() < values.len() - values.len() / SAVED_PART;
        let stored = compressor.compress(values).ok().filter(pays);
        self.skips_left = if stored.is_some() { 0 } else { self.skips };
        self.skips = if stored.is_some() { 0 } else { SKIPPED_MAX.min(2 * self.skips + 1) };
        stored
    }
}

/// Compresses an object of a backup. A large object is compressed only if one of its samples
/// shrinks by a third: a smaller gain is not worth the processor time.
pub(crate) fn compress_large(bytes: &[u8]) -> Option<Vec<u8>> {
    let pays = |piece: &[u8]| {
        let sample = &piece[..piece.len().min(SAMPLE_BYTES)];
        Compression::default().compress(sample).is_some_and(|it| it.len() < sample.len() * 2 / 3)
    };
    let mut pieces = bytes.chunks(16 * SAMPLE_BYTES);
    (pieces.len() <= 1 || pieces.any(pays)).then(|| Compression::default().compress(bytes))?
}

/// Fails if the result would be larger than `bytes_max`.
pub(super) fn decompress(stored: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    #[cfg(test)]
    DECOMPRESSIONS.set(DECOMPRESSIONS.get() + 1);
    DECOMPRESSOR.with_borrow_mut(|it| it.decompress(stored, bytes_max))
}
