//! Members that note what they are sent.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use prost::Message;
use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::storage::{Entry, EntryKind, LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_core::{Config, Machine, Replica, ReplicaInput, Request, State, StateInput, View};
use quorate_io_sim::world::Build;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::Seen;
use super::fields::Fields;
use super::inputs::{name_of_replica_input, name_of_state_input, notable};
use crate::scenario::Members;

/// Opens the members of `core`, and listens.
pub(super) struct Listener {
    notes: Notes,
}

/// Where inputs are noted.
#[derive(Clone)]
struct Notes {
    fields: Arc<Fields>,
    seen: Seen,
}

/// A state machine that notes its inputs.
pub(super) struct Noting<M> {
    machine: M,
    notes: Notes,
}

/// An input that can be noted.
trait Note {
    fn note(&self, fields: &Fields, seen: &mut BTreeSet<String>);
}

impl Listener {
    pub(super) fn new(seen: &Seen) -> Self {
        let (fields, seen) = (Arc::new(Fields::new()), Arc::clone(seen));
        Self { notes: Notes { fields, seen } }
    }
}

impl Notes {
    fn note(&self, input: &impl Note) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        input.note(&self.fields, &mut seen);
    }
}

impl<M: Machine<Input: Note>> Machine for Noting<M> {
    type Input = M::Input;
    type Output = M::Output;

    fn handle(&mut self, now: Time, input: M::Input) {
        self.notes.note(&input);
        self.machine.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.machine.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<M::Output> {
        self.machine.poll_output()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.machine.poll_timeout()
    }
}

impl Note for ReplicaInput {
    fn note(&self, fields: &Fields, seen: &mut BTreeSet<String>) {
        seen.insert(name_of_replica_input(self).to_owned());
        if let Self::Peer { message, .. } = self {
            fields.note("raftpb.Message", message.as_ref(), seen);
        }
    }
}

impl Note for StateInput {
    fn note(&self, fields: &Fields, seen: &mut BTreeSet<String>) {
        seen.insert(name_of_state_input(self).to_owned());
        seen.extend(notable(self).map(String::from));
        match self {
            Self::Request { request, .. } => note_request(request, fields, seen),
            Self::StreamMessage { message, .. } => {
                fields.note("etcdserverpb.WatchRequest", message, seen);
            }
            Self::Committed { entries } => {
                entries.iter().for_each(|entry| note_entry(entry, fields, seen));
            }
            Self::Ask { ask, .. } => fields.note("quoratepeer.Ask", ask, seen),
            Self::Answer { answer, .. } => fields.note("quoratepeer.Answer", answer, seen),
            Self::ChangeRequest { change_request, .. } => {
                fields.note("quoratepeer.ChangeRequest", change_request, seen);
            }
            Self::ChangeRefusal { refusal, .. } => {
                fields.note("quoratepeer.ChangeRefusal", refusal, seen);
            }
            Self::Report { report, .. } => fields.note("quoratepeer.Report", report, seen),
            Self::Correction { correction, .. } => {
                fields.note("quoratepeer.Correction", correction, seen);
            }
            _ => {}
        }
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

impl Build for Listener {
    type Replica = Noting<Replica>;
    type State = Noting<State>;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self::State, StorageFault> {
        let machine = Members.open_state(config, snapshot, now)?;
        Ok(Noting { machine, notes: self.notes.clone() })
    }

    fn snapshot_metadata(&self, state: &Self::State) -> SnapshotMetadata {
        Members.snapshot_metadata(&state.machine)
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self::Replica, StorageFault> {
        let machine = Members.open_replica(config, stored, log, now)?;
        Ok(Noting { machine, notes: self.notes.clone() })
    }

    fn conf_state(&self, replica: &Self::Replica) -> ConfState {
        Members.conf_state(&replica.machine)
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        self.notes.note(request);
        Members.range(view, request)
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        self.notes.note(request);
        Members.read_txn(view, request)
    }
}

impl Note for pb::RangeRequest {
    fn note(&self, fields: &Fields, seen: &mut BTreeSet<String>) {
        fields.note("etcdserverpb.RangeRequest", self, seen);
    }
}

impl Note for pb::TxnRequest {
    fn note(&self, fields: &Fields, seen: &mut BTreeSet<String>) {
        fields.note("etcdserverpb.TxnRequest", self, seen);
    }
}
