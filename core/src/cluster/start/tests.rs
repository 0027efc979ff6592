use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::{format, vec};

use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::config::Peer;
use crate::input::Role;
use crate::machine::Machine;
use crate::member::Facts;
use crate::time::{Duration, Time};

const OURS: ClusterId = ClusterId(0xc1);
const OTHER: ClusterId = ClusterId(0xc2);

fn url(id: u64) -> String {
    format!("http://127.0.0.1:{id}")
}

fn peers(ids: &[u64]) -> Vec<Peer> {
    let peer =
        |&id: &u64| Peer { id: MemberId(id), name: format!("m{id}"), peer_urls: vec![url(id)] };
    ids.iter().map(peer).collect()
}

const fn history(first_revision: u64, first_entry: u64) -> HistoryId {
    HistoryId { first_revision, first_entry }
}

/// An answer to member 1 with these members, of which some are published.
fn answer(cluster: ClusterId, ids: &[u64], published: &[u64], history: HistoryId) -> Answer {
    let member = |&id: &u64| MemberRecord {
        id,
        peer_urls: vec![url(id)],
        client_urls: published.contains(&id).then(|| url(id + 100)).into_iter().collect(),
        ..MemberRecord::default()
    };
    let members = ids.iter().map(member).collect();
    let own_urls = vec![url(1)];
    Answer { cluster, members, own_urls, history: Some(history), ..Answer::default() }
}

fn greeting(cluster: ClusterId, from: u64, history: HistoryId) -> Greeting {
    Greeting { cluster, from: MemberId(from), peer_urls: vec![url(from)], history }
}

fn outcome(answers: &[(u64, Answer)], asked: &str) -> Result<Answer, String> {
    let found = answers.iter().find(|(id, _)| url(*id) == asked);
    found.map(|(_, answer)| answer.clone()).ok_or_else(|| "refused".to_string())
}

/// Runs the start of member 1 for up to a minute. Returns its outputs besides questions.
fn start(
    listed: &[u64],
    is_new: bool,
    log: Option<BlankLog>,
    greetings: &[Greeting],
    answers: &[(u64, Answer)],
) -> (Vec<StartOutput>, Duration) {
    let election_timeout = Duration::from_secs(1);
    let flags = Flags {
        cluster: OURS,
        member: MemberId(1),
        peers: peers(listed),
        is_new,
        election_timeout,
    };
    let mut start = Start::new(flags, log, Time::ZERO);
    let mut now = Time::ZERO;
    let mut outputs = vec![];
    while let Some(wake) = start.poll_timeout().filter(|_| now.since(Time::ZERO).as_secs() < 60) {
        now = wake.at;
        start.handle_timeout(now);
        while let Some(output) = start.poll_output() {
            let StartOutput::Ask(Question { url, .. }) = output else {
                outputs.push(output);
                continue;
            };
            start.handle(now, StartInput::Answered { outcome: outcome(answers, &url), url });
        }
        if now.since(Time::ZERO) >= Duration::from_secs(1) {
            greetings.iter().for_each(|it| start.handle(now, StartInput::Greeted(it.clone())));
        }
    }
    (outputs, now.since(Time::ZERO))
}

fn decided(cluster: ClusterId, ids: &[u64], is_founder: bool, has_served: bool) -> StartOutput {
    let member = MemberId(1);
    let peers = peers(ids);
    let unnamed = |peer| Peer { name: String::new(), ..peer };
    let peers = if is_founder { peers } else { peers.into_iter().map(unnamed).collect() };
    StartOutput::Decided(Ok(Decision { cluster, member, peers, is_founder, has_served }))
}

#[test]
fn member_at_new_urls_founds_without_asking() {
    let member = MemberId(1);
    let election_timeout = Duration::from_secs(1);
    let flags =
        Flags { cluster: OURS, member, peers: peers(&[1, 2, 3]), is_new: true, election_timeout };
    let mut start = Start::at_new_urls(flags, Time::ZERO);
    assert_eq!(start.poll_output(), Some(decided(OURS, &[1, 2, 3], true, false)));
    assert_eq!((start.poll_output(), start.poll_timeout().is_none()), (None, true));
}

#[test]
fn sole_member_founds_after_it_has_listened() {
    let listened = Duration::from_millis(1_500);
    let founds = (vec![decided(OURS, &[1], true, false)], listened);
    assert_eq!(start(&[1], true, None, &[], &[]), founds);
    assert_eq!(start(&[1], true, None, &[greeting(OTHER, 2, history(0, 0))], &[]), founds);
}

#[test]
fn stall_of_the_process_does_not_count_as_listening() {
    let election_timeout = Duration::from_secs(1);
    let flags = Flags {
        cluster: OURS,
        member: MemberId(1),
        peers: peers(&[1]),
        is_new: true,
        election_timeout,
    };
    let mut start = Start::new(flags, None, Time::ZERO);
    start.handle_timeout(Time::ZERO);
    start.handle_timeout(Time::ZERO + Duration::from_secs(60));
    assert_eq!(start.poll_output(), None);
}

#[test]
fn founders_that_all_answer_do_not_listen() {
    let answers = [(2, Answer::default()), (3, answer(OURS, &[1, 2, 3], &[], history(1, 0)))];
    let founds = (vec![decided(OURS, &[1, 2, 3], true, true)], Duration::ZERO);
    assert_eq!(start(&[1, 2, 3], true, None, &[], &answers), founds);
}

#[test]
fn wiped_first_member_never_founds_once_it_is_greeted() {
    let greetings = [greeting(OURS, 2, history(0, 0))];
    let answers = [(2, answer(OURS, &[1, 2, 3], &[1, 2, 3], history(0, 0)))];
    let blank = BlankLog { cluster: OURS, member: MemberId(1), is_first: false };
    for log in [None, Some(blank)] {
        let (joins, _) = start(&[1], true, log, &greetings, &answers);
        assert_eq!(joins, [decided(OURS, &[1, 2, 3], false, true)]);
        let (waits, _) = start(&[1], true, log, &greetings, &[]);
        assert!(matches!(&waits[..], [StartOutput::Warn(_)]), "{waits:?}");
    }
}

#[test]
fn wiped_member_joins_although_its_list_is_outdated() {
    let answers = [(2, answer(OTHER, &[1, 2, 3], &[1, 2, 3], history(1, 7)))];
    let (joins, _) = start(&[1, 2], false, None, &[], &answers);
    assert_eq!(joins, [decided(OTHER, &[1, 2, 3], false, true)]);
}

#[test]
fn forgotten_existing_is_named_and_founds_nothing() {
    let added = [(2, answer(OTHER, &[1, 2], &[2], history(1, 7)))];
    let (outputs, _) = start(&[1, 2], true, None, &[], &added);
    let [StartOutput::Warn(warning), joins] = &outputs[..] else { panic!("{outputs:?}") };
    assert!(warning.contains("--initial-cluster-state existing"), "{warning}");
    assert_eq!(*joins, decided(OTHER, &[1, 2], false, false));

    let served = [(2, answer(OTHER, &[1, 2], &[1, 2], history(1, 7)))];
    let (outputs, _) = start(&[1, 2], true, None, &[], &served);
    let [StartOutput::Decided(Err(StartRefusal::Contradiction(advice)))] = &outputs[..] else {
        panic!("{outputs:?}")
    };
    assert!(advice.contains("--initial-cluster-state existing"), "{advice}");
}

#[test]
fn empty_founder_joins_restored_members_of_either_program() {
    let quorate = answer(OURS, &[1, 2], &[], history(9, 0));
    let etcd = |revision| Answer { history: None, revision, ..quorate.clone() };
    for restored in [quorate.clone(), etcd(Some(9)), etcd(None)] {
        let (joins, _) = start(&[1, 2], true, None, &[], &[(2, restored)]);
        assert_eq!(joins, [decided(OURS, &[1, 2], false, false)]);
    }
    let joining = Answer { cluster: OURS, ..Answer::default() };
    let answers = [(2, answer(OURS, &[1, 2, 3], &[], history(9, 0))), (3, joining)];
    let (joins, _) = start(&[1, 2, 3], true, None, &[], &answers);
    assert_eq!(joins, [decided(OURS, &[1, 2, 3], false, false)], "all have answered");
    let (founds, _) = start(&[1, 2], true, None, &[], &[(2, etcd(Some(1)))]);
    assert_eq!(founds, [decided(OURS, &[1, 2], true, true)]);
}

#[test]
fn member_that_was_not_added_or_was_removed_is_refused() {
    let without = answer(OURS, &[2, 3], &[2, 3], history(1, 7));
    let refused = [StartOutput::Decided(Err(StartRefusal::NotListed(without.members.clone())))];
    for is_new in [true, false] {
        assert_eq!(start(&[1, 2], is_new, None, &[], &[(2, without.clone())]).0, refused);
    }
    let silent = StartRefusal::NoAnswer(format!("{}: refused", url(2)));
    assert_eq!(start(&[1, 2], false, None, &[], &[]).0, [StartOutput::Decided(Err(silent))]);
}

#[test]
fn member_that_joins_asks_a_busy_peer_again_for_twenty_seconds() {
    let decide = |busy_for: u64| {
        let peers = peers(&[1, 2]);
        let election_timeout = Duration::from_secs(1);
        let flags =
            Flags { cluster: OURS, member: MemberId(1), peers, is_new: false, election_timeout };
        let mut start = Start::new(flags, None, Time::ZERO);
        loop {
            let asked_at = start.poll_timeout().expect("a next round").at;
            start.handle_timeout(asked_at);
            let Some(StartOutput::Ask(Question { url, .. })) = start.poll_output() else {
                panic!()
            };
            let now = asked_at + Duration::from_secs(2);
            let outcome = match now.since(Time::ZERO).as_secs() < busy_for {
                true => Err("no answer".into()),
                false => Ok(answer(OURS, &[1, 2], &[2], history(1, 7))),
            };
            start.handle(now, StartInput::Answered { url, outcome });
            if let Some(StartOutput::Decided(decision)) = start.poll_output() {
                return decision.is_ok();
            }
        }
    };
    assert_eq!([decide(18), decide(24)], [true, false]);
}

#[test]
fn blank_log_keeps_its_owner() {
    let blank = BlankLog { cluster: OTHER, member: MemberId(1), is_first: true };
    for is_new in [true, false] {
        let (waits, _) = start(&[1], is_new, Some(blank), &[], &[]);
        assert_eq!(waits, [decided(OTHER, &[], false, false)]);
    }
}

/// Member 1 with these members. It leads if `applied` is beyond its initial entries.
fn running(ids: &[u64], history: HistoryId, applied: u64) -> HistoryCheck {
    let is_initial = applied == ids.len() as u64;
    let initial_index = is_initial.then_some(LogIndex(applied));
    let cluster = OURS;
    let member = MemberId(1);
    let own =
        Opened { cluster, member, peers: vec![], may_be_first: is_initial, initial_index, history };
    let member = |&id: &u64| pb::Member { id, peer_ur_ls: vec![url(id)], ..pb::Member::default() };
    let facts = Facts {
        members: ids.iter().map(member).collect(),
        applied: LogIndex(applied),
        role: Role { is_leader: !is_initial, ..Role::default() },
        ..Facts::default()
    };
    let mut check = HistoryCheck::new(own, Time::ZERO);
    check.observe(Arc::new(Facts { history, ..facts }));
    check
}

/// All peers greet, and answer one round. Returns the outputs besides questions.
fn meet(check: &mut HistoryCheck, answers: &[(u64, Answer)]) -> Vec<HistoryOutput> {
    let now = Time::ZERO + Duration::from_secs(1);
    let mut outputs = vec![];
    for (id, answer) in answers {
        let greeting = greeting(OURS, *id, answer.history.unwrap_or_default());
        check.handle(now, HistoryInput::Greeted(greeting));
    }
    check.handle_timeout(now);
    while let Some(output) = check.poll_output() {
        let HistoryOutput::Ask(Question { url, .. }) = output else {
            outputs.push(output);
            continue;
        };
        check.handle(now, HistoryInput::Answered { outcome: outcome(answers, &url), url });
    }
    outputs
}

fn stops(outputs: &[HistoryOutput]) -> Option<bool> {
    outputs.iter().find_map(|output| match output {
        HistoryOutput::Stop { is_lasting, .. } => Some(*is_lasting),
        _ => None,
    })
}

#[test]
fn second_founder_stops_and_the_grown_cluster_goes_on() {
    let grown = Answer { history: None, ..answer(OURS, &[1, 2, 3], &[1, 2, 3], history(0, 0)) };
    let mut second = running(&[1], history(1, 8), 9);
    assert!(!second.admits(MemberId(2)), "its entries would replace data");
    assert_eq!(stops(&meet(&mut second, &[(2, grown)])), Some(true));

    let mut healthy = running(&[1, 2, 3], history(1, 7), 9);
    let outputs = meet(&mut healthy, &[(2, answer(OURS, &[2], &[2], history(1, 8)))]);
    assert!(matches!(&outputs[..], [HistoryOutput::Warn(_)]), "{outputs:?}");
    assert!(!healthy.admits(MemberId(2)) && healthy.admits(MemberId(3)));
}

#[test]
fn member_yields_only_to_a_quorum_of_another_history() {
    let other = answer(OURS, &[1, 2, 3], &[2, 3], history(5, 8));
    let own = || running(&[1, 2, 3], history(1, 7), 9);
    assert_eq!(stops(&meet(&mut own(), &[(2, other.clone())])), None);
    assert_eq!(stops(&meet(&mut own(), &[(2, other.clone()), (3, other)])), Some(true));
    let initial = answer(OURS, &[1, 2, 3], &[], history(5, 0));
    assert_eq!(stops(&meet(&mut own(), &[(2, initial.clone()), (3, initial)])), None);
    let half = [2, 3].map(|id| (id, answer(OURS, &[1, 2, 3, 4], &[2, 3], history(5, 8))));
    assert_eq!(stops(&meet(&mut running(&[1, 2, 3, 4], history(1, 7), 9), &half)), None);
}

#[test]
fn restored_member_admits_only_peers_with_its_data() {
    let all = [1, 2, 3];
    let restored = || running(&all, history(5, 0), 3);
    let mut check = restored();
    assert!(!check.admits(MemberId(2)), "it has not answered");
    let alike = answer(OURS, &all, &[2], history(5, 8));
    let never_served = HistoryOutput::NeverServed { is_certain: false };
    assert_eq!(meet(&mut check, &[(2, alike)]), [never_served]);
    assert!(check.admits(MemberId(2)) && !check.admits(MemberId(3)));

    let began_empty = answer(OURS, &all, &[2, 3], history(1, 8));
    let empty_etcd = Answer { history: None, revision: Some(2), ..began_empty.clone() };
    let goes_on = answer(OURS, &all, &all, history(0, 0));
    let mut has_replaced_it = goes_on.clone();
    has_replaced_it.members[0].id = 9;
    for other in [began_empty, empty_etcd, goes_on, has_replaced_it] {
        assert_eq!(stops(&meet(&mut restored(), &[(2, other)])), Some(false));
    }
}

#[test]
fn emptier_of_two_unstarted_members_stops() {
    let initial = |revision| [(2, answer(OURS, &[1, 2], &[], history(revision, 0)))];
    assert_eq!(stops(&meet(&mut running(&[1, 2], history(1, 0), 2), &initial(5))), Some(false));
    let outputs = meet(&mut running(&[1, 2], history(5, 0), 2), &initial(1));
    assert!(matches!(&outputs[..], [HistoryOutput::Warn(_)]), "{outputs:?}");
}
