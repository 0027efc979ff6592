use quorate_core::Response;
use quorate_core::error::Refusal;
use quorate_core::member::Facts;
use quorate_io_sim::world::observe::Outcome;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfChangeType as Kind;

use super::*;
use crate::oracle::tests::change_entry;

const LEADER: MemberId = MemberId(1);

fn change(kind: Kind, id: u64) -> ConfChange {
    // A learner with a name would be a spare.
    let name =
        if kind == Kind::ConfChangeAddLearnerNode { String::new() } else { format!("m{id}") };
    let context = format!(r#"{{"id":{id},"name":"{name}","peerURLs":["u{id}"]}}"#).into();
    ConfChange { id: 0, r#type: kind.into(), node_id: id, context }
}

/// Voters 1 to 3 and learner 4. The leader counts these as active and caught up.
fn cluster(active: &[u64]) -> Admin {
    let mut admin = Admin::new(Duration::from_secs(1));
    let entry = |id| {
        let kind = if id == 4 { Kind::ConfChangeAddLearnerNode } else { Kind::ConfChangeAddNode };
        change_entry(id, 1, change(kind, id))
    };
    admin.clusters.commit(&[1, 2, 3, 4].map(entry));
    let active: Vec<_> = active.iter().copied().map(MemberId).collect();
    let followers = (Time(0), vec![Followers { in_sync: active.clone(), active }]);
    let running = RunningMember { applied: 4, committed: 4, followers, ..RunningMember::default() };
    admin.members.insert(LEADER, RunningMember { leader: Some(LEADER), ..running });
    admin
}

fn explains(active: &[u64], request: &Request, outcome: Outcome) -> bool {
    let mut admin = cluster(active);
    admin.open(CallId(1), LEADER, request);
    admin.calls[&CallId(1)].is_explained(&outcome, &admin.clusters)
}

#[test]
fn unsafe_changes_are_found() {
    let allows = |active, kind, id| cluster(active).check_change(LEADER, &change(kind, id)).is_ok();
    assert!(allows(&[1, 2], Kind::ConfChangeRemoveNode, 3));
    assert!(!allows(&[1, 2], Kind::ConfChangeRemoveNode, 2));
    assert!(allows(&[1, 2, 3], Kind::ConfChangeAddNode, 5));
    assert!(!allows(&[1, 2], Kind::ConfChangeAddNode, 5));
    assert!(allows(&[1, 2, 4], Kind::ConfChangeAddNode, 4));
    assert!(!allows(&[1, 2, 3], Kind::ConfChangeAddNode, 4));
    assert!(!allows(&[1, 2, 3], Kind::ConfChangeAddLearnerNode, 5));
}

#[test]
fn settings_decide_which_changes_are_allowed() {
    let mut admin = cluster(&[1, 2]);
    admin.rules = safety::Rules { learners_max: 2, is_strict: false };
    let allows = |kind, id| admin.check_change(LEADER, &change(kind, id)).is_ok();
    assert!(allows(Kind::ConfChangeRemoveNode, 2));
    assert!(allows(Kind::ConfChangeAddLearnerNode, 5));
    assert!(!allows(Kind::ConfChangeAddNode, 4), "a learner must still have caught up");
}

#[test]
fn refusals_need_a_reason() {
    let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 2 });
    assert!(explains(&[1, 2], &remove, Outcome::Refused(Refusal::Unhealthy)));
    assert!(!explains(&[1, 2, 3], &remove, Outcome::Refused(Refusal::Unhealthy)));
    assert!(!explains(&[1, 2], &remove, Outcome::Refused(Refusal::MemberNotFound)));
    assert!(!explains(&[1, 2], &remove, Outcome::Refused(Refusal::NotSupportedForLearner)));
    let to = |target_id| Request::MoveLeader(pb::MoveLeaderRequest { target_id });
    assert!(explains(&[1], &to(4), Outcome::Refused(Refusal::BadLeaderTransferee)));
    assert!(!explains(&[1], &to(2), Outcome::Refused(Refusal::BadLeaderTransferee)));
    assert!(!explains(&[1], &to(2), Outcome::Refused(Refusal::NotLeader)));
}

#[test]
fn answers_need_an_effect() {
    let to = |target_id| Request::MoveLeader(pb::MoveLeaderRequest { target_id });
    let moved = || Outcome::Response(Response::MoveLeader(<_>::default()));
    assert!(explains(&[1], &to(1), moved()) && !explains(&[1], &to(2), moved()));
    let alarms = vec![pb::AlarmMember { member_id: 1, alarm: 1 }];
    let raised = Response::Alarm(pb::AlarmResponse { header: None, alarms });
    let raise = Request::Alarm(pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 });
    assert!(!explains(&[1], &raise, Outcome::Response(raised)));
    let enable = Request::Downgrade(pb::DowngradeRequest { action: 1, version: "3.6".into() });
    assert!(!explains(&[1], &enable, Outcome::Response(Response::Downgrade(<_>::default()))));
}

#[test]
fn silent_follower_and_lost_name_are_found() {
    let mut admin = cluster(&[1]);
    admin.member(LEADER).heard.insert(MemberId(2), (Time(0), 4));
    let followers = Followers { active: vec![MemberId(2)], in_sync: vec![MemberId(2)] };
    assert_eq!(admin.check_followers(LEADER, Time(999_000_000), &followers), Ok(()));
    assert!(admin.check_followers(LEADER, Time(1_000_000_000), &followers).is_err());
    let cluster = admin.clusters.at(4).1;
    let mut members = cluster.members.shown();
    let facts = |members: &[pb::Member]| {
        let mut facts = Facts::default();
        facts.members = members.into();
        facts
    };
    assert_eq!(cluster.difference(&facts(&members)), None);
    members[0].name.clear();
    assert!(cluster.difference(&facts(&members)).is_some());
}
