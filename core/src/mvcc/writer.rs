//! One mutation of the store: all writes of one request. They share a *main revision*, and are
//! numbered by sub-revisions within it.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::current_state::Mvcc;
use super::history_reads;
use super::index::Version;
use super::view::KvView;
use crate::history::{Changes, KeyRange};
use crate::ids::{LeaseId, Revision};
use crate::schema::{RevisionKey, record};
use crate::storage::{Table, Write};

/// Writes under one main revision, numbered in the order they are made; reads see earlier writes.
/// Always call [`finish`](Self::finish): the keys in memory change at once, but only `finish`
/// returns the rows for the disk.
pub struct Writer<'a> {
    mvcc: &'a mut Mvcc,
    before: i64,
    events: Vec<Event>,
    writes: Vec<Write>,
}

/// The result of a mutation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// The revision after the mutation; unchanged if there were no changes.
    pub revision: Revision,
    /// The changes, if there are any. A key's lease after the mutation is that of its last event:
    /// `kv.lease` for puts (0: none), none for deletions.
    pub changes: Option<Changes>,
    /// Rows to store, in one batch.
    pub writes: Vec<Write>,
}

/// A point of a mutation to return to.
pub(crate) struct Savepoint {
    view: KvView,
    changes: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(mvcc: &'a mut Mvcc) -> Self {
        let before = mvcc.now.revision;
        Self { mvcc, before, events: Vec::new(), writes: Vec::new() }
    }

    /// The current state, including what this mutation wrote so far. Its revision is the mutation's
    /// own after the first write.
    pub fn now(&self) -> &KvView {
        &self.mvcc.now
    }

    /// Sets a key.
    pub fn put(&mut self, key: &Bytes, value: &Bytes, lease: LeaseId) {
        let version = self.mvcc.now.index.put(key, self.next_revision_key());
        let kv = KeyValue {
            key: key.clone(),
            create_revision: version.created,
            mod_revision: version.at.main,
            version: version.number,
            value: value.clone(),
            lease: lease.get(),
        };
        let (record, kv) = record::encode_put(kv);
        self.events.push(history_reads::put(kv));
        self.write(version, record);
    }

    /// Deletes the keys of `range`, in order; returns how many there were.
    pub fn delete_range(&mut self, range: &KeyRange) -> u64 {
        let mut keys = Vec::new();
        let now = self.now();
        let _ = now.visit(range, &mut |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        for key in &keys {
            let version = Version::tombstone(self.next_revision_key());
            self.events.push(history_reads::deletion(key.clone(), version.at.main));
            self.mvcc.now.index.push(key, version);
            self.write(version, record::encode_tombstone(key.clone()));
        }
        keys.len() as u64
    }

    /// Ends the mutation.
    #[must_use = "the rows of a mutation must be stored"]
    pub fn finish(self) -> Outcome {
        let revision = Revision(self.mvcc.now.revision);
        for ((sub, event), write) in (0..).zip(&self.events).zip(&self.writes) {
            let at = RevisionKey { main: revision.get(), sub };
            let key_metadata = history_reads::key_metadata(at, event);
            self.mvcc.metadata_table.push(&key_metadata);
            self.mvcc.add_size(key_metadata.key, at, write.value.as_ref().map_or(0, Bytes::len));
        }
        let has_changes = !self.events.is_empty();
        let changes = has_changes.then(|| Changes { revision, events: self.events.into() });
        Outcome { revision, changes, writes: self.writes }
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint { view: self.now().clone(), changes: self.events.len() }
    }

    /// Undoes everything since the savepoint.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.mvcc.now = savepoint.view;
        self.events.truncate(savepoint.changes);
        self.writes.truncate(savepoint.changes);
    }

    fn next_revision_key(&self) -> RevisionKey {
        let sub = i64::try_from(self.events.len()).unwrap_or(i64::MAX);
        RevisionKey { main: self.before.saturating_add(1), sub }
    }

    /// Adds the record of a version that is already in the index.
    fn write(&mut self, version: Version, record: Bytes) {
        let now = &mut self.mvcc.now;
        now.revision = version.at.main;
        now.records.push(version.row(), record.clone());
        let key = version.row().encode();
        self.writes.push(Write { table: Table::Key, key, value: Some(record) });
    }
}
