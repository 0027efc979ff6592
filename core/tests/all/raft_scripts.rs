//! Runs every transcript in `scripts/raft/`: commands after `> `, and their results.
//! `UPDATE_SCRIPTS=1` writes the current results.
//!
//! Single commands show every output. `settle` (deliver and write until nothing moves) and
//! `run TICKS` leave out messages and batches. After `quiet`, a command shows nothing.

use std::fmt::Write as _;

use bytes::Bytes;
use quorate_core::Machine;
use quorate_core::ids::{BarrierId, MemberId, Term};
use quorate_core::input::{Followers, Role};
use quorate_core::member::{Note, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, SnapshotMetadata};
use quorate_core::time::Duration;
use quorate_proto::raftpb::{self, MessageType as Kind};

use crate::raft_net::{Net, TICK};
use crate::transcript;

fn entry(term: u64, index: u64, is_change: bool, data: &[u8]) -> String {
    let text = match is_change {
        true => " change".to_string(),
        false if data.is_empty() => String::new(),
        false => format!(" {}", String::from_utf8_lossy(data)),
    };
    format!("{term}/{index}{text}")
}

fn entries(entries: &[Entry]) -> String {
    let one = |one: &Entry| {
        entry(one.term.get(), one.index.get(), one.kind != EntryKind::Normal, &one.data)
    };
    format!("[{}]", entries.iter().map(one).collect::<Vec<_>>().join(", "))
}

fn wire_entries(entries: &[raftpb::Entry]) -> String {
    let one = |one: &raftpb::Entry| entry(one.term, one.index, one.r#type != 0, &one.data);
    format!("[{}]", entries.iter().map(one).collect::<Vec<_>>().join(", "))
}

fn message(message: &raftpb::Message) -> String {
    let mut text = format!("{:?} term {}", message.r#type(), message.term);
    let is_anchored = message.index != 0 || message.log_term != 0;
    if is_anchored && message.log_term != 0 {
        let _ = write!(text, " at {}/{}", message.log_term, message.index);
    } else if is_anchored {
        let _ = write!(text, " at {}", message.index);
    }
    if !message.entries.is_empty() && message.r#type() != Kind::MsgReadIndex {
        let is_read = message.r#type() == Kind::MsgReadIndexResp;
        let entries = if is_read { String::new() } else { wire_entries(&message.entries) };
        let _ = write!(text, " {entries}");
    }
    if let Some(metadata) =
        message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref())
    {
        let voters = metadata.conf_state.as_ref().map(|conf| conf.voters.clone());
        let _ = write!(text, " snapshot {}/{} {voters:?}", metadata.term, metadata.index);
    }
    if message.commit != 0 {
        let _ = write!(text, " commit {}", message.commit);
    }
    if message.reject {
        let _ = write!(text, " reject hint {}", message.reject_hint);
    }
    if message.r#type() == Kind::MsgAppResp && message.context == "u" {
        text.push_str(" unwatched");
    } else if !message.context.is_empty() {
        text.push_str(" with context");
    }
    text.trim_end().to_string()
}

fn snapshot_metadata(metadata: &SnapshotMetadata) -> String {
    format!("{}/{} {:?}", metadata.term, metadata.index, metadata.conf_state.voters)
}

fn persist(batch: &Persist) -> String {
    let mut text = format!("Persist #{}", batch.number);
    if let Some(metadata_) = &batch.snapshot {
        let _ = write!(text, " snapshot {}", snapshot_metadata(metadata_));
    }
    if let Some(hard) = batch.hard_state {
        let _ = write!(text, " term {} vote {} commit {}", hard.term, hard.vote, hard.commit);
    }
    if !batch.entries.is_empty() {
        let _ = write!(text, " {}", entries(&batch.entries));
    }
    text
}

fn note(note: &Note) -> String {
    match note {
        Note::BecameLeader { term } => format!("became leader of term {term}"),
        Note::SteppedDown { term, to: None, why } => {
            format!("stepped down from term {term}: {why}")
        }
        Note::SteppedDown { term, to: Some(to), why } => {
            format!("handed term {term} to {to}: {why}")
        }
        Note::NoLeader { silent, has_quorum } => {
            let what = if *has_quorum { "leader" } else { "quorum" };
            format!("no {what}, silent: {}", ids(silent))
        }
        Note::LeaderFound { after } => format!("a leader after {} ms", after.as_millis()),
        Note::Follows { leader, term } => format!("follows {leader} in term {term}"),
        Note::LeaderSuspected { leader, refuses_connections } => {
            let why = if *refuses_connections { "refuses connections" } else { "is silent" };
            format!("a majority suspects {leader}, which {why}")
        }
        Note::HandsOver { to, .. } => format!("hands over to {to}"),
        Note::LogStalled { number } => format!("log stalled at #{number}"),
        Note::LogLags { by } => format!("log lags by {} ms", by.as_millis()),
        other => format!("{other:?}"),
    }
}

fn to_state(message: &ToState) -> String {
    match message {
        ToState::Committed { entries: committed } => {
            format!("Committed {}", entries(committed))
        }
        ToState::CommitIndex { index } => format!("CommitIndex {index}"),
        ToState::BarrierReached { context, index } => {
            format!("BarrierReached {context} at {index}")
        }
        ToState::BarrierLost { context } => format!("BarrierLost {context}"),
        ToState::LogEnd { term, index } => format!("LogEnd {index} of term {term}"),
        ToState::Followers(Followers { active, in_sync }) => {
            format!("Followers active {} in sync {}", ids(active), ids(in_sync))
        }
        ToState::ProposalDropped { id, in_term } => {
            format!("ProposalDropped {id} of term {in_term}")
        }
        ToState::Role(Role { term, leader, is_leader }) => {
            let leader = leader.map_or("nobody".to_string(), |leader| leader.to_string());
            let own = if *is_leader { ", itself" } else { "" };
            format!("Role term {term} leader {leader}{own}")
        }
        other => format!("{other:?}"),
    }
}

fn show(output: &ReplicaOutput) -> String {
    match output {
        ReplicaOutput::Send { to, message: sent } => format!("to {to}: {}", message(sent)),
        ReplicaOutput::SendSnapshot { to, announcement, .. } => {
            format!("to {to}: {}", message(announcement))
        }
        ReplicaOutput::Persist(batch) => persist(batch),
        ReplicaOutput::ToState(message) => to_state(message),
        ReplicaOutput::Cut { metadata: at } => format!("Cut {}", snapshot_metadata(at)),
        ReplicaOutput::Misbehaved { from, how } => format!("Misbehaved {from}: {how}"),
        ReplicaOutput::Note(text) => format!("Note {}", note(text)),
        ReplicaOutput::Halt(fault) => format!("Halt {fault}"),
        other => format!("{other:?}"),
    }
}

struct Script {
    net: Net,
    proposed: u64,
}

impl Script {
    /// Runs one command; returns its result.
    fn run(&mut self, line: &str) -> String {
        let (is_quiet, line) = match line.strip_prefix("quiet ") {
            Some(rest) => (true, rest),
            None => (false, line),
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        self.net.seen.clear();
        let mut text = self.execute(words[0], &words[1..]);
        let is_brief = ["settle", "run"].contains(&words[0]);
        for (id, output) in &self.net.seen {
            let is_bulk = matches!(
                output,
                ReplicaOutput::Send { .. }
                    | ReplicaOutput::SendSnapshot { .. }
                    | ReplicaOutput::Persist(_)
            );
            if !(is_brief && is_bulk) {
                let _ = writeln!(text, "{id}: {}", show(output));
            }
        }
        if is_quiet { String::new() } else { text }
    }

    fn execute(&mut self, command: &str, words: &[&str]) -> String {
        let number =
            |at: usize| -> u64 { words.get(at).map_or(1, |word| word.parse().expect("a number")) };
        let id = words.first().and_then(|word| word.parse().ok()).unwrap_or(0);
        match command {
            "new" => self.begin(id, &words[1..]),
            "join" => self.net.add(id, &[], |_| ()),
            "settle" => self.net.settle(),
            "run" => self.net.run(id as usize),
            "tick" => (0..number(1)).for_each(|_| self.net.elapse(id, TICK)),
            "elapse" => self.net.elapse(id, Duration::from_millis(number(1))),
            "sleep" => self.net.member(id).now += Duration::from_millis(number(1)),
            "propose" => self.propose(id, &words[1..]),
            "persist" => self.net.persist(id, words.get(1).map_or(99, |_| number(1) as usize)),
            "deliver" => self.deliver(words.first().copied()),
            "lose" => {
                let (from, to) = link(words[0]);
                self.net.letters.retain(|letter| (letter.from, letter.to) != (from, to));
            }
            "twice" => {
                let again: Vec<_> = self.net.letters.iter().cloned().collect();
                self.net.letters.extend(again);
            }
            "cut" => self.cut(words[0]),
            "heal" => self.net.cut.clear(),
            "hang" => self.net.member(id).hangs = true,
            "recover" => self.net.member(id).hangs = false,
            "crash" => self.net.crash(id),
            "restart" => self.net.start(id),
            "hold" => self.net.member(id).holds_applied = true,
            "barrier" => {
                let context = BarrierId(number(1));
                self.net.tell(id, ToReplica::Barrier { context });
            }
            "transfer" => {
                let to = words.get(1).map(|_| MemberId(number(1)));
                self.net.handle(id, ReplicaInput::TransferLeader { to, why: "a test" });
            }
            "pause" => self.pause(id, words),
            "sync" => {
                let metadata = self.net.member(id).sync_store();
                self.net.tell(id, ToReplica::Synced { metadata });
            }
            "change" => self.change(id, words),
            "refused" => {
                self.net.handle(id, ReplicaInput::ConnectionRefused { by: MemberId(number(1)) })
            }
            "told" => self.net.handle(id, ReplicaInput::Removed),
            "inject" => self.inject(id, words),
            "letters" => return self.letters(),
            "status" => return self.status(),
            other => panic!("no such command: {other}"),
        }
        String::new()
    }

    /// `new MEMBERS [keep ENTRIES]`
    fn begin(&mut self, members: u64, words: &[&str]) {
        let kept = match words {
            ["keep", kept] => kept.parse().expect("a number"),
            _ => 5_000,
        };
        self.net = Net::new(members, |config| config.snapshot_catchup_entries = kept);
    }

    fn propose(&mut self, id: u64, texts: &[&str]) {
        for text in texts {
            self.proposed += 1;
            let data = Bytes::copy_from_slice(text.as_bytes());
            self.net.propose(id, self.proposed, data);
        }
        self.net.drain(id);
    }

    /// Delivers waiting messages, on one link or everywhere.
    fn deliver(&mut self, only: Option<&str>) {
        let waiting = std::mem::take(&mut self.net.letters);
        for letter in waiting {
            if only.is_none_or(|only| link(only) == (letter.from, letter.to)) {
                self.net.deliver(letter);
            } else {
                self.net.letters.push_back(letter);
            }
        }
    }

    /// Cuts one direction, or all links of a member.
    fn cut(&mut self, what: &str) {
        if what.contains("->") {
            self.net.cut.insert(link(what));
            return;
        }
        let id: u64 = what.parse().expect("a member");
        for &other in self.net.members.keys() {
            self.net.cut.extend([(id, other), (other, id)]);
        }
    }

    /// `pause LEADER TERM [MEMBER]...`
    fn pause(&mut self, leader: u64, words: &[&str]) {
        let mut numbers = words[1..].iter().map(|word| word.parse().expect("a number"));
        let in_term = Term(numbers.next().expect("a term"));
        let to = numbers.map(MemberId).collect();
        self.net.tell(leader, ToReplica::PauseReplication { to, in_term });
    }

    /// `change LEADER add|learner|remove MEMBER`
    fn change(&mut self, leader: u64, words: &[&str]) {
        let kind = match words[1] {
            "add" => raftpb::ConfChangeType::ConfChangeAddNode,
            "learner" => raftpb::ConfChangeType::ConfChangeAddLearnerNode,
            "remove" => raftpb::ConfChangeType::ConfChangeRemoveNode,
            other => panic!("no such change: {other}"),
        };
        self.net.change(leader, kind, words[2].parse().expect("a member"));
    }

    /// `inject TO FROM KIND [field=number]...`
    fn inject(&mut self, to: u64, words: &[&str]) {
        let from = words[1].parse().expect("a member");
        let kind = Kind::from_str_name(words[2]).expect("a kind");
        let mut message =
            raftpb::Message { r#type: kind as i32, to, from, ..raftpb::Message::default() };
        for word in &words[3..] {
            let (field, number) = word.split_once('=').expect("field=number");
            let number = number.parse().expect("a number");
            match field {
                "term" => message.term = number,
                "log_term" => message.log_term = number,
                "index" => message.index = number,
                "commit" => message.commit = number,
                "priority" => message.priority = number.cast_signed(),
                "from" => message.from = number,
                "to" => message.to = number,
                "entry" => message.entries.push(raftpb::Entry {
                    index: number,
                    term: message.term,
                    ..raftpb::Entry::default()
                }),
                other => panic!("no such field: {other}"),
            }
        }
        let message = Box::new(message);
        self.net.handle(to, ReplicaInput::Peer { from: MemberId(from), message });
    }

    fn letters(&self) -> String {
        let mut text = String::new();
        for letter in &self.net.letters {
            let _ = writeln!(text, "{}->{}: {}", letter.from, letter.to, message(&letter.message));
        }
        text
    }

    fn status(&self) -> String {
        let mut text = String::new();
        for (id, member) in &self.net.members {
            let state = if member.replica.is_none() { " down" } else { "" };
            let hard = member.durable.disk.log.hard_state;
            let wake = member.replica.as_ref().and_then(|replica| replica.poll_timeout());
            let timer = wake.map_or("", |wake| wake.timer);
            let _ = writeln!(
                text,
                "{id}:{state} disk {}..{} term {} vote {} commit {}, owes {}, applied {}, next {}",
                member.durable.disk.log.metadata.index.get() + 1,
                member.durable.last(),
                hard.term,
                hard.vote,
                hard.commit,
                member.pending.len(),
                member.applied.index,
                timer,
            );
        }
        text
    }
}

fn link(text: &str) -> (u64, u64) {
    let (from, to) = text.split_once("->").expect("FROM->TO");
    (from.parse().expect("a member"), to.parse().expect("a member"))
}

fn ids(members: &[MemberId]) -> String {
    let ids: Vec<String> = members.iter().map(ToString::to_string).collect();
    ids.join(",")
}

#[test]
fn transcripts() {
    transcript::run_all("raft", || {
        let mut script = Script { net: Net::default(), proposed: 0 };
        move |command: &str| script.run(command)
    });
}
