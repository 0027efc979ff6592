//! Recovery after faults, in time and too late.

use quorate_core::ids::{LogIndex, Term};
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::Operation;
use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::oracle::tests::applied;

const A: MemberId = MemberId(1);
const B: MemberId = MemberId(2);

fn follows(member: MemberId, leader: Option<MemberId>) -> Observation {
    let role = Role { term: Term(2), leader, is_leader: leader == Some(member) };
    Observation::Role { member, role }
}

fn healed() -> Observation {
    Observation::Healed { quorum: vec![A, B] }
}

fn finished() -> Observation {
    Observation::Finished { quorum: vec![A, B] }
}

fn called(call: u64) -> Observation {
    let operation = Operation::Request(Request::Put(pb::PutRequest::default()));
    Observation::Called { client: ClientId(4), call: CallId(call), member: A, operation }
}

fn returned(call: u64, outcome: Outcome) -> Observation {
    Observation::Returned { client: ClientId(4), call: CallId(call), outcome }
}

/// The oracle's verdict on events, given with their time in seconds.
fn said(all: Vec<(u64, Observation)>) -> String {
    let mut oracle = Liveness::new(Pace::default());
    for (at, seen) in all {
        let at = Time::ZERO + Duration::from_secs(at);
        if let Err(violation) = oracle.observe(at, &seen) {
            assert_eq!(violation.verdict, Verdict::Liveness);
            return violation.what;
        }
    }
    "fine".to_owned()
}

#[test]
fn a_cluster_that_works_again_is_accepted() {
    let put = Outcome::Response(Response::Put(pb::PutResponse::default()));
    assert_eq!(
        said(vec![
            (0, follows(A, None)),
            (1, healed()),
            (5, follows(A, Some(B))),
            (6, follows(B, Some(B))),
            (12, called(1)),
            (13, returned(1, Outcome::Unknown)),
            (14, called(2)),
            (15, returned(2, put)),
            (16, applied(1, 7, 1)),
            (16, applied(2, 7, 1)),
            (20, finished()),
        ]),
        "fine"
    );
}

#[test]
fn member_that_is_removed_before_its_start_is_not_due() {
    let lists = |index, ids: &[MemberId]| {
        let list = ids.iter().map(|id| (*id, false)).collect();
        Observation::Members { member: A, index: LogIndex(index), list }
    };
    let after = |later| {
        let leads = follows(A, Some(A));
        said(vec![(0, lists(5, &[A, B])), (1, healed()), (2, later), (3, leads), (12, called(1))])
    };
    assert_eq!(after(lists(6, &[A])), "fine");
    assert_ne!(after(lists(4, &[A])), "fine", "an old list says nothing");
}

#[test]
fn no_common_leader_in_time_is_found() {
    assert_eq!(
        said(
            vec![(0, follows(A, Some(B))), (1, healed()), (5, follows(B, None)), (12, called(1)),]
        ),
        "no leader 10 election timeouts after healing: 1 follows 2 in term 2, 2 has none in term 2"
    );
}

#[test]
fn an_unserved_client_is_found() {
    let waiting = |calls, for_each: u64, second| {
        let mut seen = vec![(0, follows(A, Some(B))), (0, follows(B, Some(B))), (1, healed())];
        for call in 1..=calls {
            seen.push((12, called(call)));
            seen.push((12 + for_each, returned(call, Outcome::Unknown)));
        }
        seen.push((second, finished()));
        said(seen)
    };
    let after = |calls, second| waiting(calls, 2, second);
    let ends_at = |second| after(3, second);
    assert_eq!(waiting(3, 1, 25), "fine", "one link was slow for as long (seed 10137)");
    assert_eq!(after(2, 25), "fine", "two calls may be given up by chance");
    assert_eq!(ends_at(25), "client 4 was never served after healing");
    assert_eq!(ends_at(20), "fine", "its next call may have gone to a member that is lost");
}

/// A member that joins after the faults ended is not in the quorum.
#[test]
fn a_client_that_a_newcomer_serves_is_served() {
    let mut seen = vec![(0, follows(A, Some(B))), (0, follows(B, Some(B))), (1, healed())];
    for call in 1..=4 {
        seen.extend([(12, called(call)), (14, returned(call, Outcome::Unknown))]);
    }
    let Observation::Called { client, operation, .. } = called(5) else { unreachable!() };
    let member = MemberId(9);
    seen.push((15, Observation::Called { client, call: CallId(5), member, operation }));
    let answer = Outcome::Response(Response::Put(pb::PutResponse::default()));
    seen.extend([(16, returned(5, answer)), (30, finished())]);
    assert_eq!(said(seen), "fine");
}

#[test]
fn members_that_differ_at_the_end_are_found() {
    assert_eq!(
        said(vec![(1, applied(1, 7, 1)), (1, applied(2, 6, 2)), (2, finished())]),
        "members differ at the end: 1 at 7 with 0000000000000001, 2 at 6 with 0000000000000002"
    );
}
