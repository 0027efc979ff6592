//! The messages between a member's two state machines. A shell forwards them in order, and needs
//! none of their variants. Only the simulator and tests look inside.
//!
//! The *replica* runs consensus, and the *state* applies committed entries. The *shell* drives both
//! and does their I/O. A *barrier* is a ReadIndex request.

use alloc::vec::Vec;

use bytes::Bytes;

use super::Snapshot;
use crate::ids::{BarrierId, LogIndex, MemberId, RequestId, Term};
use crate::input::{Followers, Role};
use crate::storage::{Entry, EntryKind, SnapshotMetadata};
use crate::time::Time;

super::inputs! {
    /// A message of the replica to the state.
    #[derive(Clone, Debug, PartialEq)]
    #[non_exhaustive]
    pub enum ToState {
        /// Committed entries in log order, each exactly once in a run.
        #[doc(hidden)]
        Committed { entries: Vec<Entry> },
        /// The commit index has risen; for status and back-pressure.
        #[doc(hidden)]
        CommitIndex { index: LogIndex },
        /// Reads that were asked for before this barrier are current once `index` is applied.
        #[doc(hidden)]
        BarrierReached { context: BarrierId, index: LogIndex },
        /// This barrier will not be answered: the leader has changed or is unknown.
        #[doc(hidden)]
        BarrierLost { context: BarrierId },
        /// Raft did not accept this proposal in that term. It may have been sent again in a later
        /// one.
        #[doc(hidden)]
        ProposalDropped { id: RequestId, in_term: Term },
        /// Leadership or term has changed.
        #[doc(hidden)]
        Role(Role),
        /// The state of this leader's followers has changed.
        #[doc(hidden)]
        Followers(Followers),
        /// A member that fell behind needs a snapshot; answered by `SnapshotTaken`.
        #[doc(hidden)]
        TakeSnapshot,
        /// An election that a majority wants begins with the next `Role`, or is over.
        #[doc(hidden)]
        Election { is_under_way: bool },
        /// The log of this member, which has no leader, ends with this entry.
        #[doc(hidden)]
        LogEnd { term: Term, index: LogIndex },
        /// The leader of that term has returned this proposal, because it had waited through a
        /// silence of this member. That attempt will never enter the log.
        #[doc(hidden)]
        ProposalReturned { id: RequestId, in_term: Term },
    }
}

super::inputs! {
    /// A message of the state to the replica.
    #[derive(Clone, Debug, PartialEq)]
    #[non_exhaustive]
    pub enum ToReplica {
        /// An entry for the log: an encoded `InternalRaftRequest` or `ConfChange`, which has `id`,
        /// too. It may enter the log only in `in_term`. So once an entry of a later term is
        /// applied, a proposal that was not applied before never will be. `may_forward` lets a
        /// follower pass it to that term's leader.
        #[doc(hidden)]
        Propose { id: RequestId, data: Bytes, kind: EntryKind, in_term: Term, may_forward: bool },
        /// Asks for a read index: the entry that must be applied for reads to be current.
        #[doc(hidden)]
        Barrier { context: BarrierId },
        /// Entries are applied in memory up to here. `digest` is a hash over all applied writes,
        /// and is equal on all members at this index.
        #[doc(hidden)]
        Applied { index: LogIndex, digest: u64 },
        /// Whether a committed membership change takes effect; comes before its `Applied`.
        #[doc(hidden)]
        Changed { index: LogIndex, is_accepted: bool },
        /// The store durably holds everything up to here, so the log may be compacted up to here.
        #[doc(hidden)]
        Synced { metadata: SnapshotMetadata },
        /// The store's content at that position of the log.
        #[doc(hidden)]
        SnapshotTaken { metadata: SnapshotMetadata, snapshot: Snapshot },
        /// The state is corrupt: the leader's snapshot must replace it.
        #[doc(hidden)]
        WantSnapshot,
        /// These members have published where clients reach them, so they have served.
        #[doc(hidden)]
        Published { members: Vec<MemberId> },
        /// The leader of that term sends entries to all members but these, whose disks are nearly
        /// full.
        #[doc(hidden)]
        PauseReplication { to: Vec<MemberId>, in_term: Term },
        /// Like [`TransferLeader`](super::ReplicaInput::TransferLeader) of a shell.
        #[doc(hidden)]
        TransferLeader { to: Option<MemberId>, why: &'static str },
        /// The first watcher has come, or the last one has left.
        #[doc(hidden)]
        Watched { has_watchers: bool },
        /// Whether this member gets no entries, because its disk is nearly full.
        #[doc(hidden)]
        Paused { is_paused: bool },
        /// The caller of this proposal has gone. If the proposal still waits, it is dropped.
        #[doc(hidden)]
        Withdraw { id: RequestId },
        /// The call of the proposal that follows may fail at this time. The proposal must not enter
        /// the log from then on.
        #[doc(hidden)]
        Deadline { id: RequestId, at: Time },
    }
}

impl ToState {
    /// Whether the state applies entries for this message. The state's next outputs then include a
    /// new view (a snapshot for reads). A shell that first releases its current view saves the
    /// state a copy of the key index.
    pub const fn has_entries(&self) -> bool {
        matches!(self, Self::Committed { .. })
    }
}

impl ToReplica {
    /// Whether no client waits for this message, so that a shell may delay it by some
    /// milliseconds to forward it together with later ones.
    pub const fn can_wait(&self) -> bool {
        matches!(self, Self::Applied { .. })
    }
}
