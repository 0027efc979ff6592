//! The IDs and first entries of a new cluster. They follow from the token and the founders' URLs
//! alone, so a founder that is late or starts again comes to the same result.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::Peer;
use crate::ids::MemberId;
use crate::rng::mix;

/// The founders at these URLs, sorted by ID. Each publishes its name later.
pub(super) fn at<'a>(token: &str, urls: impl Iterator<Item = &'a String>) -> Vec<Peer> {
    let founder = |url: &String| {
        let id = xxh3_64_with_seed(url.as_bytes(), xxh3_64(token.as_bytes())).max(1);
        Peer { id: MemberId(id), name: String::new(), peer_urls: vec![url.clone()] }
    };
    let mut founders: Vec<Peer> = urls.map(founder).collect();
    founders.sort_by_key(|founder| founder.id);
    founders
}

/// The ID of the cluster that these members found.
pub(super) fn cluster_of(ids: impl Iterator<Item = u64>) -> u64 {
    ids.fold(0, |cluster, id| mix(cluster ^ id)).max(1)
}

/// Whether exactly these voters have founded that cluster with `--join`.
pub(super) fn have_founded(members: &[pb::Member], cluster: u64) -> bool {
    cluster_of(members.iter().filter(|it| !it.is_learner).map(|it| it.id)) == cluster
}

/// A key that sorts `quorate-9` before `quorate-10`.
pub(super) fn natural_order(name: &str) -> Vec<(usize, &[u8])> {
    let parts = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    parts.map(|it| (if it[0].is_ascii_digit() { it.len() } else { usize::MAX }, it)).collect()
}
