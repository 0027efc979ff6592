//! Infers the *evidence* of a peer, the description of its data, for etcd and earlier releases,
//! which report little. An *origin* is the data with which a cluster began.
//!
//! | Peer | Tells | Does not tell |
//! |---|---|---|
//! | etcd | its members, and on request its revision | its origin, its directory, its log |
//! | an earlier release | also its origin, and its applied index | any term, the end of its log |
//!
//! No other part of the comparison knows of these peers.

use super::{Evidence, LogPosition, LogState};
use crate::identity::Identity;
use crate::ids::LogIndex;
use crate::schema::history_id::HistoryId;

/// The origin of a peer that does not name it. Before its first leader, its revision is the first.
pub(crate) fn origin(is_initial: bool, revision: Option<u64>) -> HistoryId {
    HistoryId { first_revision: revision.filter(|_| is_initial).unwrap_or(0), first_entry: 0 }
}

/// The log of a peer that shows only indexes. It may not have applied all that it had committed at
/// its start.
pub(crate) fn log(applied: LogIndex, directory: Option<&Identity>) -> LogState {
    let index = applied.get().max(directory.map_or(0, |directory| directory.committed));
    LogState { committed: LogPosition { term: 0, index }, ..LogState::default() }
}

/// Whether the peer has never reached the revision with which that history began.
pub(super) fn has_less(peer: &Evidence<'_>, origin: HistoryId) -> bool {
    !peer.members.is_empty()
        && peer.revision.is_some_and(|revision| revision < origin.first_revision)
}
