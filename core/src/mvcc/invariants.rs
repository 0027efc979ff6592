//! The rules that the records of each batch for the store must keep. These checks run in
//! production, not only in tests.
//!
//! They concern only the rows that this process writes, so the store may begin with any content.

use super::{Mvcc, RevisionKey, RowKey};
use crate::error::StorageFault;
use crate::ids::Revision;
use crate::invariants::require;
use crate::storage::{Table, Write};

impl Mvcc {
    /// Checks that a batch has each revision after `before`, and removes only compacted records.
    /// `raised` lists the revisions to which a recovery has moved the store meanwhile without
    /// writing records. Gaps up to those revisions are allowed.
    pub(crate) fn check_batch(
        &self,
        before: Revision,
        raised: &[Revision],
        writes: &[Write],
    ) -> Result<(), StorageFault> {
        let revision = self.revision().get();
        let compacted = self.compacted().get();
        require!(compacted <= revision, "revision {compacted} is compacted at revision {revision}");
        let mut last = RevisionKey::last_of(before.get());
        for write in writes.iter().filter(|write| write.table == Table::Key) {
            let at @ RevisionKey { main, sub } = RowKey::parse(&write.key)?.at;
            if write.value.is_none() {
                require!(main <= compacted, "revision {main} is removed, but is not compacted");
                continue;
            }
            let is_first_after = |main: i64| at == RevisionKey::last_of(main).next();
            let follows = at == last.next()
                || is_first_after(last.main)
                || raised.iter().any(|raised| is_first_after(raised.get()));
            require!(follows, "change {sub} of revision {main} follows revision {}", last.main);
            last = at;
        }
        let stored = raised.iter().map(|raised| raised.get()).fold(last.main, i64::max);
        require!(stored == revision, "the store gets revision {stored}, but memory has {revision}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::ids::LeaseId;
    use crate::in_memory::Disk;
    use crate::invariants::broken;

    #[test]
    fn each_broken_rule_of_the_store_is_named() {
        let mut kv = Mvcc::open(Disk::default().store).unwrap();
        let [second, third] = ["a", "b"].map(|key| {
            let mut writer = kv.writer();
            writer.put(&key.into(), &Bytes::new(), LeaseId(0));
            writer.finish().writes.remove(0)
        });
        kv.compact(Revision(2)).unwrap();
        let removal = |write: &Write| Write { value: None, ..write.clone() };
        let sound = [second.clone(), removal(&second), third.clone()];
        assert_eq!(kv.check_batch(Revision(1), &[], &sound), Ok(()));
        for (before, write, what) in [
            (3, removal(&third), "revision 3 is removed, but is not compacted"),
            (3, third.clone(), "change 0 of revision 3 follows revision 3"),
            (1, third, "change 0 of revision 3 follows revision 1"),
            (1, second, "the store gets revision 2, but memory has 3"),
        ] {
            assert_eq!(kv.check_batch(Revision(before), &[], &[write]), Err(broken(what)));
        }
        kv.now.compacted = 4;
        let what = "revision 4 is compacted at revision 3";
        assert_eq!(kv.check_batch(Revision(3), &[], &[]), Err(broken(what)));
    }
}
