//! The protobuf form of the events in a recording of `State`: inputs, timeouts and drains.
//!
//! A *drain* takes all waiting outputs, and its *outline* is a hash of them. The *digest* is a
//! running hash over all applied writes.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::{Message, Oneof};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::PeerMessage;
use quorate_proto::peer::peer_message::Message as Peer;

use super::request::{Call, RequestRecord, Who};
use super::{ConfigRecord, Reason, Unreadable};
use crate::error::StorageFault;
use crate::ids::{BarrierId, LogIndex, MemberId, RequestId, StreamId, Term, Token};
use crate::input::{Followers, Memory, Role};
use crate::member::{Limits, StateInput, Step, ToState};
use crate::storage::{Entry, EntryKind, StateRead};
use crate::time::Time;
use crate::watch::HistorySlices;

/// The first record of a file of inputs.
#[derive(Clone, PartialEq, Message)]
pub struct Beginning {
    /// The member's configuration.
    #[prost(message, required, tag = "1")]
    pub config: ConfigRecord,
    /// The time on the member's clock.
    #[prost(uint64, tag = "2")]
    pub now: u64,
    /// That time on the calendar, in milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub unix_ms: u64,
    /// Why this file begins.
    #[prost(enumeration = "Reason", tag = "4")]
    pub reason: i32,
    /// The release that wrote it.
    #[prost(string, tag = "5")]
    pub release: String,
    /// Earlier inputs that a replay which starts at this file still needs. Only the last input of
    /// each kind is kept.
    #[prost(message, repeated, tag = "6")]
    pub context: Vec<Event>,
    /// Id of the last proposal.
    #[prost(uint64, tag = "7")]
    pub last_proposal: u64,
    /// Whether the other records of this segment's files went through
    /// [`hash_values`](super::hash_values). It has no digests then.
    #[prost(bool, tag = "8")]
    pub has_hashed_values: bool,
}

/// Something that happened to a state.
#[derive(Clone, PartialEq, Message)]
pub struct Event {
    /// Nanoseconds since the event before it.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// The input, timeout or drain.
    #[prost(
        oneof = "Action",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, \
                24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35"
    )]
    pub action: Option<Action>,
}

/// The content of an [`Event`]. Most variants are inputs, and have their names.
#[derive(Clone, PartialEq, Oneof)]
#[non_exhaustive]
pub enum Action {
    /// All outputs were taken.
    #[prost(message, tag = "2")]
    Drain(Drain),
    /// A timer was due.
    #[prost(message, tag = "3")]
    Timeout(()),
    /// `Request`
    #[prost(message, tag = "4")]
    Request(Call),
    /// `Read`
    #[prost(uint64, tag = "5")]
    Read(u64),
    /// `StreamOpened`
    #[prost(message, tag = "6")]
    StreamOpened(Pair),
    /// `StreamMessage`
    #[prost(message, tag = "7")]
    StreamMessage(StreamMessage),
    /// `TokenUsed`
    #[prost(string, tag = "8")]
    TokenUsed(String),
    /// `StreamReady`
    #[prost(message, tag = "9")]
    StreamReady(Pair),
    /// `StreamClosed`
    #[prost(uint64, tag = "10")]
    StreamClosed(u64),
    /// `Committed`
    #[prost(message, tag = "11")]
    Committed(Entries),
    /// `BarrierReached`
    #[prost(message, tag = "12")]
    BarrierReached(Pair),
    /// `BarrierLost`
    #[prost(uint64, tag = "13")]
    BarrierLost(u64),
    /// `ProposalDropped`
    #[prost(message, tag = "14")]
    ProposalDropped(Pair),
    /// `Role`
    #[prost(message, tag = "15")]
    Role(RoleRecord),
    /// `Followers`
    #[prost(message, tag = "16")]
    Followers(FollowersRecord),
    /// `CommitIndex`
    #[prost(uint64, tag = "17")]
    CommitIndex(u64),
    /// `Stored`, with the number of the last batch.
    #[prost(uint64, tag = "18")]
    Stored(u64),
    /// `FilesRewritten`
    #[prost(message, tag = "19")]
    FilesRewritten(()),
    /// `Synced`
    #[prost(uint64, tag = "20")]
    Synced(u64),
    /// `TakeSnapshot`
    #[prost(message, tag = "21")]
    TakeSnapshot(()),
    /// `Ask`, `Answer`, `ChangeRequest`, `ChangeRefusal`, `Report` or `Correction`
    #[prost(message, tag = "22")]
    Peer(FromPeer),
    /// `Damaged`
    #[prost(message, tag = "23")]
    Damaged(Damage),
    /// `DbSize`
    #[prost(message, tag = "24")]
    DbSize(Size),
    /// `Memory`, by number
    #[prost(uint32, tag = "25")]
    Memory(u32),
    /// `EtcdMembers`
    #[prost(message, tag = "26")]
    EtcdMembers(Members),
    /// `Autopilot`
    #[prost(message, tag = "27")]
    Autopilot(Box<Step>),
    /// `Election`
    #[prost(bool, tag = "28")]
    Election(bool),
    /// `CallEnded`
    #[prost(uint64, tag = "29")]
    CallEnded(u64),
    /// `Limits`
    #[prost(message, tag = "30")]
    Limits(Box<Limits>),
    /// `Deadline`: the token and the time
    #[prost(message, tag = "31")]
    Deadline(Pair),
    /// `StreamSentAway`
    #[prost(uint64, tag = "32")]
    StreamSentAway(u64),
    /// `LogEnd`: the term and the index
    #[prost(message, tag = "33")]
    LogEnd(Pair),
    /// `HistoryRead`, without the slices: the replayed state reads them itself
    #[prost(message, tag = "34")]
    HistoryRead(()),
    /// `ProposalReturned`
    #[prost(message, tag = "35")]
    ProposalReturned(Pair),
}

/// A drain, and an outline of what it took.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Drain {
    /// See [`Outline`](super::Outline).
    #[prost(fixed32, tag = "1")]
    pub outline: u32,
    /// The last applied entry, if entries were applied.
    #[prost(message, optional, tag = "2")]
    pub applied: Option<Applied>,
}

/// The state after an entry.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Applied {
    /// The entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Digest of the state.
    #[prost(fixed64, tag = "2")]
    pub digest: u64,
}

/// The two numbers of an input, in the order of its fields.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Pair {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    second: u64,
}

/// A client's message on a watch stream.
#[derive(Clone, PartialEq, Message)]
pub struct StreamMessage {
    #[prost(uint64, tag = "1")]
    stream: u64,
    #[prost(message, required, tag = "2")]
    who: Who,
    #[prost(message, required, tag = "3")]
    message: pb::WatchRequest,
}

/// Committed entries.
#[derive(Clone, PartialEq, Message)]
pub struct Entries {
    /// The entries, in log order.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<EntryRecord>,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Message)]
pub struct EntryRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    /// Its position.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
}

/// The term and its leader.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RoleRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, optional, tag = "2")]
    leader: Option<u64>,
    #[prost(bool, tag = "3")]
    is_leader: bool,
}

/// The state of a leader's followers.
#[derive(Clone, PartialEq, Message)]
pub struct FollowersRecord {
    #[prost(uint64, repeated, tag = "1")]
    active: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    in_sync: Vec<u64>,
}

/// A message of another member.
#[derive(Clone, PartialEq, Message)]
pub struct FromPeer {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(message, required, tag = "2")]
    message: PeerMessage,
}

/// A fault of the storage.
#[derive(Clone, PartialEq, Message)]
pub struct Damage {
    #[prost(string, tag = "1")]
    what: String,
    #[prost(bool, tag = "2")]
    is_damage: bool,
}

/// The store's size.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Size {
    #[prost(uint64, tag = "1")]
    allocated: u64,
    #[prost(uint64, tag = "2")]
    in_use: u64,
    #[prost(bool, tag = "3")]
    is_disk_low: bool,
}

/// Members, by id.
#[derive(Clone, PartialEq, Message)]
pub struct Members {
    #[prost(uint64, repeated, tag = "1")]
    members: Vec<u64>,
}

fn numbers(members: &[MemberId]) -> Vec<u64> {
    members.iter().map(|id| id.get()).collect()
}

fn ids(numbers: Vec<u64>) -> Vec<MemberId> {
    numbers.into_iter().map(MemberId).collect()
}

const fn pair(first: u64, second: u64) -> Pair {
    Pair { first, second }
}

impl FromPeer {
    /// Encodes an input that another member sent.
    fn of(input: &StateInput) -> Option<Self> {
        let (from, message) = match input {
            StateInput::Ask { from, ask } => (from, Peer::Ask(*ask)),
            StateInput::Answer { from, answer } => (from, Peer::Answer(answer.clone())),
            StateInput::ChangeRequest { from, change_request } => {
                (from, Peer::ChangeRequest(change_request.clone()))
            }
            StateInput::ChangeRefusal { from, refusal } => {
                (from, Peer::ChangeRefusal(refusal.clone()))
            }
            StateInput::Report { from, report } => (from, Peer::Report(report.clone())),
            StateInput::Correction { from, correction } => (from, Peer::Correction(*correction)),
            _ => return None,
        };
        Some(Self { from: from.get(), message: PeerMessage { message: Some(message) } })
    }
}

impl Action {
    /// Encodes an input; `None` for `Installed`, with which a file begins.
    pub fn of(input: &StateInput) -> Option<Self> {
        Some(match input {
            StateInput::FromReplica(message) => Self::of_replica(message),
            StateInput::Request { token, who, request } => {
                let request = Some(RequestRecord::from(request));
                Self::Request(Call { token: token.get(), who: who.into(), request })
            }
            StateInput::Read { token } => Self::Read(token.get()),
            StateInput::StreamOpened { stream, frame_bytes_max } => {
                Self::StreamOpened(pair(stream.get(), *frame_bytes_max as u64))
            }
            StateInput::StreamMessage { stream, who, message } => {
                let stream = stream.get();
                let message = message.clone();
                Self::StreamMessage(StreamMessage { stream, who: who.into(), message })
            }
            StateInput::CallEnded { token } => Self::CallEnded(token.get()),
            StateInput::Deadline { token, at } => Self::Deadline(pair(token.get(), at.0)),
            StateInput::StreamSentAway { stream } => Self::StreamSentAway(stream.get()),
            StateInput::HistoryRead(_) => Self::HistoryRead(()),
            StateInput::TokenUsed { token } => Self::TokenUsed(token.clone()),
            StateInput::StreamReady { stream, frames } => {
                Self::StreamReady(pair(stream.get(), *frames as u64))
            }
            StateInput::StreamClosed { stream } => Self::StreamClosed(stream.get()),
            StateInput::Stored { number, snapshot: _ } => Self::Stored(*number),
            StateInput::FilesRewritten { snapshot: _ } => Self::FilesRewritten(()),
            StateInput::Synced { number } => Self::Synced(*number),
            StateInput::Installed { snapshot: _ } => return None,
            StateInput::Ask { .. }
            | StateInput::Answer { .. }
            | StateInput::ChangeRequest { .. }
            | StateInput::ChangeRefusal { .. }
            | StateInput::Report { .. }
            | StateInput::Correction { .. } => return FromPeer::of(input).map(Self::Peer),
            StateInput::Damaged { fault: StorageFault { what, is_damage } } => {
                Self::Damaged(Damage { what: what.clone(), is_damage: *is_damage })
            }
            &StateInput::DbSize { allocated, in_use, is_disk_low } => {
                Self::DbSize(Size { allocated, in_use, is_disk_low })
            }
            StateInput::Limits(limits) => Self::Limits(limits.clone()),
            StateInput::Autopilot(step) => Self::Autopilot(step.clone()),
            StateInput::Memory(memory) => Self::Memory(*memory as u32),
            StateInput::EtcdMembers { members } => {
                Self::EtcdMembers(Members { members: numbers(members) })
            }
        })
    }

    fn of_replica(message: &ToState) -> Self {
        match message {
            ToState::Committed { entries } => Self::Committed(Entries {
                entries: entries.iter().map(EntryRecord::from).collect(),
            }),
            ToState::CommitIndex { index } => Self::CommitIndex(index.get()),
            ToState::BarrierReached { context, index } => {
                Self::BarrierReached(pair(context.get(), index.get()))
            }
            ToState::BarrierLost { context } => Self::BarrierLost(context.get()),
            ToState::ProposalDropped { id, in_term } => {
                Self::ProposalDropped(pair(id.get(), in_term.get()))
            }
            ToState::ProposalReturned { id, in_term } => {
                Self::ProposalReturned(pair(id.get(), in_term.get()))
            }
            ToState::Role(role) => Self::Role(role.into()),
            ToState::Followers(followers) => Self::Followers(followers.into()),
            ToState::TakeSnapshot => Self::TakeSnapshot(()),
            ToState::Election { is_under_way } => Self::Election(*is_under_way),
            ToState::LogEnd { term, index } => Self::LogEnd(pair(term.get(), index.get())),
        }
    }

    /// Sets all digests to 0, which means unknown. Digests would let someone test guesses of the
    /// values.
    pub fn clear_digests(&mut self) {
        match self {
            Self::Drain(Drain { applied: Some(applied), .. }) => applied.digest = 0,
            Self::Peer(FromPeer { message, .. }) => match &mut message.message {
                Some(Peer::Report(report)) => {
                    report.digests.iter_mut().for_each(|it| it.digest = 0)
                }
                Some(Peer::Correction(correction)) => correction.digest = 0,
                _ => {}
            },
            _ => {}
        }
    }

    /// Returns the input; `None` for a drain or a timeout. `snapshot` is the store's content.
    pub fn input(self, snapshot: &Arc<dyn StateRead>) -> Result<Option<StateInput>, Unreadable> {
        let relayed = StateInput::FromReplica;
        Ok(Some(match self {
            Self::Drain(_) | Self::Timeout(()) => return Ok(None),
            Self::Request(Call { token, who, request }) => {
                let request = request.ok_or(Unreadable::Unknown)?.into();
                StateInput::Request { token: Token(token), who: who.into(), request }
            }
            Self::Read(token) => StateInput::Read { token: Token(token) },
            Self::StreamOpened(Pair { first, second }) => {
                let frame_bytes_max = usize::try_from(second).unwrap_or(usize::MAX);
                StateInput::StreamOpened { stream: StreamId(first), frame_bytes_max }
            }
            Self::StreamMessage(StreamMessage { stream, who, message }) => {
                StateInput::StreamMessage { stream: StreamId(stream), who: who.into(), message }
            }
            Self::CallEnded(token) => StateInput::CallEnded { token: Token(token) },
            Self::Deadline(Pair { first, second }) => {
                StateInput::Deadline { token: Token(first), at: Time(second) }
            }
            Self::StreamSentAway(stream) => StateInput::StreamSentAway { stream: StreamId(stream) },
            Self::TokenUsed(token) => StateInput::TokenUsed { token },
            Self::StreamReady(Pair { first, second }) => {
                let frames = usize::try_from(second).unwrap_or(usize::MAX);
                StateInput::StreamReady { stream: StreamId(first), frames }
            }
            Self::StreamClosed(stream) => StateInput::StreamClosed { stream: StreamId(stream) },
            Self::Committed(entries) => relayed(committed(entries)?),
            Self::BarrierReached(Pair { first, second }) => relayed(ToState::BarrierReached {
                context: BarrierId(first),
                index: LogIndex(second),
            }),
            Self::BarrierLost(context) => {
                relayed(ToState::BarrierLost { context: BarrierId(context) })
            }
            Self::ProposalDropped(Pair { first, second }) => {
                relayed(ToState::ProposalDropped { id: RequestId(first), in_term: Term(second) })
            }
            Self::ProposalReturned(Pair { first, second }) => {
                relayed(ToState::ProposalReturned { id: RequestId(first), in_term: Term(second) })
            }
            Self::Role(role) => relayed(ToState::Role(role.into())),
            Self::Followers(followers) => relayed(ToState::Followers(followers.into())),
            Self::CommitIndex(index) => relayed(ToState::CommitIndex { index: LogIndex(index) }),
            Self::Stored(number) => StateInput::Stored { number, snapshot: Arc::clone(snapshot) },
            Self::FilesRewritten(()) => {
                StateInput::FilesRewritten { snapshot: Arc::clone(snapshot) }
            }
            Self::Synced(number) => StateInput::Synced { number },
            Self::HistoryRead(()) => StateInput::HistoryRead(HistorySlices::default()),
            Self::TakeSnapshot(()) => relayed(ToState::TakeSnapshot),
            Self::Election(is_under_way) => relayed(ToState::Election { is_under_way }),
            Self::LogEnd(end) => relayed(log_end(end)),
            Self::Peer(FromPeer { from, message }) => {
                let message = message.message.ok_or(Unreadable::Unknown)?;
                StateInput::from_peer(MemberId(from), message).map_err(|_| Unreadable::Unknown)?
            }
            Self::Damaged(Damage { what, is_damage }) => {
                StateInput::Damaged { fault: StorageFault { what, is_damage } }
            }
            Self::DbSize(Size { allocated, in_use, is_disk_low }) => {
                StateInput::DbSize { allocated, in_use, is_disk_low }
            }
            Self::Limits(limits) => StateInput::Limits(limits),
            Self::Autopilot(step) => StateInput::Autopilot(step),
            Self::Memory(number) => StateInput::Memory(memory(number)?),
            Self::EtcdMembers(Members { members }) => {
                StateInput::EtcdMembers { members: ids(members) }
            }
        }))
    }
}

fn committed(Entries { entries }: Entries) -> Result<ToState, Unreadable> {
    let entries = entries.into_iter().map(Entry::try_from);
    Ok(ToState::Committed { entries: entries.collect::<Result<_, _>>()? })
}

const fn log_end(Pair { first, second }: Pair) -> ToState {
    ToState::LogEnd { term: Term(first), index: LogIndex(second) }
}

fn memory(number: u32) -> Result<Memory, Unreadable> {
    let mut all = [Memory::Enough, Memory::Short, Memory::Out].into_iter();
    all.find(|memory| *memory as u32 == number).ok_or(Unreadable::Unknown)
}

impl From<&Role> for RoleRecord {
    fn from(role: &Role) -> Self {
        let leader = role.leader.map(MemberId::get);
        Self { term: role.term.get(), leader, is_leader: role.is_leader }
    }
}

impl From<RoleRecord> for Role {
    fn from(RoleRecord { term, leader, is_leader }: RoleRecord) -> Self {
        Self { term: Term(term), leader: leader.map(MemberId), is_leader }
    }
}

impl From<&Followers> for FollowersRecord {
    fn from(Followers { active, in_sync }: &Followers) -> Self {
        Self { active: numbers(active), in_sync: numbers(in_sync) }
    }
}

impl From<FollowersRecord> for Followers {
    fn from(FollowersRecord { active, in_sync }: FollowersRecord) -> Self {
        Self { active: ids(active), in_sync: ids(in_sync) }
    }
}

impl From<&Entry> for EntryRecord {
    fn from(entry: &Entry) -> Self {
        Self {
            term: entry.term.get(),
            index: entry.index.get(),
            kind: entry.kind as u32,
            data: entry.data.clone(),
        }
    }
}

impl TryFrom<EntryRecord> for Entry {
    type Error = Unreadable;

    fn try_from(entry: EntryRecord) -> Result<Self, Unreadable> {
        let all = [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
        let kind = all.into_iter().find(|kind| *kind as u32 == entry.kind);
        Ok(Self {
            term: Term(entry.term),
            index: LogIndex(entry.index),
            kind: kind.ok_or(Unreadable::Unknown)?,
            data: entry.data,
        })
    }
}
