//! Members of two releases, which apply some entries by different rules.

use quorate_core::member::ApplyRules;

use super::*;

/// The rules that each member has stored.
fn stored(cluster: &Cluster) -> Vec<u8> {
    let key = (Table::Meta, "quorate.layout".into());
    cluster.members().map(|member| *member.disk.store.0[&key].last().unwrap()).collect()
}

/// Members 1 and 2 are upgraded, and 3 is not.
fn half_upgraded() -> Cluster {
    start(3, |config| {
        if config.member == M3 {
            config.rules_known = ApplyRules::First;
        }
    })
}

/// Restarts member 3 as the release that knows these rules, and waits.
fn restart_third(cluster: &mut Cluster, rules_known: ApplyRules) {
    cluster.config(M3).rules_known = rules_known;
    cluster.restart(M3).unwrap();
    wait(cluster, 5);
}

#[test]
fn rules_change_for_all_once_all_know_them() {
    let mut cluster = half_upgraded();
    assert_eq!(stored(&cluster), [1, 1, 1]);
    restart_third(&mut cluster, ApplyRules::NEWEST);
    assert_eq!(stored(&cluster), [3, 3, 3]);
    cluster.put(M1, "k", "w").unwrap();
    wait(&mut cluster, 5);
    assert_sound(&mut cluster);

    // There is no way back.
    cluster.config(M3).rules_known = ApplyRules::First;
    let why = cluster.restart(M3).unwrap_err().what;
    assert!(why.starts_with("the store has layout 3"), "{why}");
}

#[test]
fn an_older_release_that_comes_back_gets_no_entries_and_is_repaired_later() {
    let mut cluster = half_upgraded();
    let old_rows = cluster.crash(M3).store.clone();
    restart_third(&mut cluster, ApplyRules::NEWEST);
    // Its store is as old as before the change of rules, which it does not understand.
    cluster.crash(M3).store = old_rows;
    restart_third(&mut cluster, ApplyRules::First);
    assert_eq!(stored(&cluster), [3, 3, 1]);
    let outdated = |is_outdated| Note::MemberOutdated { member: M3, is_outdated };
    assert!(cluster.member(M1).outbox.notes.contains(&outdated(true)));
    let log = cluster.member(M3).disk.log.entries.clone();
    cluster.put(M1, "k", "w").expect("writes go on");
    wait(&mut cluster, 1);
    assert_eq!(cluster.member(M3).disk.log.entries, log);
    assert_eq!(alarms(&mut cluster), []);

    restart_third(&mut cluster, ApplyRules::NEWEST);
    assert!(cluster.member(M1).outbox.notes.contains(&outdated(false)));
    repair(&mut cluster, M3);
    assert_eq!(stored(&cluster), [3, 3, 3]);
}

#[test]
fn leases_get_grant_indexes_only_once_all_members_know_them() {
    let mut cluster = half_upgraded();
    let grant = |cluster: &mut Cluster, id: i64| {
        cluster.call(M1, Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 60 })).unwrap();
        wait(cluster, 5);
        assert_sound(cluster);
        let key = (Table::Lease, id.to_be_bytes().to_vec().into());
        pb::GrantIndexes::decode(cluster.member(M1).disk.store.0[&key].clone()).unwrap().indexes
    };
    restart_third(&mut cluster, ApplyRules::Etcd);
    assert_eq!(stored(&cluster), [2, 2, 2]);
    assert_eq!(grant(&mut cluster, 7), [0; 0]);

    restart_third(&mut cluster, ApplyRules::NEWEST);
    assert_eq!(stored(&cluster), [3, 3, 3]);
    let next = cluster.member(M1).view().facts().applied.get() + 1;
    assert_eq!(grant(&mut cluster, 8), [next]);
}

#[test]
fn founder_that_has_not_met_etcd_follows_the_one_that_has() {
    let mut cluster = Cluster::new(3, |config| {
        if config.member == M1 {
            config.etcd_members = vec![M3];
        }
    });
    cluster.crash(M3);
    wait(&mut cluster, 10);
    cluster.put(M1, "k", "v").unwrap();
    wait(&mut cluster, 5);
    assert_eq!(stored(&cluster)[..2], [2, 2]);
    assert_eq!(alarms(&mut cluster), []);
}
