//! Compares this member's keys with those of the others each minute, while some run etcd. A member
//! that a majority contradicts stops serving. A cluster without etcd members does not need this:
//! its members compare a running hash of all writes.

use std::time::Duration;

use futures_util::future::join_all;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::MemberId;
use quorate_core::member::StateInput;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, warn};

use super::ANSWER_BYTES_MAX;
use super::members::{HASHES, own_hash};
use crate::address::Url;
use crate::driver::CoreHandle;
use crate::transport::peers::{PeerContext, Peers};

/// Time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(60);
/// Time in which the others apply what this member has applied.
const CATCH_UP: Duration = Duration::from_secs(1);
/// Timeout of a member's hash, for which it reads all its keys.
const HASH_MAX: Duration = Duration::from_secs(50);

/// The hash of all keys up to a revision, and the compaction revision from which the hash starts.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub(super) struct KeysHash {
    pub(super) hash: u32,
    #[serde(default)]
    pub(super) compact_revision: i64,
}

/// A member's answer.
#[derive(Deserialize)]
struct HashResponse {
    #[serde(flatten)]
    keys: KeysHash,
    #[serde(default)]
    hash_revision: i64,
}

/// The outcome of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    /// Every other voting member has the same hash.
    Equal,
    /// No hash differs, but some are missing or cannot be compared.
    Unknown,
    /// Hashes differ, and no majority agrees on one.
    Split,
    /// A majority of the voting members has other keys than this one.
    Outvoted,
}

/// Compares `own` with the hashes of all other voting members, in which `None` stands for a missing
/// answer. Two hashes are comparable only if they have the same compaction revision.
fn compare(own: KeysHash, others: &[Option<KeysHash>], voters: usize) -> Comparison {
    if others.iter().all(|hash| *hash == Some(own)) {
        return Comparison::Equal;
    }
    let is_comparable = |hash: &&KeysHash| hash.compact_revision == own.compact_revision;
    let different: Vec<&KeysHash> =
        others.iter().flatten().filter(is_comparable).filter(|hash| **hash != own).collect();
    let count = |hash: &KeysHash| different.iter().filter(|other| **other == hash).count();
    match different.iter().any(|hash| count(hash) > voters / 2) {
        true => Comparison::Outvoted,
        false if different.is_empty() => Comparison::Unknown,
        false => Comparison::Split,
    }
}

impl Peers {
    /// Compares periodically, and never returns. A difference is acted on only when it is found
    /// twice in a row.
    pub async fn compare_with_etcd(&self, core: &CoreHandle) {
        loop {
            sleep(INTERVAL).await;
            if self.context.etcd_members.known().is_empty() {
                continue;
            }
            let found = self.context.compare_now(core).await;
            if found == Comparison::Equal || self.context.compare_now(core).await != found {
                continue;
            }
            if found == Comparison::Unknown {
                warn!(
                    advice = "check that all members answer, and compare them with `endpoint \
                              hashkv`",
                    "cannot compare this member's keys with those of all others"
                );
                continue;
            }
            if found == Comparison::Split {
                warn!(
                    advice = "compare them with `endpoint hashkv`, and replace the member that \
                              differs",
                    "members have different keys, and no majority agrees"
                );
                continue;
            }
            let what = "this member's keys differ from those of a majority; remove it from the \
                        cluster, delete its data, and add it again";
            error!(error = what, "this member stops serving");
            core.send_to_state(StateInput::Damaged { fault: StorageFault::new(what.to_owned()) });
        }
    }
}

impl PeerContext {
    async fn compare_now(&self, core: &CoreHandle) -> Comparison {
        let Ok(view) = core.view().await else { return Comparison::Unknown };
        let revision = view.kv().revision().get();
        let facts = view.facts().clone();
        let Ok((own, _)) = own_hash(view, revision).await else { return Comparison::Unknown };
        sleep(CATCH_UP).await;
        let voters: Vec<_> = facts.voters().collect();
        // For the revision of a compaction, etcd answers with its hash from before that compaction.
        // So ask for 0, which means the newest revision.
        let wanted = if revision == own.compact_revision { 0 } else { revision };
        let ids = voters.iter().map(|member| MemberId(member.id));
        let hashes = ids.filter(|member| *member != self.identity.member).map(async |member| {
            for url in self.urls_of(member) {
                let error = match timeout(HASH_MAX, self.hash_of(member, &url, wanted)).await {
                    Ok(Ok(answer)) => {
                        return (answer.hash_revision == revision).then_some(answer.keys);
                    }
                    Ok(Err(error)) => error,
                    Err(late) => late.to_string(),
                };
                debug!("remote-peer-id" = %member, error, "no hash to compare");
            }
            None
        });
        compare(own, &join_all(hashes).await, voters.len())
    }

    async fn hash_of(
        &self,
        member: MemberId,
        url: &str,
        revision: i64,
    ) -> Result<HashResponse, String> {
        let url = Url::parse(url).map_err(|error| error.to_string())?;
        let body = Full::new(Bytes::from(json!({ "revision": revision }).to_string()));
        let mut request = Request::get(HASHES).body(body).map_err(|error| error.to_string())?;
        request.headers_mut().extend(self.headers(member));
        let answer = self.dialer.request(&url, request).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        if status != StatusCode::OK {
            return Err(String::from_utf8_lossy(&body).trim().to_owned());
        }
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_is_right_and_other_compactions_say_nothing() {
        let hash = |hash, compact_revision| Some(KeysHash { hash, compact_revision });
        let own = KeysHash { hash: 7, compact_revision: 3 };
        assert_eq!(compare(own, &[hash(7, 3), hash(7, 3)], 3), Comparison::Equal);
        assert_eq!(compare(own, &[None, None], 3), Comparison::Unknown);
        assert_eq!(compare(own, &[hash(7, 3), None], 3), Comparison::Unknown);
        assert_eq!(compare(own, &[hash(8, 4), hash(8, 4)], 3), Comparison::Unknown);
        assert_eq!(compare(own, &[hash(8, 3), None], 3), Comparison::Split);
        assert_eq!(compare(own, &[hash(8, 3), hash(7, 3)], 3), Comparison::Split);
        assert_eq!(compare(own, &[hash(8, 3), hash(9, 3)], 3), Comparison::Split);
        assert_eq!(compare(own, &[hash(8, 3), hash(8, 3)], 3), Comparison::Outvoted);
        assert_eq!(compare(own, &[hash(8, 3)], 1), Comparison::Outvoted, "a learner's");
    }
}
