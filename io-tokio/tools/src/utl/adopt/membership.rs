//! Finds the members that etcd acts on, and the position of its database in its log.
//!
//! | etcd | Takes its members from |
//! |---|---|
//! | 3.7 | the rows of its database |
//! | 3.4 to 3.6 | its newest snapshot, and the entries of its log after that |
//!
//! The older releases leave rows outdated after a promotion, a new URL or a restore, and do not
//! always store raft's configuration or the term.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::etcd_log::{OldCall, replay_members};
use quorate_core::membership::MemberRecord;
use quorate_core::schema::{encode_metadata, meta, stored_metadata};
use quorate_core::storage::{Entry, LogRead as _, SnapshotMetadata, StateRead, Table, Write};
use quorate_io_tokio::disk::wal;
use quorate_io_tokio::overlay::Overlay;
use quorate_proto::raftpb::ConfState;

use super::old_snapshot::OldSnapshot;
use crate::command_line::Failure;
use crate::member_rows::{self, Members};

/// etcd's database, with the members that etcd acts on in place of the stored ones.
pub(super) struct EffectiveState {
    pub(super) rows: Arc<dyn StateRead>,
    pub(super) metadata: SnapshotMetadata,
    /// Where the stored rows of the members differ.
    pub(super) differences: Vec<String>,
    /// Whether the v2 API has had keys since the newest snapshot.
    pub(super) has_old_keys: bool,
}

pub(super) fn find(
    file: Arc<dyn StateRead>,
    snapshots: &Path,
    wal_dir: &Path,
) -> Result<EffectiveState, Failure> {
    let stored = stored_metadata(&*file)?;
    let version = file.get(Table::Meta, meta::STORAGE_VERSION.as_bytes())?;
    if version.is_some_and(|version| version.starts_with(b"3.7")) {
        return Ok(EffectiveState::at(file, stored)?);
    }
    let snapshot = OldSnapshot::newest(snapshots)?;
    let (_, log, _) = wal::read(wal_dir, &snapshot.metadata)?;
    let mut entries = log.load(&snapshot.metadata)?.entries;
    entries.retain(|entry| entry.index > snapshot.metadata.index);
    let (applied, later) = entries.split_at(entries.partition_point(|it| it.index <= stored.index));
    let last = applied.last().map(|entry| (entry.index, entry.term));
    let (index, term) = last.unwrap_or((snapshot.metadata.index, snapshot.metadata.term));
    if index != stored.index {
        return Err(Failure::new(format!(
            "its database has entry {}, but its log ends at entry {index}; if etcd has --wal-dir, \
             give that to adopt, too",
            stored.index
        )));
    }
    let known = stored_ids(&*file)?;
    let has_stored = |id: u64| known.contains(&Bytes::from(format!("{id:x}")));
    let replay = |rows: Arc<dyn StateRead>, entries: &[Entry]| {
        let writes = replay_members(&*rows, entries, &has_stored)?;
        Ok::<Arc<dyn StateRead>, StorageFault>(Arc::new(Overlay::new(rows, writes)))
    };
    let rows = replay(Arc::new(Overlay::new(file.clone(), reset(&known, &snapshot))), applied)?;
    // The rows of etcd 3.4 can also be ahead of the position that it has stored. So a difference
    // counts only if it remains after the rest of the log is replayed, too.
    let newest = member_rows::load(&*replay(rows.clone(), later)?)?;
    let stored_rows = member_rows::load(&*file)?;
    let mut differences = member_rows::compare(&stored_rows, &member_rows::load(&*rows)?);
    let lasting = member_rows::compare(&stored_rows, &newest);
    differences.retain(|difference| lasting.contains(difference));
    let has_old_write = entries.iter().any(|entry| OldCall::of(entry) == Some(OldCall::Write));
    let has_old_keys = snapshot.has_old_keys || has_old_write;
    let effective = EffectiveState::at(rows, SnapshotMetadata { term, ..stored })?;
    Ok(EffectiveState { differences, has_old_keys, ..effective })
}

impl EffectiveState {
    /// Gives the rows that position, and the configuration that follows from their members.
    fn at(rows: Arc<dyn StateRead>, position: SnapshotMetadata) -> Result<Self, StorageFault> {
        let conf_state = conf_state_of(&member_rows::load(&*rows)?);
        let metadata = SnapshotMetadata { conf_state, ..position };
        let mut writes = encode_metadata(&metadata);
        let of_etcd = [meta::TERM, meta::CONF_STATE].map(str::as_bytes);
        writes.retain(|write| of_etcd.contains(&&write.key[..]));
        let rows = Arc::new(Overlay::new(rows, writes));
        Ok(Self { rows, metadata, differences: Vec::new(), has_old_keys: false })
    }
}

fn conf_state_of(members: &Members) -> ConfState {
    let ids = |is_learner| {
        members.values().filter(|it| it.is_learner == is_learner).map(|it| it.id).collect()
    };
    ConfState { voters: ids(false), learners: ids(true), ..ConfState::default() }
}

/// The keys of all rows of present and removed members.
fn stored_ids(rows: &dyn StateRead) -> Result<BTreeSet<Bytes>, StorageFault> {
    let mut ids = BTreeSet::new();
    for table in [Table::Members, Table::MembersRemoved] {
        rows.scan(table, &[], &[], &mut |key, _| {
            ids.insert(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
    }
    Ok(ids)
}

/// The writes that replace these stored rows by those of a snapshot.
fn reset(stored: &BTreeSet<Bytes>, snapshot: &OldSnapshot) -> Vec<Write> {
    let mut writes = Vec::new();
    for table in [Table::Members, Table::MembersRemoved] {
        writes.extend(stored.iter().map(|key| Write { table, key: key.clone(), value: None }));
    }
    writes.extend(snapshot.members.values().map(MemberRecord::row));
    writes.extend(snapshot.removed.iter().map(|id| Write {
        table: Table::MembersRemoved,
        key: id.clone().into(),
        value: Some(Bytes::from_static(b"removed")),
    }));
    writes
}
