//! Compares the figures of `quorate ctl usage`, which come from the in-memory key index, with the
//! stored records.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::View;
use quorate_core::error::StorageFault;
use quorate_core::schema::{RowKey, record};
use quorate_core::storage::Table;
use quorate_core::usage::{self, PrefixUses};
use quorate_proto::usage::{PrefixesRequest, Sizes};

use crate::world::table::Content;

/// Number of prefixes whose writes are counted. It is small, so that most counts are merged.
const COUNTED_PREFIXES: usize = 4;

struct Version {
    key: Bytes,
    bytes: u64,
    is_live: bool,
}

/// Checks the usage report of `view`, a member's picture of its keys, against its store. Each
/// stored version is counted as one recent write.
pub(super) fn check(view: &View, store: &Content) -> Result<(), String> {
    let versions = load_versions(store).map_err(|fault| fault.what)?;
    let mut writes = PrefixUses::<COUNTED_PREFIXES>::default();
    versions.iter().for_each(|version| writes.add(&version.key, 1, version.bytes));
    let writes = writes.into_list();
    for only_children in [false, true] {
        let request = PrefixesRequest { only_children, ..PrefixesRequest::default() };
        let report = usage::prefixes(view.kv(), &request, &writes).map_err(|fault| fault.what)?;
        let total = sum(versions.iter());
        if report.total != Some(total) {
            return Err(format!("reports a usage of {:?}, and stores {total:?}", report.total));
        }
        for row in report.rows {
            let stored = sum(versions.iter().filter(|version| match row.is_key {
                true => version.key == row.prefix,
                false => version.key.starts_with(&row.prefix),
            }));
            if row.sizes.map(exact_part) != Some(exact_part(stored)) {
                return Err(format!("reports a usage of {row:?}, and stores {stored:?}"));
            }
        }
    }
    Ok(())
}

fn load_versions(store: &Content) -> Result<Vec<Version>, StorageFault> {
    let mut seen = BTreeSet::new();
    let mut versions = Vec::new();
    for row in store.rows_of(Table::Key).into_iter().rev() {
        let record = row.value.unwrap_or_default();
        let key = record::load(&record)?.key;
        // Only a restore writes such a record, which no client sees.
        if key.is_empty() {
            continue;
        }
        let is_newest = seen.insert(key.clone());
        let is_live = is_newest && !RowKey::parse(&row.key)?.is_tombstone;
        versions.push(Version { key, bytes: record.len() as u64, is_live });
    }
    Ok(versions)
}

fn sum<'a>(versions: impl Iterator<Item = &'a Version>) -> Sizes {
    let mut sizes = Sizes::default();
    for version in versions {
        sizes.writes += 1;
        sizes.written_bytes += version.bytes;
        if version.is_live {
            sizes.keys += 1;
            sizes.live_bytes += version.bytes;
        } else {
            sizes.history_bytes += version.bytes;
        }
    }
    sizes
}

/// Clears the counts of writes, which are not exact: they may be merged into a shorter prefix.
const fn exact_part(sizes: Sizes) -> Sizes {
    Sizes { writes: 0, written_bytes: 0, ..sizes }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::MemberId;
    use quorate_core::in_memory::Cluster;

    use super::*;

    #[test]
    fn usage_of_other_records_is_rejected() {
        let [(view, store), (_, other_key), (_, longer)] = ["a/1", "b/1", "a/10"].map(|key| {
            let mut cluster = Cluster::new(1, |_| ());
            cluster.put(MemberId(1), key, "value").unwrap();
            let member = cluster.member(MemberId(1));
            (member.view().clone(), Content::copied(&*member.disk.store).unwrap())
        });
        assert_eq!(check(&view, &store), Ok(()));
        assert!(check(&view, &other_key).unwrap_err().contains("a/1"));
        assert!(check(&view, &longer).is_err());
    }
}
