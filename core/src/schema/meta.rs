//! Rows of the table `meta`.

use alloc::format;

use bytes::Bytes;

use super::revision::{RevisionKey, RowKey};
use crate::error::StorageFault;
use crate::storage::{StateRead, Table, Write};

/// The last applied entry's index, as a number.
pub const CONSISTENT_INDEX: &str = "consistent_index";
/// That entry's term, as a number.
pub const TERM: &str = "term";
/// The Raft configuration as of that entry.
pub const CONF_STATE: &str = "confState";
/// The version of etcd whose layout the store has.
pub const STORAGE_VERSION: &str = "storageVersion";
/// The revision of the last compaction requested.
pub const SCHEDULED_COMPACT: &str = "scheduledCompactRev";
/// The revision of the last compaction finished.
pub const FINISHED_COMPACT: &str = "finishedCompactRev";

/// Not in etcd: present if this member is *fenced*, which means that it serves nothing until it is
/// repaired. The value is the index of the entry after which its state is known to be wrong, or 0
/// if its data is unreadable.
pub const FENCED: &str = "quorate.fenced";
/// Not in etcd: the [`Roster`](crate::member::Roster) of a cluster with `--join`: the wanted number
/// of voters, and the members that may be changed automatically.
pub const ROSTER: &str = "quorate.roster";
/// Not in etcd: the [`Limits`](crate::member::Limits) that operators have set.
pub(crate) const LIMITS: &str = "quorate.limits";

/// Encodes a number as 8 bytes, big endian.
pub fn encode_number(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Reads the number at `name`, if there is one.
pub fn load_number(snapshot: &dyn StateRead, name: &str) -> Result<Option<u64>, StorageFault> {
    load_number_of(snapshot, Table::Meta, name)
}

/// Reads the number at `name` of any table.
pub(crate) fn load_number_of(
    snapshot: &dyn StateRead,
    table: Table,
    name: &str,
) -> Result<Option<u64>, StorageFault> {
    let Some(row) = snapshot.get(table, name.as_bytes())? else { return Ok(None) };
    let bytes = <[u8; 8]>::try_from(row.as_ref()).map_err(|_| {
        StorageFault::new(format!("row {name} of {} has {} bytes", table.name(), row.len()))
    })?;
    Ok(Some(u64::from_be_bytes(bytes)))
}

/// The row that notes main revision `main` under `name`.
pub fn encode_revision(name: &'static str, main: i64) -> Write {
    Write {
        table: Table::Meta,
        key: Bytes::from_static(name.as_bytes()),
        value: Some(RevisionKey { main, sub: 0 }.encode()),
    }
}

/// Reads the main revision at `name`, if there is one.
pub fn load_revision(snapshot: &dyn StateRead, name: &str) -> Result<Option<i64>, StorageFault> {
    let Some(row) = snapshot.get(Table::Meta, name.as_bytes())? else { return Ok(None) };
    Ok(Some(RowKey::parse(&row)?.at.main))
}
