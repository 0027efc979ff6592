//! `State` applies committed entries and answers clients. This file only routes inputs to modules.
//!
//! ```text
//!   Request --> admit -> Propose ..... Committed --> apply --> Respond, Store, Applied
//!                                                      |\--> watch hub --> Stream
//!   Read ---> queue --> Barrier .. BarrierReached      '---> view --> Publish
//!                 '------- applied far enough ---------------> ReadReady
//! ```
//!
//! The shell feeds any number of inputs, and then takes all outputs, which is a *drain*. Everything
//! applied since the last drain leaves as one batch for the store and one published view. A
//! *barrier* is Raft's ReadIndex. A leader is *primary* once it has applied an entry of its own
//! term. A member is *fenced* while its data is corrupt (`repair.rs`).
//!
//! [`member`](crate::member) lists the duties of a shell.
//!
//! Invariants:
//! - an answer leaves only after its entry was applied, and an entry is applied only after a quorum
//!   and this member's own log have it;
//! - the view that shows what was applied is among the outputs of the same drain;
//! - the applied index travels in the same batch as the rows it covers;
//! - a batch carries the epoch of the content it belongs to.
//!
//! See etcd v3.7.1 `server/etcdserver/server.go`

mod ambiguous_roles;
mod authority;
mod autopilot_steps;
mod backup_feed;
mod committed;
mod deletions;
mod disks;
mod downgrade;
mod etcd_members;
mod invariants;
mod limits;
mod member_reports;
mod membership_changes;
mod outdated_members;
mod outputs;
mod own_proposals;
mod pauses;
mod proposals;
mod reads;
mod repair;
mod response_header;
mod single_member;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use ambiguous_roles::AmbiguousRoles;
use backup_feed::BackupFeed;
use disks::LowDisks;
use member_reports::MemberReports;
use membership_changes::{ChangeQueue, Transfers};
use outdated_members::OutdatedMembers;
use quorate_proto::peer::ask::Question;
use repair::{CorruptionReason, Integrity};
use single_member::SingleMember;

use self::outputs::AppliedBatch;
use crate::apply::ReplicatedState;
use crate::auth::AuthInfo;
use crate::counters::Counters;
use crate::error::{Refusal, StorageFault};
use crate::evidence::LogPosition;
use crate::ids::{LogIndex, MemberId, RequestId, Revision, Token};
use crate::input::{Followers, Memory, Role};
use crate::machine::Machine;
use crate::member::{Config, Facts, Note, StateInput, StateOutput, ToReplica, ToState};
use crate::output::Response;
use crate::requests::leader_queries::LeaderQueries;
use crate::requests::pending::Pending;
use crate::requests::read_queue::ReadQueue;
use crate::schema::Progress;
use crate::schema::history_id::HistoryId;
use crate::storage::{SnapshotMetadata, StateRead};
use crate::time::{Time, Wake};
use crate::upkeep::announce::Announcer;
use crate::upkeep::autocompact::AutoCompactor;
use crate::upkeep::compare::DigestHistory;
use crate::watch::{self, HistorySlices, Hub};

/// A read that waits in the read queue.
#[derive(Debug)]
pub(crate) enum Reader {
    /// A client's read.
    Client(Token),
    /// A client's lease query, received by this member.
    Local(Token, Question),
    /// A lease query that another member forwarded.
    Remote(MemberId, u64, Question),
    /// A client's request to change the cluster's version.
    Downgrade(Token, downgrade::DowngradeCommand),
}

/// A batch on its way to the store.
#[derive(Debug)]
struct BatchInFlight {
    number: u64,
    revision: Revision,
    /// The position to report once the batch is durable.
    sync: Option<SnapshotMetadata>,
    /// The compaction that is finished once this batch is durable, if a client waits for that.
    finished: Option<Revision>,
}

/// The size of the store's files, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct DbSize {
    allocated: u64,
    in_use: u64,
}

/// The key-value state machine.
#[derive(Debug)]
pub struct State {
    config: Config,
    now: Time,
    role: Role,
    /// The last entry of the log, while there is no leader.
    log_end: Option<LogPosition>,
    committed: LogIndex,
    replicated: ReplicatedState,
    hub: Hub,
    /// Whether auth was on, and its revision, when watch permissions were last checked.
    checked_rights: (bool, u64),
    pending: Pending,
    membership_changes: ChangeQueue,
    transfers: Transfers,
    followers: Followers,
    read_queue: ReadQueue<Reader>,
    /// As leader: the latest instant at which a quorum has confirmed that it led.
    leadership_confirmed_at: Option<Time>,
    single_member: SingleMember,
    leader_queries: LeaderQueries,
    /// Users who wait for the keys of a lease.
    lease_query_users: BTreeMap<Token, AuthInfo>,
    /// Lease renewals that wait for an entry to be applied, each until its deadline.
    parked_renewals: Vec<(Time, Reader)>,
    announcer: Announcer,
    /// Whether this member must repeat its limits, because another member has other ones.
    must_repeat_limits: bool,
    reports: MemberReports,
    integrity: Integrity,
    compactor: AutoCompactor,
    /// The store's content as of the newest stored batch.
    snapshot: Arc<dyn StateRead>,
    /// The newest view's facts. The view itself is not kept: without readers, the key index changes
    /// in place instead of being copied.
    published_facts: Arc<Facts>,
    /// The published members that the replica knows of.
    published_members: Vec<MemberId>,
    /// The rarely changing facts, which views share.
    facts: Facts,
    counters: Counters,
    /// Rows and position that leave with the next drain.
    applied_batch: AppliedBatch,
    /// Number of batches sent.
    batches: u64,
    batches_in_flight: VecDeque<BatchInFlight>,
    /// The newest revision in the snapshot.
    stored_revision: Revision,
    /// The number of snapshots that have replaced the store in this run.
    epoch: u64,
    db_size: DbSize,
    disks: LowDisks,
    outdated: OutdatedMembers,
    ambiguous_roles: AmbiguousRoles,
    pub(crate) backup_feed: Option<BackupFeed>,
    memory: Memory,
    /// Clients that wait until a compaction's removals are durable.
    physical_compactions: Vec<(Revision, Token)>,
    compact_at: Option<Time>,
    is_halted: bool,
    outputs: VecDeque<StateOutput>,
}

fn new_hub(config: &Config, revision: Revision) -> Hub {
    let mut hub = Hub::new(watch::HubConfig {
        cluster: config.cluster,
        member: config.member,
        seed: config.seed,
        progress_interval: config.watch_progress_interval,
        revision,
        tight_limits: config.tight_limits,
    });
    if config.reads_history_apart {
        hub.leave_reads_to_shell();
    }
    hub
}

impl State {
    /// Rebuilds the state from the store.
    pub fn open(
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self, StorageFault> {
        config.check()?;
        let replicated = ReplicatedState::open(config, Arc::clone(&snapshot))?;
        let Progress { metadata, digest } = &replicated.progress;
        let integrity =
            Integrity::load(snapshot.as_ref(), DigestHistory::from((metadata.index, *digest)))?;
        let auth_store = &replicated.auth.auth_store;
        let mut this = Self {
            checked_rights: (auth_store.is_enabled(), auth_store.revision()),
            config: config.clone(),
            now,
            role: Role::default(),
            log_end: None,
            committed: replicated.progress.metadata.index,
            published_facts: Arc::default(),
            published_members: Vec::new(),
            facts: Facts::default(),
            counters: Counters::default(),
            hub: new_hub(config, replicated.kv.revision()),
            pending: Pending::new(config),
            membership_changes: ChangeQueue::default(),
            transfers: Transfers::new(),
            followers: Followers::default(),
            read_queue: ReadQueue::new(config.request_timeout()),
            leadership_confirmed_at: None,
            single_member: SingleMember::default(),
            lease_query_users: BTreeMap::new(),
            leader_queries: LeaderQueries::new(config),
            parked_renewals: Vec::new(),
            announcer: Announcer::new(),
            must_repeat_limits: false,
            reports: MemberReports::default(),
            integrity,
            compactor: AutoCompactor::new(config, replicated.kv.revision(), now),
            snapshot,
            applied_batch: AppliedBatch::of_opened_store(&replicated, config),
            batches: 0,
            batches_in_flight: VecDeque::new(),
            stored_revision: replicated.kv.revision(),
            epoch: 0,
            db_size: DbSize::default(),
            disks: LowDisks::default(),
            outdated: OutdatedMembers::new(),
            ambiguous_roles: AmbiguousRoles::default(),
            backup_feed: config.has_backup.then(BackupFeed::default),
            memory: Memory::default(),
            physical_compactions: Vec::new(),
            compact_at: None,
            is_halted: false,
            outputs: VecDeque::new(),
            replicated,
        };
        this.compact_at = this.replicated.kv.is_compacting().then_some(now);
        if this.integrity.is_fenced() {
            this.begin_repair("it was, when this member stopped".into());
        }
        Ok(this)
    }

    /// Position of the last applied entry: after opening, the point a replica starts from.
    pub fn snapshot_metadata(&self) -> SnapshotMetadata {
        self.replicated.progress.metadata.clone()
    }

    /// Digest of everything applied so far.
    pub fn digest(&self) -> u64 {
        self.replicated.progress.digest
    }

    /// How the cluster began, as far as the applied entries say.
    pub fn history(&self) -> HistoryId {
        self.replicated.history
    }

    /// Gives proposals the ids after `last`, as in a run that is replayed from its middle.
    pub fn continue_after(&mut self, last: RequestId) {
        self.pending.continue_after(last);
    }

    fn respond(&mut self, token: Token, result: Result<Response, Refusal>) {
        let asker = self.lease_query_users.remove(&token);
        let result = match (asker, result) {
            (Some(who), Ok(response)) => self.check_lease_answer(&who, response),
            (_, result) => result,
        };
        self.outputs.push_back(StateOutput::Respond { token, result });
    }

    fn tell_replica(&mut self, message: ToReplica) {
        self.outputs.push_back(StateOutput::ToReplica(message));
    }

    fn note(&mut self, note: Note) {
        self.outputs.push_back(StateOutput::Note(note));
    }

    /// Reports the fault and stops for good, because nothing can be trusted any more.
    fn halt(&mut self, fault: StorageFault) {
        if !self.is_halted {
            self.is_halted = true;
            self.outputs.push_back(StateOutput::Halt(fault));
        }
    }

    /// Runs `work`; if it cannot read the store, fences this member until it is repaired.
    fn run_or_fence(&mut self, work: impl FnOnce(&mut Self) -> Result<(), StorageFault>) {
        if let Err(fault) = work(self) {
            self.fence(CorruptionReason::Damaged(fault));
        }
    }

    fn handle_replica(&mut self, message: ToState) {
        match message {
            ToState::Committed { entries } => self.handle_committed(entries),
            ToState::CommitIndex { index } => self.committed = self.committed.max(index),
            ToState::BarrierReached { context, index } => self.handle_reached(context, index),
            ToState::BarrierLost { .. } => {}
            ToState::ProposalDropped { id, in_term } => self.handle_dropped(id, in_term),
            ToState::ProposalReturned { id, in_term } => self.handle_returned(id, in_term),
            ToState::Role(role) => self.handle_role(role),
            ToState::Election { is_under_way } => {
                self.facts.is_electing = is_under_way;
                self.applied_batch.has_new_view = true;
            }
            ToState::LogEnd { term, index } => {
                self.log_end = Some(LogPosition::new(term, index));
                self.applied_batch.has_new_view = true;
            }
            ToState::Followers(followers) => {
                self.followers = followers;
                self.announcer.on_facts();
            }
            ToState::TakeSnapshot => {
                self.integrity.owes_snapshot = true;
                self.run_or_fence(Self::take_snapshot);
            }
        }
    }

    fn handle_role(&mut self, role: Role) {
        let before = core::mem::replace(&mut self.role, role);
        self.applied_batch.has_new_view = true;
        self.hub.set_term(role.term);
        if role.leader.is_some() {
            self.log_end = None;
        }
        if !role.is_leader || role.term != before.term {
            // Also if this member leads again: another leader may have renewed leases or changed
            // the members between the two terms.
            self.replicated.leases.demote();
            self.leadership_confirmed_at = None;
            self.membership_changes.clear();
            for (_, reader) in core::mem::take(&mut self.parked_renewals) {
                self.forward_to_leader(reader);
            }
        }
        if role != before && role.leader.is_some() {
            self.replicated.leases.note_new_leader(self.now);
        }
        if role != before {
            self.require_new_barrier();
        }
        if role.leader != before.leader {
            if before.leader.is_some() {
                self.on_barriers_lost();
            }
            self.announcer.on_leader();
            self.leader_queries.ask_again();
        } else if role.term != before.term {
            // A leader that is elected again has forgotten what it was asked.
            self.read_queue.ask_again();
            self.leader_queries.ask_again();
        }
        if role != before {
            let timeout = role.is_leader.then_some(self.config.election_timeout);
            self.reports.on_leader(self.now, timeout);
            self.disks.on_leader(self.now);
            self.outdated.clear();
            self.integrity.on_leader();
        }
        self.settle_transfers();
        self.send_unsent();
        if role.is_leader {
            self.take_over_forwarded_queries();
        }
    }

    fn handle_installed(&mut self, snapshot: Arc<dyn StateRead>) -> Result<(), StorageFault> {
        self.replicated = ReplicatedState::open(&self.config, Arc::clone(&snapshot))?;
        self.epoch += 1;
        self.require_new_barrier();
        self.batches_in_flight.clear();
        self.stored_revision = self.replicated.kv.revision();
        self.snapshot = snapshot;
        self.applied_batch = AppliedBatch::of_opened_store(&self.replicated, &self.config);
        self.compact_at = self.replicated.kv.is_compacting().then_some(self.now);
        if self.compact_at.is_none() {
            self.answer_physical_compactions(self.replicated.kv.compacted());
        }
        self.hub.on_installed(self.replicated.kv.now());
        self.check_watches();
        self.announcer.on_facts();
        let SnapshotMetadata { index, term, .. } = self.replicated.progress.metadata;
        self.pending.on_terms_skipped(term);
        self.on_repaired();
        self.committed = self.committed.max(index);
        self.note(Note::SnapshotApplied { index });
        let digest = self.replicated.progress.digest;
        self.tell_replica(ToReplica::Applied { index, digest });
        self.take_snapshot()
    }

    fn handle_stored(&mut self, number: u64, snapshot: Arc<dyn StateRead>) {
        let covered = self.batches_in_flight.iter().take_while(|batch| batch.number <= number);
        let revision = covered.last().map(|batch| batch.revision);
        self.batches_in_flight.retain(|batch| batch.number > number || batch.sync.is_some());
        if let Some(revision) = revision {
            // Not the current revision: the records of later batches are not in this snapshot, and
            // must stay in memory.
            self.stored_revision = self.stored_revision.max(revision);
            self.switch_snapshot(snapshot);
        }
    }

    /// Reads from this snapshot from now on, and releases the previous one.
    fn switch_snapshot(&mut self, snapshot: Arc<dyn StateRead>) {
        self.snapshot = Arc::clone(&snapshot);
        self.replicated.kv.on_stored(self.stored_revision, snapshot);
        if self.compact_at.is_none() && self.replicated.kv.is_compacting() {
            self.compact_at = Some(self.now);
        }
        self.applied_batch.has_new_view = true;
    }

    fn handle_history_read(&mut self, slices: HistorySlices) {
        if self.integrity.is_fenced() {
            self.hub.outdate_history_read();
        }
        self.hub.handle_history_read(slices);
    }

    fn handle_synced(&mut self, number: u64) {
        while let Some(batch) = self.batches_in_flight.pop_front_if(|it| it.number <= number) {
            if let Some(metadata) = batch.sync {
                self.tell_replica(ToReplica::Synced { metadata });
            }
            if let Some(finished) = batch.finished {
                self.answer_physical_compactions(finished);
            }
        }
    }

    /// Gives the replica the snapshot that it has asked for. The replica does not ask again, so a
    /// member that cannot read its store owes that snapshot until its repair.
    fn take_snapshot(&mut self) -> Result<(), StorageFault> {
        if self.integrity.is_fenced() || !self.integrity.owes_snapshot {
            return Ok(());
        }
        // The store may lag behind the applied index. With that index, the receiver would skip
        // entries whose rows it has not got.
        let metadata = Progress::load(self.snapshot.as_ref())?.metadata;
        self.integrity.owes_snapshot = false;
        let snapshot = Arc::clone(&self.snapshot).into();
        self.tell_replica(ToReplica::SnapshotTaken { metadata, snapshot });
        Ok(())
    }
}

impl Machine for State {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        if self.is_halted {
            return;
        }
        self.advance_clock(now);
        if input.is_service() {
            self.hub.note_served(self.now);
        }
        match input {
            StateInput::FromReplica(message) => self.handle_replica(message),
            StateInput::Request { token, who, request } => {
                self.handle_request(token, who, request);
            }
            StateInput::Deadline { token, at } => self.pending.next_deadline = Some((token, at)),
            StateInput::CallEnded { token } => self.handle_call_ended(token),
            StateInput::Read { token } => self.enter_read_queue(Reader::Client(token)),
            StateInput::StreamOpened { stream, frame_bytes_max } => {
                self.hub.open(stream, frame_bytes_max);
            }
            StateInput::StreamMessage { stream, who, message } => {
                self.handle_watch(stream, who, message);
            }
            StateInput::TokenUsed { token } => self.handle_token_used(&token),
            StateInput::StreamReady { stream, frames } => {
                self.hub.handle_ready(self.now, stream, frames);
            }
            StateInput::StreamSentAway { stream } => self.hub.send_away(stream),
            StateInput::HistoryRead(slices) => self.handle_history_read(slices),
            StateInput::StreamClosed { stream } => self.hub.close(stream),
            StateInput::EtcdMembers { members } => self.handle_etcd_members(members),
            StateInput::Stored { number, snapshot } => self.handle_stored(number, snapshot),
            StateInput::FilesRewritten { snapshot } => self.switch_snapshot(snapshot),
            StateInput::Synced { number } => self.handle_synced(number),
            StateInput::Installed { snapshot } => {
                if let Err(fault) = self.handle_installed(snapshot) {
                    self.halt(fault);
                }
            }
            StateInput::Damaged { fault } => self.fence(CorruptionReason::Damaged(fault)),
            StateInput::Correction { from, correction } => {
                self.handle_correction(from, &correction);
            }
            StateInput::Ask { from, ask } => self.handle_ask(from, ask),
            StateInput::Answer { answer, .. } => self.handle_answer(answer),
            StateInput::ChangeRequest { from, change_request } => {
                self.handle_change_request(from, change_request)
            }
            StateInput::ChangeRefusal { refusal, .. } => self.handle_refusal(refusal),
            StateInput::Report { from, report } => self.handle_report(from, &report),
            StateInput::DbSize { allocated, in_use, is_disk_low } => {
                self.db_size = DbSize { allocated, in_use };
                self.applied_batch.has_new_view = true;
                self.handle_disk(is_disk_low);
            }
            StateInput::Autopilot(step) => self.handle_step(&step),
            StateInput::Limits(limits) => self.handle_limits(*limits),
            StateInput::Memory(memory) => {
                self.memory = memory;
                self.applied_batch.has_new_view = true;
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        if self.is_halted {
            return;
        }
        self.advance_clock(now);
        self.on_late_requests();
        self.settle_transfers();
        self.on_late_reads();
        self.on_late_reports();
        self.on_upkeep();
        if self.compact_at.is_some_and(|at| at <= self.now) {
            self.run_or_fence(Self::on_compaction);
        }
        self.hub.handle_timeout(self.now);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        if self.outputs.is_empty() && !self.is_halted {
            self.collect_outputs();
            self.feed_backup();
        }
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        if self.is_halted {
            return None;
        }
        // A timer for work that a fenced member leaves undone would stay due.
        let is_sound = !self.integrity.is_fenced();
        let catch_up = self.hub.catch_up_due().filter(|_| is_sound);
        let catch_up = catch_up.map(|at| Wake { at: at.max(self.now), timer: "watch catch-up" });
        let compact = self.compact_at.map(|at| Wake { at, timer: "compaction" });
        let is_leader = self.role.is_leader;
        let may_ask = self.role.leader.is_some() && !is_leader;
        let wakes = [
            catch_up,
            compact,
            self.pending.poll_timeout(),
            self.transfer_timeout(),
            self.read_queue.poll_timeout(),
            self.leader_queries.poll_timeout(may_ask),
            self.parked_renewals.first().map(|(at, _)| Wake { at: *at, timer: "renewal" }),
            self.pause_detection_timer(),
            self.integrity.poll_timeout().filter(|_| self.role.leader.is_some()),
            self.announcer.poll_timeout().filter(|_| is_sound && self.role.leader.is_some()),
            self.reports.poll_timeout(is_leader).filter(|_| self.role.leader.is_some()),
            self.disks
                .poll_timeout(self.has_disk_alarm() || !self.outdated.is_empty())
                .filter(|_| self.replicated.leases.is_primary()),
            self.compactor.poll_timeout(),
            self.replicated.leases.poll_timeout().filter(|_| is_sound && is_leader),
            self.hub.poll_timeout(),
        ];
        wakes.into_iter().fold(None, Wake::earlier)
    }
}
