//! Parts of a member's [outputs](crate::member::StateOutput): batches for the disks, and answers.

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::{Note, ReplicaOutput, StateOutput};

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use crate::history::ReadError;
use crate::ids::LogIndex;
use crate::storage::{Entry, HardState, SnapshotMetadata, Write};
use crate::txn::DeferredAnswer;

/// One numbered batch for the log: written as one and synced before `Persisted` reports it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Persist {
    /// Rises by one from batch to batch.
    pub number: u64,
    /// Term, vote and commit, if they changed since the batch before.
    pub hard_state: Option<HardState>,
    /// Entries to append; one whose index the log already has replaces it and all after it.
    pub entries: Vec<Entry>,
    /// A received snapshot with this metadata replaces the store's content first; the log then
    /// restarts after the snapshot's index.
    pub snapshot: Option<SnapshotMetadata>,
}

/// Rows to write atomically; the applied index is among them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// Number of snapshots that were installed between the member's start and this batch. The store
    /// drops batches of earlier epochs: they belong to replaced content.
    pub epoch: u64,
    /// Ascends from the member's start on. Several batches may have the same applied index.
    pub number: u64,
    /// The applied index once it is written.
    pub index: LogIndex,
    /// The rows.
    pub writes: Vec<Write>,
    /// Whether it and all before it must be durable, which `Synced` then reports.
    pub sync: bool,
}

/// Answers to [`Request`](crate::Request)s, headers filled.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// `KV.Put`
    Put(pb::PutResponse),
    /// `KV.DeleteRange`
    DeleteRange(pb::DeleteRangeResponse),
    /// `KV.Txn`
    Txn(pb::TxnResponse),
    /// `KV.Compact`
    Compact(pb::CompactionResponse),
    /// `Lease.LeaseGrant`
    LeaseGrant(pb::LeaseGrantResponse),
    /// `Lease.LeaseRevoke`
    LeaseRevoke(pb::LeaseRevokeResponse),
    /// `Lease.LeaseKeepAlive`
    LeaseKeepAlive(pb::LeaseKeepAliveResponse),
    /// `Lease.LeaseTimeToLive`
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    /// `Lease.LeaseLeases`
    LeaseLeases(pb::LeaseLeasesResponse),
    /// `Maintenance.Alarm`
    Alarm(pb::AlarmResponse),
    /// `Auth` calls; the token is empty unless one was asked for.
    Auth(pb::AuthenticateResponse),
    /// `Maintenance.MoveLeader`
    MoveLeader(pb::MoveLeaderResponse),
    /// `Maintenance.Downgrade`
    Downgrade(pb::DowngradeResponse),
    /// `Cluster.MemberAdd`
    MemberAdd(pb::MemberAddResponse),
    /// `Cluster.MemberRemove`
    MemberRemove(pb::MemberRemoveResponse),
    /// `Cluster.MemberUpdate`
    MemberUpdate(pb::MemberUpdateResponse),
    /// `Cluster.MemberPromote`
    MemberPromote(pb::MemberPromoteResponse),
    /// A write whose answer includes large reads: the caller must make them, with `complete`.
    Deferred(Box<DeferredAnswer>),
}

impl Response {
    /// Returns the complete answer. This may read much: call it outside of the event loop.
    pub fn complete(self) -> Result<Self, ReadError> {
        match self {
            Self::Deferred(answer) => answer.complete(usize::MAX, &|| true),
            whole => Ok(whole),
        }
    }
}
