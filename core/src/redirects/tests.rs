use super::*;

const KINDS: [Kind; 4] = [Kind::Read, Kind::Write, Kind::Watch, Kind::Renewals];
const FAULT: u64 = 1_000;

fn at(ms: u64) -> Time {
    Time::ZERO + Duration::from_millis(ms)
}

fn unfit(why: Unfit) -> Redirects {
    let mut redirects = Redirects::default();
    redirects.handle_fitness(at(FAULT), Some(why));
    redirects
}

fn attempt(kind: Kind, ms: u64, timeout: Option<u64>) -> Attempt {
    Attempt { connection: 1, kind, at: at(ms), timeout: timeout.map(Duration::from_millis) }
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
        assert_eq!(KINDS.map(|kind| took(kind, 25)), [Some(200); 4]);
        assert_eq!(KINDS.map(|kind| took(kind, 500)), [None, None, Some(2_000), Some(2_000)]);
    }
}

#[test]
fn new_calls_are_refused_however_many_there_are() {
    let mut redirects = unfit(Unfit::CutOff);
    for ms in FAULT..3 * FAULT {
        let (other, equal) = (attempt(Kind::Write, ms, None), attempt(Kind::Read, ms, Some(5_000)));
        assert_eq!(redirects.handle_attempt(other, ms), Verdict::Refuse);
        assert_eq!(redirects.handle_attempt(equal, 7), Verdict::Refuse);
    }
    assert!(redirects.calls.len() <= 501, "{} calls are remembered", redirects.calls.len());
}

#[test]
fn write_under_way_ends_only_if_its_client_has_gone_elsewhere() {
    let write = attempt(Kind::Write, FAULT - 1, None);
    let mut redirects = unfit(Unfit::LogBehind);
    assert!(!redirects.ends(at(9 * FAULT), write), "nothing is known of the client");
    assert!(redirects.ends(at(FAULT), attempt(Kind::Watch, 0, None)));
    assert_eq!([599, 600].map(|ms| redirects.ends(at(FAULT + ms), write)), [false, true]);
    insist(&mut redirects, Kind::Watch, 100, None);
    assert!(!redirects.ends(at(9 * FAULT), write));
}

#[test]
fn admitted_streams_end_after_their_stay_and_other_calls_wait() {
    let mut redirects = unfit(Unfit::CutOff);
    let mut ends = |ms| KINDS.map(|kind| redirects.ends(at(ms), attempt(kind, FAULT, None)));
    assert_eq!((ends(1_999), ends(2_000)), ([false; 4], [false, false, true, true]));
}

#[test]
fn renewals_stay_with_a_hung_disk_and_all_calls_with_a_fit_member() {
    let mut redirects = unfit(Unfit::LogBehind);
    assert_eq!(insist(&mut redirects, Kind::Renewals, 25, None), Some(0));
    redirects.handle_fitness(at(FAULT), None);
    for kind in KINDS {
        assert_eq!(insist(&mut redirects, kind, 25, None), Some(0));
        assert!(!redirects.ends(at(9 * FAULT), attempt(kind, 0, None)));
    }
}

#[test]
fn memory_is_bounded() {
    let mut redirects = unfit(Unfit::CutOff);
    for connection in 0..=REMEMBERED_MAX as u64 {
        let attempt = Attempt { connection, ..attempt(Kind::Write, FAULT, None) };
        assert_eq!(redirects.handle_attempt(attempt, 7), Verdict::Refuse);
    }
    assert_eq!((redirects.calls.len(), redirects.clients.len()), (REMEMBERED_MAX, REMEMBERED_MAX));
}

#[test]
fn client_that_only_resumes_loses_only_its_older_streams() {
    let redirects = unfit(Unfit::CutOff);
    let may_end = |ms| KINDS.map(|kind| redirects.may_end_once(attempt(kind, ms, None)));
    assert_eq!((may_end(FAULT - 1), may_end(FAULT)), ([false, false, true, true], [false; 4]));
}

#[test]
fn streams_need_no_leader_while_etcd_would_have_kept_them() {
    let (redirects, kept) = (unfit(Unfit::CutOff), Duration::from_secs(3));
    let waives = |ms| KINDS.map(|kind| redirects.waives_leader(attempt(kind, ms, None), kept));
    assert_eq!((waives(3_999), waives(4_000)), ([false, false, true, true], [false; 4]));
}

#[test]
fn only_patient_health_checks_wait_for_long() {
    let wait = |seconds: Option<u64>| Redirects::health_wait(seconds.map(Duration::from_secs));
    let waits = [None, Some(1), Some(60), Some(3_600)].map(|it| wait(it).as_millis());
    assert_eq!(waits, [0, 100, 6_000, 10_000]);
}
