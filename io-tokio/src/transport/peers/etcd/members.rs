//! Requests of etcd's members that concern the cluster, not raft: hashes of all keys, promotions of
//! learners, downgrades.
//!
//! See etcd v3.7.1 `server/etcdserver/corrupt.go`, `api/etcdhttp/peer.go`

use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use quorate_core::auth::{Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::ids::MemberId;
use quorate_core::{Request, View};
use quorate_proto::etcdserverpb::MemberPromoteRequest;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::compare::KeysHash;
use super::pages::Failure;
use crate::address::Url;
use crate::driver::CoreHandle;
use crate::status::code_and_text;
use crate::transport::peers::Peers;
use crate::transport::peers::member_page::member_list;

/// The path for hashes of all keys.
pub(super) const HASHES: &str = "/members/hashkv";
/// The path for promotions; the learner's ID follows, in decimal digits.
pub(super) const PROMOTIONS: &str = "/members/promote/";
/// The path that tells whether a downgrade is under way.
pub(super) const DOWNGRADE: &str = "/downgrade/enabled";

/// Timeout of a promotion by another member.
const PROMOTION_MAX: Duration = Duration::from_secs(7);
/// Largest list of members.
const MEMBERS_BYTES_MAX: usize = 1 << 20;

#[derive(Default, Deserialize)]
#[serde(default)]
struct HashRequest {
    revision: i64,
}

fn refused(refusal: Refusal) -> Failure {
    let status = match refusal {
        Refusal::MemberNotFound => StatusCode::NOT_FOUND,
        Refusal::MemberNotLearner | Refusal::LearnerNotReady => StatusCode::PRECONDITION_FAILED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let text = match refusal {
        Refusal::MemberNotFound => "membership: ID not found",
        Refusal::MemberNotLearner => "membership: can only promote a learner member",
        _ => code_and_text(refusal).1,
    };
    (status, text.to_owned())
}

/// Hashes all keys up to a revision, for a member that compares its own hash with it.
pub(super) async fn hash(core: &CoreHandle, request: Bytes) -> Result<Value, Failure> {
    let request: HashRequest = serde_json::from_slice(&request)
        .map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    let view = core.view().await.map_err(refused)?;
    let newest = view.kv().revision().get();
    let (KeysHash { hash, compact_revision }, revision) = own_hash(view, request.revision).await?;
    Ok(json!({
        "header": { "revision": newest },
        "hash": hash,
        "compact_revision": compact_revision,
        "hash_revision": revision,
    }))
}

/// Hashes all keys in `view`, a read-only snapshot of the store, up to `revision` (0 for the
/// newest). Also returns the revision that was hashed.
pub(super) async fn own_hash(view: View, revision: i64) -> Result<(KeysHash, i64), Failure> {
    let failed = |text: String| (StatusCode::INTERNAL_SERVER_ERROR, text);
    let hashing = tokio::task::spawn_blocking(move || view.kv().hash(revision));
    let hash = hashing.await.map_err(|error| failed(error.to_string()))?;
    let hash = hash.map_err(|error| match error {
        ReadError::Refused(refusal) => {
            let text = code_and_text(refusal).1;
            (StatusCode::BAD_REQUEST, text.trim_start_matches("etcdserver: ").to_owned())
        }
        ReadError::Fault(fault) => failed(fault.what),
    })?;
    let keys = KeysHash { hash: hash.hash, compact_revision: hash.compact_revision.get() };
    Ok((keys, hash.hash_revision.get()))
}

/// Promotes a learner at the request of an etcd follower. Returns the member list.
pub(super) async fn promote(
    core: &CoreHandle,
    id: &str,
    headers: &HeaderMap,
) -> Result<Value, Failure> {
    let id = id.parse().map_err(|_| {
        (StatusCode::NOT_FOUND, format!("{id} is not a member's ID in decimal digits"))
    })?;
    let token = headers.get(AUTHORIZATION).and_then(|token| token.to_str().ok());
    let facts = core.newest_facts();
    let credential = token.map_or(Credential::Nothing, Credential::Token);
    let who = core.identify_user(&facts, credential).and_then(|identified| match identified {
        Identified::As { who, .. } => Ok(who),
        Identified::NotYet(_) => Err(Refusal::InvalidAuthToken),
    });
    let answer = core.request(who, Request::MemberPromote(MemberPromoteRequest { id })).await;
    answer.map_err(refused)?;
    Ok(member_list(&core.newest_facts()))
}

impl Peers {
    /// Asks an etcd leader to promote a learner, with the token of the client that wants it.
    pub async fn promote_at(
        &self,
        leader: MemberId,
        learner: u64,
        token: Option<String>,
    ) -> Result<(), Refusal> {
        let context = &self.context;
        let asking = async {
            let url = Url::parse(context.urls_of(leader).first()?).ok()?;
            let mut request = http::Request::post(format!("{PROMOTIONS}{learner}"));
            if let Some(token) = token {
                request = request.header(AUTHORIZATION, token);
            }
            let mut request = request.body(Full::<Bytes>::default()).ok()?;
            request.headers_mut().extend(context.headers(leader));
            let answer = context.dialer.request(&url, request).await.ok()?;
            let status = answer.status();
            let body = Limited::new(answer.into_body(), MEMBERS_BYTES_MAX).collect().await.ok()?;
            Some((status, String::from_utf8_lossy(&body.to_bytes()).into_owned()))
        };
        let answer = timeout(PROMOTION_MAX, asking).await.ok().flatten();
        match answer.ok_or(Refusal::Timeout)? {
            (StatusCode::OK, _) => Ok(()),
            (StatusCode::NOT_FOUND, _) => Err(Refusal::MemberNotFound),
            (_, text) if text.contains("in sync with leader") => Err(Refusal::LearnerNotReady),
            (StatusCode::PRECONDITION_FAILED, _) => Err(Refusal::MemberNotLearner),
            _ => Err(Refusal::Timeout),
        }
    }
}

/// Whether a downgrade is under way, according to a linearizable read.
pub(super) async fn is_downgrading(core: &CoreHandle) -> Result<Value, Failure> {
    let view = core.read().await.map_err(refused)?;
    Ok(Value::Bool(view.facts().downgrade.is_some()))
}
