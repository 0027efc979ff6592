//! Encodes the inputs and outputs of `Replica`, the consensus state machine, and the messages to
//! it.
//!
//! The number in `tag` only tells the variants of one type apart. Its value has no other meaning.

use alloc::vec::Vec;

use super::Canonical;
use super::parts::tag;
use crate::member::{ReplicaInput, ReplicaOutput, ToReplica};

impl Canonical for ToReplica {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Propose { id, data, kind, in_term, may_forward } => {
                tag(0, out).put(id).put(data).put(kind).put(in_term).put(may_forward)
            }
            Self::Barrier { context } => tag(1, out).put(context),
            Self::Applied { index, digest } => tag(2, out).put(index).put(digest),
            Self::Changed { index, is_accepted } => tag(3, out).put(index).put(is_accepted),
            Self::Synced { metadata } => tag(4, out).put(metadata),
            Self::SnapshotTaken { metadata, snapshot: _ } => tag(5, out).put(metadata),
            Self::WantSnapshot => tag(6, out),
            Self::Published { members } => tag(7, out).put_all(members),
            Self::PauseReplication { to, in_term } => tag(8, out).put_all(to).put(in_term),
            Self::TransferLeader { to, why } => tag(9, out).put(to).put(*why),
            Self::Watched { has_watchers } => tag(10, out).put(has_watchers),
            Self::Paused { is_paused } => tag(11, out).put(is_paused),
            Self::Withdraw { id } => tag(12, out).put(id),
            Self::Deadline { id, at } => tag(13, out).put(id).put(&at.0),
        };
    }
}

impl Canonical for ReplicaInput {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::FromState(message) => tag(0, out).put(message),
            Self::Peer { from, message } => tag(1, out).put(from).put_message(message),
            Self::Persisted { number } => tag(2, out).put(number),
            Self::SnapshotSent { to, delivered } => tag(3, out).put(to).put(delivered),
            Self::Unreachable { to } => tag(4, out).put(to),
            Self::TransferLeader { to, why } => tag(5, out).put(to).put(*why),
            Self::Removed => tag(6, out),
            Self::NeverServed => tag(7, out),
            Self::EtcdMembers { members } => tag(8, out).put_all(members),
            Self::ConnectionRefused { by } => tag(9, out).put(by),
            Self::DirectoryReplaced => tag(10, out),
            Self::HoldCampaign { is_held } => tag(11, out).put(is_held),
            Self::RequireEntry { holder, term, index } => {
                tag(12, out).put(holder).put(term).put(index)
            }
        };
    }
}

impl Canonical for ReplicaOutput {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::ToState(message) => tag(0, out).put(message),
            Self::Send { to, message } => tag(1, out).put(to).put_message(message),
            Self::SendSnapshot { to, announcement, snapshot: _ } => {
                tag(2, out).put(to).put_message(announcement)
            }
            Self::Persist(persist) => tag(3, out).put(persist),
            Self::Cut { metadata } => tag(4, out).put(metadata),
            Self::Misbehaved { from, how } => tag(5, out).put(from).put(&(*how as u8)),
            Self::Note(note) => tag(6, out).put(note),
            Self::Removed => tag(7, out),
            Self::Halt(fault) => tag(8, out).put(fault.what.as_str()),
        };
    }
}
