use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{
    Answer, Ask, ChangeRefusal, ChangeRequest, Correction, PeerMessage, Report,
};

use super::Canonical;
use crate::auth::AuthInfo;
use crate::error::{Misbehaviour, Refusal, StorageFault};
use crate::ids::{BarrierId, LogIndex, MemberId, RequestId, Revision, StreamId, Term, Token};
use crate::input::{Followers, Memory};
use crate::member::{
    ApplyRules, Note, ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToReplica, ToState,
};
use crate::output::{Batch, Persist};
use crate::storage::EntryKind;
use crate::storage::{Entry, Rows, SnapshotMetadata, StateRead, Table, Write};
use crate::time::Duration;
use crate::{Request, Response, Role};

fn form(value: &impl Canonical) -> Vec<u8> {
    let mut out = Vec::new();
    value.encode(&mut out);
    out
}

#[track_caller]
fn check_all_differ(all: &[Vec<u8>]) {
    let set: BTreeSet<_> = all.iter().collect();
    assert_eq!(set.len(), all.len());
}

const INDEX: LogIndex = LogIndex(7);
const TO: MemberId = MemberId(7);

#[test]
fn replica_inputs_differ() {
    let all = [
        ReplicaInput::Peer { from: TO, message: Box::default() },
        ReplicaInput::FromState(ToReplica::WantSnapshot),
        ReplicaInput::Persisted { number: 7 },
        ReplicaInput::SnapshotSent { to: TO, delivered: true },
        ReplicaInput::SnapshotSent { to: TO, delivered: false },
        ReplicaInput::Unreachable { to: TO },
        ReplicaInput::Removed,
        ReplicaInput::NeverServed,
        ReplicaInput::EtcdMembers { members: vec![TO] },
        ReplicaInput::EtcdMembers { members: vec![] },
        ReplicaInput::TransferLeader { to: None, why: "" },
        ReplicaInput::TransferLeader { to: Some(TO), why: "" },
        ReplicaInput::TransferLeader { to: Some(TO), why: "a" },
    ];
    check_all_differ(&all.iter().map(form).collect::<Vec<_>>());
}

#[test]
fn replica_outputs_differ() {
    let persist = Persist { number: 7, ..Persist::default() };
    let all = [
        ReplicaOutput::Send { to: TO, message: Box::default() },
        ReplicaOutput::Persist(persist.clone()),
        ReplicaOutput::Persist(Persist { number: 8, ..persist }),
        ReplicaOutput::ToState(ToState::Committed { entries: vec![Entry::default()] }),
        ReplicaOutput::ToState(ToState::Committed { entries: vec![Entry::default(); 2] }),
        ReplicaOutput::ToState(ToState::CommitIndex { index: INDEX }),
        ReplicaOutput::ToState(ToState::BarrierReached { context: BarrierId(7), index: INDEX }),
        ReplicaOutput::ToState(ToState::BarrierLost { context: BarrierId(7) }),
        ReplicaOutput::ToState(ToState::ProposalDropped { id: RequestId(7), in_term: Term(0) }),
        ReplicaOutput::ToState(ToState::ProposalDropped { id: RequestId(7), in_term: Term(1) }),
        ReplicaOutput::ToState(ToState::Role(Role::default())),
        ReplicaOutput::ToState(ToState::TakeSnapshot),
        ReplicaOutput::Cut { metadata: SnapshotMetadata::default() },
        ReplicaOutput::Misbehaved { from: TO, how: Misbehaviour::Malformed },
        ReplicaOutput::Misbehaved { from: TO, how: Misbehaviour::Stranger },
        ReplicaOutput::Note(Note::Published),
        ReplicaOutput::Removed,
        ReplicaOutput::Halt(StorageFault::new("gone")),
        ReplicaOutput::ToState(ToState::Followers(Followers { active: vec![TO], in_sync: vec![] })),
        ReplicaOutput::ToState(ToState::Followers(Followers { active: vec![], in_sync: vec![TO] })),
    ];
    check_all_differ(&all.iter().map(form).collect::<Vec<_>>());
}

#[test]
fn state_inputs_differ() {
    let token = Token(7);
    let stream = StreamId(7);
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    let who = AuthInfo { user: "alice".into(), revision: 7 };
    let put = pb::PutRequest::default();
    let txn = pb::TxnRequest::default();
    let all = [
        StateInput::Request { token, who: Ok(who.clone()), request: Request::Put(put) },
        StateInput::Request { token, who: Ok(who.clone()), request: Request::Txn(txn) },
        StateInput::FromReplica(ToState::TakeSnapshot),
        StateInput::Read { token },
        StateInput::StreamOpened { stream, frame_bytes_max: 7 },
        StateInput::StreamMessage { stream, who: Ok(who), message: pb::WatchRequest::default() },
        StateInput::CallEnded { token: Token(7) },
        StateInput::Deadline { token: Token(7), at: crate::time::Time(8) },
        StateInput::StreamSentAway { stream },
        StateInput::HistoryRead(Default::default()),
        StateInput::TokenUsed { token: "a.1".into() },
        StateInput::StreamReady { stream, frames: 7 },
        StateInput::StreamClosed { stream },
        StateInput::Stored { number: 7, snapshot: snapshot.clone() },
        StateInput::Synced { number: 7 },
        StateInput::Installed { snapshot: snapshot.clone() },
        StateInput::FilesRewritten { snapshot },
        StateInput::Ask { from: TO, ask: Ask::default() },
        StateInput::Answer { from: TO, answer: Answer::default() },
        StateInput::DbSize { allocated: 7, in_use: 7, is_disk_low: false },
        StateInput::ChangeRequest { from: TO, change_request: ChangeRequest::default() },
        StateInput::ChangeRefusal { from: TO, refusal: ChangeRefusal::default() },
        StateInput::Report { from: TO, report: Report::default() },
        StateInput::Correction { from: TO, correction: Correction::default() },
        StateInput::Damaged { fault: StorageFault::damage("gone") },
        StateInput::DbSize { allocated: 7, in_use: 7, is_disk_low: true },
        StateInput::Limits(crate::member::Limits { version: 2, ..Default::default() }.into()),
        StateInput::Autopilot(crate::member::Step { term: 2, ..Default::default() }.into()),
        StateInput::Memory(Memory::Short),
        StateInput::Memory(Memory::Out),
        StateInput::EtcdMembers { members: vec![TO] },
        StateInput::EtcdMembers { members: vec![] },
    ];
    check_all_differ(&all.iter().map(form).collect::<Vec<_>>());
}

#[test]
fn state_outputs_differ() {
    let token = Token(7);
    let stream = StreamId(7);
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    let row = Write { table: Table::Key, key: Bytes::new(), value: None };
    let kept = Write { value: Some(Bytes::new()), ..row.clone() };
    let batch = Batch { index: INDEX, writes: vec![row], ..Batch::default() };
    let put = Response::Put(pb::PutResponse::default());
    let compact = Response::Compact(pb::CompactionResponse::default());
    let all = [
        StateOutput::Respond { token, result: Ok(put) },
        StateOutput::Respond { token, result: Ok(compact) },
        StateOutput::Respond { token, result: Err(Refusal::EmptyKey) },
        StateOutput::Respond { token, result: Err(Refusal::NoLeader) },
        StateOutput::ReadReady { token, result: Err(Refusal::NoLeader) },
        StateOutput::Stream { stream, frame: pb::WatchResponse::default() },
        StateOutput::ToReplica(ToReplica::Propose {
            id: RequestId(7),
            data: Bytes::new(),
            kind: EntryKind::Normal,
            in_term: Term(0),
            may_forward: true,
        }),
        StateOutput::ToReplica(ToReplica::Propose {
            id: RequestId(7),
            data: Bytes::new(),
            kind: EntryKind::Normal,
            in_term: Term(1),
            may_forward: false,
        }),
        StateOutput::ToReplica(ToReplica::Barrier { context: BarrierId(7) }),
        StateOutput::ToReplica(ToReplica::Applied { index: INDEX, digest: 7 }),
        StateOutput::ToReplica(ToReplica::Applied { index: INDEX, digest: 8 }),
        StateOutput::Store(Batch { writes: vec![kept], ..batch.clone() }),
        StateOutput::Store(batch),
        StateOutput::ToReplica(ToReplica::SnapshotTaken {
            metadata: SnapshotMetadata::default(),
            snapshot: snapshot.into(),
        }),
        StateOutput::ToReplica(ToReplica::Synced { metadata: SnapshotMetadata::default() }),
        StateOutput::Send { to: TO, message: PeerMessage::default() },
        StateOutput::Note(Note::Published),
        StateOutput::Note(Note::CompactionFinished { revision: Revision(7) }),
        StateOutput::Halt(StorageFault::new("gone")),
        StateOutput::ToReplica(ToReplica::Changed { index: INDEX, is_accepted: true }),
        StateOutput::ToReplica(ToReplica::Changed { index: INDEX, is_accepted: false }),
        StateOutput::ToReplica(ToReplica::TransferLeader { to: None, why: "" }),
        StateOutput::ToReplica(ToReplica::TransferLeader { to: Some(TO), why: "" }),
        StateOutput::ToReplica(ToReplica::TransferLeader { to: Some(TO), why: "a" }),
        StateOutput::ToReplica(ToReplica::WantSnapshot),
        StateOutput::ToReplica(ToReplica::Published { members: vec![TO] }),
        StateOutput::ToReplica(ToReplica::Published { members: vec![] }),
        StateOutput::ToReplica(ToReplica::PauseReplication { to: vec![TO], in_term: Term(1) }),
        StateOutput::ToReplica(ToReplica::PauseReplication { to: vec![], in_term: Term(1) }),
    ];
    check_all_differ(&all.iter().map(form).collect::<Vec<_>>());
}

#[test]
fn notes_differ_in_each_field() {
    let note = |to, why| Note::SteppedDown { term: Term(1), to, why };
    let no_leader = |silent, has_quorum| Note::NoLeader { silent, has_quorum };
    let member = pb::Member { id: TO.get(), ..pb::Member::default() };
    let all = [
        form(&Note::BecameLeader { term: Term(1) }),
        form(&note(None, "a")),
        form(&note(None, "b")),
        form(&note(Some(TO), "b")),
        form(&no_leader(vec![], false)),
        form(&no_leader(vec![], true)),
        form(&no_leader(vec![TO], true)),
        form(&Note::LeaderFound { after: Duration::from_millis(1) }),
        form(&Note::DisksFull { members: vec![] }),
        form(&Note::DisksFull { members: vec![TO] }),
        form(&Note::Follows { leader: TO, term: Term(1) }),
        form(&Note::LogStalled { number: 1 }),
        form(&Note::LogLags { by: Duration::from_millis(1) }),
        form(&Note::ClusterVersion { before: String::new(), version: String::from("3.7.0") }),
        form(&Note::ClusterVersion { before: String::from("3.6"), version: String::new() }),
        form(&Note::DiskLow { is_low: true }),
        form(&Note::DiskLow { is_low: false }),
        form(&Note::NoSnapshot { leader: TO }),
        form(&Note::RulesChanged { rules: ApplyRules::First }),
        form(&Note::RulesChanged { rules: ApplyRules::Etcd }),
        form(&Note::MemberOutdated { member: TO, is_outdated: true }),
        form(&Note::MemberOutdated { member: TO, is_outdated: false }),
        form(&Note::MemberAdded { member: member.clone() }),
        form(&Note::MemberRemoved { member: member.clone() }),
        form(&Note::MemberPromoted { member: TO }),
        form(&Note::MemberUpdated { member }),
        form(&Note::SnapshotApplied { index: INDEX }),
        form(&Note::Alarm { member: TO, kind: "NOSPACE", raised: true }),
        form(&Note::Alarm { member: TO, kind: "NOSPACE", raised: false }),
    ];
    check_all_differ(&all);
}
