//! Turns the rows of a past state into those of a new cluster: with raised revisions, without
//! alarms, and with other members.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::backup::{Origin, Point};
use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::membership::MemberRecord;
use quorate_core::mvcc::{RevisionKey, RowKey};
use quorate_core::schema::{encode_metadata, meta};
use quorate_core::storage::{HardState, SnapshotMetadata, StateRead, Table, Write};
use quorate_proto::raftpb::ConfState;

use super::archive::Archive;
use super::{Caller, Failure, explain, time};
use crate::bolt::as_saved;
use crate::clock::now_ms;
use crate::overlay::Overlay;

/// If the backup's newest time is further ahead of this machine's clock, the clocks cannot be
/// trusted to tell how long ago the backup ended.
const SKEW_MS_MAX: u64 = 3_600_000;

/// Returns the amount to add to this point's revision, so that it exceeds every revision that the
/// archive's clusters can have served.
pub fn bump(archive: &Archive, point: Point, has_peers: bool) -> Result<u64, Failure> {
    let highest = archive.inventory.highest();
    let now_ms = now_ms();
    if highest.time_ms <= now_ms + SKEW_MS_MAX {
        let first = archive.inventory.first_revision(point, now_ms, has_peers);
        return Ok(first.max(point.revision).abs_diff(point.revision));
    }
    let (now, remedy) = match archive.caller() {
        Caller::Command(_) => (time::show(now_ms), "set --bump-revision"),
        Caller::Server(_) => {
            ("over an hour earlier".into(), "run `quorate backup restore` with --bump-revision")
        }
    };
    Err(Failure::new(format!(
        "the backup ends at {}, but here it is {now}; correct this machine's clock, or {remedy}",
        explain::show(highest)
    )))
}

/// The rows that raise a store's revision to `main`, and mark all older ones as compacted.
pub fn raise_to(main: i64) -> Vec<Write> {
    let row = RowKey { at: RevisionKey::first_of(main), is_tombstone: false };
    let record = Write { table: Table::Key, key: row.encode(), value: Some(Bytes::new()) };
    vec![record, meta::encode_revision(meta::SCHEDULED_COMPACT, main)]
}

/// Returns the rows of a past state as a snapshot has them, plus the rows of [`raise_to`] and the
/// `origin`, which records where the new cluster's history branched off.
pub fn of_past(
    past: Arc<dyn StateRead>,
    raised: Vec<Write>,
    origin: Origin,
) -> Result<Arc<dyn StateRead>, StorageFault> {
    // Alarms are those of the old members. The new ones raise their own if the cause remains.
    let alarms = keys(&*past, Table::Alarm)?.into_iter();
    let cleared = alarms.map(|key| Write { table: Table::Alarm, key, value: None });
    let added = raised.into_iter().chain(cleared).chain([origin.row()]);
    Ok(Arc::new(Overlay::new(Arc::new(as_saved(&past)?), added)))
}

/// The rows of a snapshot, with the new cluster's members and position.
pub fn with_members(
    old: Arc<dyn StateRead>,
    peers: &[Peer],
) -> Result<Arc<dyn StateRead>, StorageFault> {
    let mut writes = Vec::new();
    for table in [Table::Members, Table::MembersRemoved] {
        let gone = keys(&*old, table)?.into_iter();
        writes.extend(gone.map(|key| Write { table, key, value: None }));
    }
    writes.extend(peers.iter().map(|peer| {
        let record = MemberRecord {
            id: peer.id.get(),
            peer_urls: peer.peer_urls.clone(),
            name: peer.name.clone(),
            ..MemberRecord::default()
        };
        record.row()
    }));
    writes.extend(encode_metadata(&metadata_of(peers)));
    Ok(Arc::new(Overlay::new(old, writes)))
}

/// The beginning of the log that belongs to the rows of [`with_members`].
pub fn log_start(peers: &[Peer]) -> (SnapshotMetadata, HardState) {
    let metadata = metadata_of(peers);
    let vote = peers.first().map_or(0, |peer| peer.id.get());
    let hard_state = HardState { term: metadata.term, vote, commit: metadata.index };
    (metadata, hard_state)
}

/// The position in a new cluster's log after the entries that add its members.
fn metadata_of(peers: &[Peer]) -> SnapshotMetadata {
    let voters = peers.iter().map(|peer| peer.id.get()).collect();
    SnapshotMetadata {
        index: LogIndex(peers.len() as u64),
        term: Term(1),
        conf_state: ConfState { voters, ..ConfState::default() },
    }
}

/// Returns all keys of a table.
fn keys(rows: &dyn StateRead, table: Table) -> Result<Vec<Bytes>, StorageFault> {
    let mut keys = Vec::new();
    rows.scan(table, &[], &[], &mut |key, _| {
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}
