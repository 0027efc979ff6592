//! The handle through which the client API, the transport and the server use the core.
//!
//! A *view* is an immutable snapshot of the state machine, for reads. Its *facts* are all of it but
//! the keys: members, leader, sizes and so on.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::auth::{AuthInfo, Credential, Identified};
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::member::{Facts, ReplicaInput, StateInput};
use quorate_core::peer::Message;
use quorate_core::time::Time;
use quorate_core::usage::Limiter;
use quorate_core::{Request, Response, View};
use quorate_proto::peer::SnapshotChunk;
use quorate_proto::raftpb;
use tokio::sync::{mpsc, oneshot, watch};

use super::call_batches::{self, Answer, ReplyTo, WatchSink};
use super::fitness::SharedFitness;
use super::messages::{QueueLimits, ToReplica, ToState, ToStore};
use super::published::Published;
use super::stream::WatchStream;
use super::{LoopContext, Queues};
use crate::accounts::Accounts;
use crate::clock::Clock;
use crate::disk::SnapshotWrite;
use crate::disk::snapshot::SnapshotError;
use crate::logging::AuditLog;
use crate::metrics::Waits;
use crate::queue_limits::STREAM_FRAMES_MAX;

/// How far the log entry that issued an auth token may be ahead of this member's commit index. More
/// entries cannot be written while a request waits, so such a token is forged.
const TOKEN_AHEAD_MAX: u64 = 100_000;
/// Interval of reading the facts while waiting for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a write is kept although its caller may have gone. That is enough for it to reach the
/// log's queue, or to leave for the leader.
const PROPOSAL_GRACE: Duration = Duration::from_millis(100);

/// A handle to the running core. Cloning is cheap; no call waits for a lock.
#[derive(Clone)]
pub struct CoreHandle(Arc<Inner>);

struct Inner {
    to_replica: mpsc::UnboundedSender<ToReplica>,
    to_state: Sender<ToState>,
    to_store: Sender<ToStore>,
    queue_limits: Arc<QueueLimits>,
    published: Arc<Published>,
    fitness: Arc<SharedFitness>,
    accounts: Accounts,
    clock: Clock,
    incoming: Arc<dyn SnapshotWrite>,
    is_removed: watch::Sender<bool>,
    audit_log: OnceLock<Arc<AuditLog>>,
    /// The next number for a call's `Token` or for a `StreamId`.
    next: AtomicU64,
}

impl CoreHandle {
    pub(super) fn new(
        queues: &Queues,
        common: &LoopContext,
        incoming: Arc<dyn SnapshotWrite>,
        published: Arc<Published>,
    ) -> Self {
        Self(Arc::new(Inner {
            to_replica: queues.to_replica.clone(),
            to_state: queues.to_state.clone(),
            to_store: queues.to_store.clone(),
            queue_limits: Arc::clone(&common.queue_limits),
            published,
            fitness: Arc::clone(&common.fitness),
            accounts: Accounts::new(common.clock.now()),
            clock: common.clock,
            incoming,
            is_removed: watch::Sender::default(),
            audit_log: OnceLock::new(),
            next: AtomicU64::new(1),
        }))
    }

    pub(crate) fn fitness(&self) -> &SharedFitness {
        &self.0.fitness
    }

    /// Sets the audit log. Call it before the member serves clients.
    pub(crate) fn set_audit_log(&self, log: Arc<AuditLog>) {
        let _ = self.0.audit_log.set(log);
    }

    pub(crate) fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.0.audit_log.get()
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.0.accounts
    }

    /// Calls `act` with the limiter and the newest facts. The facts are read under the limiter's
    /// lock, so that the limiter never gets older facts than in the call before.
    pub(crate) fn with_limiter<T>(&self, act: impl FnOnce(&mut Limiter, &Facts) -> T) -> T {
        let mut limiter = self.0.accounts.limiter.lock();
        self.with_facts(|facts| act(&mut limiter, facts))
    }

    pub(crate) fn now(&self) -> Time {
        self.0.clock.now()
    }

    /// Executes a client's request. If the future is dropped, a write takes effect only if it is
    /// on its way to the log already.
    pub async fn request(
        &self,
        who: Result<AuthInfo, Refusal>,
        request: Request,
    ) -> Result<Response, Refusal> {
        let answer = self.request_until(who, request, None, std::future::pending()).await;
        answer.map(|(response, _)| response)
    }

    /// Like `request`, but also returns how long the call waited. Once `may_have_gone` resolves,
    /// the write is treated as if the future were dropped, but it still gets its answer. The call
    /// may fail at its `deadline`.
    pub(crate) async fn request_until(
        &self,
        who: Result<AuthInfo, Refusal>,
        request: Request,
        deadline: Option<Time>,
        may_have_gone: impl Future<Output = ()>,
    ) -> Result<(Response, Waits), Refusal> {
        let token = Token(self.next_number());
        let (answer, answered) = self.reply_channel();
        let grace_ends = answer.called_at + PROPOSAL_GRACE;
        self.send_batched(ToState::Call { token, who, request, deadline, answer })?;
        let mut answered = pin!(self.wait(token, answered));
        let gone = async {
            may_have_gone.await;
            // Some clients close their sending side right after the request, and still wait for
            // the answer. But after a pause of this process, the caller may have gone long ago, and
            // the replica holds its proposal for no longer than the grace would last.
            if !self.fitness().was_paused(self.now()) {
                tokio::time::sleep(grace_ends.since(self.now())).await;
            }
        };
        tokio::select! {
            biased;
            answer = &mut answered => return answer,
            () = gone => {}
        }
        self.send_unlimited(ToState::FollowUp(StateInput::CallEnded { token }));
        answered.await
    }

    /// Returns a view that is current enough for a linearizable read that starts now.
    pub async fn read(&self) -> Result<View, Refusal> {
        self.timed_read().await.map(|(view, _)| view)
    }

    /// Like `read`, but also returns how long the read waited.
    pub(crate) async fn timed_read(&self) -> Result<(View, Waits), Refusal> {
        let token = Token(self.next_number());
        let (answer, answered) = self.reply_channel();
        self.send_batched(ToState::Read { token, answer })?;
        self.wait(token, answered).await
    }

    /// Returns the newest view, for serializable reads.
    pub async fn view(&self) -> Result<View, Refusal> {
        self.0.published.view().await
    }

    /// Returns the newest view, or `None` if the state's loop has withdrawn it to apply entries.
    pub(crate) fn newest_view(&self) -> Option<View> {
        self.0.published.try_view()
    }

    /// Returns the facts of the newest view, without the keys.
    pub fn newest_facts(&self) -> Arc<Facts> {
        self.0.published.facts()
    }

    /// Reads the facts without cloning them.
    pub fn with_facts<T>(&self, read: impl FnOnce(&Facts) -> T) -> T {
        self.0.published.with_facts(read)
    }

    /// Resolves when `holds` is true of the newest facts. It polls, so use it only for rare events.
    pub(crate) async fn until(&self, holds: impl Fn(&Facts) -> bool) {
        while !self.with_facts(&holds) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Identifies the user of these credentials, with the facts of a view.
    pub fn identify_user(
        &self,
        facts: &Facts,
        shown: Credential<'_>,
    ) -> Result<Identified, Refusal> {
        let identified = facts.auth.identify(shown, facts.applied, self.0.clock.now())?;
        if let Identified::NotYet(index) = identified
            && index.get().saturating_sub(facts.committed.get()) > TOKEN_AHEAD_MAX
        {
            return Err(Refusal::InvalidAuthToken);
        }
        if let (Identified::As { is_renewal_due: true, .. }, Credential::Token(token)) =
            (&identified, shown)
        {
            // If the queue is full, the next use of the token renews it.
            let _ = self.client(StateInput::TokenUsed { token: token.to_owned() });
        }
        Ok(identified)
    }

    /// Opens a watch stream whose client accepts frames of at most that many bytes.
    pub fn open_stream(&self, frame_bytes_max: usize) -> Result<WatchStream, Refusal> {
        let stream = StreamId(self.next_number());
        let (frames, received) = mpsc::channel(STREAM_FRAMES_MAX);
        let sink = WatchSink {
            frames: Arc::new(frames),
            thread_replies: call_batches::thread_replies(&self.0.queue_limits),
        };
        self.send_limited(ToState::Open { stream, frame_bytes_max, sink })?;
        Ok(WatchStream::new(stream, received, self.clone()))
    }

    /// Delivers a peer's message. Drops it if too many wait.
    pub fn deliver(&self, from: MemberId, message: Message) {
        match StateInput::from_peer(from, message) {
            Ok(input) if self.0.queue_limits.peer_questions.take() => {
                self.send_unlimited(ToState::Peer(input))
            }
            Ok(_) => {}
            Err(mut message) => {
                // A snapshot must arrive by `receive_snapshot`. An announcement without its data
                // could not be installed, which would end this member.
                message.snapshot = None;
                self.deliver_raft(from, message);
            }
        }
    }

    fn deliver_raft(&self, from: MemberId, message: Box<raftpb::Message>) {
        if self.0.queue_limits.peer_messages.take() {
            self.0.to_replica.send(ToReplica::Peer { from, message }).ok();
        }
    }

    /// Receives a snapshot and delivers its announcement. Blocking: not for a task of the runtime.
    /// `from` is the sender that the transport has authenticated.
    pub fn receive_snapshot(
        &self,
        from: MemberId,
        mut chunks: impl Iterator<Item = SnapshotChunk>,
    ) -> Result<(), SnapshotError> {
        let announce = self.0.incoming.receive(&mut chunks)?;
        self.deliver_raft(from, Box::new(announce));
        Ok(())
    }

    /// Receives an etcd member's snapshot, and delivers its announcement. Blocks, like
    /// `receive_snapshot`.
    pub fn receive_database(
        &self,
        from: MemberId,
        announce: raftpb::Message,
        pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<(), SnapshotError> {
        let announce = self.0.incoming.receive_database(announce, pieces)?;
        self.deliver_raft(from, Box::new(announce));
        Ok(())
    }

    /// Reports whether a snapshot was delivered.
    pub fn snapshot_sent(&self, to: MemberId, delivered: bool) {
        self.send_to_replica(ReplicaInput::SnapshotSent { to, delivered });
    }

    /// Reports that messages to a member are being lost.
    pub fn unreachable(&self, to: MemberId) {
        self.send_to_replica(ReplicaInput::Unreachable { to });
    }

    /// Reports that a member's machine has refused a connection.
    pub(crate) fn connection_refused(&self, by: MemberId) {
        self.send_to_replica(ReplicaInput::ConnectionRefused { by });
    }

    /// Reports that another member said this one was removed. Its vote may still be needed for a
    /// while.
    pub fn removed(&self) {
        self.send_to_replica(ReplicaInput::Removed);
        self.0.is_removed.send_replace(true);
    }

    /// Drops all waiting and future requests of clients without an answer.
    pub fn close_clients(&self) {
        self.send_unlimited(ToState::CloseClients);
    }

    /// Reports which members run etcd.
    pub fn etcd_members(&self, members: Vec<MemberId>) {
        self.send_to_replica(ReplicaInput::EtcdMembers { members: members.clone() });
        self.send_to_state(StateInput::EtcdMembers { members });
    }

    /// Reports that other members say that this one has never served, so it cannot have lost data.
    pub fn never_served(&self) {
        self.send_to_replica(ReplicaInput::NeverServed);
    }

    /// Resolves when another member has said that this one was removed.
    pub async fn until_removed(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self.0.is_removed.subscribe().wait_for(|is_removed| *is_removed).await;
    }

    /// Transfers leadership to that member, or to the most up-to-date one, before a shutdown.
    pub fn transfer_leadership(&self, to: Option<MemberId>) {
        self.hand_over(to, "this member is shutting down");
    }

    /// Like `transfer_leadership`, with the reason for the log.
    pub(crate) fn hand_over(&self, to: Option<MemberId>, why: &'static str) {
        self.send_to_replica(ReplicaInput::TransferLeader { to, why });
    }

    /// Starts a defragmentation in the background. The receiver gets its result.
    pub fn defragment(&self) -> Result<oneshot::Receiver<Result<(), StorageFault>>, Refusal> {
        let (done, ended) = oneshot::channel();
        self.0.to_store.send(ToStore::Defragment(done)).map_err(|_| Refusal::Stopped)?;
        Ok(ended)
    }

    /// Sends a client's input that has no answer of its own.
    pub(super) fn client(&self, input: StateInput) -> Result<(), Refusal> {
        self.send_limited(ToState::Client(input))
    }

    /// Sends a message to the state's loop, even if the queue is at its limit.
    pub(super) fn send_unlimited(&self, message: ToState) {
        self.0.to_state.send(message).ok();
    }

    /// Batches the calls of this thread, which must be the only one of its runtime, and their
    /// answers. Runs as long as the thread serves.
    pub async fn run_batching(self) {
        let pass_on = |batch| self.send_unlimited(ToState::Batch(batch));
        let batching = || call_batches::run(Arc::clone(&self.0.queue_limits), pass_on);
        crate::background::keep_task_running("batching", batching).await;
    }

    fn reply_channel<T>(&self) -> (ReplyTo<T>, AnswerReceiver<T>) {
        let (caller, answered) = oneshot::channel();
        let thread_replies = call_batches::thread_replies(&self.0.queue_limits);
        (ReplyTo { caller, called_at: self.now(), thread_replies }, answered)
    }

    /// Sends the state an input about this process.
    pub fn send_to_state(&self, input: StateInput) {
        self.send_unlimited(ToState::Inputs(vec![input]));
    }

    pub(crate) fn send_to_replica(&self, input: ReplicaInput) {
        self.0.to_replica.send(ToReplica::Inputs(vec![input])).ok();
    }

    /// Sends a client's message to the state's loop, if its queue has room.
    fn send_limited(&self, message: ToState) -> Result<(), Refusal> {
        if !self.0.queue_limits.clients.take() {
            return Err(Refusal::RequestTooManyRequests);
        }
        self.0.to_state.send(message).map_err(|_| Refusal::Stopped)
    }

    /// Like `send_limited`, but batched with this thread's other messages.
    fn send_batched(&self, message: ToState) -> Result<(), Refusal> {
        if !self.0.queue_limits.clients.take() {
            return Err(Refusal::RequestTooManyRequests);
        }
        match call_batches::enqueue(&self.0.queue_limits, message) {
            Some(message) => self.0.to_state.send(message).map_err(|_| Refusal::Stopped),
            None => Ok(()),
        }
    }

    fn next_number(&self) -> u64 {
        self.0.next.fetch_add(1, Ordering::Relaxed)
    }

    async fn wait<T>(&self, token: Token, answered: AnswerReceiver<T>) -> Answer<T> {
        let mut call = CallGuard { token, core: self, is_answered: false };
        let answer = answered.await;
        call.is_answered = true;
        answer.unwrap_or(Err(Refusal::Stopped))
    }
}

/// Receives the answer of a call.
type AnswerReceiver<T> = oneshot::Receiver<Answer<T>>;

/// A waiting call. Dropping it before the answer tells the state that the caller has given up.
struct CallGuard<'a> {
    token: Token,
    core: &'a CoreHandle,
    is_answered: bool,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            let token = self.token;
            self.core.send_unlimited(ToState::Forget { token });
        }
    }
}
