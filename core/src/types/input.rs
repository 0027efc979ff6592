//! Parts of a member's [inputs](crate::member::StateInput): calls of clients, roles and memory.

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::{ReplicaInput, StateInput};

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use crate::ids::{MemberId, Term};

/// The current term and its leader, as Raft knows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The current term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<MemberId>,
    /// Whether that is this member.
    pub is_leader: bool,
}

/// The state of a leader's followers, itself included; empty on other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Followers {
    /// Members heard from within an election timeout, by id.
    pub active: Vec<MemberId>,
    /// Members whose log is nearly as long as the leader's, by id.
    pub in_sync: Vec<MemberId>,
}

/// The memory that a member has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Memory {
    /// No restrictions.
    #[default]
    Enough,
    /// Writes that need space are admitted one at a time.
    Short,
    /// Like `Short`, and large answers are refused.
    Out,
}

/// Calls that go through the core's loop. Reads of keys do not: they run against a view, an
/// immutable snapshot of the member.
///
/// The variants are the calls of etcd v3.7, and none will be added. Any other call is a
/// [`StateInput`](crate::member::StateInput) of its own.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// `KV.Put`
    Put(pb::PutRequest),
    /// `KV.DeleteRange`
    DeleteRange(pb::DeleteRangeRequest),
    /// `KV.Txn`, unless it only reads
    Txn(pb::TxnRequest),
    /// `KV.Compact`
    Compact(pb::CompactionRequest),
    /// `Lease.LeaseGrant`
    LeaseGrant(pb::LeaseGrantRequest),
    /// `Lease.LeaseRevoke`
    LeaseRevoke(pb::LeaseRevokeRequest),
    /// One message of `Lease.LeaseKeepAlive`
    LeaseKeepAlive(pb::LeaseKeepAliveRequest),
    /// `Lease.LeaseTimeToLive`
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    /// `Lease.LeaseLeases`
    LeaseLeases(pb::LeaseLeasesRequest),
    /// `Maintenance.Alarm`
    Alarm(pb::AlarmRequest),
    /// `Maintenance.MoveLeader`
    MoveLeader(pb::MoveLeaderRequest),
    /// `Maintenance.Downgrade`
    Downgrade(pb::DowngradeRequest),
    /// A change through `Auth`, or an issued token: exactly one auth field is set.
    Auth(Box<pb::InternalRaftRequest>),
    /// `Cluster.MemberAdd`
    MemberAdd(MemberAddition),
    /// `Cluster.MemberRemove`
    MemberRemove(pb::MemberRemoveRequest),
    /// `Cluster.MemberUpdate`
    MemberUpdate(pb::MemberUpdateRequest),
    /// `Cluster.MemberPromote`
    MemberPromote(pb::MemberPromoteRequest),
}

/// `Cluster.MemberAdd`, and the new member's id, which depends on the wall clock.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberAddition {
    /// The id.
    pub id: MemberId,
    /// The call.
    pub request: pb::MemberAddRequest,
}
