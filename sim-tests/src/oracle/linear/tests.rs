//! The checker on correct and incorrect histories, and compared with a search.

use quorate_core::error::Refusal;
use quorate_core::rng::{sample, sample_below};
use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::history::{Changes, Reply};
use crate::model::{Compaction, Model};
use crate::oracle::tests::{self, described};
use crate::oracle::wgl::is_linearizable;

fn put(key: &str, value: &str) -> Call {
    Call::Put(pb::PutRequest { prev_kv: true, ..tests::put(key, value) })
}

/// An operation of client 9, which the model has not executed.
fn extra(call: Call, called: u64, returned: u64, outcome: Outcome) -> Operation {
    Operation { id: 9, client: 9, member: 1, called, returned: Some(returned), call, outcome }
}

fn get(key: &str, serializable: bool) -> Call {
    let key = key.to_owned().into();
    Call::Range(pb::RangeRequest { key, serializable, ..Default::default() })
}

/// A correct cluster: it applies calls when told to, and records both forms of the ground truth.
#[derive(Default)]
struct Right {
    model: Model,
    operations: Vec<Operation>,
    log: Vec<Logged>,
}

impl Right {
    fn call(&mut self, call: Call, called: u64, returned: u64) -> &mut Operation {
        let verdict = self.model.evaluate(&call, Compaction::Checked);
        let id = self.operations.len() as u64;
        if !call.is_read() {
            let index = self.log.len() as u64 + 1;
            self.log.push(Logged { index, operation: Some(id), call: call.clone() });
        }
        self.model.commit(verdict.effect);
        let outcome = verdict.reply.map_or_else(Outcome::from_refusal, Outcome::Ok);
        self.operations.push(Operation {
            id,
            client: id,
            ..extra(call, called, returned, outcome)
        });
        self.operations.last_mut().expect("just pushed")
    }

    fn with_log(&self) -> History {
        let truth = Truth::Log(self.log.clone());
        History { operations: self.operations.clone(), watched: Vec::new(), truth }
    }

    fn with_changes(&self) -> History {
        let changes = (2..=self.model.revision())
            .map(|revision| Changes { revision, events: self.model.events(revision).to_vec() });
        let truth = Truth::Changes(changes.collect());
        History { operations: self.operations.clone(), watched: Vec::new(), truth }
    }

    /// Asserts the checker's verdict with both forms of the ground truth.
    #[track_caller]
    fn assert_said(&self, expected: &str) {
        assert_eq!([said(&self.with_log()), said(&self.with_changes())], [expected; 2]);
    }
}

fn check_history(history: &History) -> Result<(), Violation> {
    check(history, Settings::default())
}

fn said(history: &History) -> String {
    described(check_history(history))
}

/// Puts a, reads it, puts a again without an answer, and reads that.
fn small_history() -> Right {
    let mut right = Right::default();
    right.call(put("a", "1"), 10, 20);
    right.call(get("a", false), 30, 40);
    right.call(put("a", "2"), 50, 60).outcome = Outcome::Unknown;
    right.call(get("a", false), 70, 80);
    right
}

#[test]
fn correct_history_is_accepted_by_log_and_by_changes() {
    small_history().assert_said("fine");
}

#[test]
fn a_wrong_value_is_found() {
    let mut history = small_history().with_log();
    let Outcome::Ok(Reply::Range(reply)) = &mut history.operations[1].outcome else { panic!() };
    reply.kvs[0].version = 7;
    let what = said(&history);
    assert!(what.starts_with("operation 1 (Range by client 1 on member 1): kvs[0] is"), "{what}");
}

#[test]
fn a_stale_read_is_found() {
    let mut right = small_history();
    right.call(put("a", "3"), 90, 100);
    let mut stale = right.operations[3].clone();
    stale.id = 9;
    stale.called = 110;
    stale.returned = Some(120);
    right.operations.push(stale);
    let expected = "operation 9 (Range by client 3 on member 1) comes before operation 4 (Put by \
                    client 4 on member 1), which had returned earlier";
    right.assert_said(expected);
}

#[test]
fn a_serializable_read_may_be_stale_but_not_ahead() {
    let mut right = small_history();
    let mut old = right.operations[1].clone();
    old.call = get("a", true);
    old.id = 9;
    old.called = 110;
    old.returned = Some(120);
    right.operations.push(old.clone());
    assert_eq!(said(&right.with_log()), "fine");
    old.id = 10;
    old.called = 1;
    old.returned = Some(2);
    right.operations.push(old);
    let what = said(&right.with_log());
    assert!(what.starts_with("operation 0 (Put by client 0 on member 1) comes before"), "{what}");
}

#[test]
fn a_lost_write_is_found() {
    let mut history = small_history().with_log();
    let Truth::Log(log) = &mut history.truth else { panic!() };
    log.remove(0);
    assert_eq!(
        said(&history),
        "operation 0 (Put by client 0 on member 1) was acknowledged but never took effect"
    );
}

#[test]
fn a_write_applied_twice_is_found() {
    let mut history = small_history().with_log();
    let Truth::Log(log) = &mut history.truth else { panic!() };
    let again = Logged { index: 3, ..log[1].clone() };
    log.push(again);
    assert_eq!(
        said(&history),
        "operation 2 (Put by client 2 on member 1) is in the log twice, at 2 and 3"
    );
}

#[test]
fn wrong_response_that_returned_first_is_named() {
    let mut right = small_history();
    let Outcome::Ok(Reply::Put(late)) = &mut right.call(put("b", "1"), 90, 500).outcome else {
        panic!()
    };
    late.prev_kv = Some(<_>::default());
    let mut stale = right.operations[1].clone();
    stale.id = 9;
    stale.called = 110;
    stale.returned = Some(120);
    right.operations.push(stale);
    let what = said(&right.with_log());
    assert!(what.starts_with("operation 9 (Range by client 1 on member 1) comes before"), "{what}");
}

#[test]
fn stale_read_does_not_discredit_an_earlier_refusal() {
    let mut right = small_history();
    right.call(Call::Compact(pb::CompactionRequest { revision: 3, physical: false }), 90, 100);
    let old = Call::Range(pb::RangeRequest { key: "a".into(), revision: 2, ..Default::default() });
    right.operations.push(extra(old, 110, 120, Outcome::Refused(Refusal::Compacted)));
    let mut stale = right.operations[1].clone();
    stale.id = 10;
    stale.called = 130;
    stale.returned = Some(140);
    right.operations.push(stale);
    let what = said(&right.with_log());
    assert!(what.starts_with("operation 10 "), "{what}");
}

#[test]
fn a_revision_nobody_made_is_found() {
    let mut history = small_history().with_changes();
    history.operations.remove(2);
    let what = said(&history);
    assert!(what.starts_with("no operation explains revision 3: [Event"), "{what}");
    let mut history = small_history().with_log();
    let Truth::Log(log) = &mut history.truth else { panic!() };
    log[1].operation = None;
    assert_eq!(said(&history), "entry 2 is a Put that no client sent");
}

#[test]
fn one_revision_has_one_maker() {
    let mut history = small_history().with_changes();
    let mut twin = history.operations[0].clone();
    twin.id = 9;
    history.operations.push(twin);
    assert_eq!(
        said(&history),
        "operation 9 (Put by client 0 on member 1) and operation 0 (Put by client 0 on member 1) \
         both created revision 2"
    );
}

#[test]
fn returning_before_the_call_is_found() {
    let mut history = small_history().with_log();
    history.operations[0].returned = Some(9);
    assert_eq!(
        said(&history),
        "operation 0 (Put by client 0 on member 1) returned at 9, before its call at 10"
    );
}

#[test]
fn refusals_must_have_been_right_at_some_state() {
    let future =
        Call::Range(pb::RangeRequest { key: "a".into(), revision: 3, ..Default::default() });
    let wrong = "operation 9 (Range by client 9 on member 1) was refused as FutureRev, which was \
                 never correct";
    for (called, returned, expected) in [(30, 35, "fine"), (55, 120, "fine"), (90, 120, wrong)] {
        let mut right = small_history();
        let refused = Outcome::Refused(Refusal::FutureRev);
        right.operations.push(extra(future.clone(), called, returned, refused));
        right.assert_said(expected);
    }
}

#[test]
fn the_compacted_past_is_served_only_before_the_compaction() {
    let mut right = small_history();
    right.call(put("a", "3"), 90, 100);
    let compact = Call::Compact(pb::CompactionRequest { revision: 3, physical: false });
    right.call(compact, 110, 120);
    let old = Call::Range(pb::RangeRequest { key: "a".into(), revision: 2, ..Default::default() });
    let verdict = right.model.evaluate(&old, Compaction::Ignored);
    right.operations.push(extra(old, 115, 140, Outcome::Ok(verdict.reply.unwrap())));
    right.assert_said("fine");
    right.operations.last_mut().unwrap().called = 130;
    let expected = "operation 9 (Range by client 9 on member 1) was served revision 2 after 3 was \
                    compacted";
    right.assert_said(expected);
}

/// Grants lease 7, and puts a key with it.
fn leased_key() -> Right {
    let mut right = Right::default();
    right.call(Call::LeaseGrant(pb::LeaseGrantRequest { ttl: 60, id: 7 }), 1, 2);
    right.call(Call::Put(pb::PutRequest { lease: 7, prev_kv: true, ..tests::put("a", "1") }), 3, 4);
    right
}

#[test]
fn leases_end_with_and_without_being_asked() {
    let mut right = leased_key();
    let revoke = Call::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 });
    right.call(revoke.clone(), 5, 6);
    right.call(revoke, 7, 8);
    assert_eq!(right.operations[3].outcome, Outcome::Refused(Refusal::LeaseNotFound));
    right.assert_said("fine");
    right.operations.truncate(2);
    right.log.truncate(3);
    right.log[2].operation = None;
    right.assert_said("fine");
}

#[test]
fn a_key_may_show_that_its_lease_was_granted() {
    let mut right = leased_key();
    for operation in &mut right.operations {
        operation.returned = None;
        operation.outcome = Outcome::Unknown;
    }
    assert_eq!(said(&right.with_changes()), "fine");
    right.operations.remove(0);
    let what = said(&right.with_changes());
    assert!(what.starts_with("no operation explains revision 2"), "{what}");
}

/// A small random history: overlapping calls on two keys, some without an answer. `is_corrupt`
/// corrupts one answer or its time.
fn random(seed: u64, is_corrupt: bool) -> Right {
    let random = |n: u64, bound: u64| sample_below(bound, sample(seed, 77, 0, n));
    let mut right = Right::default();
    let count = 4 + random(0, 4);
    for n in 1..=count {
        let key = ["a", "b"][random(n * 10, 2) as usize];
        let call = match random(n * 10 + 1, 5) {
            0 | 1 => put(key, &n.to_string()),
            2 => Call::DeleteRange(pb::DeleteRangeRequest {
                key: key.to_owned().into(),
                ..Default::default()
            }),
            _ => get(key, false),
        };
        let now = n * 100;
        let before = random(n * 10 + 2, 250);
        let after = random(n * 10 + 3, 250);
        let operation = right.call(call, now.saturating_sub(before), now + 1 + after);
        if random(n * 10 + 4, 5) == 0 {
            operation.outcome = Outcome::Unknown;
        }
    }
    if is_corrupt {
        spoil(&mut right, |n| sample(seed, 78, 0, n));
    }
    right
}

fn spoil(right: &mut Right, random: impl Fn(u64) -> u64) {
    let count = right.operations.len() as u64;
    let victim = &mut right.operations[sample_below(count, random(1)) as usize];
    match (sample_below(3, random(3)), &mut victim.outcome) {
        (1, Outcome::Ok(reply)) => {
            if let Some(header) = reply.header_mut() {
                header.revision += 1;
            }
        }
        (_, Outcome::Ok(Reply::Range(reply))) => {
            reply.kvs.clear();
            reply.count = 0;
        }
        (_, Outcome::Ok(Reply::Put(reply))) => reply.prev_kv = None,
        _ => {
            let shift = 100 + sample_below(300, random(2));
            victim.called += shift;
            victim.returned = victim.returned.map(|at| at + shift);
        }
    }
}

#[test]
fn wgl_checker_agrees_on_correct_histories() {
    for seed in 0..400 {
        let right = random(seed, false);
        assert!(is_linearizable(&right.operations), "seed {seed}");
        assert_eq!(said(&right.with_log()), "fine", "seed {seed}");
        assert_eq!(said(&right.with_changes()), "fine", "seed {seed}");
    }
}

/// If every answer is known, both checkers have the same facts and must agree. If some are lost,
/// the checker also knows the ground truth, so it may reject a history for which an order exists,
/// but never the reverse.
#[test]
fn wgl_checker_agrees_on_corrupted_histories() {
    let mut rejected = 0;
    let mut accepted = 0;
    for seed in 0..1_200 {
        let right = random(seed, true);
        let opinion = is_linearizable(&right.operations);
        let verdict = check_history(&right.with_changes()).is_ok();
        let knows_all = right.operations.iter().all(|it| it.outcome != Outcome::Unknown);
        assert!(opinion == verdict || opinion && !knows_all, "seed {seed}: {opinion} {verdict}");
        assert!(opinion || check_history(&right.with_log()).is_err(), "seed {seed}");
        *(if verdict { &mut accepted } else { &mut rejected }) += 1;
    }
    assert!(rejected > 300 && accepted > 100, "{rejected} rejected, {accepted} accepted");
}

#[test]
fn lease_responses_must_match_some_state() {
    let mut right = Right::default();
    right.call(Call::LeaseGrant(pb::LeaseGrantRequest { ttl: 10, id: 7 }), 10, 20);
    right.call(Call::Put(pb::PutRequest { lease: 7, ..tests::put("a", "1") }), 30, 40);
    let looked = |called: u64, granted_ttl, keys: &[&'static str]| {
        let keys = keys.iter().map(|key| (*key).into()).collect();
        let answer = pb::LeaseTimeToLiveResponse { id: 7, granted_ttl, keys, ..Default::default() };
        let call = Call::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 7, keys: true });
        let outcome = Outcome::Ok(Reply::LeaseTimeToLive(answer));
        let mut history = right.with_log();
        history.operations.push(extra(call, called, called + 1, outcome));
        said(&history).contains("which was never correct")
    };
    assert!(!looked(50, 10, &["a"]), "as it is");
    assert!(!looked(35, 10, &[]), "the put was under way");
    assert!(looked(50, 10, &[]), "a key is missing");
    assert!(looked(50, 9, &["a"]), "granted otherwise");
    assert!(looked(50, 0, &[]), "it is there");
}
