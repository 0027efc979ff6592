//! Derives the IDs and first entries of a new cluster. Each *founder*, or initial member,
//! contributes a random number, so the IDs differ from those of every earlier cluster at the same
//! addresses.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Profile;
use crate::config::Peer;
use crate::ids::MemberId;
use crate::member::Facts;
use crate::rng::mix;

/// These machines as founders, sorted by ID.
pub(super) fn of(token: &str, machines: &[&Profile]) -> Vec<Peer> {
    // An earlier release derives the IDs from the token and the URLs alone.
    let nonces = machines.iter().map(|machine| machine.nonce);
    let nonce = if nonces.clone().any(|nonce| nonce == 0) { 0 } else { cluster_of(nonces) };
    let with_id = |machine: &&Profile| {
        let id = xxh3_64_with_seed(machine.url.as_bytes(), xxh3_64(token.as_bytes()) ^ nonce);
        founder(id.max(1), vec![machine.url.clone()])
    };
    let mut founders: Vec<Peer> = machines.iter().map(with_id).collect();
    founders.sort_by_key(|founder| founder.id);
    founders
}

/// A founder publishes its name later.
pub(super) const fn founder(id: u64, peer_urls: Vec<String>) -> Peer {
    Peer { id: MemberId(id), name: String::new(), peer_urls }
}

/// The ID of the cluster that these members found.
pub(super) fn cluster_of(ids: impl Iterator<Item = u64>) -> u64 {
    ids.fold(0, |cluster, id| mix(cluster ^ id)).max(1)
}

/// Whether exactly these voters have founded that cluster with `--join`.
pub(super) fn have_founded(members: &[pb::Member], cluster: u64) -> bool {
    cluster_of(members.iter().filter(|member| !member.is_learner).map(|member| member.id))
        == cluster
}

/// Whether the voters have founded their cluster with `--join`, with those that were removed.
pub(super) fn are_founders(facts: &Facts) -> bool {
    let removed = facts.removed.iter().map(|id| id.get());
    let all: BTreeSet<u64> = facts.voters().map(|voter| voter.id).chain(removed).collect();
    let cluster = facts.cluster.get();
    have_founded(&facts.members, cluster) || cluster_of(all.into_iter()) == cluster
}

/// A key that sorts `quorate-9` before `quorate-10`.
pub(super) fn natural_order(name: &str) -> Vec<(usize, &[u8])> {
    let parts = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    parts
        .map(|part| (if part[0].is_ascii_digit() { part.len() } else { usize::MAX }, part))
        .collect()
}
