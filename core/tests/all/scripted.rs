//! A state in the in-memory shell, whose replica is played by the test.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::ids::{BarrierId, LogIndex, MemberId, Term, Token};
use quorate_core::in_memory::{Disk, Shell};
use quorate_core::member::{Config, Facts, ReplicaInput, ReplicaOutput};
use quorate_core::member::{State, StateInput, StateOutput, ToReplica, ToState};
use quorate_core::output::Batch;
use quorate_core::storage::{Entry, EntryKind, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, Request, Response, Role};
use quorate_proto::etcdserverpb as pb;

pub(crate) const TERM: Term = Term(2);

/// Member 1, whose proposals are committed at once and in order.
pub(crate) struct Scripted {
    pub(crate) shell: Shell<NoReplica>,
    pub(crate) config: Config,
    /// The index of the last entry.
    pub(crate) last: u64,
    /// The term of new entries.
    pub(crate) term: Term,
    /// The token of the last request.
    pub(crate) token: Token,
    /// The messages to the replica that need no answer.
    pub(crate) told: Vec<ToReplica>,
    /// The data of all normal entries.
    pub(crate) committed: Vec<Bytes>,
    /// Whether barriers and proposals stay unanswered. A proposal is kept with its term.
    pub(crate) is_deaf: bool,
    pub(crate) sent: Vec<(Term, Bytes)>,
    pub(crate) barriers: Vec<BarrierId>,
    /// Whether batches stay unwritten.
    pub(crate) holds_store: bool,
    /// All batches, whether they are written or not.
    pub(crate) batches: Vec<Batch>,
}

impl Scripted {
    /// Creates a member that knows no leader.
    pub(crate) fn with(adjust: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::default();
        config.member = MemberId(1);
        config.name = "a".into();
        adjust(&mut config);
        let disk = Disk::default();
        let now = Time(0);
        let state = State::open(&config, disk.store.clone(), now).unwrap();
        Self {
            shell: Shell::new(config.member, NoReplica, state, disk, now),
            config,
            last: 0,
            term: TERM,
            token: Token(0),
            told: Vec::new(),
            committed: Vec::new(),
            is_deaf: false,
            sent: Vec::new(),
            barriers: Vec::new(),
            holds_store: false,
            batches: Vec::new(),
        }
    }

    /// Creates a leader that has committed the first entry of its term.
    pub(crate) fn led() -> Self {
        let mut state = Self::with(|_| ());
        state.lead();
        state
    }

    /// Opens the state again, from these rows.
    pub(crate) fn reopen(&mut self, rows: Arc<dyn StateRead>) {
        self.shell.state = State::open(&self.config, rows, self.shell.now).unwrap();
        self.last = self.shell.state.snapshot_metadata().index.get();
    }

    pub(crate) fn win_election(&mut self) {
        self.tell(ToState::Role(Role { term: TERM, leader: Some(MemberId(1)), is_leader: true }));
    }

    pub(crate) fn lead(&mut self) {
        self.win_election();
        self.commit(Bytes::new());
    }

    pub(crate) fn feed(&mut self, input: StateInput) {
        self.shell.state.handle(self.shell.now, input);
        self.drain();
    }

    /// Gives the state a message of its replica.
    pub(crate) fn tell(&mut self, message: ToState) {
        self.shell.execute_replica(ReplicaOutput::ToState(message));
        self.drain();
    }

    pub(crate) fn commit(&mut self, data: Bytes) {
        self.committed.push(data.clone());
        self.commit_as(EntryKind::Normal, data);
    }

    pub(crate) fn commit_request(&mut self, fill: impl FnOnce(&mut pb::InternalRaftRequest)) {
        let mut request = pb::InternalRaftRequest::default();
        fill(&mut request);
        self.commit(request.encode_to_vec().into());
    }

    pub(crate) fn commit_as(&mut self, kind: EntryKind, data: Bytes) {
        self.last += 1;
        let entry = Entry { term: self.term, index: LogIndex(self.last), kind, data };
        self.tell(ToState::Committed { entries: vec![entry] });
    }

    pub(crate) fn reach_barrier(&mut self, context: BarrierId) {
        self.tell(ToState::BarrierReached { context, index: LogIndex(self.last) });
    }

    /// Plays the replica, and leaves all other outputs to the shell.
    pub(crate) fn drain(&mut self) {
        while let Some(output) = self.shell.state.poll_output() {
            if let StateOutput::Store(batch) = &output {
                self.batches.push(batch.clone());
            }
            match output {
                StateOutput::ToReplica(message) => self.answer_as_replica(message),
                StateOutput::Store(_) if self.holds_store => {}
                other => self.shell.execute_state(other),
            }
        }
    }

    fn answer_as_replica(&mut self, message: ToReplica) {
        match message {
            ToReplica::Propose { data, in_term, .. } if self.is_deaf => {
                self.sent.push((in_term, data));
            }
            ToReplica::Propose { data, .. } => self.commit(data),
            ToReplica::Barrier { context } if self.is_deaf => self.barriers.push(context),
            ToReplica::Barrier { context } => self.reach_barrier(context),
            other => self.told.push(other),
        }
    }

    /// Lets time pass, waking the state exactly when it asks for it.
    pub(crate) fn wait(&mut self, span: Duration) {
        let until = self.shell.now + span;
        while let Some(wake) = self.shell.poll_timeout().filter(|wake| wake.at <= until) {
            self.shell.now = self.shell.now.max(wake.at);
            self.shell.handle_timeout();
            self.drain();
        }
        self.shell.now = until;
    }

    /// Makes a request, and returns its answer if that comes at once.
    pub(crate) fn ask(&mut self, request: Request) -> Option<Result<Response, Refusal>> {
        self.token = self.shell.request(request);
        self.drain();
        self.answer(self.token)
    }

    /// Makes a request that must be answered at once.
    pub(crate) fn call(&mut self, request: Request) -> Result<Response, Refusal> {
        self.ask(request).expect("an answer")
    }

    pub(crate) fn answer(&self, token: Token) -> Option<Result<Response, Refusal>> {
        self.shell.outbox.responses.get(&token).cloned()
    }

    pub(crate) fn read(&mut self) -> Token {
        let token = self.shell.read();
        self.drain();
        token
    }

    pub(crate) fn facts(&self) -> &Facts {
        self.shell.view().facts()
    }
}

pub(crate) struct NoReplica;

impl Machine for NoReplica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, _: Time, _: ReplicaInput) {}
    fn handle_timeout(&mut self, _: Time) {}
    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        None
    }
    fn poll_timeout(&self) -> Option<Wake> {
        None
    }
}
