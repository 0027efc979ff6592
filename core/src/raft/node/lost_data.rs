//! Members that lost their data: this one, and those that ask this leader for a snapshot.
//!
//! The rules and the reasons for them are in [`lost_data`](crate::raft::lost_data). A member "has
//! served" if it has been a working part of its cluster, so that an empty log means a loss. Each
//! member "publishes" its name and client URLs in an entry when it starts, which proves that.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ::raft::eraftpb;
use ::raft::{ProgressState, StateRole};
use bytes::Bytes;
use prost::Message as _;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::raftpb::{self, MessageType as Kind};

use super::Node;
use crate::error::Misbehaviour;
use crate::ids::MemberId;
use crate::member::Config;
use crate::raft::confchange::parse_change;
use crate::raft::lost_data::{Handling, LostData};
use crate::raft::message::{export_entry, snapshot_index};

/// Requests that are ignored after a snapshot was sent: they left before it arrived.
const LATE_REQUESTS_MAX: u32 = 10;

/// Longest entry that can publish a member's name and URLs.
const PUBLISHED_BYTES_MAX: usize = 64 << 10;

/// Members that have lost their data, as far as this one knows.
#[derive(Debug)]
pub(super) struct DataLossTracker {
    /// Whether this member may have served before this start.
    has_served: bool,
    /// Whether an entry or a peer's record proves that it has served.
    is_proven: bool,
    /// Whether a peer has recorded an earlier directory, which may have voted before any had data.
    is_replacement: bool,
    /// Identifies this start; never 0.
    boot: u64,
    /// Whether this member has met one with data since it started.
    has_met_data: bool,
    /// The term of the last leader whose heartbeat committed entries that this log lacks.
    old_copy_found_in: Option<u64>,
    /// Members that have served, by what is applied here.
    published: Vec<MemberId>,
    /// Requests for a snapshot from this leader; at most one for each member.
    requests: BTreeMap<MemberId, SnapshotRequest>,
}

/// A request of a member that lost its data.
#[derive(Debug)]
struct SnapshotRequest {
    /// Identifies the start of that member in which it asked.
    boot: u64,
    /// The term in which it asked.
    term: u64,
    /// The entry that must be committed before a snapshot is sent.
    confirmed_by: u64,
    /// Requests still to be ignored, because they may have crossed the snapshot.
    late_requests: u32,
}

/// The result of a request for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotRequestResult {
    /// That member's loss was not known here.
    New,
    /// The loss was known, or the request was ignored. There is nothing to report.
    Known,
    /// This leader stepped down: there is no quorum without the member that asked.
    SteppedDown,
}

impl DataLossTracker {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            has_served: config.has_served,
            is_proven: false,
            is_replacement: false,
            boot: config.boot.max(1),
            has_met_data: false,
            old_copy_found_in: None,
            published: Vec::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(super) fn check_invariants(&self, term: u64) {
        let is_possible =
            |it: &SnapshotRequest| it.term <= term && it.late_requests <= LATE_REQUESTS_MAX;
        assert!(
            (self.has_served || !self.is_proven)
                && (self.has_met_data || self.old_copy_found_in.is_none())
                && self.boot != 0
                && self.requests.values().all(is_possible),
            "the knowledge of lost data contradicts itself in term {term}: {self:?}"
        );
    }
}

impl Node {
    /// The state of this member while it lacks data that it had; `None` if it lacks nothing.
    pub(crate) fn lost_data(&self) -> Option<LostData> {
        let raft = &self.node.raft;
        let last_term = raft.raft_log.last_term();
        // An old copy is complete again once it has an entry of a later leader.
        let old_copy_found_in = self.data_loss.old_copy_found_in.filter(|term| last_term <= *term);
        // The entries a cluster begins with are the only ones of term 1.
        let is_emptied = self.data_loss.has_served && last_term <= 1;
        let has_lost_data = is_emptied || old_copy_found_in.is_some();
        has_lost_data.then(|| LostData {
            boot: self.data_loss.boot,
            term: raft.term,
            vote: raft.vote,
            last_index: raft.raft_log.last_index(),
            has_met_data: self.data_loss.has_met_data || self.data_loss.is_replacement,
            old_copy_found_in,
        })
    }

    /// Whether this member has lost its data for certain, and waits for a snapshot.
    pub(crate) fn awaits_data(&self) -> bool {
        self.data_loss.has_met_data && self.lost_data().is_some()
    }

    /// Whether a leader that it has elected still fills its log. The first entries may be of a
    /// time in which this member was the only voter.
    pub(crate) fn is_being_refilled(&self) -> bool {
        self.data_loss.has_met_data && self.lags_behind_its_vote()
    }

    /// Whether its log may end before that of its lost directory, also after a restart.
    fn may_be_half_filled(&self) -> bool {
        let has_lost_data = self.data_loss.has_met_data || self.data_loss.is_replacement;
        has_lost_data && self.lags_behind_its_vote()
    }

    /// Whether it has voted for another member, and has no entry of that term yet.
    fn lags_behind_its_vote(&self) -> bool {
        let raft = &self.node.raft;
        let has_voted_for_other = raft.vote != 0 && raft.vote != raft.id;
        has_voted_for_other && raft.raft_log.last_term() < raft.term
    }

    /// Notes that peers say this member has never served, so that it has nothing to have lost. They
    /// may be behind, so a proof of the contrary stands.
    pub(crate) fn note_never_served(&mut self) {
        self.data_loss.has_served = self.data_loss.is_proven;
    }

    /// Notes that a peer has recorded an earlier directory of this member.
    pub(crate) fn note_directory_replaced(&mut self) {
        self.data_loss.has_served = true;
        self.data_loss.is_proven = true;
        self.data_loss.is_replacement = true;
    }

    /// Notes the members that have served, according to the applied state.
    pub(crate) fn note_published(&mut self, members: Vec<MemberId>) {
        self.data_loss.published = members;
    }

    /// Notes if a candidate's log says that this member has served, whatever others say. The
    /// message may be for another member, whose address this one has now.
    pub(crate) fn note_served(&mut self, from: MemberId, message: &raftpb::Message) {
        if message.receiver_has_served
            && self.validation_context(from, false).check_envelope(from, message).is_ok()
        {
            self.data_loss.has_served = true;
            self.data_loss.is_proven = true;
        }
    }

    /// Notes if a leader's heartbeat shows that this member's log is an old copy. Returns whether
    /// that is news.
    pub(crate) fn note_old_copy(&mut self, from: MemberId, message: &raftpb::Message) -> bool {
        let raft = &self.node.raft;
        let is_shown = message.r#type() == Kind::MsgHeartbeat
            && self.lacks_committed_entry(message)
            && message.term >= raft.term
            && raft.state != StateRole::Leader
            && self.lost_data().is_none_or(|lost_data| lost_data.old_copy_found_in.is_some())
            && self.validation_context(from, false).check_envelope(from, message).is_ok();
        if !is_shown || self.data_loss.old_copy_found_in >= Some(message.term) {
            return false;
        }
        self.data_loss.old_copy_found_in = Some(message.term);
        self.data_loss.has_met_data = true;
        true
    }

    /// Whether this log lacks the entry that a heartbeat commits. An old copy may be too short, or
    /// have another entry at that index, which a leader has replaced since.
    fn lacks_committed_entry(&self, heartbeat: &raftpb::Message) -> bool {
        let log = &self.node.raft.raft_log;
        if heartbeat.commit > log.last_index() {
            return true;
        }
        let is_comparable = heartbeat.commit > log.committed && heartbeat.commit_term != 0;
        is_comparable && self.term_at(heartbeat.commit) != Some(heartbeat.commit_term)
    }

    /// Keeps a heartbeat from committing an entry that may not be the leader's.
    ///
    /// A heartbeat does not name the term of the committed entry if its leader runs etcd, or has
    /// cut that entry from its log. If this log is an old copy, it may have another entry there,
    /// unless that has the leader's term.
    pub(crate) fn drop_unproven_commit(&self, message: &mut raftpb::Message) {
        if message.r#type() != Kind::MsgHeartbeat || message.commit_term != 0 {
            return;
        }
        if self.term_at(message.commit).is_some_and(|term| term != message.term) {
            message.commit = message.commit.min(self.committed().get());
        }
    }

    /// Decides how to handle a message to this member while it lacks its data.
    pub(crate) fn check_while_data_is_lost(
        &mut self,
        lost_data: &LostData,
        from: MemberId,
        message: &raftpb::Message,
    ) -> Result<Handling, Misbehaviour> {
        self.validation_context(from, false).check_envelope(from, message)?;
        let check = lost_data.check(message);
        self.data_loss.has_met_data |= check.shows_data;
        Ok(check.handling)
    }

    /// Settles the vote after a member without data has stepped a snapshot. If raft took it,
    /// this member may have voted in its term before the loss. So it keeps a vote it knows of, or
    /// else counts as having voted for the sender, and votes for no other.
    pub(crate) fn note_snapshot_after_loss(&mut self, from: MemberId) {
        let raft = &mut self.node.raft;
        if raft.raft_log.unstable_snapshot().is_none() {
            return;
        }
        if raft.vote == 0 {
            raft.vote = from.get();
        }
        // The leader that found the old copy can complete it only by a confirmed snapshot, because
        // this member takes no other from it.
        if self.data_loss.old_copy_found_in == Some(raft.term) {
            self.data_loss.old_copy_found_in = None;
        }
    }

    /// Whether this member's request for a snapshot, if it has one, is older than that term.
    pub(crate) const fn has_asked_before(&self, term: u64) -> bool {
        self.asked_snapshot_in < term
    }

    /// Returns an acknowledgement of the entries that the requested snapshot must have, in answer
    /// to a heartbeat. The raft crate acknowledges nothing while it asks for a snapshot, but the
    /// leader may need this member to commit those entries before it can take one.
    pub(crate) fn acknowledge_requested(
        &self,
        from: MemberId,
        message: &raftpb::Message,
    ) -> Option<raftpb::Message> {
        let raft = &self.node.raft;
        let index = raft.pending_request_snapshot;
        let is_due = message.r#type() == Kind::MsgHeartbeat
            && message.commit < index
            && index <= raft.raft_log.persisted
            && (from.get(), message.term) == (raft.leader_id, raft.term)
            && self.term_at(index) == Some(raft.term)
            && self.lost_data().is_none();
        is_due.then(|| raftpb::Message {
            r#type: Kind::MsgAppResp as i32,
            to: raft.leader_id,
            from: raft.id,
            term: raft.term,
            index,
            ..raftpb::Message::default()
        })
    }

    /// Handles the request for a snapshot of a member that lost its data.
    pub(crate) fn handle_snapshot_request(
        &mut self,
        from: MemberId,
        message: &raftpb::Message,
    ) -> Result<SnapshotRequestResult, Misbehaviour> {
        self.validation_context(from, false).check_envelope(from, message)?;
        let raft = &self.node.raft;
        let boot = message.blank_boot;
        let term = raft.term;
        let is_leader = raft.state == StateRole::Leader && message.term == term;
        if !is_leader || raft.lead_transferee.is_some() || !self.has_member(from) {
            return Ok(SnapshotRequestResult::Known);
        }
        if !self.has_quorum_without(from) {
            // With two voters, no confirming entry could be committed. A new election helps: that
            // member may vote for this one, which then forgets its earlier acknowledgements.
            self.step_down();
            return Ok(SnapshotRequestResult::SteppedDown);
        }
        // A confirmation holds only for one boot, because the member may have lost its data again
        // since. It holds only for one term, because a later leader may have replaced its entry.
        let known = self.data_loss.requests.get(&from);
        if let Some(known) = known.filter(|known| (known.boot, known.term) == (boot, term)) {
            if known.confirmed_by <= self.committed().get() {
                self.send_confirmed(from);
            }
            return Ok(SnapshotRequestResult::Known);
        }
        let is_new = known.is_none_or(|known| known.boot != boot);
        if let Some(confirmed_by) = self.append_confirmation() {
            let request = SnapshotRequest { boot, term, confirmed_by, late_requests: 0 };
            self.data_loss.requests.insert(from, request);
        }
        Ok(if is_new { SnapshotRequestResult::New } else { SnapshotRequestResult::Known })
    }

    /// Whether `member` asked for a snapshot and does not have it yet: what it acknowledged before
    /// says nothing about what it has.
    pub(super) fn lacks_data(&self, member: u64, matched: u64) -> bool {
        let request = self.data_loss.requests.get(&MemberId(member));
        request.is_some_and(|it| it.term == self.node.raft.term && matched < it.confirmed_by)
    }

    /// Appends an entry that nobody can have acknowledged yet. Once it is committed, a quorum is
    /// known to follow this leader now, and the member that asked is not in it.
    fn append_confirmation(&mut self) -> Option<u64> {
        let is_taken = self.call(|node| {
            let is_taken = node.raft.append_entry(&mut [eraftpb::Entry::default()]);
            node.raft.bcast_append();
            is_taken
        });
        is_taken.then(|| self.accepted().get())
    }

    /// Sends a snapshot that has the confirming entry, unless one is under way.
    fn send_confirmed(&mut self, to: MemberId) {
        let Some(request) = self.data_loss.requests.get_mut(&to) else { return };
        let index = request.confirmed_by.max(1);
        let Some(progress) = self.node.raft.prs().get(to.get()) else { return };
        if progress.state == ProgressState::Snapshot {
            request.late_requests = LATE_REQUESTS_MAX;
            return;
        }
        if request.late_requests > 0 {
            request.late_requests -= 1;
            return;
        }
        self.call(|node| {
            if let Some(progress) = node.raft.mut_prs().get_mut(to.get()) {
                progress.become_probe();
                progress.recent_active = true;
                progress.pending_request_snapshot = index;
            }
            node.raft.send_append(to.get());
        });
    }

    /// Adds to outgoing messages what a member without data needs to know: the boot for which a
    /// snapshot is confirmed, and whether it may grant a vote.
    pub(super) fn annotate(&self, messages: &mut [raftpb::Message]) {
        let is_campaign = messages.iter().any(asks_vote);
        // A member that is in every quorum has every committed entry, unless it lost them itself.
        let is_needed = is_campaign && self.is_in_every_quorum() && !self.may_be_half_filled();
        let published = if is_campaign { self.published() } else { Vec::new() };
        for message in messages {
            if asks_vote(message) {
                message.in_every_quorum = is_needed;
                message.receiver_has_served = published.contains(&MemberId(message.to));
            } else if message.r#type() == Kind::MsgSnap {
                message.blank_boot = self.confirmed_boot(message);
            }
        }
    }

    /// Returns the boot of its receiver for which a snapshot is confirmed; 0 if there is none.
    fn confirmed_boot(&self, snapshot: &raftpb::Message) -> u64 {
        let index = snapshot_index(snapshot);
        let request = self.data_loss.requests.get(&MemberId(snapshot.to));
        let is_confirmed =
            |it: &&SnapshotRequest| it.term == snapshot.term && it.confirmed_by <= index;
        request.filter(is_confirmed).map_or(0, |request| request.boot)
    }

    /// Whether no quorum exists without this member, now and after every change in its log.
    fn is_in_every_quorum(&self) -> bool {
        let applied = self.applied().get();
        let own = self.node.raft.id;
        self.lost_data().is_none()
            && !self.has_quorum_without(MemberId(own))
            && !self.node.store().after(applied).any(|entry| may_make_dispensable(entry, own))
    }

    /// Members that published where clients reach them, also by entries that are not applied here
    /// yet. A member that lost its data may have asked others, which knew less.
    fn published(&self) -> Vec<MemberId> {
        let entries = self.node.store().after(self.applied().get());
        let recent = entries.filter_map(|entry| published_member(&entry.data)).map(MemberId);
        self.data_loss.published.iter().copied().chain(recent).collect()
    }

    fn has_quorum_without(&self, member: MemberId) -> bool {
        let progress = self.node.raft.prs();
        let others = progress.iter().map(|(&id, _)| id).filter(|&id| id != member.get());
        progress.has_quorum(&others.collect())
    }
}

/// Whether a quorum may do without that member after this entry, although none could before.
fn may_make_dispensable(entry: &eraftpb::Entry, member: u64) -> bool {
    if entry.get_entry_type() == eraftpb::EntryType::EntryNormal {
        return false;
    }
    let Some(change) = parse_change(&export_entry(entry)) else { return false };
    let [single] = change.get_changes() else { return true };
    single.node_id == member || single.get_change_type() == eraftpb::ConfChangeType::AddNode
}

/// The member whose attributes an entry publishes.
fn published_member(data: &Bytes) -> Option<u64> {
    if data.len() > PUBLISHED_BYTES_MAX {
        return None;
    }
    let request = InternalRaftRequest::decode(data.clone()).ok()?;
    request.cluster_member_attr_set.map(|set| set.member_id)
}

fn asks_vote(message: &raftpb::Message) -> bool {
    matches!(message.r#type(), Kind::MsgVote | Kind::MsgPreVote)
}
