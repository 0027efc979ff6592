//! Streams between members.
//!
//! ```text
//! core ── send(to, message) ──> queue (Urgent | Bulk) ──> one stream each ──> Inbound ──> core
//! └─ send_snapshot ──> rows of a pinned snapshot ──> Install stream ──> Snapshots, then core
//! ```
//!
//! Invariants
//! - Sending never waits: if a queue is full, the message is dropped and raft is told.
//! - Messages of one class to one peer arrive in the order they were sent, or not at all.
//! - Votes and heartbeats have a connection of their own; appends and snapshots cannot delay them.
//! - Messages that wait for a connection are dropped if connecting fails, since raft repeats them.
//!   Only forwarded proposals and read requests, which nothing repeats, are kept.
//! - Messages for another cluster or another member are refused, and those of another history (a
//!   different founding or restore of the cluster) are dropped.
//!
//! A stream uses the frames of `frames.rs`, or is a gRPC call if the other member cannot upgrade
//! its connection. etcd's members are spoken to in their own protocol, in `etcd/`.
//!
//! Deliberately absent: compression, acknowledgements (raft has its own).
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_transport_peers::*;

mod adapter;
mod etcd;
mod frames;
mod greetings;
mod inbound;
mod lifecycle;
pub(crate) mod member_page;
mod message_budget;
mod outbound;
mod peer_log;
mod prober;
pub(crate) mod profiles;
mod protocol;
mod routes;
mod snapshot;
mod snapshot_receiver;
mod upgrades;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::member::{EtcdGate, Facts};
use quorate_core::peer::{Class, Message, PeerMessage, raftpb};
use quorate_core::storage::StateRead;
use quorate_proto::raftpb::MessageType;
use tokio::runtime::Handle;
use tokio::sync::{SetOnce, watch};
use tracing::{info, warn};

use super::Dialer;
use crate::disk::etcd_members::EtcdMembersFile;
use crate::driver::{CoreHandle, Transport};
use crate::logging::MemberNames;
use crate::metrics::Metrics;
use message_budget::MessageBudget;
use peer_log::StreamLog;
use routes::Routes;
use snapshot::SnapshotTransfer;

pub use etcd::EtcdPages;
pub(crate) use etcd::{Versions, versions_of};
#[doc(hidden)]
pub use frames::FrameReader;
pub(crate) use greetings::{APPLIED, HISTORY};
pub(crate) use greetings::{encode_history, show_identity, take_greetings};
pub use inbound::{Inbound, PeerPort};
pub(crate) use lifecycle::SharedLifecycle;
pub(crate) use prober::{PROBING, probing_answer};
pub use snapshot::{Chunks, Snapshots};

/// Receives what peers send, and reports of failed sending.
pub trait Inbox: Send + Sync {
    /// Takes a peer's message.
    fn deliver(&self, from: MemberId, message: Message);

    /// Reports whether a snapshot was delivered.
    fn snapshot_sent(&self, to: MemberId, delivered: bool);

    /// Reports that messages to that member are being lost.
    fn unreachable(&self, to: MemberId);

    /// Reports that connections to all URLs of that member are refused.
    fn connection_refused(&self, _by: MemberId) {}

    /// Reports that another member says this one was removed from the cluster.
    fn removed(&self);

    /// Lists the members that run etcd, before their first message.
    fn etcd_members(&self, _members: Vec<MemberId>) {}

    /// Whether all members apply entries as etcd's do, so that both can share a cluster.
    fn supports_etcd_members(&self) -> bool {
        true
    }
}

impl Inbox for CoreHandle {
    fn deliver(&self, from: MemberId, message: Message) {
        CoreHandle::deliver(self, from, message);
    }

    fn snapshot_sent(&self, to: MemberId, delivered: bool) {
        CoreHandle::snapshot_sent(self, to, delivered);
    }

    fn unreachable(&self, to: MemberId) {
        CoreHandle::unreachable(self, to);
    }

    fn connection_refused(&self, by: MemberId) {
        CoreHandle::connection_refused(self, by);
    }

    fn removed(&self) {
        CoreHandle::removed(self);
    }

    fn etcd_members(&self, members: Vec<MemberId>) {
        CoreHandle::etcd_members(self, members);
    }

    fn supports_etcd_members(&self) -> bool {
        self.with_facts(Facts::knows_etcd_rules)
    }
}

/// The IDs of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The member's ID.
    pub member: MemberId,
}

/// Shared by all streams.
pub struct PeerContext {
    identity: MemberIdentity,
    metrics: Arc<Metrics>,
    /// The core's inbox and snapshots, which `Peers::attach` sets once the member is open.
    ends: SetOnce<OpenMemberParts>,
    /// Removed members, which get [`protocol::Reason::Removed`] as their only answer.
    removed: watch::Sender<BTreeSet<MemberId>>,
    /// Weak, because the streams that it keeps open hold this context.
    routes: Weak<Routes>,
    /// The peer URLs of all others, as the address book has them.
    urls: ArcSwap<BTreeMap<MemberId, Vec<String>>>,
    etcd_members: etcd::EtcdMembers,
    etcd_gate: EtcdGate,
    /// Streams that etcd's members have opened here.
    accepted: etcd::AcceptedStreams,
    /// Questions of etcd's members that wait for an answer.
    questions: etcd::Questions,
    /// This member's own peer URLs, as in the member list.
    own_urls: ArcSwap<Vec<String>>,
    /// The peer URLs of the member that opened a stream last.
    greeting: ArcSwap<Vec<String>>,
    lifecycle: OnceLock<Arc<SharedLifecycle>>,
    dialer: Dialer,
    names: MemberNames,
    log: StreamLog,
    budget: OnceLock<MessageBudget>,
}

/// The parts that exist only once the member is open.
struct OpenMemberParts {
    inbox: Arc<dyn Inbox>,
    snapshots: Arc<dyn Snapshots>,
}

impl PeerContext {
    fn budget(&self) -> &MessageBudget {
        self.budget.get_or_init(|| MessageBudget::new(None, 0))
    }

    /// Calls the inbox, which is set before the first message that anyone relies on.
    fn with_inbox(&self, what: impl FnOnce(&dyn Inbox)) {
        if let Some(ends) = self.ends.get() {
            what(ends.inbox.as_ref());
        }
    }
}

/// Sends to the other members.
pub struct Peers {
    context: Arc<PeerContext>,
    routes: Arc<Routes>,
}

impl Peers {
    /// Creates the sender without any peers; the streams will run on that runtime.
    pub fn new(
        identity: MemberIdentity,
        metrics: Arc<Metrics>,
        dialer: Dialer,
        runtime: Handle,
    ) -> Self {
        let context = |routes: &Weak<Routes>| PeerContext {
            identity,
            metrics,
            ends: SetOnce::new(),
            removed: watch::Sender::default(),
            routes: routes.clone(),
            urls: ArcSwap::default(),
            etcd_members: etcd::EtcdMembers::default(),
            etcd_gate: EtcdGate::default(),
            accepted: etcd::AcceptedStreams::default(),
            questions: etcd::Questions::default(),
            own_urls: ArcSwap::default(),
            greeting: ArcSwap::default(),
            lifecycle: OnceLock::new(),
            dialer,
            names: MemberNames::default(),
            log: StreamLog::default(),
            budget: OnceLock::new(),
        };
        let routes = Arc::new_cyclic(|routes| Routes::new(Arc::new(context(routes)), runtime));
        Self { context: Arc::clone(&routes.context), routes }
    }

    /// Bounds the memory of arriving messages. Only a call before the first stream counts.
    pub(crate) fn limit_memory(&self, limit: Option<u64>, request_bytes_max: u64) {
        let _ = self.context.budget.set(MessageBudget::new(limit, request_bytes_max));
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.context.dialer
    }

    /// Sets the receiver of messages and reports, and the source of snapshots; returns the service
    /// that receives streams. Only the first call counts.
    pub fn attach(&self, inbox: Arc<dyn Inbox>, snapshots: Arc<dyn Snapshots>) -> Inbound {
        let _ = self.context.ends.set(OpenMemberParts { inbox, snapshots: snapshots.clone() });
        Inbound::new(self.context.clone(), snapshots)
    }

    /// Replaces the membership in the address book; streams are opened and ended to match.
    pub fn set_members(&self, members: impl IntoIterator<Item = (MemberId, Vec<String>)>) {
        self.routes.update(|book| {
            book.set_members(members);
            true
        });
    }

    /// Whether messages can be sent to any other member.
    pub fn knows_others(&self) -> bool {
        !self.routes.queues.load().is_empty()
    }

    /// Begins with these members as those that run etcd, and keeps the list in that file.
    pub fn keep_etcd_members(&self, file: EtcdMembersFile, known: &[MemberId]) {
        self.context.etcd_members.keep_in(file, known);
    }

    /// Whether that member runs etcd.
    pub fn runs_etcd(&self, member: MemberId) -> bool {
        self.context.runs_etcd(member)
    }

    /// Drops members that have left the cluster from the list of those that run etcd.
    pub async fn forget_removed_members(&self) {
        self.context.forget_removed_members().await;
    }

    /// The members' names in log lines.
    pub fn names(&self) -> &MemberNames {
        &self.context.names
    }

    /// The peer URLs of the member that opened a stream last, which may not be in the member list
    /// here.
    pub fn greeting(&self) -> Arc<Vec<String>> {
        self.context.greeting.load_full()
    }

    /// Sets the removed members. Their IDs are never used again.
    pub fn set_removed(&self, removed: &[MemberId]) {
        self.context.removed.send_replace(removed.iter().copied().collect());
        self.routes.update(|book| {
            book.set_removed(removed);
            true
        });
    }
}

/// Whether this is a raft message of that type, and no rejection.
fn is_raft(message: &PeerMessage, kind: MessageType) -> bool {
    matches!(&message.message, Some(Message::Raft(raft)) if raft.r#type() == kind && !raft.reject)
}

impl Transport for Peers {
    fn send(&self, to: MemberId, message: PeerMessage) {
        let message = match message.message {
            Some(Message::Answer(answer)) if to == etcd::ASKED_OVER_HTTP => {
                return self.context.questions.resolve(answer);
            }
            message => PeerMessage { message },
        };
        let Some(class) = message.message.as_ref().map(Class::of) else { return };
        let peer_queues = self.routes.queues.load();
        let Some(queues) = peer_queues.get(&to) else { return };
        if !self.context.speaks_to(to) {
            return;
        }
        let is_heartbeat = is_raft(&message, MessageType::MsgHeartbeat);
        if is_heartbeat {
            self.context.metrics.network.asked(to);
        }
        let sent = match class {
            Class::Urgent => queues.urgent.try_send(message),
            Class::Bulk => queues.bulk.try_send(message),
            // A `MsgSnap` is sent only together with its snapshot, by `send_snapshot`.
            Class::Snapshot => return,
        };
        if sent.is_err() {
            queues.failures.add(1);
            self.context.metrics.heartbeats_lost.add(u64::from(is_heartbeat));
            self.context.with_inbox(|inbox| inbox.unreachable(to));
        }
    }

    fn send_snapshot(&self, to: MemberId, announce: raftpb::Message, snapshot: Arc<dyn StateRead>) {
        let context = self.context.clone();
        let peer_queues = self.routes.queues.load();
        let queues = peer_queues.get(&to).filter(|_| context.speaks_to(to));
        let (Some(queues), Some(ends)) = (queues, context.ends.get()) else {
            context.with_inbox(|inbox| inbox.snapshot_sent(to, false));
            return;
        };
        let urls = queues.urls.clone();
        let snapshots = ends.snapshots.clone();
        let transfer = SnapshotTransfer { to, announce, snapshot };
        let context = context.clone();
        self.routes.runtime.spawn(async move {
            let under_way = context.metrics.network.snapshot_to(to);
            let mut etcds_url = None;
            for url in urls.iter().filter(|_| context.runs_etcd(to)) {
                if etcd::is_etcd(&context.dialer, url).await {
                    etcds_url = Some(url);
                    break;
                }
            }
            let sending = async {
                let Some(url) = etcds_url else {
                    return snapshot::send(&context, &urls, transfer, snapshots).await;
                };
                let SnapshotTransfer { to, announce, snapshot } = transfer;
                etcd::send_snapshot(&context, to, url, announce, snapshot).await
            };
            // The leader sends that member nothing until it has a result.
            let sent = crate::background::catch_task("snapshot sender", sending).await;
            let sent = sent.unwrap_or_else(|| Err("its task panicked".to_owned()));
            let name = context.names.name(to);
            if let Err(reason) = &sent {
                warn!(
                    "remote-peer-id" = %to, "remote-peer-name" = name, reason,
                    "failed to send database snapshot"
                );
            } else {
                under_way.done();
                info!(
                    "remote-peer-id" = %to, "remote-peer-name" = name,
                    "sent database snapshot"
                );
            }
            context.with_inbox(|inbox| inbox.snapshot_sent(to, sent.is_ok()));
        });
    }
}
