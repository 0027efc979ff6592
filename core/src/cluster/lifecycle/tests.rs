use alloc::vec::Vec;
use alloc::{format, vec};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::*;
use crate::ids::{ClusterId, Term};
use crate::membership::MemberRecord;
use crate::start::Flags;
use crate::storage::SnapshotMetadata;
use crate::time::Duration;

const CLUSTER: ClusterId = ClusterId(0xc1);
const A: MemberId = MemberId(u64::MAX - 1);
const B: MemberId = MemberId(u64::MAX);
/// The last entry of each log.
const LAST: u64 = 10;

fn peer(id: MemberId) -> Peer {
    Peer { id, name: String::new(), peer_urls: vec![format!("http://{id}")] }
}

/// Takes all outputs, on a disk that writes at once.
fn drain(lifecycle: &mut Lifecycle) -> Vec<Output> {
    let mut outputs = Vec::new();
    while let Some(output) = lifecycle.poll_output() {
        match output {
            Output::Record(_) => lifecycle.handle(Time::ZERO, Input::Recorded),
            other => outputs.push(other),
        }
    }
    lifecycle.check_invariants();
    outputs
}

/// One of the members A and B, neither of which has published its name.
fn open(member: MemberId, stored: Option<Identity>, seed: u64, is_b_learner: bool) -> Lifecycle {
    let is_learner = |id: &u64| is_b_learner && *id == B.get();
    let (learners, voters) = [A.get(), B.get()].into_iter().partition(is_learner);
    let conf_state = ConfState { voters, learners, ..ConfState::default() };
    let metadata = SnapshotMetadata { index: LogIndex(LAST), term: Term(2), conf_state };
    let mut lifecycle = Lifecycle::new(Settings::default(), stored, seed);
    let opened = Opened { cluster: CLUSTER, member, ..Opened::default() };
    lifecycle.open(opened, &LogContents { metadata, ..LogContents::default() }, &[], Time::ZERO);
    let members = [A, B].map(|id| pb::Member {
        id: id.get(),
        peer_ur_ls: peer(id).peer_urls,
        is_learner: is_learner(&id.get()),
        ..pb::Member::default()
    });
    let members = members.into();
    let applied = LogIndex(LAST);
    lifecycle.observe(Arc::new(Facts {
        cluster: CLUSTER,
        member,
        members,
        applied,
        ..<_>::default()
    }));
    lifecycle
}

fn greeting_of(from: MemberId, lifecycle: &mut Lifecycle) -> Input {
    drain(lifecycle);
    let peer_urls = peer(from).peer_urls;
    let greeting = Greeting { cluster: CLUSTER, from, peer_urls, history: lifecycle.history() };
    Input::Greeted { greeting, identity: lifecycle.identity() }
}

#[test]
fn messages_count_only_when_their_directory_is_recorded() {
    let mut a = open(A, None, 1, false);
    drain(&mut a);
    a.handle(Time::ZERO, greeting_of(B, &mut open(B, None, 2, false)));
    assert!(matches!(a.poll_output(), Some(Output::Record(_))));
    assert!(!a.admits(B));
    a.handle(Time::ZERO, Input::Recorded);
    assert!(a.admits(B));
}

#[test]
fn only_another_directory_abstains_and_does_so_after_restarts_of_both_sides() {
    let mut a = open(A, None, 1, false);
    let mut b = open(B, None, 2, false);
    a.handle(Time::ZERO, greeting_of(B, &mut b));
    drain(&mut a);
    let stored =
        |lifecycle: &Lifecycle| Identity::parse(lifecycle.identity()?.to_text().as_bytes());
    let greeting = greeting_of(A, &mut open(A, stored(&a), 3, false));
    let abstains = |lifecycle: &mut Lifecycle| {
        drain(lifecycle)
            .iter()
            .any(|it| matches!(it, Output::ToReplica(ReplicaInput::DirectoryReplaced)))
    };
    for (file, is_emptied) in [(stored(&b), false), (None, true)] {
        let mut again = open(B, file, 4, false);
        again.handle(Time::ZERO, greeting.clone());
        assert_eq!(abstains(&mut again), is_emptied);
        assert_eq!(abstains(&mut open(B, stored(&again), 5, false)), is_emptied);
    }
}

#[test]
fn emptied_founder_does_not_found_again() {
    for is_known in [false, true] {
        let mut a = open(A, None, 1, false);
        if is_known {
            a.handle(Time::ZERO, greeting_of(B, &mut open(B, None, 2, false)));
        }
        drain(&mut a);
        let peers = vec![peer(A), peer(B)];
        let election_timeout = Duration::from_secs(1);
        let flags = Flags { cluster: CLUSTER, member: B, peers, is_new: true, election_timeout };
        let mut b = Lifecycle::new(Settings::default(), None, 3);
        b.start(Start::new(flags, None, Time::ZERO));
        b.handle_timeout(Time::ZERO);
        let Some(Output::Ask(question)) = b.poll_output() else { panic!("it asks nobody") };
        let outcome = Ok(Answer::default());
        let identity = a.identity();
        b.handle(Time::ZERO, Input::Answered { url: question.url, outcome, identity });
        let Some(Output::Decided(Ok(decision))) = b.poll_output() else { panic!("it waits") };
        assert_eq!(decision.is_founder, !is_known);
    }
}

#[test]
fn flood_of_directories_is_bounded() {
    let mut a = open(A, None, 1, false);
    for id in 1..500 {
        a.handle(Time::ZERO, greeting_of(MemberId(id), &mut open(MemberId(id), None, id, false)));
        drain(&mut a);
    }
    assert!(a.identity().unwrap().to_text().len() < 2_000);
}

/// Returns the only voter's actions if its learner gives one answer each second. An answer has the
/// learner's applied index, and whether it is a voter by now.
fn sole_voter_after(answers: &[Option<(u64, bool)>]) -> Vec<&'static str> {
    let mut a = open(A, None, 1, true);
    let mut outputs = Vec::new();
    for (second, answer) in (0..).zip(answers) {
        let now = Time::ZERO + Duration::from_secs(second);
        a.handle_timeout(now);
        outputs.extend(drain(&mut a));
        assert!(!a.speaks_to(B));
        let answer = answer.map(|(applied, is_voter)| {
            let client_urls = peer(B).peer_urls;
            let is_learner = !is_voter;
            let b = MemberRecord { id: B.get(), client_urls, is_learner, ..<_>::default() };
            let members = vec![b];
            let applied = LogIndex(applied);
            Answer { cluster: CLUSTER, members, applied, ..Answer::default() }
        });
        let url = peer(B).peer_urls.concat();
        let outcome = answer.ok_or_else(String::new);
        a.handle(now, Input::Answered { url, outcome, identity: None });
        outputs.extend(drain(&mut a));
    }
    let word = |output| match output {
        Output::ToReplica(ReplicaInput::RequireEntry { index: LogIndex(0), .. }) => Some("leads"),
        Output::Warn(_) => Some("warns"),
        Output::Stop { is_lasting: true, .. } => Some("stops"),
        _ => None,
    };
    outputs.into_iter().filter_map(word).chain(a.speaks_to(B).then_some("sends")).collect()
}

#[test]
fn sole_voter_sends_only_to_a_learner_that_is_not_ahead() {
    assert_eq!(sole_voter_after(&[Some((LAST, false))]), ["leads", "sends"]);
    assert_eq!(sole_voter_after(&[None]), ["leads"]);
    assert_eq!(sole_voter_after(&[None, Some((LAST, false))]), ["leads", "sends"]);
    assert_eq!(sole_voter_after(&[Some((LAST + 1, false))]), ["stops"]);
    assert_eq!(sole_voter_after(&[None, Some((LAST + 1, false))]), ["leads", "warns"]);
    assert_eq!(sole_voter_after(&[Some((LAST, true))]), ["stops"]);
    assert_eq!(sole_voter_after(&[None, Some((LAST, true))]), ["leads", "stops"]);
}

#[test]
fn sole_voter_gives_way_to_a_learner_that_still_applies_a_longer_log() {
    for (committed, leads) in [(LAST, true), (LAST + 1, false)] {
        let mut a = open(A, None, 1, true);
        a.handle_timeout(Time::ZERO);
        drain(&mut a);
        let cluster = CLUSTER.get();
        let member = B.get();
        let identity = Some(Identity { cluster, member, committed, ..Identity::default() });
        let outcome = Ok(Answer { cluster: CLUSTER, ..Answer::default() });
        let url = peer(B).peer_urls.concat();
        a.handle(Time::ZERO, Input::Answered { url, outcome, identity });
        let stops = drain(&mut a).iter().any(|output| matches!(output, Output::Stop { .. }));
        assert_eq!((!stops, a.speaks_to(B)), (leads, leads));
    }
}
