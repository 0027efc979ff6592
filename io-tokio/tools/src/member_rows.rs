//! The members as etcd's database has them, which need not be those that etcd acts on.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use quorate_core::error::StorageFault;
use quorate_core::membership::MemberRecord;
use quorate_core::storage::{StateRead, Table};

/// Members by their IDs.
pub(crate) type Members = BTreeMap<u64, MemberRecord>;

pub(crate) fn load(rows: &dyn StateRead) -> Result<Members, StorageFault> {
    let mut found = Vec::new();
    rows.scan(Table::Members, &[], &[], &mut |_, json| {
        found.push(MemberRecord::load(json));
        ControlFlow::Continue(())
    })?;
    let by_id = found.into_iter().map(|record| record.map(|record| (record.id, record)));
    let unreadable = |error| StorageFault::new(format!("a member's row cannot be read: {error}"));
    by_id.collect::<Result<_, _>>().map_err(unreadable)
}

/// Says in a sentence each where the stored rows differ. Names and client URLs are left out,
/// because members publish those anew.
pub(crate) fn compare(stored: &Members, effective: &Members) -> Vec<String> {
    let label = |member: &MemberRecord| format!("{:x} ({})", member.id, member.name.escape_debug());
    let role = |member: &MemberRecord| if member.is_learner { "learner" } else { "voter" };
    let mut differences = Vec::new();
    for (id, member) in effective {
        let Some(row) = stored.get(id) else {
            differences.push(format!("the database lacks member {}", label(member)));
            continue;
        };
        if row.is_learner != member.is_learner {
            let label = label(member);
            let stored = role(row);
            let real = role(member);
            differences.push(format!("the database has the {real} {label} as a {stored}"));
        }
        if row.peer_urls != member.peer_urls {
            let label = label(member);
            let stored = row.peer_urls.join(",");
            differences.push(format!("the database has member {label} at its old URL {stored}"));
        }
    }
    let gone = stored.values().filter(|row| !effective.contains_key(&row.id));
    differences
        .extend(gone.map(|row| format!("the database has the former member {}", label(row))));
    differences
}
