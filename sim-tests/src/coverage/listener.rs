//! Members that note what they are sent.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::input::Memory;
use quorate_core::member::{Config, Replica, ReplicaInput, State, StateInput, ToReplica, ToState};
use quorate_core::storage::{Entry, EntryKind, LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Machine, Request, View};
use quorate_io_sim::world::factory::{Core, Factory};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::fields::Fields;
use super::settings::Settings;

const DISK_LOW: &str = "DbSize with a full disk";
const OUT: &str = "Memory that is used up";

/// The names of all inputs, and of values that matter as much.
pub(super) const NAMES: [&[&str]; 5] =
    [ReplicaInput::NAMES, StateInput::NAMES, ToReplica::NAMES, ToState::NAMES, &[DISK_LOW, OUT]];

/// Opens the members of `core`, and notes their inputs.
pub(super) struct Listener<'a> {
    pub(super) fields: &'a Fields,
    /// The names of all inputs so far: `DbSize`, `PutRequest.key`, `PutRequest.lease < 0`.
    pub(super) seen: &'a RefCell<BTreeSet<String>>,
    pub(super) settings: &'a RefCell<Settings>,
}

fn note_state_input(input: &StateInput, fields: &Fields, seen: &mut BTreeSet<String>) {
    seen.insert(input.name().to_owned());
    match input {
        StateInput::FromReplica(message) => {
            seen.insert(message.name().to_owned());
            if let ToState::Committed { entries } = message {
                entries.iter().for_each(|entry| note_entry(entry, fields, seen));
            }
        }
        StateInput::DbSize { is_disk_low: true, .. } => _ = seen.insert(DISK_LOW.to_owned()),
        StateInput::Memory(Memory::Out) => _ = seen.insert(OUT.to_owned()),
        StateInput::Request { request, .. } => note_request(request, fields, seen),
        StateInput::StreamMessage { message, .. } => {
            fields.note("etcdserverpb.WatchRequest", message, seen);
        }
        StateInput::Ask { ask, .. } => fields.note("quoratepeer.Ask", ask, seen),
        StateInput::Answer { answer, .. } => fields.note("quoratepeer.Answer", answer, seen),
        StateInput::ChangeRequest { change_request, .. } => {
            fields.note("quoratepeer.ChangeRequest", change_request, seen);
        }
        StateInput::ChangeRefusal { refusal, .. } => {
            fields.note("quoratepeer.ChangeRefusal", refusal, seen);
        }
        StateInput::Report { report, .. } => fields.note("quoratepeer.Report", report, seen),
        StateInput::Correction { correction, .. } => {
            fields.note("quoratepeer.Correction", correction, seen);
        }
        _ => {}
    }
}

fn note_entry(entry: &Entry, fields: &Fields, seen: &mut BTreeSet<String>) {
    if entry.kind == EntryKind::Normal
        && let Ok(request) = pb::InternalRaftRequest::decode(entry.data.clone())
    {
        fields.note("etcdserverpb.InternalRaftRequest", &request, seen);
    }
}

fn note_request(request: &Request, fields: &Fields, seen: &mut BTreeSet<String>) {
    macro_rules! requests {
        ($($variant:ident $message:literal)*) => {
            match request {
                $(Request::$variant(message) => {
                    fields.note(concat!("etcdserverpb.", $message), message, seen);
                })*
                Request::MemberAdd(addition) => {
                    fields.note("etcdserverpb.MemberAddRequest", &addition.request, seen);
                }
                // Its entry is noted when it is committed.
                Request::Auth(_) => {}
            }
        };
    }
    requests! {
        Put "PutRequest"
        DeleteRange "DeleteRangeRequest"
        Txn "TxnRequest"
        Compact "CompactionRequest"
        LeaseGrant "LeaseGrantRequest"
        LeaseRevoke "LeaseRevokeRequest"
        LeaseKeepAlive "LeaseKeepAliveRequest"
        LeaseTimeToLive "LeaseTimeToLiveRequest"
        LeaseLeases "LeaseLeasesRequest"
        Alarm "AlarmRequest"
        MoveLeader "MoveLeaderRequest"
        Downgrade "DowngradeRequest"
        MemberRemove "MemberRemoveRequest"
        MemberUpdate "MemberUpdateRequest"
        MemberPromote "MemberPromoteRequest"
    }
}

impl Factory for Listener<'_> {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self::State, StorageFault> {
        Core::default().open_state(config, snapshot, now)
    }

    fn snapshot_metadata(&self, state: &Self::State) -> SnapshotMetadata {
        state.snapshot_metadata()
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self::Replica, StorageFault> {
        self.settings.borrow_mut().note_config(config);
        Replica::open(config, stored, log, now)
    }

    fn conf_state(&self, replica: &Self::Replica) -> ConfState {
        replica.conf_state()
    }

    fn handle_replica(&self, replica: &mut Replica, now: Time, input: ReplicaInput) {
        let seen = &mut *self.seen.borrow_mut();
        seen.insert(input.name().to_owned());
        match &input {
            ReplicaInput::FromState(message) => _ = seen.insert(message.name().to_owned()),
            ReplicaInput::Peer { message, .. } => {
                self.fields.note("raftpb.Message", &**message, seen)
            }
            _ => {}
        }
        replica.handle(now, input);
    }

    fn handle_state(&self, state: &mut State, now: Time, input: StateInput) {
        note_state_input(&input, self.fields, &mut self.seen.borrow_mut());
        state.handle(now, input);
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        self.fields.note("etcdserverpb.RangeRequest", request, &mut self.seen.borrow_mut());
        Core::default().range(view, request)
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        self.fields.note("etcdserverpb.TxnRequest", request, &mut self.seen.borrow_mut());
        Core::default().read_txn(view, request)
    }
}
