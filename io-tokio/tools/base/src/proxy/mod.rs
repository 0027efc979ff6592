//! `quorate grpc-proxy`: forwards every gRPC call to the members of a cluster.
//!
//! ```text
//! $ quorate grpc-proxy start --endpoints=a:2379,b:2379 --namespace=blue/
//!
//!   client ──> forward: one connection to one member, for all clients ──> member
//!                 └── frames: message by message, keys renamed where there is a namespace
//! ```
//!
//! Invariants
//! - Messages are forwarded one by one, in order; the proxy answers none itself.
//! - Clients identify themselves by tokens: their certificates end at the proxy, and its own has no
//!   common name.
//! - If a member fails, is silent or cannot serve, the next one takes its place. Calls in progress
//!   on it fail as after its crash. A call is repeated only if it was not executed.
//!
//! Deliberately absent: merging of equal watches, reads from a cache, listing the proxy as a member
//! (`--resolver-prefix`), leased and ordered reads.
//!
//! See etcd v3.7.1 `server/etcdmain/grpc_proxy.go`, `server/proxy/grpcproxy/`

mod forward;
mod frames;
mod members;
mod namespace;
mod pages;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_io_tokio::address::Url;
use quorate_io_tokio::cli::{Flags, secure_clients};
use quorate_io_tokio::client::Limits;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::logging::LogLevel;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::process::raise_descriptors;
use quorate_io_tokio::server::Port;
use quorate_io_tokio::tls::{Keyring, Source, common_name_in};
use quorate_io_tokio::transport::bind::bind;
use quorate_io_tokio::transport::listen::{Connections, Http2};
use quorate_io_tokio::transport::{ConnectionKind, ConnectionPolicy, DialTimeouts, IoThreads};
use tracing::{info, warn};

use crate::client::Client;
use crate::command_line::domain::Domain;
use crate::command_line::flags::{self, duration};
use crate::command_line::{self, Failure};
use forward::{Counts, Forwarder};
use members::Members;
use namespace::Namespace;
use pages::Pages;

/// Timeout for connecting to a member.
const DIAL_MAX: Duration = Duration::from_secs(5);
/// Interval of keep-alive pings when they are off.
const NEVER: Duration = Duration::from_secs(24 * 3_600);
/// Default for the largest response.
const ANSWER_BYTES_MAX: i64 = i32::MAX as i64;

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate grpc-proxy",
    about = "Forwards gRPC calls to the members of a cluster.",
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Starts the proxy.
    Start(Box<Start>),
}

/// The flags of `start`.
#[derive(Args, Debug)]
struct Start {
    /// address to listen on
    #[arg(long, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// additional URL that serves metrics and health
    #[arg(long, default_value = "")]
    metrics_addr: String,
    /// member endpoints, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// interval for updating the endpoints from the member list; 0s: never
    #[arg(long, default_value = "0s", value_parser = duration)]
    endpoints_auto_sync_interval: Duration,
    #[command(flatten)]
    domain: Domain,
    /// accepted and ignored: the proxy does not list itself as a member
    #[arg(long, default_value = "127.0.0.1:23790")]
    advertise_client_url: String,
    /// prefix that the proxy adds to every key
    #[arg(long, default_value = "")]
    namespace: String,
    /// largest message to a member, in bytes
    #[arg(long, default_value_t = 1_572_864)]
    max_send_bytes: i64,
    /// largest message from a member, in bytes
    #[arg(long, default_value_t = ANSWER_BYTES_MAX)]
    max_recv_bytes: i64,
    /// silence after which a member is pinged; 0s: never
    #[arg(long, default_value = "0s", value_parser = duration)]
    dial_keepalive_time: Duration,
    /// timeout for the answer to such a ping
    #[arg(long, default_value = "20s", value_parser = duration)]
    dial_keepalive_timeout: Duration,
    /// ping members even when no call is in progress
    #[arg(long)]
    permit_without_stream: bool,
    /// client certificate for members; it must not have a common name
    #[arg(long, default_value = "")]
    cert: String,
    /// private key of --cert
    #[arg(long, default_value = "")]
    key: String,
    /// CA file that verifies members' certificates
    #[arg(long, default_value = "")]
    cacert: String,
    /// do not verify members' certificates (only for tests)
    #[arg(long)]
    insecure_skip_tls_verify: bool,
    #[command(flatten)]
    listener: Listener,
    /// log at debug level
    #[arg(long)]
    debug: bool,
}

/// The flags for clients' connections.
#[derive(Args, Debug)]
struct Listener {
    /// server certificate shown to clients
    #[arg(long, default_value = "")]
    cert_file: String,
    /// private key of --cert-file
    #[arg(long, default_value = "")]
    key_file: String,
    /// CA file that verifies clients' certificates, which are then required
    #[arg(long, default_value = "")]
    trusted_ca_file: String,
    /// revocation list for clients' certificates
    #[arg(long, default_value = "")]
    client_crl_file: String,
    /// serve TLS with a self-signed certificate, created at the first start
    #[arg(long)]
    auto_tls: bool,
    /// directory for the self-signed certificate
    #[arg(long, default_value = "default.proxy")]
    data_dir: String,
    /// validity of the self-signed certificate, in years
    #[arg(long, default_value_t = 1)]
    self_signed_cert_validity: u32,
    /// cipher suites for TLS 1.2, separated by commas
    #[arg(long, default_value = "")]
    listen_cipher_suites: String,
    /// oldest TLS version allowed: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2")]
    tls_min_version: String,
    /// newest TLS version allowed: TLS1.2 or TLS1.3
    #[arg(long, default_value = "")]
    tls_max_version: String,
    /// most concurrent streams on one client connection
    #[arg(long, default_value_t = u32::MAX)]
    max_concurrent_streams: u32,
    /// shortest interval allowed between a client's pings
    #[arg(long, default_value = "5s", value_parser = duration)]
    grpc_keepalive_min_time: Duration,
    /// interval of keep-alive pings to idle clients
    #[arg(long, default_value = "2h", value_parser = duration)]
    grpc_keepalive_interval: Duration,
    /// timeout for the answer to such a ping
    #[arg(long, default_value = "20s", value_parser = duration)]
    grpc_keepalive_timeout: Duration,
}

/// Whether the program was called with this subcommand.
pub fn is_called(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "grpc-proxy")
}

/// Runs the proxy until a signal ends the process.
pub fn main(words: &[String]) -> ExitCode {
    let Command::Start(start) = match flags::parse::<Arguments>(words, flags::called()) {
        Ok(args) => args.command,
        Err(error) => return flags::print_usage(&error),
    };
    let level = if start.debug { LogLevel::Debug } else { LogLevel::Info };
    command_line::serve(level, run(&start))
}

async fn run(start: &Start) -> Result<(), Failure> {
    let members = Members::new(client(start).await?);
    let counts = Arc::<Counts>::default();
    let bytes = |given: i64, usual: usize| match usize::try_from(given) {
        Ok(given) if given > 0 => given,
        _ => usual,
    };
    let forward = Forwarder {
        members: members.clone(),
        namespace: Namespace::new(&start.namespace),
        sent_bytes_max: bytes(start.max_send_bytes, usize::MAX),
        received_bytes_max: bytes(start.max_recv_bytes, usize::MAX),
        counts: counts.clone(),
    };
    let (keyring, calls_url) = start.listener.secured(&start.listen_addr)?;
    let policy =
        ConnectionPolicy::new(ConnectionKind::Client, !calls_url.is_secure, keyring.clone());
    let listen = |url: &Url| {
        bind(&url.place).map_err(|error| Failure::new(format!("listen {url}: {error}")))
    };
    let calls = listen(&calls_url)?.with_policy(policy);
    let threads = IoThreads::for_clients();
    let threads = threads.map_err(|error| Failure::new(format!("cannot start: {error}")))?;
    let connections = Connections::within(raise_descriptors());
    let http2 = start.listener.http2();
    let pages = || Pages { members: members.clone(), counts: counts.clone() };
    let traffic = Traffic::default();
    let port = Port {
        grpc: Some(forward),
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages: Some(pages()),
        http2,
        traffic: traffic.clone(),
    };
    info!(address = %calls.address, "started gRPC proxy");
    let metrics = async {
        if start.metrics_addr.is_empty() {
            return Ok(());
        }
        let url =
            Url::parse(&start.metrics_addr).map_err(|error| Failure::new(error.to_string()))?;
        let keyring = keyring.filter(|_| url.is_secure);
        let policy = ConnectionPolicy::new(ConnectionKind::Client, !url.is_secure, keyring);
        let bound = listen(&url)?.with_policy(policy);
        let port = command_line::page::port(pages(), http2, traffic);
        connections.accept(bound, Arc::new(port), &threads).await;
        Ok(())
    };
    let served = async {
        connections.accept(calls, Arc::new(port), &threads).await;
        Ok::<_, Failure>(())
    };
    tokio::select! {
        ended = async { tokio::try_join!(metrics, served).map(drop) } => ended,
        () = members.follow(start.endpoints_auto_sync_interval) => Ok(()),
    }
}

/// Creates a client of the members without credentials: callers send their own.
async fn client(start: &Start) -> Result<Client, Failure> {
    let trusted_ca = Source::new("cacert", &start.cacert);
    let found = start.domain.members(trusted_ca).await.map_err(Failure::new)?;
    let endpoints = match found.as_slice() {
        [] => start.endpoints.clone(),
        found => found.iter().map(|target| target.url.to_string()).collect(),
    };
    check_nameless(&start.cert)?;
    if start.insecure_skip_tls_verify {
        warn!("members' certificates are not verified, because of --insecure-skip-tls-verify");
    }
    let secure = Secure {
        cert: start.cert.clone(),
        key: start.key.clone(),
        cacert: start.cacert.clone(),
        insecure_skip_tls_verify: start.insecure_skip_tls_verify,
        ..Secure::default()
    };
    let keepalive_time = match start.dial_keepalive_time {
        Duration::ZERO => NEVER,
        given => given,
    };
    let timeout = DialTimeouts::of_client(DIAL_MAX, keepalive_time, start.dial_keepalive_timeout);
    let timeout = DialTimeouts { asks_when_idle: start.permit_without_stream, ..timeout };
    let connector = Connector::new(&secure, timeout).map_err(Failure::new)?;
    Ok(Client::new(connector, &endpoints, None, Limits::new(DIAL_MAX))?.quiet())
}

/// Refuses a certificate with a common name: every caller would act as that user, without a
/// password.
fn check_nameless(cert: &str) -> Result<(), Failure> {
    if cert.is_empty() {
        return Ok(());
    }
    let name = common_name_in(Path::new(cert)).map_err(Failure::new)?;
    match name {
        None => Ok(()),
        Some(name) => Err(Failure::new(format!(
            "cert has non empty Common Name ({name}): {cert}; issue one without a common name, or \
             every client of the proxy would act as that user"
        ))),
    }
}

impl Listener {
    /// The keyring for clients' connections, and the URL to listen on.
    fn secured(&self, address: &str) -> Result<(Option<Arc<Keyring>>, Url), Failure> {
        let is_secure = self.auto_tls || !self.cert_file.is_empty() || !self.key_file.is_empty();
        let scheme = if is_secure { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{address}"));
        let url = url.map_err(|error| Failure::new(format!("--listen-addr: {error}")))?;
        if !is_secure {
            return Ok((None, url));
        }
        let set = |flags: &mut Flags| {
            flags.cert_file.clone_from(&self.cert_file);
            flags.key_file.clone_from(&self.key_file);
            flags.trusted_ca_file.clone_from(&self.trusted_ca_file);
            flags.client_crl_file.clone_from(&self.client_crl_file);
            flags.auto_tls = self.auto_tls;
            flags.self_signed_cert_validity = self.self_signed_cert_validity;
            flags.cipher_suites.clone_from(&self.listen_cipher_suites);
            flags.tls_min_version.clone_from(&self.tls_min_version);
            flags.tls_max_version.clone_from(&self.tls_max_version);
        };
        let secured = secure_clients(set, Path::new(&self.data_dir), &url);
        let (security, remarks) = secured.map_err(|error| Failure::new(error.text))?;
        for remark in remarks {
            warn!("{remark}");
        }
        let keyring = Keyring::open("client", security).map_err(Failure::new)?;
        Ok((Some(Arc::new(keyring)), url))
    }

    fn http2(&self) -> Http2 {
        Http2 {
            streams_max: self.max_concurrent_streams,
            keepalive_interval: self.grpc_keepalive_interval.max(Duration::from_secs(1)),
            keepalive_timeout: self.grpc_keepalive_timeout,
            keepalive_min_time: Some(self.grpc_keepalive_min_time),
        }
    }
}
