//! Whether a store may be opened, and what becomes of it when a snapshot replaces it.

use alloc::format;
use core::ops::ControlFlow;

use prost::Message as _;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use crate::error::StorageFault;
use crate::ids::LogIndex;
use crate::member::ApplyRules;
use crate::schema::{RowKey, layout, meta, stored_metadata};
use crate::storage::{Entry, EntryKind, LogContents, StateRead, Table};

/// Longest entry that can change the rules.
const RULES_ENTRY_BYTES_MAX: usize = 128;

/// Refuses the store of a newer release. It is not damaged, so it must not be set aside.
pub fn check_layout(
    store: &dyn StateRead,
    known: impl Into<ApplyRules>,
) -> Result<(), StorageFault> {
    layout::check(store, known.into(), ApplyRules::First).map(drop)
}

/// Reads all records if the log can fill another store. Only a start repairs from the log, so it
/// must find what a later read would. A log that is still whole is short, and so is this check.
pub fn check_records(store: &dyn StateRead, log: &LogContents) -> Result<(), StorageFault> {
    match log.metadata.index {
        LogIndex(0) => store.scan(Table::Key, &[], &[], &mut |_, _| ControlFlow::Continue(())),
        _ => Ok(()),
    }
}

/// Checks that the store went over to newer rules where the log says so. An older release that was
/// started too late has filled it without them. It then counts as damaged, before its digest makes
/// the whole cluster refuse writes.
pub fn check_rules_followed(
    store: &dyn StateRead,
    log: &LogContents,
    known: impl Into<ApplyRules>,
) -> Result<(), StorageFault> {
    let known = known.into();
    let (rules, _) = layout::check(store, known, ApplyRules::First)?;
    if rules == known {
        return Ok(());
    }
    let stored = stored_metadata(store)?.index;
    let mut applied = log.entries.iter().rev().skip_while(|entry| entry.index > stored);
    match applied.find_map(|entry| Some((entry.index, rules_of(entry)?))) {
        Some((index, due)) if rules < due && due <= known => Err(StorageFault::damage(format!(
            "an older release has applied entry {index} without changing to store layout {}",
            due.number()
        ))),
        _ => Ok(()),
    }
}

fn rules_of(entry: &Entry) -> Option<ApplyRules> {
    if entry.kind != EntryKind::Normal || entry.data.len() > RULES_ENTRY_BYTES_MAX {
        return None;
    }
    let request = InternalRaftRequest::decode(entry.data.clone()).ok()?;
    ApplyRules::from_number(request.cluster_version_set?.apply_rules)
}

/// Whether a store must be kept when a snapshot replaces it: it is sound, and merely differs.
pub fn is_kept_when_replaced(store: &dyn StateRead) -> bool {
    meta::load_number(store, meta::FENCED).is_ok_and(|index| index > Some(0))
}

/// The revision that a store with this row has at least. Its own is the highest of all its rows.
pub fn revision_in(table: Table, key: &[u8], value: &[u8]) -> i64 {
    let compactions = [meta::SCHEDULED_COMPACT, meta::FINISHED_COMPACT].map(str::as_bytes);
    let revision = match table {
        Table::Key => key,
        Table::Meta if compactions.contains(&key) => value,
        _ => return 1,
    };
    RowKey::parse(revision).map_or(1, |row| row.at.main)
}
