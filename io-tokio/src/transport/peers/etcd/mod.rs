//! Speaks with etcd's members in their protocol, over HTTP/1.1 on the same peer port.
//!
//! ```text
//!                GET /raft/stream/msgapp/<own ID>     answered by appends without end
//!   this member ---------------------------------> etcd member
//!                GET /raft/stream/message/<own ID>    answered by all other messages
//!
//!                the same two the other way round; POST /raft until a stream is open
//!   this member <--------------------------------- etcd member
//!                POST /raft/snapshot                  a message, then a bbolt file
//! ```
//!
//! The receiver opens each stream. The protocol is chosen for each member when connecting: a
//! member that does not answer in HTTP/2, and whose `/version` does not name Quorate, runs etcd.
//!
//! Invariants
//! - A stream that is silent for [`SILENCE_MAX`] is closed, so both sides send heartbeats.
//! - Only members whose peer URLs are known here get streams. A removed member gets status 410,
//!   which etcd takes as proof of its removal.
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/`

mod accepted;
mod compare;
mod dialed;
mod frames;
mod link;
mod members;
mod pages;
mod program;
mod questions;
mod sent_snapshot;

use std::time::Duration;

use http::HeaderMap;
use http::header::HeaderValue;
use quorate_core::ids::MemberId;
use serde::Deserialize;

use super::PeerContext;
use crate::address::Url;
use crate::transport::Dialer;
use crate::version;

pub(super) use accepted::AcceptedStreams;
pub(super) use link::Link;
pub use pages::EtcdPages;
pub(super) use pages::parse_greeting;
pub(super) use program::EtcdMembers;
pub(super) use questions::{ASKED_OVER_HTTP, Questions};
pub(super) use sent_snapshot::send as send_snapshot;

/// A stream without a byte for that long is dead.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A snapshot transfer without progress for that long is aborted.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Interval of heartbeats on a stream.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1_666);
/// Timeout of the request for `/version`, which tells whether a member runs etcd.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Largest response to that request.
const ANSWER_BYTES_MAX: usize = 4 << 10;
/// The oldest version of a cluster that this member can be in.
const CLUSTER_VERSION_MIN: &str = "3.0.0";

/// Why there is no exchange with an etcd member yet.
const OLD_RULES: &str = "the members of Quorate have not yet agreed to apply entries as etcd does: \
                         start those that are absent, and upgrade any that run release 0701b81";

/// Names of etcd's headers.
mod names {
    pub(super) const FROM: &str = "x-server-from";
    pub(super) const VERSION: &str = "x-server-version";
    pub(super) const CLUSTER_VERSION_MIN: &str = "x-min-cluster-version";
    pub(super) const CLUSTER: &str = "x-etcd-cluster-id";
    pub(super) const TO: &str = "x-raft-to";
    pub(super) const PEER_URLS: &str = "x-peerurls";
}

/// Whether an etcd member answers at that URL.
pub(super) async fn is_etcd(dialer: &Dialer, url: &str) -> bool {
    match Url::parse(url) {
        Ok(url) => versions_of(dialer, &url).await.is_some_and(|versions| versions.is_etcds()),
        Err(_) => false,
    }
}

/// What a member says of its versions.
#[derive(Deserialize)]
pub(crate) struct Versions {
    #[serde(rename = "etcdserver")]
    pub(crate) server: String,
    /// The cluster's version, `X.Y.0`; something else until the members have agreed on one.
    #[serde(rename = "etcdcluster", default)]
    cluster: String,
    #[serde(default)]
    quorate: Option<String>,
}

impl Versions {
    /// The cluster's version. A new cluster has none, or the lowest, until all members have
    /// started: until then, the answering member's own version is returned.
    pub(crate) fn of_cluster(&self) -> &str {
        let is_decided = self.cluster.starts_with("3.") && self.cluster != CLUSTER_VERSION_MIN;
        if is_decided { &self.cluster } else { &self.server }
    }

    /// Whether it runs etcd.
    pub(crate) const fn is_etcds(&self) -> bool {
        self.quorate.is_none()
    }
}

/// Asks the member at that URL for its versions; `None` if it does not answer.
pub(crate) async fn versions_of(dialer: &Dialer, url: &Url) -> Option<Versions> {
    let request = dialer.get(url, "/version", ANSWER_BYTES_MAX);
    let answer = tokio::time::timeout(ANSWER_MAX, request).await.ok()?.ok()?;
    serde_json::from_slice(answer.body()).ok()
}

impl PeerContext {
    /// Refuses to exchange messages with etcd until all members apply entries as it does.
    fn check_rules(&self) -> Result<(), &'static str> {
        let knows_rules = self.ends.get().is_none_or(|ends| ends.inbox.supports_etcd_members());
        if self.etcd_gate.is_open(knows_rules) { Ok(()) } else { Err(OLD_RULES) }
    }

    /// Returns the peer URLs of another member.
    fn urls_of(&self, member: MemberId) -> Vec<String> {
        self.urls.load().get(&member).cloned().unwrap_or_default()
    }

    /// Returns the headers that say who sends a request to `to`.
    fn headers(&self, to: MemberId) -> HeaderMap {
        let hex = |id: u64| format!("{id:x}");
        let urls = self.own_urls.load().join(",");
        let all = [
            (names::FROM, hex(self.identity.member.get())),
            (names::VERSION, version::ETCD.to_owned()),
            (names::CLUSTER_VERSION_MIN, CLUSTER_VERSION_MIN.to_owned()),
            (names::CLUSTER, hex(self.identity.cluster.get())),
            (names::TO, hex(to.get())),
            (names::PEER_URLS, urls),
        ];
        let valid = all.into_iter().filter_map(|(name, text)| {
            Some((http::HeaderName::from_static(name), HeaderValue::from_str(&text).ok()?))
        });
        valid.collect()
    }
}
