//! Start and shutdown of the server.
//!
//! ```text
//! start   arguments -> settings -> log -> ports bound -> member opened -> peers served
//!         -> attributes published, a leader known -> clients served: "ready to serve ..."
//! end     signal -> leadership handed over -> connections drained -> member stopped
//!         -> the process kills itself with the same signal
//! ```
//!
//! Invariants
//! - If a port cannot be bound, the start fails before anything is written to disk.
//! - No client is served before this member's attributes are committed and it knows a leader.
//! - A shutdown takes less than one and a half seconds, unless the log is not read.
//!
//! See etcd v3.7.1 `server/etcdmain/etcd.go`, `server/embed/etcd.go`

use std::ffi::OsString;
use std::future::Future;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_core::ids::MemberId;
use quorate_core::view::Facts;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

use crate::cli::{self, Address, Called, CliError, Outcome, Settings};
use crate::console::{Console, MemberPoll};
use crate::driver::CoreHandle;
use crate::gateway::Gateway;
use crate::grpc::{
    HeavyReads, Limits, PartialMessages, Passwords, Replies, ServiceContext, Services,
};
use crate::http::{Hosts, Pages, Surface};
use crate::metrics::{Metrics, Traffic};
use crate::queue_limits::{ARRIVING_BYTES_MAX, REPLY_BYTES_MAX};
use crate::spans::Spans;
use crate::tls::Keyring;
use crate::tokens::Tokens;
use crate::transport::listen::{Connections, Http2, NoGrpc, Port};
use crate::transport::peers::{Inbound, PeerPort, Peers};
use crate::transport::{Dialer, IoThreads};
use crate::{logging, member, memory, version};

mod lifecycle_log;
mod other_signals;
mod ports;

pub use ports::{Keyrings, Ports};

/// Timeout of a leadership transfer at shutdown.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// Timeout for open connections to finish.
const DRAIN_MAX: Duration = Duration::from_millis(400);
/// Interval of polling the view while waiting for a change.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the transport gets the list of members.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(200);
/// Time in which a removed member still receives and applies its removal.
const REMOVAL_APPLIED_MAX: Duration = Duration::from_secs(1);

/// An opened member that does not serve yet.
pub struct Member {
    /// Consensus and state.
    pub core: CoreHandle,
    /// The streams to the other members.
    pub peers: Arc<Peers>,
    /// Receives the streams of the other members; returned by attaching `peers`.
    pub inbound: Inbound,
    /// Resolves when the member ends by itself.
    pub ended: Pin<Box<dyn Future<Output = Ended> + Send>>,
    /// Stops the loops and closes the disk.
    pub stop: Box<dyn FnOnce() + Send>,
}

/// The reason why a member ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was removed from the cluster.
    Removed,
    /// It failed, for this reason.
    Fatal(String),
}

/// The reason why a server ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// It received this signal.
    Signal(i32),
    /// Its member ended.
    Member(Ended),
}

/// Runs the server with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    #[cfg(planted)]
    quorate_core::planted::choose(&std::env::var("QUORATE_PLANTED").unwrap_or_default());
    let text = |word: OsString| word.to_string_lossy().into_owned();
    let mut words = std::env::args_os().map(text);
    let called = Called::by(&words.next().unwrap_or_default());
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let outcome = cli::parse(&words.collect::<Vec<_>>(), variables);
    let run = |flags: &cli::Flags, warnings| {
        let settings = cli::understand(flags, called)?;
        logging::start(&settings).map_err(|error| CliError {
            code: 1,
            text: format!("cannot open --log-outputs: {error}; name files that can be written"),
        })?;
        let code = run(&settings, warnings);
        logging::flush();
        Ok(code)
    };
    let result = match outcome {
        Ok(Outcome::Run { flags, warnings }) => run(&flags, warnings),
        Ok(Outcome::Help) => {
            eprintln!("Usage: {} [flags]", if called == Called::Etcd { "etcd" } else { "quorate" });
            Ok(print(&cli::help(called)))
        }
        Ok(Outcome::Version) => Ok(print(&version::banner())),
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| {
        eprintln!("{}", error.text);
        ExitCode::from(error.code)
    })
}

fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn run(settings: &Settings, warnings: Vec<String>) -> ExitCode {
    for warning in warnings {
        warn!("{warning}");
    }
    match serve_settings(settings) {
        Ok(End::Signal(number)) => end_by(number),
        Ok(End::Member(Ended::Removed)) => {
            let error = "the member has been permanently removed from the cluster";
            warn!(error, "server error");
            warn!("data-dir used by this member must be removed");
            ExitCode::SUCCESS
        }
        Ok(End::Member(Ended::Fatal(reason))) => {
            error!(target: logging::FATAL, error = reason, "the server stopped after an error");
            ExitCode::FAILURE
        }
        Err(reason) => {
            error!(target: logging::FATAL, error = reason, "discovery failed");
            ExitCode::FAILURE
        }
    }
}

/// Ends the process with the signal itself, so that its parent sees the cause. The first process of
/// a container cannot do that, and exits with success. So does a build that records a profile,
/// which is written at a normal exit.
fn end_by(number: i32) -> ExitCode {
    if std::process::id() != 1 && !cfg!(counting) {
        logging::flush();
        // Returns only if the signal could not be sent.
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    ExitCode::SUCCESS
}

fn serve_settings(settings: &Settings) -> Result<End, String> {
    other_signals::install().map_err(|error| format!("cannot handle signals: {error}"))?;
    let keyrings = Keyrings::open(settings)?;
    let ports = Ports::bind(settings, &keyrings)?;
    lifecycle_log::log_start(settings);
    let cannot_start = |what: &str| {
        let what = what.to_owned();
        move |error: io::Error| format!("cannot start {what}: {error}")
    };
    let tokens = Tokens::open(&settings.token_kind);
    let tokens = tokens.map_err(|error| format!("cannot use --auth-token: {error}"))?;
    let metrics = Arc::new(Metrics::new(settings.quota_backend_bytes));
    for (feature, is_on) in &settings.features {
        metrics.note_feature(feature.name, feature.stage, *is_on);
    }
    if settings.has_extensive_metrics {
        metrics.calls.be_extensive();
    }
    let peer_threads = IoThreads::start("peer", 1).map_err(cannot_start("the peer thread"))?;
    let io_threads = IoThreads::for_clients().map_err(cannot_start("the I/O threads"))?;
    let spans = {
        // Spans need a runtime that runs until the last of them is sent.
        let _entered = io_threads.next().enter();
        settings.collector.as_ref().map(Spans::start).transpose()
    };
    let spans =
        spans.map_err(|error| format!("cannot send to --distributed-tracing-address: {error}"))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(cannot_start("the main runtime"))?;
    let _entered = runtime.enter();
    let mut signals = Signals::new().map_err(cannot_start("the signal handlers"))?;
    let dialer = dialer(settings, keyrings.peer);
    let member = member::open_at(settings, &metrics, &peer_threads, &dialer, &ports.peer)?;
    let server = Server {
        settings,
        metrics,
        tokens,
        spans,
        dialer,
        peer_threads: &peer_threads,
        io_threads: &io_threads,
    };
    let end = runtime.block_on(server.run(member, ports, signals.next()));
    server.spans.iter().for_each(Spans::stop);
    io_threads.stop();
    peer_threads.stop();
    lifecycle_log::log_end(settings, "closed");
    Ok(end)
}

/// Makes connections to members. If DNS names them and the system's CAs are trusted, their
/// certificates must be for the discovery domain.
fn dialer(settings: &Settings, keyring: Arc<Keyring>) -> Dialer {
    let trusts_system = keyring.security().trusted_ca.is_none();
    let dialer = Dialer::new(keyring);
    match &settings.srv_names {
        Some(names) if trusts_system => dialer.expecting(names.domain.clone()),
        _ => dialer,
    }
}

/// The two signals that ask a server to end.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Replaces the default action of both signals. Must be called within a runtime.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal and returns its number.
    pub async fn next(&mut self) -> i32 {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalKind::terminate().as_raw_value(),
            _ = self.interrupt.recv() => SignalKind::interrupt().as_raw_value(),
        }
    }
}

/// A server that runs a member.
pub struct Server<'a> {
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
}

impl Server<'_> {
    /// Serves until `signal` resolves or the member ends, then stops the member.
    pub async fn run(
        &self,
        member: Member,
        ports: Ports,
        signal: impl Future<Output = i32>,
    ) -> End {
        let connections = Connections::within(raise_descriptors());
        let Member { core, peers, inbound, mut ended, stop } = member;
        self.io_threads.on_each(|| core.clone().run_batching());
        let end = {
            let serving = async {
                tokio::join!(
                    follow_members(&core, &peers),
                    follow_removal(&core, &connections),
                    peers.probe(),
                    peers.compare_with_etcd(&core),
                    self.tokens.follow_files(),
                    memory::watch(self.settings.memory_limit, &core),
                    self.serve((&core, &peers), inbound, ports, &connections),
                );
            };
            tokio::select! {
                biased;
                number = signal => End::Signal(number),
                ended = ended.as_mut() => End::Member(ended),
                () = serving => {
                    End::Member(Ended::Fatal("no port accepts connections any more".to_owned()))
                }
            }
        };
        if let End::Signal(number) = end {
            let name = if number == SignalKind::interrupt().as_raw_value() {
                "interrupt"
            } else {
                "terminated"
            };
            info!(signal = name, "received signal; shutting down");
            lifecycle_log::log_end(self.settings, "closing");
            hand_over(&core).await;
        }
        connections.drain(DRAIN_MAX).await;
        // It may hold references to what `stop` closes.
        drop(ended);
        stop();
        end
    }

    /// Serves all ports. Returns only when none of them accepts connections any more.
    async fn serve(
        &self,
        (core, peers): (&CoreHandle, &Arc<Peers>),
        inbound: Inbound,
        ports: Ports,
        connections: &Connections,
    ) {
        let services = Services::new(self.context(core, peers));
        let peer = Arc::new(Port {
            etcd: Some(inbound.etcd(core.clone())),
            grpc: Some(PeerPort::new(inbound)),
            http2: Http2::with_streams(u32::MAX),
            ..self.bare_port(core, Surface::Peer)
        });
        let metrics = Arc::new(Port {
            console: self.settings.has_console.then(|| self.console(core, &services)),
            ..self.bare_port::<NoGrpc>(core, Surface::Metrics)
        });
        let http = Arc::new(self.http_port::<NoGrpc>(core, &services));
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
            settled(core).await;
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
            notify_ready();
            tokio::join!(join_all(served), join_all(served_by_http));
        };
        tokio::join!(join_all(peers_served), join_all(metrics_served), clients_served);
    }

    /// Makes a port that serves only status pages (health, metrics, version).
    fn bare_port<G>(&self, core: &CoreHandle, surface: Surface) -> Port<G> {
        let pages = Pages::new(surface, core.clone(), self.metrics.clone())
            .with_profiles(self.settings.has_profiles)
            .with_flags_of(self.settings);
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
    fn http_port<G>(&self, core: &CoreHandle, services: &Services) -> Port<G> {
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

    fn console(&self, core: &CoreHandle, services: &Services) -> Console {
        let rounds = MemberPoll::new(core.clone(), self.metrics.clone(), self.dialer.clone());
        let hosts = own_hosts(self.settings);
        Console::new(services.clone(), self.gateway(services), hosts, rounds)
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
async fn settled(core: &CoreHandle) {
    let is_settled = |facts: &Facts| {
        facts.is_published && !facts.cluster_version.is_empty() && facts.role.leader.is_some()
    };
    while !core.look(is_settled) {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    // After a crash, the newest entries are applied again. A read waits for them, so that no client
    // sees older data than before. If it is refused, so are the reads of clients.
    let _ = core.read().await;
}

/// Updates the transport's list of members from the newest view.
async fn follow_members(core: &CoreHandle, peers: &Peers) {
    let (mut known, mut gone) = (Arc::from([]), Arc::from([]));
    loop {
        let (members, removed) = core.look(|facts| (facts.members.clone(), facts.removed.clone()));
        if removed != gone {
            gone = removed;
            peers.set_removed(&gone);
        }
        // Before the first entry is applied, the view has no members, but the transport has some.
        if !members.is_empty() && members != known {
            known = members;
            peers.names().learn(known.iter().map(|m| (MemberId(m.id), &*m.name, &*m.peer_ur_ls)));
            let members = known.iter().map(|m| (MemberId(m.id), m.peer_ur_ls.clone()));
            peers.set_members(members);
            peers.forget_removed_members().await;
        }
        // Messages to members that the transport does not know are lost. A restarted member
        // learns the members from its log, just before it serves.
        let is_early = known.is_empty();
        tokio::time::sleep(if is_early { LOOK_INTERVAL } else { MEMBERS_INTERVAL }).await;
    }
}

/// Closes client connections when this member is removed, so that clients use the others. Whoever
/// asked this member for the removal gets an answer if the change arrives here in time: its disk
/// may be slower than those of the others.
async fn follow_removal(core: &CoreHandle, connections: &Connections) {
    core.until_removed().await;
    let applied = async {
        while !core.look(|facts| facts.removed.contains(&facts.member)) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(REMOVAL_APPLIED_MAX, applied).await;
    core.close_clients();
    info!("this member was removed: closing client connections, so that they use other members");
    connections.dismiss_clients();
}

/// Transfers leadership, if this member leads and another voter exists.
async fn hand_over(core: &CoreHandle) {
    let leader = || core.look(|facts| facts.role.leader).unwrap_or(MemberId(0));
    let (own, before) = (core.look(|facts| facts.member), leader());
    if !core.look(|facts| facts.role.is_leader) {
        info!(
            "local-member-id" = %own, "current-leader-member-id" = %before,
            "skipped leadership transfer; local server is not leader"
        );
        return;
    }
    let members = core.look(|facts| facts.members.clone());
    if members.iter().filter(|member| !member.is_learner).count() < 2 {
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
    let given = async {
        while core.look(|facts| facts.role.is_leader) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    match tokio::time::timeout(TRANSFER_MAX, given).await {
        Ok(()) => info!(
            "local-member-id" = %own, "old-leader-member-id" = %before,
            "new-leader-member-id" = %leader(), took = cli::show_duration(since.elapsed()),
            "leadership transfer finished"
        ),
        Err(_) => warn!("leadership transfer took too long; the others will elect a leader"),
    }
}

/// Raises the limit of file descriptors to the hard limit, as Go does. Returns the new limit.
pub fn raise_descriptors() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // After an error the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let current = getrlimit(Resource::Nofile).current;
    current.map_or(usize::MAX, |count| usize::try_from(count).unwrap_or(usize::MAX))
}

/// Notifies systemd, if it started this process and wants to know.
fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "failed to notify systemd for readiness");
    }
}
