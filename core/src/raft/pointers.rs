//! The indexes that mark a member's progress through its log, and the order they must always keep.

use crate::error::StorageFault;
use crate::ids::LogIndex;
use crate::invariants::require;

/// Log indexes. Each field is the last entry that its description applies to.
///
/// ```text
/// purged <= snapshot <= stored <= applied <= committed <= accepted
///                                 applied <= persisted <= accepted
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pointers {
    /// Removed from memory.
    pub(crate) purged: LogIndex,
    /// Covered by the snapshot, after which the log on disk may start.
    pub(crate) snapshot: LogIndex,
    /// Durable in the store.
    pub(crate) stored: LogIndex,
    /// Applied in memory by `State`, the state machine that executes entries.
    pub(crate) applied: LogIndex,
    /// Committed, as far as this member knows.
    pub(crate) committed: LogIndex,
    /// Durable in this member's log.
    pub(crate) persisted: LogIndex,
    /// In this member's log.
    pub(crate) accepted: LogIndex,
}

impl Pointers {
    /// Checks the order of the indexes. A member that violates it must stop.
    pub(crate) fn check_order(&self) -> Result<(), StorageFault> {
        let main =
            [self.purged, self.snapshot, self.stored, self.applied, self.committed, self.accepted];
        let local = [self.applied, self.persisted, self.accepted];
        require!(main.is_sorted() && local.is_sorted(), "log positions out of order: {self:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_positions_out_of_order_are_refused() {
        let good = Pointers {
            purged: LogIndex(1),
            snapshot: LogIndex(1),
            stored: LogIndex(2),
            applied: LogIndex(3),
            committed: LogIndex(5),
            persisted: LogIndex(4),
            accepted: LogIndex(6),
        };
        assert_eq!(good.check_order(), Ok(()));
        assert!(Pointers { purged: LogIndex(2), ..good }.check_order().is_err());
        assert!(Pointers { applied: LogIndex(5), ..good }.check_order().is_err());
        assert!(Pointers { committed: LogIndex(7), ..good }.check_order().is_err());
        assert!(Pointers { persisted: LogIndex(7), ..good }.check_order().is_err());
    }
}
