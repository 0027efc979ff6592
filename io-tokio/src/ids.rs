//! Derives the IDs of members and clusters, as etcd does.
//!
//! ```text
//! member id  = sha1(sorted peer URLs, joined ++ token)[..8]
//! cluster id = sha1(all member ids ascending, 8 bytes each)[..8]      both big endian
//! ```
//!
//! See etcd v3.7.1 `server/etcdserver/api/membership/member.go`

use std::collections::BTreeSet;

use quorate_core::ids::{ClusterId, MemberId};
use sha1::{Digest, Sha1};

/// Hashes a member's peer URLs and the cluster's token to the member's id.
pub fn member_id(peer_urls: &[String], token: &str) -> MemberId {
    let mut sorted = peer_urls.to_vec();
    sorted.sort();
    let mut hash = Sha1::new();
    for url in sorted {
        hash.update(url.as_bytes());
    }
    hash.update(token.as_bytes());
    MemberId(first_eight(hash))
}

/// Hashes the ids of the initial members to the cluster's id.
pub fn cluster_id(members: impl IntoIterator<Item = MemberId>) -> ClusterId {
    let sorted: BTreeSet<MemberId> = members.into_iter().collect();
    let mut hash = Sha1::new();
    for member in sorted {
        hash.update(member.get().to_be_bytes());
    }
    ClusterId(first_eight(hash))
}

fn first_eight(hash: Sha1) -> u64 {
    let digest = hash.finalize();
    digest.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}
