//! A client with the API of the `etcd-client` crate, for services that are tested on madsim.
//!
//! ```text
//!   let mut client = Client::connect(cluster.endpoints(), None).await?;
//!   client.put("key", "value", None).await?;
//! ```
//!
//! It must run on a madsim node with an address. It tries one member after the other:
//! - it retries reads, and requests that did not reach a member, at the next member until the
//!   timeout;
//! - if the connection breaks during a change, the change may have been made: the caller gets an
//!   error and decides.
//!
//! Not supported: users and passwords, TLS, lock and election services, and maintenance calls other
//! than `status`.

mod error;
mod kv;
mod lease;
mod macros;
mod members;
mod types;
mod watch;

use std::net::SocketAddr;
use std::time::Duration;

use madsim::net::Endpoint;
use madsim::time::{Instant, sleep};
use quorate_core::error::Refusal;
use quorate_core::{Request, Response};

pub use error::{Error, Result};
pub use kv::{
    CompactionOptions, CompactionResponse, Compare, CompareOp, DeleteOptions, DeleteResponse,
    GetOptions, GetResponse, PutOptions, PutResponse, SortOrder, SortTarget, Txn, TxnOp,
    TxnOpResponse, TxnResponse,
};
pub use lease::{
    LeaseGrantOptions, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseKeepAliveStream,
    LeaseKeeper, LeaseLeasesResponse, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveOptions,
    LeaseTimeToLiveResponse,
};
pub use members::{Member, MemberListResponse, StatusResponse};
pub use types::{KeyValue, ResponseHeader};
pub use watch::{Event, EventType, WatchFilterType, WatchOptions, WatchResponse, WatchStream};

use super::wire::{Answer, Ask};
use crate::world::observe::{CallId, Operation, Outcome};

/// Default timeout of a call: the longest time a member takes to answer.
const TIMEOUT: Duration = Duration::from_secs(7);
/// Time after which a read is repeated at another member.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before the next attempt.
const REST: Duration = Duration::from_millis(50);

/// Connection options.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    timeout: Option<Duration>,
}

impl ConnectOptions {
    /// The default options.
    #[must_use]
    pub const fn new() -> Self {
        Self { timeout: None }
    }

    /// Timeout of a call, including retries; 7 seconds by default.
    #[must_use]
    pub const fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

/// A client of the cluster.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Vec<SocketAddr>,
    current: usize,
    timeout: Duration,
}

impl Client {
    /// Creates a client for the members at these addresses, `host:port` with or without `http://`.
    /// Sends nothing yet.
    ///
    /// # Errors
    /// If there is no address, or one is invalid.
    pub async fn connect<E: AsRef<str>, S: AsRef<[E]>>(
        endpoints: S,
        options: Option<ConnectOptions>,
    ) -> Result<Self> {
        let mut addresses = Vec::new();
        for endpoint in endpoints.as_ref() {
            let text = endpoint.as_ref().trim_start_matches("http://");
            let found = madsim::net::lookup_host(text).await.map_err(Error::IoError)?;
            addresses.extend(found);
        }
        if addresses.is_empty() {
            return Err(Error::InvalidArgs(String::from("no endpoints")));
        }
        let timeout = options.and_then(|options| options.timeout).unwrap_or(TIMEOUT);
        Ok(Self { endpoints: addresses, current: 0, timeout })
    }

    fn turn_to_next(&mut self) {
        self.current = (self.current + 1) % self.endpoints.len();
    }

    /// Sends a request that may change something.
    async fn request(&mut self, request: Request) -> Result<Response> {
        match self.ask(|| Ask::Call(CallId(0), Operation::Request(request.clone())), false).await? {
            Answer::Outcome(Outcome::Response(response)) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request until a member answers or the timeout expires.
    async fn ask(&mut self, ask: impl Fn() -> Ask, is_read: bool) -> Result<Answer> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let timeout = if is_read { left.min(READ_TIMEOUT) } else { left };
            let result = ask_once(self.endpoints[self.current], ask(), timeout).await;
            let is_again = match &result {
                Err(failure) => is_read || !failure.may_have_arrived,
                Ok(Answer::Outcome(Outcome::Refused(refusal))) => is_passing(*refusal, is_read),
                Ok(_) => false,
            };
            if !is_again || left <= REST {
                return match result {
                    Ok(Answer::Outcome(Outcome::Refused(no))) => Err(Error::Refused(no)),
                    Ok(answer) => Ok(answer),
                    Err(failure) => Err(Error::IoError(failure.error)),
                };
            }
            self.turn_to_next();
            sleep(REST).await;
        }
    }
}

/// Whether a retry may succeed, and cannot execute the call twice.
fn is_passing(refusal: Refusal, is_read: bool) -> bool {
    match refusal {
        Refusal::NoLeader | Refusal::NotLeader | Refusal::RequestTooManyRequests => true,
        Refusal::Timeout | Refusal::LeaderChanged | Refusal::Stopped => is_read,
        _ => false,
    }
}

/// A request without an answer.
pub(super) struct Failure {
    error: std::io::Error,
    may_have_arrived: bool,
}

/// Sends a request to one member, on a new connection.
pub(super) async fn ask_once(
    to: SocketAddr,
    ask: Ask,
    timeout: Duration,
) -> Result<Answer, Failure> {
    let unsent = |error| Failure { error, may_have_arrived: false };
    let lost = |error| Failure { error, may_have_arrived: true };
    let endpoint = Endpoint::bind("0.0.0.0:0").await.map_err(unsent)?;
    let (sender, mut receiver) = endpoint.connect1(to).await.map_err(unsent)?;
    sender.send(Box::new(ask)).await.map_err(unsent)?;
    let late = || std::io::Error::new(std::io::ErrorKind::TimedOut, "no answer in time");
    let payload =
        madsim::time::timeout(timeout, receiver.recv()).await.map_err(|_| lost(late()))?;
    let answer = payload.map_err(lost)?.downcast::<Answer>();
    answer.map(|answer| *answer).map_err(|_| lost(late()))
}

/// The answer has the wrong type, which no member of this cluster sends.
fn unexpected(answer: &Answer) -> Error {
    Error::InvalidArgs(format!("an answer to another question: {answer:?}"))
}

/// Extracts the response that belongs to a request.
macro_rules! unpack {
    ($answer:expr, $kind:ident) => {
        match $answer {
            quorate_core::Response::$kind(response) => Ok(response),
            other => Err(super::unexpected(&crate::on_madsim::wire::Answer::Outcome(
                crate::world::observe::Outcome::Response(other),
            ))),
        }
    };
}
use unpack;
