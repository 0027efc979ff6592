//! Mistakes in the settings, which `quorate-sim join` does not make.

use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::{format, vec};

use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::ids::{ClusterId, Term};
use crate::member::{Facts, Roster};
use crate::start::Opened;
use crate::time::Time;
use crate::{Machine, Role};

fn settings(own: &str, list: &str) -> Settings {
    let addresses: Vec<String> = list.split(' ').map(String::from).collect();
    Settings {
        name: own.into(),
        url: own.into(),
        initial_voters: addresses.len(),
        addresses,
        election_timeout: Duration::from_secs(1),
        ..Settings::default()
    }
}

fn empty(settings: Settings) -> Join {
    let seed = settings.url.as_bytes()[0].into();
    Join::new(settings, None, None, seed, Time::ZERO)
}

/// Runs the empty machines `a`, `b` and so on until the first decides, or for five seconds. A URL
/// with other letters leads to a cluster of its own. Returns the last words of `a`.
fn outcome(mut machines: Vec<Join>) -> String {
    let mut last = String::new();
    for now in (0..50).map(|tick| Time(tick * 100_000_000)) {
        for at in 0..machines.len() {
            machines[at].handle_timeout(now);
            while let Some(output) = machines[at].poll_output() {
                match output {
                    Output::Ask { url, profile } => {
                        let reply = |host: u8| match machines.get_mut(usize::from(host - b'a')) {
                            Some(other) => Reply::Profile(other.answer(&profile).into()),
                            None => Reply::Profile(running(host.into()).into()),
                        };
                        let replies = url.bytes().map(reply).collect();
                        machines[at].handle(now, Input::Answered { url, replies });
                    }
                    Output::Decided(it) => return format!("{} founders", it.peers.len()),
                    Output::Log(text) if at == 0 => last = text,
                    _ => {}
                }
            }
        }
    }
    last
}

fn running(cluster: u64) -> Profile {
    Profile { name: "other".into(), is_open: true, cluster, member: 9, ..Profile::default() }
}

#[test]
fn machines_found_a_cluster_only_if_they_agree() {
    let (a, b) = (|list| settings("a", list), |list| settings("b", list));
    let three = |it: Settings| Settings { initial_voters: 3, ..it };
    for (all, expected) in [
        (vec![a("a b"), b("b a")], "2 founders"),
        (vec![a("a b"), Settings { token: "other".into(), ..b("a b") }], "b would found another"),
        (vec![a("a b"), b("a b c"), settings("c", "a b c")], "b would found another"),
        (vec![three(a("ab")), three(b("ab"))], "needs 3 machines, and --join leads to 2"),
        (["a", "b", "c", "d"].map(|it| three(settings(it, "abcd"))).into(), "3 founders"),
        (vec![a("a x y")], "belong to different clusters"),
    ] {
        let outcome = outcome(all.into_iter().map(empty).collect());
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}

#[test]
fn machine_that_knows_of_a_cluster_founds_none() {
    let former = FormerCluster::of(&Facts { cluster: ClusterId(7), ..Facts::default() });
    let removed = Join::new(settings("a", "a"), None, Some(former), 1, Time::ZERO);
    let mut called = empty(settings("a", "a"));
    called.answer(&Profile { url: "a".into(), ..running(7) });
    for machine in [removed, called] {
        assert!(outcome(vec![machine]).contains("cluster 7 exists"));
    }
    assert_eq!(outcome(vec![empty(settings("a", "a"))]), "1 founders");
}

/// The only voter of cluster 1, which wants three.
fn leader() -> Autopilot {
    let (cluster, member) = (ClusterId(1), MemberId(1));
    let opened = Opened { cluster, member, ..Opened::default() };
    let mut leader = Autopilot::new(settings("a", "a b"), &opened, Time::ZERO);
    leader.observe(Arc::new(Facts {
        cluster,
        member,
        role: Role { term: Term(2), leader: Some(member), is_leader: true },
        members: [pb::Member { id: 1, peer_ur_ls: vec!["a".into()], ..<_>::default() }].into(),
        roster: Arc::new(Roster { version: 1, voters: 3, members: vec![1] }),
        is_published: true,
        ..Facts::default()
    }));
    leader
}

#[test]
fn flood_of_newcomers_is_bounded() {
    let mut leader = leader();
    for member in 2..1_000 {
        let url = member.to_string();
        leader.answer(Time::ZERO, &Profile { cluster: 1, member, url, ..Profile::default() });
    }
    leader.handle_timeout(Time::ZERO);
    let outputs = core::iter::from_fn(|| leader.poll_output());
    let questions = outputs.filter(|it| matches!(it, Output::Ask { .. })).count();
    assert_eq!(questions, crate::address_book::GREETINGS_MAX + 1);
}

#[test]
fn names_are_sorted_by_their_numbers() {
    let names = ["10.0.0.9", "10.0.0.10", "a", "store-2", "store-10", "z"];
    assert!(names.is_sorted_by_key(|name| founders::natural_order(name)));
}
