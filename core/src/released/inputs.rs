//! Inputs, outputs and notes.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{
    Answer, Ask, ChangeRefusal, ChangeRequest, Correction, PeerMessage, Report,
};
use quorate_proto::raftpb;

use super::ApplyRules;
use crate::auth::AuthInfo;
use crate::error::{Misbehaviour, Refusal, StorageFault};
use crate::ids::{BarrierId, LogIndex, MemberId, RequestId, Revision, StreamId, Term, Token};
use crate::input::{Followers, Memory, Request, Role};
use crate::member;
use crate::output::{Batch, Persist, Response};
use crate::peer::Message;
use crate::storage::{Entry, EntryKind, SnapshotMetadata, StateRead};
use crate::time::Duration;
use crate::view::View;

#[derive(Clone, Debug)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum ReplicaInput {
    Propose { id: RequestId, data: Bytes, kind: EntryKind, in_term: Term, may_forward: bool },
    Barrier { context: BarrierId },
    Peer { from: MemberId, message: Box<raftpb::Message> },
    Persisted { number: u64 },
    Applied { index: LogIndex },
    Changed { index: LogIndex, is_accepted: bool },
    Synced { metadata: SnapshotMetadata },
    SnapshotTaken { metadata: SnapshotMetadata },
    SnapshotSent { to: MemberId, delivered: bool },
    WantSnapshot,
    Unreachable { to: MemberId },
    Removed,
    NeverServed,
    Published { members: Vec<MemberId> },
    PauseReplication { to: Vec<MemberId>, in_term: Term },
    EtcdMembers { members: Vec<MemberId> },
    TransferLeader { to: Option<MemberId>, why: &'static str },
}

#[derive(Clone)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum StateInput {
    Request { token: Token, who: Result<AuthInfo, Refusal>, request: Request },
    Read { token: Token },
    StreamOpened { stream: StreamId, frame_bytes_max: usize },
    StreamMessage { stream: StreamId, who: Result<AuthInfo, Refusal>, message: pb::WatchRequest },
    TokenUsed { token: String },
    StreamReady { stream: StreamId, frames: usize },
    StreamClosed { stream: StreamId },
    Committed { entries: Vec<Entry> },
    BarrierReached { context: BarrierId, index: LogIndex },
    BarrierLost { context: BarrierId },
    ProposalDropped { id: RequestId, in_term: Term },
    Role(Role),
    Followers(Followers),
    CommitIndex { index: LogIndex },
    Stored { number: u64, snapshot: Arc<dyn StateRead> },
    FilesRewritten { snapshot: Arc<dyn StateRead> },
    Synced { number: u64 },
    Installed { snapshot: Arc<dyn StateRead> },
    TakeSnapshot,
    Ask { from: MemberId, ask: Ask },
    Answer { from: MemberId, answer: Answer },
    ChangeRequest { from: MemberId, change_request: ChangeRequest },
    ChangeRefusal { from: MemberId, refusal: ChangeRefusal },
    Report { from: MemberId, report: Report },
    Correction { from: MemberId, correction: Correction },
    Damaged { fault: StorageFault },
    DbSize { allocated: u64, in_use: u64, is_disk_low: bool },
    Memory(Memory),
    EtcdMembers { members: Vec<MemberId> },
}

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum ReplicaOutput {
    Send { to: MemberId, message: Box<raftpb::Message> },
    Persist(Persist),
    Committed { entries: Vec<Entry> },
    CommitIndex { index: LogIndex },
    BarrierReached { context: BarrierId, index: LogIndex },
    BarrierLost { context: BarrierId },
    ProposalDropped { id: RequestId, in_term: Term },
    Role(Role),
    Followers(Followers),
    TakeSnapshot,
    Cut { metadata: SnapshotMetadata },
    Misbehaved { from: MemberId, how: Misbehaviour },
    Note(Note),
    Removed,
    Halt(StorageFault),
}

#[derive(Clone)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum StateOutput {
    Respond { token: Token, result: Result<Response, Refusal> },
    ReadReady { token: Token, result: Result<View, Refusal> },
    Stream { stream: StreamId, frame: pb::WatchResponse },
    Publish(View),
    Propose { id: RequestId, data: Bytes, kind: EntryKind, in_term: Term, may_forward: bool },
    Changed { index: LogIndex, is_accepted: bool },
    Published { members: Vec<MemberId> },
    PauseReplication { to: Vec<MemberId>, in_term: Term },
    TransferLeader { to: Option<MemberId>, why: &'static str },
    WantSnapshot,
    Barrier { context: BarrierId },
    Applied { index: LogIndex, digest: u64 },
    Store(Batch),
    SnapshotTaken { metadata: SnapshotMetadata, snapshot: Arc<dyn StateRead> },
    Synced { metadata: SnapshotMetadata },
    Send { to: MemberId, message: PeerMessage },
    Note(Note),
    Halt(StorageFault),
}

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum Note {
    BecameLeader { term: Term },
    SteppedDown { term: Term, to: Option<MemberId>, why: &'static str },
    NoLeader { silent: Vec<MemberId>, has_quorum: bool },
    LeaderFound { after: Duration },
    Follows { leader: MemberId, term: Term },
    LogStalled { number: u64 },
    LogLags { by: Duration },
    DataLost { leader: Option<MemberId> },
    PeerWithoutData { member: MemberId },
    DiskLow { is_low: bool },
    NoSnapshot { leader: MemberId },
    RulesChanged { rules: ApplyRules },
    MemberOutdated { member: MemberId, is_outdated: bool },
    DisksFull { members: Vec<MemberId> },
    Published,
    ClusterVersion { before: String, version: String },
    MemberAdded { member: pb::Member },
    MemberRemoved { member: pb::Member },
    MemberPromoted { member: MemberId },
    MemberUpdated { member: pb::Member },
    CompactionFinished { revision: Revision },
    SnapshotApplied { index: LogIndex },
    Fenced { why: String },
    Repaired,
    Alarm { member: MemberId, kind: &'static str, raised: bool },
}

impl StateInput {
    pub fn from_peer(from: MemberId, message: Message) -> Result<Self, Box<raftpb::Message>> {
        let input = member::StateInput::from_peer(from, message)?;
        Ok(input.try_into().expect("each message of the released protocol has an input"))
    }
}
