//! The state machine for consensus: routes inputs to the modules of [`raft`](crate::raft).
//!
//! Raft's own state is only looked at when outputs are drained, so all proposals fed between two
//! drains leave as one append and one [`Persist`].
//!
//! The "shell" is the code that does a member's I/O, in the server or in the simulator. It "drains"
//! the replica by polling outputs until there are none. `State` is the member's other state
//! machine, which applies entries and serves clients.
//!
//! A shell must guarantee:
//! - Batches are written in order. `Persisted` may skip numbers: it covers all before it. It may
//!   come late or in bursts; if it never comes, only this member's votes, acknowledgements and
//!   applying stop.
//! - A received snapshot is complete before its message (`MsgSnap`) is handed in as `Peer`. It is
//!   installed when a [`Persist`] names its metadata, and dropped if none does. `Installed` goes to
//!   `State` before entries committed later; it may overtake those committed earlier.
//! - Every `SendSnapshot` is answered by `SnapshotSent`.
//! - The inputs from `State` keep their order, and no input overtakes `EtcdMembers`.
//! - `handle_timeout` is called when the named instant has come, even if inputs are waiting.
//!
//! See etcd v3.7.1 `server/etcdserver/raft.go`

mod announcements;
mod divergence;
mod expiry;
mod failover;
mod fitness;
mod from_state;
mod hints;
mod incoming;
mod invariants;
mod leadership;
mod lost_data;
mod outgoing;
mod proposals;
mod required_entry;
mod returns;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;

use quorate_proto::raftpb::{self, MessageType};

use self::leadership::Leadership;
use self::lost_data::WaitForData;
use self::proposals::{ForwardedProposals, Proposal};
use self::required_entry::RequiredEntry;
use crate::error::StorageFault;
use crate::evidence::LogPosition;
use crate::ids::{LogIndex, MemberId, RequestId};
use crate::input::{Followers, Role};
use crate::machine::Machine;
use crate::member::{Config, Pinned, ReplicaInput, ReplicaOutput, ToState};
use crate::output::Persist;
use crate::raft::append_batches::AppendBatches;
use crate::raft::barrier::Barriers;
use crate::raft::divergence::DivergenceCheck;
use crate::raft::expiry::LeaderClock;
use crate::raft::failover::Failover;
use crate::raft::fitness::Fitness;
use crate::raft::full_disks::PausedFollowers;
use crate::raft::node::{CutRule, Node, ReadyWork};
use crate::raft::own_disk_lag::OwnDiskLag;
use crate::raft::pointers::Pointers;
use crate::raft::priorities::Priorities;
use crate::raft::read_quorum::ReadQuorum;
use crate::raft::silences::Heard;
use crate::raft::unapplied::ApplyBacklog;
use crate::raft::unsynced::{UnsyncedBatch, UnsyncedBatches};
use crate::schema::origin::Origin;
use crate::storage::{LogContents, SnapshotMetadata};
use crate::time::{Duration, Time, Wake};

/// Election timeouts for which a member keeps running after it was told of its removal.
const REMOVAL_GRACE_ELECTIONS: u32 = 5;

/// One member's Raft state machine: elections, replication and read barriers.
#[derive(Debug)]
pub struct Replica {
    now: Time,
    next_tick: Time,
    tick: Duration,
    cut_rule: CutRule,
    node: Node,
    unsynced: UnsyncedBatches,
    lag: OwnDiskLag,
    barriers: Barriers,
    read_quorum: ReadQuorum,
    paused: PausedFollowers,
    divergence: DivergenceCheck,
    /// Each of these five exists if the configuration asks for it.
    failover: Option<Failover>,
    priorities: Option<Priorities>,
    batches: Option<AppendBatches>,
    fitness: Option<Fitness>,
    leader_clock: Option<LeaderClock>,
    has_watchers: bool,
    proposals: Vec<Proposal>,
    /// After a pause of this member, its own proposals wait until then.
    proposes_from: Time,
    /// The deadline of the proposal that comes next.
    next_deadline: Option<(RequestId, Time)>,
    /// How many proposals leaders can return. A peer that returned more would fill the queue to
    /// `State`.
    returnable: usize,
    /// When the log last finished a sync.
    synced_at: Time,
    forwarded: ForwardedProposals,
    heard: BTreeMap<MemberId, Heard>,
    election_timeout: Duration,
    followers: Followers,
    backlog: ApplyBacklog,
    /// The entry after which the log on disk begins.
    snapshot: LogIndex,
    /// The last entry that the store has durably.
    stored: LogIndex,
    /// The role as `State` was last told. Raft's own may be newer until the next drain.
    role: Role,
    announced_commit: LogIndex,
    leadership: Leadership,
    /// Whether `State` was asked for a snapshot to send to followers, and has not answered.
    awaits_snapshot: bool,
    pinned: Pinned,
    /// Whether `State` waits for a snapshot to replace it.
    wants_snapshot: bool,
    waiting: WaitForData,
    required: RequiredEntry,
    /// The end of the log as `State` knows it, while there is no leader.
    announced_end: Option<LogPosition>,
    /// See [`Config::stands_first`]; it ends with the first election.
    pub(crate) stands_first: bool,
    /// The members that run etcd.
    etcd_members: Vec<MemberId>,
    /// End of the removal grace period. `is_removed` is set once `Removed` was emitted.
    removal_grace: Option<Time>,
    is_removed: bool,
    is_halted: bool,
    outputs: VecDeque<ReplicaOutput>,
}

fn open_node(
    config: &Config,
    stored: &SnapshotMetadata,
    log: LogContents,
) -> Result<Node, StorageFault> {
    let is_from_etcd = config.log_is_from_etcd || !config.etcd_members.is_empty();
    // etcd and earlier releases would apply such an entry without effect.
    let raises_revision = log.entries.iter().any(Origin::raises_revision);
    let mut node = Node::open(config, stored, log)?;
    if config.newcomers_need_snapshot || is_from_etcd || raises_revision {
        node.withhold_first_entry();
    }
    Ok(node)
}

impl Replica {
    /// Resumes from the log and the store; `stored` is what the store durably holds. If both are
    /// empty, `config.bootstrap` starts a new cluster; without it, the member waits to be added to
    /// one.
    pub fn open(
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self, StorageFault> {
        config.check()?;
        let node = open_node(config, &stored, log)?;
        let snapshot = node.purged();
        let Config { heartbeat_interval: tick, election_timeout, append_delay, .. } = *config;
        let replica = Self {
            now,
            next_tick: now + tick,
            tick,
            cut_rule: CutRule {
                entries_kept: config.snapshot_catchup_entries,
                bytes_max: config.log_bytes_max,
                shared_bytes_max: config.shared_log_bytes_max,
                shared: 0,
            },
            node,
            unsynced: UnsyncedBatches::new(config.election_timeout / 2),
            lag: OwnDiskLag::new(config.election_timeout),
            barriers: Barriers::new(config.member, config.boot),
            read_quorum: ReadQuorum::default(),
            paused: PausedFollowers::default(),
            divergence: DivergenceCheck::new(config),
            failover: config.has_fast_failover.then(|| Failover::new(tick, election_timeout)),
            priorities: config
                .leader_priority
                .map(|own| Priorities::new(own, tick, election_timeout)),
            batches: (!append_delay.is_zero()).then(|| AppendBatches::new(append_delay)),
            fitness: config.sends_clients_away.then(|| Fitness::new(config, now)),
            leader_clock: config.expires_proposals.then(LeaderClock::default),
            has_watchers: false,
            proposals: Vec::new(),
            proposes_from: Time::ZERO,
            next_deadline: None,
            returnable: 0,
            synced_at: Time::ZERO,
            forwarded: ForwardedProposals::default(),
            heard: BTreeMap::new(),
            election_timeout,
            followers: Followers::default(),
            backlog: ApplyBacklog::new(config),
            snapshot,
            stored: stored.index,
            role: Role::default(),
            announced_commit: LogIndex(0),
            leadership: Leadership::new(config),
            awaits_snapshot: false,
            pinned: Pinned::default(),
            wants_snapshot: false,
            waiting: WaitForData::new(config),
            required: RequiredEntry::default(),
            announced_end: None,
            stands_first: config.stands_first,
            etcd_members: config.etcd_members.clone(),
            removal_grace: None,
            is_removed: false,
            is_halted: false,
            outputs: VecDeque::new(),
        };
        replica.pointers().check_order()?;
        Ok(replica)
    }

    /// Returns raft's current membership.
    pub fn conf_state(&self) -> raftpb::ConfState {
        self.node.conf_state()
    }

    fn route(&mut self, input: ReplicaInput) -> Result<(), StorageFault> {
        match input {
            ReplicaInput::FromState(message) => self.handle_state(message)?,
            ReplicaInput::Peer { from, message } => {
                let timestamp = expiry::timestamp_in(&message);
                self.handle_peer(from, *message);
                self.note_timestamp(from, timestamp);
            }
            ReplicaInput::Persisted { number } => self.handle_persisted(number)?,
            ReplicaInput::SnapshotSent { to, delivered } => {
                self.node.handle_snapshot_sent(to, delivered);
            }
            ReplicaInput::Unreachable { to } => {
                self.node.handle_unreachable(to);
                if self.read_quorum.handle_unreachable(to) {
                    self.node.ping();
                }
                if let Some(priorities) = &mut self.priorities
                    && self.node.is_voter(to)
                {
                    priorities.unreached.insert(to);
                }
            }
            ReplicaInput::ConnectionRefused { by } => {
                self.failover.iter_mut().for_each(|failover| failover.handle_refused(by));
                self.priorities.iter_mut().for_each(|priorities| priorities.forget(by));
            }
            ReplicaInput::Removed => self.begin_removal_grace(),
            ReplicaInput::NeverServed => self.node.note_never_served(),
            ReplicaInput::DirectoryReplaced => self.node.note_directory_replaced(),
            ReplicaInput::HoldCampaign { is_held } => self.waiting.is_held = is_held,
            ReplicaInput::RequireEntry { holder, term, index } => {
                self.required = RequiredEntry { holder, position: LogPosition::new(term, index) };
            }
            ReplicaInput::EtcdMembers { members } => {
                if !members.is_empty() {
                    self.node.withhold_first_entry();
                }
                self.stop_watching_etcd_leader();
                self.etcd_members = members;
            }
            ReplicaInput::TransferLeader { to, why } => {
                self.hand_over(to, why);
            }
        }
        self.pointers().check_order()
    }

    /// Starts the removal grace period, once another member says that this one was removed. Its own
    /// log is not enough: the remaining members may not know that the change is committed, and need
    /// its vote to find out, however long they are cut off. A member that reports the removal has
    /// that commit on its disk.
    fn begin_removal_grace(&mut self) {
        self.removal_grace
            .get_or_insert(self.now + REMOVAL_GRACE_ELECTIONS * self.election_timeout);
    }

    fn end_removal_grace(&mut self) {
        if !self.is_removed && self.removal_grace.is_some_and(|until| until <= self.now) {
            self.is_removed = true;
            self.outputs.push_back(ReplicaOutput::Removed);
        }
    }

    fn handle_persisted(&mut self, number: u64) -> Result<(), StorageFault> {
        if number > self.unsynced.emitted() {
            return Err(StorageFault::new(format!("batch {number} was never emitted")));
        }
        self.synced_at = self.now;
        let (batches, messages) = self.unsynced.handle_persisted(number);
        if batches.len() > 1 {
            crate::probe!("several batches written at once");
        }
        if let Some(last) = batches.last() {
            self.node.handle_persisted(last.ready);
        }
        for metadata in batches.into_iter().filter_map(|batch| batch.snapshot) {
            crate::probe!("snapshot installed");
            self.node.handle_applied(metadata.index);
            self.backlog.store(metadata.index);
            self.stored = metadata.index;
            self.snapshot = metadata.index;
            self.pinned.handle_cut(metadata.index);
        }
        self.run_stall_watch();
        messages.into_iter().for_each(|message| self.send(message));
        while let Some(entries) = self.unsynced.take_released_entries() {
            self.tell_state(ToState::Committed { entries });
        }
        Ok(())
    }

    /// Whether this member may stand for election. A stalled disk could not persist its vote; a
    /// half-installed snapshot leaves no log to compare; a sole voter becomes leader at once, so
    /// everything it has must be durable first.
    fn may_campaign(&self) -> bool {
        let is_written = || self.unsynced.is_clear() && !self.node.has_unwritten();
        !self.unsynced.is_stalled()
            && !self.unsynced.is_installing()
            && !self.wants_snapshot
            && !self.waits_for_data()
            && self.may_be_elected(self.node.log_end())
            && (!self.node.is_sole_voter() || is_written())
    }

    fn on_tick(&mut self) {
        self.next_tick += self.tick;
        self.expire_proposals();
        self.waiting.on_tick(self.tick);
        if self.stands_first {
            self.node.forget_campaign();
        }
        if self.node.role().is_leader || self.may_campaign() {
            self.node.tick();
            self.read_quorum.note_tick();
        } else {
            self.node.tick_without_campaign();
        }
        self.check_handover();
        self.follow_priorities();
        self.failover.iter_mut().for_each(|failover| failover.on_tick(self.now));
        self.announce_election_end();
        // This needs a leader, so it comes before `watch_leader`. There, a learner forgets a leader
        // that its outdated list of members lacks.
        self.ask_snapshot();
        self.watch_leader();
        self.watch_fitness();
        self.query_diverged_leader();
        self.note_data_lost();
        self.announce_followers();
        if cfg!(debug_assertions) {
            self.check_tick();
        }
    }

    fn runs_etcd(&self, member: MemberId) -> bool {
        self.etcd_members.contains(&member)
    }

    /// Refills the empty output queue.
    fn refill_outputs(&mut self) -> Result<(), StorageFault> {
        // Announce the role first: it must be known before a proposal is reported as dropped.
        self.announce_role("");
        self.flush_proposals();
        if self.role.term.get() > 1 {
            self.stands_first = false;
        }
        let needs_no_timeout = self.stands_first || self.node.is_sole_voter();
        if !self.role.is_leader && needs_no_timeout && self.may_campaign() {
            self.node.campaign_now();
        }
        self.run_failover();
        self.watch_lag();
        let room = self.backlog.room(self.node.applied(), self.node.emitted());
        let work = self.node.take_work(room)?;
        self.announce_role("");
        if let Some(work) = work {
            self.emit(work);
        }
        self.announce_commit();
        if self.node.take_snapshot_request() && !self.awaits_snapshot {
            self.awaits_snapshot = true;
            self.tell_state(ToState::TakeSnapshot);
        }
        self.pointers().check_order()
    }

    fn emit(&mut self, mut work: ReadyWork) {
        if work.snapshot.is_some() {
            self.heard.retain(|member, _| self.node.has_member(*member));
        }
        let persist = self.batch(&mut work);
        let is_served = !work.reads.is_empty()
            || work.messages.iter().any(|m| m.r#type() == MessageType::MsgReadIndexResp);
        if self.role.is_leader {
            self.read_quorum.choose(self.now, &mut work.messages);
            work.messages = self.batch_appends(work.messages);
        }
        self.read_quorum.note_waiting(self.now, self.node.reads_waiting(), is_served);
        // The batch is recorded by now, so messages that depend on it are held. The others leave
        // before it: a leader's followers then write while it writes itself.
        self.send_when_durable(work.messages);
        self.outputs.extend(persist.map(ReplicaOutput::Persist));
        for (context, index) in work.reads {
            for context in self.barriers.take_reached(&context) {
                self.tell_state(ToState::BarrierReached { context, index });
            }
        }
        if !work.committed.is_empty() {
            self.backlog.push(&work.committed);
            if let Some(entries) = self.unsynced.hold_committed(work.committed) {
                self.tell_state(ToState::Committed { entries });
            }
        }
    }

    /// Builds the batch for the disk and records it as outstanding.
    fn batch(&mut self, work: &mut ReadyWork) -> Option<Persist> {
        if !work.has_batch() {
            if let Some(ready) = self.unsynced.note_empty(work.ready) {
                self.node.handle_persisted(ready);
            }
            return None;
        }
        if work.snapshot.is_some() {
            self.wants_snapshot = false;
        }
        let number = self.unsynced.next_number();
        self.unsynced.note_emitted(UnsyncedBatch {
            number,
            ready: work.ready,
            delays_messages: work.delays_messages,
            snapshot: work.snapshot.clone(),
            emitted_at: self.now,
        });
        Some(Persist {
            number,
            hard_state: work.hard_state,
            entries: core::mem::take(&mut work.entries),
            snapshot: work.snapshot.take(),
        })
    }

    fn pointers(&self) -> Pointers {
        // Until a snapshot is installed, the store and the log on disk are unchanged.
        let purged = if self.unsynced.is_installing() { self.snapshot } else { self.node.purged() };
        Pointers {
            purged,
            snapshot: self.snapshot,
            stored: self.stored,
            applied: self.node.applied(),
            committed: self.node.committed(),
            persisted: self.node.persisted(),
            accepted: self.node.accepted(),
        }
    }

    /// Stops for good. The outputs of the faulty step reach neither the disk nor a peer.
    fn halt(&mut self, fault: StorageFault) {
        self.is_halted = true;
        self.outputs.clear();
        self.outputs.push_back(ReplicaOutput::Halt(fault));
    }
}

impl Machine for Replica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, now: Time, input: ReplicaInput) {
        self.advance(now);
        if self.is_halted {
            return;
        }
        if let Err(fault) = self.route(input) {
            self.halt(fault);
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.advance(now);
        if self.is_halted {
            return;
        }
        let late = self.now.since(self.next_tick);
        self.failover.iter_mut().for_each(|failover| failover.handle_timeout(self.now, late));
        if late >= self.tick {
            // After a pause, run one tick only: the inbox may hold the messages that the missed
            // ticks would have waited for.
            self.next_tick = self.now;
            self.unsynced.note_pause(late);
        }
        self.run_stall_watch();
        self.end_removal_grace();
        if self.read_quorum.handle_timeout(self.now) {
            self.node.ping();
        }
        if self.next_tick <= self.now {
            self.on_tick();
        }
        self.run_failover();
        let due = self.batches.as_mut().map(|batches| batches.take_due(self.now));
        self.send_when_durable(due.unwrap_or_default());
        if cfg!(debug_assertions) {
            self.check_timeout();
        }
    }

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        if self.outputs.is_empty()
            && !self.is_halted
            && let Err(fault) = self.refill_outputs()
        {
            self.halt(fault);
        }
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        if self.is_halted {
            return None;
        }
        let wakes = [
            Some(Wake { at: self.next_tick, timer: "tick" }),
            self.unsynced.poll_timeout(),
            self.read_quorum.poll_timeout(),
            self.failover.as_ref().and_then(Failover::poll_timeout),
            self.batches.as_ref().and_then(AppendBatches::poll_timeout),
        ];
        wakes.into_iter().fold(None, Wake::earlier)
    }
}
