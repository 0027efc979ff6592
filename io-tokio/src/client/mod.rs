//! A client for etcd's API, with failover between endpoints, authentication and retries. The
//! command-line tools use it, and members that ask a discovery service.
//!
//! ```text
//!   call ──> the endpoint that answered last ──> refused ──> the server's error, unchanged
//!     ^            │ unreachable          │ connection lost, or no leader
//!     ├────────────┘ next endpoint        │
//!     └───────────────────────────────────┘ retry, if the request is idempotent
//! ```
//!
//! Invariants
//! - A write that may have been executed is not sent again. A request that could not be sent waits
//!   for a server until the command's time limit.
//! - A learner, and a member that cannot serve, refuse calls before they execute them. Such calls
//!   go to the next endpoint, also if they write.
//! - The password is sent once, for a token. Every call carries that token until the server no
//!   longer accepts it.
//!
//! See etcd v3.7.1 `client/v3/client.go`, `retry_interceptor.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_client::*;

mod body_error;
pub(crate) mod cluster_page;
pub mod connector;
mod direct;
#[cfg(feature = "internal")]
pub mod internal;
mod rotation;

use std::error::Error as _;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::quorate_cluster_client::QuorateClusterClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3lockpb::lock_client::LockClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::status::{REPEATS, SENT_AWAY, message_status, parse_refusal};
use crate::{logging, version};
use body_error::KeepBodyError;
use connector::{Connector, Endpoint};
pub use direct::Direct;
use rotation::{PAUSE_MAX, PAUSE_MIN, Rotation};

/// Most attempts of an idempotent request.
const ATTEMPTS_MAX: u32 = 100;
/// Pause between two attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);
/// Default limit of a request's size.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Default limit of an answer's size.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// Whether a request may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// It may be repeated after a lost connection: it is idempotent.
    IfLost,
    /// It must not be repeated: it may have been executed.
    Never,
}

/// Why a call failed.
#[derive(Debug)]
pub enum CallError {
    /// The time limit passed.
    Late,
    /// The server refused it, or the connection broke.
    Refused(Status),
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        Self::Refused(status)
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Late => f.write_str("context deadline exceeded"),
            Self::Refused(status) => f.write_str(&told(status)),
        }
    }
}

/// Why a client could not be created.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No endpoint was given.
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    /// The given auth token cannot be sent.
    #[error("invalid auth token: only printable ASCII is allowed")]
    Token,
    /// Authentication failed.
    #[error("{0}")]
    Authentication(CallError),
}

impl CallError {
    /// Whether the server's message is exactly this.
    pub fn is(&self, message: &str) -> bool {
        matches!(self, Self::Refused(status) if status.message() == message)
    }

    /// Whether the connection or the member failed, not the request.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code() == Code::Unavailable)
    }
}

/// Formats a status as etcdctl does: etcd's own errors unchanged, all others with their code.
pub fn told(status: &Status) -> String {
    let status = message_status(status.clone());
    let message = status.message();
    if message.starts_with("etcdserver: ") {
        return message.to_owned();
    }
    let code = match status.code() {
        Code::Cancelled => "Canceled".to_owned(),
        Code::Ok => "OK".to_owned(),
        code => format!("{code:?}"),
    };
    format!("rpc error: code = {code} desc = {message}")
}

/// The name of this program, if it is one of the tools.
static USER_AGENT: OnceLock<MetadataValue<Ascii>> = OnceLock::new();

/// The metadata of every call.
#[derive(Clone, Debug)]
pub struct CallMetadata {
    token: Arc<ArcSwapOption<MetadataValue<Ascii>>>,
    wants_leader: bool,
    /// Whether a member that cannot serve should refuse the call instead of letting it wait.
    has_alternative: bool,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", MetadataValue::from_static(version::ETCD));
        if let Some(name) = USER_AGENT.get() {
            metadata.insert("user-agent", name.clone());
        }
        if self.has_alternative {
            metadata.insert(REPEATS, MetadataValue::from_static("true"));
        }
        if let Some(token) = &*self.token.load() {
            metadata.insert("token", MetadataValue::clone(token));
        }
        if self.wants_leader {
            metadata.insert("hasleader", MetadataValue::from_static("true"));
        }
        Ok(request)
    }
}

/// A connection, ready for calls.
#[derive(Clone)]
pub struct Connection<C = Channel> {
    connection: C,
    /// Its number among the shared connections of its client; 0 for a separate one.
    serial: u64,
    metadata: CallMetadata,
    request_bytes_max: usize,
    answer_bytes_max: usize,
}

/// Sends the calls of a connection, with their metadata.
pub type CallService<C = Channel> = InterceptedService<KeepBodyError<C>, CallMetadata>;

macro_rules! stubs {
    ($connection:ty: $($name:ident $client:ident)+) => {
        impl Connection<$connection> {
            $(
                /// A stub for the methods of this service.
                pub fn $name(&self) -> $client<CallService<$connection>> {
                    $client::new(self.service())
                        .max_encoding_message_size(self.request_bytes_max)
                        .max_decoding_message_size(self.answer_bytes_max)
                }
            )+
        }
    };
    ($($connection:ty),+) => {
        $(stubs! {
            $connection:
            kv KvClient
            watch WatchClient
            lease LeaseClient
            cluster ClusterClient
            maintenance MaintenanceClient
            auth AuthClient
            lock LockClient
            election ElectionClient
            autopilot QuorateClusterClient
        })+
    };
}

stubs! { Channel, Direct }

impl<C: Clone> Connection<C> {
    /// The connection with the metadata of calls, for stubs of other kinds.
    pub fn service(&self) -> CallService<C> {
        InterceptedService::new(KeepBodyError(self.connection.clone()), self.metadata.clone())
    }
}

impl Connection<Direct> {
    /// Whether no further call can be made on it.
    pub fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }
}

/// The credentials of a client.
#[derive(Clone)]
pub enum ClientIdentity {
    /// A name and a password, which are exchanged for a token.
    Password {
        /// The user's name.
        name: String,
        /// The password.
        password: String,
    },
    /// An auth token.
    Token(String),
}

/// Limits of sizes and of the time to log in.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time limit of authentication.
    pub introduction_max: Duration,
    /// Largest request in bytes.
    pub request_bytes_max: usize,
    /// Largest answer in bytes.
    pub answer_bytes_max: usize,
}

impl Limits {
    /// The default sizes.
    pub fn new(introduction_max: Duration) -> Self {
        Self {
            introduction_max,
            request_bytes_max: REQUEST_BYTES_MAX,
            answer_bytes_max: ANSWER_BYTES_MAX,
        }
    }
}

/// A client of one cluster.
pub struct Client {
    limits: Limits,
    connector: Connector,
    endpoints: Vec<Endpoint>,
    rotation: Rotation,
    /// Whether unreachable endpoints are not logged.
    is_quiet: bool,
    identity: Option<ClientIdentity>,
    token: Arc<ArcSwapOption<MetadataValue<Ascii>>>,
}

impl Client {
    /// Creates a client and authenticates it.
    pub async fn open(
        connector: Connector,
        endpoints: &[String],
        identity: Option<ClientIdentity>,
        limits: Limits,
    ) -> Result<Self, OpenError> {
        let client = Self::new(connector, endpoints, identity, limits)?;
        client.introduce().await.map_err(OpenError::Authentication)?;
        Ok(client)
    }

    /// Creates a client that is not authenticated yet.
    pub fn new(
        connector: Connector,
        endpoints: &[String],
        identity: Option<ClientIdentity>,
        limits: Limits,
    ) -> Result<Self, OpenError> {
        let endpoints = connector.places(endpoints);
        if endpoints.is_empty() {
            return Err(OpenError::NoEndpoints);
        }
        let client = Self {
            limits,
            connector,
            endpoints,
            rotation: Rotation::default(),
            is_quiet: false,
            identity,
            token: Arc::default(),
        };
        if let Some(ClientIdentity::Token(token)) = &client.identity {
            client.store_token(token)?;
        }
        Ok(client)
    }

    /// Returns this client for one endpoint.
    pub fn at(&self, endpoint: &str) -> Self {
        self.among(&[endpoint.to_owned()])
    }

    /// Returns this client for other endpoints, at least one.
    pub fn among(&self, endpoints: &[String]) -> Self {
        Self {
            limits: self.limits,
            connector: self.connector.clone(),
            endpoints: self.connector.places(endpoints),
            rotation: Rotation::default(),
            is_quiet: self.is_quiet,
            identity: self.identity.clone(),
            token: self.token.clone(),
        }
    }

    /// Returns this client without its warnings on standard error.
    pub fn quiet(self) -> Self {
        Self { is_quiet: true, ..self }
    }

    /// Its connector.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Describes an error. For a timeout, that is why no endpoint could be reached.
    pub fn reason(&self, call_error: &CallError) -> String {
        match (call_error, &*self.rotation.unreachable.load()) {
            (CallError::Late, Some(why)) => String::clone(why),
            _ => call_error.to_string(),
        }
    }

    /// Its endpoints, as the user wrote them.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| endpoint.name.as_str())
    }

    /// Makes a call and waits for the answer.
    pub async fn call<R>(
        &self,
        within: Option<Duration>,
        repeat: Repeat,
        ask: impl AsyncFn(Connection) -> Result<Response<R>, Status>,
    ) -> Result<R, CallError> {
        let calls = self.call_with_retries(repeat, ask);
        let answer = match within {
            Some(within) => {
                tokio::time::timeout(within, calls).await.unwrap_or_else(|_| Err(self.on_timeout()))
            }
            None => calls.await,
        };
        if let (Err(CallError::Late), Some(why), false) =
            (&answer, &*self.rotation.unreachable.load(), self.is_quiet)
        {
            logging::print_line("warn", "no server could be reached", &[("error", why)]);
        }
        answer
    }

    /// Sends later calls to the next endpoint, because this one may be frozen.
    fn on_timeout(&self) -> CallError {
        if self.endpoints.len() > 1 {
            self.rotation.leave_current();
        }
        CallError::Late
    }

    async fn call_with_retries<R>(
        &self,
        repeat: Repeat,
        ask: impl AsyncFn(Connection) -> Result<Response<R>, Status>,
    ) -> Result<R, CallError> {
        let mut attempt = 1;
        loop {
            let status = match self.call_with_failover(&ask).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => status,
            };
            // A call with a stale token was not executed, so even a write may be sent again.
            let has_password = matches!(self.identity, Some(ClientIdentity::Password { .. }));
            let is_token_stale = has_password && is_token_stale(&status);
            let is_lost = repeat == Repeat::IfLost && status.code() == Code::Unavailable;
            if attempt == ATTEMPTS_MAX || !(is_token_stale || is_lost) {
                return Err(status.into());
            }
            if is_token_stale {
                self.introduce().await?;
            }
            tokio::time::sleep(ATTEMPT_INTERVAL).await;
            attempt += 1;
        }
    }

    async fn call_with_failover<R>(
        &self,
        ask: &impl AsyncFn(Connection) -> Result<Response<R>, Status>,
    ) -> Result<Response<R>, Status> {
        let mut pause = PAUSE_MIN;
        loop {
            let mut learners = 0;
            for _ in 0..self.endpoints.len() {
                let connection = self.line().await;
                let serial = connection.serial;
                let status = match ask(connection).await {
                    Ok(answer) => return Ok(answer),
                    Err(status) => status,
                };
                // If every endpoint is a learner, report its refusal instead of trying for ever.
                learners += usize::from(is_from_learner(&status));
                if !self.fail_over(serial, &status) || learners == self.endpoints.len() {
                    return Err(plain(status));
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Leaves a connection if a call on it failed because of its member. Returns whether the call
    /// was not executed, and may succeed on the next connection.
    fn fail_over(&self, serial: u64, status: &Status) -> bool {
        let has_alternative = self.endpoints.len() > 1;
        let is_refused = is_from_learner(status) || status.message() == SENT_AWAY;
        let is_unavailable = is_refused || status.code() == Code::Unavailable;
        if is_broken(status) || (has_alternative && is_unavailable) {
            self.rotation.leave(serial);
        }
        // `Unavailable` alone is not enough: the member may have proposed the write before it lost
        // its leader, and a second attempt would then execute it twice.
        is_unsent(status) || (has_alternative && is_refused)
    }

    /// Moves on to the next endpoint, if there is one and this is a learner's refusal. Returns
    /// whether it did.
    pub async fn leave_learner(&self, status: &Status) -> bool {
        let leaves = self.endpoints.len() > 1 && is_from_learner(status);
        if leaves {
            self.hang_up().await;
        }
        leaves
    }

    /// Waits for a connection to any endpoint.
    pub async fn line(&self) -> Connection {
        let (channel, serial) = self.rotation.connect(&self.connector, &self.endpoints).await;
        self.with_metadata(channel, serial)
    }

    /// Like `line`, without the metadata of calls.
    pub async fn channel(&self) -> Channel {
        self.line().await.connection
    }

    /// A connection whose streams end when the member behind it loses its leader.
    pub async fn line_with_leader(&self) -> Connection {
        let mut connection = self.line().await;
        connection.metadata.wants_leader = true;
        connection
    }

    /// Opens a separate connection to endpoint `number`, counted round robin.
    pub async fn direct(&self, number: usize) -> Result<Connection<Direct>, String> {
        let endpoint = &self.endpoints[number % self.endpoints.len()];
        Ok(self.with_metadata(self.connector.dial_directly(endpoint).await?, 0))
    }

    /// Drops the connection and moves on to the next endpoint.
    pub async fn hang_up(&self) {
        self.rotation.leave_current();
    }

    fn with_metadata<C>(&self, connection: C, serial: u64) -> Connection<C> {
        // A separate connection has serial 0, and never moves to another endpoint.
        let has_alternative = serial != 0 && self.endpoints.len() > 1;
        Connection {
            connection,
            serial,
            metadata: CallMetadata {
                token: self.token.clone(),
                wants_leader: false,
                has_alternative,
            },
            request_bytes_max: self.limits.request_bytes_max,
            answer_bytes_max: self.limits.answer_bytes_max,
        }
    }

    /// Authenticates, if there is a password, and keeps the token.
    pub async fn introduce(&self) -> Result<(), CallError> {
        let Some(ClientIdentity::Password { name, password }) = &self.identity else {
            return Ok(());
        };
        let request = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let within = self.limits.introduction_max;
        let call =
            async |connection: Connection| connection.auth().authenticate(request.clone()).await;
        let call = self.call_with_failover(&call);
        let answer = tokio::time::timeout(within, call).await.map_err(|_| self.on_timeout())?;
        match answer {
            Ok(answer) => self
                .store_token(&answer.into_inner().token)
                .map_err(|error| CallError::Refused(Status::internal(error.to_string()))),
            Err(status) if parse_refusal(status.message()) == Some(Refusal::AuthNotEnabled) => {
                self.token.store(None);
                Ok(())
            }
            Err(status) => Err(status.into()),
        }
    }

    fn store_token(&self, token: &str) -> Result<(), OpenError> {
        let token = MetadataValue::try_from(token).map_err(|_| OpenError::Token)?;
        self.token.store(Some(Arc::new(token)));
        Ok(())
    }
}

/// Whether the status comes from a broken connection, not from a server.
fn is_broken(status: &Status) -> bool {
    status.source().is_some()
}

/// Whether the connection had ended before the call was made.
fn is_unsent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}

/// Turns the many codes of a broken connection into `Unavailable`.
pub fn plain(status: Status) -> Status {
    if is_broken(&status) { Status::unavailable(status.message()) } else { status }
}

/// Whether the server no longer accepts the token.
fn is_token_stale(status: &Status) -> bool {
    matches!(
        parse_refusal(status.message()),
        Some(Refusal::InvalidAuthToken | Refusal::AuthOldRevision | Refusal::UserEmpty)
    )
}

/// Whether a learner has refused a call that only voters serve.
fn is_from_learner(status: &Status) -> bool {
    parse_refusal(status.message()) == Some(Refusal::NotSupportedForLearner)
}
