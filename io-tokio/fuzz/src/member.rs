//! A member whose shell is the current thread: outputs for the other state machine, the disk and
//! the clock are executed at once, unless the input slows something down.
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

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::auth::AuthInfo;
use quorate_core::config::Peer;
use quorate_core::error::{Misbehaviour, Refusal};
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Revision, StreamId, Term, Token};
use quorate_core::input::Role;
use quorate_core::peer::{Message, PeerMessage};
use quorate_core::storage::SnapshotMetadata;
use quorate_core::time::{Time, Wake};
use quorate_core::{
    Config, Machine, Replica, ReplicaInput, ReplicaOutput, Request, Response, State, StateInput,
    StateOutput, View,
};
use quorate_io_sim::world::disk::{Log, Store};
use quorate_io_sim::world::rng::{Purpose, Rng};
use quorate_io_sim::world::table::Content;
use quorate_proto::etcdserverpb::WatchResponse;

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
    /// The member's clock.
    pub now: Time,
    state: State,
    replica: Replica,
    log: Log,
    store: Store,
    rng: Rng,
    /// Parts that are slow.
    pub slow: Slow,
    /// The last entry that went to the log.
    pub last: (LogIndex, Term),
    /// Received snapshots, by index.
    staged: BTreeMap<LogIndex, Content>,
    /// Whether a forged snapshot may have been installed.
    pub is_tainted: bool,
    to_state: VecDeque<StateInput>,
    to_replica: VecDeque<ReplicaInput>,
    /// The newest messages to other members.
    pub sent: VecDeque<(MemberId, PeerMessage)>,
    tokens: u64,
    open: BTreeMap<Token, Call>,
    frames: BTreeMap<StreamId, VecDeque<WatchResponse>>,
    last_revisions: BTreeMap<(StreamId, i64), i64>,
    view: Option<View>,
    /// The replica's role.
    pub role: Role,
    /// Rejected messages of other members.
    pub refused: Vec<Misbehaviour>,
    has_ended: bool,
}

/// A request or a read, with its answer once it is there.
struct Call {
    request: Option<Request>,
    answer: Option<Answer>,
}

/// The answer for a client.
pub enum Answer {
    /// The answer to a request.
    Response(Result<Response, Refusal>),
    /// The answer to a read: the view to read from.
    View(Result<View, Refusal>),
}

/// The configuration of member 1 in a cluster of this size.
fn configure(size: u64) -> Config {
    let peer = |id| Peer {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
    };
    Config {
        member: MemberId(1),
        cluster: ClusterId(7),
        name: "m1".into(),
        client_urls: vec!["http://10.0.0.1:2379".into()],
        bootstrap: (1..=size).map(peer).collect(),
        snapshot_count: 16,
        snapshot_catchup_entries: 4,
        quota_backend_bytes: 1 << 20,
        watch_progress_interval: Duration::from_secs(1),
        lease_checkpoint_interval: Duration::from_secs(5),
        ..Config::default()
    }
}

impl Member {
    /// Creates member 1 of a new cluster of this size, and waits until it is idle.
    pub fn start(size: u64) -> Self {
        let config = configure(size);
        let (mut log, store) = (Log::default(), Store::default());
        let (state, replica, last) = open(&config, &mut log, &store, Time::ZERO);
        let mut this = Self {
            config,
            now: Time::ZERO,
            state,
            replica,
            log,
            store,
            rng: Rng::new(1, Purpose::Disk, 0),
            slow: Slow::default(),
            last,
            staged: BTreeMap::new(),
            is_tainted: false,
            to_state: VecDeque::new(),
            to_replica: VecDeque::new(),
            sent: VecDeque::new(),
            tokens: 0,
            open: BTreeMap::new(),
            frames: BTreeMap::new(),
            last_revisions: BTreeMap::new(),
            view: None,
            role: Role::default(),
            refused: Vec::new(),
            has_ended: false,
        };
        this.settle();
        this
    }

    /// Restarts after a power failure: unsynced data may be lost, and all calls are gone.
    pub fn restart(&mut self) {
        let installed = self.log.crash(&mut self.rng);
        self.store.crash(&mut self.rng, installed);
        self.to_state.clear();
        self.to_replica.clear();
        self.staged.clear();
        self.open.clear();
        self.frames.clear();
        self.last_revisions.clear();
        self.sent.clear();
        self.view = None;
        self.slow = Slow::default();
        self.role = Role::default();
        self.config.boot += 1;
        if self.is_tainted && State::open(&self.config, self.snapshot(), self.now).is_err() {
            self.has_ended = true;
            return;
        }
        let opened = open(&self.config, &mut self.log, &self.store, self.now);
        (self.state, self.replica, self.last) = opened;
        self.settle();
    }

    fn snapshot(&self) -> Arc<Content> {
        Arc::new(self.store.snapshot())
    }

    /// Contents of the store.
    pub fn content(&self) -> Content {
        self.store.snapshot()
    }

    /// Whether the process would have ended: the member was removed, or halted because of a forged
    /// snapshot.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The newest view.
    pub fn view(&self) -> View {
        self.view.clone().expect("a member publishes a view when it is opened")
    }

    /// The applied index, and the digest of the state.
    pub fn digest(&self) -> (LogIndex, u64) {
        (self.view().facts.applied, self.state.digest())
    }

    /// Passes an input to the state, and executes everything that follows.
    pub fn tell_state(&mut self, input: StateInput) {
        self.to_state.push_back(input);
        self.settle();
    }

    /// Passes an input to the replica, and executes everything that follows.
    pub fn tell_replica(&mut self, input: ReplicaInput) {
        self.to_replica.push_back(input);
        self.settle();
    }

    /// Makes a client's request.
    pub fn request(&mut self, request: Request) -> Token {
        let token = self.token(Some(request.clone()));
        self.tell_state(StateInput::Request { token, who: Ok(AuthInfo::default()), request });
        token
    }

    /// Starts a client's linearizable read.
    pub fn read(&mut self) -> Token {
        let token = self.token(None);
        self.tell_state(StateInput::Read { token });
        token
    }

    fn token(&mut self, request: Option<Request>) -> Token {
        self.tokens += 1;
        let token = Token(self.tokens);
        self.open.insert(token, Call { request, answer: None });
        token
    }

    /// Takes the answer, if it is there.
    pub fn take_answer(&mut self, token: Token) -> Option<Answer> {
        let answer = self.open.get_mut(&token)?.answer.take()?;
        self.open.remove(&token);
        Some(answer)
    }

    /// Requests and reads without an answer.
    pub fn unanswered(&self) -> Vec<String> {
        let unanswered = self.open.values().filter(|call| call.answer.is_none());
        unanswered.map(|call| format!("{:?}", call.request)).collect()
    }

    /// Opens a watch stream.
    pub fn open_stream(&mut self, stream: StreamId, frame_bytes_max: usize) {
        self.last_revisions.retain(|(of, _), _| *of != stream);
        self.frames.insert(stream, VecDeque::new());
        self.tell_state(StateInput::StreamOpened { stream, frame_bytes_max });
    }

    /// Takes a stream's frames.
    pub fn take_frames(&mut self, stream: StreamId, most: usize) -> Vec<WatchResponse> {
        let Some(frames) = self.frames.get_mut(&stream) else { return Vec::new() };
        let taken: Vec<_> = frames.drain(..most.min(frames.len())).collect();
        if !taken.is_empty() {
            self.tell_state(StateInput::StreamReady { stream, frames: taken.len() });
        }
        taken
    }

    /// Closes a watch stream.
    pub fn close_stream(&mut self, stream: StreamId) {
        self.frames.remove(&stream);
        self.tell_state(StateInput::StreamClosed { stream });
    }

    /// Delivers another member's message like the shell: a `MsgSnap` is delivered only with its
    /// snapshot.
    pub fn deliver(&mut self, from: MemberId, message: Message, snapshot: Option<Content>) {
        match message {
            Message::Raft(mut message) => {
                match (&mut message.snapshot, snapshot) {
                    (Some(announced), Some(snapshot)) => {
                        let about = announced.metadata.as_ref().map_or(0, |about| about.index);
                        self.staged.insert(LogIndex(about), snapshot);
                    }
                    (snapshot, _) => *snapshot = None,
                }
                self.tell_replica(ReplicaInput::Peer { from, message });
            }
            Message::Ask(ask) => self.tell_state(StateInput::Ask { from, ask }),
            Message::Answer(answer) => self.tell_state(StateInput::Answer { from, answer }),
            Message::ChangeRequest(change_request) => {
                self.tell_state(StateInput::ChangeRequest { from, change_request })
            }
            Message::ChangeRefusal(refusal) => {
                self.tell_state(StateInput::ChangeRefusal { from, refusal });
            }
            Message::Report(report) => self.tell_state(StateInput::Report { from, report }),
            Message::Correction(correction) => {
                self.tell_state(StateInput::Correction { from, correction });
            }
        }
    }

    /// Lets time pass, and runs the state machines' timers, at most `wakes_max` times.
    pub fn wait(&mut self, span: Duration, wakes_max: usize) {
        let until = self.now + span;
        for _ in 0..wakes_max {
            let wake = Wake::earlier(self.state.poll_timeout(), self.replica.poll_timeout());
            let Some(wake) = wake.filter(|wake| wake.at <= until && !self.has_ended) else { break };
            self.now = self.now.max(wake.at);
            self.wake();
        }
        self.now = until;
        self.wake();
    }

    fn wake(&mut self) {
        self.state.handle_timeout(self.now);
        self.replica.handle_timeout(self.now);
        self.settle();
    }

    /// Executes everything until there is nothing left to do.
    pub fn settle(&mut self) {
        for _ in 0..TURNS_MAX {
            while let Some(output) = self.replica.poll_output() {
                self.execute_replica(output);
            }
            while let Some(output) = self.state.poll_output() {
                self.execute_state(output);
            }
            if self.has_ended {
                return;
            }
            // Waiting inputs are processed together, as in the shell's loops.
            let has_inputs = !self.to_replica.is_empty() || !self.to_state.is_empty();
            self.to_replica.drain(..).for_each(|input| self.replica.handle(self.now, input));
            self.to_state.drain(..).for_each(|input| self.state.handle(self.now, input));
            if !has_inputs && !self.work_on_disk() {
                return;
            }
        }
        panic!("the state machines do not become idle");
    }

    /// Executes one step of the disk, if there is one.
    fn work_on_disk(&mut self) -> bool {
        if !self.slow.log && self.log.begin() {
            let Some(done) = self.log.complete() else { return true };
            if let Some((_, content)) = done.installed {
                self.store.install(content.clone());
                self.to_state.push_back(StateInput::Installed { snapshot: Arc::new(content) });
            }
            self.to_replica.push_back(ReplicaInput::Persisted { number: done.number });
            return true;
        }
        if self.slow.store {
            return false;
        }
        if self.store.begin() {
            if let Some(done) = self.store.complete() {
                let snapshot = Arc::new(done.snapshot);
                self.to_state.push_back(StateInput::Stored { number: done.number, snapshot });
            }
            return true;
        }
        if self.store.owes_sync() && self.store.begin_sync() {
            let synced = self.store.complete_sync();
            self.to_state.extend(synced.map(|last| StateInput::Synced { number: last.number }));
            return true;
        }
        false
    }

    fn execute_replica(&mut self, output: ReplicaOutput) {
        let input = match output {
            ReplicaOutput::Send { to, message } => {
                return self.send(to, PeerMessage { message: Some(Message::Raft(message)) });
            }
            ReplicaOutput::Persist(persist) => {
                let metadata = persist.snapshot.as_ref();
                let snapshot = metadata.map(|metadata| self.take_snapshot(metadata.index));
                let marked = metadata.map(|metadata| (metadata.index, metadata.term));
                let last = persist.entries.last().map(|last| (last.index, last.term));
                self.last = last.or(marked).unwrap_or(self.last);
                return self.log.write(persist, snapshot);
            }
            ReplicaOutput::Cut { metadata } => return self.log.cut(metadata),
            ReplicaOutput::Misbehaved { how, .. } => return self.refused.push(how),
            ReplicaOutput::Note(_) => return,
            ReplicaOutput::Removed => return self.has_ended = true,
            ReplicaOutput::Halt(fault) => return self.halt(&fault.what),
            ReplicaOutput::Committed { entries } => StateInput::Committed { entries },
            ReplicaOutput::CommitIndex { index } => StateInput::CommitIndex { index },
            ReplicaOutput::BarrierReached { context, index } => {
                StateInput::BarrierReached { context, index }
            }
            ReplicaOutput::BarrierLost { context } => StateInput::BarrierLost { context },
            ReplicaOutput::ProposalDropped { id, in_term } => {
                StateInput::ProposalDropped { id, in_term }
            }
            ReplicaOutput::Role(role) => {
                self.role = role;
                StateInput::Role(role)
            }
            ReplicaOutput::Followers(followers) => StateInput::Followers(followers),
            ReplicaOutput::TakeSnapshot => StateInput::TakeSnapshot,
        };
        self.to_state.push_back(input);
    }

    fn execute_state(&mut self, output: StateOutput) {
        let input = match output {
            StateOutput::Respond { token, result } => {
                let whole = |response: Response| response.complete().expect("what is stored reads");
                return self.answer(token, Answer::Response(result.map(whole)));
            }
            StateOutput::ReadReady { token, result } => {
                return self.answer(token, Answer::View(result));
            }
            StateOutput::Stream { stream, frame } => return self.take_in(stream, frame),
            StateOutput::Publish(view) => return self.publish(view),
            StateOutput::Store(batch) => {
                self.store.push(batch);
                return;
            }
            StateOutput::Send { to, message } => return self.send(to, message),
            StateOutput::Note(_) => return,
            StateOutput::Halt(fault) => return self.halt(&fault.what),
            StateOutput::Propose { id, data, kind, in_term, may_forward } => {
                ReplicaInput::Propose { id, data, kind, in_term, may_forward }
            }
            StateOutput::Changed { index, is_accepted } => {
                ReplicaInput::Changed { index, is_accepted }
            }
            StateOutput::WantSnapshot => ReplicaInput::WantSnapshot,
            StateOutput::Published { members } => ReplicaInput::Published { members },
            StateOutput::PauseReplication { to, in_term } => {
                ReplicaInput::PauseReplication { to, in_term }
            }
            StateOutput::TransferLeader { to, why } => ReplicaInput::TransferLeader { to, why },
            StateOutput::Barrier { context } => ReplicaInput::Barrier { context },
            StateOutput::Applied { index, .. } => ReplicaInput::Applied { index },
            StateOutput::SnapshotTaken { metadata, .. } => ReplicaInput::SnapshotTaken { metadata },
            StateOutput::Synced { metadata } => ReplicaInput::Synced { metadata },
        };
        self.to_replica.push_back(input);
    }

    fn take_snapshot(&mut self, index: LogIndex) -> Content {
        self.staged.remove(&index).expect("what was announced has arrived")
    }

    fn send(&mut self, to: MemberId, message: PeerMessage) {
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((to, message));
    }

    fn answer(&mut self, token: Token, answer: Answer) {
        let call = self.open.get_mut(&token).expect("nobody asked that, or was answered before");
        assert!(call.answer.is_none(), "answered twice: {:?}", call.request);
        call.answer = Some(answer);
    }

    fn take_in(&mut self, stream: StreamId, frame: WatchResponse) {
        // The client may have closed the stream.
        let Some(frames) = self.frames.get_mut(&stream) else { return };
        let revisions = frame.events.iter().filter_map(|event| event.kv.as_ref());
        let last = self.last_revisions.entry((stream, frame.watch_id)).or_default();
        if frame.created {
            *last = 0;
        }
        for kv in revisions {
            assert!(kv.mod_revision >= *last, "a watch went back: {frame:?}");
            *last = kv.mod_revision;
        }
        frames.push_back(frame);
        assert!(frames.len() <= FRAMES_MAX, "a stream tells more than it may");
    }

    fn publish(&mut self, view: View) {
        let before = self.view.as_ref().map_or(Revision(0), |view| view.kv.revision());
        let is_forward = view.kv.revision() >= before;
        assert!(is_forward || self.is_tainted, "the revision fell from {before}");
        self.view = Some(view);
    }

    fn halt(&mut self, why: &str) {
        assert!(self.is_tainted, "halts although its disk has no fault: {why}");
        self.has_ended = true;
    }

    /// A snapshot like that of another member which has applied `more` entries of `term` beyond
    /// this member's store.
    pub fn advanced_snapshot(&self, term: Term, more: u64) -> (SnapshotMetadata, Content) {
        let mut content = self.content();
        let opened = State::open(&self.config, self.snapshot(), self.now);
        let Ok(mut other) = opened else { return (SnapshotMetadata::default(), content) };
        let last = other.snapshot_metadata();
        let term = term.max(last.term);
        for number in 1..=more {
            let index = LogIndex(last.index.get() + number);
            let entry = quorate_core::storage::Entry { term, index, ..Default::default() };
            other.handle(self.now, StateInput::Committed { entries: vec![entry] });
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

fn open(
    config: &Config,
    log: &mut Log,
    store: &Store,
    now: Time,
) -> (State, Replica, (LogIndex, Term)) {
    let state = State::open(config, Arc::new(store.snapshot()), now).expect("the store opens");
    let metadata = state.snapshot_metadata();
    let contents = log.load(&metadata).expect("the log fits the store");
    let last = contents.entries.last().map(|last| (last.index, last.term));
    let last = last.unwrap_or((contents.metadata.index, contents.metadata.term));
    let replica = Replica::open(config, metadata, contents, now).expect("the replica opens");
    (state, replica, last)
}
