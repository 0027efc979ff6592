//! Builders of the events and requests from which the tests of the oracles make their runs.

use prost::Message;
use quorate_core::Role;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::storage::{Entry, EntryKind, HardState, LogContents, SnapshotMetadata};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfState};

use super::*;

/// The violation of a check, or "fine".
pub(super) fn described(checked: Result<(), Violation>) -> String {
    checked.map_or_else(|violation| violation.what, |()| "fine".to_owned())
}

/// The first violation that an oracle finds in these events, or "fine".
pub(super) fn verdict(
    mut oracle: impl Observer,
    events: impl IntoIterator<Item = Observation>,
) -> String {
    described(events.into_iter().try_for_each(|seen| oracle.observe(Time::ZERO, &seen)))
}

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..<_>::default() }
}

pub(super) fn entry(index: u64, term: u64) -> Entry {
    Entry { term: Term(term), index: LogIndex(index), ..Entry::default() }
}

pub(super) fn change_entry(index: u64, term: u64, change: ConfChange) -> Entry {
    Entry { kind: EntryKind::ConfChange, data: change.encode_to_vec().into(), ..entry(index, term) }
}

pub(super) fn metadata(index: u64, term: u64, voters: &[u64]) -> SnapshotMetadata {
    let conf_state = ConfState { voters: voters.to_vec(), ..ConfState::default() };
    SnapshotMetadata { index: LogIndex(index), term: Term(term), conf_state }
}

/// A member starts with this store, and a log that was cut at the same entry.
pub(super) fn started_at(member: MemberId, stored: SnapshotMetadata, on: HardState) -> Observation {
    let log = LogContents { metadata: stored.clone(), hard_state: on, entries: Vec::new() };
    Observation::Started { member, boot: 0, log, stored }
}

pub(super) fn leads(member: MemberId, term: u64) -> Observation {
    let role = Role { term: Term(term), leader: Some(member), is_leader: true };
    Observation::Role { member, role }
}

pub(super) fn persisting(member: MemberId, number: u64, entries: Vec<Entry>) -> Observation {
    Observation::Persisting { member, number, hard_state: None, entries, snapshot: None }
}

pub(super) fn applied(member: u64, index: u64, digest: u64) -> Observation {
    Observation::Applied { member: MemberId(member), index: LogIndex(index), digest }
}
