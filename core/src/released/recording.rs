//! The events of recordings. Their stored form is that of the current ones, which converts them.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use prost::{Message, Oneof};

use super::{Config, StateInput, StateOutput};
use crate::member;
use crate::recording::request::Call;
use crate::recording::{ConfigRecord, Drain, Outline, Reason, Unreadable, events};
use crate::storage::StateRead;

#[derive(Clone, PartialEq, Message)]
#[deprecated(note = "use the type of this name in `recording::events`")]
pub struct Event {
    #[prost(uint64, tag = "1")]
    pub after: u64,
    #[prost(
        oneof = "Action",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, \
                24, 25, 26"
    )]
    pub action: Option<Action>,
}

#[derive(Clone, PartialEq, Oneof)]
#[deprecated(note = "use the type of this name in `recording::events`")]
pub enum Action {
    #[prost(message, tag = "2")]
    Drain(Drain),
    #[prost(message, tag = "3")]
    Timeout(()),
    #[prost(message, tag = "4")]
    Request(Call),
    #[prost(uint64, tag = "5")]
    Read(u64),
    #[prost(message, tag = "6")]
    StreamOpened(events::Pair),
    #[prost(message, tag = "7")]
    StreamMessage(events::StreamMessage),
    #[prost(string, tag = "8")]
    TokenUsed(String),
    #[prost(message, tag = "9")]
    StreamReady(events::Pair),
    #[prost(uint64, tag = "10")]
    StreamClosed(u64),
    #[prost(message, tag = "11")]
    Committed(events::Entries),
    #[prost(message, tag = "12")]
    BarrierReached(events::Pair),
    #[prost(uint64, tag = "13")]
    BarrierLost(u64),
    #[prost(message, tag = "14")]
    ProposalDropped(events::Pair),
    #[prost(message, tag = "15")]
    Role(events::RoleRecord),
    #[prost(message, tag = "16")]
    Followers(events::FollowersRecord),
    #[prost(uint64, tag = "17")]
    CommitIndex(u64),
    #[prost(uint64, tag = "18")]
    Stored(u64),
    #[prost(message, tag = "19")]
    FilesRewritten(()),
    #[prost(uint64, tag = "20")]
    Synced(u64),
    #[prost(message, tag = "21")]
    TakeSnapshot(()),
    #[prost(message, tag = "22")]
    Peer(events::FromPeer),
    #[prost(message, tag = "23")]
    Damaged(events::Damage),
    #[prost(message, tag = "24")]
    DbSize(events::Size),
    #[prost(uint32, tag = "25")]
    Memory(u32),
    #[prost(message, tag = "26")]
    EtcdMembers(events::Members),
}

#[derive(Clone, PartialEq, Message)]
#[deprecated(note = "use the type of this name in `recording::events`")]
pub struct Beginning {
    #[prost(message, required, tag = "1")]
    pub config: ConfigRecord,
    #[prost(uint64, tag = "2")]
    pub now: u64,
    #[prost(uint64, tag = "3")]
    pub unix_ms: u64,
    #[prost(enumeration = "Reason", tag = "4")]
    pub reason: i32,
    #[prost(string, tag = "5")]
    pub release: String,
    #[prost(message, repeated, tag = "6")]
    pub context: Vec<Event>,
    #[prost(uint64, tag = "7")]
    pub last_proposal: u64,
    #[prost(bool, tag = "8")]
    pub has_hashed_values: bool,
}

impl Action {
    pub fn of(input: &StateInput) -> Option<Self> {
        Self::from_current(events::Action::of(&input.clone().into())?)
    }

    pub fn clear_digests(&mut self) {
        let Some(mut action) = self.clone().into_current() else { return };
        action.clear_digests();
        *self = Self::from_current(action).expect("it is the same variant");
    }

    pub fn input(self, snapshot: &Arc<dyn StateRead>) -> Result<Option<StateInput>, Unreadable> {
        let input = self.into_current().ok_or(Unreadable::Unknown)?.input(snapshot)?;
        input.map(|input| input.try_into().map_err(|()| Unreadable::Unknown)).transpose()
    }

    fn from_current(action: events::Action) -> Option<Self> {
        let stored = events::Event { after: 0, action: Some(action) }.encode_to_vec();
        Event::decode(stored.as_slice()).ok()?.action
    }

    fn into_current(self) -> Option<events::Action> {
        let stored = Event { after: 0, action: Some(self) }.encode_to_vec();
        events::Event::decode(stored.as_slice()).ok()?.action
    }
}

impl Outline {
    #[deprecated(note = "use `Outline::push`")]
    pub fn add(&mut self, output: &StateOutput) {
        self.push(&output.clone().into());
    }
}

impl From<&Config> for ConfigRecord {
    fn from(config: &Config) -> Self {
        Self::from(&member::Config::from(config))
    }
}

impl From<ConfigRecord> for Config {
    fn from(record: ConfigRecord) -> Self {
        Self::from(&member::Config::from(record))
    }
}
