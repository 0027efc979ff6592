//! A network of replicas with disks, stores and links, driven step by step.
//!
//! Nothing happens by itself: messages wait on their link, batches wait for the disk, committed
//! entries are applied at once (unless applying is held).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::ids::{LogIndex, MemberId, RequestId};
use quorate_core::in_memory::Disk;
use quorate_core::input::Role;
use quorate_core::member::{Config, Replica, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, Rows, SnapshotMetadata, StateRead};
use quorate_core::time::{Duration, Time};
use quorate_proto::raftpb;

/// The data that survives a member's crash.
#[derive(Clone, Default)]
pub(crate) struct Durable {
    /// Its store stays empty.
    pub(crate) disk: Disk,
    /// The durable position of the store, and the data of all entries up to it.
    pub(crate) stored: SnapshotMetadata,
    pub(crate) data: BTreeMap<u64, Entry>,
}

/// One member: its machine, its disk, its store.
pub(crate) struct Member {
    pub(crate) config: Config,
    pub(crate) replica: Option<Replica>,
    pub(crate) now: Time,
    pub(crate) durable: Durable,
    /// Batches on their way to the disk.
    pub(crate) pending: VecDeque<Persist>,
    pub(crate) hangs: bool,
    /// The role that it announced last.
    pub(crate) role: Role,
    /// Position and membership of the state applied in memory.
    pub(crate) applied: SnapshotMetadata,
    pub(crate) data: BTreeMap<u64, Entry>,
    pub(crate) holds_applied: bool,
    /// The position of its snapshots, if its store is behind what is applied.
    pub(crate) store_stalled_at: Option<SnapshotMetadata>,
    /// Snapshots received by index, not installed yet.
    pub(crate) snapshots: BTreeMap<u64, BTreeMap<u64, Entry>>,
}

/// A message in flight, with the snapshot that is sent with it.
#[derive(Clone)]
pub(crate) struct Letter {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) message: raftpb::Message,
    pub(crate) snapshot: Option<BTreeMap<u64, Entry>>,
}

/// The members and the messages between them.
#[derive(Default)]
pub(crate) struct Net {
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) letters: VecDeque<Letter>,
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// All outputs, in order.
    pub(crate) seen: Vec<(u64, ReplicaOutput)>,
}

pub(crate) const TICK: Duration = Duration::from_millis(100);

impl Net {
    /// Starts a new cluster of the members 1 to `size`.
    pub(crate) fn new(size: u64, adjust: impl Fn(&mut Config)) -> Self {
        let mut net = Self::default();
        let ids = Vec::from_iter(1..=size);
        ids.iter().for_each(|id| net.add(*id, &ids, &adjust));
        net
    }

    /// Starts a new cluster, and returns it with its first leader.
    pub(crate) fn led(size: u64, adjust: impl Fn(&mut Config)) -> (Self, u64) {
        let mut net = Self::new(size, adjust);
        net.run(40);
        let leader = net.leader().expect("a leader by now");
        (net, leader)
    }

    /// Returns the leader of the newest term, if there is one.
    pub(crate) fn leader(&self) -> Option<u64> {
        let led = self.members.iter().filter(|(_, it)| it.replica.is_some() && it.role.is_leader);
        led.max_by_key(|(_, member)| member.role.term).map(|(&id, _)| id)
    }

    /// Adds a member; `bootstrap` names the initial members of a new cluster, if it starts one.
    pub(crate) fn add(&mut self, id: u64, bootstrap: &[u64], adjust: impl FnOnce(&mut Config)) {
        let mut config = Config::shipped();
        // Transcripts advance one member at a time, which the others would note.
        config.sends_clients_away = false;
        config.member = MemberId(id);
        config.bootstrap = peers(bootstrap);
        config.seed = 5;
        adjust(&mut config);
        let member = Member {
            config,
            replica: None,
            now: Time::ZERO,
            durable: Durable::default(),
            pending: VecDeque::new(),
            hangs: false,
            role: Role::default(),
            applied: SnapshotMetadata::default(),
            data: BTreeMap::new(),
            holds_applied: false,
            store_stalled_at: None,
            snapshots: BTreeMap::new(),
        };
        self.members.insert(id, member);
        self.start(id);
    }

    pub(crate) fn member(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).expect("a member of that id")
    }

    pub(crate) fn start(&mut self, id: u64) {
        let member = self.member(id);
        member.config.boot += 1;
        member.role = Role::default();
        let stored = member.durable.stored.clone();
        member.applied = stored.clone();
        member.data = member.durable.data.clone();
        let log = member.durable.disk.log.clone();
        let replica = Replica::open(&member.config, stored, log, member.now).expect("opens");
        member.replica = Some(replica);
        self.drain(id);
    }

    /// Crashes a member: its machine and all unwritten batches are gone.
    pub(crate) fn crash(&mut self, id: u64) {
        let member = self.member(id);
        member.replica = None;
        member.pending.clear();
        member.snapshots.clear();
    }

    /// Replaces a member's disk by an empty one. It starts with the flags of a new cluster's
    /// member, or of one that joined. Messages on their way to it are lost.
    pub(crate) fn replace_disk(&mut self, id: u64, is_new: bool) {
        self.crash(id);
        let waiting = std::mem::take(&mut self.letters).into_iter();
        let (lost, others): (Vec<_>, Vec<_>) = waiting.partition(|letter| letter.to == id);
        self.letters = others.into();
        lost.iter().for_each(|letter| self.lose(letter));
        let group: Vec<u64> = self.members.keys().copied().collect();
        let member = self.member(id);
        member.durable = Durable::default();
        member.config.has_served = true;
        member.config.bootstrap = if is_new { peers(&group) } else { Vec::new() };
        self.start(id);
    }

    pub(crate) fn handle(&mut self, id: u64, input: ReplicaInput) {
        self.feed(id, input);
        self.drain(id);
    }

    /// Gives a replica a message of its state.
    pub(crate) fn tell(&mut self, id: u64, message: ToReplica) {
        self.handle(id, ReplicaInput::FromState(message));
    }

    /// Gives a replica a message of the peer that the message names.
    pub(crate) fn inject(&mut self, to: u64, message: raftpb::Message) {
        let from = MemberId(message.from);
        let message = Box::new(message);
        self.handle(to, ReplicaInput::Peer { from, message });
    }

    /// Feeds an input without draining outputs.
    pub(crate) fn feed(&mut self, id: u64, input: ReplicaInput) {
        let member = self.member(id);
        let now = member.now;
        if let Some(replica) = &mut member.replica {
            replica.handle(now, input);
        }
    }

    /// Proposes in the term the member announced last, without draining outputs.
    pub(crate) fn propose(&mut self, id: u64, request: u64, data: impl Into<Bytes>) {
        let in_term = self.member(id).role.term;
        let data = data.into();
        let kind = EntryKind::Normal;
        let proposal =
            ToReplica::Propose { id: RequestId(request), data, kind, in_term, may_forward: true };
        self.feed(id, ReplicaInput::FromState(proposal));
    }

    /// Proposes one entry, and executes the outputs.
    pub(crate) fn submit(&mut self, id: u64, request: u64, data: impl Into<Bytes>) {
        self.propose(id, request, data);
        self.drain(id);
    }

    /// Sends a leader one membership change, as if another member had forwarded it.
    pub(crate) fn change(&mut self, leader: u64, kind: raftpb::ConfChangeType, node_id: u64) {
        let from = if leader == 1 { 2 } else { 1 };
        let change =
            raftpb::ConfChange { r#type: kind as i32, node_id, ..raftpb::ConfChange::default() };
        let message = raftpb::Message {
            r#type: raftpb::MessageType::MsgProp as i32,
            from,
            to: leader,
            term: self.member(leader).role.term.get(),
            entries: vec![raftpb::Entry {
                r#type: raftpb::EntryType::EntryConfChange as i32,
                data: change.encode_to_vec().into(),
                ..raftpb::Entry::default()
            }],
            ..raftpb::Message::default()
        };
        self.inject(leader, message);
    }

    /// Lets time pass for one member, timer by timer.
    pub(crate) fn elapse(&mut self, id: u64, time: Duration) {
        let until = self.member(id).now + time;
        loop {
            let member = self.member(id);
            let Some(replica) = &mut member.replica else { break };
            let Some(wake) = replica.poll_timeout().filter(|wake| wake.at <= until) else { break };
            member.now = member.now.max(wake.at);
            replica.handle_timeout(member.now);
            self.drain(id);
        }
        self.member(id).now = until;
    }

    pub(crate) fn drain(&mut self, id: u64) {
        loop {
            let member = self.member(id);
            let Some(output) = member.replica.as_mut().and_then(|replica| replica.poll_output())
            else {
                return member.replica.iter().for_each(Replica::check_invariants);
            };
            self.seen.push((id, output.clone()));
            self.execute(id, output);
        }
    }

    fn execute(&mut self, id: u64, output: ReplicaOutput) {
        match output {
            ReplicaOutput::Send { to: MemberId(to), message } => {
                self.letters.push_back(Letter { from: id, to, message: *message, snapshot: None });
            }
            ReplicaOutput::SendSnapshot { to: MemberId(to), announcement, .. } => {
                let message = *announcement;
                let snapshot = Some(self.member(id).data.clone());
                self.letters.push_back(Letter { from: id, to, message, snapshot });
            }
            ReplicaOutput::Persist(batch) => self.member(id).pending.push_back(batch),
            ReplicaOutput::ToState(ToState::Committed { entries }) => {
                let member = self.member(id);
                let mut changed = Vec::new();
                for entry in entries {
                    if entry.kind != EntryKind::Normal {
                        changed.push(entry.index);
                    }
                    member.apply(entry);
                }
                for index in changed {
                    self.feed(
                        id,
                        ReplicaInput::FromState(ToReplica::Changed { index, is_accepted: true }),
                    );
                }
                let member = self.member(id);
                if !member.holds_applied {
                    let index = member.applied.index;
                    self.feed(id, ReplicaInput::FromState(applied(index)));
                }
            }
            ReplicaOutput::ToState(ToState::Role(role)) => self.member(id).role = role,
            ReplicaOutput::ToState(ToState::TakeSnapshot) => {
                let member = self.member(id);
                let metadata = member.store_stalled_at.as_ref().unwrap_or(&member.applied).clone();
                self.feed(id, ReplicaInput::FromState(snapshot_taken(metadata)));
            }
            ReplicaOutput::Cut { metadata } => self.member(id).durable.cut(metadata),
            ReplicaOutput::Halt(fault) => panic!("member {id} halted: {fault}"),
            _ => {}
        }
    }

    /// Writes the first `count` pending batches, and reports them as one.
    pub(crate) fn persist(&mut self, id: u64, count: usize) {
        let member = self.member(id);
        let mut last = None;
        for _ in 0..count {
            let Some(batch) = member.pending.pop_front() else { break };
            last = Some(batch.number);
            member.write(batch);
        }
        if let Some(number) = last {
            self.handle(id, ReplicaInput::Persisted { number });
        }
    }

    /// Delivers one message, unless its link is cut or the receiver is down.
    pub(crate) fn deliver(&mut self, letter: Letter) {
        let is_up = self.members.get(&letter.to).is_some_and(|member| member.replica.is_some());
        if !is_up || self.cut.contains(&(letter.from, letter.to)) {
            self.lose(&letter);
            return;
        }
        self.report_snapshot(&letter, true);
        let Letter { from, to, message, snapshot } = letter;
        if let (Some(snapshot), Some(index)) = (snapshot, snapshot_index(&message)) {
            self.member(to).snapshots.insert(index, snapshot);
        }
        let message = Box::new(message);
        self.handle(to, ReplicaInput::Peer { from: MemberId(from), message });
    }

    /// Loses one message; only the loss of a snapshot is reported.
    pub(crate) fn lose(&mut self, letter: &Letter) {
        self.report_snapshot(letter, false);
    }

    fn report_snapshot(&mut self, letter: &Letter, delivered: bool) {
        if letter.snapshot.is_some() {
            let to = MemberId(letter.to);
            self.handle(letter.from, ReplicaInput::SnapshotSent { to, delivered });
        }
    }

    /// Delivers messages and writes batches until nothing is left to do.
    pub(crate) fn settle(&mut self) {
        for _ in 0..10_000 {
            let ids: Vec<u64> = self.members.keys().copied().collect();
            let mut moved = false;
            for id in ids {
                let count = self.member(id).pending.len();
                if count > 0 && !self.member(id).hangs && self.member(id).replica.is_some() {
                    self.persist(id, count);
                    moved = true;
                }
            }
            match self.letters.pop_front() {
                Some(letter) => self.deliver(letter),
                None if !moved => return,
                None => {}
            }
        }
        panic!("the network never settles");
    }

    /// Advances all members tick by tick, settling after each.
    pub(crate) fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            let ids: Vec<u64> = self.members.keys().copied().collect();
            for id in ids {
                self.elapse(id, TICK);
            }
            self.settle();
        }
    }
}

/// The rows of its snapshot are empty, because letters carry the data.
pub(crate) fn snapshot_taken(metadata: SnapshotMetadata) -> ToReplica {
    let rows: Arc<dyn StateRead> = Arc::new(Rows::default());
    ToReplica::SnapshotTaken { metadata, snapshot: rows.into() }
}

pub(crate) fn applied(index: LogIndex) -> ToReplica {
    ToReplica::Applied { index, digest: 0 }
}

/// Returns members as the flags of a new cluster name them.
fn peers(ids: &[u64]) -> Vec<Peer> {
    let peer = |&id: &u64| Peer {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://127.0.0.1:{}", 2380 + id)],
    };
    ids.iter().map(peer).collect()
}

fn snapshot_index(message: &raftpb::Message) -> Option<u64> {
    Some(message.snapshot.as_ref()?.metadata.as_ref()?.index)
}

impl Member {
    fn apply(&mut self, entry: Entry) {
        assert_eq!(entry.index, self.applied.index.next(), "in order, each once");
        assert!(entry.index <= self.durable.last(), "durable here before it is applied");
        self.applied.index = entry.index;
        self.applied.term = entry.term;
        if entry.kind == EntryKind::ConfChange {
            // False messages may have committed anything.
            if let Ok(change) = raftpb::ConfChange::decode(entry.data.clone()) {
                change_group(&mut self.applied.conf_state, &change);
            }
        }
        self.data.insert(entry.index.get(), entry);
    }

    fn write(&mut self, batch: Persist) {
        if let Some(metadata) = &batch.snapshot {
            let snapshot =
                self.snapshots.remove(&metadata.index.get()).expect("the snapshot is complete");
            self.snapshots.retain(|&index, _| index > metadata.index.get());
            self.data = snapshot.clone();
            self.durable.data = snapshot;
            self.applied = metadata.clone();
            self.durable.stored = metadata.clone();
        }
        self.durable.disk.persist(batch);
        let log = &self.durable.disk.log;
        let length = log.metadata.index.get() + log.entries.len() as u64;
        assert_eq!(self.durable.last(), LogIndex(length), "no gaps on disk");
    }

    /// Makes the applied state durable in the store.
    pub(crate) fn sync_store(&mut self) -> SnapshotMetadata {
        self.durable.stored = self.applied.clone();
        self.durable.data = self.data.clone();
        self.applied.clone()
    }
}

impl Durable {
    /// Whether it holds more than the entries every member of a new cluster begins with.
    pub(crate) fn has_data(&self) -> bool {
        self.disk.log.has_data()
    }

    pub(crate) fn last(&self) -> LogIndex {
        self.disk.log.entries.last().map_or(self.disk.log.metadata.index, |entry| entry.index)
    }

    fn cut(&mut self, metadata: SnapshotMetadata) {
        assert!(metadata.index <= self.stored.index, "cut only behind the store");
        self.disk.cut(metadata);
    }
}

fn change_group(group: &mut raftpb::ConfState, change: &raftpb::ConfChange) {
    use raftpb::ConfChangeType as Kind;
    let id = change.node_id;
    let kind = change.r#type();
    if kind == Kind::ConfChangeUpdateNode || id == 0 {
        return;
    }
    group.voters.retain(|&voter| voter != id);
    group.learners.retain(|&learner| learner != id);
    let list = match kind {
        Kind::ConfChangeAddNode => &mut group.voters,
        Kind::ConfChangeAddLearnerNode => &mut group.learners,
        _ => return,
    };
    list.push(id);
    list.sort_unstable();
}
