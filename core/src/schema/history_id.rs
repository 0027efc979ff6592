//! Tells two histories apart that have the same cluster ID. A *history* is everything that a
//! cluster has committed since it was founded or restored.
//!
//! The cluster ID is derived from the command-line flags, so a cluster that is founded or restored
//! again with the same flags gets the same ID. This row records how the cluster began, which
//! differs:
//!
//! ```text
//!   meta  quorate.history   first revision, hash of the entry that published the first member
//!                           (8 bytes each, big endian)
//! ```
//!
//! Invariants
//! - Each part is 0 for unknown, or the same on all members of one history for ever. A cluster that
//!   etcd or an earlier release began may have neither.
//! - The row is left out of the digest, the hash by which members compare their states, so members
//!   may lack it.

use bytes::Bytes;

use crate::error::StorageFault;
use crate::storage::{StateRead, Table, Write};

/// The row's name. Not in etcd.
pub const NAME: &str = "quorate.history";

/// How a history began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryId {
    /// The revision before the first leader: 1 if the cluster began empty, else its snapshot's.
    pub first_revision: u64,
    /// The hash of an entry that has its proposer's start time in it.
    pub first_entry: u64,
}

impl HistoryId {
    /// Whether both are known to be different histories.
    pub fn differs(self, other: Self) -> bool {
        let differ = |a: u64, b: u64| a != 0 && b != 0 && a != b;
        differ(self.first_revision, other.first_revision)
            || differ(self.first_entry, other.first_entry)
    }

    /// Whether the cluster began with a snapshot that had keys.
    pub const fn is_restored(self) -> bool {
        self.first_revision > 1
    }

    pub(crate) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let row = snapshot.get(Table::Meta, NAME.as_bytes())?.unwrap_or_default();
        let &[first_revision, first_entry] = row.as_chunks::<8>().0 else {
            return Ok(Self::default());
        };
        let first_revision = u64::from_be_bytes(first_revision);
        let first_entry = u64::from_be_bytes(first_entry);
        Ok(Self { first_revision, first_entry })
    }

    pub(crate) fn row(self) -> Write {
        let value = [self.first_revision, self.first_entry].map(u64::to_be_bytes).concat();
        let key = Bytes::from_static(NAME.as_bytes());
        Write { table: Table::Meta, key, value: Some(value.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Rows;

    #[test]
    fn history_id_round_trips() {
        let mut rows = Rows::default();
        let id = HistoryId { first_revision: 5, first_entry: 8 };
        assert_eq!(HistoryId::load(&rows), Ok(HistoryId::default()));
        rows.write(&[id.row()]);
        assert_eq!(HistoryId::load(&rows), Ok(id));
    }
}
