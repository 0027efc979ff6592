//! Everything in which a cluster at rest and its fresh copy must agree.
//!
//! An inventory has all rows and all facts, so a new table or fact is compared without new code.
//! It leaves out only what an election changes, and what belongs to clients or to one process.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_core::member::Facts;
use quorate_core::schema::{checksum, meta};
use quorate_core::storage::{Entry, EntryKind, Table, Write};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::duties::leases_of;
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::observe::Observer;

/// The rows of `meta` that each entry changes, also the empty one of a new leader.
const PROGRESS: [&str; 4] = [meta::CONSISTENT_INDEX, meta::TERM, "quorate.digest", checksum::NAME];
/// The most characters of an item that a failure shows.
const SHOWN_MAX: usize = 240;

/// Lists of items, each with its name.
pub(super) struct Inventory {
    texts: BTreeMap<String, Vec<String>>,
    rows: BTreeMap<String, Vec<Write>>,
}

impl Inventory {
    pub(super) fn compare(&self, copy: &Self) -> Result<(), String> {
        compare_lists(&self.texts, &copy.texts, Clone::clone)?;
        compare_lists(&self.rows, &copy.rows, |row| format!("{:?} = {:?}", row.key, row.value))
    }
}

fn compare_lists<T: PartialEq>(
    original: &BTreeMap<String, Vec<T>>,
    copy: &BTreeMap<String, Vec<T>>,
    show: fn(&T) -> String,
) -> Result<(), String> {
    for (name, own) in original {
        let other = copy.get(name).map_or(&[][..], Vec::as_slice);
        let mut pairs = (0..own.len().max(other.len())).map(|at| [own.get(at), other.get(at)]);
        if let Some(pair) = pairs.find(|[own, other]| own != other) {
            let [own, other] = pair.map(|item| item.map_or_else(|| "nothing".into(), show));
            return Err(format!(
                "a cluster at rest and its fresh copy differ in {name}: {own:.SHOWN_MAX$}, but \
                 {other:.SHOWN_MAX$} after a restart"
            ));
        }
    }
    Ok(())
}

/// The name of an entry's request. Elections and the time of leases are no duties, and have none.
pub(super) fn kind_of(entry: &Entry) -> Option<String> {
    if entry.kind != EntryKind::Normal {
        return Some("a membership change".into());
    }
    let mut request = InternalRaftRequest::decode(entry.data.clone()).ok()?;
    request.header = None;
    request.lease_checkpoint = None;
    let text = format!("{request:?}");
    let (before, _) = text.split_once(": Some(")?;
    before.rsplit(' ').next().map(String::from)
}

/// The facts that outlast a restart, a line for each value.
fn lasting_facts(facts: &Facts) -> Vec<String> {
    let mut facts = facts.clone();
    facts.forget_progress();
    (facts.watchers, facts.streams, facts.watchers_behind) = Default::default();
    // A single member learns this from its first read.
    facts.is_single_member = false;
    // Tokens and counters end with a process. The rows show users and sizes.
    (facts.auth, facts.counters, facts.db_size, facts.db_size_in_use) = Default::default();
    format!("{facts:#?}").lines().map(|line| line.trim_matches([' ', ',']).into()).collect()
}

impl<F: Factory, O: Observer> World<F, O> {
    /// `index` is the entry after which the copy was made.
    pub(super) fn inventory(&self, index: u64) -> Inventory {
        let mut texts = BTreeMap::new();
        let mut rows = BTreeMap::new();
        // Only the members that have met etcd give up their digest, by which segments are joined.
        let whole_after = if self.etcd.has_joined { u64::MAX } else { index };
        texts.insert("the bucket".into(), self.backups.describe_bucket(whole_after));
        // A compaction that the run does not wait for may come in one cluster only.
        let has_final_history = self.revisions_kept().is_some();
        let written = self.rest.written.iter().flatten();
        let written = written.filter(|kind| has_final_history || *kind != "compaction");
        texts.insert("the new entries of the log".into(), written.cloned().collect());
        for member in self.surviving_members().map(|node| &self.nodes[node]) {
            let id = member.id();
            let store = member.disk.store.snapshot();
            let facts = member.view.iter().flat_map(|view| lasting_facts(view.facts()));
            texts.insert(format!("the status of member {id}"), facts.collect());
            let leases = leases_of(member).map(|lease| format!("{} for {}", lease.id, lease.ttl));
            texts.insert(format!("the leases of member {id}"), leases.collect());
            // The rows of key metadata depend on the moments at which they were rewritten. Each
            // start compares their content with the records.
            for table in Table::ALL.into_iter().filter(|table| *table != Table::KeyMetadata) {
                let has_history = matches!(table, Table::Key | Table::Meta);
                let may_still_change = has_history && !has_final_history;
                if table == Table::Lease || may_still_change {
                    continue;
                }
                let mut kept = store.rows_of(table);
                kept.retain(|row| {
                    table != Table::Meta || PROGRESS.iter().all(|name| row.key != name)
                });
                rows.insert(format!("the table {table:?} of member {id}"), kept);
            }
        }
        Inventory { texts, rows }
    }
}
