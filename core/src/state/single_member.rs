//! Fast path of a single-member cluster: once sure that it has no other member, it is always
//! current, because everything acknowledged was applied here and nowhere else.
//!
//! ```text
//!   members, role changed ──> unsure ──a barrier asked for since then is reached──> sure
//!            ^                                                                       |
//!            '───────────────────────────────────────────────────────────────────────'
//! ```
//!
//! A *barrier* is Raft's ReadIndex request, which is *reached* when it is answered. The fast path
//! lets linearizable reads skip it.
//!
//! Membership alone is not enough. This member may have voted for the last other member, which then
//! acknowledged writes and was removed; those writes may still be missing here. So one barrier is
//! needed first. This member answers it alone, and from then on no other member can be elected
//! without its vote.

use super::State;
use crate::ids::{BarrierId, LogIndex};

/// Whether this member is known to be alone, from the read queue's barriers.
#[derive(Debug, Default)]
pub(super) struct SingleMember {
    /// Barriers up to this one were asked for before membership or role last changed.
    before: BarrierId,
    /// The read index of a later barrier: once it is applied, this member is current.
    reached: Option<LogIndex>,
}

impl SingleMember {
    /// Notes a reached barrier that this member asked for as leader.
    pub(super) fn handle_reached(&mut self, context: BarrierId, index: LogIndex) {
        if context > self.before && self.reached.is_none() {
            self.reached = Some(index);
        }
    }

    pub(super) fn check_invariants(&self, state: &State) {
        let is_leaders = self.reached.is_none() || state.role.is_leader;
        assert!(is_leaders, "a follower counts on a barrier that it reached as leader");
        let before = self.before;
        let newest = state.read_queue.newest();
        let is_later = before < newest || (before == newest && self.reached.is_none());
        assert!(is_later, "a barrier after {before} counts, but the newest is {newest}");
    }
}

impl State {
    /// Requires a new barrier, because membership or leadership changed.
    pub(super) fn require_new_barrier(&mut self) {
        self.single_member = SingleMember { before: self.read_queue.newest(), reached: None };
    }

    /// Whether this member is the whole cluster, so that reads need no barrier: every write is
    /// applied here before any client can see it.
    pub(super) fn is_single_member(&self) -> bool {
        let applied = self.replicated.progress.metadata.index;
        let is_sure = self.single_member.reached.is_some_and(|index| index <= applied);
        // Learners count too: a learner serves reads from entries that may not be applied here yet.
        let count = self.replicated.members.ids().take(2).count();
        self.role.is_leader && !self.integrity.is_fenced() && count == 1 && is_sure
    }
}
