//! The gRPC services: they decode a request, pass it to the core, await the response and encode it.
//! They contain no rules of behaviour.
//!
//! ```text
//!                            .-> Put, Range, Txn, ...: unary.rs --.
//! path -> preconditions.rs --+                                    +-> the service's file -> core
//!                            '-> others: tonic's generated code --'
//! ```
//!
//! A *refusal*, the core's error for a client, becomes a gRPC status in `crate::status`. Reads use
//! a *view*, an immutable snapshot of the applied state, whose *facts* are all of it but the keys.
//!
//! Invariants
//! - A request is answered, refused, or abandoned by its client; it never crashes the server.
//! - Only `crate::status` knows codes and texts; only `reads.rs` knows how to read a view.
//! - A watch stream survives its client's half-close, and ends with the client or with the server.
//!
//! Deliberately absent: retries, a routing framework.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3rpc/`

#[doc(hidden)]
pub use crate::released::in_grpc::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_grpc::*;

mod admission;
mod audit;
mod auth;
mod autopilot;
mod backup;
mod call_context;
mod callers;
mod cluster;
mod codec;
mod concurrency;
mod credentials;
mod decode;
mod election;
mod error_delay;
mod fair_queue;
mod gateways;
mod health;
mod heavy_reads;
mod kv;
mod large_write_answers;
mod lease;
mod lock;
mod maintenance;
mod origin;
mod partial_messages;
mod passwords;
mod preconditions;
mod read_scheduling;
pub mod reads;
mod recovery;
pub(crate) mod reply_memory;
mod services;
mod snapshot;
mod span;
mod trace;
mod unary;
mod usage;
mod watch;
mod watch_admission;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::error::Refusal;
use quorate_core::member::Facts;
use quorate_core::{Memory, Request, Response, View};
use tonic::Status;

use crate::driver::CoreHandle;
use crate::metrics::{Metrics, Waits};
use crate::spans::Spans;
use crate::status::status;
use crate::tokens::Tokens;
use crate::transport::InputEnd;
use crate::transport::peers::Peers;

pub(crate) use audit::audit_members;
pub use codec::AsBytes;
use credentials::Credentials;
pub(crate) use credentials::FROM_GATEWAY;
pub use heavy_reads::HeavyReads;
pub(crate) use partial_messages::PartialMessageSlot;
pub use partial_messages::PartialMessages;
pub use passwords::Passwords;
pub(crate) use recovery::Recovery;
pub use reply_memory::Replies;
pub use services::Services;
pub use trace::SlowThresholds;
pub(crate) use usage::{FIGURES_PATH, UsageService, figures_page, own_limits};

/// Shared by all services.
#[derive(Clone)]
pub struct ServiceContext {
    /// The core, which executes requests.
    pub core: CoreHandle,
    /// The other members, of which one may run etcd and lead.
    pub peers: Option<Arc<Peers>>,
    /// The counters.
    pub metrics: Arc<Metrics>,
    /// Hashes and compares passwords.
    pub passwords: Passwords,
    /// Issues and verifies authentication tokens.
    pub tokens: Tokens,
    /// Collects spans of calls, if tracing is on.
    pub spans: Option<Spans>,
    /// Limits the memory of large responses.
    pub replies: Replies,
    /// Limits the memory of incomplete requests.
    pub partial_messages: PartialMessages,
    /// Schedules reads that may take long.
    pub heavy: HeavyReads,
    /// Limits from the settings.
    pub limits: Limits,
}

/// Limits for calls, from the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest message a client may send; watch responses are split from this size on.
    pub message_bytes_max: usize,
    /// Largest request; also the target size for a chunk of a range.
    pub request_bytes_max: usize,
    /// Interval at which streams check for a leader.
    pub election_timeout: Duration,
    /// The quota that `Status` reports; 0 for none.
    pub quota_backend_bytes: u64,
    /// Most operations in one transaction.
    pub txn_ops_max: usize,
    /// Durations from which calls are logged as slow.
    pub timeout: SlowThresholds,
}

/// The outcome of a call.
type Answer<T> = Result<tonic::Response<T>, Status>;

/// A stream of responses.
type Answers<T> =
    std::pin::Pin<Box<dyn futures_core::Stream<Item = Result<T, tonic::Status>> + Send>>;

/// Passes a request to the core and unwraps the response of its type.
macro_rules! ask {
    ($context:expr, $kind:ident, $call:expr) => {{
        let call = $call;
        let credentials = $crate::grpc::Credentials::of(&call);
        $crate::grpc::ask!($context, $kind, call.into_inner(), &credentials)
    }};
    ($context:expr, $kind:ident, $request:expr, $credentials:expr) => {{
        let request = quorate_core::Request::$kind($request);
        $crate::grpc::answer_of!($kind, $context.request($credentials, request).await?)
    }};
}
use ask;

/// Unwraps the core's response of that type.
macro_rules! answer_of {
    ($kind:ident, $response:expr) => {
        match $response {
            quorate_core::Response::$kind(answer) => Ok(tonic::Response::new(answer)),
            _ => Err(tonic::Status::internal("the response does not match the request")),
        }
    };
}
use answer_of;

impl ServiceContext {
    /// Passes a request to the core for the caller with these credentials, and counts failures.
    async fn request(
        &self,
        credentials: &Credentials,
        request: Request,
    ) -> Result<Response, Status> {
        self.timed_request(credentials, request, &mut Waits::default()).await
    }

    /// Like `request`. On success, stores in `waits` how long the request waited.
    async fn timed_request(
        &self,
        credentials: &Credentials,
        request: Request,
        waits: &mut Waits,
    ) -> Result<Response, Status> {
        let who = self.identify(credentials).await;
        let has_gone = async {
            tokio::select! {
                biased;
                () = InputEnd::wait_here() => {}
                () = gateways::until_unheard_reset(&self.core) => {}
            }
        };
        let answer = self.core.request_until(who, request, credentials.deadline, has_gone).await;
        let (response, waited) = answer.map_err(|refusal| {
            if is_failure(refusal) {
                self.metrics.proposals_failed.add(1);
            }
            status(refusal)
        })?;
        *waits = waited;
        Ok(response)
    }

    /// Whether a large allocation may proceed. While memory is short, only a caller that has waited
    /// for its turn in the queue may. Fails if memory is exhausted.
    fn has_memory(&self, has_turn: bool) -> Result<bool, Status> {
        match self.core.with_facts(|facts| facts.memory) {
            Memory::Enough => Ok(true),
            Memory::Short => Ok(has_turn),
            Memory::Out => Err(status(Refusal::RequestTooManyRequests)),
        }
    }

    /// Returns a view for a linearizable read, or the newest local view if stale data is allowed.
    /// Learners serve only the latter.
    async fn view(&self, is_serializable: bool) -> Result<View, Status> {
        self.timed_view(is_serializable, &mut Waits::default()).await
    }

    /// Like `view`, and adds the time that it waited to `waits`.
    async fn timed_view(&self, is_serializable: bool, waits: &mut Waits) -> Result<View, Status> {
        let suffices = |facts: &Facts| facts.suffices(is_serializable);
        if self.core.with_facts(suffices) {
            let view = self.core.view().await.map_err(status)?;
            // The view may have become too old meanwhile.
            if suffices(view.facts()) {
                return Ok(view);
            }
        }
        self.core.with_facts(Facts::check_full_service).map_err(status)?;
        let (view, waited) = self.core.timed_read().await.map_err(status)?;
        waits.add(waited);
        Ok(view)
    }
}

/// Whether a refusal counts as the cluster's failure, not the client's.
const fn is_failure(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::Timeout
            | Refusal::TimeoutDueToLeaderFail
            | Refusal::TimeoutDueToConnectionLost
            | Refusal::LeaderChanged
            | Refusal::NoLeader
            | Refusal::Stopped
    )
}
