//! Decides whether a store may be opened, and what becomes of it when a snapshot replaces it.
//!
//! The *rules* are the version of the logic that applies entries, which also fixes the store's
//! layout. All members change to newer rules at the same entry.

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

/// Reads all records, to find damage, if the log is uncompacted and so could rebuild the store.
/// Only a start repairs from the log, so it must find the damage that a later read would. An
/// uncompacted log is short, so this check is quick.
pub fn check_records(store: &dyn StateRead, log: &LogContents) -> Result<(), StorageFault> {
    match log.metadata.index {
        LogIndex(0) => store.scan(Table::Key, &[], &[], &mut |_, _| ControlFlow::Continue(())),
        _ => Ok(()),
    }
}

/// Checks that the store changed to newer rules where the log says so. An older release may have
/// applied that entry without changing. The store then counts as damaged, before its differing
/// digest (the hash of its writes) makes the whole cluster refuse writes.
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
        Some((index, logged_rules)) if rules < logged_rules && logged_rules <= known => {
            Err(StorageFault::damage(format!(
                "an older release has applied entry {index} without changing to store layout {}",
                logged_rules.number()
            )))
        }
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

/// Whether a store must be kept when a snapshot replaces it. That is so if its member was *fenced*
/// for differing from the others: the store itself is intact.
pub fn is_kept_when_replaced(store: &dyn StateRead) -> bool {
    meta::load_number(store, meta::FENCED).is_ok_and(|index| index > Some(0))
}

/// Returns the lowest revision that a store with this row can have. A store's revision is the
/// maximum over all its rows.
pub fn revision_in(table: Table, key: &[u8], value: &[u8]) -> i64 {
    let compactions = [meta::SCHEDULED_COMPACT, meta::FINISHED_COMPACT].map(str::as_bytes);
    let revision = match table {
        Table::Key => key,
        Table::Meta if compactions.contains(&key) => value,
        _ => return 1,
    };
    RowKey::parse(revision).map_or(1, |row| row.at.main)
}
