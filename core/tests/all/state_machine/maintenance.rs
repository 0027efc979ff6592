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
    let mut state = Scripted::of_three();
    assert_eq!(state.ask(move_to(9)), Some(Err(Refusal::BadLeaderTransferee)));
    assert_eq!(state.ask(move_to(2)), None);
    let role = Role { term: Term(3), leader: Some(MemberId(2)), is_leader: false };
    state.tell(ToState::Role(role));
    let moved = Response::MoveLeader(pb::MoveLeaderResponse::default());
    assert_eq!(state.answer(state.token), Some(Ok(moved)));
    assert_eq!(state.ask(move_to(3)), Some(Err(Refusal::NotLeader)));
}

#[test]
fn waiting_transfers_are_bounded_in_number_and_time() {
    let mut state = Scripted::of_three();
    (0..TRANSFERS_WAITING_MAX).for_each(|_| assert_eq!(state.ask(move_to(2)), None));
    let last = state.token;
    assert_eq!(state.ask(move_to(2)), Some(Err(Refusal::RequestTooManyRequests)));
    for answer in [None, Some(Err(Refusal::TimeoutLeaderTransfer))] {
        state.wait(state.config.election_timeout);
        assert_eq!(state.answer(last), answer);
    }
}

#[test]
fn downgrade_is_stored_and_shown_at_once() {
    let mut state = Scripted::following();
    let set = DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".into() };
    state.commit_request(|it| it.downgrade_info_set = Some(set.into()));
    assert_eq!(state.facts().downgrade.as_deref(), Some("3.6.0"));
    state.wait(Duration::from_secs(1));
    let row = &state.shell.disk.store.0[&(Table::Cluster, "downgrade".into())];
    assert_eq!(row, r#"{"target-version":"3.6.0","enabled":true}"#);
}
