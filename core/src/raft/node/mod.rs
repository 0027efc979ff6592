//! The only module that touches the `raft` crate's node.
//!
//! Every call into the crate goes through [`Node::call`], which replaces the crate's random
//! numbers. The crate draws election timeouts from the operating system; here they are a function
//! of seed, member, term, campaign and *boot*, a number that differs for each start of the process.
//!
//! The crate's own batching of appends stays off: it merges new entries into an earlier, empty
//! append without comparing their indexes, which goes wrong when several steps are taken between
//! two readies, as they are here. Proposals are stepped in one message, and `order_messages` merges
//! appends, with that comparison.

mod divergence;
mod invariants;
mod lost_data;
mod membership;
mod snapshots;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use ::raft::eraftpb::{self, MessageType};
use ::raft::{RawNode, Ready, StateRole};
use bytes::Bytes;
use quorate_proto::raftpb;

use self::lost_data::DataLossTracker;
pub(crate) use self::lost_data::SnapshotRequestResult;
use self::membership::has_change;
pub(crate) use self::snapshots::CutRule;
use super::confchange::{self, ConfHistory};
use super::election_timeout::ElectionTimeouts;
use super::invariants::WrittenLog;
use super::log::{EntryId, Log};
use super::message::{
    ValidationContext, encode_message, export_entry, export_hard_state, export_snapshot,
    import_entry, order_messages, skip_committed,
};
use super::opening::{crate_config, load_log};
use super::raw_node::Raw;
use crate::error::{Misbehaviour, StorageFault};
use crate::ids::{LogIndex, MemberId, Term};
use crate::input::Role;
use crate::limits;
use crate::member::Config;
use crate::storage::{Entry, EntryKind, HardState, LogContents, SnapshotMetadata};

/// Read barriers a leader keeps for followers and itself.
const READS_MAX: usize = limits::PENDING_READS_MAX;

/// One deterministic Raft member.
#[derive(Debug)]
pub(crate) struct Node {
    node: Raw,
    election_timeouts: ElectionTimeouts,
    history: ConfHistory,
    /// Barriers that wait for the leader's first commit in its term.
    early_reads: Vec<eraftpb::Message>,
    /// The newest term in which this member has sent vote requests.
    asked_votes_in: u64,
    /// The term in which this member last asked for a snapshot.
    asked_snapshot_in: u64,
    /// Term, vote and commit as they were last handed out to be persisted.
    written: HardState,
    /// Last entry handed out as committed.
    emitted: LogIndex,
    /// Membership changes among those, not yet decided by `State`.
    handed_out: BTreeMap<LogIndex, Entry>,
    /// Term and applied index of the last campaign without a timeout.
    campaigned_at: Option<(u64, u64)>,
    /// The leader that this member last forgot.
    forgotten_leader: Option<MemberId>,
    data_loss: DataLossTracker,
    /// Followers that got a snapshot and have not caught up yet, and the last entry that each has.
    receivers: BTreeMap<u64, u64>,
    /// Term and index of this member's last acknowledgement of an append.
    acknowledged: (u64, u64),
}

/// Everything a member must do now, from one `Ready` of the crate.
#[derive(Default)]
pub(crate) struct ReadyWork {
    /// The crate's number for it, to be reported once it is persisted.
    pub(crate) ready: u64,
    pub(crate) hard_state: Option<HardState>,
    /// Whether later messages must wait for it: a new vote, or the commit of a membership change.
    pub(crate) delays_messages: bool,
    pub(crate) entries: Vec<Entry>,
    pub(crate) snapshot: Option<SnapshotMetadata>,
    pub(crate) messages: Vec<raftpb::Message>,
    pub(crate) committed: Vec<Entry>,
    pub(crate) reads: Vec<(Vec<u8>, LogIndex)>,
}

impl ReadyWork {
    /// Whether there is anything to persist.
    pub(crate) fn has_batch(&self) -> bool {
        self.hard_state.is_some() || !self.entries.is_empty() || self.snapshot.is_some()
    }
}

impl Node {
    /// Resumes from `stored` and `log`; starts a new cluster if both are empty and `config` names
    /// its members.
    pub(crate) fn open(
        config: &Config,
        stored: &SnapshotMetadata,
        log: LogContents,
    ) -> Result<Self, StorageFault> {
        if config.member.get() == 0 || config.heartbeat_interval.is_zero() {
            return Err(StorageFault::new("a member needs an id and a heartbeat interval"));
        }
        let is_fresh = stored.index.get() == 0 && log == LogContents::default();
        // `load_log` may raise the commit index; only this one is on disk.
        let commit_written = log.hard_state.commit;
        let start = load_log(stored, log, config.member)?;
        let history = ConfHistory::open(&start.metadata, stored, &start.entries);
        let entries = start.entries.iter().map(import_entry).collect();
        let point = EntryId { index: start.metadata.index.get(), term: start.metadata.term.get() };
        let conf = if stored.index.get() == 0 {
            eraftpb::ConfState::default()
        } else {
            confchange::parse_conf_state(&stored.conf_state)
                .ok_or_else(|| StorageFault::new("the stored raft configuration is invalid"))?
        };
        let hard = eraftpb::HardState {
            term: start.hard_state.term.get(),
            vote: start.hard_state.vote,
            commit: start.hard_state.commit.get(),
            ..eraftpb::HardState::default()
        };
        let log = Log::open(point, entries, hard, conf);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&crate_config(config, stored.index), log, &logger)
            .map_err(|error| StorageFault::new(format!("raft does not open: {error}")))?;
        let mut this = Self {
            node: Raw(node),
            election_timeouts: ElectionTimeouts::new(config),
            history,
            early_reads: Vec::new(),
            asked_votes_in: 0,
            asked_snapshot_in: 0,
            written: HardState { commit: commit_written, ..start.hard_state },
            emitted: stored.index,
            handed_out: BTreeMap::new(),
            campaigned_at: None,
            forgotten_leader: None,
            data_loss: DataLossTracker::new(config),
            receivers: BTreeMap::new(),
            acknowledged: (0, 0),
        };
        // The crate has drawn a random election timeout, which this replaces.
        this.call(|_| ());
        this.node.mut_store().note_applied(stored.index.get());
        if is_fresh && !config.bootstrap.is_empty() {
            this.bootstrap(confchange::encode_bootstrap(&config.bootstrap)?);
        }
        Ok(this)
    }

    /// Begins the log as if a leader of term 1 had added every member and all had agreed.
    fn bootstrap(&mut self, entries: Vec<Entry>) {
        let entries: Vec<_> = entries.iter().map(import_entry).collect();
        self.call(|node| {
            node.raft.become_follower(1, 0);
            node.raft.raft_log.append(&entries);
            node.raft.raft_log.committed = entries.len() as u64;
        });
    }

    /// Calls the crate, and replaces the election timeout that it may have drawn.
    fn call<R>(&mut self, step: impl FnOnce(&mut RawNode<Log>) -> R) -> R {
        let result = step(&mut self.node);
        let timeout = self.election_timeouts.timeout(self.node.raft.term);
        self.node.raft.set_randomized_election_timeout(timeout);
        result
    }

    /// Returns the term and its leader, as far as this member knows.
    pub(crate) fn role(&self) -> Role {
        let raft = &self.node.raft;
        Role {
            term: Term(raft.term),
            leader: (raft.leader_id != 0).then_some(MemberId(raft.leader_id)),
            is_leader: raft.state == StateRole::Leader,
        }
    }

    /// Last entry known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.committed)
    }

    /// Last entry durable here.
    pub(crate) fn persisted(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.persisted)
    }

    /// Last entry applied.
    pub(crate) fn applied(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.applied)
    }

    /// Last entry in the log.
    pub(crate) fn accepted(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.last_index())
    }

    /// Term and index of the last entry in the log.
    pub(crate) fn log_end(&self) -> (u64, u64) {
        let log = &self.node.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Last entry handed out as committed.
    pub(crate) fn emitted(&self) -> LogIndex {
        self.emitted
    }

    /// Last entry removed from memory.
    pub(crate) fn purged(&self) -> LogIndex {
        LogIndex(self.node.store().start().index)
    }

    /// Whether this member is the only voter.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let raft = &self.node.raft;
        let voters = raft.prs().conf().voters().ids();
        raft.promotable() && voters.len() == 1
    }

    /// Whether entries still have to be handed out for the disk.
    pub(crate) fn has_unwritten(&self) -> bool {
        let log = &self.node.raft.raft_log;
        !log.unstable_entries().is_empty() || log.unstable_snapshot().is_some()
    }

    /// Appends or forwards proposals, all or none. Each has its [expiry](super::expiry), or 0.
    pub(crate) fn propose(&mut self, proposals: impl Iterator<Item = (Bytes, u64)>) -> bool {
        if self.node.raft.leader_id == 0 || self.is_full() {
            return false;
        }
        let entry = |(data, index)| eraftpb::Entry { data, index, ..eraftpb::Entry::default() };
        let mut message = self.own_message(MessageType::MsgPropose);
        message.set_entries(proposals.map(entry).collect::<Vec<_>>().into());
        self.call(|node| node.raft.step(message)).is_ok()
    }

    /// Asks for a read index; the answer comes with `context`.
    pub(crate) fn ask_read(&mut self, context: Bytes) {
        let mut message = self.own_message(MessageType::MsgReadIndex);
        let entry = eraftpb::Entry { data: context, ..eraftpb::Entry::default() };
        message.set_entries(Vec::from([entry]).into());
        self.step_read(message);
    }

    /// Returns the number of barriers that wait for a quorum.
    pub(crate) fn reads_waiting(&self) -> usize {
        self.node.raft.pending_read_count()
    }

    /// Sends all followers a heartbeat, which asks them again to confirm the waiting barriers.
    pub(crate) fn ping(&mut self) {
        self.call(RawNode::ping);
    }

    /// Whether too many bytes wait to be applied.
    fn is_full(&self) -> bool {
        self.node.store().unapplied_bytes() >= limits::UNCOMMITTED_BYTES_MAX
    }

    fn own_message(&self, kind: MessageType) -> eraftpb::Message {
        let mut message = eraftpb::Message::default();
        message.set_msg_type(kind);
        message.from = self.node.raft.id;
        message
    }

    /// Steps a read barrier; keeps it until the leader's first commit, as the crate would drop it.
    fn step_read(&mut self, message: eraftpb::Message) {
        let raft = &self.node.raft;
        let is_leader = raft.state == StateRole::Leader;
        if is_leader && raft.pending_read_count() + self.early_reads.len() >= READS_MAX {
            return;
        }
        // Before its first commit, a leader's commit index may be below its predecessor's.
        if is_leader && !raft.commit_to_current_term() {
            self.early_reads.push(message);
            return;
        }
        // A refused read gets no answer, and its sender asks again.
        let _ = self.call(|node| node.raft.step(message));
    }

    fn step_early_reads(&mut self) {
        if self.early_reads.is_empty() {
            return;
        }
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            self.early_reads.clear();
        } else if raft.commit_to_current_term() {
            for message in core::mem::take(&mut self.early_reads) {
                self.step_read(message);
            }
        }
    }

    /// Checks and steps a peer's message.
    pub(crate) fn handle_message(
        &mut self,
        from: MemberId,
        message: raftpb::Message,
        may_campaign: bool,
    ) -> Result<(), Misbehaviour> {
        let context = self.validation_context(from, may_campaign);
        let Some(mut message) = context.parse(from, message)? else { return Ok(()) };
        if message.get_msg_type() == MessageType::MsgReadIndex {
            self.step_read(message);
            return Ok(());
        }
        if has_change(&message) {
            self.propose_changes(message);
            return Ok(());
        }
        skip_committed(&mut message, self.committed());
        if self.commits_early_membership(&message) {
            message.commit = 0;
        }
        let replaces_lost_data =
            message.get_msg_type() == MessageType::MsgSnapshot && self.lost_data().is_some();
        let is_empty =
            message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        let committed = self.committed();
        let queued = self.node.raft.msgs.len();
        let stepped = self.call(|node| node.step(message));
        self.drop_repeated_acknowledgement(queued, is_empty && self.committed() > committed);
        if replaces_lost_data {
            self.note_snapshot_after_loss(from);
        }
        match stepped {
            Err(::raft::Error::StepPeerNotFound) => Err(Misbehaviour::Stranger),
            // A forwarded proposal was refused; its sender times out.
            _ => Ok(()),
        }
    }

    /// Drops the answer to an append that only raised the commit index, if it repeats the previous
    /// answer. Under light load these are a quarter of all messages. If the previous answer was
    /// lost, the leader sends another append after its next heartbeat. That one brings no new
    /// commit index, so it is answered.
    fn drop_repeated_acknowledgement(&mut self, queued_before: usize, is_commit_only: bool) {
        let queue = &mut self.node.raft.msgs;
        if let [answer] = &queue[queued_before..]
            && answer.get_msg_type() == MessageType::MsgAppendResponse
            && !answer.reject
        {
            let this = (answer.term, answer.index);
            let is_repeated = self.acknowledged == this;
            self.acknowledged = this;
            if is_repeated && is_commit_only {
                queue.pop();
            }
        }
    }

    fn validation_context(&self, from: MemberId, may_campaign: bool) -> ValidationContext {
        let raft = &self.node.raft;
        ValidationContext {
            id: raft.id,
            term: raft.term,
            role: raft.state,
            leader: raft.leader_id,
            last_index: raft.raft_log.last_index(),
            committed: raft.raft_log.committed,
            committed_term: raft.raft_log.term(raft.raft_log.committed).unwrap_or(0),
            asked_votes_in: self.asked_votes_in,
            may_campaign,
            is_full: self.is_full(),
            matched: raft.prs().get(from.get()).map(|progress| progress.matched),
            asked_snapshot_at: raft.pending_request_snapshot,
        }
    }

    /// Notes that vote requests for `term` were sent.
    pub(crate) fn note_votes_asked(&mut self, term: u64) {
        self.asked_votes_in = self.asked_votes_in.max(term);
    }

    /// Advances the crate's clock by one tick.
    pub(crate) fn tick(&mut self) {
        let was_leader = self.node.raft.state == StateRole::Leader;
        self.call(|node| node.tick());
        let raft = &self.node.raft;
        let is_new_campaign = !was_leader && raft.promotable() && raft.election_elapsed == 0;
        if is_new_campaign {
            // A pre-vote does not raise the term. Without a new timeout for each campaign, two
            // members with equal timeouts would collide again and again.
            self.election_timeouts.note_campaign();
            self.call(|_| ());
        }
    }

    /// Like [`tick`](Self::tick) on a follower that may not stand for election. It, too, votes for
    /// others once its leader has been silent for an election timeout.
    pub(crate) fn tick_without_campaign(&mut self) {
        let raft = &mut self.node.raft;
        raft.election_elapsed = (raft.election_elapsed + 1).min(raft.election_timeout());
    }

    /// Makes a follower forget its leader, until it hears from one again.
    pub(crate) fn forget_leader(&mut self) {
        self.forgotten_leader = self.role().leader.or(self.forgotten_leader);
        self.node.raft.leader_id = 0;
    }

    /// Stands for election without waiting for a timeout, once for each term and applied index.
    pub(crate) fn campaign_now(&mut self) {
        let raft = &self.node.raft;
        let at = (raft.term, raft.raft_log.applied);
        if raft.state == StateRole::Leader || !raft.promotable() || self.campaigned_at == Some(at) {
            return;
        }
        self.campaigned_at = Some(at);
        // Refused until membership changes are applied, and tried again then.
        let _ = self.call(|node| node.campaign());
    }

    /// Lets [`campaign_now`](Self::campaign_now) try once more.
    pub(crate) fn forget_campaign(&mut self) {
        self.campaigned_at = None;
    }

    /// Reports to the crate that everything up to its `ready` is on disk.
    pub(crate) fn handle_persisted(&mut self, ready: u64) {
        self.call(|node| node.on_persist_ready(ready));
    }

    /// Reports to the crate that `State` has applied entries up to `index`.
    pub(crate) fn handle_applied(&mut self, index: LogIndex) {
        if index > self.applied() {
            self.call(|node| node.advance_apply_to(index.get()));
            self.node.mut_store().note_applied(index.get());
        }
    }

    /// Hands leadership to `to`. Returns whether it began.
    pub(crate) fn transfer_leader(&mut self, MemberId(to): MemberId) -> bool {
        let raft = &self.node.raft;
        let is_voter = raft.prs().conf().voters().contains(to);
        if raft.state != StateRole::Leader || !is_voter {
            return false;
        }
        self.call(|node| node.transfer_leader(to));
        true
    }

    /// Returns the most up-to-date active voter. The crate resets its record of who is active at
    /// the very tick at which a handover fails, so `has_answered` counts, too.
    pub(crate) fn successor(&self, has_answered: impl Fn(MemberId) -> bool) -> Option<MemberId> {
        let raft = &self.node.raft;
        let voters = raft.prs().conf().voters();
        let others = raft.prs().iter().filter(|&(&id, _)| id != raft.id && voters.contains(id));
        let rank = |&(&id, progress): &(&u64, &::raft::Progress)| {
            let activity = (progress.recent_active, has_answered(MemberId(id)));
            (activity, progress.matched, core::cmp::Reverse(id))
        };
        others.max_by_key(rank).map(|(&id, _)| MemberId(id))
    }

    /// Returns the member to which this leader is handing leadership.
    pub(crate) fn transferee(&self) -> Option<MemberId> {
        self.node.raft.lead_transferee.map(MemberId)
    }

    /// Whether a leadership transfer is under way.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.transferee().is_some()
    }

    /// Steps down by this member's own decision.
    pub(crate) fn step_down(&mut self) {
        self.call(|node| {
            let term = node.raft.term;
            node.raft.become_follower(term, 0);
        });
    }

    /// Asks the leader for a snapshot that covers this member's log. The crate repeats the
    /// request until the snapshot is here, but under a new leader it has to be started again.
    pub(crate) fn ask_snapshot(&mut self) {
        let term = self.node.raft.term;
        if self.asked_snapshot_in != term {
            self.asked_snapshot_in = term;
            self.node.raft.pending_request_snapshot = 0;
        }
        // Refused without a leader, and until its first entry is here: tried again at each tick.
        let _ = self.call(|node| node.request_snapshot());
    }

    /// Takes entries again, although the snapshot that this member asked for is not here.
    pub(crate) fn forget_snapshot_request(&mut self) {
        self.node.raft.pending_request_snapshot = 0;
    }

    /// Takes out the work to do, with at most `commits_max` committed entries.
    pub(crate) fn take_work(
        &mut self,
        commits_max: usize,
    ) -> Result<Option<ReadyWork>, StorageFault> {
        self.step_early_reads();
        if !self.node.has_ready() {
            return Ok(None);
        }
        let last = LogIndex(self.node.store().last_index());
        let before = WrittenLog { hard_state: self.written, last, emitted: self.emitted };
        self.node.mut_store().limit_commits(commits_max);
        let mut ready = self.call(|node| node.ready());
        self.node.mut_store().limit_commits(usize::MAX);
        let work = self.read_ready(&mut ready);
        before.check_batch(&work)?;
        self.node.advance_append_async(ready);
        self.note_changes(&work.committed);
        Ok(Some(work))
    }

    /// Converts a `Ready`, and adds its entries to the log, where the crate reads them.
    fn read_ready(&mut self, ready: &mut Ready) -> ReadyWork {
        let state = export_hard_state(&self.node.raft.hard_state());
        let before = self.written;
        let committed: Vec<Entry> =
            ready.take_committed_entries().iter().map(export_entry).collect();
        // The commit of a membership change is written at once. A removed member may stop for good
        // as soon as it hears of it. If the others forgot it, they would wait for its vote for
        // ever.
        let changes = committed.iter().filter(|entry| entry.kind != EntryKind::Normal);
        let last_change = changes.map(|entry| entry.index).next_back();
        let commits_change = last_change > Some(before.commit);
        // A new commit index alone is not worth a write: it goes with the next batch, and a member
        // that forgets it learns it again.
        if ready.must_sync() || commits_change {
            self.written = state;
        }
        let snapshot = (!ready.snapshot().is_empty()).then(|| export_snapshot(ready.snapshot()));
        let accepted = ready.take_entries();
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        let term = self.node.raft.term;
        let encode = |message| encode_message(message, term);
        let encoded = messages.into_iter().filter_map(encode).collect();
        let reads = ready.take_read_states().into_iter();
        let mut work = ReadyWork {
            ready: ready.number(),
            hard_state: (self.written != before).then_some(self.written),
            delays_messages: (state.term, state.vote) != (before.term, before.vote)
                || commits_change,
            entries: accepted.iter().map(export_entry).collect(),
            snapshot,
            messages: order_messages(encoded, limits::APPEND_BYTES_MAX as usize),
            committed,
            reads: reads.map(|read| (read.request_ctx, LogIndex(read.index))).collect(),
        };
        if let Some(metadata) = &work.snapshot {
            let point = EntryId { index: metadata.index.get(), term: metadata.term.get() };
            self.node.mut_store().restart(point);
            self.history.restart(metadata);
            self.handed_out.retain(|index, _| *index > metadata.index);
            self.emitted = metadata.index;
        }
        self.node.mut_store().append(accepted);
        self.annotate(&mut work.messages);
        if let Some(last) = work.committed.last() {
            self.emitted = last.index;
        }
        work
    }
}
