//! The current key-value state.
//!
//! It consists of the key index, which is in memory, and the *records* with the values. *Key
//! metadata* is a stored copy of the records without their values, from which a start rebuilds the
//! index. A *view* is an immutable snapshot of this state.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use super::compact::Compaction;
use super::hash::HASHES_MAX;
use super::index::{Index, Version, shared};
use super::key_metadata::KeyMetadataTable;
use super::records::Records;
use super::sizes::PrefixSize;
use super::view::KvView;
use super::writer::Writer;
use crate::error::StorageFault;
use crate::ids::Revision;
use crate::limits::KEY_METADATA_RECORDS_MAX;
use crate::schema::checksum::Checksum;
use crate::schema::key_metadata::KeyMetadata;
use crate::schema::{RevisionKey, RowKey, meta, record};
use crate::storage::{StateRead, Table, Write, leading_number};

/// Keys and history of one member. See the parent module.
#[derive(Debug)]
pub struct Mvcc {
    /// The current state, as a view.
    pub(super) now: KvView,
    /// The compaction under way.
    pub(super) compaction: Option<Compaction>,
    pub(super) metadata_table: KeyMetadataTable,
    pub(super) sizes: Vec<PrefixSize>,
}

impl Mvcc {
    /// Rebuilds the state from a snapshot; reads the metadata of every record once. An unfinished
    /// compaction continues.
    pub fn open(snapshot: Arc<dyn StateRead>) -> Result<Self, StorageFault> {
        Self::open_showing(snapshot, KEY_METADATA_RECORDS_MAX, &mut |_| ())
    }

    /// Like [`open`](Self::open), and passes all key metadata to a callback, oldest first. New rows
    /// of key metadata get `key_metadata_max` entries.
    pub fn open_showing(
        snapshot: Arc<dyn StateRead>,
        key_metadata_max: usize,
        show: &mut dyn FnMut(&KeyMetadata<'_>),
    ) -> Result<Self, StorageFault> {
        let finished = meta::load_revision(&*snapshot, meta::FINISHED_COMPACT)?.unwrap_or(-1);
        let scheduled = meta::load_revision(&*snapshot, meta::SCHEDULED_COMPACT)?.unwrap_or(-1);
        let compacted = finished.max(scheduled);
        let records = Records::new(snapshot, i64::MAX);
        let (index, metadata_table, newest) = load_index(&records, key_metadata_max, show)?;
        // The newest records may be tombstones that a compaction has removed. The revision must not
        // go back because of that.
        let revision = newest.max(compacted).max(1);
        let records = records.with_stored(revision);
        let now = KvView { revision, compacted, index, records, hashes: Arc::default() };
        let is_unfinished = scheduled > finished;
        let compaction = is_unfinished.then(|| Compaction::resumed(scheduled));
        Ok(Self { now, compaction, metadata_table, sizes: Vec::new() })
    }

    /// An immutable view of the current state, for any number of readers. O(1).
    pub fn view(&self) -> KvView {
        self.now.clone()
    }

    /// The current state, by reference.
    pub fn now(&self) -> &KvView {
        &self.now
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.now.revision()
    }

    /// The compacted revision; -1 if there was no compaction.
    pub fn compacted(&self) -> Revision {
        self.now.compacted()
    }

    /// Keys that exist. O(1).
    pub fn keys_live(&self) -> u64 {
        self.now.keys_live()
    }

    /// Begins a mutation.
    pub fn writer(&mut self) -> Writer<'_> {
        Writer::new(self)
    }

    /// `snapshot` has all rows of revisions up to `stored`: their records are dropped from memory.
    /// `stored` is what [`revision`](Self::revision) was when the last batch in the snapshot was
    /// made.
    pub fn on_stored(&mut self, stored: Revision, snapshot: Arc<dyn StateRead>) {
        self.metadata_table.on_stored(snapshot.as_ref(), &self.now.index);
        self.now.records.on_stored(stored.get(), snapshot);
    }

    /// Returns a full row of key metadata, to be stored after the records it describes.
    pub fn poll_key_metadata(&mut self) -> Option<Write> {
        self.metadata_table.poll_row()
    }

    /// Panics if the index, the records in memory and the compaction disagree. Visits every version
    /// of every key, and returns their number.
    pub fn check_invariants(&self) -> u64 {
        let KvView { revision, compacted, index, records, hashes } = &self.now;
        let (in_memory, stored) = records.check_invariants();
        let is_ordered = compacted <= revision && stored <= *revision;
        assert!(is_ordered, "at revision {revision}, {compacted} is compacted and {stored} stored");
        let are_ordered = hashes.is_sorted_by_key(|hash| hash.hash_revision);
        assert!(are_ordered && hashes.len() <= HASHES_MAX, "compactions have left {hashes:?}");
        self.metadata_table.check_invariants();
        self.check_sizes();
        self.compaction.iter().for_each(|running| running.check_invariants(*compacted));

        let swept = if self.compaction.is_some() { -1 } else { *compacted };
        let mut versions = 0;
        let mut unstored = 0;
        index.check_invariants(swept, &mut |version| {
            assert!(version.at.main <= *revision, "{version:?} is after revision {revision}");
            versions += 1;
            unstored += u64::from(version.at.main > stored);
        });
        // A compaction may remove versions before they are stored.
        let fits = unstored == in_memory || (unstored < in_memory && *compacted > stored);
        assert!(fits, "{unstored} versions are not stored, but {in_memory} records are in memory");
        versions
    }
}

/// Reads key metadata, and the records that have none; also returns the newest main revision.
/// Records replayed from a journal are checked against their metadata: nothing else would reveal
/// that some are missing.
fn load_index(
    records: &Records,
    key_metadata_max: usize,
    show: &mut dyn FnMut(&KeyMetadata<'_>),
) -> Result<(Index, KeyMetadataTable, i64), StorageFault> {
    let mut builder = IndexBuilder::default();
    let mut newest = 0;
    let mut note = |key_metadata: &KeyMetadata<'_>| {
        let at = key_metadata.row.at;
        newest = at.main;
        let version = match key_metadata.row.is_tombstone {
            true => Version::tombstone(at),
            false => {
                Version { at, created: key_metadata.create_revision, number: key_metadata.version }
            }
        };
        builder.push(key_metadata.key, version);
        show(key_metadata);
    };
    let snapshot = records.snapshot();
    let flushed = snapshot.flushed_until(Table::Key).map(|key| RowKey::parse(&key)).transpose()?;
    // Records after this one were replayed from the store's journal.
    let first_replayed = flushed.map_or(RevisionKey::first_of(0), |row| row.at.next());
    let mut in_metadata = Checksum::default();
    let mut in_store = Checksum::default();
    let (mut metadata_table, covered) =
        KeyMetadataTable::load(snapshot.as_ref(), key_metadata_max, &mut |key_metadata| {
            if key_metadata.row.at >= first_replayed {
                in_metadata.add_record(key_metadata.row);
            }
            note(key_metadata);
        })?;
    let from = covered.map_or(RevisionKey::first_of(0), RevisionKey::next);
    records.scan(from.min(first_replayed), i64::MAX - 1, &mut |row, stored| {
        if row.at < from {
            in_store.add_record(row);
            return Ok(ControlFlow::Continue(()));
        }
        let key_metadata = record::load_key_metadata(row, stored)?;
        metadata_table.push(&key_metadata);
        note(&key_metadata);
        Ok(ControlFlow::Continue(()))
    })?;
    in_store.check_named(&in_metadata)?;
    Ok((builder.finish(), metadata_table, newest))
}

/// Bounds of a batch in keys and bytes. Within these bounds, batches grow with the index.
const BUILDER_KEYS_MIN: usize = 1 << 18;
const BUILDER_KEYS_MAX: usize = 1 << 20;
const BUILDER_BYTES_MAX: usize = 64 << 20;

/// Builds an index in batches sorted by key: neighbours are in the same leaf, while the order of
/// revisions would lead to another leaf with each key.
#[derive(Default)]
struct IndexBuilder {
    index: Index,
    versions_indexed: usize,
    /// The keys of the batch, concatenated, in order of revisions.
    keys: Vec<u8>,
    /// The end of each key in `keys`, and its version.
    waiting: Vec<(usize, Version)>,
    /// Length of the prefix that all keys share.
    shared: usize,
}

impl IndexBuilder {
    fn push(&mut self, key: &[u8], version: Version) {
        self.shared = match self.waiting.first() {
            Some((end, _)) => shared(&self.keys[..self.shared.min(*end)], key),
            None => key.len(),
        };
        self.keys.extend_from_slice(key);
        self.waiting.push((self.keys.len(), version));
        let batch_keys_max = (self.versions_indexed / 4).clamp(BUILDER_KEYS_MIN, BUILDER_KEYS_MAX);
        if self.waiting.len() >= batch_keys_max || self.keys.len() >= BUILDER_BYTES_MAX {
            self.flush();
        }
    }

    /// Sorts the batch by key and indexes it. The sort is stable, because the versions of one key
    /// must stay in the order of their revisions.
    fn flush(&mut self) {
        let key = |place: usize| {
            let start = place.checked_sub(1).map_or(0, |before| self.waiting[before].0);
            &self.keys[start..self.waiting[place].0]
        };
        // The first bytes after the shared prefix decide most comparisons.
        let first = |place| (leading_number(&key(place)[self.shared..]), place);
        let mut order: Vec<_> = (0..self.waiting.len()).map(first).collect();
        order.sort_by(|(a_lead, a), (b_lead, b)| {
            a_lead.cmp(b_lead).then_with(|| key(*a).cmp(key(*b)))
        });
        let sorted = order.iter().map(|(_, place)| (key(*place), self.waiting[*place].1));
        self.index.push_sorted(sorted);
        self.versions_indexed += self.waiting.len();
        self.waiting.clear();
        self.keys.clear();
    }

    fn finish(mut self) -> Index {
        self.flush();
        self.index
    }
}
