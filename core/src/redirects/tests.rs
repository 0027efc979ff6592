use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::{Ipv4Addr, SocketAddrV4};

use super::*;

const KINDS: [Kind; 4] = [Kind::Read, Kind::Write, Kind::Watch, Kind::Renewals];
const FAULT: u64 = 1_000;
const FROM: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1));

fn at(ms: u64) -> Time {
    Time::ZERO + Duration::from_millis(ms)
}

fn unfit(why: Unfit) -> Redirects {
    let mut redirects = Redirects::default();
    redirects.handle_fitness(at(FAULT), Some(why));
    redirects
}

fn attempt(kind: Kind, ms: u64, timeout: Option<u64>) -> Attempt {
    let from = Some(FROM);
    let timeout = timeout.map(Duration::from_millis);
    let library = Library::Go;
    Attempt { connection: 1, from, library, checks_health: false, kind, at: at(ms), timeout }
}

/// Repeats one call, and returns the milliseconds until it is admitted.
fn insist(redirects: &mut Redirects, kind: Kind, pause: u64, timeout: Option<u64>) -> Option<u64> {
    (0..100).map(|number| number * pause).find(|ms| {
        let attempt = attempt(kind, FAULT + ms, timeout.map(|whole| whole - ms));
        redirects.handle_attempt(attempt, 7) == Verdict::Admit
    })
}

#[test]
fn call_that_keeps_coming_back_is_admitted() {
    for timeout in [None, Some(60_000)] {
        let took = |kind, pause| insist(&mut unfit(Unfit::CutOff), kind, pause, timeout);
        assert_eq!(KINDS.map(|kind| took(kind, 25)), [200, 200, 200, 100].map(Some));
        assert_eq!(KINDS.map(|kind| took(kind, 500)), [None, None, Some(2_000), Some(1_000)]);
    }
}

#[test]
fn new_calls_are_refused_however_many_there_are() {
    let mut redirects = unfit(Unfit::CutOff);
    for ms in FAULT..3 * FAULT {
        let other = attempt(Kind::Write, ms, None);
        let equal = attempt(Kind::Read, ms, Some(5_000));
        assert_eq!(redirects.handle_attempt(other, ms), Verdict::Refuse);
        assert_eq!(redirects.handle_attempt(equal, 7), Verdict::Refuse);
    }
    assert!(redirects.calls.len() <= 501, "{} calls are remembered", redirects.calls.len());
}

/// The milliseconds after the fault at which a call ends that was admitted at that time.
fn end_of(redirects: &Redirects, kind: Kind, admitted_at: u64) -> Option<u64> {
    (0..60_000).find(|ms| redirects.ends(at(FAULT + ms), attempt(kind, admitted_at, None)))
}

#[test]
fn write_under_way_never_ends_and_a_read_at_once() {
    let mut redirects = unfit(Unfit::CutOff);
    redirects.handle_attempt(attempt(Kind::Read, 2 * FAULT, None), 7);
    let kinds = [Kind::Write, Kind::Read, Kind::Login];
    assert_eq!(kinds.map(|kind| end_of(&redirects, kind, 0)), [None, Some(0), Some(0)]);
    assert_eq!(kinds.map(|kind| end_of(&redirects, kind, FAULT)), [None; 3]);
}

#[test]
fn watches_outlast_short_trouble_and_end_one_after_another() {
    let redirects = unfit(Unfit::CutOff);
    let ends: BTreeSet<_> = (0..50).map(|ms| end_of(&redirects, Kind::Watch, ms)).collect();
    assert_eq!(ends.len(), 50);
    assert!(ends.iter().all(|end| (2_500..=3_200).contains(&end.unwrap())), "{ends:?}");
}

#[test]
fn watch_with_a_login_ends_only_if_other_calls_have_found_a_member() {
    let mut redirects = unfit(Unfit::CutOff);
    redirects.handle_attempt(attempt(Kind::Read, FAULT, None), 1);
    redirects.handle_attempt(attempt(Kind::Read, 2 * FAULT, Some(100)), 2);
    assert_eq!(end_of(&redirects, Kind::WatchWithLogin, 0), None, "too early, or too hasty");
    redirects.handle_attempt(attempt(Kind::Read, 2 * FAULT, None), 3);
    assert_eq!(end_of(&redirects, Kind::WatchWithLogin, 0), Some(2_500));
    insist(&mut redirects, Kind::Read, 25, None);
    assert_eq!(end_of(&redirects, Kind::WatchWithLogin, 0), None);
}

#[test]
fn member_with_a_low_disk_keeps_no_watch_for_long() {
    for (kind, end) in [(Kind::Watch, 2_500), (Kind::WatchWithLogin, 16_000)] {
        let mut redirects = unfit(Unfit::DiskFull);
        assert_eq!(end_of(&redirects, kind, 0), Some(end));
        let other = Attempt { library: Library::Other, ..attempt(kind, 0, None) };
        let is_gone = [15_999, 16_000].map(|ms| redirects.sends_away(at(FAULT + ms), other));
        assert_eq!(is_gone, [false, true]);
        assert_eq!(insist(&mut redirects, kind, 25, None), None);
    }
}

#[test]
fn stream_of_renewals_ends_only_when_a_renewal_has_waited() {
    let redirects = unfit(Unfit::LogBehind);
    let end = |opened_at, sent_at| {
        let stream = attempt(Kind::Renewals, opened_at, None);
        (0..60_000).find(|ms| redirects.ends_renewals(at(*ms), stream, at(sent_at)))
    };
    assert_eq!([end(0, 9_000), end(2_000, 2_000)], [Some(9_700), Some(5_000)]);
}

#[test]
fn call_without_a_timeout_is_held_unless_its_member_still_applies() {
    let mut redirects = unfit(Unfit::LogBehind);
    let hold = |redirects: &Redirects, kind, ms, timeout| {
        redirects.hold(attempt(kind, ms, timeout)).map(|hold| hold.as_millis())
    };
    redirects.handle_applied(at(FAULT), LogIndex(7));
    let holds = KINDS.map(|kind| hold(&redirects, kind, FAULT, None));
    assert_eq!(holds, [Some(1_200), Some(1_200), None, None]);
    assert_eq!(hold(&redirects, Kind::Login, FAULT, None), Some(3_000));
    assert_eq!(hold(&redirects, Kind::Write, FAULT, Some(5_000)), None);
    redirects.handle_applied(at(2_000), LogIndex(8));
    assert_eq!(
        [6_999, 7_000].map(|ms| hold(&redirects, Kind::Write, ms, None)),
        [None, Some(1_200)]
    );
}

#[test]
fn all_calls_stay_with_a_fit_member() {
    let mut redirects = unfit(Unfit::LogBehind);
    redirects.handle_fitness(at(FAULT), None);
    for kind in KINDS {
        assert_eq!(insist(&mut redirects, kind, 25, None), Some(0));
        assert_eq!(end_of(&redirects, kind, 0), None);
    }
}

#[test]
fn memory_is_bounded() {
    let mut redirects = unfit(Unfit::CutOff);
    for connection in 0..=REMEMBERED_MAX as u64 {
        let attempt = Attempt { connection, ..attempt(Kind::Write, FAULT, None) };
        assert_eq!(redirects.handle_attempt(attempt, 7), Verdict::Refuse);
    }
    assert_eq!(redirects.calls.len(), REMEMBERED_MAX);
    for host in 0..=REMEMBERED_MAX as u32 {
        redirects.handle_better_member(at(FAULT), SocketAddr::from((host.to_be_bytes(), 1)));
    }
    assert_eq!(redirects.gateways.len(), REMEMBERED_MAX);
}

#[test]
fn client_that_only_resumes_loses_only_its_older_streams() {
    let redirects = unfit(Unfit::CutOff);
    let ends = |kind, ms| {
        let library = Library::Other;
        let checks_health = true;
        redirects.ends(at(60_000), Attempt { library, checks_health, ..attempt(kind, ms, None) })
    };
    for kind in [Kind::Watch, Kind::Renewals] {
        assert_eq!([FAULT - 1, FAULT].map(|ms| ends(kind, ms)), [true, false]);
    }
}

#[test]
fn call_that_may_not_be_repeated_is_the_last_only_if_staying_is_worse() {
    let verdicts = |redirects: &mut Redirects, ms| {
        let call = |kind| Attempt { library: Library::Other, ..attempt(kind, ms, None) };
        KINDS.map(|kind| redirects.handle_attempt(call(kind), 7) == Verdict::AdmitAsLast)
    };
    assert_eq!(verdicts(&mut unfit(Unfit::DiskFull), FAULT), [true, true, false, false]);
    let mut redirects = unfit(Unfit::CutOff);
    redirects.handle_better_member(at(FAULT), SocketAddr::new(FROM.ip(), 2));
    assert_eq!(verdicts(&mut redirects, FAULT), [false; 4]);
    redirects.handle_better_member(at(FAULT), FROM);
    assert_eq!(verdicts(&mut redirects, FAULT + 999), [true; 4]);
    assert_eq!(verdicts(&mut redirects, FAULT + 1_000), [false; 4]);
}

#[test]
fn call_that_would_fail_at_a_low_disk_moves_its_connection_at_once() {
    let call = Attempt { library: Library::Java, ..attempt(Kind::Write, FAULT, None) };
    assert_eq!(unfit(Unfit::DiskFull).handle_attempt(call, 7), Verdict::Reconnect);
}

#[test]
fn stream_that_may_not_resume_ends_late_and_only_behind_a_gateway() {
    let end = |library, kind, has_gateway| {
        let mut redirects = unfit(Unfit::CutOff);
        (0..60_000).step_by(100).find(|ms| {
            if has_gateway {
                redirects.handle_better_member(at(FAULT + ms), FROM);
            }
            redirects.ends(at(FAULT + ms), Attempt { library, ..attempt(kind, 0, None) })
        })
    };
    for (library, renewals) in [(Library::Java, 4_500), (Library::Node, 16_000)] {
        let with_gateway = KINDS.map(|kind| end(library, kind, true));
        assert_eq!(with_gateway, [None, None, Some(16_000), Some(renewals)]);
        assert_eq!(KINDS.map(|kind| end(library, kind, false)), [None; 4]);
    }
}

#[test]
fn gateway_waits_longer_for_a_silent_member_the_more_a_reset_costs() {
    let trouble_max = |library, is_behind_compaction| {
        let price = Price::of(library, is_behind_compaction);
        [true, false].map(|is_waiting| price.trouble_max(is_waiting).as_millis())
    };
    assert_eq!(trouble_max(Library::Go, false), [1_700, 1_700]);
    assert_eq!(trouble_max(Library::Java, true), [4_500, 16_000]);
    assert_eq!(trouble_max(Library::Other, false), [4_500, 8_000]);
    assert_eq!(trouble_max(Library::Node, false), [16_000, 16_000]);
}

#[test]
fn attempts_of_a_call_without_a_deadline_outlast_short_trouble_of_all_members() {
    for (count, kind) in [1, 3, 5].into_iter().flat_map(|it| [(it, Kind::Read), (it, Kind::Login)])
    {
        let mut members = Vec::from_iter((0..count).map(|_| unfit(Unfit::CutOff)));
        let mut ms = FAULT;
        for number in 0..100 {
            let member = &mut members[number % count];
            let attempt = attempt(kind, ms, None);
            member.handle_applied(at(FAULT), LogIndex(7));
            let is_admitted = member.handle_attempt(attempt, 7) == Verdict::Admit;
            let hold = member.hold(attempt).filter(|_| is_admitted).unwrap_or_default();
            // etcd's client pauses only when it has tried a majority.
            let pause = if number % (count / 2 + 1) == 0 { 25 } else { 1 };
            ms += hold.as_millis() as u64 + pause;
        }
        assert!(at(ms) >= at(FAULT) + SHORT_TROUBLE_MAX, "{count} endpoints: {ms} ms");
    }
}

#[test]
fn streams_need_no_leader_while_etcd_would_have_kept_them() {
    let redirects = unfit(Unfit::CutOff);
    let timeout = Duration::from_millis(600);
    let waives = |ms| KINDS.map(|kind| redirects.waives_leader(attempt(kind, ms, None), timeout));
    assert_eq!((waives(3_999), waives(4_000)), ([false, false, true, true], [false; 4]));
}

#[test]
fn only_patient_health_checks_wait_for_long() {
    let wait = |seconds: Option<u64>| Redirects::health_wait(seconds.map(Duration::from_secs));
    let waits = [None, Some(1), Some(60), Some(3_600)].map(|it| wait(it).as_millis());
    assert_eq!(waits, [0, 100, 6_000, 10_000]);
}
