//! Sends clients to other members while this one cannot serve (is *unfit*), and ends calls at their
//! deadline. [`quorate_core::redirects`] decides; this file turns the decisions into the responses
//! that each client library understands.
//!
//! See etcd v3.7.4 `client/v3/retry.go`

use std::future::pending;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, Request, Response};
use prost::Message as _;
use quorate_core::redirects::{Attempt, Kind, Library, Redirects, Verdict};
use quorate_core::time::Time;
use quorate_core::txn;
use quorate_proto::etcdserverpb as pb;
use tonic::Status;
use tonic::body::Body;

use super::credentials::{Deadline, has_token};
use super::preconditions::{CLIENT_API_VERSION, HAS_LEADER};
use super::reply_memory::PREFIX_BYTES;
use super::{ServiceContext, unary};
use crate::driver::CoreHandle;
use crate::status::SENT_AWAY;
use crate::transport::{ConnectionNumber, InputEnd, RefusedStream};

static REPEATS: HeaderName = HeaderName::from_static(crate::status::REPEATS);
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The most bytes of a request that are looked at before it is admitted.
const LOOKED_AT_BYTES_MAX: usize = 16 << 10;
/// The time in which a connection notices that the client closed it right after the request.
const END_NOTICED_WITHIN: Duration = Duration::from_millis(10);

pub(super) fn library_of(headers: &HeaderMap) -> Library {
    match library_in_agent(headers) {
        Some(Library::Go) if headers.contains_key(&CLIENT_API_VERSION) => Library::Go,
        _ if headers.contains_key(&REPEATS) => Library::Repeating,
        Some(Library::Go) | None => Library::Other,
        Some(library) => library,
    }
}

/// Each call passes this, so it reads the user agent only once.
fn library_in_agent(headers: &HeaderMap) -> Option<Library> {
    let agent = headers.get(USER_AGENT)?.as_bytes();
    (0..agent.len()).find_map(|at| match agent[at..].strip_prefix(b"grpc-")? {
        rest if rest.starts_with(b"go/") => Some(Library::Go),
        rest if rest.starts_with(b"java") => Some(Library::Java),
        rest if rest.starts_with(b"node") => Some(Library::Node),
        _ => None,
    })
}

/// The client of a call that needs the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) library: Library,
    pub(super) kind: Kind,
    at: Time,
    timeout: Option<Duration>,
}

impl Caller {
    pub(super) fn of<B>(core: &CoreHandle, request: &Request<B>) -> Option<Self> {
        let headers = request.headers();
        let kind = match kind_at(request.uri().path())? {
            Kind::Watch if has_token(headers) => Kind::WatchWithLogin,
            kind => kind,
        };
        let library = library_of(headers);
        let timeout = timeout_of(headers);
        Some(Self { library, kind, at: core.now(), timeout })
    }

    /// Adds to the request's extensions what the service needs to end the call early.
    pub(super) fn annotate<B>(self, core: &CoreHandle, request: &mut Request<B>) {
        if self.kind.is_stream() {
            request.extensions_mut().insert(StreamCaller(self.attempt(core)));
        } else if let (Kind::Write, Some(timeout)) = (self.kind, self.timeout) {
            request.extensions_mut().insert(Deadline(self.at + timeout));
        }
    }

    fn attempt(self, core: &CoreHandle) -> Attempt {
        let Self { library, kind, at, timeout } = self;
        let here = ConnectionNumber::here();
        let connection = here.get();
        let from = here.address();
        let checks_health =
            kind.is_stream() && core.fitness().health_watches.lock().contains_key(&connection);
        Attempt { connection, from, library, checks_health, kind, at, timeout }
    }

    /// Whether this call must pass [`screen`](Self::screen).
    pub(super) fn needs_screening(self, core: &CoreHandle) -> bool {
        core.fitness().is_unfit() || self.may_have_gone(core)
    }

    /// Whether this is a write that may have waited while this process was frozen. Its caller may
    /// have abandoned it meanwhile, and made newer writes.
    fn may_have_gone(self, core: &CoreHandle) -> bool {
        self.kind == Kind::Write && core.fitness().was_paused(self.at)
    }

    /// Returns the call if it is admitted, and otherwise its refusal.
    pub(super) async fn screen(
        self,
        context: &ServiceContext,
        request: Request<Body>,
    ) -> Result<Request<Body>, Response<Body>> {
        if self.may_have_gone(&context.core) && has_gone().await {
            return Err(Status::cancelled("context canceled").into_http());
        }
        let (start, mut request) = match self.kind.is_stream() {
            true => (Bytes::new(), request),
            false => unary::peek(request).await,
        };
        let path = request.uri().path();
        let start = &start[..start.len().min(LOOKED_AT_BYTES_MAX)];
        if is_local(path, start, context.limits.txn_ops_max) {
            return Ok(request);
        }
        let mut hasher = DefaultHasher::new();
        (path, start).hash(&mut hasher);
        let fitness = context.core.fitness();
        let attempt = self.attempt(&context.core);
        let applied = context.core.with_facts(|facts| facts.applied);
        let (verdict, hold) = {
            let mut redirects = fitness.redirects.lock();
            redirects.handle_applied(self.at, applied);
            (redirects.handle_attempt(attempt, hasher.finish()), redirects.hold(attempt))
        };
        if matches!(verdict, Verdict::AdmitAsLast | Verdict::Reconnect) {
            ConnectionNumber::here().ask_to_reconnect();
        }
        if matches!(verdict, Verdict::Refuse | Verdict::Reconnect) {
            return Err(self.refusal());
        }
        if let Some(hold) = hold
            && tokio::time::timeout(hold, fitness.until_fit()).await.is_err()
        {
            return Err(self.refusal());
        }
        if fitness.redirects.lock().waives_leader(attempt, context.limits.election_timeout) {
            request.headers_mut().remove(&HAS_LEADER);
        }
        Ok(request)
    }

    fn refusal(self) -> Response<Body> {
        let mut answer = Status::unavailable(SENT_AWAY).into_http();
        if self.library.prefers_refused_stream(self.kind) {
            answer.extensions_mut().insert(RefusedStream);
        }
        answer
    }

    /// Returns the future of the status that ends this unary call early, if anything can.
    pub(super) fn ending(self, core: &CoreHandle) -> Option<impl Future<Output = Status> + use<>> {
        if !self.library.repeats() && self.timeout.is_none() {
            return None;
        }
        let (core, attempt) = (core.clone(), self.attempt(core));
        Some(async move {
            core.fitness().next_pulse().await;
            let ends = |redirects: &Redirects, now| redirects.ends(now, attempt);
            tokio::select! {
                biased;
                end = self.until_deadline(&core) => end,
                end = until_sent_away(&core, attempt, ends) => end,
            }
        })
    }

    /// Resolves at the call's deadline. The server enforces the deadline, because a disconnected
    /// client cannot cancel its call.
    async fn until_deadline(self, core: &CoreHandle) -> Status {
        let Some(timeout) = self.timeout else { return pending().await };
        tokio::time::sleep(timeout.saturating_sub(core.now().since(self.at))).await;
        Status::deadline_exceeded("context deadline exceeded")
    }
}

/// Returns whether the client has closed its side, after letting the connection read what follows
/// the request. If that cancels an HTTP/2 call, this future is dropped.
async fn has_gone() -> bool {
    let input_end = async {
        let Some(end) = InputEnd::here() else { return pending().await };
        end.wait().await;
    };
    tokio::time::timeout(END_NOTICED_WITHIN, input_end).await.is_ok()
}

async fn until_sent_away(
    core: &CoreHandle,
    attempt: Attempt,
    ends: impl Fn(&Redirects, Time) -> bool,
) -> Status {
    let fitness = core.fitness();
    loop {
        fitness.until_unfit().await;
        if ends(&fitness.redirects.lock(), core.now()) {
            return Status::unavailable(SENT_AWAY);
        }
        tokio::time::sleep(Redirects::interval_for(attempt)).await;
    }
}

/// The client of a stream, in the extensions of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamCaller(Attempt);

impl StreamCaller {
    /// Resolves when its watches shall resume at another member.
    pub(super) async fn until_watches_end(self, core: CoreHandle) {
        until_sent_away(&core, self.0, |redirects, now| redirects.ends(now, self.0)).await;
    }

    /// Resolves when a renewal that begins now shall be repeated at another member.
    pub(super) async fn until_renewal_ends(self, core: &CoreHandle) -> Status {
        let sent_at = core.now();
        let ends = |redirects: &Redirects, now| redirects.ends_renewals(now, self.0, sent_at);
        until_sent_away(core, self.0, ends).await
    }
}

/// The kind of the call that has this path, unless it is about this member or cannot be repeated.
fn kind_at(path: &str) -> Option<Kind> {
    Some(match path.strip_prefix('/')?.split_once('/')? {
        (_, "RangeStream" | "Observe" | "LeaseLeases") => return None,
        (_, "Range" | "LeaseTimeToLive" | "MemberList" | "Leader") => Kind::Read,
        (_, "Authenticate") => Kind::Login,
        (_, "LeaseKeepAlive") => Kind::Renewals,
        ("etcdserverpb.Watch", _) => Kind::Watch,
        ("etcdserverpb.KV" | "etcdserverpb.Lease" | "etcdserverpb.Auth", _)
        | ("etcdserverpb.Cluster" | "v3lockpb.Lock" | "v3electionpb.Election", _)
        | (_, "Alarm") => Kind::Write,
        _ => return None,
    })
}

/// Whether the call is a serializable read. `body` holds the first bytes of its request.
fn is_local(path: &str, body: &[u8], txn_ops_max: usize) -> bool {
    let message = body.get(PREFIX_BYTES..).unwrap_or_default();
    match path {
        "/etcdserverpb.KV/Range" => {
            pb::RangeRequest::decode(message).is_ok_and(|it| it.serializable)
        }
        "/etcdserverpb.KV/Txn" if txn::check_encoded_txn(message, txn_ops_max).is_ok() => {
            let decoded = pb::TxnRequest::decode(message);
            decoded.is_ok_and(|it| txn::is_read_only(&it) && txn::is_serializable(&it))
        }
        "/etcdserverpb.Cluster/MemberList" => {
            pb::MemberListRequest::decode(message).is_ok_and(|it| !it.linearizable)
        }
        _ => false,
    }
}

/// The time for which the client of a call waits, if it has said so.
pub(super) fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    parse_timeout(headers.get(&TIMEOUT)?.to_str().ok()?)
}

/// Parses gRPC's form of a timeout: a number, and a letter for its unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{CallKind, METHODS};

    #[test]
    fn timeouts_are_parsed_and_bad_ones_ignored() {
        let millis = |text| parse_timeout(text).map(|it| it.as_millis());
        let good = ["1H", "2M", "3S", "4m", "5000u", "6000000n"].map(millis);
        assert_eq!(good, [3_600_000, 120_000, 3_000, 4, 5, 6].map(Some));
        assert_eq!(["", "S", "1", "-1S", "1é", "99999999999H"].map(millis), [None; 6]);
    }

    #[test]
    fn login_under_way_is_repeated_and_a_lock_is_not() {
        let kinds = ["/etcdserverpb.Auth/Authenticate", "/v3lockpb.Lock/Lock"].map(kind_at);
        assert_eq!(kinds, [Some(Kind::Login), Some(Kind::Write)]);
    }

    #[test]
    fn only_streams_count_as_streams() {
        for method in METHODS.iter() {
            let path = format!("/{}/{}", method.service, method.name);
            let is_stream = method.kind != CallKind::Unary;
            assert!(kind_at(&path).is_none_or(|kind| kind.is_stream() == is_stream), "{path}");
        }
    }
}
