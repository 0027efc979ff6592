//! Converts messages between the wire and the `raft` crate, field by field.
//!
//! Incoming messages are checked first: the crate trusts its input, and panics on messages that no
//! correct peer sends. All of those are refused here.

use alloc::vec::Vec;

use ::raft::StateRole;
use ::raft::eraftpb::{self, MessageType as Inner};
use prost::Message as _;
use quorate_proto::raftpb::{self, MessageType as Wire};

use super::confchange::{encode_conf_state, parse_conf_state};
use crate::error::Misbehaviour;
use crate::ids::{LogIndex, MemberId, Term};
use crate::storage::{Entry, EntryKind, HardState, SnapshotMetadata};

/// Largest valid term or index: additions to smaller ones cannot overflow.
pub(super) const NUMBER_MAX: u64 = 1 << 62;
/// Longest context of a read barrier.
const CONTEXT_BYTES_MAX: usize = 64;

/// The state of this member that a message is checked against.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidationContext {
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) role: StateRole,
    pub(crate) leader: u64,
    pub(crate) last_index: u64,
    pub(crate) committed: u64,
    pub(crate) committed_term: u64,
    /// The newest term in which this member has sent vote requests.
    pub(crate) asked_votes_in: u64,
    /// Whether this member may stand for election now.
    pub(crate) may_campaign: bool,
    /// Whether no more entries are accepted for now.
    pub(crate) is_full: bool,
    /// Index up to which the sender's log is known to match, if it is a member.
    pub(crate) matched: Option<u64>,
    /// The end of the log when this member asked for a snapshot; 0 if it waits for none.
    pub(crate) asked_snapshot_at: u64,
}

impl ValidationContext {
    /// Checks and converts a message. `Ok(None)`: valid, but of no use now.
    pub(crate) fn parse(
        &self,
        from: MemberId,
        message: raftpb::Message,
    ) -> Result<Option<eraftpb::Message>, Misbehaviour> {
        let kind = parse_kind(message.r#type).ok_or(Misbehaviour::Malformed)?;
        self.check_envelope(from, &message)?;
        // The crate skips its check of the term for a message without one. Only a request for a
        // read index is sent that way.
        if (kind == Inner::MsgReadIndex) != (message.term == 0) {
            return Err(Misbehaviour::Malformed);
        }
        match kind {
            Inner::MsgAppend => check_append(&message)?,
            Inner::MsgAppendResponse => self.check_append_response(&message)?,
            Inner::MsgSnapshot => self.check_snapshot(&message)?,
            Inner::MsgHeartbeat => self.check_heartbeat(&message)?,
            Inner::MsgPropose => self.check_proposal(&message)?,
            Inner::MsgReadIndex => self.check_read(&message)?,
            Inner::MsgRequestVoteResponse => self.check_vote(&message)?,
            _ => {}
        }
        if self.ignores(kind, &message) {
            return Ok(None);
        }
        let is_answer = matches!(
            kind,
            Inner::MsgAppendResponse
                | Inner::MsgHeartbeatResponse
                | Inner::MsgRequestVoteResponse
                | Inner::MsgRequestPreVoteResponse
        );
        let is_forward = matches!(kind, Inner::MsgPropose | Inner::MsgReadIndex);
        if (is_answer || is_forward) && self.matched.is_none() {
            return Err(Misbehaviour::Stranger);
        }
        parse_message(kind, message).map(Some)
    }

    /// Checks what all messages have in common.
    pub(crate) fn check_envelope(
        &self,
        from: MemberId,
        message: &raftpb::Message,
    ) -> Result<(), Misbehaviour> {
        self.check_address(from, message)?;
        check_numbers(message)
    }

    fn check_address(&self, from: MemberId, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        if message.to != self.id {
            return Err(Misbehaviour::Misdelivered);
        }
        if message.from != from.get() || message.from == 0 || message.from == self.id {
            return Err(Misbehaviour::Inconsistent);
        }
        Ok(())
    }

    /// Refuses acknowledgements beyond this leader's log: the crate would count them.
    fn check_append_response(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        // A snapshot request is a rejection, and asks for nothing beyond the leader's log.
        if message.request_snapshot != 0 && !message.reject {
            return Err(Misbehaviour::Malformed);
        }
        if self.is_current_leader(message) && message.request_snapshot > self.last_index {
            return Err(Misbehaviour::Inconsistent);
        }
        if self.is_current_leader(message) && !message.reject && message.index > self.last_index {
            return Err(Misbehaviour::Inconsistent);
        }
        Ok(())
    }

    fn is_current_leader(&self, message: &raftpb::Message) -> bool {
        self.role == StateRole::Leader && message.term == self.term
    }

    /// Refuses a commit index beyond this log, at which the crate would panic.
    fn check_heartbeat(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        if message.term >= self.term && message.commit > self.last_index {
            return Err(Misbehaviour::MissingEntries);
        }
        Ok(())
    }

    fn check_snapshot(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        let metadata = message
            .snapshot
            .as_ref()
            .and_then(|snapshot| snapshot.metadata.as_ref())
            .ok_or(Misbehaviour::Malformed)?;
        if metadata.index == 0 || metadata.term == 0 || metadata.term > message.term {
            return Err(Misbehaviour::Inconsistent);
        }
        if metadata.index == self.committed && metadata.term != self.committed_term {
            return Err(Misbehaviour::Inconsistent);
        }
        Ok(())
    }

    fn check_proposal(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        if message.entries.is_empty() {
            return Err(Misbehaviour::Malformed);
        }
        let is_readable = |entry: &raftpb::Entry| match entry.r#type() {
            raftpb::EntryType::EntryNormal => true,
            raftpb::EntryType::EntryConfChange => {
                raftpb::ConfChange::decode(entry.data.clone()).is_ok()
            }
            raftpb::EntryType::EntryConfChangeV2 => {
                raftpb::ConfChangeV2::decode(entry.data.clone()).is_ok()
            }
        };
        if message.entries.iter().all(is_readable) {
            return Ok(());
        }
        Err(Misbehaviour::Malformed)
    }

    fn check_read(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        match message.entries.as_slice() {
            [one] if (1..=CONTEXT_BYTES_MAX).contains(&one.data.len()) => Ok(()),
            _ => Err(Misbehaviour::Malformed),
        }
    }

    /// Refuses a vote that this member has not asked for: if it counted, this member would lead
    /// before its own vote and log are on disk.
    fn check_vote(&self, message: &raftpb::Message) -> Result<(), Misbehaviour> {
        let is_counted = self.role == StateRole::Candidate && message.term == self.term;
        if is_counted && self.asked_votes_in != self.term {
            return Err(Misbehaviour::Inconsistent);
        }
        Ok(())
    }

    /// Whether a valid message is dropped without a report.
    fn ignores(&self, kind: Inner, message: &raftpb::Message) -> bool {
        match kind {
            // A follower does not forward these again, because they would carry the wrong sender. A
            // proposal is valid in one term only: its sender repeats it once that term is over.
            Inner::MsgPropose => self.role != StateRole::Leader || message.term != self.term,
            Inner::MsgReadIndex => self.role != StateRole::Leader,
            // Only the leader this member follows can answer its request.
            Inner::MsgReadIndexResp => message.term != self.term || message.from != self.leader,
            // Back-pressure: the leader sends the entries again. Those that replace the end of this
            // log are taken, because uncommitted entries would otherwise keep it full for ever.
            Inner::MsgAppend => {
                let extends = message.index >= self.last_index && !message.entries.is_empty();
                self.is_full && message.term >= self.term && extends
            }
            // After a late rejection, the crate would probe below the index that is known to match.
            // A snapshot request is not a rejection in this sense.
            Inner::MsgAppendResponse => {
                let is_known = self.matched.is_some_and(|matched| message.index <= matched);
                let is_late = message.reject && is_known && message.request_snapshot == 0;
                self.is_current_leader(message) && is_late
            }
            // The log starts over behind a requested snapshot. An answer to an earlier request
            // would remove entries that this member has acknowledged since.
            Inner::MsgSnapshot => snapshot_index(message) < self.asked_snapshot_at,
            Inner::MsgTimeoutNow | Inner::MsgRequestPreVoteResponse => !self.may_campaign,
            _ => false,
        }
    }
}

pub(super) fn snapshot_index(message: &raftpb::Message) -> u64 {
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    metadata.map_or(0, |metadata| metadata.index)
}

fn check_numbers(message: &raftpb::Message) -> Result<(), Misbehaviour> {
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    let numbers = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
        message.request_snapshot,
        metadata.map_or(0, |metadata| metadata.index),
        metadata.map_or(0, |metadata| metadata.term),
    ];
    if numbers.iter().any(|&number| number > NUMBER_MAX) {
        return Err(Misbehaviour::Inconsistent);
    }
    Ok(())
}

/// Checks that entries follow the previous one without gaps, in terms that never fall.
pub(super) fn check_append(message: &raftpb::Message) -> Result<(), Misbehaviour> {
    // The crate treats term 0 as "unknown", and lets it match beyond the log's end.
    let mut is_valid =
        (message.index == 0) == (message.log_term == 0) && message.log_term <= message.term;
    let mut index = message.index;
    let mut term = message.log_term.max(1);
    for entry in &message.entries {
        index += 1;
        is_valid &= entry.index == index && (term..=message.term).contains(&entry.term);
        term = entry.term;
    }
    if is_valid { Ok(()) } else { Err(Misbehaviour::Inconsistent) }
}

/// Lets an append with new entries begin after the committed ones. The crate would ignore all of
/// it, and the leader would send the new entries again only after its next heartbeat.
pub(super) fn skip_committed(append: &mut eraftpb::Message, committed: LogIndex) {
    if append.get_msg_type() != Inner::MsgAppend {
        return;
    }
    let count = append.entries.iter().take_while(|entry| entry.index <= committed.get()).count();
    if count == 0 || count == append.entries.len() {
        return;
    }
    let mut entries = append.take_entries().into_vec();
    append.index = entries[count - 1].index;
    append.log_term = entries[count - 1].term;
    append.set_entries(entries.split_off(count).into());
}

/// The message types that members exchange; both sides use the same numbers.
const KINDS: [(Wire, Inner); 13] = [
    (Wire::MsgProp, Inner::MsgPropose),
    (Wire::MsgApp, Inner::MsgAppend),
    (Wire::MsgAppResp, Inner::MsgAppendResponse),
    (Wire::MsgVote, Inner::MsgRequestVote),
    (Wire::MsgVoteResp, Inner::MsgRequestVoteResponse),
    (Wire::MsgSnap, Inner::MsgSnapshot),
    (Wire::MsgHeartbeat, Inner::MsgHeartbeat),
    (Wire::MsgHeartbeatResp, Inner::MsgHeartbeatResponse),
    (Wire::MsgTimeoutNow, Inner::MsgTimeoutNow),
    (Wire::MsgReadIndex, Inner::MsgReadIndex),
    (Wire::MsgReadIndexResp, Inner::MsgReadIndexResp),
    (Wire::MsgPreVote, Inner::MsgRequestPreVote),
    (Wire::MsgPreVoteResp, Inner::MsgRequestPreVoteResponse),
];

fn parse_kind(number: i32) -> Option<Inner> {
    KINDS.iter().find(|(wire, _)| *wire as i32 == number).map(|&(_, inner)| inner)
}

fn encode_kind(kind: Inner) -> Option<Wire> {
    KINDS.iter().find(|(_, inner)| *inner == kind).map(|&(wire, _)| wire)
}

/// Converts a message for the crate, without the sender's priority: the crate would refuse votes
/// because of it, and then panic in a member without a term.
fn parse_message(kind: Inner, message: raftpb::Message) -> Result<eraftpb::Message, Misbehaviour> {
    let mut parsed = eraftpb::Message::default();
    parsed.set_msg_type(kind);
    parsed.to = message.to;
    parsed.from = message.from;
    // The crate accepts proposals only without a term.
    parsed.term = if kind == Inner::MsgPropose { 0 } else { message.term };
    parsed.log_term = message.log_term;
    parsed.index = message.index;
    parsed.commit = message.commit;
    parsed.commit_term = message.commit_term;
    parsed.reject = message.reject;
    parsed.reject_hint = message.reject_hint;
    parsed.request_snapshot = message.request_snapshot;
    parsed.context = message.context;
    let entries: Option<Vec<_>> = message.entries.into_iter().map(parse_entry).collect();
    parsed.set_entries(entries.ok_or(Misbehaviour::Malformed)?.into());
    if kind == Inner::MsgSnapshot {
        let metadata = message.snapshot.and_then(|snapshot| snapshot.metadata);
        let snapshot = metadata.as_ref().and_then(parse_snapshot);
        parsed.set_snapshot(snapshot.ok_or(Misbehaviour::Malformed)?);
    }
    Ok(parsed)
}

fn parse_snapshot(metadata: &raftpb::SnapshotMetadata) -> Option<eraftpb::Snapshot> {
    let mut snapshot = eraftpb::Snapshot::default();
    let parsed = snapshot.mut_metadata();
    parsed.index = metadata.index;
    parsed.term = metadata.term;
    parsed.set_conf_state(parse_conf_state(metadata.conf_state.as_ref()?)?);
    Some(snapshot)
}

fn parse_entry(entry: raftpb::Entry) -> Option<eraftpb::Entry> {
    let mut parsed = eraftpb::Entry::default();
    parsed.set_entry_type(match raftpb::EntryType::try_from(entry.r#type).ok()? {
        raftpb::EntryType::EntryNormal => eraftpb::EntryType::EntryNormal,
        raftpb::EntryType::EntryConfChange => eraftpb::EntryType::EntryConfChange,
        raftpb::EntryType::EntryConfChangeV2 => eraftpb::EntryType::EntryConfChangeV2,
    });
    parsed.term = entry.term;
    parsed.index = entry.index;
    parsed.data = entry.data;
    Some(parsed)
}

/// Converts the crate's message for the wire; `None` for types that members do not exchange. A
/// proposal is bound to `term`, in which it is forwarded.
pub(crate) fn encode_message(mut message: eraftpb::Message, term: u64) -> Option<raftpb::Message> {
    let kind = encode_kind(message.get_msg_type())?;
    let snapshot = message.has_snapshot().then(|| {
        let metadata = message.get_snapshot().get_metadata();
        raftpb::Snapshot {
            metadata: Some(raftpb::SnapshotMetadata {
                conf_state: Some(encode_conf_state(metadata.get_conf_state())),
                index: metadata.index,
                term: metadata.term,
            }),
            ..raftpb::Snapshot::default()
        }
    });
    Some(raftpb::Message {
        r#type: kind as i32,
        to: message.to,
        from: message.from,
        term: if kind == Wire::MsgProp { term } else { message.term },
        log_term: message.log_term,
        index: message.index,
        entries: message.take_entries().into_iter().map(encode_entry).collect(),
        commit: message.commit,
        snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.take_context(),
        request_snapshot: message.request_snapshot,
        priority: message.priority,
        commit_term: message.commit_term,
        ..raftpb::Message::default()
    })
}

fn encode_entry(entry: eraftpb::Entry) -> raftpb::Entry {
    raftpb::Entry {
        r#type: entry.get_entry_type() as i32,
        term: entry.term,
        index: entry.index,
        data: entry.data,
    }
}

/// Converts an entry from the crate.
pub(crate) fn export_entry(entry: &eraftpb::Entry) -> Entry {
    Entry {
        term: Term(entry.term),
        index: LogIndex(entry.index),
        kind: match entry.get_entry_type() {
            eraftpb::EntryType::EntryNormal => EntryKind::Normal,
            eraftpb::EntryType::EntryConfChange => EntryKind::ConfChange,
            eraftpb::EntryType::EntryConfChangeV2 => EntryKind::ConfChangeV2,
        },
        data: entry.data.clone(),
    }
}

/// Converts an entry for the crate.
pub(crate) fn import_entry(entry: &Entry) -> eraftpb::Entry {
    let mut imported = eraftpb::Entry::default();
    imported.set_entry_type(match entry.kind {
        EntryKind::Normal => eraftpb::EntryType::EntryNormal,
        EntryKind::ConfChange => eraftpb::EntryType::EntryConfChange,
        EntryKind::ConfChangeV2 => eraftpb::EntryType::EntryConfChangeV2,
    });
    imported.term = entry.term.get();
    imported.index = entry.index.get();
    imported.data = entry.data.clone();
    imported
}

/// Converts term, vote and commit index from the crate.
pub(crate) fn export_hard_state(hard: &eraftpb::HardState) -> HardState {
    HardState { term: Term(hard.term), vote: hard.vote, commit: LogIndex(hard.commit) }
}

/// Converts a snapshot's metadata from the crate.
pub(crate) fn export_snapshot(snapshot: &eraftpb::Snapshot) -> SnapshotMetadata {
    let metadata = snapshot.get_metadata();
    SnapshotMetadata {
        index: LogIndex(metadata.index),
        term: Term(metadata.term),
        conf_state: encode_conf_state(metadata.get_conf_state()),
    }
}

/// Converts a snapshot's metadata for the crate; `None` if its membership is impossible.
pub(crate) fn import_snapshot(metadata: &SnapshotMetadata) -> Option<eraftpb::Snapshot> {
    parse_snapshot(&raftpb::SnapshotMetadata {
        conf_state: Some(metadata.conf_state.clone()),
        index: metadata.index.get(),
        term: metadata.term.get(),
    })
}

/// Sorts messages, so that their order is the same on every host, and merges consecutive
/// appends.
pub(crate) fn order_messages(
    mut messages: Vec<raftpb::Message>,
    bytes_max: usize,
) -> Vec<raftpb::Message> {
    messages.sort_by_key(|message| (message.to, message.r#type, message.term, message.index));
    let mut ordered: Vec<raftpb::Message> = Vec::with_capacity(messages.len());
    for message in messages {
        let rest = match ordered.last_mut() {
            Some(last) => merge_append(last, message, bytes_max),
            None => Some(message),
        };
        ordered.extend(rest);
    }
    ordered
}

/// Returns the index and term of the last entry that an append leaves in the log.
pub(super) fn end_of(append: &raftpb::Message) -> (u64, u64) {
    append.entries.last().map_or((append.index, append.log_term), |it| (it.index, it.term))
}

/// Appends `next` to `last` if it continues it; returns it otherwise.
pub(super) fn merge_append(
    last: &mut raftpb::Message,
    next: raftpb::Message,
    bytes_max: usize,
) -> Option<raftpb::Message> {
    let is_pair = last.r#type == Wire::MsgApp as i32
        && (last.to, last.r#type, last.term) == (next.to, next.r#type, next.term);
    if !is_pair {
        return Some(next);
    }
    let bytes = |message: &raftpb::Message| -> usize {
        message.entries.iter().map(|entry| entry.data.len()).sum()
    };
    let continues = (next.index, next.log_term) == end_of(last);
    let repeats = (next.index, next.log_term) == (last.index, last.log_term);
    let only_commits = repeats && next.entries.is_empty();
    if !continues && !only_commits {
        return Some(next);
    }
    if !last.entries.is_empty() && bytes(last) + bytes(&next) > bytes_max {
        return Some(next);
    }
    last.commit = last.commit.max(next.commit);
    last.entries.extend(next.entries);
    None
}

#[cfg(test)]
mod tests;
