//! Encodes the inputs and outputs of `State`, the key-value state machine, and the messages to it.
//!
//! The number in `tag` only tells the variants of one type apart. Its value has no other meaning.

use alloc::vec::Vec;

use super::Canonical;
use super::parts::tag;
use crate::error::Refusal;
use crate::member::{StateInput, StateOutput, ToState};
use crate::output::Batch;

impl Canonical for ToState {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Committed { entries } => tag(0, out).put_all(entries),
            Self::CommitIndex { index } => tag(1, out).put(index),
            Self::BarrierReached { context, index } => tag(2, out).put(context).put(index),
            Self::BarrierLost { context } => tag(3, out).put(context),
            Self::ProposalDropped { id, in_term } => tag(4, out).put(id).put(in_term),
            Self::Role(role) => tag(5, out).put(role),
            Self::Followers(followers) => tag(6, out).put(followers),
            Self::TakeSnapshot => tag(7, out),
            Self::Election { is_under_way } => tag(8, out).put(is_under_way),
            Self::LogEnd { term, index } => tag(9, out).put(term).put(index),
            Self::ProposalReturned { id, in_term } => tag(10, out).put(id).put(in_term),
        };
    }
}

impl Canonical for StateInput {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::FromReplica(message) => tag(2, out).put(message),
            Self::Request { token, who, request } => tag(0, out).put(token).put(who).put(request),
            Self::Read { token } => tag(1, out).put(token),
            Self::StreamOpened { stream, frame_bytes_max } => {
                tag(3, out).put(stream).put(frame_bytes_max)
            }
            Self::StreamMessage { stream, who, message } => {
                tag(4, out).put(stream).put(who).put_message(message)
            }
            Self::StreamReady { stream, frames } => tag(5, out).put(stream).put(frames),
            Self::StreamClosed { stream } => tag(6, out).put(stream),
            Self::Stored { number, snapshot: _ } => tag(13, out).put(number),
            Self::FilesRewritten { snapshot: _ } => tag(26, out),
            Self::Synced { number } => tag(14, out).put(number),
            Self::Installed { snapshot: _ } => tag(15, out),
            Self::Ask { from, ask } => tag(17, out).put(from).put_message(ask),
            Self::Answer { from, answer } => tag(18, out).put(from).put_message(answer),
            Self::DbSize { allocated, in_use, is_disk_low } => {
                tag(19, out).put(allocated).put(in_use).put(is_disk_low)
            }
            Self::Memory(memory) => tag(28, out).put(&(*memory as u64)),
            Self::Autopilot(step) => tag(30, out).put_message(&**step),
            Self::Limits(limits) => tag(32, out).put_message(&**limits),
            Self::EtcdMembers { members } => tag(29, out).put_all(members),
            Self::ChangeRequest { from, change_request } => {
                tag(21, out).put(from).put_message(change_request)
            }
            Self::ChangeRefusal { from, refusal } => tag(22, out).put(from).put_message(refusal),
            Self::CallEnded { token } => tag(31, out).put(token),
            Self::Deadline { token, at } => tag(33, out).put(token).put(&at.0),
            Self::StreamSentAway { stream } => tag(34, out).put(stream),
            Self::HistoryRead(_) => tag(35, out),
            Self::TokenUsed { token } => tag(27, out).put(token.as_bytes()),
            Self::Report { from, report } => tag(23, out).put(from).put_message(report),
            Self::Correction { from, correction } => tag(24, out).put(from).put_message(correction),
            Self::Damaged { fault } => tag(25, out).put(fault.what.as_str()),
        };
    }
}

impl Canonical for StateOutput {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Respond { token, result } => tag(0, out).put(token).put(result),
            Self::ReadReady { token, result } => tag(1, out).put(token).put(result),
            Self::Stream { stream, frame } => tag(2, out).put(stream).put_message(frame),
            Self::Publish(view) => tag(3, out).put(view),
            Self::ToReplica(message) => tag(4, out).put(message),
            // The rows are left out: `ToReplica::Applied` has a hash over all applied writes.
            Self::Backup { changes, leads } => {
                tag(5, out).put(&changes.len()).put(&leads.is_some())
            }
            Self::Store(batch) => tag(7, out).put(batch),
            Self::Send { to, message } => tag(10, out).put(to).put(message),
            Self::Note(note) => tag(11, out).put(note),
            Self::ReadHistory(_) => tag(13, out),
            Self::Halt(fault) => tag(12, out).put(fault.what.as_str()),
        };
    }
}

impl Canonical for Batch {
    fn encode(&self, out: &mut Vec<u8>) {
        self.epoch.encode(out);
        self.number.encode(out);
        self.index.encode(out);
        super::parts::encode_all(&self.writes, out);
        self.sync.encode(out);
    }
}

impl<T: Canonical> Canonical for Result<T, Refusal> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Ok(value) => tag(1, out).put(value),
            Err(refusal) => tag(0, out).put(&(*refusal as u8)),
        };
    }
}
