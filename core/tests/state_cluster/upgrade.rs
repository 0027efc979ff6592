//! Members of two releases, which apply some entries by different rules.

use quorate_core::ApplyRules;

use super::*;

/// The rules that each member has stored.
fn stored(group: &Group) -> Vec<u64> {
    let key = (Table::Meta, Bytes::from_static(b"quorate.layout"));
    let row = |member: &Member| member.rows.0[&key].last().copied().map_or(0, u64::from);
    group.members.values().map(row).collect()
}

fn of_older(id: u64) -> Config {
    Config { rules_known: ApplyRules::First, ..config(id) }
}

/// Members 1 and 2 are upgraded, and 3 is not.
fn half_upgraded() -> Group {
    let mut group = Group::new(0);
    for id in 1..=3 {
        let config = if id == 3 { of_older(id) } else { config(id) };
        group.members.insert(MemberId(id), open_with(&config, members(3), Time(0)));
    }
    group.lead(MemberId(1));
    group.put("k", "v");
    group.wait(5);
    group
}

fn rows_of(group: &Group, id: u64) -> Rows {
    group.members[&MemberId(id)].rows.clone()
}

fn are_equal(group: &Group) -> bool {
    let digests = group.digests();
    digests.iter().all(|digest| *digest == digests[0])
}

#[test]
fn rules_change_for_all_once_all_know_them() {
    let mut group = half_upgraded();
    assert_eq!(stored(&group), [1, 1, 1]);
    let rows = rows_of(&group, 3);
    group.restart(&config(3), rows);
    group.wait(5);
    assert_eq!(stored(&group), [3, 3, 3]);
    group.put("k", "w");
    group.wait(5);
    assert!(are_equal(&group));
    assert_eq!(group.alarms(), []);

    // There is no way back: neither with these rows nor with those of another member.
    let newer = rows_of(&group, 3);
    let opened = State::open(&of_older(3), Arc::new(newer), group.now);
    let why = opened.err().unwrap().what;
    assert!(why.starts_with("the store has layout 3"), "{why}");
}

#[test]
fn an_older_release_that_comes_back_gets_no_entries_and_is_repaired_later() {
    let mut group = half_upgraded();
    let old_rows = rows_of(&group, 3);
    group.restart(&config(3), old_rows.clone());
    let before = group.last;
    group.wait(5);
    // Its data is as old as before the change of rules, which it does not understand.
    let missed = group.log.split_off(usize::try_from(before).unwrap());
    group.restart(&of_older(3), old_rows);
    group.feed(MemberId(3), StateInput::Committed { entries: missed });
    group.wait(5);
    assert_eq!(stored(&group), [3, 3, 1]);
    let outdated = |is_outdated| Note::MemberOutdated { member: MemberId(3), is_outdated };
    assert!(group.members[&MemberId(1)].notes.contains(&outdated(true)));
    assert_eq!(group.paused, [MemberId(3)]);
    assert_eq!(group.alarms(), [], "writes go on");

    let rows = rows_of(&group, 3);
    group.restart(&config(3), rows);
    group.put("k", "w");
    group.wait(2);
    assert!(group.members[&MemberId(1)].notes.contains(&outdated(false)));
    assert!(group.paused.is_empty());
    group.install(MemberId(3));
    group.wait(5);
    assert_eq!((stored(&group), group.alarms()), (vec![3, 3, 3], vec![]));
    assert!(are_equal(&group));
}

#[test]
fn leases_get_grant_indexes_only_once_all_members_know_them() {
    let mut group = half_upgraded();
    let grant = |group: &mut Group, id: i64| {
        let lease_grant = Some(pb::LeaseGrantRequest { id, ttl: 60 }.into());
        let request = pb::InternalRaftRequest { lease_grant, ..Default::default() };
        group.commit(request.encode_to_vec().into());
        group.wait(5);
        assert!(are_equal(group));
        let row = &rows_of(group, 1).0[&(Table::Lease, id.to_be_bytes().to_vec().into())];
        pb::GrantIndexes::decode(row.clone()).unwrap().indexes
    };
    let rows = rows_of(&group, 3);
    group.restart(&Config { rules_known: ApplyRules::Etcd, ..config(3) }, rows);
    group.wait(5);
    assert_eq!(stored(&group), [2, 2, 2]);
    assert_eq!(grant(&mut group, 7), [0; 0]);

    let rows = rows_of(&group, 3);
    group.restart(&config(3), rows);
    group.wait(5);
    assert_eq!(stored(&group), [3, 3, 3]);
    let next = group.last + 1;
    assert_eq!(grant(&mut group, 8), [next]);
    assert_eq!(group.alarms(), []);
}
