//! A deposed leader does not repeat the decisions that it derived from reports, and loses no query.

use quorate_proto::membershippb::DowngradeInfoSetRequest;
use quorate_proto::peer::Digest;

use super::*;

/// Lets a leader propose what `bring_about` leads to, loses that entry, and deposes the leader.
#[track_caller]
fn assert_not_repeated(
    bring_about: impl Fn(&mut Scripted),
    is_decision: fn(&pb::InternalRaftRequest) -> bool,
) {
    let mut state = Scripted::of_three();
    state.is_deaf = true;
    bring_about(&mut state);
    state.follow(Term(3));
    state.commit(Bytes::new());
    let decisions = state.sent.iter().filter(|(_, data)| {
        pb::InternalRaftRequest::decode(data.clone()).is_ok_and(|it| is_decision(&it))
    });
    let mut terms: Vec<_> = decisions.map(|(term, _)| *term).collect();
    terms.dedup();
    assert_eq!(terms, [TERM]);
}

#[test]
fn deposed_leader_does_not_set_the_version() {
    let downgrade = |state: &mut Scripted| {
        let set = DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".into() };
        state.commit_request(|it| it.downgrade_info_set = Some(set.into()));
        state.hear(2, Report::default());
        state.hear(3, Report::default());
    };
    assert_not_repeated(downgrade, |entry| entry.cluster_version_set.is_some());
}

#[test]
fn deposed_leader_raises_no_alarm_for_full_disks() {
    let fill = |state: &mut Scripted| {
        for member in [2, 3] {
            state.hear(member, Report { is_disk_low: true, ..Report::default() });
        }
    };
    assert_not_repeated(fill, |entry| entry.alarm.is_some());
}

#[test]
fn deposed_leader_raises_no_alarm_for_digests_without_a_majority() {
    let differ = |state: &mut Scripted| {
        let index = state.last;
        for _ in 0..30 {
            for member in [2, 3] {
                let digests = vec![Digest { index, digest: member }];
                state.hear(member, Report { digests, ..Report::default() });
            }
            state.wait(Duration::from_secs(1));
        }
    };
    assert_not_repeated(differ, |entry| entry.alarm.is_some());
}

#[test]
fn lease_query_is_answered_by_a_leader_that_was_elected_again_meanwhile() {
    let mut state = Scripted::led();
    state.grant(7, 60);
    state.is_deaf = true;
    let query = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
    assert_eq!(state.ask(Request::LeaseTimeToLive(query)), None);
    state.term = Term(3);
    state.tell(ToState::Role(Role { term: Term(3), leader: Some(MemberId(1)), is_leader: true }));
    let barrier = state.barriers.pop().unwrap();
    state.reach_barrier(barrier);
    assert_eq!(state.answer(state.token), None, "it has applied no entry of its new term");
    state.is_deaf = false;
    state.commit(Bytes::new());
    assert!(matches!(state.answer(state.token), Some(Ok(Response::LeaseTimeToLive(_)))));
}
