//! Says whose a timeline is. A copy of a cluster's directories has the cluster's IDs and keys, so
//! only its surroundings tell it apart: its secret, and its machines.

use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::member::Facts;

/// Most hashes in each list.
const HASHES_MAX: usize = 32;

/// The surroundings of a cluster, as hashes. An empty list is unknown, and equals each other one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Owner {
    /// The fingerprints of its secrets. During a rotation, there are two.
    #[prost(fixed64, repeated, tag = "1")]
    secrets: Vec<u64>,
    /// The addresses that the writer takes for those of its own cluster.
    #[prost(fixed64, repeated, tag = "2")]
    addresses: Vec<u64>,
    /// The addresses in its membership, which a copy takes over from its original.
    #[prost(fixed64, repeated, tag = "3")]
    members: Vec<u64>,
}

impl Owner {
    /// Describes a machine by its secrets' fingerprints, its peer URLs and its `--join`. A machine
    /// that is a member adds its facts.
    pub fn new(secrets: &[&str], urls: &[String], join: &[String], facts: Option<&Facts>) -> Self {
        let all = facts.iter().flat_map(|facts| facts.members.iter());
        let members = hashes(all.flat_map(|member| &member.peer_ur_ls));
        let mut addresses = hashes(urls.iter().chain(join));
        // Without a list, the membership is the only thing that all members have in common.
        if join.is_empty() && meet(&addresses, &members) {
            addresses.extend(&members);
        }
        let secrets = secrets.iter().take(HASHES_MAX).map(|secret| xxh3_64(secret.as_bytes()));
        Self { secrets: secrets.collect(), addresses, members }
    }

    /// Becomes the `newer` one, but keeps its secrets. A heartbeat is overwritten, and must go on
    /// showing that its timeline began with the secret of its parent.
    pub(super) fn renew(&mut self, newer: &Self) {
        let mut secrets = core::mem::take(&mut self.secrets);
        secrets.retain(|secret| !newer.secrets.contains(secret));
        self.clone_from(newer);
        self.secrets.extend(secrets.into_iter().rev().take(HASHES_MAX).rev());
    }

    pub(super) fn is_known(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Whether this one cannot have taken over from the `earlier` one: it has another secret, or
    /// none of its machines.
    pub(super) fn is_foreign_to(&self, earlier: &Self) -> bool {
        if !self.is_known() || !earlier.is_known() {
            return false;
        }
        let is_elsewhere =
            !meet(&self.addresses, &earlier.addresses) && !meet(&self.addresses, &earlier.members);
        is_elsewhere || self.has_other_secret(earlier)
    }

    /// Whether this one is foreign, and has the data of the `earlier` one. A cluster that has
    /// replaced all its machines while the bucket was away has other members, too.
    pub(super) fn is_copy_of(&self, earlier: &Self) -> bool {
        let has_moved_on = !self.members.is_empty() && !meet(&self.members, &earlier.members);
        self.is_foreign_to(earlier) && (!has_moved_on || self.has_other_secret(earlier))
    }

    fn has_other_secret(&self, other: &Self) -> bool {
        let have_secrets = !self.secrets.is_empty() && !other.secrets.is_empty();
        have_secrets && !meet(&self.secrets, &other.secrets)
    }

    /// Whether both are known, and each could have taken over from the other.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let are_known = self.is_known() && other.is_known();
        are_known && !self.is_foreign_to(other) && !other.is_foreign_to(self)
    }
}

/// An address that only turns TLS on or off stays the same.
fn hashes<'a>(urls: impl Iterator<Item = &'a String>) -> Vec<u64> {
    let places = urls.map(|url| url.split_once("://").map_or(url.as_str(), |(_, place)| place));
    places.take(HASHES_MAX).map(|place| xxh3_64(place.as_bytes())).collect()
}

fn meet(one: &[u64], other: &[u64]) -> bool {
    one.iter().take(2 * HASHES_MAX).any(|hash| other.contains(hash))
}
