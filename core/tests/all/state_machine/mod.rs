//! Tests `State` alone, as the leader of a cluster that commits every proposal.

mod damaged_rows;
mod deposed_leader;
mod etcd_members;
mod full_disks;
mod lease_keys;
mod maintenance;
mod reused_lease_ids;

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::ids::{LogIndex, MemberId, RequestId, Term, Token};
use quorate_core::input::{Followers, MemberAddition};
use quorate_core::limits::TXN_DEPTH_MAX;
use quorate_core::member::{ApplyRules, StateInput, StateOutput, ToReplica, ToState};
use quorate_core::peer::Message;
use quorate_core::storage::EntryKind;
use quorate_core::{Machine, Memory, Request, Response, Role};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{ChangeRefusal, ChangeRequest, Report};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use crate::scripted::{Scripted, TERM};

impl Scripted {
    /// Creates a follower whose leaders do not answer.
    fn following() -> Self {
        let mut state = Self::with(|_| ());
        state.is_deaf = true;
        state.follow(TERM);
        state.commit(Bytes::new());
        state.sent.clear();
        state
    }

    fn follow(&mut self, term: Term) {
        self.term = term;
        let leader = Some(MemberId(10 + term.get()));
        self.tell(ToState::Role(Role { term, leader, is_leader: false }));
    }

    /// Returns the terms in which a put was proposed, in order.
    fn puts_sent(&self) -> Vec<u64> {
        let is_put = |data: &Bytes| {
            pb::InternalRaftRequest::decode(data.clone()).is_ok_and(|entry| entry.put.is_some())
        };
        self.sent.iter().filter(|(_, data)| is_put(data)).map(|(term, _)| term.get()).collect()
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        let granted = self.ask(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl }));
        assert!(matches!(granted, Some(Ok(Response::LeaseGrant(ref r))) if r.ttl == ttl));
    }

    fn leases(&mut self) -> Vec<i64> {
        match self.ask(Request::LeaseLeases(pb::LeaseLeasesRequest {})) {
            Some(Ok(Response::LeaseLeases(all))) => all.leases.iter().map(|l| l.id).collect(),
            other => panic!("{other:?}"),
        }
    }
}

fn put(key: &'static str) -> Request {
    let key = Bytes::from_static(key.as_bytes());
    Request::Put(pb::PutRequest { key, ..pb::PutRequest::default() })
}

#[test]
fn a_new_leader_announces_version_and_itself_without_being_woken() {
    let state = Scripted::led();
    assert_eq!(&*state.facts().cluster_version, "3.7.0");
}

#[test]
fn lost_announcement_is_repeated() {
    let mut state = Scripted::following();
    state.wait(Duration::from_millis(1_100));
    assert_eq!(state.sent.len(), 0, "a member that joins does not know itself yet");
    state.change(&member(1, ""));
    assert_eq!(state.sent.len(), 1);
    state.sent.clear();
    state.wait(Duration::from_millis(1_100));
    let announced = state.sent.iter().filter_map(|(_, data)| {
        pb::InternalRaftRequest::decode(data.clone()).ok()?.cluster_member_attr_set
    });
    assert_eq!(announced.map(|set| set.member_id).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_first_member_is_published_only_when_it_has_data() {
    let mut state = Scripted::with(|_| ());
    state.is_deaf = true;
    state.term = Term(1);
    state.change(&member(1, ""));
    state.follow(TERM);
    state.wait(Duration::from_secs(3));
    assert_eq!(state.sent.len(), 0, "it has only the entries that the cluster began with");
    state.commit(Bytes::new());
    state.wait(Duration::from_secs(3));
    assert!(!state.sent.is_empty());
}

#[test]
fn watchers_that_come_and_go_are_counted_though_nothing_is_written() {
    let mut state = Scripted::led();
    let audience = |state: &Scripted| (state.facts().streams, state.facts().watchers);
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let stream = state.shell.watch(create);
    state.drain();
    assert_eq!(audience(&state), (1, 1));
    state.feed(StateInput::StreamClosed { stream });
    assert_eq!(audience(&state), (0, 0));
}

#[test]
fn a_put_is_answered_with_the_revision_it_made() {
    let mut state = Scripted::led();
    for revision in [2, 3] {
        match state.ask(put("a")) {
            Some(Ok(Response::Put(answer))) => {
                let header = answer.header.unwrap();
                assert_eq!((header.revision, header.raft_term), (revision, 2));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn low_memory_admits_one_write_at_a_time() {
    let mut state = Scripted::led();
    state.is_deaf = true;
    for memory in [Memory::Short, Memory::Out] {
        state.feed(StateInput::Memory(memory));
        assert_eq!(state.ask(put("a")), None);
        assert_eq!(state.ask(put("b")), Some(Err(Refusal::RequestTooManyRequests)));
        let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
        assert_eq!(state.ask(Request::DeleteRange(delete)), None, "it takes away");
        for (_, data) in std::mem::take(&mut state.sent) {
            state.commit(data);
        }
    }
    state.feed(StateInput::Memory(Memory::Enough));
    assert_eq!([state.ask(put("a")), state.ask(put("b"))], [None, None]);
}

#[test]
fn request_between_leaders_waits_for_the_next_leader() {
    let mut state = Scripted::with(|_| ());
    assert_eq!(state.ask(put("a")), None, "nobody leads");
    state.lead();
    assert!(matches!(state.answer(Token(1)), Some(Ok(Response::Put(_)))));
}

#[test]
fn request_without_a_leader_times_out() {
    let mut state = Scripted::with(|_| ());
    assert_eq!(state.ask(put("a")), None);
    state.wait(Duration::from_secs(7));
    assert_eq!(state.answer(Token(1)), Some(Err(Refusal::Timeout)));
}

#[test]
fn a_read_waits_for_a_leader_no_longer_than_a_write() {
    let mut state = Scripted::with(|_| ());
    let token = state.read();
    state.wait(Duration::from_secs(7));
    assert_eq!(state.shell.outbox.reads[&token].as_ref().err(), Some(&Refusal::Timeout));
}

#[test]
fn proposal_lost_with_a_leader_is_resent_to_the_next() {
    let mut state = Scripted::following();
    assert_eq!(state.ask(put("a")), None);
    assert_eq!(state.puts_sent(), [2]);
    state.follow(Term(3));
    assert_eq!(state.puts_sent(), [2], "it may be in the new leader's log");
    state.commit(Bytes::new());
    assert_eq!(state.puts_sent(), [2, 3], "it was not");
    let (_, data) = state.sent.pop().unwrap();
    state.commit(data);
    assert!(matches!(state.answer(Token(1)), Some(Ok(Response::Put(_)))));
}

#[test]
fn proposal_replicated_by_a_dead_leader_is_not_resent() {
    let mut state = Scripted::following();
    assert_eq!(state.ask(put("a")), None);
    let (_, data) = state.sent[0].clone();
    state.follow(Term(3));
    state.term = TERM;
    state.commit(data);
    state.term = Term(3);
    state.commit(Bytes::new());
    assert_eq!(state.puts_sent(), [2]);
    assert!(matches!(state.answer(Token(1)), Some(Ok(Response::Put(_)))));
}

#[test]
fn late_result_of_an_earlier_attempt_is_ignored() {
    let mut state = Scripted::following();
    assert_eq!(state.ask(put("a")), None);
    let id = |data: &Bytes| {
        let header = pb::InternalRaftRequest::decode(data.clone()).unwrap().header;
        RequestId(header.unwrap().id)
    };
    let id = id(&state.sent[0].1);
    state.follow(Term(3));
    state.commit(Bytes::new());
    assert_eq!(state.puts_sent(), [2, 3]);
    state.tell(ToState::ProposalDropped { id, in_term: TERM });
    assert_eq!((state.puts_sent(), state.answer(Token(1))), (vec![2, 3], None));
    state.tell(ToState::ProposalDropped { id, in_term: Term(3) });
    assert_eq!(state.answer(Token(1)), Some(Err(Refusal::RequestTooManyRequests)));
}

#[test]
fn a_lease_of_an_idle_leader_runs_out() {
    let mut state = Scripted::led();
    state.grant(7, 10);
    state.wait(Duration::from_secs(9));
    assert_eq!(state.leases(), [7]);
    state.wait(Duration::from_secs(3));
    assert_eq!(state.leases(), [] as [i64; 0]);
}

#[test]
fn a_leader_that_slept_grants_the_lost_time_to_its_leases() {
    let mut state = Scripted::led();
    state.grant(7, 10);
    state.wait(Duration::from_secs(5));
    state.shell.now += Duration::from_secs(60);
    state.shell.handle_timeout();
    state.drain();
    assert_eq!(state.leases(), [7], "nobody could renew it meanwhile");
    state.wait(Duration::from_secs(13));
    assert_eq!(state.leases(), [] as [i64; 0]);
}

#[test]
fn renewal_skips_the_barrier_only_after_a_recent_quorum() {
    let renewal = || Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 7 });
    let mut state = Scripted::led();
    state.grant(7, 60);
    assert!(matches!(state.ask(renewal()), Some(Ok(_))), "the quorum is asked and answers");
    state.is_deaf = true;
    let half = state.config.election_timeout / 2;
    state.wait(half - Duration::from_millis(1));
    assert!(matches!(state.ask(renewal()), Some(Ok(_))), "it did a moment ago");
    state.wait(Duration::from_millis(1));
    assert_eq!(state.ask(renewal()), None, "another may lead by now");
    state.is_deaf = false;
    state.wait(Duration::from_secs(1));
    assert!(matches!(state.answer(state.token), Some(Ok(_))), "nobody does");
}

#[test]
fn only_the_current_leader_revokes_expired_leases() {
    let mut state = Scripted::led();
    state.grant(7, 10);
    state.wait(Duration::from_millis(9_900));
    state.shell.now += Duration::from_millis(600);
    state.shell.handle_timeout();
    let revoke = std::iter::from_fn(|| state.shell.state.poll_output())
        .find_map(|output| match output {
            StateOutput::ToReplica(ToReplica::Propose { data, in_term, may_forward, .. }) => {
                let entry = pb::InternalRaftRequest::decode(data).unwrap();
                entry.lease_revoke.map(|_| (in_term, may_forward))
            }
            _ => None,
        })
        .unwrap();
    assert_eq!(revoke, (TERM, false));
}

#[test]
fn a_batch_carries_the_applied_index_with_the_rows_it_covers() {
    let mut state = Scripted::led();
    state.batches.clear();
    state.ask(put("a"));
    let batch = &state.batches[0];
    let index = state.last.to_be_bytes();
    let rows: Vec<_> = batch.writes.iter().map(|w| (w.table.name(), &w.key[..])).collect();
    assert!(rows.contains(&("key", b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0")), "{rows:?}");
    let applied = batch.writes.iter().find(|w| &w.key[..] == b"consistent_index").unwrap();
    assert_eq!(applied.value.as_deref(), Some(&index[..]));
}

#[test]
fn view_is_published_after_entries_with_any_result() {
    let mut state = Scripted::led();
    let put = |key: &'static str| pb::PutRequest { key: key.into(), ..Default::default() };
    let request = |put| pb::InternalRaftRequest { put: Some(put), ..Default::default() };
    let refused = pb::PutRequest { ignore_value: true, ..put("a") };
    for data in [request(put("a")), request(refused), Default::default()] {
        state.commit(data.encode_to_vec().into());
        assert_eq!(state.facts().applied, LogIndex(state.last));
    }
    state.tell(ToState::Committed { entries: Vec::new() });
    assert_eq!(state.facts().applied, LogIndex(state.last));
}

#[test]
fn size_error_takes_precedence_over_no_space() {
    let mut state = Scripted::led();
    let alarm = pb::AlarmRequest { action: 1, member_id: 1, alarm: pb::AlarmType::Nospace as i32 };
    assert!(matches!(state.ask(Request::Alarm(alarm)), Some(Ok(Response::Alarm(_)))));
    let put = |size| {
        let key = Bytes::from_static(b"k");
        let value = Bytes::from(vec![0; size]);
        Request::Put(pb::PutRequest { key, value, ..Default::default() })
    };
    assert_eq!(state.ask(put(1)), Some(Err(Refusal::NoSpace)));
    assert_eq!(state.ask(put(2 << 20)), Some(Err(Refusal::RequestTooLarge)));
}

#[test]
fn a_transaction_is_carried_out_or_refused_however_deep_it_is() {
    let deep = |depth| {
        let put = pb::PutRequest { key: Bytes::from_static(b"k"), ..Default::default() };
        let mut request = pb::request_op::Request::RequestPut(put);
        for _ in 0..=depth {
            let success = vec![pb::RequestOp { request: Some(request) }];
            let txn = pb::TxnRequest { success, ..Default::default() };
            request = pb::request_op::Request::RequestTxn(txn);
        }
        let pb::request_op::Request::RequestTxn(txn) = request else { unreachable!("wrapped") };
        txn
    };
    let arrives = |txn: &pb::TxnRequest| pb::TxnRequest::decode(&*txn.encode_to_vec()).is_ok();
    let mut state = Scripted::led();
    for depth in (0..).take_while(|depth| arrives(&deep(*depth))) {
        let answer = state.ask(Request::Txn(deep(depth))).expect("an answer");
        match answer {
            Ok(_) => assert!(depth <= TXN_DEPTH_MAX),
            Err(refusal) => {
                assert_eq!((refusal, depth), (Refusal::TooManyOps, TXN_DEPTH_MAX + 1));
            }
        }
    }
}

/// Returns the change that adds a member; without a name it has not started.
fn member(id: u64, name: &str) -> ConfChange {
    let context = format!(r#"{{"id":{id},"peerURLs":["http://127.0.0.1:{id}"],"name":"{name}"}}"#);
    ConfChange { node_id: id, context: context.into(), ..ConfChange::default() }
}

fn add(id: u64) -> Request {
    let peer_ur_ls = vec![format!("http://127.0.0.1:{id}")];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
    Request::MemberAdd(MemberAddition { id: MemberId(id), request })
}

impl Scripted {
    /// Creates a leader of these members, the first of which is itself; proposals are kept.
    fn of(members: &[ConfChange]) -> Self {
        let mut state = Self::led();
        state.settle(members);
        state
    }

    fn of_three() -> Self {
        let mut state = Self::of(&[member(1, "a"), member(2, "b"), member(3, "c")]);
        state.is_deaf = false;
        state.answering(&[1, 2, 3]);
        state
    }

    fn answering(&mut self, members: &[u64]) {
        let active: Vec<_> = members.iter().map(|id| MemberId(*id)).collect();
        self.tell(ToState::Followers(Followers { in_sync: active.clone(), active }));
    }

    /// Gives the leader a report from a member of this release.
    fn hear(&mut self, from: u64, report: Report) {
        let rules_known = ApplyRules::NEWEST.number();
        let report = Report { version: "3.7.0".into(), rules_known, ..report };
        self.feed(StateInput::Report { from: MemberId(from), report });
    }

    fn settle(&mut self, members: &[ConfChange]) {
        members.iter().for_each(|member| self.change(member));
        self.look_around(&[1]);
        self.is_deaf = true;
        self.told.clear();
    }

    /// Reports these members as active to the leader, with only the first in sync.
    fn look_around(&mut self, active: &[u64]) {
        let active = active.iter().map(|id| MemberId(*id)).collect();
        self.tell(ToState::Followers(Followers { active, in_sync: vec![MemberId(1)] }));
    }

    fn change(&mut self, change: &ConfChange) {
        self.commit_as(EntryKind::ConfChange, change.encode_to_vec().into());
    }

    fn changes_accepted(&self) -> Vec<bool> {
        let is_accepted = |message: &ToReplica| match message {
            ToReplica::Changed { is_accepted, .. } => Some(*is_accepted),
            _ => None,
        };
        self.told.iter().filter_map(is_accepted).collect()
    }
}

#[test]
fn membership_changes_are_checked_one_at_a_time() {
    let mut state = Scripted::of(&[member(1, "a")]);
    assert_eq!([state.ask(add(2)), state.ask(add(3))], [None, None]);
    assert_eq!(state.sent.len(), 1, "two would leave one of three");
    let (_, data) = state.sent.pop().unwrap();
    state.commit_as(EntryKind::ConfChange, data);
    match state.answer(Token(1)) {
        Some(Ok(Response::MemberAdd(added))) => {
            assert_eq!(added.members.iter().map(|m| m.id).collect::<Vec<_>>(), [1, 2]);
            assert_eq!(added.header.map(|header| header.revision), Some(0));
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(state.answer(Token(2)), Some(Err(Refusal::MemberNotEnoughStarted)));
    assert_eq!(state.changes_accepted(), [true]);
}

#[test]
fn change_that_is_invalid_at_apply_leaves_the_membership_unchanged() {
    let mut state = Scripted::of(&[member(1, "a"), member(2, "b")]);
    state.change(&member(2, ""));
    assert_eq!(state.changes_accepted(), [false]);
}

#[test]
fn follower_forwards_changes_and_accepts_refusals_of_the_same_term_only() {
    let mut state = Scripted::following();
    let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 5 });
    assert_eq!(state.ask(remove), None);
    let change_request = state.shell.outbox.packets.iter().find_map(|it| match &it.message {
        Message::ChangeRequest(change_request) => Some((it.to, change_request.clone())),
        _ => None,
    });
    let (to, change_request) = change_request.expect("a change request");
    assert_eq!((to, change_request.term), (MemberId(12), 2));
    for (term, answer) in [(1, None), (2, Some(Err(Refusal::MemberNotFound)))] {
        let refusal =
            ChangeRefusal { id: change_request.id, refused: "MemberNotFound".into(), term };
        state.feed(StateInput::ChangeRefusal { from: to, refusal });
        assert_eq!(state.answer(Token(1)), answer, "term {term}");
    }
}

#[test]
fn leader_accepts_change_requests_of_members_in_its_own_term() {
    let mut state = Scripted::of(&[member(1, "a"), member(2, "b"), member(3, "c")]);
    state.look_around(&[1, 2]);
    let change = ConfChange { id: 77, node_id: 3, r#type: 1, ..ConfChange::default() };
    let change_request =
        |term| ChangeRequest { id: 77, term, change: change.encode_to_vec().into() };
    for (from, term) in [(9, 2), (2, 1), (2, 3)] {
        state.feed(StateInput::ChangeRequest {
            from: MemberId(from),
            change_request: change_request(term),
        });
        assert!(state.sent.is_empty(), "from {from} in term {term}");
    }
    state.feed(StateInput::ChangeRequest { from: MemberId(2), change_request: change_request(2) });
    assert_eq!(state.sent.len(), 1, "member 3 is not there: removing it costs nothing");
}

#[test]
fn leader_does_not_remove_itself_while_no_successor_keeps_up() {
    let mut state = Scripted::of(&[member(1, "a"), member(2, "b")]);
    state.look_around(&[1, 2]);
    let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 1 });
    assert_eq!(state.ask(remove), None);
    assert!(state.sent.is_empty(), "the one left would not learn that it is alone");
    assert!(state.told.iter().any(|it| matches!(it, ToReplica::TransferLeader { .. })));
}

#[test]
fn non_strict_leader_removes_itself_without_a_successor() {
    let careless = || {
        let mut state = Scripted::with(|config| config.is_reconfig_strict = false);
        state.lead();
        state.settle(&[member(1, "a"), member(2, "b")]);
        state
    };
    let remove = || Request::MemberRemove(pb::MemberRemoveRequest { id: 1 });
    let mut state = careless();
    assert_eq!((state.ask(remove()), state.sent.len()), (None, 1));

    let mut state = careless();
    let both = vec![MemberId(1), MemberId(2)];
    state.tell(ToState::Followers(Followers { active: both.clone(), in_sync: both }));
    assert_eq!((state.ask(remove()), state.sent.len()), (None, 0), "the other is to lead first");
}

#[test]
fn new_leader_delays_change_checks_until_it_has_heard_followers() {
    let mut state = Scripted::of(&[member(1, "a"), member(2, "b"), member(3, "c")]);
    state.tell(ToState::Followers(Followers::default()));
    let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 3 });
    assert_eq!(state.ask(remove), None);
    assert!(state.sent.is_empty(), "member 3 may be all there is beside it");
    state.look_around(&[1, 3]);
    assert_eq!(state.answer(Token(1)), Some(Err(Refusal::Unhealthy)));
}

/// The first follower it hears from may be a learner.
#[test]
fn a_leader_that_has_heard_one_follower_does_not_take_the_others_for_gone() {
    let context = r#"{"id":4,"peerURLs":["http://127.0.0.1:4"],"isLearner":true,"name":"d"}"#;
    let learner = ConfChange { r#type: 3, context: context.into(), ..member(4, "") };
    let mut state = Scripted::of(&[member(1, "a"), member(2, "b"), member(3, "c"), learner]);
    state.look_around(&[1, 4]);
    let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 3 });
    assert_eq!(state.ask(remove), Some(Err(Refusal::Unhealthy)));
}

#[test]
fn single_member_needs_only_one_read_barrier() {
    let mut state = Scripted::led();
    state.change(&member(1, "a"));
    assert!(!state.facts().is_single_member, "it may have voted for another in the meantime");
    state.read();
    assert!(state.facts().is_single_member);
    state.commit(Bytes::new());
    assert!(state.facts().is_single_member, "whatever is applied");

    state.change(&member(2, ""));
    assert!(!state.facts().is_single_member);
    state.read();
    assert!(!state.facts().is_single_member, "there are two");
}

#[test]
fn last_member_needs_read_barrier_after_the_others_are_removed() {
    let mut state = Scripted::led();
    for id in [1, 2] {
        state.change(&member(id, "it"));
    }
    state.is_deaf = true;
    state.read();
    let early = state.barriers.pop().expect("a barrier for the read");
    let remove =
        ConfChange { r#type: ConfChangeType::ConfChangeRemoveNode.into(), ..member(2, "") };
    state.change(&remove);
    state.reach_barrier(early);
    assert!(!state.facts().is_single_member, "both may have answered this one");
    state.read();
    let late = state.barriers.pop().expect("a barrier for the second read");
    state.reach_barrier(late);
    assert!(state.facts().is_single_member);
}

#[test]
fn single_member_needs_read_barrier_after_a_snapshot() {
    let mut state = Scripted::led();
    state.change(&member(1, "a"));
    state.read();
    assert!(state.facts().is_single_member);
    state.feed(StateInput::Installed { snapshot: state.shell.disk.store.clone() });
    assert!(!state.facts().is_single_member);
    state.read();
    assert!(state.facts().is_single_member);
}

#[test]
fn single_member_needs_read_barrier_after_reelection() {
    let mut state = Scripted::led();
    state.change(&member(1, "a"));
    state.read();
    assert!(state.facts().is_single_member);
    state.tell(ToState::Role(Role { term: TERM, leader: None, is_leader: false }));
    assert!(!state.facts().is_single_member);
    state.lead();
    assert!(!state.facts().is_single_member);
    state.read();
    assert!(state.facts().is_single_member);
}
