//! The raft crate's node, with a `Debug` that shows its state.

use alloc::collections::BTreeMap;
use core::fmt;
use core::ops::{Deref, DerefMut};

use ::raft::RawNode;

use super::log::Log;

/// The crate's node.
pub(super) struct Raw(pub(super) RawNode<Log>);

impl Deref for Raw {
    type Target = RawNode<Log>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Raw {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl fmt::Debug for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (raft, log) = (&self.raft, &self.raft.raft_log);
        f.debug_struct("Raw")
            .field("term", &raft.term)
            .field("vote", &raft.vote)
            .field("state", &raft.state)
            .field("leader", &raft.leader_id)
            .field("transferee", &raft.lead_transferee)
            .field("pending_conf_index", &raft.pending_conf_index)
            .field("requested_snapshot", &raft.pending_request_snapshot)
            .field("election_elapsed", &raft.election_elapsed)
            .field("progress", &raft.prs().iter().collect::<BTreeMap<_, _>>())
            .field("votes", &raft.prs().votes().iter().collect::<BTreeMap<_, _>>())
            .field("reads", &raft.read_only.read_index_queue)
            .field("messages", &raft.msgs)
            .field("committed", &log.committed)
            .field("persisted", &log.persisted)
            .field("applied", &log.applied)
            .field("unstable", &log.unstable.entries)
            .field("log", &log.store)
            .finish()
    }
}
