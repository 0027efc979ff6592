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

/// Runs the empty machines `a`, `b` and so on until the first decides, or for five seconds. The
/// URL `w` leads nowhere, and any other to a cluster of its own. Returns the last words of `a`.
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
                            None if host == b'w' => Reply::Failed("no route".into()),
                            None => Reply::Profile(running(host.into()).into()),
                        };
                        let replies = url.bytes().map(reply).collect();
                        machines[at].handle(now, Input::Answered { url, replies });
                    }
                    Output::Restore(decision) if decision.peers[0].peer_urls == ["a"] => {
                        machines[at].handle(now, Input::Restored(Ok(())));
                        assert!(machines[at].poll_timeout().is_some(), "it must ask all again");
                    }
                    Output::Decided(decision) => {
                        return format!("{} founders", decision.peers.len());
                    }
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
    let a = |list| settings("a", list);
    let b = |list| settings("b", list);
    let three = |settings: Settings| Settings { initial_voters: 3, ..settings };
    let from = |backup: &str, settings: Settings| Settings { restore: backup.into(), ..settings };
    for (all, expected) in [
        (vec![from("x", a("a b")), from("x", b("a b"))], "1 founders"),
        (vec![from("x", a("a b")), from("y", b("a b"))], "b would found another"),
        (vec![from("x", a("a b")), b("a b")], "b would found another"),
        (vec![from("x", a("a w"))], "only if all addresses of --join answer"),
        (vec![a("a b"), b("b a")], "2 founders"),
        (vec![a("a b"), Settings { token: "other".into(), ..b("a b") }], "b would found another"),
        (vec![a("a b"), b("a b c"), settings("c", "a b c")], "b would found another"),
        (vec![three(a("ab")), three(b("ab"))], "needs 3 machines, and --join leads to 2"),
        (["a", "b", "c", "d"].map(|url| three(settings(url, "abcd"))).into(), "3 founders"),
        (vec![a("a b"), settings("w", "a b")], "advertises w, and is not reached there"),
        (vec![a("a x y")], "belong to different clusters"),
    ] {
        let outcome = outcome(all.into_iter().map(empty).collect());
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}

#[test]
fn ids_of_founders_are_random_unless_one_runs_an_earlier_release() {
    let ids = |nonces: [u64; 2]| {
        let machine = |url: &str, nonce| Profile { url: url.into(), nonce, ..Profile::default() };
        founders::of("token", &[&machine("a", nonces[0]), &machine("b", nonces[1])])
    };
    assert!(ids([1, 2]).iter().all(|id| !ids([1, 3]).contains(id) && !ids([3, 2]).contains(id)));
    assert_eq!(ids([1, 0]), ids([0, 0]));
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

#[test]
fn empty_machine_is_a_founder_only_if_it_has_agreed_or_the_cluster_cannot_do_without() {
    for (voters, founder, expected) in [(3, 1, true), (3, 0, false), (3, 2, false), (2, 0, true)] {
        let members = (1..=voters).map(|id| pb::Member { id, ..<_>::default() }).collect();
        let leader = Profile { members, ..running(founders::cluster_of(1..=voters)) };
        let machine = Profile { founder, ..Profile::default() };
        assert_eq!(leader.is_continued_by(&leader.members[0], &machine), expected, "{machine:?}");
    }
}

#[test]
fn founders_are_automatic_before_the_first_roster() {
    let founded = founders::cluster_of(1..=3);
    for (cluster, leader) in [(founded, None), (founded, Some(MemberId(1))), (7, None)] {
        let member = |id| pb::Member { id, is_learner: id == 4, ..<_>::default() };
        let facts = Facts {
            cluster: ClusterId(cluster),
            role: Role { leader, ..Role::default() },
            members: (1..=4).map(member).collect(),
            ..Facts::default()
        };
        for row in status::of(&facts, String::new(), |_| String::new()).members {
            assert_eq!(row.is_automatic, cluster == founded && row.id != 4, "{row:?}");
        }
    }
}

/// Member 1 of cluster 1, with this leader. It is listed at `a`, and member 2 at `b`. The roster
/// also names a newcomer 7.
fn led_by(leader: Option<MemberId>, replace_after: Duration) -> Autopilot {
    let cluster = ClusterId(1);
    let member = MemberId(1);
    let opened = Opened { cluster, member, ..Opened::default() };
    let settings = Settings { replace_after, ..settings("a", "a b") };
    let mut machine = Autopilot::new(settings, &opened, Time::ZERO);
    let listed = |id, url: &str| pb::Member { id, peer_ur_ls: vec![url.into()], ..<_>::default() };
    machine.observe(Arc::new(Facts {
        cluster,
        member,
        role: Role { term: Term(2), leader, is_leader: leader == Some(member) },
        members: [listed(1, "a"), listed(2, "b")].into(),
        roster: Arc::new(Roster {
            version: 1,
            voters: 2,
            members: vec![1, 2, 7],
            ..Roster::default()
        }),
        is_published: true,
        ..Facts::default()
    }));
    machine
}

/// The last log line of a member that the `others` ask. The first of them at a URL answers there.
fn last_words(mut machine: Autopilot, others: &[Profile]) -> String {
    let mut last = String::new();
    for now in (0..10).map(|second| Time(second * 1_000_000_000)) {
        others.iter().for_each(|other| _ = machine.answer(now, other));
        machine.handle_timeout(now);
        while let Some(output) = machine.poll_output() {
            if let Output::Ask { url, .. } = output {
                let other = others.iter().find(|other| other.url == url).cloned().map(Box::new);
                let replies = vec![other.map_or(Reply::Failed("refused".into()), Reply::Profile)];
                machine.handle(now, Input::Answered { url, replies });
            } else if let Output::Log(text) | Output::Warn(text) = output {
                last = text;
            }
        }
    }
    last
}

#[test]
fn member_says_what_it_finds_at_each_address() {
    let peer = Profile { member: 2, leader: 1, has_join: true, ..running(1) };
    let peer = |url: &str, applied| Profile { url: url.into(), applied, ..peer.clone() };
    let new = |url| Profile { name: "new".into(), member: 3, is_open: false, ..peer(url, 0) };
    for (leader, others, expected) in [
        (Some(1), vec![peer("c", 1), peer("d", 2), peer("e", 1)], "to d: it answers there"),
        (Some(1), vec![peer("b", 1), peer("d", 2)], "has nothing to do"),
        (Some(1), vec![peer("b", 1), new("b")], "cannot reach new, because b leads to other"),
        (Some(1), vec![peer("b", 1), new("a")], "cannot reach new, because a leads to a"),
        (Some(1), vec![], "once there is a spare: start another machine"),
        (Some(1), vec![Profile { cluster: 0, ..new("b") }], "a spare: new is joining"),
        (None, vec![new("b")], "its data is not at its address"),
        (None, vec![Profile { leader: 3, ..peer("b", 1) }], "repair the network"),
    ] {
        let words = last_words(led_by(leader.map(MemberId), Duration::ZERO), &others);
        assert!(words.contains(expected), "{expected}: {words}");
    }
}

/// The roster or the change of the first step of a leader at `url`, whose members 2 and up answer
/// at `b`, `c` and so on. Its roster has the members 1 to 3, and their number as its size.
fn first_step(url: &str, voters: u8, resize: Option<u32>, reached: &str) -> Option<String> {
    let cluster = ClusterId(1);
    let member = MemberId(1);
    let opened = Opened { cluster, member, ..Opened::default() };
    let settings = Settings { replace_after: Duration::from_secs(300), ..settings(url, "a b c") };
    let mut leader = Autopilot::new(settings, &opened, Time::ZERO);
    let url_of = |id: u8| char::from(b'a' + id - 1).to_string();
    let listed =
        |id| pb::Member { id: u64::from(id), peer_ur_ls: vec![url_of(id)], ..<_>::default() };
    leader.observe(Arc::new(Facts {
        cluster,
        member,
        role: Role { term: Term(2), leader: Some(member), is_leader: true },
        members: (1..=voters).map(listed).collect(),
        roster: Arc::new(Roster {
            version: 1,
            voters: 3,
            members: vec![1, 2, 3],
            ..<_>::default()
        }),
        is_published: true,
        ..Facts::default()
    }));
    for now in (0..20).map(|second| Time(second * 1_000_000_000)) {
        resize.into_iter().for_each(|voters| _ = leader.resize(now, voters));
        leader.handle_timeout(now);
        while let Some(output) = leader.poll_output() {
            match output {
                Output::Ask { url, .. } => {
                    let found = (2..=voters).find(|id| url_of(*id) == url).map(|id| Profile {
                        member: id.into(),
                        url: url.clone(),
                        leader: 1,
                        has_join: true,
                        reached_leader_at: reached.into(),
                        ..running(1)
                    });
                    let reply = found
                        .map_or(Reply::Failed("refused".into()), |it| Reply::Profile(it.into()));
                    leader.handle(now, Input::Answered { url, replies: vec![reply] });
                }
                Output::Step(step) => {
                    let roster =
                        step.roster.map(|it| format!("{} with {:?}", it.voters, it.counted));
                    return roster.or(step.change.map(|it| format!("{:?}", it.r#type())));
                }
                _ => {}
            }
        }
    }
    None
}

#[test]
fn voters_that_were_added_by_hand_displace_no_other_until_the_size_is_set() {
    assert_eq!(first_step("a", 4, None, ""), None);
    assert_eq!(first_step("a", 5, None, ""), None);
    assert_eq!(first_step("a", 5, Some(3), "").unwrap(), "3 with [4, 5]");
    assert_eq!(first_step("a", 5, Some(5), "").unwrap(), "5 with [4, 5]");
}

#[test]
fn leader_gets_a_new_url_only_after_a_member_has_reached_it_there() {
    assert_eq!(first_step("z", 3, None, ""), None);
    assert_eq!(first_step("z", 3, None, "y"), None);
    assert_eq!(first_step("z", 1, None, ""), None);
    assert_eq!(first_step("z", 3, None, "z").unwrap(), "ConfChangeUpdateNode");
}

#[test]
fn member_that_pauses_the_cluster_does_so_until_it_is_dead() {
    let without_join = Reply::Profile(Profile { member: 2, ..running(1) }.into());
    for reply in [Reply::Unsupported, without_join] {
        for (seconds, expected) in [(60, "changes nothing"), (5, "replaces")] {
            let mut leader = led_by(Some(MemberId(1)), Duration::from_secs(seconds));
            leader.handle_timeout(Time::ZERO);
            while leader.poll_output().is_some() {}
            leader.handle(
                Time::ZERO,
                Input::Answered { url: "b".into(), replies: vec![reply.clone()] },
            );
            let words = last_words(leader, &[]);
            assert!(words.contains(expected), "{reply:?}: {words}");
        }
    }
}

#[test]
fn next_roster_keeps_a_newcomer_that_may_be_added_meanwhile() {
    let mut leader = led_by(Some(MemberId(1)), Duration::ZERO);
    let peer = Profile { member: 2, leader: 1, has_join: true, url: "b".into(), ..running(1) };
    leader.handle_timeout(Time::ZERO);
    while leader.poll_output().is_some() {}
    let replies = vec![Reply::Profile(peer.into())];
    leader.handle(Time::ZERO, Input::Answered { url: "b".into(), replies });
    let now = Time::ZERO + Duration::from_secs(1);
    leader.resize(now, 3).unwrap();
    leader.handle_timeout(now);
    let mut outputs = core::iter::from_fn(|| leader.poll_output());
    let roster =
        outputs.find_map(|output| if let Output::Step(step) = output { step.roster } else { None });
    assert_eq!(
        roster,
        Some(Roster { version: 2, voters: 3, members: vec![1, 2, 7], ..Roster::default() })
    );
}

#[test]
fn recovery_is_advised_only_if_empty_machines_answer_for_most_voters() {
    let voter = |(id, url): (u64, &str)| pb::Member {
        id,
        peer_ur_ls: vec![url.into()],
        client_ur_ls: vec![url.into()],
        name: url.into(),
        ..<_>::default()
    };
    let members = (1..).zip(["a", "b", "c"]).map(voter).collect();
    let own = &Profile { member: 1, members, ..running(1) };
    let empty = Reply::Profile(Box::default());
    let silent = Reply::Failed("refused".into());
    let peer = |leader| Reply::Profile(Profile { member: 3, leader, ..running(1) }.into());
    for (replies, is_advised, may_be_forced) in [
        ([&empty, &empty], true, true),
        ([&empty, &silent], false, true),
        ([&silent, &silent], false, true),
        ([&empty, &peer(0)], false, true),
        ([&empty, &peer(2)], false, false),
    ] {
        let mut contacts = contacts::Contacts::default();
        let urls = contacts.poll(Time::ZERO, Duration::ZERO, &["b".into(), "c".into()]);
        for (url, reply) in urls.iter().zip(replies) {
            contacts.handle_replies(url, vec![reply.clone()]);
        }
        let diagnosis = leaderless::Diagnosis { own, source: own, contacts: &contacts };
        let advice = format!("{}", diagnosis.advice());
        assert_eq!(advice.contains("recover"), is_advised, "{replies:?}");
        assert!(!advice.contains("founders"), "a cluster that has begun {advice}");
        let allowed =
            [Force::No, Force::OverNewerData].map(|it| diagnosis.check_recovery(it).is_ok());
        assert_eq!(allowed, [is_advised, may_be_forced], "{replies:?}");
        let mut with_spare = own.clone();
        with_spare.members.push(pb::Member { is_learner: true, ..voter((4, "silent")) });
        with_spare.roster.members = vec![1, 2, 3, 4];
        let diagnosis = leaderless::Diagnosis { source: &with_spare, ..diagnosis };
        assert!(diagnosis.check_recovery(Force::No).is_err(), "{replies:?}");
    }
}

#[test]
fn member_that_is_behind_fails_only_while_it_applies_nothing_new() {
    let mut health = health::Health::default();
    // `None` is silence. The member repeats entries after its restart.
    let answers = [Some(1), Some(2), Some(2), None, Some(1), Some(2), Some(3)];
    let failing = (0..).zip(answers).map(|(second, applied)| {
        let now = Time::ZERO + Duration::from_secs(second);
        match applied.map(|applied| Profile { applied, leader: 1, ..running(1) }) {
            Some(answer) => health.on_answer(now, now, &answer, MemberId(1), 100),
            None => health.on_silence(now),
        }
        health.time_failing(now).map(|time| time.as_secs())
    });
    assert!(failing.eq([None, None, Some(0), Some(1), Some(2), Some(3), None]));
}

#[test]
fn voter_with_nearly_full_disk_counts_for_the_quorum_until_it_is_replaced() {
    for (defect, applied, keeps_up) in [
        ("its disk is nearly full", 9, true),
        ("its disk is nearly full", 8, false),
        ("its data is damaged", 9, false),
        ("a defect of a later release", 9, false),
    ] {
        let mut health = health::Health::default();
        let answer = Profile { defect: defect.into(), applied, leader: 1, ..running(1) };
        health.on_answer(Time::ZERO, Time::ZERO, &answer, MemberId(1), 9);
        assert_eq!((health.keeps_up, health.time_failing(Time::ZERO).is_some()), (keeps_up, true));
    }
}

#[test]
fn flood_of_newcomers_is_bounded() {
    let mut leader = led_by(Some(MemberId(1)), Duration::ZERO);
    for member in 2..1_000 {
        let url = member.to_string();
        leader.answer(Time::ZERO, &Profile { cluster: 1, member, url, ..Profile::default() });
    }
    leader.handle_timeout(Time::ZERO);
    let outputs = core::iter::from_fn(|| leader.poll_output());
    let questions = outputs.filter(|output| matches!(output, Output::Ask { .. })).count();
    assert_eq!(questions, crate::address_book::GREETINGS_MAX + 1);
}

#[test]
fn names_are_sorted_by_their_numbers() {
    let names = ["10.0.0.9", "10.0.0.10", "a", "store-2", "store-10", "z"];
    assert!(names.is_sorted_by_key(|name| founders::natural_order(name)));
}
