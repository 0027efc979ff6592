//! A member in the core's in-memory shell, but on the simulator's disk, which loses unsynced data.
//! Outputs are executed at once, unless the input slows the disk down.
//!
//! ```text
//!   requests, reads, streams --> state <--> replica <-- peers' messages
//!                                  |           |
//!                                store        log      the simulator's disk
//! ```
//!
//! Invariants; a violation panics:
//! - the state machines become idle, and never halt unless a peer's snapshot was forged;
//! - each request and each read is answered once;
//! - the revisions on a stream never decrease;
//! - the contents of the disk can be opened again.

use std::collections::BTreeMap;
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Revision, StreamId, Term, Token};
use quorate_core::in_memory::{Disk, Shell};
use quorate_core::member::{
    Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput, ToState,
};
use quorate_core::peer::Message;
use quorate_core::storage::{Entry, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_core::{Machine, Request, Response, Role, View};
use quorate_io_sim::world::disk::{Log, Store};
use quorate_io_sim::world::rng::{Purpose, Rng};
use quorate_io_sim::world::table::Content;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

/// Maximum number of turns until the state machines are idle.
const TURNS_MAX: usize = 100_000;
/// Number of messages to other members that are kept for honest answers.
const SENT_MAX: usize = 64;
/// Maximum number of frames of a stream that its client has not taken.
const FRAMES_MAX: usize = 2_048;

/// Slow parts of the disk: their operations do not complete.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slow {
    /// The log's disk.
    pub log: bool,
    /// The store.
    pub store: bool,
}

/// A member that runs on the current thread.
pub struct Member {
    config: Config,
    /// The machines, their clock and their results. Its own disk stays empty.
    pub shell: Shell,
    log: Log,
    store: Store,
    rng: Rng,
    /// Parts that are slow.
    pub slow: Slow,
    /// The last entry that went to the log.
    pub last: (LogIndex, Term),
    /// The replica's role.
    pub role: Role,
    /// Whether a forged snapshot may have been installed.
    pub is_tainted: bool,
    /// Requests and reads without an answer. A read has no request.
    pub unanswered: BTreeMap<Token, Option<Request>>,
    /// Received snapshots, by index.
    staged: BTreeMap<LogIndex, Content>,
    /// The revision of each watch's last event.
    last_revisions: BTreeMap<(StreamId, i64), i64>,
    /// The revision of the last view.
    revision: Revision,
}

/// The configuration of member 1 in a cluster of this size.
fn configure(size: u64) -> Config {
    let peer = |id| Peer {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
    };
    let mut config = Config::default();
    config.member = MemberId(1);
    config.cluster = ClusterId(7);
    config.name = "m1".into();
    config.client_urls = vec!["http://10.0.0.1:2379".into()];
    config.bootstrap = (1..=size).map(peer).collect();
    config.snapshot_count = 16;
    config.snapshot_catchup_entries = 4;
    config.quota_backend_bytes = 1 << 20;
    config.has_fast_failover = true;
    config.leader_priority = Some(0);
    config.append_delay = Duration::from_millis(5);
    config.reads_history_apart = true;
    config.watch_progress_interval = Duration::from_secs(1);
    config.lease_checkpoint_interval = Duration::from_secs(5);
    config
}

impl Member {
    /// Creates member 1 of a new cluster of this size, and waits until it is idle.
    pub fn start(size: u64) -> Self {
        let rng = Rng::new(1, Purpose::Disk, 0);
        Self::open(configure(size), Log::default(), Store::default(), rng, Time::ZERO, false)
    }

    fn open(
        config: Config,
        mut log: Log,
        store: Store,
        rng: Rng,
        now: Time,
        is_tainted: bool,
    ) -> Self {
        let state = State::open(&config, Arc::new(store.snapshot()), now).expect("the store opens");
        let metadata = state.snapshot_metadata();
        let contents = log.load(&metadata).expect("the log fits the store");
        let last = contents.entries.last().map(|last| (last.index, last.term));
        let last = last.unwrap_or((contents.metadata.index, contents.metadata.term));
        let replica = Replica::open(&config, metadata, contents, now).expect("the replica opens");
        let mut this = Self {
            shell: Shell::new(config.member, replica, state, Disk::default(), now),
            config,
            log,
            store,
            rng,
            slow: Slow::default(),
            last,
            role: Role::default(),
            is_tainted,
            unanswered: BTreeMap::new(),
            staged: BTreeMap::new(),
            last_revisions: BTreeMap::new(),
            revision: Revision(0),
        };
        this.settle();
        this
    }

    /// Restarts after a power failure: unsynced data may be lost, and all calls are gone.
    pub fn restart(&mut self) {
        let installed = self.log.crash(&mut self.rng);
        self.store.crash(&mut self.rng, installed);
        self.config.boot += 1;
        let now = self.shell.now;
        if self.is_tainted
            && let Err(fault) = State::open(&self.config, Arc::new(self.content()), now)
        {
            self.shell.outbox.fault = Some(fault);
            return;
        }
        let log = std::mem::take(&mut self.log);
        let store = std::mem::take(&mut self.store);
        *self = Self::open(self.config.clone(), log, store, self.rng.clone(), now, self.is_tainted);
    }

    /// Contents of the store.
    pub fn content(&self) -> Content {
        self.store.snapshot()
    }

    /// The newest view.
    pub fn view(&self) -> View {
        self.shell.view().clone()
    }

    /// The applied index, and the digest of the state.
    pub fn digest(&self) -> (LogIndex, u64) {
        (self.view().facts().applied, self.shell.state.digest())
    }

    /// Passes an input to the state, and executes everything that follows.
    pub fn tell_state(&mut self, input: StateInput) {
        self.shell.state.handle(self.shell.now, input);
        self.settle();
    }

    /// Passes an input to the replica, and executes everything that follows.
    pub fn tell_replica(&mut self, input: ReplicaInput) {
        self.shell.replica.handle(self.shell.now, input);
        self.settle();
    }

    /// Makes a client's request.
    pub fn request(&mut self, request: Request) -> Token {
        let token = self.shell.request(request.clone());
        self.unanswered.insert(token, Some(request));
        self.settle();
        token
    }

    /// Starts a client's linearizable read.
    pub fn read(&mut self) -> Token {
        let token = self.shell.read();
        self.unanswered.insert(token, None);
        self.settle();
        token
    }

    /// Opens a watch stream.
    pub fn open_stream(&mut self, stream: StreamId, frame_bytes_max: usize) {
        self.last_revisions.retain(|(of, _), _| *of != stream);
        self.shell.outbox.frames.insert(stream, Default::default());
        self.tell_state(StateInput::StreamOpened { stream, frame_bytes_max });
    }

    /// Opens a stream with one watch.
    pub fn watch(&mut self, create: WatchCreateRequest) -> StreamId {
        let stream = self.shell.watch(create);
        self.shell.outbox.frames.insert(stream, Default::default());
        self.settle();
        stream
    }

    /// Takes a stream's frames.
    pub fn take_frames(&mut self, stream: StreamId, most: usize) -> Vec<WatchResponse> {
        let Some(frames) = self.shell.outbox.frames.get_mut(&stream) else { return Vec::new() };
        let taken: Vec<_> = frames.drain(..most.min(frames.len())).collect();
        if !taken.is_empty() {
            self.tell_state(StateInput::StreamReady { stream, frames: taken.len() });
        }
        taken
    }

    /// Closes a watch stream.
    pub fn close_stream(&mut self, stream: StreamId) {
        self.shell.outbox.frames.remove(&stream);
        self.tell_state(StateInput::StreamClosed { stream });
    }

    /// Delivers another member's message like the shell: a `MsgSnap` is delivered only with its
    /// snapshot.
    pub fn deliver(&mut self, from: MemberId, mut message: Message, snapshot: Option<Content>) {
        if let Message::Raft(message) = &mut message {
            match (&mut message.snapshot, snapshot) {
                (Some(announced), Some(snapshot)) => {
                    let about = announced.metadata.as_ref().map_or(0, |about| about.index);
                    self.staged.insert(LogIndex(about), snapshot);
                }
                (snapshot, _) => *snapshot = None,
            }
        }
        self.shell.deliver(from, message, None);
        self.settle();
    }

    /// Lets time pass, and runs the state machines' timers, at most `wakes_max` times.
    pub fn wait(&mut self, span: Duration, wakes_max: usize) {
        let until = self.shell.now + span;
        for _ in 0..wakes_max {
            let Some(wake) = self.shell.poll_timeout().filter(|wake| wake.at <= until) else {
                break;
            };
            self.wake(wake.at);
        }
        self.wake(until);
    }

    fn wake(&mut self, at: Time) {
        self.shell.now = self.shell.now.max(at);
        self.shell.handle_timeout();
        self.settle();
    }

    /// Executes everything until there is nothing left to do.
    pub fn settle(&mut self) {
        for _ in 0..TURNS_MAX {
            // Each machine gets all waiting inputs before its next drain, as in the server's loops.
            let of_replica: Vec<_> = from_fn(|| self.shell.replica.poll_output()).collect();
            let of_state: Vec<_> = from_fn(|| self.shell.state.poll_output()).collect();
            let is_idle = of_replica.is_empty() && of_state.is_empty();
            of_state.into_iter().for_each(|output| self.execute_state(output));
            of_replica.into_iter().for_each(|output| self.execute_replica(output));
            let outbox = &mut self.shell.outbox;
            outbox.packets.drain(..outbox.packets.len().saturating_sub(SENT_MAX));
            assert!(outbox.fault.is_none() || self.is_tainted, "it halts: {:?}", outbox.fault);
            if self.shell.has_stopped() || is_idle && !self.work_on_disk() {
                return;
            }
        }
        panic!("the state machines do not become idle");
    }

    /// Executes one step of the disk, if there is one.
    fn work_on_disk(&mut self) -> bool {
        let Shell { replica, state, now, .. } = &mut self.shell;
        if !self.slow.log && self.log.begin() {
            let Some(done) = self.log.complete() else { return true };
            if let Some((_, content)) = done.installed {
                self.store.install(content.clone());
                state.handle(*now, StateInput::Installed { snapshot: Arc::new(content) });
            }
            replica.handle(*now, ReplicaInput::Persisted { number: done.number });
            return true;
        }
        if self.slow.store {
            return false;
        }
        if self.store.begin() {
            if let Some(done) = self.store.complete() {
                let snapshot = Arc::new(done.snapshot);
                state.handle(*now, StateInput::Stored { number: done.number, snapshot });
            }
            return true;
        }
        if self.store.owes_sync() && self.store.begin_sync() {
            if let Some(last) = self.store.complete_sync() {
                state.handle(*now, StateInput::Synced { number: last.number });
            }
            return true;
        }
        false
    }

    /// Takes the outputs for the log, and leaves all others to the shell.
    fn execute_replica(&mut self, output: ReplicaOutput) {
        match output {
            ReplicaOutput::Persist(persist) => {
                let metadata = persist.snapshot.as_ref();
                let snapshot =
                    metadata.map(|it| self.staged.remove(&it.index).expect("it has arrived"));
                let start = metadata.map(|metadata| (metadata.index, metadata.term));
                let last = persist.entries.last().map(|last| (last.index, last.term));
                self.last = last.or(start).unwrap_or(self.last);
                return self.log.write(persist, snapshot);
            }
            ReplicaOutput::Cut { metadata } => return self.log.cut(metadata),
            ReplicaOutput::ToState(ToState::Role(role)) => self.role = role,
            _ => {}
        }
        self.shell.execute_replica(output);
    }

    /// Takes the outputs for the store, checks those for clients, and leaves the rest to the shell.
    fn execute_state(&mut self, mut output: StateOutput) {
        match output {
            StateOutput::Store(batch) => {
                self.store.push(batch);
                return;
            }
            StateOutput::Respond { token, result } => {
                self.note_answer(token);
                let whole = |response: Response| response.complete().expect("what is stored reads");
                output = StateOutput::Respond { token, result: result.map(whole) };
            }
            StateOutput::ReadReady { token, .. } => self.note_answer(token),
            StateOutput::Stream { stream, ref frame } => {
                // The client may have closed the stream.
                let Some(frames) = self.shell.outbox.frames.get(&stream) else { return };
                assert!(frames.len() < FRAMES_MAX, "a stream tells more than it may");
                self.check_order(stream, frame);
            }
            StateOutput::Publish(ref view) => {
                let before = std::mem::replace(&mut self.revision, view.kv().revision());
                assert!(
                    self.revision >= before || self.is_tainted,
                    "the revision fell from {before}"
                );
            }
            _ => {}
        }
        self.shell.execute_state(output);
    }

    fn note_answer(&mut self, token: Token) {
        self.unanswered.remove(&token).expect("nobody asked that, or it was answered before");
    }

    fn check_order(&mut self, stream: StreamId, frame: &WatchResponse) {
        let last = self.last_revisions.entry((stream, frame.watch_id)).or_default();
        if frame.created {
            *last = 0;
        }
        for kv in frame.events.iter().filter_map(|event| event.kv.as_ref()) {
            assert!(kv.mod_revision >= *last, "a watch went back: {frame:?}");
            *last = kv.mod_revision;
        }
    }

    /// A snapshot like that of another member which has applied `more` entries of `term` beyond
    /// this member's store.
    pub fn advanced_snapshot(&self, term: Term, more: u64) -> (SnapshotMetadata, Content) {
        let mut content = self.content();
        let opened = State::open(&self.config, Arc::new(self.content()), self.shell.now);
        let Ok(mut other) = opened else { return (SnapshotMetadata::default(), content) };
        let last = other.snapshot_metadata();
        let term = term.max(last.term);
        for number in 1..=more {
            let index = LogIndex(last.index.get() + number);
            let entry = Entry { term, index, ..Default::default() };
            other.handle(
                self.shell.now,
                StateInput::FromReplica(ToState::Committed { entries: vec![entry] }),
            );
        }
        while let Some(output) = other.poll_output() {
            if let StateOutput::Store(batch) = output {
                content.apply(&batch.writes);
            }
        }
        let metadata = SnapshotMetadata {
            index: LogIndex(last.index.get() + more),
            term,
            conf_state: last.conf_state,
        };
        (metadata, content)
    }
}
