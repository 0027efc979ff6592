//! Serves an opened member at its ports, and stops it.
//!
//! A member's *attributes* are its name and client URLs, which it publishes through Raft at each
//! start. Its *facts* are a read-only copy of its status: leader, members, sizes and alarms.
//!
//! ```text
//! start   peers served -> attributes published, a leader known -> clients served
//! end     leadership handed over -> open calls finished -> member stopped
//! ```
//!
//! [`embed`](crate::embed) opens the member and runs this on a thread. `process` adds what only a
//! standalone program may do, such as handling signals.
//!
//! Invariants
//! - No client is served before this member's attributes are committed and it knows a leader.
//!   Until then, `early_ports` answers probes and operators.
//! - A shutdown takes less than one and a half seconds, unless the log is not read. An embedded
//!   member also waits for its disk.
//!
//! See etcd v3.7.1 `server/embed/etcd.go`

#[doc(hidden)]
pub use crate::released::server::*;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_core::ids::MemberId;
use quorate_core::member::Facts;
use rustix::process::{Resource, getrlimit};
use tracing::{info, warn};

use crate::address::Address;
use crate::backup;
use crate::cli::settings::Settings;
use crate::console::{Console, MemberPoll, ServiceList};
use crate::driver::CoreHandle;
use crate::gateway::Gateway;
use crate::grpc::{
    HeavyReads, Limits, PartialMessages, Passwords, Replies, ServiceContext, Services,
    audit_members,
};
use crate::http::{Hosts, Pages, Surface};
use crate::member::StopMode;
use crate::memory;
use crate::metrics::{Metrics, Traffic};
use crate::queue_limits::{ARRIVING_BYTES_MAX, REPLY_BYTES_MAX};
use crate::spans::Spans;
use crate::tokens::Tokens;
use crate::transport::listen::{Connections, Http2};
use crate::transport::peers::SharedLifecycle;
use crate::transport::peers::{Inbound, PeerPort, Peers};
use crate::transport::{Dialer, IoThreads};
use crate::units::show_duration;

mod early_ports;
mod flags_page;
pub(crate) mod lifecycle_log;
mod ports;
mod router;
#[cfg(test)]
mod tests;

pub(crate) use early_ports::EarlyPorts;
pub use ports::{Keyrings, Ports};
pub use router::{HttpResponder, Port, serve};

pub use crate::member::{Ended, Member};

/// Timeout of a leadership transfer at shutdown.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// Timeout for open connections to finish.
const DRAIN_MAX: Duration = Duration::from_millis(400);
/// Interval of polling the facts until they list any members.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the transport gets the list of members.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(200);
/// Time in which a removed member still receives and applies its removal.
const REMOVAL_APPLIED_MAX: Duration = Duration::from_secs(1);

/// The reason why a server ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// It received this signal.
    Signal(i32),
    /// Its member ended.
    Member(Ended),
}

/// A server that runs a member.
#[non_exhaustive]
pub struct MemberServer<'a> {
    /// Its settings.
    pub settings: &'a Settings,
    /// Its metrics.
    pub metrics: Arc<Metrics>,
    /// Issues and checks auth tokens.
    pub tokens: Tokens,
    /// Exports tracing spans, if configured.
    pub spans: Option<Spans>,
    /// Connects to the other members.
    pub dialer: Dialer,
    /// The threads that serve connections of peers.
    pub peer_threads: &'a IoThreads,
    /// The threads that serve connections of clients.
    pub io_threads: &'a IoThreads,
    /// Connects the backup's thread with its gRPC service.
    pub(crate) backup_control: backup::Control,
    /// Answers at the ports until the member does. Without it, connections wait in the backlog.
    pub(crate) early: Option<&'a EarlyPorts>,
}

/// The parts that answer clients, peers and browsers.
struct Responders {
    services: Services,
    inbound: Inbound,
    console: Option<Console>,
    lifecycle: Option<Arc<SharedLifecycle>>,
}

impl<'a> MemberServer<'a> {
    /// Creates a server with simple tokens that exports no spans.
    pub fn new(
        settings: &'a Settings,
        metrics: Arc<Metrics>,
        dialer: Dialer,
        peer_threads: &'a IoThreads,
        io_threads: &'a IoThreads,
    ) -> Self {
        Self {
            settings,
            metrics,
            tokens: Tokens::Simple,
            spans: None,
            dialer,
            peer_threads,
            io_threads,
            backup_control: backup::Control::default(),
            early: None,
        }
    }

    /// Serves until `requested` resolves (`None`), the member ends, or all ports fail. Then stops
    /// the member. Calls `on_ready` when clients are served.
    pub(crate) async fn run_until<E>(
        &self,
        member: Member<E>,
        ports: Ports,
        on_ready: impl FnOnce(),
        requested: impl Future<Output = StopMode>,
    ) -> Result<Option<E>, &'static str> {
        let connections = match self.early {
            Some(early) => early.connections.clone(),
            None => Arc::new(Connections::within(descriptors())),
        };
        let Member { core, peers, inbound, mut ended, stop } = member;
        self.io_threads.on_each(|| core.clone().run_batching());
        let (end, how) = {
            let context = self.context(&core, &peers);
            if let Some(early) = self.early {
                early.pages.context.get_or_init(|| context.clone());
            }
            let services = Services::with_backup(context, self.backup_control.clone());
            let lifecycle = peers.lifecycle().cloned();
            let console = self.settings.has_console.then(|| self.console(&core, &services, &peers));
            let usage = services.usage().clone();
            let responders = Responders { services, inbound, console, lifecycle };
            let serving = async {
                tokio::join!(
                    follow_members(&core, &peers),
                    follow_retirement(&core, &connections),
                    follow_removal(&core, &connections),
                    peers.probe(),
                    usage.keep_evidence(),
                    peers.compare_with_etcd(&core),
                    self.tokens.follow_files(),
                    memory::watch(self.settings.memory_limit, &core),
                    Console::run_sampling(responders.console.clone()),
                    self.serve(&core, responders, ports, &connections, on_ready),
                );
            };
            tokio::select! {
                biased;
                how = requested => (Ok(None), Some(how)),
                ended = ended.as_mut() => (Ok(Some(ended)), None),
                served = crate::background::catch_task("serving", serving) => match served {
                    Some(()) => (Err("no port accepts connections any more"), None),
                    None => (Err("a task panicked; standard error has its message"), None),
                },
            }
        };
        if how == Some(StopMode::Orderly) {
            lifecycle_log::log_end(self.settings, "closing");
            hand_over(&core, self.settings.election_timeout).await;
        }
        if how != Some(StopMode::Abrupt) {
            connections.drain(DRAIN_MAX).await;
        }
        // The future `ended` may hold references to what `stop` closes.
        drop(ended);
        stop();
        end
    }

    /// Serves all ports. Returns only when none of them accepts connections any more.
    async fn serve(
        &self,
        core: &CoreHandle,
        responders: Responders,
        ports: Ports,
        connections: &Connections,
        on_ready: impl FnOnce(),
    ) {
        let Responders { services, inbound, console, lifecycle } = responders;
        let bare = self.bare_port(core, Surface::Peer);
        let peer = Arc::new(Port {
            etcd: Some(inbound.etcd(core.clone())),
            grpc: Some(PeerPort::new(inbound)),
            http2: Http2::with_streams(u32::MAX),
            pages: bare.pages.map(|pages| pages.with_lifecycle(lifecycle)),
            ..bare
        });
        let metrics = Arc::new(Port { console, ..self.bare_port(core, Surface::Metrics) });
        if let Some(early) = self.early {
            early.metrics.hand_over(&metrics);
        }
        let http = Arc::new(self.http_port(core, &services));
        let is_split = !ports.client_http.is_empty();
        let client = match is_split {
            true => Port { pages: None, ..self.bare_port(core, Surface::Client) },
            false => self.http_port(core, &services),
        };
        let traffic = self.metrics.traffic.clone();
        let client = Arc::new(Port { grpc: Some(services), traffic, ..client });
        let peers_served = ports.peer.into_iter().map(|bound| {
            info!(address = %bound.address, "serving peer traffic");
            connections.accept(bound, peer.clone(), self.peer_threads)
        });
        let metrics_served = ports.metrics.into_iter().map(|bound| {
            let has_console = self.settings.has_console;
            info!(address = %bound.address, console = has_console, "serving metrics");
            connections.accept(bound, metrics.clone(), self.io_threads)
        });
        let clients_served = async {
            wait_until_ready(core).await;
            if let Some(early) = self.early {
                early.pages.is_serving.store(true, Ordering::Release);
                early.client.hand_over(&client);
                early.client_http.hand_over(&http);
            }
            let served = ports.client.into_iter().map(|bound| {
                lifecycle_log::log_ready(&bound, if is_split { "grpc" } else { "grpc+http" });
                connections.accept(bound, client.clone(), self.io_threads)
            });
            let served: Vec<_> = served.collect();
            let served_by_http = ports.client_http.into_iter().map(|bound| {
                lifecycle_log::log_ready(&bound, "http");
                connections.accept(bound, http.clone(), self.io_threads)
            });
            let served_by_http: Vec<_> = served_by_http.collect();
            on_ready();
            tokio::join!(join_all(served), join_all(served_by_http));
        };
        tokio::join!(join_all(peers_served), join_all(metrics_served), clients_served);
    }

    /// Makes a port that serves only status pages (health, metrics, version).
    fn bare_port<G>(&self, core: &CoreHandle, surface: Surface) -> Port<G> {
        let pages = Pages::new(surface, core.clone(), self.metrics.clone())
            .with_machine(self.early.map(|early| early.pages.clone()))
            .with_profiles(self.settings.has_profiles)
            .with_flags_page(&flags_page::page(self.settings));
        Port {
            grpc: None,
            gateway: None,
            etcd: None,
            console: None,
            access: None,
            pages: Some(pages),
            http2: Http2 {
                streams_max: self.settings.streams_max,
                keepalive_interval: self.settings.keepalive_interval,
                keepalive_timeout: self.settings.keepalive_timeout,
                keepalive_min_time: Some(self.settings.keepalive_min_time),
            },
            traffic: Traffic::default(),
        }
    }

    /// Makes a port that serves clients over HTTP, with the JSON gateway if enabled.
    fn http_port(&self, core: &CoreHandle, services: &Services) -> Port<Services> {
        let settings = self.settings;
        Port {
            gateway: settings.has_gateway.then(|| self.gateway(services)),
            access: Some(settings.access.clone()),
            ..self.bare_port(core, Surface::Client)
        }
    }

    fn gateway(&self, services: &Services) -> Gateway {
        Gateway::new(services.clone(), self.settings.message_bytes_max())
    }

    fn console(&self, core: &CoreHandle, services: &Services, peers: &Peers) -> Console {
        let rounds = MemberPoll::new(core.clone(), self.metrics.clone(), self.dialer.clone())
            .with_lifecycle(peers.lifecycle().cloned());
        let hosts = own_hosts(self.settings);
        let url = self.settings.console_discover_url.clone();
        let list = url.map(|url| ServiceList::new(url, self.dialer.clone()));
        Console::with_service_list(services.clone(), self.gateway(services), hosts, rounds, list)
    }

    fn context(&self, core: &CoreHandle, peers: &Arc<Peers>) -> ServiceContext {
        let budget =
            |most: usize| memory::budget(self.settings.memory_limit, 8, most as u64) as usize;
        let limits = Limits {
            message_bytes_max: self.settings.message_bytes_max(),
            request_bytes_max: usize::try_from(self.settings.request_bytes_max)
                .unwrap_or(usize::MAX),
            election_timeout: self.settings.election_timeout,
            quota_backend_bytes: self.settings.quota_backend_bytes,
            txn_ops_max: self.settings.txn_ops_max,
            timeout: self.settings.timeout,
        };
        ServiceContext {
            core: core.clone(),
            peers: Some(Arc::clone(peers)),
            metrics: self.metrics.clone(),
            passwords: Passwords::new(self.settings.bcrypt_cost),
            tokens: self.tokens.clone(),
            spans: self.spans.clone(),
            replies: Replies::holding(budget(REPLY_BYTES_MAX)),
            partial_messages: PartialMessages::holding(budget(ARRIVING_BYTES_MAX)),
            heavy: HeavyReads::default(),
            limits,
        }
    }
}

/// Returns the host names under which this server can be reached.
fn own_hosts(settings: &Settings) -> Hosts {
    let urls = settings.listen_metrics.iter().chain(&settings.advertise_client);
    let named = urls.filter_map(|url| match &url.place {
        Address::Port { host, .. } => Some(host),
        Address::File(_) => None,
    });
    Hosts::new(named.chain(settings.access.hosts.names()).cloned())
}

/// Waits until this member's attributes are committed, the cluster has a version, and there is a
/// leader. After a restart the first two hold at once. Without a leader, watches would be refused.
async fn wait_until_ready(core: &CoreHandle) {
    let is_ready = |facts: &Facts| {
        facts.is_published && !facts.cluster_version.is_empty() && facts.role.leader.is_some()
    };
    core.until(is_ready).await;
    // After a crash, the newest entries are applied again. A read waits for them, so that no client
    // sees older data than before. If this read fails, the reads of clients fail too.
    let _ = core.read().await;
}

/// Updates the transport's list of members from the newest facts.
async fn follow_members(core: &CoreHandle, peers: &Peers) {
    let mut known = Arc::from([]);
    let mut known_removed = Arc::from([]);
    loop {
        let (members, removed) =
            core.with_facts(|facts| (facts.members.clone(), facts.removed.clone()));
        if removed != known_removed {
            known_removed = removed;
            peers.set_removed(&known_removed);
        }
        // Before the first entry is applied, the facts list no members. Keep those that the
        // transport already has.
        if !members.is_empty() && members != known {
            audit_members(core, &known, &members);
            known = members;
            peers.names().learn(known.iter().map(|m| (MemberId(m.id), &*m.name, &*m.peer_ur_ls)));
            let members = known.iter().map(|m| (MemberId(m.id), m.peer_ur_ls.clone()));
            match peers.lifecycle() {
                Some(lifecycle) => lifecycle.refresh(),
                None => peers.set_members(members),
            }
            peers.forget_removed_members().await;
        }
        // Messages to members that the transport does not know are lost. A restarted member
        // learns the members from its log, just before it serves.
        let is_early = known.is_empty();
        tokio::time::sleep(if is_early { POLL_INTERVAL } else { MEMBERS_INTERVAL }).await;
    }
}

/// Waits until this member is retired, which marks it for removal from a cluster with `--join`.
/// Then sends its clients to the other members, while it can still finish their calls.
async fn follow_retirement(core: &CoreHandle, connections: &Connections) {
    // A start applies old entries again, so the facts may show an outdated retirement. A
    // linearizable read brings them up to date.
    let is_leaving = || core.with_facts(Facts::is_leaving);
    while !(is_leaving() && core.read().await.is_ok() && is_leaving()) {
        tokio::time::sleep(MEMBERS_INTERVAL).await;
    }
    info!("this member is retired: its clients finish their calls, and use other members");
    connections.dismiss_clients();
}

/// Closes client connections when this member is removed, so that clients use the others. Whoever
/// asked this member for the removal gets an answer if the change arrives here in time: its disk
/// may be slower than those of the others.
async fn follow_removal(core: &CoreHandle, connections: &Connections) {
    core.until_removed().await;
    let applied = core.until(|facts| facts.removed.contains(&facts.member));
    let _ = tokio::time::timeout(REMOVAL_APPLIED_MAX, applied).await;
    core.close_clients();
    info!("this member was removed: closing client connections, so that they use other members");
    connections.dismiss_clients();
}

/// Transfers leadership, if this member leads and another voter exists.
async fn hand_over(core: &CoreHandle, election_timeout: Duration) {
    let leader = || core.with_facts(|facts| facts.role.leader).unwrap_or(MemberId(0));
    let own = core.with_facts(|facts| facts.member);
    let before = leader();
    if !core.with_facts(|facts| facts.role.is_leader) {
        info!(
            "local-member-id" = %own, "current-leader-member-id" = %before,
            "skipped leadership transfer; local server is not leader"
        );
        return;
    }
    if core.with_facts(|facts| facts.voters().count()) < 2 {
        info!(
            "local-member-id" = %own, "current-leader-member-id" = %before,
            "skipped leadership transfer for single voting member cluster"
        );
        return;
    }
    info!(
        "local-member-id" = %own, "current-leader-member-id" = %before,
        "leadership transfer starting"
    );
    let since = Instant::now();
    core.transfer_leadership(None);
    let transferred = core.until(|facts| !facts.role.is_leader);
    // Raft itself gives a transfer up after an election timeout.
    let is_patient = crate::test_points::is_set("patient-handover");
    let within = if is_patient { election_timeout } else { TRANSFER_MAX };
    match tokio::time::timeout(within, transferred).await {
        Ok(()) => info!(
            "local-member-id" = %own, "old-leader-member-id" = %before,
            "new-leader-member-id" = %leader(), took = show_duration(since.elapsed()),
            "leadership transfer finished"
        ),
        Err(_) => warn!("leadership transfer took too long; the others will elect a leader"),
    }
}

/// The number of file descriptors that this process may have.
pub(crate) fn descriptors() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |count| usize::try_from(count).unwrap_or(usize::MAX))
}
