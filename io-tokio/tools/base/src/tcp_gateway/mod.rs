//! `quorate gateway`: forwards TCP connections to members, byte for byte.
//!
//! ```text
//! $ quorate gateway start --endpoints=a:2379,b:2379 --listen-addr=127.0.0.1:23790
//!
//!   client ──> accept ──> pool: which member is next? ──> a member that serves
//!                           ├── probes: how is each endpoint doing?
//!                           └── roster, members: which endpoints belong to the cluster?
//! ```
//!
//! Clients and members may speak TLS with each other; the gateway does not inspect any data.
//!
//! Invariants
//! - A connection goes to one member until either side closes it, or until that member is silent
//!   while another does better. Then both sides are reset. A running member that cannot serve sends
//!   its clients away itself.
//! - If no member can be reached, connections are closed.
//! - At most `CONNECTIONS_MAX` connections are forwarded at a time; others wait in the system's
//!   backlog.
//!
//! Deliberately absent: knowledge of the clients' calls, which `quorate grpc-proxy` has.
//!
//! See etcd v3.7.1 `server/etcdmain/gateway.go`, `server/proxy/tcpproxy/userspace.go`

mod connection;
mod members;
mod pool;
mod roster;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_io_tokio::address::Url;
use quorate_io_tokio::client::Limits;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::logging::LastLogged;
use quorate_io_tokio::logging::LogLevel;
use quorate_io_tokio::process::raise_descriptors;
use quorate_io_tokio::resolver;
use quorate_io_tokio::srv::Target;
use quorate_io_tokio::tls::Source;
use quorate_io_tokio::transport::{self, DialTimeouts};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::client::Client;
use crate::client::fitness::SILENCE_TICKS;
use crate::client::probe::Settings;
use crate::command_line::connection_args::ask_identity;
use crate::command_line::domain::Domain;
use crate::command_line::flags::{self, duration};
use crate::command_line::{self, Failure, signals};
use connection::{DIAL_MAX, accept, forward};
use members::Members;
use pool::Pool;
use roster::Roster;

/// Most connections forwarded at once.
const CONNECTIONS_MAX: usize = transport::capacity::CONNECTIONS_MAX / 2;
/// The interval of probes.
const TICK: Duration = Duration::from_millis(100);
/// Replaces a `--retry-delay` of zero.
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// Pause when the system has no descriptor for a connection.
const ACCEPT_REST: Duration = Duration::from_millis(100);

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate gateway",
    about = "Forwards TCP connections to the members of a cluster.",
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Starts the gateway.
    Start(Start),
}

/// The flags of `start`.
#[derive(Args, Debug)]
struct Start {
    /// address to listen on
    #[arg(long, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// member endpoints, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    #[command(flatten)]
    domain: Domain,
    /// CA file that verifies the certificates of members found by --discovery-srv
    #[arg(long, default_value = "")]
    trusted_ca_file: String,
    /// longest pause after a member has refused the gateway's own certificate or user
    #[arg(long, default_value = "1m", value_parser = duration)]
    retry_delay: Duration,
    /// use only the given endpoints, and do not follow the cluster's member list
    #[arg(long)]
    fixed_endpoints: bool,
    /// file that keeps the member list for a restart [default: in $STATE_DIRECTORY, if that is set]
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    #[command(flatten)]
    credentials: Credentials,
}

/// The flags for the gateway's own calls.
#[derive(Args, Debug)]
struct Credentials {
    /// CA file that verifies members' certificates, for probes and the member list
    #[arg(long, default_value = "")]
    cacert: String,
    /// client certificate for probes and the member list
    #[arg(long, default_value = "")]
    cert: String,
    /// private key of --cert
    #[arg(long, default_value = "")]
    key: String,
    /// the cluster's secret file, instead of --cacert, --cert and --key
    #[arg(long, conflicts_with_all = ["cacert", "cert", "key"])]
    secret_file: Option<String>,
    /// user that lists the members: name:password, or a name with $ETCDCTL_PASSWORD
    #[arg(long, default_value = "")]
    user: String,
}

impl Credentials {
    fn has_tls(&self) -> bool {
        self.secret_file.is_some() || !self.cacert.is_empty() || !self.cert.is_empty()
    }

    fn client(&self, endpoints: &[String]) -> Result<Client, Failure> {
        let timeouts = DialTimeouts { asks_when_idle: false, ..DialTimeouts::default() };
        let [cacert, cert, key] = [&self.cacert, &self.cert, &self.key].map(String::clone);
        let connector = match &self.secret_file {
            Some(file) => Connector::with_secret(file, timeouts),
            None => Connector::new(&Secure { cacert, cert, key, ..Secure::default() }, timeouts),
        };
        let password = std::env::var("ETCDCTL_PASSWORD").unwrap_or_default();
        let identity = ask_identity(&self.user, &password, "Password: ")?;
        let connector = connector.map_err(Failure::new)?;
        Ok(Client::new(connector, endpoints, identity, Limits::new(DIAL_MAX))?.quiet())
    }
}

/// Whether the program was called with this subcommand.
pub fn is_called(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "gateway")
}

/// Runs the gateway until a signal ends the process.
pub fn main(words: &[String]) -> ExitCode {
    let Command::Start(start) = match flags::parse::<Arguments>(words, flags::called()) {
        Ok(args) => args.command,
        Err(error) => return flags::print_usage(&error),
    };
    command_line::serve(LogLevel::Info, run(&start))
}

async fn run(start: &Start) -> Result<(), Failure> {
    let trusted_ca = Source::new("trusted-ca-file", &start.trusted_ca_file);
    let targets = match start.domain.members(trusted_ca).await.map_err(Failure::new)? {
        found if found.is_empty() => named(&start.endpoints, start.credentials.has_tls())?,
        found => found,
    };
    let listen = resolve(&start.listen_addr, "listen address").await?;
    let urls: BTreeSet<_> = targets.iter().map(|target| target.url.to_string()).collect();
    let urls = Vec::from_iter(urls);
    let usual_file =
        std::env::var_os("STATE_DIRECTORY").map(|it| PathBuf::from(it).join("gateway"));
    let members = Members {
        client: start.credentials.client(&urls)?,
        listen: listen.clone(),
        state_file: start.state_file.clone().or(usual_file).filter(|_| !start.fixed_endpoints),
        given: urls.join(","),
        refusal_pause: if start.retry_delay.is_zero() { RETRY_DELAY } else { start.retry_delay },
    };
    let mut roster = Roster::new(targets);
    if let Some(saved) = members.load() {
        roster.handle_listing(&saved);
    }
    check_endpoints(&roster, &listen, &start.listen_addr).await?;
    raise_descriptors();
    let listener = TcpListener::bind(&listen[..]).await;
    let listener = listener
        .map_err(|error| Failure::new(format!("listen tcp {}: {error}", start.listen_addr)))?;
    let endpoints: Vec<_> = roster.current().map(|url| url.place.to_string()).collect();
    let settings = Settings {
        dialer: members.client.dialer().clone(),
        delay: Duration::ZERO,
        tick: TICK,
        refusal_pause_max: members.refusal_pause.max(TICK),
        // Such a member knows its clients' calls, and ends only those that are safe to end.
        resets_unfit: false,
    };
    let pool = RefCell::new(Pool::new(roster, settings));
    let tick = async || {
        sleep(TICK).await;
        pool.borrow_mut().on_tick();
    };
    // The first clients wait in the backlog, so that none goes to a wrong endpoint.
    for _ in 0..SILENCE_TICKS {
        if pool.borrow().is_undecided() {
            tick().await;
        }
    }
    // The first process of a container ignores signals for which it has no handler.
    let mut ended = signals::ended()?;
    info!(endpoints = endpoints.join(","), "ready to proxy client requests");
    tokio::select! {
        biased;
        () = ended.wait() => {}
        () = async { loop { tick().await } } => {}
        () = members.follow(&pool), if !start.fixed_endpoints => {}
        () = serve(&listener, &pool) => {}
    }
    Ok(())
}

/// Parses the endpoints given one by one. Their schemes concern only the gateway's own calls.
fn named(endpoints: &[String], has_tls: bool) -> Result<Vec<Target>, Failure> {
    let parse = |endpoint: &String| {
        let is_secure = has_tls || endpoint.trim().starts_with("https:");
        let scheme = if is_secure { "https" } else { "http" };
        let bare = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, rest)| rest);
        let bare = bare.split('/').next().unwrap_or_default();
        Url::parse(&format!("{scheme}://{}", bare.trim())).map(Target::alone).map_err(|error| {
            Failure::new(format!("error parsing endpoint \"{endpoint}\": {error}"))
        })
    };
    endpoints.iter().map(parse).collect()
}

async fn resolve(address: &str, what: &str) -> Result<Vec<SocketAddr>, Failure> {
    let failed = || Failure::new(format!("failed to resolve {what}: {address}"));
    let (host, port) = address.rsplit_once(':').ok_or_else(failed)?;
    let port = port.parse().map_err(|_| failed())?;
    let found = resolver::resolve(host.trim_matches(['[', ']']), port).await;
    found.ok().filter(|found| !found.is_empty()).ok_or_else(failed)
}

/// Refuses endpoints that lead back to the gateway itself. The name of a lost machine may be gone,
/// so it is enough that one endpoint has an address.
async fn check_endpoints(
    roster: &Roster,
    listen: &[SocketAddr],
    named: &str,
) -> Result<(), Failure> {
    let mut resolved = Err(Failure::new("no endpoints"));
    for Url { place, .. } in roster.current() {
        let found = resolve(&place.to_string(), "endpoint host").await;
        if let Some(same) = found.iter().flatten().find(|address| listen.contains(address)) {
            return Err(Failure::new(format!(
                "SRV or endpoint ({place}->{same}) should not resolve to the gateway listen addr \
                 ({named})"
            )));
        }
        resolved = resolved.or(found);
    }
    resolved.map(drop)
}

/// Accepts connections forever.
async fn serve(listener: &TcpListener, pool: &RefCell<Pool>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut logged = LastLogged::default();
    loop {
        // The semaphore is never closed.
        let Ok(place) = places.clone().acquire_owned().await else { return };
        let incoming = match accept(listener).await {
            Ok(incoming) => incoming,
            Err(error) => {
                if logged.is_due(error.raw_os_error()) {
                    warn!(%error, "cannot accept a client's connection; trying again");
                }
                sleep(ACCEPT_REST).await;
                continue;
            }
        };
        let candidates = pool.borrow_mut().candidates();
        tokio::spawn(async move {
            forward(incoming, candidates).await;
            drop(place);
        });
    }
}
