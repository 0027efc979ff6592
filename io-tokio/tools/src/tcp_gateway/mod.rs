//! `quorate gateway`: forwards TCP connections to members, byte for byte.
//!
//! ```text
//! $ quorate gateway start --endpoints=a:2379,b:2379 --listen-addr=127.0.0.1:23790
//!
//!   client ──> accept ──> pool: which member is next? ──> a member that can be reached
//!                           └── every --retry-delay: can the others be reached again?
//! ```
//!
//! Clients and members may speak TLS with each other; the gateway does not inspect any data.
//!
//! Invariants
//! - A connection goes to one member until either side closes it.
//! - If no member can be reached, connections are closed at once.
//! - Data is sent on as soon as it arrives, in both directions (`TCP_NODELAY`). Otherwise the last
//!   bytes of a large answer wait for a delayed acknowledgement, 40 ms.
//! - At most `CONNECTIONS_MAX` connections are forwarded at a time; others wait in the system's
//!   backlog.
//!
//! Deliberately absent: knowledge of the protocol, which `quorate grpc-proxy` has.
//!
//! See etcd v3.7.1 `server/etcdmain/gateway.go`, `server/proxy/tcpproxy/userspace.go`

mod pool;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::logging::LastLogged;
use quorate_io_tokio::logging::LogLevel;
use quorate_io_tokio::srv::Target;
use quorate_io_tokio::tls::Source;
use quorate_io_tokio::transport;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use crate::command_line::domain::Domain;
use crate::command_line::flags::{self, duration};
use crate::command_line::{self, Failure};
use pool::Pool;

/// Most connections forwarded at once.
const CONNECTIONS_MAX: usize = transport::capacity::CONNECTIONS_MAX / 2;
/// Interval for retrying unreachable members if `--retry-delay` is zero.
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
    /// interval for retrying members that could not be reached
    #[arg(long, default_value = "1m", value_parser = duration)]
    retry_delay: Duration,
}

/// Whether the program was called with this subcommand.
pub fn is_called(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "gateway")
}

/// Runs the gateway until a signal ends the process.
pub fn main(words: &[String]) -> ExitCode {
    let Command::Start(start) = match flags::parse::<Arguments>(words) {
        Ok(args) => args.command,
        Err(error) => return flags::print_usage(&error),
    };
    command_line::serve(LogLevel::Info, run(&start))
}

async fn run(start: &Start) -> Result<(), Failure> {
    let trusted_ca = Source::new("trusted-ca-file", &start.trusted_ca_file);
    let targets = match start.domain.members(trusted_ca).await.map_err(Failure::new)? {
        found if found.is_empty() => named(&start.endpoints)?,
        found => found,
    };
    let listen = resolve(&start.listen_addr, "listen address").await?;
    check_no_loop(&targets, &listen, &start.listen_addr).await?;
    let listener = TcpListener::bind(&listen[..]).await;
    let listener = listener
        .map_err(|error| Failure::new(format!("listen tcp {}: {error}", start.listen_addr)))?;
    let endpoints: Vec<_> = targets.iter().map(|target| target.url.place.to_string()).collect();
    let pool = Arc::new(Pool::new(targets));
    info!(endpoints = endpoints.join(","), "ready to proxy client requests");
    let delay = if start.retry_delay.is_zero() { RETRY_DELAY } else { start.retry_delay };
    tokio::spawn(retry(pool.clone(), delay));
    serve(&listener, &pool, delay).await;
    Ok(())
}

/// Parses the endpoints given one by one, and ignores their schemes.
fn named(endpoints: &[String]) -> Result<Vec<Target>, Failure> {
    let parse = |endpoint: &String| {
        let bare = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, rest)| rest);
        let bare = bare.split('/').next().unwrap_or_default();
        Url::parse(&format!("http://{}", bare.trim())).map(Target::alone).map_err(|error| {
            Failure::new(format!("error parsing endpoint \"{endpoint}\": {error}"))
        })
    };
    endpoints.iter().map(parse).collect()
}

async fn resolve(address: &str, what: &str) -> Result<Vec<SocketAddr>, Failure> {
    let found = tokio::net::lookup_host(address).await;
    let found: Vec<_> = found.into_iter().flatten().collect();
    if found.is_empty() {
        return Err(Failure::new(format!("failed to resolve {what}: {address}")));
    }
    Ok(found)
}

/// Refuses endpoints that lead back to the gateway itself.
async fn check_no_loop(
    targets: &[Target],
    listen: &[SocketAddr],
    named: &str,
) -> Result<(), Failure> {
    for target in targets {
        let place = &target.url.place;
        let found = resolve(&place.to_string(), "endpoint host").await?;
        if let Some(same) = found.iter().find(|address| listen.contains(address)) {
            return Err(Failure::new(format!(
                "SRV or endpoint ({place}->{same}) should not resolve to the gateway listen addr \
                 ({named})"
            )));
        }
    }
    Ok(())
}

/// Accepts connections forever.
async fn serve(listener: &TcpListener, pool: &Arc<Pool>, delay: Duration) {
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
                tokio::time::sleep(ACCEPT_REST).await;
                continue;
            }
        };
        let pool = pool.clone();
        tokio::spawn(async move {
            carry(incoming, &pool, delay).await;
            drop(place);
        });
    }
}

async fn accept(listener: &TcpListener) -> std::io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // Fails only if the client has gone already, which `carry` notices.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

async fn carry(mut incoming: TcpStream, pool: &Pool, delay: Duration) {
    while let Some(chosen) = pool.pick() {
        match connect(pool.place(chosen)).await {
            Ok(mut outgoing) => {
                // An error ends the connection as a close does.
                let _ = tokio::io::copy_bidirectional(&mut incoming, &mut outgoing).await;
                return;
            }
            Err(error) => {
                pool.set_active(chosen, false);
                let address = pool.place(chosen);
                warn!(%address, interval = ?delay, %error, "deactivated endpoint");
            }
        }
    }
}

async fn connect(place: &Address) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(place.to_string()).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Periodically tries to reach members that could not be reached.
async fn retry(pool: Arc<Pool>, delay: Duration) {
    loop {
        tokio::time::sleep(delay).await;
        for number in pool.inactive() {
            let address = pool.place(number);
            match connect(address).await {
                Ok(_) => {
                    pool.set_active(number, true);
                    info!(%address, "activated");
                }
                Err(error) => warn!(
                    %address, interval = ?delay, %error,
                    "failed to activate endpoint (stay inactive for another interval)"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_sides_of_a_connection_send_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = Address::Port {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let (incoming, outgoing) = tokio::join!(accept(&listener), connect(&place));
        assert!(incoming.unwrap().nodelay().unwrap() && outgoing.unwrap().nodelay().unwrap());
    }
}
