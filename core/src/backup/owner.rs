//! Identifies the cluster that writes a timeline, the backup of one cluster history.
//!
//! A copy of a cluster's data directories has the same IDs and keys as the original. Only its
//! environment tells it apart: the cluster secret, and the addresses of its machines.

use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::member::Facts;

/// Most hashes in each list.
const HASHES_MAX: usize = 32;

/// The secrets and addresses of a cluster, as hashes. An empty list means unknown, and matches any
/// other list.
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
    /// that is a member passes `facts`, from which the membership is read.
    pub fn new(secrets: &[&str], urls: &[String], join: &[String], facts: Option<&Facts>) -> Self {
        let all = facts.iter().flat_map(|facts| facts.members.iter());
        let members = hashes(all.flat_map(|member| &member.peer_ur_ls));
        let mut addresses = hashes(urls.iter().chain(join));
        // Without `--join`, the membership is the only thing that all members have in common.
        if join.is_empty() && intersect(&addresses, &members) {
            addresses.extend(&members);
        }
        let secrets = secrets.iter().take(HASHES_MAX).map(|secret| xxh3_64(secret.as_bytes()));
        Self { secrets: secrets.collect(), addresses, members }
    }

    /// Takes the values of `newer`, but also keeps the earlier secrets. The heartbeat object that
    /// names the owner is overwritten, and must still show that its timeline began with the secret
    /// of its parent.
    pub(super) fn renew(&mut self, newer: &Self) {
        let mut secrets = core::mem::take(&mut self.secrets);
        secrets.retain(|secret| !newer.secrets.contains(secret));
        self.clone_from(newer);
        self.secrets.extend(secrets.into_iter().rev().take(HASHES_MAX).rev());
    }

    pub(super) fn is_known(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Whether this cluster cannot be a continuation of `earlier`: it has another secret, or none
    /// of the same machines.
    pub(super) fn is_foreign_to(&self, earlier: &Self) -> bool {
        if !self.is_known() || !earlier.is_known() {
            return false;
        }
        let is_elsewhere = !intersect(&self.addresses, &earlier.addresses)
            && !intersect(&self.addresses, &earlier.members);
        is_elsewhere || self.has_other_secret(earlier)
    }

    /// Whether this cluster is foreign to `earlier` and runs on a copy of its data. A cluster that
    /// has replaced all its machines while the bucket was unreachable is no copy; it differs in
    /// that its membership has changed too.
    pub(super) fn is_copy_of(&self, earlier: &Self) -> bool {
        let has_moved_on = !self.members.is_empty() && !intersect(&self.members, &earlier.members);
        self.is_foreign_to(earlier) && (!has_moved_on || self.has_other_secret(earlier))
    }

    fn has_other_secret(&self, other: &Self) -> bool {
        let have_secrets = !self.secrets.is_empty() && !other.secrets.is_empty();
        have_secrets && !intersect(&self.secrets, &other.secrets)
    }

    /// Whether both are known, and each could have taken over from the other.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let are_known = self.is_known() && other.is_known();
        are_known && !self.is_foreign_to(other) && !other.is_foreign_to(self)
    }
}

/// Hashes URLs without their scheme, so that turning TLS on or off does not change the hash.
fn hashes<'a>(urls: impl Iterator<Item = &'a String>) -> Vec<u64> {
    let places = urls.map(|url| url.split_once("://").map_or(url.as_str(), |(_, place)| place));
    places.take(HASHES_MAX).map(|place| xxh3_64(place.as_bytes())).collect()
}

fn intersect(one: &[u64], other: &[u64]) -> bool {
    one.iter().take(2 * HASHES_MAX).any(|hash| other.contains(hash))
}
