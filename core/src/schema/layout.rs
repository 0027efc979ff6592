//! The version of the store's content: a number that rises when a release changes what rows mean,
//! or how entries are applied to them.
//!
//! The number is in a row that etcd does not have. A store without the row was written before there
//! were numbers, and has the first layout; or an etcd member wrote it, and later entries are
//! applied by etcd's rules. The number stands for the [rules](ApplyRules) that later entries are
//! applied by. From layout 3 on, rows of leases have a [grant index](super::grant_indexes).

use alloc::format;

use bytes::Bytes;

use super::meta;
use crate::error::StorageFault;
use crate::member::ApplyRules;
use crate::storage::{StateRead, Table, Write};

/// The newest layout of this release.
pub const LAYOUT: u64 = ApplyRules::NEWEST.number();
/// Not in etcd.
pub(super) const NAME: &str = "quorate.layout";

/// Returns the rules by which later entries are applied to this store. A store without the row gets
/// the rules `unwritten`, and the row to write is returned, too. Fails if the store's rules are
/// newer than `known`.
pub(crate) fn check(
    snapshot: &dyn StateRead,
    known: ApplyRules,
    unwritten: ApplyRules,
) -> Result<(ApplyRules, Option<Write>), StorageFault> {
    let Some(number) = meta::load_number(snapshot, NAME)? else {
        return Ok((unwritten, Some(row(unwritten))));
    };
    let rules = ApplyRules::from_number(number).filter(|rules| *rules <= known);
    rules.map(|rules| (rules, None)).ok_or_else(|| {
        StorageFault::new(format!(
            "the store has layout {number}, and this release knows none after {}: start the \
             release that wrote it, or restore a snapshot it has made",
            known.number()
        ))
    })
}

/// Whether the store may keep its records in segments: files that each hold a range of revisions.
/// Releases that cannot read segments know only layouts before 3, and a member must be able to
/// return to such a release as long as its cluster uses one of those layouts.
pub fn allows_segments(snapshot: &dyn StateRead) -> Result<bool, StorageFault> {
    Ok(meta::load_number(snapshot, NAME)? >= Some(ApplyRules::GrantIndexes.number()))
}

/// The row that stores the rules.
pub(crate) fn row(rules: ApplyRules) -> Write {
    Write {
        table: Table::Meta,
        key: Bytes::from_static(NAME.as_bytes()),
        value: Some(meta::encode_number(rules.number())),
    }
}

#[cfg(test)]
mod tests {
    use core::ops::ControlFlow;

    use super::*;
    use crate::storage::Rows;

    /// A store with nothing but its layout row.
    struct LayoutOnlyStore(u64);

    impl StateRead for LayoutOnlyStore {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
            let is_asked = table == Table::Meta && key == NAME.as_bytes();
            Ok(is_asked.then(|| meta::encode_number(self.0)))
        }

        fn scan(
            &self,
            _: Table,
            _: &[u8],
            _: &[u8],
            _: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
        ) -> Result<(), StorageFault> {
            Ok(())
        }
    }

    #[test]
    fn a_store_of_a_newer_release_is_not_touched() {
        let check = |number, known| check(&LayoutOnlyStore(number), known, ApplyRules::First);
        assert_eq!(check(LAYOUT, ApplyRules::NEWEST), Ok((ApplyRules::NEWEST, None)));
        assert_eq!(check(1, ApplyRules::NEWEST), Ok((ApplyRules::First, None)));
        for (number, known) in [(LAYOUT + 1, ApplyRules::NEWEST), (2, ApplyRules::First)] {
            let fault = check(number, known).unwrap_err();
            assert!(fault.what.contains("start the release that wrote it"), "{fault:?}");
        }
    }

    #[test]
    fn store_without_a_layout_row_gets_one() {
        let checked = check(&Rows::default(), ApplyRules::NEWEST, ApplyRules::First);
        assert_eq!(checked, Ok((ApplyRules::First, Some(row(ApplyRules::First)))));
        let row = row(ApplyRules::First);
        assert_eq!((row.table, &row.key[..]), (Table::Meta, NAME.as_bytes()));
        assert_eq!(row.value, Some(meta::encode_number(1)));
    }
}
