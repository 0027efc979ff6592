//! A complete shell around `quorate-core`: three members in one thread, with logs and stores in
//! memory, a queue as network, and a virtual clock.
//!
//! Run it with `cargo run -p quorate-core --example minimal_shell`.
#![allow(clippy::print_stdout)]

use std::collections::{BTreeMap, VecDeque};
use std::iter::from_fn;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, StreamId, Token};
use quorate_core::output::{Batch, Note, Persist};
use quorate_core::peer::{Class, Message};
use quorate_core::storage::{LogContents, Rows, StateRead, Table};
use quorate_core::time::{Duration, Time};
use quorate_core::{Config, Machine, Replica, ReplicaInput, ReplicaOutput, Request, Response};
use quorate_core::{State, StateInput, StateOutput, View};
use quorate_proto::etcdserverpb as pb;

const IDS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
/// Tokens match responses to requests. One is enough for a client that waits for each response.
const TOKEN: Token = Token(1);

/// All that survives a crash. Writes are durable at once.
#[derive(Default)]
struct Disk {
    log: LogContents,
    store: Rows,
}

/// The responses and views that wait for a member's client.
#[derive(Default)]
struct Client {
    /// Serves serializable reads and the member's status.
    newest_view: Option<View>,
    read_view: Option<View>,
    response: Option<Response>,
    watched_revisions: Vec<i64>,
}

struct Member {
    id: MemberId,
    now: Time,
    replica: Replica,
    state: State,
    disk: Disk,
    /// Number of snapshots installed since the start.
    epoch: u64,
    /// Snapshots that were taken here or received.
    snapshots: BTreeMap<LogIndex, Arc<dyn StateRead>>,
    outbox: Vec<(MemberId, Message)>,
    client: Client,
}

impl Member {
    fn open(id: MemberId, disk: Disk, now: Time) -> Self {
        let peer =
            |id| Peer { id, name: format!("m{id}"), peer_urls: vec![format!("http://m{id}:2380")] };
        let config = Config {
            member: id,
            cluster: ClusterId(1),
            name: peer(id).name,
            bootstrap: IDS.map(peer).into(),
            boot: now.0 / 1_000_000,
            // A short log, so that a member that was down needs a snapshot.
            snapshot_count: 4,
            snapshot_catchup_entries: 2,
            ..Config::default()
        };
        let state = State::open(&config, Arc::new(disk.store.clone()), now).expect("a valid store");
        let replica = Replica::open(&config, state.snapshot_metadata(), disk.log.clone(), now);
        let replica = replica.expect("a valid log");
        let (snapshots, outbox, client) = Default::default();
        Self { id, now, replica, state, disk, epoch: 0, snapshots, outbox, client }
    }

    /// Fires the timers that are due, and executes outputs until there are no more.
    fn step(&mut self, now: Time) {
        self.now = now;
        self.replica.handle_timeout(now);
        self.state.handle_timeout(now);
        loop {
            let of_replica: Vec<_> = from_fn(|| self.replica.poll_output()).collect();
            let of_state: Vec<_> = from_fn(|| self.state.poll_output()).collect();
            if of_replica.is_empty() && of_state.is_empty() {
                return;
            }
            of_replica.into_iter().for_each(|output| self.execute_replica(output));
            of_state.into_iter().for_each(|output| self.execute_state(output));
        }
    }

    /// Most outputs of the replica are inputs of the state.
    fn execute_replica(&mut self, output: ReplicaOutput) {
        use {ReplicaOutput as Out, StateInput as In};
        let input = match output {
            Out::Committed { entries } => In::Committed { entries },
            Out::CommitIndex { index } => In::CommitIndex { index },
            Out::BarrierReached { context, index } => In::BarrierReached { context, index },
            Out::BarrierLost { context } => In::BarrierLost { context },
            Out::ProposalDropped { id, in_term } => In::ProposalDropped { id, in_term },
            Out::Role(role) => In::Role(role),
            Out::Followers(followers) => In::Followers(followers),
            Out::TakeSnapshot => In::TakeSnapshot,
            Out::Send { to, message } => return self.outbox.push((to, Message::Raft(message))),
            Out::Persist(persist) => return self.persist(persist),
            Out::Cut { metadata } => {
                self.snapshots.retain(|index, _| *index >= metadata.index);
                self.disk.log.entries.retain(|entry| entry.index > metadata.index);
                return self.disk.log.metadata = metadata;
            }
            Out::Note(note) => return self.print(&note),
            Out::Misbehaved { from, how } => return println!("m{}: m{from} is {how:?}", self.id),
            Out::Removed | Out::Halt(_) => panic!("m{} must stop: {output:?}", self.id),
        };
        self.state.handle(self.now, input);
    }

    /// Most outputs of the state are inputs of the replica.
    fn execute_state(&mut self, output: StateOutput) {
        use {ReplicaInput as In, StateOutput as Out};
        let client = &mut self.client;
        let input = match output {
            Out::Propose { id, data, kind, in_term, may_forward } => {
                In::Propose { id, data, kind, in_term, may_forward }
            }
            Out::Barrier { context } => In::Barrier { context },
            Out::Applied { index, .. } => In::Applied { index },
            Out::Changed { index, is_accepted } => In::Changed { index, is_accepted },
            Out::Synced { metadata } => In::Synced { metadata },
            Out::Published { members } => In::Published { members },
            Out::PauseReplication { to, in_term } => In::PauseReplication { to, in_term },
            Out::TransferLeader { to, why } => In::TransferLeader { to, why },
            Out::WantSnapshot => In::WantSnapshot,
            Out::SnapshotTaken { metadata, snapshot } => {
                self.snapshots.insert(metadata.index, snapshot);
                In::SnapshotTaken { metadata }
            }
            Out::Publish(view) => return client.newest_view = Some(view),
            Out::ReadReady { result, .. } => return client.read_view = Some(result.expect("read")),
            Out::Respond { result, .. } => return client.response = Some(result.expect("write")),
            Out::Stream { stream, frame } => {
                let changed = frame.events.into_iter().filter_map(|event| event.kv);
                client.watched_revisions.extend(changed.map(|kv| kv.mod_revision));
                return self.state.handle(self.now, StateInput::StreamReady { stream, frames: 1 });
            }
            Out::Send { to, message } => {
                return self.outbox.extend(message.message.map(|message| (to, message)));
            }
            Out::Store(batch) => return self.store(&batch),
            Out::Note(note) => return self.print(&note),
            Out::Halt(fault) => panic!("m{} must stop: {fault}", self.id),
        };
        self.replica.handle(self.now, input);
    }

    fn persist(&mut self, persist: Persist) {
        let Disk { log, store } = &mut self.disk;
        if let Some(metadata) = persist.snapshot {
            *store = copy(&*self.snapshots[&metadata.index]);
            (log.metadata, log.entries) = (metadata, Vec::new());
            self.epoch += 1;
            let snapshot = Arc::new(store.clone());
            self.state.handle(self.now, StateInput::Installed { snapshot });
        }
        if let Some(first) = persist.entries.first() {
            log.entries.retain(|entry| entry.index < first.index);
        }
        log.entries.extend(persist.entries);
        log.hard_state = persist.hard_state.unwrap_or(log.hard_state);
        self.replica.handle(self.now, ReplicaInput::Persisted { number: persist.number });
    }

    fn store(&mut self, batch: &Batch) {
        // A batch of an earlier epoch belongs to rows that a snapshot has replaced.
        if batch.epoch == self.epoch {
            self.disk.store.write(&batch.writes);
            let (number, snapshot) = (batch.number, Arc::new(self.disk.store.clone()));
            self.state.handle(self.now, StateInput::Stored { number, snapshot });
            if batch.sync {
                self.state.handle(self.now, StateInput::Synced { number });
            }
        }
    }

    /// Prints the notes that matter here. A server logs all of them.
    fn print(&self, note: &Note) {
        if matches!(note, Note::BecameLeader { .. } | Note::SnapshotApplied { .. }) {
            println!("m{} at {}: {note:?}", self.id, self.now);
        }
    }
}

/// Reads all rows of a snapshot, as a transfer over a real network would.
fn copy(snapshot: &dyn StateRead) -> Rows {
    let mut rows = Rows::default();
    for table in Table::ALL {
        let scanned = snapshot.scan(table, b"", b"", &mut |key, value| {
            rows.0.insert((table, key.to_vec().into()), value.clone());
            ControlFlow::Continue(())
        });
        scanned.expect("memory can be read");
    }
    rows
}

#[derive(Default)]
struct Cluster {
    now: Time,
    running: BTreeMap<MemberId, Member>,
    /// Sender, receiver and message.
    network: VecDeque<(MemberId, MemberId, Message)>,
}

impl Cluster {
    fn start(&mut self, id: MemberId, disk: Disk) {
        self.running.insert(id, Member::open(id, disk, self.now));
    }

    fn member(&mut self, id: MemberId) -> &mut Member {
        self.running.get_mut(&id).expect("a running member")
    }

    /// Advances the clock by milliseconds until `poll` finds something at that member. A shell with
    /// a real clock sleeps until `poll_timeout` instead.
    fn wait<T>(&mut self, id: MemberId, poll: impl Fn(&mut Client) -> Option<T>) -> T {
        for _ in 0..10_000 {
            self.now += Duration::from_millis(1);
            while let Some((from, to, message)) = self.network.pop_front() {
                self.deliver(from, to, message);
            }
            for (&from, member) in &mut self.running {
                member.step(self.now);
                self.network.extend(member.outbox.drain(..).map(|(to, it)| (from, to, it)));
            }
            if let Some(found) = poll(&mut self.member(id).client) {
                return found;
            }
        }
        panic!("m{id} did not respond in ten seconds");
    }

    fn deliver(&mut self, from: MemberId, to: MemberId, message: Message) {
        let now = self.now;
        let mut snapshot = None;
        // The announcement of a snapshot travels with the snapshot, or not at all.
        if let (Class::Snapshot, Message::Raft(raft)) = (Class::of(&message), &message) {
            let is_up = self.running.contains_key(&to);
            let Some(sender) = self.running.get_mut(&from) else { return };
            let metadata = raft.snapshot.as_ref().and_then(|it| it.metadata.as_ref());
            let index = LogIndex(metadata.map_or(0, |it| it.index));
            snapshot = sender.snapshots.get(&index).map(|rows| (index, Arc::clone(rows)));
            let delivered = is_up && snapshot.is_some();
            sender.replica.handle(now, ReplicaInput::SnapshotSent { to, delivered });
            if !delivered {
                return;
            }
        }
        let Some(receiver) = self.running.get_mut(&to) else { return };
        receiver.snapshots.extend(snapshot);
        match StateInput::from_peer(from, message) {
            Ok(input) => receiver.state.handle(now, input),
            Err(message) => receiver.replica.handle(now, ReplicaInput::Peer { from, message }),
        }
    }

    fn send(&mut self, id: MemberId, input: StateInput) {
        let now = self.now;
        self.member(id).state.handle(now, input);
    }

    /// Waits until that member knows a leader that runs.
    fn leader(&mut self, id: MemberId) -> MemberId {
        let running: Vec<_> = self.running.keys().copied().collect();
        let leader = |client: &mut Client| client.newest_view.as_ref()?.facts.role.leader;
        self.wait(id, |client| leader(client).filter(|it| running.contains(it)))
    }

    fn put(&mut self, id: MemberId, key: &'static str, value: String) {
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        let (who, request) = (Ok(Default::default()), Request::Put(put));
        self.send(id, StateInput::Request { token: TOKEN, who, request });
        self.wait(id, |client| client.response.take());
    }

    /// Reads linearizably: the view arrives once it has all writes that were acknowledged before.
    fn get(&mut self, id: MemberId, key: &str) -> String {
        self.send(id, StateInput::Read { token: TOKEN });
        let view = self.wait(id, |client| client.read_view.take());
        let found = view.kv.get(key.as_bytes()).expect("memory can be read").expect("the key");
        let value = String::from_utf8_lossy(&found.value).into_owned();
        println!("m{id} reads {key} = {value}");
        value
    }

    fn watch(&mut self, id: MemberId, key: &'static str) {
        let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let (stream, message) = (StreamId(1), pb::WatchRequest { request_union });
        self.send(id, StateInput::StreamOpened { stream, frame_bytes_max: 1 << 20 });
        self.send(id, StateInput::StreamMessage { stream, who: Ok(Default::default()), message });
    }
}

fn main() {
    let mut cluster = Cluster::default();
    IDS.into_iter().for_each(|id| cluster.start(id, Disk::default()));
    let leader = cluster.leader(IDS[0]);
    let follower = if leader == IDS[0] { IDS[1] } else { IDS[0] };
    cluster.watch(follower, "count");
    cluster.put(leader, "count", 0.to_string());
    assert_eq!(cluster.get(follower, "count"), "0");

    println!("m{leader} crashes");
    let disk = cluster.running.remove(&leader).expect("a running member").disk;
    cluster.leader(follower);
    (1..=9).for_each(|count| cluster.put(follower, "count", count.to_string()));
    let watched = &cluster.member(follower).client.watched_revisions;
    println!("m{follower} has watched revisions {watched:?}");
    assert_eq!(*watched, Vec::from_iter(2..=11));

    println!("m{leader} restarts");
    cluster.start(leader, disk);
    assert_eq!(cluster.get(leader, "count"), "9");
    assert_eq!(cluster.member(leader).epoch, 1, "it has caught up by a snapshot");
}

#[test]
fn cluster_survives_crash_of_leader() {
    main();
}
