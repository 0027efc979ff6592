//! The part of a machine's *evidence*, the description of its data, that concerns its Raft log.
//! Machines send it when they connect, and when they answer each other's status queries.

use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ids::{LogIndex, Term};
use crate::storage::LogContents;

/// The term of the entries with which a cluster begins. No leader has written those.
const FIRST_TERM: u64 = 1;

/// An entry of a log. Positions are ordered as an election orders logs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct LogPosition {
    /// Its term; 0 if that is not known.
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

/// A member's description of its log. That of a peer is untrusted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LogState {
    /// The last entry. A member knows it only while it has no leader.
    #[prost(message, optional, tag = "1")]
    pub(crate) end: Option<LogPosition>,
    /// An entry of a leader that is committed.
    #[prost(message, required, tag = "2")]
    pub(crate) committed: LogPosition,
    /// A hash of the founders' IDs and names in the first entries; 0 if it is not known.
    #[prost(fixed64, tag = "3")]
    pub(crate) founders: u64,
    /// Whether the member needs no other one to commit entries.
    #[prost(bool, tag = "4")]
    pub(crate) is_only_voter: bool,
}

impl LogPosition {
    /// No log reaches it.
    pub(crate) const UNREACHABLE: Self = Self { term: u64::MAX, index: u64::MAX };

    pub(crate) const fn new(term: Term, index: LogIndex) -> Self {
        Self { term: term.get(), index: index.get() }
    }

    pub(crate) fn end_of(log: &LogContents) -> Self {
        match log.entries.last() {
            Some(entry) => Self::new(entry.term, entry.index),
            None => Self::new(log.metadata.term, log.metadata.index),
        }
    }

    pub(crate) const fn is_of_leader(self) -> bool {
        self.term > FIRST_TERM
    }

    /// Whether no log can have both entries. Terms never fall along a log.
    pub(super) fn contradicts(self, other: Self) -> bool {
        if self.term == 0 || other.term == 0 || self.term == other.term {
            return false;
        }
        self.term.cmp(&other.term) != self.index.cmp(&other.index)
    }
}

impl LogState {
    /// Describes a log as it was read from the disk.
    pub(crate) fn of(log: &LogContents) -> Self {
        let mut state = Self { end: Some(LogPosition::end_of(log)), ..Self::default() };
        state.note_committed(LogPosition::new(log.metadata.term, log.metadata.index));
        if let Some(entry) = log.entries.iter().rfind(|entry| entry.index <= log.hard_state.commit)
        {
            state.note_committed(LogPosition::new(entry.term, entry.index));
        }
        state
    }

    pub(crate) fn note_committed(&mut self, position: LogPosition) {
        if position.is_of_leader() {
            self.committed = self.committed.max(position);
        }
    }

    pub(crate) fn note_founder(&mut self, id: u64, name: &str) {
        self.founders = self.founders.wrapping_add(xxh3_64_with_seed(name.as_bytes(), id));
    }

    /// Whether the log has an entry of a leader.
    pub(crate) fn has_data(&self) -> bool {
        self.end.unwrap_or(self.committed).is_of_leader()
    }

    pub(crate) const fn has_other_founders(&self, other: &Self) -> bool {
        self.founders != 0 && other.founders != 0 && self.founders != other.founders
    }

    /// Whether the log is not known to reach that entry.
    pub(super) fn lacks(&self, entry: LogPosition) -> bool {
        let end = self.end.unwrap_or(self.committed);
        let has_older_term = end.term != 0 && end.term < entry.term;
        end.index < entry.index || has_older_term
    }
}
