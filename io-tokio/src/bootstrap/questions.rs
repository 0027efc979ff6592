//! Asks a peer the core's [`Question`], with pages that etcd's members serve, too.
//!
//! A *history* is everything that one cluster has committed since it was founded or restored.
//!
//! ```text
//!   GET /members          its cluster and members; from Quorate also its history
//!   GET /members/hashkv   its revision, if that is needed and it tells no history
//! ```
//!
//! See etcd v3.7.1 `server/etcdserver/cluster_util.go`

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full, Limited};
use quorate_core::ids::ClusterId;
use quorate_core::lifecycle::Input;
use quorate_core::membership::MemberRecord;
use quorate_core::start::Question;
use serde_json::Value;
use tokio::time::timeout;

use super::resolve;
use crate::address::Url;
use crate::transport::Dialer;
use crate::transport::peers::member_page::{ANSWER_BYTES_MAX, ANSWER_MAX, CLUSTER, ask};

/// Sends the question to its peer, and returns the outcome as an input for the core. `own` has the
/// peer URLs that this member advertises.
pub(super) async fn answer(
    dialer: &Dialer,
    own: &[Url],
    Question { url, needs_revision }: Question,
) -> Input {
    let mut identity = None;
    let asking = async {
        let url = Url::parse(&url).map_err(|error| error.to_string())?;
        let (mut answer, shown) = ask(dialer, &url).await?;
        identity = shown;
        answer.own_urls = find_own_urls(own, &answer.members).await;
        if needs_revision && answer.history.is_none() && !answer.members.is_empty() {
            let outcome = timeout(ANSWER_MAX, revision(dialer, &url, answer.cluster)).await;
            answer.revision = outcome.ok().flatten();
        }
        Ok(answer)
    };
    let outcome = asking.await;
    Input::Answered { url, outcome, identity }
}

async fn revision(dialer: &Dialer, url: &Url, cluster: ClusterId) -> Option<u64> {
    let request = Request::get("/members/hashkv").header(CLUSTER, cluster.to_string());
    let request = request.body(Full::new(Bytes::from_static(b"{}"))).ok()?;
    let body = dialer.request(url, request).await.ok()?.into_body();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.ok()?.to_bytes();
    serde_json::from_slice::<Value>(&body).ok()?["header"]["revision"].as_u64()
}

/// Finds this member's URLs in a peer's member list: those of a member whose URLs are all in `own`,
/// or else all URLs that resolve to the same address as one in `own`.
async fn find_own_urls(own: &[Url], members: &[MemberRecord]) -> Vec<String> {
    let texts = |member: &MemberRecord| member.peer_urls.clone();
    let is_own = |text: &String| Url::parse(text).is_ok_and(|url| own.contains(&url));
    let is_literal = |urls: &Vec<String>| !urls.is_empty() && urls.iter().all(is_own);
    if let Some(urls) = members.iter().map(texts).find(is_literal) {
        return urls;
    }
    let (own, all): (_, Vec<String>) = (own.to_vec(), members.iter().flat_map(texts).collect());
    // Raft's event loop runs on this thread, and must not wait for a name server.
    let resolving = tokio::task::spawn_blocking(move || {
        let addresses: Vec<_> = own.iter().filter_map(resolve).collect();
        let leads_here = |url: Url| {
            own.contains(&url) || resolve(&url).is_some_and(|at| addresses.contains(&at))
        };
        all.into_iter().filter(|text| Url::parse(text).is_ok_and(leads_here)).collect()
    });
    resolving.await.unwrap_or_default()
}
