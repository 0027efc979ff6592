//! Read access to the log and the store, by synchronous traits. All writes leave as outputs.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_storage::*;

mod rows;

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::raftpb::ConfState;

use crate::error::StorageFault;
use crate::ids::{LogIndex, Term};

pub use rows::Rows;

/// One entry of the log: its place and its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Term of the leader that proposed it.
    pub term: Term,
    /// Its position.
    pub index: LogIndex,
    /// The type of `data`.
    pub kind: EntryKind,
    /// An `InternalRaftRequest`, a `ConfChange` or a `ConfChangeV2`; empty for a leader's first.
    pub data: Bytes,
}

/// The type of an entry's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// `InternalRaftRequest`, or empty.
    #[default]
    Normal,
    /// `raftpb.ConfChange`.
    ConfChange,
    /// `raftpb.ConfChangeV2`.
    ConfChangeV2,
}

/// Raft's durable state: the term, the vote, and how far the log was known to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// Member voted for in that term; 0 if none.
    pub vote: u64,
    /// Last index known to be committed.
    pub commit: LogIndex,
}

/// A point the log may start from: everything up to it is in the store.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotMetadata {
    /// Last index the snapshot covers.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
    /// The Raft configuration at that point.
    pub conf_state: ConfState,
}

/// The contents of the log when a member starts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogContents {
    /// The position after which the entries begin.
    pub metadata: SnapshotMetadata,
    /// Term, vote, commit.
    pub hard_state: HardState,
    /// Entries after that position, without gaps.
    pub entries: Vec<Entry>,
}

impl LogContents {
    /// Whether the log goes beyond the entries that every member of a new cluster begins with: only
    /// those have term 1.
    #[must_use]
    pub fn has_data(&self) -> bool {
        self.entries.last().map_or(self.metadata.term, |last| last.term) > Term(1)
    }

    /// These contents, or none if a power failure cut the log's very first write short. The hard
    /// state comes last in it, and without that the first entries would never count as committed.
    /// Nobody has heard of them, so the member can begin again.
    #[must_use]
    pub fn without_torn_beginning(self) -> Self {
        // A log that lacks its hard state reports the term of its entries.
        let HardState { term, vote, commit } = self.hard_state;
        let is_torn = term <= Term(1)
            && (vote, commit, self.metadata.index) == (0, LogIndex(0), LogIndex(0))
            && !self.has_data();
        if is_torn { Self::default() } else { self }
    }
}

/// The log as it was found. Read once, when a replica is opened.
pub trait LogRead {
    /// Loads all that survived. `stored` is what the store durably holds: contents start at the
    /// newest snapshot not after it. A log that ends before `stored` (a crash right after a
    /// snapshot was installed) yields `stored` and no entries; one that begins after it is a fault.
    fn load(&self, stored: &SnapshotMetadata) -> Result<LogContents, StorageFault>;
}

/// The store's tables, by etcd's bucket names where etcd has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// `alarm`: raised alarms.
    Alarm = 0,
    /// `auth`: whether auth is on, its revision.
    Auth = 1,
    /// `authRoles`.
    AuthRoles = 2,
    /// `authUsers`.
    AuthUsers = 3,
    /// `cluster`: version, downgrade.
    Cluster = 4,
    /// `key`: records by revision.
    Key = 5,
    /// `lease`.
    Lease = 6,
    /// `members`.
    Members = 7,
    /// `members_removed`.
    MembersRemoved = 8,
    /// `meta`: applied index, term, configuration, compaction.
    Meta = 9,
    /// `heads`: records without their values. Not in etcd, and derived from the records alone:
    /// snapshots in etcd's format, and hashes that members of etcd compare, leave it out.
    KeyMetadata = 10,
}

impl Table {
    /// All tables, by number.
    pub const ALL: [Self; 11] = {
        let [a, b, c, d, e, f, g, h, i, j] = Self::OF_ETCD;
        [a, b, c, d, e, f, g, h, i, j, Self::KeyMetadata]
    };

    /// The tables that etcd has, in the byte order of their names.
    pub const OF_ETCD: [Self; 10] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Key,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
    ];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Key => "key",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
            Self::KeyMetadata => "heads",
        }
    }

    /// The table of that number, if there is one.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.get(usize::try_from(number).ok()?).copied()
    }
}

/// The first eight bytes of a key, padded with zeros, as a number that sorts as keys do.
pub fn leading_number(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    match key.first_chunk() {
        Some(first) => bytes = *first,
        None => bytes[..key.len()].copy_from_slice(key),
    }
    u64::from_be_bytes(bytes)
}

/// One change of one row; `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The row's table.
    pub table: Table,
    /// The row's key.
    pub key: Bytes,
    /// Its new value.
    pub value: Option<Bytes>,
}

impl core::fmt::Debug for dyn StateRead {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("StateRead")
    }
}

/// An immutable snapshot of the store: what was stored when it was taken, and nothing later.
pub trait StateRead: Send + Sync {
    /// The value at `key`.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault>;

    /// Like `get`, for a value that is unlikely to be read again, and so is not worth caching.
    fn get_once(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.get(table, key)
    }

    /// Like `get`, for a record of a list. A snapshot that has to read other records with it may
    /// cache those that are upcoming.
    fn get_listed(
        &self,
        key: &[u8],
        _is_upcoming: &mut IsUpcoming<'_>,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.get(Table::Key, key)
    }

    /// The length of the record at `key`. A snapshot may know it without reading the record.
    fn record_bytes(&self, key: &[u8]) -> Result<Option<usize>, StorageFault> {
        Ok(self.get_once(Table::Key, key)?.map(|record| record.len()))
    }

    /// Visits rows with keys in `from..until` (`until` empty: to the table's end) in key order
    /// until `visit` breaks.
    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault>;

    /// The last key of a table up to which all its rows are in finished files, whose checksums
    /// cover them. Later rows were replayed from a journal, and some may be missing. `None` if
    /// there are no such files, or if the store cannot tell: then any row may be missing.
    fn flushed_until(&self, _table: Table) -> Option<Bytes> {
        None
    }

    /// Returns what `make` computes from records of this store. The result depends only on the
    /// records that the cache key stands for, so a snapshot with memory to spare may return a
    /// cached one. `None` if it is not worth computing.
    fn cached(
        &self,
        _name: &RecordsKey,
        make: &mut dyn FnMut() -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Option<Bytes>, StorageFault> {
        make()
    }
}

/// Takes a row's key, its value and a count. Returns whether the range that is being read will ask
/// for that row within that many further records. The count is the same in all calls for one
/// [`StateRead::get_listed`].
pub type IsUpcoming<'a> = dyn FnMut(&[u8], &[u8], u64) -> bool + 'a;

/// Identifies several records, as a cache key.
pub type RecordsKey = [i64; 7];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_number_is_the_padded_start_of_a_key() {
        assert_eq!(leading_number(b"a"), 0x6100_0000_0000_0000);
        assert_eq!(leading_number(b"abcdefghi"), 0x6162_6364_6566_6768);
    }
}
