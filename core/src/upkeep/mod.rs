//! Proposals that the core makes by itself. They take the same path as a client's requests.
//!
//! Each part reads the replicated state and returns what should be proposed now, if anything. Only
//! the leader acts, except for publishing: every member announces its own name and URLs.
//!
//! - [`autocompact`]: compaction by age or by number of revisions.
//! - Leases expire in the lessor's own queue; `state/own_proposals.rs` proposes their revokes.
//! - [`announce`]: a member's attributes and the cluster's version, proposed again until they are
//!   applied.
//! - [`compare`]: whether all members' states are equal.
//! - [`version`]: the cluster's version.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3compactor/`, `server/etcdserver/server.go`

pub(crate) mod announce;
pub(crate) mod autocompact;
pub(crate) mod compare;
pub(crate) mod version;
