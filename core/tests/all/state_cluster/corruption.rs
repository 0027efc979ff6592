//! Members whose states differ.

use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::member::StateInput;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::peer::Correction;

use super::*;

const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

fn was_fenced(cluster: &mut Cluster, id: MemberId) -> bool {
    cluster.member(id).outbox.notes.iter().any(|note| matches!(note, Note::Fenced { .. }))
}

fn feed(cluster: &mut Cluster, id: MemberId, input: StateInput) {
    let member = cluster.member(id);
    member.state.handle(member.now, input);
    cluster.advance(Duration::ZERO);
}

/// Changes a member's last stored record, and restarts the member.
fn forge(cluster: &mut Cluster, id: MemberId) {
    let rows = &mut Arc::make_mut(&mut cluster.crash(id).store).0;
    let (_, value) = rows.iter_mut().rfind(|((table, _), _)| *table == Table::Key).unwrap();
    let mut record = KeyValue::decode(value.clone()).unwrap();
    record.version += 5;
    *value = record.encode_to_vec().into();
    cluster.restart(id).unwrap();
}

#[track_caller]
fn assert_serves_nothing(cluster: &mut Cluster, id: MemberId) {
    assert_eq!(cluster.put(id, "x", ""), Err(Refusal::Corrupt));
    assert_eq!(cluster.get(id, "x"), Err(Refusal::Corrupt));
}

#[test]
fn equal_members_are_not_fenced() {
    let mut cluster = start(3, |_| ());
    for _ in 0..10 {
        cluster.put(M1, "k", "v").unwrap();
        wait(&mut cluster, 1);
    }
    wait(&mut cluster, 30);
    assert_eq!([M1, M2, M3].map(|id| was_fenced(&mut cluster, id)), [false; 3]);
    assert_sound(&mut cluster);
}

#[test]
fn diverged_member_fences_itself_and_is_repaired() {
    let mut cluster = start(3, |_| ());
    forge(&mut cluster, M3);
    cluster.put(M1, "k", "w").unwrap();
    wait(&mut cluster, 3);
    assert_eq!([M2, M3].map(|id| was_fenced(&mut cluster, id)), [false, true]);
    assert_eq!(alarms(&mut cluster), [(3, CORRUPT)]);
    assert_serves_nothing(&mut cluster, M3);
    // It stays fenced after a restart.
    cluster.restart(M3).unwrap();
    assert_serves_nothing(&mut cluster, M3);

    repair(&mut cluster, M3);
    cluster.put(M1, "k", "x").unwrap();
    wait(&mut cluster, 20);
    assert_sound(&mut cluster);
}

#[test]
fn a_leader_that_differs_from_the_others_fences_itself() {
    let mut cluster = start(3, |_| ());
    forge(&mut cluster, M2);
    cluster.call(M1, Request::MoveLeader(pb::MoveLeaderRequest { target_id: 2 })).unwrap();
    cluster.put(M2, "k", "w").unwrap();
    wait(&mut cluster, 12);
    assert_eq!([M1, M2, M3].map(|id| was_fenced(&mut cluster, id)), [false, true, false]);
    assert_serves_nothing(&mut cluster, M2);
    repair(&mut cluster, M2);
}

#[test]
fn two_diverged_members_have_no_majority_to_decide() {
    let mut cluster = start(2, |_| ());
    forge(&mut cluster, M2);
    cluster.put(M1, "k", "w").unwrap();
    wait(&mut cluster, 3);
    assert_eq!(alarms(&mut cluster), [(0, CORRUPT)]);
    assert_eq!([M1, M2].map(|id| was_fenced(&mut cluster, id)), [false; 2]);
}

#[test]
fn unreadable_store_is_replaced_a_limited_number_of_times() {
    let mut cluster = start(3, |_| ());
    let damage = || StorageFault::damage("a block that is not what it was");
    for _ in 0..3 {
        feed(&mut cluster, M2, StateInput::Damaged { fault: damage() });
        assert_serves_nothing(&mut cluster, M2);
        cluster.put(M1, "k", "w").expect("the damage concerns nobody else");
        repair(&mut cluster, M2);
    }
    feed(&mut cluster, M2, StateInput::Damaged { fault: damage() });
    assert_eq!(cluster.member(M2).outbox.fault, Some(damage()));
}

/// The retry of its barrier would stay due, and keep a processor busy.
#[test]
fn waiting_read_is_refused_when_the_member_is_fenced() {
    let mut cluster = start(3, |_| ());
    cluster.isolate(M2);
    let token = cluster.member(M2).read();
    cluster.member(M2).settle();
    feed(&mut cluster, M2, StateInput::Damaged { fault: StorageFault::damage("a bad block") });
    let answer = cluster.member(M2).outbox.reads.remove(&token).expect("an answer");
    assert_eq!(answer.err(), Some(Refusal::Corrupt));
}

#[test]
fn sole_member_with_an_unreadable_store_halts() {
    let mut cluster = start(1, |_| ());
    let damage = StorageFault::damage("a block that is not what it was");
    feed(&mut cluster, M1, StateInput::Damaged { fault: damage.clone() });
    let halted = cluster.member(M1).outbox.fault.as_ref().unwrap();
    assert!(halted.is_damage && halted.what.starts_with(&damage.what), "{halted}");
    assert!(halted.what.ends_with("restore a snapshot"), "{halted}");
}

#[test]
fn error_of_the_system_halts_a_member_and_replaces_nothing() {
    let mut cluster = start(3, |_| ());
    let fault = StorageFault::of_system("too many open files");
    feed(&mut cluster, M2, StateInput::Damaged { fault: fault.clone() });
    assert_eq!(cluster.member(M2).outbox.fault, Some(fault));
    assert!(!was_fenced(&mut cluster, M2));
}

#[test]
fn only_the_leaders_corrections_are_accepted() {
    let mut cluster = start(3, |_| ());
    let index = cluster.member(M2).view().facts().applied.get();
    for (from, is_accepted) in [(M3, false), (M1, true)] {
        let correction = Correction { index, digest: 1 };
        feed(&mut cluster, M2, StateInput::Correction { from, correction });
        assert_eq!(was_fenced(&mut cluster, M2), is_accepted);
    }
}
