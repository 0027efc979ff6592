//! Opens a data directory, for `Replica` and `State`.
//!
//! | Found | Result |
//! |---|---|
//! | no log, an empty store or none | [`create`]: a new member |
//! | no log, a store with content | refused: the log was lost |
//! | a store behind the log's end | entries after it are applied again |
//! | a store ahead of the log (a snapshot was installed last) | the log starts over after it |
//! | a store behind the log's beginning | it lost data, and counts as damaged |
//! | a damaged store | [`replace_store`], if the log or another member can fill a new one |
//! | a store with an unreadable block | it counts as damaged |
//! | any other error of the system | refused, and left as it is |
//! | a damaged log | refused, with file and offset: no other place has this member's votes |
//!
//! The offline tools create directories with [`begin`].
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_disk_recovery::*;

use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::has_other_voters;
use quorate_core::ids::LogIndex;
use quorate_core::output::Persist;
use quorate_core::storage::{
    Entry, HardState, LogRead as _, SnapshotMetadata, StateRead, Table, Write,
};

use super::store::Store;
use super::wal::{self, FoundLog, LogWriter};
use super::{DataDir, LogWrite, MemberIdentity, StateWrite};

/// The content of a data directory.
pub struct Recovered {
    /// The owner of the data.
    pub identity: MemberIdentity,
    /// The position up to which the store is durable.
    pub stored: SnapshotMetadata,
    /// The store's content, for opening `State`.
    pub snapshot: Arc<dyn StateRead>,
    /// The log's content, for opening `Replica`.
    pub log: FoundLog,
    /// For the log's thread.
    pub log_writer: LogWriter,
    /// For the store's thread.
    pub store: Store,
}

/// Reads the position up to which entries are applied in a store. The core knows which rows say so.
pub type ReadMetadata<'a> = &'a dyn Fn(&dyn StateRead) -> Result<SnapshotMetadata, StorageFault>;

/// Initialises the directory for a new member. The operation is atomic, even in a crash.
pub fn create(dir: &DataDir, identity: MemberIdentity) -> Result<(), StorageFault> {
    create_with(dir, identity, &wal::Settings::default())
}

/// Like [`create`], with these settings of the log.
pub(crate) fn create_with(
    dir: &DataDir,
    identity: MemberIdentity,
    settings: &wal::Settings,
) -> Result<(), StorageFault> {
    check_store_is_empty(dir)?;
    wal::create(dir.wal(), identity, settings)
}

/// Fails if the store has rows: a new log must never be combined with an old store.
pub(super) fn check_store_is_empty(dir: &DataDir) -> Result<(), StorageFault> {
    if has_rows(dir)? { Err(store_without_log(dir)) } else { Ok(()) }
}

/// Whether the store has any content.
pub(crate) fn has_rows(dir: &DataDir) -> Result<bool, StorageFault> {
    Ok(!Store::open(&dir.store())?.is_empty()?)
}

/// The refusal of a member whose log is lost.
pub(crate) fn store_without_log(dir: &DataDir) -> StorageFault {
    StorageFault::new(format!(
        "{} holds a store, but there is no log in {}: put the log back, or move the data \
         directory away and add the member anew",
        dir.member().display(),
        dir.wal().display()
    ))
}

/// Removes a log that has no entries, so that the directory can get another owner.
pub(crate) fn remove_blank_log(dir: &DataDir) -> Result<(), StorageFault> {
    wal::remove(dir.wal())
}

/// The initial data of a member that is created from those of another.
pub struct InitialData {
    /// The owner of the new directory.
    pub identity: MemberIdentity,
    /// The store's rows.
    pub rows: Arc<dyn StateRead>,
    /// The position up to which entries are applied in them.
    pub metadata: SnapshotMetadata,
    /// The entries after that position.
    pub entries: Vec<Entry>,
    /// Term, vote, commit.
    pub hard_state: HardState,
}

/// Initialises the directory with these rows, and a log that begins after them. Members that are
/// further behind need a snapshot, as after the installation of one. It takes several steps, which
/// the tools guard with a marker.
pub fn begin(dir: &DataDir, beginning: InitialData) -> Result<(), StorageFault> {
    let InitialData { identity, rows, metadata, entries, hard_state } = beginning;
    Store::create(&dir.store(), rows)?;
    let snapshot = Some(metadata);
    let hard_state = Some(hard_state);
    let first = Persist { snapshot, entries, hard_state, number: 0 };
    begin_log(dir, identity, first, &wal::Settings::default())
}

/// Creates a log with this content.
pub(super) fn begin_log(
    dir: &DataDir,
    identity: MemberIdentity,
    first: Persist,
    settings: &wal::Settings,
) -> Result<(), StorageFault> {
    wal::create(dir.wal(), identity, settings)?;
    let (_, _, mut log) = wal::open(dir.wal(), &SnapshotMetadata::default(), settings.clone())?;
    log.append(&[first]).map(drop)
}

/// Returns the owner of the directory. Reads only the beginning of the log.
pub fn read_identity(dir: &DataDir) -> Result<MemberIdentity, StorageFault> {
    wal::read_identity(dir.wal())
}

/// Opens an initialised directory.
pub fn open(
    dir: &DataDir,
    expected: Option<MemberIdentity>,
    metadata_of: ReadMetadata<'_>,
    settings: wal::Settings,
) -> Result<Recovered, StorageFault> {
    if let Some(expected) = expected {
        check_identity(dir, expected)?;
    }
    let mut store = Store::open(&dir.store())?;
    store.watch_disk_of(dir.wal());
    // The log may already have discarded entries up to the store's position, so the store must be
    // durable before it is used.
    store.sync()?;
    let snapshot = store.snapshot();
    let stored = metadata_of(snapshot.as_ref())?;
    let opened = wal::open(dir.wal(), &stored, settings);
    let (identity, log, log_writer) = opened.map_err(|fault| match fault.is_damage {
        true => store.place(fault),
        false => fault,
    })?;
    Ok(Recovered { identity, stored, snapshot, log, log_writer, store })
}

/// Returns the rows of a store that lacks everything before that point of the log.
pub type RowsAwaitingSnapshot<'a> = &'a dyn Fn(&SnapshotMetadata) -> Vec<Write>;

/// Replaces a store that cannot be read, and keeps it beside the new one. The new store is filled
/// from the log, if that is complete, or by a snapshot from the leader. If neither is possible,
/// returns the fault of the store.
pub fn replace_store(
    dir: &DataDir,
    found: StorageFault,
    rows_for: RowsAwaitingSnapshot<'_>,
) -> Result<(), StorageFault> {
    let metadata = wal::beginning(dir.wal())?;
    let mut rows = rows_for(&metadata);
    if metadata.index > LogIndex(0) {
        // The membership in the damaged store is newer than the log's, so it is used if it can
        // still be read.
        rows.extend(Store::rescue(&dir.store(), Table::Members).unwrap_or_default());
        let (identity, log, _) = wal::read(dir.wal(), &metadata)?;
        if !has_other_voters(&log.load(&metadata)?, identity.member) {
            return Err(refuse(found, metadata.index));
        }
    }
    let aside = Store::renew(&dir.store(), rows)?;
    tracing::warn!(
        error = found.what,
        set_aside = %aside.display(),
        log_from = metadata.index.get(),
        "the store is damaged: it is set aside, and filled again from the log or by the leader"
    );
    Ok(())
}

/// Creates the fault for a damaged store whose data no other member has.
fn refuse(found: StorageFault, log_from: LogIndex) -> StorageFault {
    let what = format!(
        "{}; the log begins after entry {log_from}, so it cannot fill another store, and no other \
         voting member can send a snapshot: restore a snapshot (`quorate utl snapshot restore`)",
        found.what
    );
    StorageFault { what, ..found }
}

fn check_identity(dir: &DataDir, expected: MemberIdentity) -> Result<(), StorageFault> {
    let found = read_identity(dir)?;
    if found == expected {
        return Ok(());
    }
    Err(StorageFault::new(format!(
        "{} belongs to member {} of cluster {}, not to member {} of cluster {}: point --data-dir \
         at the right place",
        dir.member().display(),
        found.member,
        found.cluster,
        expected.member,
        expected.cluster
    )))
}
