//! Recordings are read as they were written, and damage is found.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{Answer, Ask, ChangeRefusal, ChangeRequest, Correction, Report};

use super::events::{Action, Event};
use super::*;
use crate::auth::AuthInfo;
use crate::canonical::Canonical;
use crate::config::{AutoCompaction, Peer};
use crate::error::{Refusal, StorageFault};
use crate::ids::{BarrierId, ClusterId, LogIndex, MemberId, RequestId, StreamId, Term, Token};
use crate::input::{Followers, MemberAddition, Memory, Request, Role};
use crate::member::{Config, StateInput, ToState};
use crate::storage::{Entry, EntryKind, Rows, StateRead};
use crate::time::Duration;

const FROM: MemberId = MemberId(0xfeed_beef_feed_beef);

fn form(input: &StateInput) -> Vec<u8> {
    let mut form = Vec::new();
    input.encode(&mut form);
    form
}

/// Stores an input and reads it back.
fn stored(input: &StateInput) -> StateInput {
    let event = Event { after: 7, action: Action::of(input) };
    let read = Event::decode(event.encode_to_vec().as_slice()).unwrap();
    assert_eq!(read, event);
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    read.action.unwrap().input(&snapshot).unwrap().unwrap()
}

fn check(inputs: impl IntoIterator<Item = StateInput>) {
    for input in inputs {
        assert_eq!(form(&stored(&input)), form(&input));
    }
}

#[test]
fn requests_round_trip() {
    let auth_user_add = Some(Box::new(pb::AuthUserAddRequest {
        name: "alice".into(),
        ..pb::AuthUserAddRequest::default()
    }));
    let add = pb::MemberAddRequest { peer_ur_ls: vec!["http://a".into()], is_learner: true };
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..pb::PutRequest::default() };
    let operation =
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put.clone())) };
    let all = [
        Request::Put(put),
        Request::DeleteRange(pb::DeleteRangeRequest { key: "k".into(), ..Default::default() }),
        Request::Txn(pb::TxnRequest { success: vec![operation], ..pb::TxnRequest::default() }),
        Request::Compact(pb::CompactionRequest { revision: 7, physical: true }),
        Request::LeaseGrant(pb::LeaseGrantRequest { ttl: 7, id: 8 }),
        Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }),
        Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 7 }),
        Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 7, keys: true }),
        Request::LeaseLeases(pb::LeaseLeasesRequest {}),
        Request::Alarm(pb::AlarmRequest { action: 1, member_id: 7, alarm: 1 }),
        Request::MoveLeader(pb::MoveLeaderRequest { target_id: 7 }),
        Request::Downgrade(pb::DowngradeRequest { action: 1, version: "3.6".into() }),
        Request::Auth(Box::new(pb::InternalRaftRequest {
            auth_user_add,
            ..pb::InternalRaftRequest::default()
        })),
        Request::MemberAdd(MemberAddition { id: FROM, request: add }),
        Request::MemberRemove(pb::MemberRemoveRequest { id: 7 }),
        Request::MemberUpdate(pb::MemberUpdateRequest { id: 7, peer_ur_ls: vec!["b".into()] }),
        Request::MemberPromote(pb::MemberPromoteRequest { id: 7 }),
    ];
    let who = [
        Ok(AuthInfo { user: "alice".into(), revision: 7 }),
        Ok(AuthInfo::default()),
        Err(Refusal::InvalidAuthToken),
    ];
    check(all.into_iter().zip(who.iter().cycle()).map(|(request, who)| StateInput::Request {
        token: Token(7),
        who: who.clone(),
        request,
    }));
}

#[test]
fn other_inputs_round_trip() {
    let stream = StreamId(7);
    let context = BarrierId(7);
    let members = vec![FROM, MemberId(1)];
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    let kinds = [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
    let entry = |kind| Entry { term: Term(3), index: LogIndex(4), kind, data: "data".into() };
    let role = |leader| Role { term: Term(7), leader, is_leader: leader.is_some() };
    let cancel = pb::WatchCancelRequest { watch_id: 7 };
    let union = pb::watch_request::RequestUnion::CancelRequest(cancel);
    let message = pb::WatchRequest { request_union: Some(union) };
    let inputs = [
        StateInput::Read { token: Token(7) },
        StateInput::StreamOpened { stream, frame_bytes_max: usize::MAX },
        StateInput::StreamMessage { stream, who: Err(Refusal::NoLeader), message },
        StateInput::CallEnded { token: Token(7) },
        StateInput::Deadline { token: Token(7), at: crate::time::Time(8) },
        StateInput::StreamSentAway { stream },
        StateInput::HistoryRead(Default::default()),
        StateInput::TokenUsed { token: "a.1".into() },
        StateInput::StreamReady { stream, frames: 7 },
        StateInput::StreamClosed { stream },
        StateInput::FromReplica(ToState::Committed { entries: kinds.map(entry).into() }),
        StateInput::FromReplica(ToState::BarrierReached { context, index: LogIndex(8) }),
        StateInput::FromReplica(ToState::BarrierLost { context }),
        StateInput::FromReplica(ToState::ProposalDropped { id: RequestId(7), in_term: Term(1) }),
        StateInput::FromReplica(ToState::ProposalReturned { id: RequestId(7), in_term: Term(1) }),
        StateInput::FromReplica(ToState::Role(role(None))),
        StateInput::FromReplica(ToState::Role(role(Some(FROM)))),
        StateInput::FromReplica(ToState::Followers(Followers {
            active: members.clone(),
            in_sync: vec![FROM],
        })),
        StateInput::FromReplica(ToState::CommitIndex { index: LogIndex(7) }),
        StateInput::Stored { number: 7, snapshot: Arc::clone(&snapshot) },
        StateInput::FilesRewritten { snapshot: Arc::clone(&snapshot) },
        StateInput::Synced { number: 7 },
        StateInput::FromReplica(ToState::TakeSnapshot),
        StateInput::FromReplica(ToState::Election { is_under_way: true }),
        StateInput::FromReplica(ToState::LogEnd { term: Term(2), index: LogIndex(7) }),
        StateInput::Ask { from: FROM, ask: Ask { id: 7, ..Ask::default() } },
        StateInput::Answer { from: FROM, answer: Answer { id: 7, ..Answer::default() } },
        StateInput::ChangeRequest { from: FROM, change_request: ChangeRequest::default() },
        StateInput::ChangeRefusal { from: FROM, refusal: ChangeRefusal::default() },
        StateInput::Report { from: FROM, report: Report::default() },
        StateInput::Correction { from: FROM, correction: Correction { index: 7, digest: 8 } },
        StateInput::Damaged { fault: StorageFault::damage("gone") },
        StateInput::DbSize { allocated: 8, in_use: 7, is_disk_low: true },
        StateInput::Memory(Memory::Enough),
        StateInput::Limits(crate::member::Limits { version: 2, ..Default::default() }.into()),
        StateInput::Autopilot(crate::member::Step { term: 2, ..Default::default() }.into()),
        StateInput::Memory(Memory::Short),
        StateInput::Memory(Memory::Out),
        StateInput::EtcdMembers { members },
    ];
    // A variant whose tag is missing from the list in `Event` compiles, but is lost.
    let name = |input: &StateInput| match input {
        StateInput::FromReplica(message) => message.name(),
        other => other.name(),
    };
    let tested: Vec<_> = inputs.iter().map(name).collect();
    let all = StateInput::NAMES.iter().chain(ToState::NAMES);
    let others: Vec<_> = all.copied().filter(|name| !tested.contains(name)).collect();
    assert!(
        others.iter().all(|it| ["Request", "FromReplica", "Installed"].contains(it)),
        "{others:?}"
    );
    check(inputs);
    assert_eq!(Action::of(&StateInput::Installed { snapshot }), None);
}

#[test]
fn configuration_round_trips() {
    let peer = Peer { id: FROM, name: "a".into(), peer_urls: vec!["http://a".into()] };
    let filled = Config {
        member: FROM,
        cluster: ClusterId(7),
        name: "a".into(),
        client_urls: vec!["http://b".into()],
        bootstrap: vec![peer],
        seed: 8,
        boot: 9,
        auto_compaction: AutoCompaction::Periodic(Duration::from_secs(60)),
        has_served: true,
        stands_first: true,
        has_backup: true,
        learner_serves_watches: true,
        has_fast_failover: true,
        sends_clients_away: true,
        keeps_lease_time: true,
        knows_limits: true,
        expires_proposals: true,
        notes_deletions: true,
        reads_history_apart: true,
        leader_priority: Some(-7),
        shared_log_bytes_max: 77,
        store_lag_bytes_max: 78,
        append_delay: Duration::from_millis(7),
        etcd_members: vec![FROM],
        ..Config::default()
    };
    let revisions = Config { auto_compaction: AutoCompaction::Revisions(7), ..Config::default() };
    for config in [Config::default(), filled, revisions] {
        let record = ConfigRecord::from(&config).encode_to_vec();
        let read = Config::from(ConfigRecord::decode(record.as_slice()).unwrap());
        assert_eq!(alloc::format!("{read:?}"), alloc::format!("{config:?}"));
    }
}

#[test]
fn damaged_and_torn_records_are_found_where_they_are() {
    let mut file = header().to_vec();
    let mut offsets = Vec::new();
    for content in [&b"first"[..], b"", b"third"] {
        offsets.push(file.len());
        file.extend_from_slice(&record_head(content));
        file.extend_from_slice(content);
    }
    let read = |file: &[u8]| {
        let records = Records::open(Bytes::copy_from_slice(file))?;
        Ok::<_, Unreadable>(records.collect::<Vec<_>>())
    };
    let whole = [Ok("first".into()), Ok(Bytes::new()), Ok("third".into())];
    assert_eq!(read(&file).unwrap(), whole);
    let third = offsets[2];
    for end in third + 1..file.len() {
        let [.., last] = &read(&file[..end]).unwrap()[..] else { panic!("no records") };
        assert_eq!(*last, Err(Unreadable::Torn(third)));
    }
    for at in third + 4..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        let records = read(&damaged).unwrap();
        assert_eq!(records[..2], whole[..2]);
        assert_eq!(records[2..], [Err(Unreadable::Damaged(third))]);
    }
    file[HEADER_BYTES - 4] += 1;
    assert_eq!(read(&file).unwrap_err(), Unreadable::Format(FORMAT + 1));
    assert!(Unreadable::Format(9).to_string().contains("has format 9"));
    assert_eq!(read(&file[..5]).unwrap_err(), Unreadable::Torn(0));
    assert_eq!(read(b"something else").unwrap_err(), Unreadable::Foreign);
}
