//! Changes that applied entries make to keys, and the history that watchers read.

use alloc::sync::Arc;

use bytes::Bytes;
use quorate_proto::mvccpb;

use crate::error::{Refusal, StorageFault};
use crate::ids::Revision;

/// All changes of one revision, in order of their sub-revisions: never split, never merged.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// Their main revision.
    pub revision: Revision,
    /// One event per change. `kv` is complete for puts; for deletes it carries `key` and
    /// `mod_revision` only. `prev_kv` is empty; readers take it from history.
    pub events: Arc<[mvccpb::Event]>,
}

/// The history that watchers read: implemented by `KvView`, an immutable snapshot of the store.
pub trait History {
    /// The newest revision.
    fn revision(&self) -> Revision;

    /// The compacted revision; -1 before the first compaction.
    fn compacted(&self) -> Revision;

    /// Visits the changes of revisions `from..=until` to keys in `keys`, revision by revision, each
    /// with its main revision. Stops at `records_max` records or `bytes_max` bytes, but always
    /// finishes the revision that it is reading. Returns the first revision not read.
    fn changes(
        &self,
        span: Span,
        keys: &KeyRange,
        visit: &mut dyn FnMut(Revision, mvccpb::Event),
    ) -> Result<Revision, ReadError>;

    /// Like [`changes`](Self::changes), but reads only the records of these keys, so that changes
    /// to other keys cost nothing. Also returns the cost, as the number of records that a scan
    /// would read with the same effort. `None`, without a visit, if the keys change so often that a
    /// scan is better.
    fn sparse_changes(
        &self,
        _span: Span,
        _keys: &KeyRange,
        _visit: &mut dyn FnMut(Revision, mvccpb::Event),
    ) -> Result<Option<(Revision, usize)>, ReadError> {
        Ok(None)
    }

    /// The key's value as of revision `at`, if it existed then.
    fn kv_at(&self, key: &[u8], at: Revision) -> Result<Option<mvccpb::KeyValue>, ReadError>;
}

/// A range of revisions, and limits on the work of reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub until: Revision,
    /// Records to read before stopping; a revision is never split.
    pub records_max: usize,
    /// Bytes of records to read before stopping; a revision is never split.
    pub bytes_max: usize,
}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The request was refused.
    Refused(Refusal),
    /// Storage failed.
    Fault(StorageFault),
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StorageFault> for ReadError {
    fn from(fault: StorageFault) -> Self {
        Self::Fault(fault)
    }
}

/// The keys a request names, from etcd's pair `key`, `range_end`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyRange {
    /// Exactly this key.
    One(Bytes),
    /// Keys from the first up to, not including, the second; may be empty.
    Between(Bytes, Bytes),
    /// This key and all after it.
    From(Bytes),
}

impl KeyRange {
    /// Reads etcd's convention: an empty end is one key, a single zero byte is open.
    pub fn parse(key: &Bytes, range_end: &Bytes) -> Self {
        match range_end.as_ref() {
            [] => Self::One(key.clone()),
            [0] => Self::From(key.clone()),
            _ => Self::Between(key.clone(), range_end.clone()),
        }
    }

    /// etcd's pair `key`, `range_end` for these keys.
    pub fn to_pair(&self) -> (Bytes, Bytes) {
        match self {
            Self::One(key) => (key.clone(), Bytes::new()),
            Self::Between(start, end) => (start.clone(), end.clone()),
            Self::From(start) => (start.clone(), Bytes::from_static(&[0])),
        }
    }

    /// Drops the keys before `start`, which is in the range.
    pub fn begin_at(&mut self, start: Bytes) {
        let (Self::One(first) | Self::Between(first, _) | Self::From(first)) = self;
        *first = start;
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Between(start, end) => start.as_ref() <= key && key < end.as_ref(),
            Self::From(start) => start.as_ref() <= key,
        }
    }
}
