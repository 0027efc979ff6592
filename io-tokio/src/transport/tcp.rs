//! Opens a TCP connection to a host, at whichever of its addresses answers first (RFC 8305).
//!
//! ```text
//!   fd00::2    connect ....................... dropped by a firewall
//!   10.0.0.2   | head start | connect --> used
//! ```
//!
//! Invariants
//! - Silent addresses delay a connection by at most [`HEAD_STARTS_MAX`], however many there are.
//! - A resolver that is slower than the caller's timeout fails only the first connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::mutex::Mutex;
use crate::resolver;

/// The time after which the next address is tried as well.
const HEAD_START: Duration = Duration::from_millis(100);
/// The sum of all head starts. It stays well below the members' connect timeout of one second.
const HEAD_STARTS_MAX: Duration = Duration::from_millis(300);
/// If a DNS lookup takes longer than this, the previous result for the host is used.
const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(250);
/// A previous result that is older than this is not used.
const RESULT_AGE_MAX: Duration = Duration::from_secs(60);
/// Most results that are kept. Further hosts always wait for their lookup.
const RESULTS_MAX: usize = 256;

/// The last result for each host and port.
static RESULTS: Mutex<BTreeMap<(String, u16), ResolvedAddresses>> = Mutex::new(BTreeMap::new());

struct ResolvedAddresses {
    at: Instant,
    addresses: Vec<SocketAddr>,
}

/// Connects to a host name or an IP address.
pub(crate) async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = resolve(host, port).await?;
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    let failure = Mutex::new(io::Error::other("the name has no address"));
    let note_failure = |error| {
        let mut failure = failure.lock();
        // A refusal comes from the host, and says more than a missing route to its other address.
        if failure.kind() != io::ErrorKind::ConnectionRefused {
            *failure = error;
        }
    };
    let attempt =
        |address| async move { TcpStream::connect(address).await.map_err(note_failure).ok() };
    let attempts = addresses.into_iter().map(attempt).collect();
    let Some(stream) = first_success(attempts, HEAD_START.min(HEAD_STARTS_MAX / count)).await
    else {
        return Err(std::mem::replace(&mut *failure.lock(), io::ErrorKind::Other.into()));
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = host.to_owned();
    let mut lookup = spawn_blocking(move || look_up(name, port));
    if let Ok(found) = timeout(LOOKUP_WAIT_MAX, &mut lookup).await {
        return found?;
    }
    if let Some(last) = RESULTS.lock().get(&(host.to_owned(), port))
        && last.at.elapsed() < RESULT_AGE_MAX
    {
        return Ok(last.addresses.clone());
    }
    lookup.await?
}

/// Asks the system's resolver, and keeps the result also if the caller has given up.
fn look_up(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    let name = (host, port);
    let found = resolver::look_up(&name.0, port);
    let mut results = RESULTS.lock();
    results.retain(|other, last| *other != name && last.at.elapsed() < RESULT_AGE_MAX);
    let addresses = found?;
    if results.len() < RESULTS_MAX {
        results
            .insert(name, ResolvedAddresses { at: Instant::now(), addresses: addresses.clone() });
    }
    Ok(addresses)
}

/// Starts each attempt when an earlier one has failed, or has had its head start.
pub(crate) async fn first_success<T>(
    attempts: Vec<impl Future<Output = Option<T>>>,
    head_start: Duration,
) -> Option<T> {
    let mut running = FuturesUnordered::new();
    for attempt in attempts {
        running.push(attempt);
        if let Ok(Some(Some(success))) = timeout(head_start, running.next()).await {
            return Some(success);
        }
    }
    loop {
        if let Some(success) = running.next().await? {
            return Some(success);
        }
    }
}
