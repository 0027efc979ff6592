//! Compaction: removes the history that no read from some revision on needs.
//!
//! A request moves the compacted revision at once; the rows are removed afterwards, in bounded
//! steps called *slices*. Rows of one key are removed oldest first, so that a restart at any moment
//! finds a valid history. A compaction requested while another runs is queued; the newest replaces
//! earlier ones.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::current_state::Mvcc;
use super::hash::{HASHES_MAX, HashWalk, KvHash};
use crate::error::{Refusal, StorageFault};
use crate::ids::Revision;
use crate::schema::meta;
use crate::storage::{Table, Write};

/// A compaction computes a hash only if the store has at most this many keys, or no more keys than
/// the compaction drops revisions. A hash reads the whole store, so a small compaction of a large
/// store would otherwise be expensive.
const HASHED_KEYS_MAX: u64 = 10_000;

/// A compaction under way.
#[derive(Debug)]
pub(super) struct Compaction {
    target: i64,
    /// The next key to look at.
    cursor: Vec<u8>,
    /// Hashes the history as it was before this compaction. `None` if the store is too large, or if
    /// this compaction was queued or resumed after a restart.
    hash: Option<HashWalk>,
    /// The target of the newest compaction that was requested while this one runs.
    queued: Option<i64>,
}

/// One step of a compaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Slice {
    /// Removed rows and the list of them for key metadata, rewritten metadata, or the end of the
    /// compaction. May be empty.
    pub writes: Vec<Write>,
    /// The compacted revision that this slice completes: once it is stored, clients that wait for
    /// that revision or an earlier one can be answered.
    pub finished: Option<Revision>,
}

impl Slice {
    /// Number of records it removes.
    pub fn rows_removed(&self) -> u64 {
        self.writes.iter().filter(|write| write.table == Table::Key).count() as u64
    }
}

impl Compaction {
    pub(super) fn resumed(target: i64) -> Self {
        Self { target, cursor: Vec::new(), hash: None, queued: None }
    }

    pub(super) fn check_invariants(&self, compacted: i64) {
        let Self { target, queued, .. } = *self;
        let is_consistent =
            queued.unwrap_or(target) == compacted && queued.is_none_or(|it| it > target);
        assert!(
            is_consistent,
            "{compacted} is compacted, but {target} and {queued:?} are under way"
        );
    }
}

impl Mvcc {
    /// Drops history before `revision`: from now on it cannot be read. Returns the rows that record
    /// this; [`compact_slice`](Self::compact_slice) does the rest.
    pub fn compact(&mut self, revision: Revision) -> Result<Vec<Write>, Refusal> {
        let target = revision.get();
        if target <= self.now.compacted {
            return Err(Refusal::Compacted);
        }
        if target > self.now.revision {
            return Err(Refusal::FutureRev);
        }
        match &mut self.compaction {
            Some(running) => running.queued = Some(target),
            None => {
                let changes = (target - self.now.compacted.max(0)).unsigned_abs();
                let hash = (self.now.index.live() <= changes.max(HASHED_KEYS_MAX))
                    .then(|| HashWalk::before_compaction(self.now.clone(), target));
                self.compaction = Some(Compaction { hash, ..Compaction::resumed(target) });
            }
        }
        self.now.compacted = target;
        // With this row, a restart refuses the same reads, and resumes the removals.
        Ok(alloc::vec![meta::encode_revision(meta::SCHEDULED_COMPACT, target)])
    }

    /// Goes on from a higher revision, and drops all history before it. The compacted revision
    /// alone stores the jump: a start takes it if no record is newer.
    pub(crate) fn raise(&mut self, revision: Revision) -> Vec<Write> {
        self.now.revision = self.now.revision.max(revision.get());
        self.compact(revision).unwrap_or_default()
    }

    /// Whether [`compact_slice`](Self::compact_slice) has anything to do.
    pub fn is_compacting(&self) -> bool {
        self.compaction.is_some() || self.metadata_table.is_rewriting() || self.is_sizing()
    }

    /// Continues the running compaction, if any: hashes or removes up to `work_max` records, of
    /// which large ones count as several when hashed; or rewrites a row of key metadata. The writes
    /// must be stored after all earlier ones. Counting the size of a prefix comes before all that.
    pub fn compact_slice(&mut self, work_max: usize) -> Result<Option<Slice>, StorageFault> {
        if self.is_sizing() {
            return self.size_slice(work_max).map(|()| Some(Slice::default()));
        }
        let Some(running) = &mut self.compaction else {
            return self.rewrite_key_metadata(work_max);
        };
        if let Some(hash) = &mut running.hash
            && !hash.is_finished()
        {
            hash.walk(work_max)?;
            return Ok(Some(Slice::default()));
        }
        let (swept, cuts) = self.now.index.sweep_keys(&running.cursor, running.target, work_max);
        let remove = |key| Write { table: Table::Key, key, value: None };
        let rows = swept.removed.iter().map(|row| remove(row.encode()));
        let writes = rows.chain(self.metadata_table.remove(&swept.removed)).collect();
        let mut slice = Slice { writes, finished: None };
        match swept.next {
            Some(next) => running.cursor = next,
            None => self.finish_compaction(&mut slice),
        }
        let keys = cuts.iter().flat_map(|cut| core::iter::repeat_n(&cut.key[..], cut.rows));
        self.remove_sizes(keys.zip(&swept.removed))?;
        Ok(Some(slice))
    }

    fn rewrite_key_metadata(&mut self, work_max: usize) -> Result<Option<Slice>, StorageFault> {
        if !self.metadata_table.is_rewriting() {
            return Ok(None);
        }
        let snapshot = self.now.records.snapshot();
        let writes =
            self.metadata_table.rewrite_next(snapshot.as_ref(), &self.now.index, work_max)?;
        Ok(Some(Slice { writes, finished: None }))
    }

    fn finish_compaction(&mut self, slice: &mut Slice) {
        let Some(running) = self.compaction.take() else { return };
        slice.writes.push(meta::encode_revision(meta::FINISHED_COMPACT, running.target));
        slice.finished = Some(Revision(running.target));
        if let Some(hash) = running.hash {
            self.remember_hash(hash.finish());
        }
        self.compaction = running.queued.map(Compaction::resumed);
    }

    fn remember_hash(&mut self, hash: KvHash) {
        let forgotten = (self.now.hashes.len() + 1).saturating_sub(HASHES_MAX);
        let kept = self.now.hashes.iter().skip(forgotten).copied();
        self.now.hashes = kept.chain([hash]).collect::<Arc<[_]>>();
    }
}
