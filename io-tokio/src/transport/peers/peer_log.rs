//! Lines of the log about other members, in etcd's words: scripts look for them.
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/`

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::ids::{ClusterId, MemberId};
use tracing::{info, warn};

use super::member_page::ask;
use super::protocol::Reason;
use super::{MemberIdentity, PeerContext, versions_of};
use crate::address::Url;
use crate::logging::LastLogged;
use crate::mutex::Mutex;
use crate::transport::DialError;
use crate::transport::refusal_log::HTTP1_PROXY_ADVICE;

/// Kind of a stream. etcd has two, and names them in its lines.
const STREAM: &str = "stream Message";
/// The time that a new peer has to open its data, before its silence is worth a warning.
const START_MAX: Duration = Duration::from_secs(20);

/// Log lines about streams that others opened.
#[derive(Default)]
pub(super) struct StreamLog {
    /// Open streams of each member.
    open: Mutex<BTreeMap<MemberId, usize>>,
    /// Limits the log lines about refused streams, because a refused member tries again at once.
    refused: Mutex<LastLogged<(u64, Reason)>>,
    /// Members that could not be reached, and are not known to speak HTTP/2 since.
    unreachable: Mutex<BTreeSet<MemberId>>,
    behind_proxy: Mutex<LastLogged<MemberId>>,
    /// Peers that may still be starting, each with the time at which it became known.
    new_peers: Mutex<BTreeMap<MemberId, Instant>>,
}

impl StreamLog {
    /// Notes a new peer.
    pub(super) fn begin_start(&self, peer: MemberId) {
        let mut new_peers = self.new_peers.lock();
        new_peers.retain(|_, since| since.elapsed() < START_MAX);
        new_peers.insert(peer, Instant::now());
    }

    /// Stops treating the peer as starting, after a failure that a slow start cannot explain.
    pub(super) fn end_start(&self, peer: MemberId) {
        self.new_peers.lock().remove(&peer);
    }

    pub(super) fn may_be_starting(&self, peer: MemberId) -> bool {
        self.new_peers.lock().get(&peer).is_some_and(|since| since.elapsed() < START_MAX)
    }
}

/// A stream that another member opened. Its start and its end are logged.
pub(super) struct AcceptedStream<'a> {
    context: &'a PeerContext,
    from: MemberId,
    kind: &'static str,
    /// Why it ended.
    pub(super) error: String,
}

impl<'a> AcceptedStream<'a> {
    pub(super) fn new(context: &'a PeerContext, from: MemberId) -> Self {
        Self::of_kind(context, from, STREAM)
    }

    /// Like `new`, for a stream that this member opened to read from an etcd member.
    pub(super) fn of_kind(context: &'a PeerContext, from: MemberId, kind: &'static str) -> Self {
        let mut open = context.log.open.lock();
        let streams = open.entry(from).or_default();
        *streams += 1;
        let name = context.names.name(from);
        if *streams == 1 {
            info!("peer-id" = %from, "remote-peer-name" = name, "peer became active");
        }
        info!(
            "stream-reader-type" = kind, "local-member-id" = %context.identity.member,
            "remote-peer-id" = %from, "remote-peer-name" = name,
            "established TCP streaming connection with remote peer"
        );
        Self { context, from, kind, error: "EOF".to_owned() }
    }
}

impl Drop for AcceptedStream<'_> {
    fn drop(&mut self) {
        let mut open = self.context.log.open.lock();
        if let Entry::Occupied(mut streams) = open.entry(self.from) {
            *streams.get_mut() -= 1;
            if *streams.get() == 0 {
                streams.remove();
            }
        }
        warn!(
            "stream-reader-type" = self.kind, "local-member-id" = %self.context.identity.member,
            "remote-peer-id" = %self.from, "remote-peer-name" = self.context.names.name(self.from),
            error = self.error,
            "lost TCP streaming connection with remote peer"
        );
    }
}

impl PeerContext {
    /// Logs why a stream is refused, once a minute for each sender.
    pub(super) fn log_refusal(&self, cluster: u64, from: u64, to: u64, reason: Reason) {
        let mut refused = self.log.refused.lock();
        if !refused.is_due((from, reason)) {
            return;
        }
        let MemberIdentity { cluster: own_cluster, member: own } = self.identity;
        let from = MemberId(from);
        let to = MemberId(to);
        match reason {
            Reason::OtherCluster => warn!(
                "local-member-id" = %own, "local-member-cluster-id" = %own_cluster,
                "remote-peer-server-name" = %from, "remote-peer-cluster-id" = %ClusterId(cluster),
                advice = "a member of another cluster has this member's URL: correct it there, in \
                          --initial-cluster or with `member update`. A member that was added to a \
                          cluster must first start with --initial-cluster-state existing. With \
                          --join, see `cluster status` instead",
                "request cluster ID mismatch"
            ),
            Reason::OtherMember => warn!(
                "local-member-id" = %own, "remote-peer-id-stream-handler" = %own,
                "remote-peer-id-header" = %to, "remote-peer-id-from" = %from,
                "cluster-id" = %own_cluster,
                advice = "the others know another member at this URL: check --data-dir here, and \
                          the URLs in `member list`",
                "ignored streaming request; ID mismatch"
            ),
            Reason::Removed => warn!(
                "local-member-id" = %own, "remote-peer-id-stream-handler" = %own,
                "remote-peer-id-from" = %from,
                "rejected stream from remote peer because it was removed"
            ),
            reason => warn!("remote-peer-id" = %from, error = reason.text(), "rejected stream"),
        }
    }
}

impl PeerContext {
    /// Logs if a member of Quorate that has just answered over HTTP/1.1 cannot be reached over
    /// HTTP/2, nor by an upgrade.
    pub(super) async fn log_http1_proxy(&self, member: MemberId, url: &str) {
        let unreachable = || self.log.unreachable.lock();
        if !unreachable().remove(&member) {
            return;
        }
        let Ok(parsed) = Url::parse(url) else { return };
        if versions_of(&self.dialer, &parsed).await.is_some_and(|versions| versions.is_etcds()) {
            return;
        }
        let Err(error) = super::upgrades::channel(&self.dialer, url).await else { return };
        unreachable().insert(member);
        let mut logged = self.log.behind_proxy.lock();
        if matches!(error, DialError::Silent(_) | DialError::Handshake(_)) && logged.is_due(member)
        {
            warn!(
                "remote-peer-id" = %member, "remote-peer-name" = self.names.name(member), url,
                %error, advice = HTTP1_PROXY_ADVICE,
                "remote peer is behind a proxy that speaks only HTTP/1.1"
            );
        }
    }
}

/// Messages to a peer that were lost.
pub(super) struct Failure {
    pub(super) to: MemberId,
    pub(super) url: String,
    /// The event, for operators.
    pub(super) event: String,
    /// The cause.
    pub(super) error: String,
    /// Whether a server answered, which may belong to another cluster.
    pub(super) has_answered: bool,
    /// Whether the failure is normal for a peer that is still starting.
    pub(super) is_expected: bool,
}

impl Failure {
    pub(super) async fn log(self, context: Arc<PeerContext>) {
        let Self { to, url, event, error, has_answered, is_expected } = self;
        let MemberIdentity { cluster, member } = context.identity;
        {
            let (mut unreachable, members) = (context.log.unreachable.lock(), context.urls.load());
            unreachable.retain(|member| members.contains_key(member));
            unreachable.insert(to);
        }
        let other = if has_answered { other_cluster(&context, &url).await } else { None };
        let name = context.names.name(to);
        if is_expected && other.is_none() {
            info!(
                "peer-id" = %to, "remote-peer-name" = name, url, event, reason = error,
                "waiting for a peer that may still be starting"
            );
            return;
        }
        let Some(other) = other else {
            warn!(
                "peer-id" = %to, "remote-peer-name" = name, url, event, error,
                "peer became inactive (message send to peer failed)"
            );
            return;
        };
        warn!(
            "remote-peer-id" = %to, "remote-peer-name" = name, "remote-peer-cluster-id" = %other,
            "local-member-id" = %member, "local-member-cluster-id" = %cluster, url,
            error = "cluster ID mismatch",
            advice = "a member of another cluster answers at this URL: correct it in \
                      --initial-cluster or with `member update`. If both should be one cluster, \
                      the one that has never served must start on a new, empty directory with \
                      --initial-cluster-state existing. With --join, see `cluster status` instead",
            "request sent was ignored by remote peer due to cluster ID mismatch"
        );
    }
}

/// The cluster of the server at that URL, if it is another one. This also works with an etcd
/// member.
async fn other_cluster(context: &PeerContext, url: &str) -> Option<ClusterId> {
    let (running, _) = ask(&context.dialer, &Url::parse(url).ok()?).await.ok()?;
    let is_known = !running.members.is_empty();
    (is_known && running.cluster != context.identity.cluster).then_some(running.cluster)
}
