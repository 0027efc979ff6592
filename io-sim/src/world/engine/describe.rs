//! Short descriptions of inputs and outputs for the trace. No code decides by them.
//!
//! ```text
//!   member:     < input    > output    = start, stop, or clock reading
//!   simulator:  ! a fault begins or ends    c7 #12 call of client 7    c7 #12 = its outcome
//! ```
//!
//! `quorate-sim show` draws its timeline from these lines.

use quorate_core::member::{
    ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToReplica, ToState,
};
use quorate_core::peer::Message;
use quorate_core::storage::Entry;
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb;

use crate::world::observe::{Operation, Outcome};

const CHARS_MAX: usize = 100;

/// A type with a short description.
pub(crate) trait Describe {
    /// The description.
    fn describe(&self) -> String;
}

/// The beginning of the `Debug` output.
fn short(what: &impl std::fmt::Debug) -> String {
    let text = format!("{what:?}");
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}..", &text[..end]),
        None => text,
    }
}

fn span(entries: &[Entry]) -> String {
    match entries {
        [] => String::from("-"),
        [one] => format!("{}@{}", one.index, one.term),
        [first, .., last] => format!("{}..{}@{}", first.index, last.index, last.term),
    }
}

impl Describe for raftpb::Message {
    fn describe(&self) -> String {
        let mut text = format!("{} t{} i{}", self.r#type().as_str_name(), self.term, self.index);
        if let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) {
            text += &format!(" [{}..{}]", first.index, last.index);
        }
        if self.commit > 0 {
            text += &format!(" c{}", self.commit);
        }
        if self.reject {
            text += " no";
        }
        text
    }
}

impl Describe for PeerMessage {
    fn describe(&self) -> String {
        match &self.message {
            Some(Message::Raft(raft)) => raft.describe(),
            Some(Message::Ask(ask)) => format!("ask {}", ask.id),
            Some(Message::Answer(answer)) => format!("answer {}", answer.id),
            Some(Message::ChangeRequest(change_request)) => {
                format!("change-request {:x} t{}", change_request.id, change_request.term)
            }
            Some(Message::ChangeRefusal(no)) => format!("refuses {:x} {}", no.id, no.refused),
            Some(Message::Report(report)) => format!("report {}", report.version),
            Some(Message::Correction(it)) => format!("correction at {}", it.index),
            None => String::from("nothing"),
        }
    }
}

impl Describe for ToReplica {
    fn describe(&self) -> String {
        match self {
            Self::Propose { id, data, .. } => format!("propose {:x} {}B", id.0, data.len()),
            Self::Barrier { context } => format!("barrier {:x}", context.0),
            Self::Applied { index, digest } => format!("applied {index} ={digest:016x}"),
            Self::Synced { metadata } => format!("synced {}", metadata.index),
            Self::SnapshotTaken { metadata, .. } => format!("snapshot-taken {}", metadata.index),
            other => short(other),
        }
    }
}

impl Describe for ToState {
    fn describe(&self) -> String {
        match self {
            Self::Committed { entries } => format!("committed {}", span(entries)),
            Self::CommitIndex { index } => format!("commit-index {index}"),
            Self::BarrierReached { context, index } => format!("barrier {:x} {index}", context.0),
            Self::Role(role) => {
                let leader = role.leader.map_or_else(|| "nobody".into(), |id| id.to_string());
                format!("role t{} led by {leader}", role.term)
            }
            other => short(other),
        }
    }
}

impl Describe for ReplicaInput {
    fn describe(&self) -> String {
        match self {
            Self::FromState(message) => format!("<{}", message.describe()),
            Self::Peer { from, message } => format!("<{from} {}", message.describe()),
            Self::Persisted { number } => format!("<persisted {number}"),
            other => format!("<{}", short(other)),
        }
    }
}

impl Describe for ReplicaOutput {
    fn describe(&self) -> String {
        match self {
            Self::ToState(message) => format!(">{}", message.describe()),
            Self::Send { to, message } | Self::SendSnapshot { to, announcement: message, .. } => {
                format!(">{to} {}", message.describe())
            }
            Self::Persist(batch) => format!(">sync {} {}", batch.number, span(&batch.entries)),
            Self::Misbehaved { from, how } => format!(">misbehaved {from}: {how}"),
            other => format!(">{}", short(other)),
        }
    }
}

impl Describe for StateInput {
    fn describe(&self) -> String {
        match self {
            Self::FromReplica(message) => format!("<{}", message.describe()),
            Self::Request { token, request, .. } => format!("<#{token} {}", short(request)),
            Self::Read { token } => format!("<#{token} read"),
            Self::StreamOpened { stream, .. } => format!("<stream {stream} opened"),
            Self::StreamMessage { stream, message, .. } => {
                format!("<stream {stream} {}", short(&message.request_union))
            }
            Self::StreamReady { stream, frames } => format!("<stream {stream} +{frames}"),
            Self::StreamClosed { stream } => format!("<stream {stream} closed"),
            Self::Stored { number, .. } => format!("<stored {number}"),
            Self::Synced { number } => format!("<synced {number}"),
            Self::Ask { from, ask } => format!("<{from} ask {}", ask.id),
            Self::Answer { from, answer } => format!("<{from} answer {}", answer.id),
            Self::ChangeRequest { from, change_request } => {
                format!("<{from} change-request {:x} t{}", change_request.id, change_request.term)
            }
            Self::ChangeRefusal { from, refusal } => {
                format!("<{from} refuses {:x} {}", refusal.id, refusal.refused)
            }
            Self::Report { from, report } => format!("<{from} report {}", report.version),
            Self::Correction { from, correction } => {
                format!("<{from} correction at {}", correction.index)
            }
            Self::Damaged { fault } => format!("<damaged: {}", fault.what),
            Self::DbSize { allocated, .. } => format!("<db-size {allocated}"),
            Self::Autopilot(step) => format!("<autopilot {step:?}"),
            Self::Memory(memory) => format!("<memory {memory:?}"),
            Self::EtcdMembers { members } => format!("<etcd members {}", short(members)),
            other => format!("<{}", other.name()),
        }
    }
}

impl Describe for StateOutput {
    fn describe(&self) -> String {
        match self {
            Self::ToReplica(message) => format!(">{}", message.describe()),
            Self::Respond { token, result } => format!(">#{token} {}", short(result)),
            Self::ReadReady { token, result } => match result {
                Ok(view) => format!(">#{token} view at {}", view.facts().applied),
                Err(refusal) => format!(">#{token} {refusal:?}"),
            },
            Self::Stream { stream, frame } => format!(">stream {stream} {}", short(frame)),
            Self::Publish(view) => format!(">publish {}", view.facts().applied),
            Self::Store(batch) => format!(">store {} {} rows", batch.index, batch.writes.len()),
            Self::Backup { changes, .. } => format!(">backup {} entries", changes.len()),
            Self::Send { to, message } => format!(">{to} {}", message.describe()),
            Self::ReadHistory(_) => String::from(">read history"),
            Self::Note(note) => format!(">{}", short(note)),
            Self::Halt(fault) => format!(">halt {fault}"),
            _ => String::from(">other"),
        }
    }
}

impl Describe for Operation {
    fn describe(&self) -> String {
        match self {
            Self::Range(range) => short(range),
            Self::Request(request) => short(request),
        }
    }
}

impl Describe for Outcome {
    fn describe(&self) -> String {
        short(self)
    }
}
