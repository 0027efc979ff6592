//! The raft crate's node, with a `Debug` that shows its state.
//!
//! The simulator's `quorate-sim orders` treats two members' consensus states as equal if they print
//! the same text once all their outputs are taken. So the text includes everything that affects
//! later outputs, and nothing in hash order. The crate hides only its records of unpersisted
//! batches, which the simulator tracks itself.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use core::ops::{Deref, DerefMut};

use ::raft::{Progress, RawNode};

use super::confchange::encode_conf_state;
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

/// A leader's progress record for one follower, printed without the spent slots of the crate's ring
/// buffer.
struct Follower<'a>(&'a Progress);

impl fmt::Debug for Follower<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let progress = self.0;
        f.debug_struct("Progress")
            .field("matched", &progress.matched)
            .field("next", &progress.next_idx)
            .field("committed", &progress.committed_index)
            .field("state", &progress.state)
            .field("paused", &progress.paused)
            .field("snapshot", &progress.pending_snapshot)
            .field("requested_snapshot", &progress.pending_request_snapshot)
            .field("active", &progress.recent_active)
            .field("in_flight", &progress.ins.count())
            .finish()
    }
}

impl fmt::Debug for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let raft = &self.raft;
        let log = &self.raft.raft_log;
        let progress = raft.prs().iter().map(|(id, progress)| (id, Follower(progress)));
        let reads = raft.read_only.read_index_queue.iter().map(|context| {
            let read = raft.read_only.pending_read_index.get(context);
            (context, read.map(|it| (it.req.from, it.index, BTreeSet::from_iter(&it.acks))))
        });
        f.debug_struct("Raw")
            .field("term", &raft.term)
            .field("vote", &raft.vote)
            .field("state", &raft.state)
            .field("leader", &raft.leader_id)
            .field("transferee", &raft.lead_transferee)
            .field("members", &encode_conf_state(&raft.prs().conf().to_conf_state()))
            .field("promotable", &raft.promotable())
            .field("pending_conf_index", &raft.pending_conf_index)
            .field("requested_snapshot", &raft.pending_request_snapshot)
            .field("election_elapsed", &raft.election_elapsed)
            .field("progress", &progress.collect::<BTreeMap<_, _>>())
            .field("votes", &raft.prs().votes().iter().collect::<BTreeMap<_, _>>())
            .field("reads", &reads.collect::<Vec<_>>())
            .field("messages", &raft.msgs)
            .field("committed", &log.committed)
            .field("persisted", &log.persisted)
            .field("applied", &log.applied)
            .field("unstable", &log.unstable.entries)
            .field("unstable_snapshot", &log.unstable.snapshot)
            .field("log", &log.store)
            .finish()
    }
}
