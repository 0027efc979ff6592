//! The bytes of all records below chosen prefixes, history included.
//!
//! A new prefix is counted gradually, in the same bounded steps (*slices*) as compaction. Its
//! *cursor* is the first version that has not been counted yet.
//!
//! ```text
//!   versions, by key and revision   a1 a4 b2 b3 | b7 c5 c6
//!                                   '-counted--' cursor: moves in the slices of a compaction
//! ```
//!
//! Invariant: a prefix's size is the sum over its versions in the key index that are before the
//! cursor. Writes and compactions adjust the size only for such versions.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::{KvView, Mvcc};
use crate::error::StorageFault;
use crate::schema::{RevisionKey, RowKey};

/// The size of one prefix.
#[derive(Debug)]
pub(super) struct PrefixSize {
    prefix: Bytes,
    bytes: u64,
    /// The first version that is not counted; `None` if all are.
    cursor: Option<(Vec<u8>, RevisionKey)>,
}

impl PrefixSize {
    fn has_counted(&self, key: &[u8], at: RevisionKey) -> bool {
        key.starts_with(&self.prefix)
            && self
                .cursor
                .as_ref()
                .is_none_or(|(next_key, next_at)| (key, at) < (next_key, *next_at))
    }
}

/// A version of a key, with the size of its record.
pub(crate) struct SizedVersion<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) at: RevisionKey,
    pub(crate) bytes: u64,
    /// Whether it is the newest version of a key that exists.
    #[cfg_attr(not(feature = "internal"), allow(dead_code))]
    pub(crate) is_live: bool,
}

impl KvView {
    /// Visits the versions below a prefix in the order of key and revision, from `from` on.
    pub(crate) fn visit_sizes(
        &self,
        prefix: &[u8],
        from: (&[u8], RevisionKey),
        visit: &mut dyn FnMut(SizedVersion<'_>) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let mut outcome = Ok(());
        self.index.visit_versions(from, &mut |key, version, is_newest| {
            if !key.starts_with(prefix) {
                return ControlFlow::Break(());
            }
            let is_live = is_newest && version.is_live();
            match self.records.bytes(version.row()) {
                Ok(bytes) => visit(SizedVersion { key, at: version.at, bytes, is_live }),
                Err(fault) => {
                    outcome = Err(fault);
                    ControlFlow::Break(())
                }
            }
        });
        outcome
    }
}

impl Mvcc {
    /// Keeps the sizes of these prefixes from now on, and of no others.
    pub(crate) fn size_prefixes<'a>(&mut self, prefixes: impl Iterator<Item = &'a [u8]>) {
        let prefixes: Vec<&[u8]> = prefixes.collect();
        self.sizes.retain(|size| prefixes.contains(&&size.prefix[..]));
        for prefix in prefixes {
            if self.sizes.iter().all(|size| size.prefix != prefix) {
                let cursor = Some((prefix.to_vec(), RevisionKey::default()));
                let prefix = Bytes::copy_from_slice(prefix);
                self.sizes.push(PrefixSize { prefix, bytes: 0, cursor });
            }
        }
        self.sizes.sort_by(|a, b| a.prefix.cmp(&b.prefix));
    }

    /// The tracked prefixes and their sizes. A size is too low until all versions are counted.
    pub(crate) fn prefix_sizes(&self) -> Vec<(Bytes, u64)> {
        self.sizes.iter().map(|size| (size.prefix.clone(), size.bytes)).collect()
    }

    pub(super) fn is_sizing(&self) -> bool {
        self.sizes.iter().any(|size| size.cursor.is_some())
    }

    /// Counts up to `work_max` more versions of one prefix.
    pub(super) fn size_slice(&mut self, work_max: usize) -> Result<(), StorageFault> {
        let unfinished = self.sizes.iter_mut().find_map(|size| Some((size.cursor.take()?, size)));
        let Some(((key, at), size)) = unfinished else { return Ok(()) };
        let mut work_left = work_max.max(1);
        self.now.visit_sizes(&size.prefix, (&key, at), &mut |version| {
            if work_left == 0 {
                size.cursor = Some((version.key.to_vec(), version.at));
                return ControlFlow::Break(());
            }
            work_left -= 1;
            size.bytes += version.bytes;
            ControlFlow::Continue(())
        })
    }

    pub(super) fn add_size(&mut self, key: &[u8], at: RevisionKey, bytes: usize) {
        for size in self.sizes.iter_mut().filter(|size| size.has_counted(key, at)) {
            size.bytes += bytes as u64;
        }
    }

    /// Subtracts versions that have left the index, while their records are still there.
    pub(super) fn remove_sizes<'a>(
        &mut self,
        removed: impl Iterator<Item = (&'a [u8], &'a RowKey)>,
    ) -> Result<(), StorageFault> {
        for (key, row) in removed {
            for size in self.sizes.iter_mut().filter(|size| size.has_counted(key, row.at)) {
                size.bytes = size.bytes.saturating_sub(self.now.records.bytes(*row)?);
            }
        }
        Ok(())
    }

    pub(super) fn check_sizes(&self) {
        for size in &self.sizes {
            let mut bytes = 0;
            let from = (&size.prefix[..], RevisionKey::default());
            let walked = self.now.visit_sizes(&size.prefix, from, &mut |version| {
                bytes += if size.has_counted(version.key, version.at) { version.bytes } else { 0 };
                ControlFlow::Continue(())
            });
            // A record that cannot be read is damage, which the next read reports.
            assert!(walked.is_err() || bytes == size.bytes, "{size:?} has {bytes} bytes");
        }
    }
}
