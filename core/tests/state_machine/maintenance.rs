//! Leadership transfers and downgrades that an operator asks for.

use quorate_core::limits::TRANSFERS_WAITING_MAX;
use quorate_core::storage::Table;
use quorate_proto::membershippb::DowngradeInfoSetRequest;

use super::*;

fn move_to(target_id: u64) -> Request {
    Request::MoveLeader(pb::MoveLeaderRequest { target_id })
}

#[test]
fn transfer_to_a_voter_is_answered_when_it_leads() {
    let mut group = Group::of_three();
    assert_eq!(group.ask(move_to(9)), Some(Err(Refusal::BadLeaderTransferee)));
    assert_eq!(group.ask(move_to(2)), None);
    let role = Role { term: Term(3), leader: Some(MemberId(2)), is_leader: false };
    group.feed(StateInput::Role(role));
    let moved = Response::MoveLeader(pb::MoveLeaderResponse::default());
    assert_eq!(group.answer(Token(group.tokens)), Some(Ok(moved)));
    assert_eq!(group.ask(move_to(3)), Some(Err(Refusal::NotLeader)));
}

#[test]
fn waiting_transfers_are_bounded_in_number_and_time() {
    let mut group = Group::of_three();
    (0..TRANSFERS_WAITING_MAX).for_each(|_| assert_eq!(group.ask(move_to(2)), None));
    let last = Token(group.tokens);
    assert_eq!(group.ask(move_to(2)), Some(Err(Refusal::RequestTooManyRequests)));
    for answer in [None, Some(Err(Refusal::TimeoutLeaderTransfer))] {
        group.wait(Config::default().election_timeout);
        assert_eq!(group.answer(last), answer);
    }
}

#[test]
fn downgrade_is_stored_and_shown_at_once() {
    let mut group = Group::following();
    let set = DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".into() };
    let downgrade_info_set = Some(set.into());
    let entry = pb::InternalRaftRequest { downgrade_info_set, ..Default::default() };
    group.commit(entry.encode_to_vec().into());
    assert_eq!(group.newest(|view| view.facts.downgrade.clone()).as_deref(), Some("3.6.0"));
    group.wait(Duration::from_secs(1));
    let mut rows = Rows::default();
    for output in &group.outputs {
        if let StateOutput::Store(batch) = output {
            rows.write(&batch.writes);
        }
    }
    let row = &rows.0[&(Table::Cluster, "downgrade".into())];
    assert_eq!(row, r#"{"target-version":"3.6.0","enabled":true}"#);
}
