//! The outputs and facts by which a shell serves backups and warns operators.

use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::member::{ApplyRules, Note};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;

use crate::scripted::Scripted;

const IDS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[test]
fn backup_gets_every_entry_and_each_change_of_leadership() {
    let [first, second, without] = IDS;
    let mut cluster = Cluster::new(3, |config| {
        config.stands_first = config.member == first;
        config.has_backup = config.member != without;
    });
    cluster.put(first, "k", "v").unwrap();
    let transfer = pb::MoveLeaderRequest { target_id: second.get() };
    cluster.call(first, quorate_core::Request::MoveLeader(transfer)).unwrap();
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.member(without).outbox.backup, []);
    for (id, terms) in [(first, &[None, Some(2), None][..]), (second, &[None, Some(3)])] {
        let member = cluster.member(id);
        let (changes, leads): (Vec<_>, Vec<_>) = member.outbox.backup.drain(..).unzip();
        let changes = changes.concat();
        let facts = member.view().facts();
        assert!(changes.iter().map(|change| change.index).eq(1..=facts.applied.get()));
        assert!(changes.is_sorted_by(|one, next| one.digest == next.digest_before));
        assert_eq!(changes.last().unwrap().revision, 2);
        assert!(leads.iter().flatten().all(|it| it.timeline == facts.timeline));
        let mut led = Vec::from_iter(leads.iter().map(|leads| leads.as_ref().map(|it| it.term)));
        led.dedup();
        assert_eq!(led, terms);
    }
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.member(second).outbox.backup, [], "an idle member has no news");
}

#[test]
fn history_and_timeline_are_equal_within_a_cluster_and_differ_between_foundings() {
    let found = |boot| {
        let mut cluster = Cluster::new(3, |config| config.boot = boot);
        cluster.put(IDS[0], "k", "v").unwrap();
        cluster.restart(IDS[1]).unwrap();
        let facts = IDS.map(|id| cluster.member(id).view().facts().clone());
        let all = facts.map(|facts| (facts.history, facts.timeline));
        assert_eq!(all, [all[0]; 3]);
        all[0]
    };
    let (history, timeline) = found(1);
    let (later_history, later_timeline) = found(2);
    assert!(history.differs(later_history) && timeline != later_timeline);
    assert_eq!(history.first_revision, 1);
}

#[test]
fn each_ambiguous_role_is_noted_once() {
    let mut state = Scripted::with(|config| config.rules_known = ApplyRules::Etcd);
    state.lead();
    for name in ["r1", "r2"] {
        let add = pb::AuthRoleAddRequest { name: name.into() };
        state.commit_request(|it| it.auth_role_add = Some(add.into()));
        for count in 1..=15 {
            let key = "a".into();
            let range_end = format!("b{count}").into();
            let perm = Some(Permission { key, range_end, ..Permission::default() });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            state.shell.outbox.notes.clear();
            state.commit_request(|it| it.auth_role_grant_permission = Some(grant.into()));
            let note = (count == 13).then(|| Note::AmbiguousRole { role: name.into() });
            assert_eq!(state.shell.outbox.notes, note.as_slice(), "permission {count} of {name}");
        }
    }
}
