//! A minimal stand-in for the core's `State`, for tests of the simulator itself. It supports only
//! puts, and one watch on a key range per stream.
//!
//! `Planted` selects a deliberate bug that the simulator must detect. Three of them are in this
//! file: request IDs that differ between runs, a panic, and digests that differ between members.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::history::KeyRange;
use quorate_core::ids::{LogIndex, RequestId, StreamId, Term, Token};
use quorate_core::member::{Config, StateInput, StateOutput, ToReplica, ToState};
use quorate_core::output::Batch;
use quorate_core::rng::sample;
use quorate_core::storage::{Entry, EntryKind, SnapshotMetadata, StateRead, Table, Write};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, Request, Response};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb;

use super::Planted;
use super::replica::snapshot_metadata;

/// A state machine that supports only puts and watches.
pub(crate) struct State {
    config: Config,
    planted: Planted,
    applied: u64,
    term: u64,
    /// A hash over all applied puts, which is equal on all correct members.
    digest: u64,
    /// Every put so far, in the order of revisions. The first put has revision 2.
    history: Vec<mvccpb::KeyValue>,
    /// Number of snapshots installed since the start. Each batch carries it, so that the store can
    /// tell batches from before an installation.
    epoch: u64,
    /// The index of the last stored entry, and the store's content at that index.
    snapshot: (u64, Arc<dyn StateRead>),
    /// The calls that wait for their entry to be applied, by request ID.
    pending: BTreeMap<u64, Token>,
    last_id: u64,
    /// The open watch streams, each with the range of its watch once that is created.
    streams: BTreeMap<StreamId, Option<KeyRange>>,
    outputs: VecDeque<StateOutput>,
}

/// Reads an integer from the store's metadata table. A missing row counts as 0.
fn read_meta_u64(snapshot: &dyn StateRead, key: &[u8]) -> Result<u64, StorageFault> {
    let row = snapshot.get(Table::Meta, key)?;
    Ok(row.map_or(0, |row| {
        u64::from_le_bytes(row.as_ref().try_into().expect("eight bytes were written"))
    }))
}

impl State {
    pub(super) fn open(
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        planted: Planted,
    ) -> Result<Self, StorageFault> {
        let mut state = Self {
            config: config.clone(),
            planted,
            applied: 0,
            term: 0,
            digest: 0,
            history: Vec::new(),
            epoch: 0,
            snapshot: (0, snapshot.clone()),
            pending: BTreeMap::new(),
            // The member's ID and the number of this start keep request IDs unique.
            last_id: (config.member.0 << 48) + (config.boot << 32),
            streams: BTreeMap::new(),
            outputs: VecDeque::new(),
        };
        state.load(snapshot)?;
        Ok(state)
    }

    fn load(&mut self, snapshot: Arc<dyn StateRead>) -> Result<(), StorageFault> {
        self.applied = read_meta_u64(snapshot.as_ref(), b"applied")?;
        self.term = read_meta_u64(snapshot.as_ref(), b"term")?;
        self.digest = read_meta_u64(snapshot.as_ref(), b"digest")?;
        self.history.clear();
        snapshot.scan(Table::Key, b"", b"", &mut |_, value| {
            self.history.push(mvccpb::KeyValue::decode(value.clone()).expect("was encoded"));
            ControlFlow::Continue(())
        })?;
        self.snapshot = (self.applied, snapshot);
        Ok(())
    }

    pub(super) fn snapshot_metadata(&self) -> SnapshotMetadata {
        snapshot_metadata(self.applied)
    }

    fn tell_replica(&mut self, message: ToReplica) {
        self.outputs.push_back(StateOutput::ToReplica(message));
    }

    fn revision(&self) -> i64 {
        1 + self.history.len() as i64
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        let revision = self.revision();
        Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
    }

    fn propose(&mut self, token: Token, request: Request) {
        let Request::Put(put) = request else {
            let result = Err(Refusal::NotCapable);
            return self.outputs.push_back(StateOutput::Respond { token, result });
        };
        self.last_id += 1;
        let mut id = self.last_id;
        // Planted bug: two runs of one seed use different IDs, so their traces differ.
        if let Planted::Runs(runs) = self.planted {
            id += runs << 16;
        }
        self.pending.insert(id, token);
        let entry = pb::InternalRaftRequest { id, put: Some(put), ..Default::default() };
        let data = Bytes::from(entry.encode_to_vec());
        self.tell_replica(ToReplica::Propose {
            id: RequestId(id),
            data,
            kind: EntryKind::Normal,
            in_term: Term(super::replica::TERM),
            may_forward: true,
        });
    }

    fn apply(&mut self, entry: &Entry) {
        assert_eq!(entry.index.0, self.applied + 1, "entries come in order, once");
        // Planted bug: a panic at an arbitrary entry.
        assert!(self.planted != Planted::Panic || entry.index.0 != 100, "one too many");
        self.applied = entry.index.0;
        self.term = entry.term.0;
        let request = pb::InternalRaftRequest::decode(entry.data.clone()).ok();
        let id = request.as_ref().map_or(0, |request| request.id);
        match request.and_then(|request| request.put) {
            Some(put) if entry.kind == EntryKind::Normal => self.apply_put(put),
            // A leader's first entry, or a membership change.
            _ => self.report_and_store(entry.index, None),
        }
        if let Some(token) = self.pending.remove(&id) {
            let put = pb::PutResponse { header: self.header(), prev_kv: None };
            let result = Ok(Response::Put(put));
            self.outputs.push_back(StateOutput::Respond { token, result });
        }
    }

    fn apply_put(&mut self, put: pb::PutRequest) {
        let kv = mvccpb::KeyValue {
            key: put.key,
            value: put.value,
            mod_revision: self.revision() + 1,
            ..mvccpb::KeyValue::default()
        };
        self.history.push(kv.clone());
        self.digest = kv
            .encode_to_vec()
            .iter()
            .fold(self.digest, |digest, byte| sample(digest, u64::from(*byte), self.applied, 0));
        self.report_and_store(LogIndex(self.applied), Some(&kv));
        let covers_key =
            |range: &Option<KeyRange>| range.as_ref().is_some_and(|r| r.contains(&kv.key));
        let streams = self.streams.iter().filter(|stream| covers_key(stream.1));
        for stream in streams.map(|stream| *stream.0).collect::<Vec<_>>() {
            self.send_events(stream, vec![kv.clone()]);
        }
    }

    /// Reports an entry as applied, and stores it with its writes.
    fn report_and_store(&mut self, index: LogIndex, kv: Option<&mvccpb::KeyValue>) {
        // Planted bug: each member reports a different digest.
        let planted_difference =
            if self.planted == Planted::OwnDigest { self.config.member.0 } else { 0 };
        let digest = self.digest ^ planted_difference;
        self.tell_replica(ToReplica::Applied { index, digest });
        let row = |table, key: &[u8], value: &[u8]| Write {
            table,
            key: Bytes::copy_from_slice(key),
            value: Some(Bytes::copy_from_slice(value)),
        };
        let mut writes = vec![
            row(Table::Meta, b"applied", &self.applied.to_le_bytes()),
            row(Table::Meta, b"term", &self.term.to_le_bytes()),
            row(Table::Meta, b"digest", &self.digest.to_le_bytes()),
        ];
        writes.extend(
            kv.map(|kv| row(Table::Key, &kv.mod_revision.to_be_bytes(), &kv.encode_to_vec())),
        );
        let sync = self.applied.is_multiple_of(self.config.snapshot_count);
        self.outputs.push_back(StateOutput::Store(Batch {
            epoch: self.epoch,
            number: index.0,
            index,
            writes,
            sync,
        }));
    }

    fn send_events(&mut self, stream: StreamId, kvs: Vec<mvccpb::KeyValue>) {
        let event = |kv| mvccpb::Event { kv: Some(kv), ..mvccpb::Event::default() };
        let events = kvs.into_iter().map(event).collect();
        let frame = pb::WatchResponse { header: self.header(), events, ..Default::default() };
        self.outputs.push_back(StateOutput::Stream { stream, frame });
    }

    /// Handles a request on a watch stream. The first watch of a stream receives the events of its
    /// key range; further watches are canceled at once.
    fn watch(&mut self, stream: StreamId, message: pb::WatchRequest) {
        let header = self.header();
        let mut answer = |frame| {
            let frame = pb::WatchResponse { header, watch_id: -1, ..frame };
            self.outputs.push_back(StateOutput::Stream { stream, frame });
        };
        let Some(open) = self.streams.get_mut(&stream) else { return };
        let create = match message.request_union {
            Some(RequestUnion::CreateRequest(create)) if open.is_none() => create,
            Some(RequestUnion::CreateRequest(_)) => {
                let created = true;
                let canceled = true;
                return answer(pb::WatchResponse { created, canceled, ..Default::default() });
            }
            Some(RequestUnion::ProgressRequest(_)) if open.is_some() => {
                return answer(pb::WatchResponse::default());
            }
            _ => return,
        };
        let range = KeyRange::parse(&create.key, &create.range_end);
        *open = Some(range.clone());
        let header = self.header();
        let frame = pb::WatchResponse { header, created: true, ..Default::default() };
        self.outputs.push_back(StateOutput::Stream { stream, frame });
        let is_replayed = |kv: &&mvccpb::KeyValue| {
            create.start_revision > 0
                && kv.mod_revision >= create.start_revision
                && range.contains(&kv.key)
        };
        let replayed: Vec<_> = self.history.iter().filter(is_replayed).cloned().collect();
        if !replayed.is_empty() {
            self.send_events(stream, replayed);
        }
    }
}

impl Machine for State {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, _: Time, input: StateInput) {
        match input {
            StateInput::Request { token, request, .. } => self.propose(token, request),
            StateInput::Read { token } => {
                let result = Err(Refusal::NotCapable);
                self.outputs.push_back(StateOutput::ReadReady { token, result });
            }
            StateInput::FromReplica(ToState::Committed { entries }) => {
                entries.iter().for_each(|e| self.apply(e))
            }
            StateInput::StreamOpened { stream, .. } => {
                self.streams.insert(stream, None);
            }
            StateInput::StreamMessage { stream, message, .. } => self.watch(stream, message),
            StateInput::StreamClosed { stream } => {
                self.streams.remove(&stream);
            }
            StateInput::Stored { number, snapshot } => self.snapshot = (number, snapshot),
            StateInput::Synced { number } => {
                self.tell_replica(ToReplica::Synced { metadata: snapshot_metadata(number) });
            }
            StateInput::Installed { snapshot } => {
                self.epoch += 1;
                let before = self.revision();
                self.load(snapshot).expect("a snapshot can be read");
                // Watchers still need the puts that the snapshot has skipped over.
                let missed = self.history[before as usize - 1..].to_vec();
                for (stream, range) in self.streams.clone() {
                    let Some(range) = range else { continue };
                    let in_range = missed.iter().filter(|kv| range.contains(&kv.key));
                    self.send_events(stream, in_range.cloned().collect());
                }
            }
            StateInput::FromReplica(ToState::TakeSnapshot) => {
                let index = self.snapshot.0;
                let snapshot = self.snapshot.1.clone().into();
                self.tell_replica(ToReplica::SnapshotTaken {
                    metadata: snapshot_metadata(index),
                    snapshot,
                });
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, _: Time) {}

    fn poll_output(&mut self) -> Option<StateOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        None
    }
}
