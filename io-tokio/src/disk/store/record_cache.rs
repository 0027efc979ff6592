//! Caches of records that were read, of their decompressed blocks, and of values computed from
//! several records. A *record* is one revision of one key. Records never change, so cached ones are
//! always valid. A *list* is a range read over many keys, which prefetches records.
//!
//! Deliberately absent: records that were written lately. Most are never read again, and the core
//! has the latest ones in memory.

use std::hash::Hash;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use quorate_core::memory_budget::MemoryBudget;
use quorate_core::schema::RevisionKey;
use quorate_core::storage::RecordsKey;
use rustc_hash::FxBuildHasher;

/// Length of a record's key. That of a tombstone is one byte longer.
const KEY_BYTES: usize = RevisionKey::LEN;
/// Records of at least this size are not cached: a lookup costs little compared with copying them.
const RECORD_BYTES_MAX: usize = 16 << 10;
/// Memory for an entry besides its value: its key twice, links, counters, and allocator overhead.
const OVERHEAD_BYTES: usize = 112;
/// The share of the records' cache for those that were used again. The rest is a queue, in which
/// prefetched records must last until their list reaches them.
const HOT_SHARE: f64 = 0.3;

type Key = [u8; KEY_BYTES];

/// Caches records, and values computed from them.
pub(super) struct RecordCache {
    records: WeightedCache<Key>,
    together: WeightedCache<RecordsKey>,
    /// Decompressed blocks, by file number and block number.
    blocks: WeightedCache<(u64, usize)>,
}

/// Clients cannot choose the keys, which are revisions, so a fast hasher is safe.
type WeightedCache<K> = Cache<K, Bytes, RecordWeigher, FxBuildHasher>;

/// Creates a cache for entries of about that size.
fn cached<K: Eq + Hash>(bytes: u64, entry_bytes: u64) -> WeightedCache<K> {
    let entries = (bytes / entry_bytes) as usize;
    Cache::with(entries, bytes, RecordWeigher, FxBuildHasher, DefaultLifecycle::default())
}

#[derive(Clone)]
struct RecordWeigher;

impl<K> Weighter<K, Bytes> for RecordWeigher {
    fn weight(&self, _: &K, bytes: &Bytes) -> u64 {
        (bytes.len() + OVERHEAD_BYTES) as u64
    }
}

impl RecordCache {
    pub(super) fn new() -> Self {
        let most = MemoryBudget::new(None, u64::MAX);
        let options = OptionsBuilder::new()
            .estimated_items_capacity((most.records / 640) as usize)
            .weight_capacity(most.records)
            .hot_allocation(HOT_SHARE)
            .build();
        let options = options.expect("both capacities are set");
        Self {
            records: Cache::with_options(
                options,
                RecordWeigher,
                FxBuildHasher,
                DefaultLifecycle::default(),
            ),
            together: cached(most.ranges, 16 << 10),
            blocks: cached(most.blocks, 256 << 10),
        }
    }

    pub(super) fn fit(&self, budget: MemoryBudget) {
        let before = self.records.capacity();
        // Changing a capacity visits the whole cache, so changes of up to an eighth are skipped.
        if budget.records.abs_diff(before) > before / 8 {
            self.records.set_capacity(budget.records);
            self.together.set_capacity(budget.ranges);
            self.blocks.set_capacity(budget.blocks);
        }
    }

    /// Returns the values of a block from the cache, or from `read`.
    pub(super) fn block<E>(
        &self,
        name: (u64, usize),
        read: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let read = || read().inspect(|values| self.blocks.insert(name, values.clone()));
        self.blocks.get(&name).map_or_else(read, Ok)
    }

    /// Returns a record from the cache, or from `read`, and does not keep it.
    pub(super) fn record_once<E>(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let cached = Key::try_from(key).ok().and_then(|key| self.records.get(&key));
        cached.map_or_else(read, |record| Ok(Some(record)))
    }

    /// Returns a record from the cache, or from `read`.
    pub(super) fn record<E>(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let cached = Key::try_from(key).ok().and_then(|key| self.records.get(&key));
        cached.map_or_else(|| self.keep_found(key, read()), |record| Ok(Some(record)))
    }

    /// Like [`record`](Self::record), but does not count as another use: a long list would displace
    /// the records that are used often, and those that it has prefetched.
    pub(super) fn listed_record<E>(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let cached = Key::try_from(key).ok().and_then(|key| self.records.peek(&key));
        cached.map_or_else(|| self.keep_found(key, read()), |record| Ok(Some(record)))
    }

    fn keep_found<E>(
        &self,
        key: &[u8],
        read: Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        read.inspect(|found| found.iter().for_each(|record| self.keep(key, record)))
    }

    /// Caches a record, if that is worth it.
    pub(super) fn keep(&self, key: &[u8], record: &Bytes) {
        if let Some(key) = Key::try_from(key).ok().filter(|_| record.len() < RECORD_BYTES_MAX) {
            self.records.insert(key, record.clone());
        }
    }

    /// How many records of that size a list may prefetch: as many as fill half of the cache.
    pub(super) fn prefetched_max(&self, record_bytes: usize) -> u64 {
        self.records.capacity() / 2 / (record_bytes + OVERHEAD_BYTES) as u64
    }

    /// Returns the value computed from the records of that name: from the cache, or from `make`.
    pub(super) fn together<E>(
        &self,
        name: &RecordsKey,
        make: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        if let Some(made) = self.together.get(name) {
            return Ok(Some(made));
        }
        let made = make()?;
        made.iter().for_each(|made| self.together.insert(*name, made.clone()));
        Ok(made)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(record_cache: &RecordCache, key: &[u8], bytes: usize) -> (usize, bool) {
        let mut is_read = false;
        let found = record_cache.record(key, || {
            is_read = true;
            Ok::<_, ()>(Some(Bytes::from(vec![1; bytes])))
        });
        (found.unwrap().unwrap().len(), is_read)
    }

    #[test]
    fn a_record_is_read_once() {
        let record_cache = RecordCache::new();
        assert_eq!(read(&record_cache, &[7; KEY_BYTES], 300), (300, true));
        assert_eq!(read(&record_cache, &[7; KEY_BYTES], 300), (300, false));
        assert_eq!(read(&record_cache, &[8; KEY_BYTES], 200), (200, true));
    }

    #[test]
    fn assembled_records_are_cached_by_key() {
        let record_cache = RecordCache::new();
        let mut makes = 0;
        let mut together = |name: RecordsKey, what: Option<&'static str>| {
            let made = record_cache.together(&name, || {
                makes += 1;
                Ok::<_, ()>(what.map(Bytes::from))
            });
            (made.unwrap(), makes)
        };
        assert_eq!(together([1; 7], Some("one")), (Some("one".into()), 1));
        assert_eq!(together([1; 7], Some("another")), (Some("one".into()), 1));
        assert_eq!(together([2; 7], None), (None, 2));
        assert_eq!(together([2; 7], Some("two")), (Some("two".into()), 3));
        assert_eq!(record_cache.together(&[3; 7], || Err(())), Err(()));
    }

    #[test]
    fn large_missing_and_non_record_rows_are_not_cached() {
        let record_cache = RecordCache::new();
        for key in [&[7; KEY_BYTES][..], &[7; KEY_BYTES + 1], b"name"] {
            assert_eq!(read(&record_cache, key, RECORD_BYTES_MAX), (RECORD_BYTES_MAX, true));
            assert_eq!(read(&record_cache, key, RECORD_BYTES_MAX), (RECORD_BYTES_MAX, true));
        }
        assert_eq!(record_cache.record(&[9; KEY_BYTES], || Ok::<_, ()>(None)), Ok(None));
        assert_eq!(record_cache.record(&[9; KEY_BYTES], || Err(())), Err(()));
        assert!(read(&record_cache, &[9; KEY_BYTES], 1).1);
    }

    #[test]
    fn memory_follows_the_size_of_the_data() {
        let record_cache = RecordCache::new();
        let fill = || {
            for number in 0..200_u8 {
                read(&record_cache, &[number; KEY_BYTES], RECORD_BYTES_MAX - 1);
            }
            record_cache.records.weight()
        };
        assert!(fill() > 2 << 20);
        record_cache.fit(MemoryBudget::new(None, 1 << 20));
        assert!(fill() <= 2 << 20);
        record_cache.fit(MemoryBudget::new(None, 1 << 30));
        assert!(fill() > 2 << 20);
    }

    #[test]
    fn records_read_only_once_are_not_cached() {
        let record_cache = RecordCache::new();
        let once = |key: &[u8]| record_cache.record_once(key, || Ok::<_, ()>(None)).unwrap();
        read(&record_cache, &[7; KEY_BYTES], 300);
        assert_eq!(once(&[7; KEY_BYTES]).map(|record| record.len()), Some(300));
        let found = || Ok::<_, ()>(Some(Bytes::from_static(b"r")));
        assert!(record_cache.record_once(&[8; KEY_BYTES], found).unwrap().is_some());
        assert_eq!(once(&[8; KEY_BYTES]), None);
    }

    #[test]
    fn memory_is_bounded() {
        let record_cache = RecordCache::new();
        let large = RECORD_BYTES_MAX - 1;
        let most = MemoryBudget::new(None, u64::MAX).records;
        for number in 0..3 * most / large as u64 {
            let mut key = [0; KEY_BYTES];
            key[..8].copy_from_slice(&number.to_be_bytes());
            read(&record_cache, &key, large);
        }
        assert!(record_cache.records.weight() <= most);
        assert!(record_cache.records.weight() > most / 2);
    }
}
