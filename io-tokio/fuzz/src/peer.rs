//! One member of three; the input provides the messages of the other two.
//!
//! A record's kind is one of [`Kind`]. A protobuf message follows a byte with the sender, and with
//! flags that make numbers relative to the member's state, so that wrong messages are nearly
//! correct.
//!
//! In addition to the assertions of [`member`](crate::member): no message makes the member halt,
//! except for a snapshot with forged rows; and its log and store can always be opened.

use std::time::Duration;

use prost::Message as _;
use quorate_core::ids::{MemberId, Term};
use quorate_core::in_memory::Packet;
use quorate_core::member::ReplicaInput;
use quorate_core::peer::{Message, PeerMessage};
use quorate_core::storage::{Table, Write};
use quorate_proto::raftpb::{self, MessageType};

use crate::client::{self, decoded};
use crate::member::Member;
use crate::records::{self, Record};

/// Maximum number of entries that a snapshot is ahead.
const AHEAD_MAX: u8 = 32;
/// Maximum number of timer events in one `Wait`.
const WAKES_MAX: usize = 200;

/// The action of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Another member's Raft message; see [`Lie`].
    Raft,
    /// Any message: the sender, then a `PeerMessage`.
    Any,
    /// The other members answer their last messages honestly: bit 0 member 2, bit 1 member 3.
    Answer,
    /// A snapshot: the sender, how far it is ahead, the term to add, then rows to change.
    Snapshot,
    /// A client's request: its kind, then its message.
    Call,
    /// A client's read.
    Read,
    /// Time passes, in units of 100 milliseconds.
    Wait,
    /// Slow disks: bit 0 the log, bit 1 the store.
    Slow,
    /// A report of the transport about messages and snapshots: the member, then the report.
    Told,
    /// A power failure.
    Restart,
}

impl Kind {
    /// All kinds. A record's number is taken modulo their number.
    pub const ALL: [Self; 10] = [
        Self::Raft,
        Self::Any,
        Self::Answer,
        Self::Snapshot,
        Self::Call,
        Self::Read,
        Self::Wait,
        Self::Slow,
        Self::Told,
        Self::Restart,
    ];
}

/// Flags in the byte before a Raft message; the lowest three bits are the sender.
pub enum Lie {}

impl Lie {
    /// The receiver is correct.
    pub const ADDRESSED: u8 = 1 << 3;
    /// The term is relative to the member's.
    pub const TERM: u8 = 1 << 4;
    /// Index and commit index are relative to the member's last index.
    pub const INDEX: u8 = 1 << 5;
    /// The entries follow that index, and have the message's term.
    pub const ENTRIES: u8 = 1 << 6;
    /// The term of the entry before them is the one that the member has.
    pub const LOG_TERM: u8 = 1 << 7;
}

/// Runs an input.
pub fn run(input: &[u8]) {
    let mut member = Member::start(3);
    for record in records::read(input) {
        carry_out(&mut member, &record);
        if member.shell.has_stopped() {
            return;
        }
    }
    member.wait(Duration::from_secs(10), WAKES_MAX);
    member.restart();
}

fn carry_out(member: &mut Member, record: &Record) {
    let kind = Kind::ALL[usize::from(record.kind) % Kind::ALL.len()];
    let (first, rest) = record.body.split_first().map_or((0, &[][..]), |(it, rest)| (*it, rest));
    let from = MemberId(u64::from(first & 7));
    match kind {
        Kind::Raft => decoded(rest, |message| {
            let message = put_right(member, first, message);
            member.deliver(from, Message::Raft(Box::new(message)), None);
        }),
        Kind::Any => decoded(rest, |message: PeerMessage| {
            if let Some(message) = message.message {
                member.deliver(from, message, None);
            }
        }),
        Kind::Answer => answer_honestly(member, first),
        Kind::Snapshot => send_snapshot(member, from, rest),
        Kind::Call => {
            let kinds = client::Kind::ALL;
            if let Some(request) = client::request_of(kinds[usize::from(first) % kinds.len()], rest)
            {
                member.request(request);
            }
        }
        Kind::Read => drop(member.read()),
        Kind::Wait => member.wait(u32::from(first) * Duration::from_millis(100), WAKES_MAX),
        Kind::Slow => {
            member.slow.log = first & 1 != 0;
            member.slow.store = first & 2 != 0;
            member.settle();
        }
        Kind::Told => {
            member.tell_replica(transport_report(from, rest.first().copied().unwrap_or(0)));
        }
        Kind::Restart => member.restart(),
    }
}

fn transport_report(member: MemberId, what: u8) -> ReplicaInput {
    match what % 4 {
        0 => ReplicaInput::SnapshotSent { to: member, delivered: true },
        1 => ReplicaInput::SnapshotSent { to: member, delivered: false },
        2 if what > 127 => ReplicaInput::ConnectionRefused { by: member },
        2 => ReplicaInput::Unreachable { to: member },
        _ => ReplicaInput::TransferLeader { to: Some(member), why: "a test" },
    }
}

/// Makes numbers absolute, as the flags say.
fn put_right(member: &Member, how: u8, mut message: raftpb::Message) -> raftpb::Message {
    let (last, last_term) = member.last;
    let has = |bit: u8| how & bit != 0;
    if has(Lie::ADDRESSED) {
        message.from = u64::from(how & 7);
        message.to = 1;
    }
    if has(Lie::TERM) {
        message.term = message.term.saturating_add(member.role.term.get());
    }
    if has(Lie::INDEX) {
        message.index = message.index.saturating_add(last.get());
        message.commit = message.commit.saturating_add(last.get());
    }
    if has(Lie::LOG_TERM) {
        message.log_term = last_term.get();
    }
    if has(Lie::ENTRIES) {
        let term = message.term;
        for (entry, number) in message.entries.iter_mut().zip(1..) {
            entry.index = message.index.saturating_add(number);
            entry.term = term;
        }
    }
    message
}

/// Answers messages like honest members.
fn answer_honestly(member: &mut Member, who: u8) {
    for Packet { to, message, .. } in std::mem::take(&mut member.shell.outbox.packets) {
        let Message::Raft(asked) = message else { continue };
        if who & 1 << to.get().saturating_sub(2).min(7) == 0 {
            continue;
        }
        if asked.r#type() == MessageType::MsgSnap {
            member.tell_replica(ReplicaInput::SnapshotSent { to, delivered: true });
        }
        if let Some(answer) = honest_answer(member, *asked) {
            member.deliver(to, Message::Raft(Box::new(answer)), None);
        }
    }
}

fn honest_answer(member: &Member, asked: raftpb::Message) -> Option<raftpb::Message> {
    let (last, last_term) = member.last;
    let mut answer = raftpb::Message {
        from: asked.to,
        to: asked.from,
        term: asked.term,
        ..raftpb::Message::default()
    };
    let kind = match asked.r#type() {
        MessageType::MsgVote => MessageType::MsgVoteResp,
        MessageType::MsgPreVote => MessageType::MsgPreVoteResp,
        MessageType::MsgHeartbeat => {
            answer.context = asked.context;
            MessageType::MsgHeartbeatResp
        }
        MessageType::MsgApp => {
            answer.index = asked.index + asked.entries.len() as u64;
            MessageType::MsgAppResp
        }
        MessageType::MsgSnap => {
            answer.index = asked.snapshot?.metadata?.index;
            MessageType::MsgAppResp
        }
        MessageType::MsgReadIndex => {
            answer.term = member.role.term.get();
            answer.index = last.get();
            answer.entries = asked.entries;
            MessageType::MsgReadIndexResp
        }
        // The leader accepts the proposal.
        MessageType::MsgProp => {
            answer.index = last.get();
            answer.log_term = last_term.get();
            answer.commit = last.get() + asked.entries.len() as u64;
            answer.entries = asked.entries;
            for (entry, number) in answer.entries.iter_mut().zip(1..) {
                entry.index = last.get() + number;
                entry.term = answer.term;
            }
            MessageType::MsgApp
        }
        _ => return None,
    };
    answer.set_type(kind);
    Some(answer)
}

/// Sends a snapshot of the member's own state, some entries ahead; it is forged if rows follow.
fn send_snapshot(member: &mut Member, from: MemberId, body: &[u8]) {
    let [ahead, term, rows @ ..] = body else { return };
    // The snapshot derives from the store. Were the store behind the applied state, it would be
    // forged, too.
    member.slow.store = false;
    member.settle();
    let term = Term(member.role.term.get() + u64::from(*term));
    let (snapshot_metadata, mut content) =
        member.advanced_snapshot(term, u64::from(ahead % AHEAD_MAX));
    let writes = parse_rows(rows);
    member.is_tainted |= !writes.is_empty();
    content.apply(&writes);
    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(snapshot_metadata.conf_state),
        index: snapshot_metadata.index.get(),
        term: snapshot_metadata.term.get(),
    };
    let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..raftpb::Snapshot::default() };
    let mut announce = raftpb::Message {
        from: from.get(),
        to: 1,
        term: term.get(),
        snapshot: Some(snapshot),
        ..raftpb::Message::default()
    };
    announce.set_type(MessageType::MsgSnap);
    member.deliver(from, Message::Raft(Box::new(announce)), Some(content));
}

/// Parses rows: the table, then key and value, each after its length. A row without a value is
/// removed.
fn parse_rows(mut bytes: &[u8]) -> Vec<Write> {
    let mut writes = Vec::new();
    while let [table, rest @ ..] = bytes {
        let (key, rest) = take_part(rest);
        let (value, rest) = take_part(rest);
        bytes = rest;
        let Some(table) = Table::from_number(u32::from(*table)) else { continue };
        let value = (!value.is_empty()).then(|| bytes::Bytes::copy_from_slice(value));
        writes.push(Write { table, key: bytes::Bytes::copy_from_slice(key), value });
    }
    writes
}

fn take_part(bytes: &[u8]) -> (&[u8], &[u8]) {
    let Some((length, rest)) = bytes.split_first() else { return (&[], &[]) };
    rest.split_at(usize::from(*length).min(rest.len()))
}

/// Creates a record of a Raft message, for hand-written inputs.
pub fn raft(how: u8, message: &raftpb::Message) -> Record {
    Record::new(Kind::Raft as u8, [&[how], &message.encode_to_vec()[..]].concat())
}

#[cfg(test)]
mod tests {
    use quorate_core::error::Misbehaviour;

    use super::*;

    /// From member 2, with numbers relative to the member's.
    const CLOSE: u8 = 2 | Lie::ADDRESSED | Lie::TERM | Lie::INDEX;

    /// The rejections of one wrong message by a member that follows a leader.
    fn refused(how: u8, kind: MessageType, message: raftpb::Message) -> Vec<Misbehaviour> {
        let mut member = Member::start(3);
        let mut message = raftpb::Message { term: 1, ..message };
        message.set_type(kind);
        carry_out(&mut member, &raft(how, &message));
        member.shell.outbox.misbehaviours.iter().map(|(_, how)| *how).collect()
    }

    #[test]
    fn each_kind_of_forged_message_reaches_its_check() {
        let nothing = raftpb::Message::default;
        let entry = |index, term| raftpb::Entry { index, term, ..raftpb::Entry::default() };
        let beyond = raftpb::Message { commit: 1, ..nothing() };
        let refused_beyond = refused(CLOSE, MessageType::MsgHeartbeat, beyond);
        assert_eq!(refused_beyond, [Misbehaviour::MissingEntries]);
        let gap = raftpb::Message { entries: vec![entry(1 << 40, 1)], ..nothing() };
        let how = CLOSE | Lie::LOG_TERM;
        assert_eq!(refused(how, MessageType::MsgApp, gap), [Misbehaviour::Inconsistent]);
        assert_eq!(refused(CLOSE, MessageType::MsgSnap, nothing()), [Misbehaviour::Malformed]);
        assert_eq!(refused(CLOSE, MessageType::MsgProp, nothing()), [Misbehaviour::Malformed]);
        let misdelivered = refused(2 | Lie::TERM, MessageType::MsgHeartbeat, nothing());
        assert_eq!(misdelivered, [Misbehaviour::Misdelivered]);
        // A correct message is not rejected.
        assert_eq!(refused(CLOSE, MessageType::MsgHeartbeat, nothing()), []);
    }
}
