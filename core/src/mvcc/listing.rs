//! Reads records in the order of their keys, although they are stored in that of their revisions.
//!
//! ```text
//!   keys     a b c d e f g h i j k l      the list is at c, and the store has room for 5 records
//!                ^ '-upcoming-'
//!   block    | k  c  g  a  e |            reading c also caches g and e
//! ```
//!
//! So a block is decompressed once for each cache full of records, and not once for each key. The
//! upcoming keys go beyond a request's limit, because the next page is likely to follow.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

use super::index::Version;
use super::view::KvView;
use crate::error::StorageFault;
use crate::history::KeyRange;
use crate::schema::{RowKey, record};

/// A request with at least this limit is assumed to be one page of a longer list. With a lower
/// limit, no upcoming records are cached.
const PAGE_KEYS_MIN: usize = 16;

/// A range of keys that is being read at one revision.
pub(crate) struct Listing<'a> {
    pub(super) view: &'a KvView,
    pub(super) keys: &'a KeyRange,
    pub(super) main: i64,
    pub(super) limit: Option<usize>,
}

impl<'a> Listing<'a> {
    /// All of these keys, at the newest revision.
    pub(crate) fn of(view: &'a KvView, keys: &'a KeyRange) -> Self {
        Self { view, keys, main: view.revision, limit: None }
    }

    /// Like [`KvView::load`], for the current key of the list.
    pub(crate) fn load(&self, key: &[u8], version: &Version) -> Result<KeyValue, StorageFault> {
        record::load(&self.record(key, version)?)
    }

    /// Like `load`, but returns the encoded record.
    pub(super) fn record(&self, key: &[u8], version: &Version) -> Result<Bytes, StorageFault> {
        let Self { view, keys, main, limit } = *self;
        if matches!(keys, KeyRange::One(_)) || limit.is_some_and(|limit| limit < PAGE_KEYS_MIN) {
            return view.record(version);
        }
        // The store calls the closure for other records of the block, to ask which ones to cache.
        // `room` is how many keys to look ahead.
        let mut end = None;
        view.records.get_listed(version.at, &mut |row, record, room| {
            let Ok(other) = record::load_key(record) else { return false };
            let end = end.get_or_insert_with(|| view.index.key_after(key, room));
            // The store also has older and newer versions.
            let is_listed = |version: Version| RowKey::parse(row) == Ok(version.row());
            key < other
                && end.is_none_or(|end| other < end)
                && keys.contains(other)
                && view.index.as_of(other, main).is_some_and(is_listed)
        })
    }
}
