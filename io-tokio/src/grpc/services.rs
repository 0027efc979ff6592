//! Routes calls to the services, and counts their results.
//!
//! A member that cannot serve *screens* its calls first, and may send their clients to other
//! members (`callers.rs`). A *gateway* is a `quorate gateway` process in front of the members.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use hyper::body::Incoming;
use opentelemetry::Context as SpanContext;
use quorate_core::auth::{AuthInfo, AuthStore};
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb::auth_server::AuthServer;
use quorate_proto::etcdserverpb::cluster_server::{Cluster as _, ClusterServer};
use quorate_proto::etcdserverpb::kv_server::KvServer;
use quorate_proto::etcdserverpb::lease_server::LeaseServer;
use quorate_proto::etcdserverpb::maintenance_server::MaintenanceServer;
use quorate_proto::etcdserverpb::quorate_backup_server::QuorateBackupServer;
use quorate_proto::etcdserverpb::quorate_cluster_server::QuorateClusterServer;
use quorate_proto::etcdserverpb::quorate_machines_server::QuorateMachinesServer;
use quorate_proto::etcdserverpb::watch_server::WatchServer;
use quorate_proto::health::health_server::HealthServer;
use quorate_proto::usage::quorate_usage_server::QuorateUsageServer;
use quorate_proto::v3electionpb::election_server::ElectionServer;
use quorate_proto::v3lockpb::lock_server::LockServer;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::{Code, Extensions, Status};
use tower::service_fn;
use tower_service::Service;

use super::backup::BackupService;
use super::call_context::CallContext;
use super::callers::{Caller, library_of};
use super::gateways::{FollowedStream, Gateways};
use super::partial_messages::{BoundedRequestBody, PartialMessageSlot};
use super::preconditions::{Preconditions, leader_lost, leader_need, requires_leader};
use super::unary::PeekedBody;
use super::{AsBytes, Credentials, ServiceContext, UsageService, reply_memory, unary};
use crate::backup::Control;
use crate::driver::CoreHandle;
use crate::metrics::{CallKind, Calls, METHODS};
use crate::spans;
use crate::status::{message_status, status};

/// All services of the client port; cloning is cheap.
#[derive(Clone)]
pub struct Services(Arc<Inner>);

struct Inner {
    context: ServiceContext,
    preconditions: Preconditions,
    gateways: Gateways,
    kv: KvServer<ServiceContext>,
    watch: WatchServer<ServiceContext>,
    lease: LeaseServer<ServiceContext>,
    cluster: ClusterServer<ServiceContext>,
    maintenance: MaintenanceServer<ServiceContext>,
    auth: AuthServer<ServiceContext>,
    lock: LockServer<ServiceContext>,
    election: ElectionServer<ServiceContext>,
    health: HealthServer<ServiceContext>,
    backup: QuorateBackupServer<BackupService>,
    autopilot: QuorateClusterServer<ServiceContext>,
    machines: QuorateMachinesServer<ServiceContext>,
    usage: Arc<UsageService>,
}

/// Largest response message.
const SENT_BYTES_MAX: usize = (1 << 31) - 1;

/// A request about usage has at most a prefix or a limit.
const USAGE_REQUEST_BYTES_MAX: usize = 4 << 10;

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Services {
    /// Creates the services over one context.
    pub fn new(context: ServiceContext) -> Self {
        Self::with_backup(context, Control::default())
    }

    /// Like `new`, for a member that may have a backup.
    pub(crate) fn with_backup(context: ServiceContext, control: Control) -> Self {
        let backup = QuorateBackupServer::new(BackupService { context: context.clone(), control });
        let shared = Arc::new(context.clone());
        macro_rules! server {
            ($server:ident) => {
                $server::from_arc(shared.clone())
                    .accept_compressed(CompressionEncoding::Gzip)
                    .max_decoding_message_size(context.limits.message_bytes_max)
                    .max_encoding_message_size(SENT_BYTES_MAX)
            };
        }
        Self(Arc::new(Inner {
            kv: server!(KvServer),
            watch: server!(WatchServer),
            lease: server!(LeaseServer),
            cluster: server!(ClusterServer),
            maintenance: server!(MaintenanceServer),
            auth: server!(AuthServer),
            lock: server!(LockServer),
            election: server!(ElectionServer),
            health: server!(HealthServer),
            autopilot: server!(QuorateClusterServer),
            machines: server!(QuorateMachinesServer),
            backup: backup.max_decoding_message_size(context.limits.message_bytes_max),
            usage: Arc::new(UsageService::new(context.clone())),
            preconditions: Preconditions::default(),
            gateways: Gateways::default(),
            context,
        }))
    }
}

/// Answers a unary call whose request is checked before it is decoded; bypasses tonic's server if
/// the message came in a single frame.
macro_rules! unary {
    ($services:expr, $request:expr, $method:ident) => {{
        let (inner, request) = (Arc::clone(&$services.0), $request);
        Ok(Box::pin(async move {
            let context = &inner.context;
            let call = match unary::message(request, context.limits.message_bytes_max).await {
                Ok(call) => call,
                Err(request) => match Box::pin(inner.receive_multi_frame(request)).await {
                    Ok(call) => call,
                    Err(refusal) => return Ok(refusal),
                },
            };
            Ok(unary::answer(match context.decode(call).await {
                Ok(call) => context.$method(call).await,
                Err(status) => Err(status),
            }))
        }))
    }};
}

impl Inner {
    /// Lets tonic's server receive a message that comes in parts or compressed, or refuse it.
    async fn receive_multi_frame(
        &self,
        request: Request<PeekedBody<Body>>,
    ) -> Result<tonic::Request<Bytes>, Response<Body>> {
        let most = self.context.limits.message_bytes_max;
        let partial_messages = &self.context.partial_messages;
        let request = request.map(|body| BoundedRequestBody::new(body, most, partial_messages));
        let mut received = None;
        let keep = service_fn(|call| {
            received = Some(call);
            std::future::ready(Ok(tonic::Response::new(Bytes::new())))
        });
        let server = Grpc::new(AsBytes).accept_compressed(CompressionEncoding::Gzip);
        let answer = server.max_decoding_message_size(most).unary(keep, request).await;
        received.ok_or(answer)
    }

    /// Passes a call to the generated server of its service.
    fn dispatch(&self, request: Request<Body>) -> Result<ResponseFuture, Status> {
        let most = self.context.limits.message_bytes_max;
        let partial_messages = &self.context.partial_messages;
        let request = request.map(|body| BoundedRequestBody::new(body, most, partial_messages));
        let path = request.uri().path();
        Ok(match path.split('/').nth(1).unwrap_or_default() {
            "etcdserverpb.KV" => self.kv.clone().call(request),
            "etcdserverpb.Watch" => self.watch.clone().call(request),
            "etcdserverpb.Lease" => self.lease.clone().call(request),
            "etcdserverpb.Cluster" => self.cluster.clone().call(request),
            "etcdserverpb.Maintenance" => self.maintenance.clone().call(request),
            "etcdserverpb.Auth" => self.auth.clone().call(request),
            "etcdserverpb.QuorateBackup" => self.backup.clone().call(request),
            "etcdserverpb.QuorateCluster" => self.autopilot.clone().call(request),
            "etcdserverpb.QuorateMachines" => self.machines.clone().call(request),
            "quorateusage.QuorateUsage" => QuorateUsageServer::from_arc(self.usage.clone())
                .max_decoding_message_size(USAGE_REQUEST_BYTES_MAX)
                .call(request),
            "v3lockpb.Lock" => self.lock.clone().call(request),
            "v3electionpb.Election" => self.election.clone().call(request),
            "grpc.health.v1.Health" => self.health.clone().call(request),
            _ => return Err(unknown_method(path)),
        })
    }
}

impl Services {
    pub(crate) fn usage(&self) -> &UsageService {
        &self.0.usage
    }

    /// Starts counting the memory of an incoming message.
    pub(crate) fn arrival(&self) -> PartialMessageSlot {
        self.0.context.partial_messages.arrival()
    }

    /// Whether this member gets no entries, because its disk is nearly full, and sends its clients
    /// away for that.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.0.context.core.fitness().is_disk_full()
    }

    /// Whether authentication is enabled.
    pub(crate) fn is_auth_enabled(&self) -> bool {
        self.0.context.core.with_facts(|facts| facts.auth.auth_store.is_enabled())
    }

    /// Applies a check to the user whose token is in these headers.
    pub(crate) async fn check_token(
        &self,
        headers: &HeaderMap,
        check: fn(&AuthStore, &AuthInfo) -> Result<(), Refusal>,
    ) -> Result<(), Status> {
        let mut request = tonic::Request::new(());
        if let Some(token) = headers.get(AUTHORIZATION) {
            let metadata = HeaderMap::from_iter([(AUTHORIZATION, token.clone())]);
            *request.metadata_mut() = MetadataMap::from_headers(metadata);
        }
        self.0.context.check_call(&request, check).await.map(drop)
    }

    /// Whether the caller may send large messages: if authentication is enabled, it must be a user.
    pub(crate) async fn check_name(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.0.context.check_name(&Credentials::by(metadata, &Extensions::new())).await
    }

    /// Processes a large message outside the serving threads, when it is its connection's turn.
    pub(crate) async fn work_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let heavy = &self.0.context.heavy;
        let _turn = heavy.turn().await?;
        heavy.run(work).await
    }

    fn begin(&self, request: Request<Body>) -> Result<ResponseFuture, Status> {
        match request.uri().path() {
            "/etcdserverpb.KV/Range" => unary!(self, request, answer_range),
            "/etcdserverpb.KV/Put" => unary!(self, request, answer_put),
            "/etcdserverpb.KV/DeleteRange" => unary!(self, request, answer_delete_range),
            "/etcdserverpb.KV/Txn" => unary!(self, request, answer_txn),
            "/etcdserverpb.Cluster/MemberAdd" => unary!(self, request, member_add),
            "/etcdserverpb.Cluster/MemberUpdate" => unary!(self, request, member_update),
            _ => self.0.dispatch(request),
        }
    }

    fn answer(&self, mut request: Request<Body>) -> Counted {
        let inner = &self.0;
        let calls = inner.context.metrics.calls.clone();
        let method = Calls::find(request.uri().path());
        if let Some(method) = method {
            calls.start(method);
        }
        let spans = inner.context.spans.as_ref().filter(|_| method.is_some());
        let span = spans.map(|spans| spans.begin(request.uri().path(), request.headers()));
        if let Some(span) = &span {
            request.extensions_mut().insert(span.clone());
        }
        let kind = method.map_or(CallKind::Unary, |method| METHODS[method].kind);
        let wants_leader = kind != CallKind::Unary && requires_leader(request.headers());
        let core = &inner.context.core;
        let caller = Caller::of(core, &request);
        caller.inspect(|caller| caller.annotate(core, &mut request));
        let _stream = caller.and_then(|it| inner.gateways.follow(it, request.extensions_mut()));
        let ending = wants_leader.then(|| {
            let library = library_of(request.headers());
            Box::pin(leader_lost(inner.context.clone(), leader_need(&request), library))
                as LeaderLossFuture
        });
        let name = method.map(|method| METHODS[method].name).filter(|it| !has_own_call_context(it));
        let call_context = name.map(|it| {
            inner.context.begin_unlimited_call(it, request.headers(), request.extensions())
        });
        let call_context = call_context.map(Box::new);
        let answering = match caller {
            _ if method.is_none() => refused(unknown_method(request.uri().path())),
            Some(caller) if caller.needs_screening(core) => {
                self.clone().screen(caller, kind, request)
            }
            Some(_) => self.admit(kind, request),
            None => self.admit_and_report(kind, request),
        };
        let since = Instant::now();
        let is_over = false;
        let record = |method| CallRecord {
            calls,
            method,
            since,
            span,
            call_context,
            ending,
            is_over,
            _stream,
        };
        let caller = caller.filter(|it| !it.kind.is_stream()).map(|it| (it, core.clone()));
        Counted { answering, caller, record: method.map(record) }
    }

    fn admit(&self, kind: CallKind, request: Request<Body>) -> ResponseFuture {
        let checked = self.0.preconditions.check(&self.0.context, kind, &request);
        checked.map_err(status).and_then(|()| self.begin(request)).unwrap_or_else(refused)
    }

    /// Like `admit`, and adds the report that a gateway asks for to the response headers. The
    /// report is added even to an error, such as that of a member without a leader.
    fn admit_and_report(&self, kind: CallKind, request: Request<Body>) -> ResponseFuture {
        let Some(report) = self.0.gateways.handle_probe(&self.0.context.core, request.headers())
        else {
            return self.admit(kind, request);
        };
        Box::pin(self.admit(kind, request).map_ok(|mut answer| {
            answer.headers_mut().extend(report.into_headers());
            answer
        }))
    }

    /// Admits or refuses a call while this member cannot serve, or after its process was paused.
    fn screen(self, caller: Caller, kind: CallKind, request: Request<Body>) -> ResponseFuture {
        Box::pin(async move {
            match caller.screen(&self.0.context, request).await {
                Ok(request) => self.admit(kind, request).await,
                Err(refusal) => Ok(refusal),
            }
        })
    }
}

/// Whether a method counts its calls itself, or its steps do, with their keys and bytes.
fn has_own_call_context(method: &str) -> bool {
    matches!(method, "Range" | "RangeStream" | "Put" | "DeleteRange" | "Txn" | "Watch")
        || matches!(method, "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive" | "Authenticate")
        || matches!(method, "Lock" | "Unlock" | "Campaign" | "Proclaim" | "Leader" | "Resign")
}

fn refused(status: Status) -> ResponseFuture {
    Box::pin(std::future::ready(Ok(status.into_http())))
}

/// Calls over HTTP/2.
impl hyper::service::Service<Request<Incoming>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Counted;

    fn call(&self, request: Request<Incoming>) -> Counted {
        self.answer(request.map(Body::new))
    }
}

/// Calls made within this process.
impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Counted;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Counted {
        self.answer(request)
    }
}

/// The error for an unknown method, in the words of etcd's transport.
fn unknown_method(path: &str) -> Status {
    let name = path.strip_prefix('/').unwrap_or(path);
    let Some((service, name)) = name.rsplit_once('/') else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    if METHODS.iter().any(|method| method.service == service) {
        return Status::unimplemented(format!("unknown method {name} for service {service}"));
    }
    Status::unimplemented(format!("unknown service {service}"))
}

/// A call in progress, whose result is counted.
pub struct Counted {
    answering: ResponseFuture,
    /// Taken at the first poll. Only a call that is still pending then needs a future that ends it
    /// early.
    caller: Option<(Caller, CoreHandle)>,
    record: Option<CallRecord>,
}

impl Future for Counted {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { answering, caller, record } = &mut *self;
        let answer = answering.as_mut().poll(cx)?;
        if let (Some((caller, core)), Some(record)) = (caller.take(), record.as_mut())
            && answer.is_pending()
        {
            record.ending = caller.ending(&core).map(|it| Box::pin(it) as LeaderLossFuture);
        }
        let answer = match (answer, record) {
            (Poll::Ready(answer), _) => answer,
            (Poll::Pending, Some(record)) => ready!(record.poll_ending(cx)).into_http(),
            (Poll::Pending, None) => return Poll::Pending,
        };
        let answer = with_etcd_size_error(reply_memory::attach_body(answer));
        Poll::Ready(Ok(match self.record.take() {
            Some(record) => record.count_result(answer),
            None => answer,
        }))
    }
}

/// A call that was counted as begun, and must be counted as ended.
struct CallRecord {
    calls: Calls,
    method: usize,
    since: Instant,
    span: Option<SpanContext>,
    call_context: Option<Box<CallContext>>,
    /// Ends a stream at the loss of a leader that it requires. Other calls have [`Caller::ending`].
    ending: Option<LeaderLossFuture>,
    is_over: bool,
    _stream: Option<Box<FollowedStream>>,
}

type LeaderLossFuture = Pin<Box<dyn Future<Output = Status> + Send>>;

impl CallRecord {
    fn poll_ending(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let Some(ending) = &mut self.ending else { return Poll::Pending };
        let status = ready!(ending.as_mut().poll(cx));
        self.ending = None;
        Poll::Ready(status)
    }

    fn end(&mut self, code: Code) {
        self.is_over = true;
        self.calls.end(self.method, code, self.since.elapsed());
        if let Some(span) = self.span.take() {
            spans::end(&span, code);
        }
    }

    /// Counts the result. A response that is only trailers has its code in the header; any other
    /// unary response is a success; a stream has its code at the end.
    fn count_result(mut self, answer: Response<Body>) -> Response<Body> {
        if let Some(call_context) = &mut self.call_context
            && let Some(status) = Status::from_header_map(answer.headers())
        {
            call_context.fail(&status);
        }
        match code_of(answer.headers()) {
            Some(code) => self.end(code),
            None if METHODS[self.method].kind == CallKind::Unary => self.end(Code::Ok),
            None => {
                let code = Code::Cancelled;
                return answer
                    .map(|body| Body::new(CountedStreamBody { record: self, code, body }));
            }
        }
        answer
    }
}

/// A call that its client no longer waits for counts as cancelled.
impl Drop for CallRecord {
    fn drop(&mut self) {
        if !self.is_over {
            self.end(Code::Cancelled);
        }
    }
}

/// Replaces tonic's error for a message that is too large by that of etcd's transport.
fn with_etcd_size_error(mut answer: Response<Body>) -> Response<Body> {
    if code_of(answer.headers()) == Some(Code::OutOfRange)
        && let Some(status) = Status::from_header_map(answer.headers())
    {
        // Overwrites an existing header, so it cannot fail.
        let _ = message_status(status).add_header(answer.headers_mut());
    }
    answer
}

fn code_of(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|value| Code::from_bytes(value.as_bytes()))
}

/// The body of a stream, whose end is counted. If it is dropped before, the call was cancelled.
struct CountedStreamBody {
    record: CallRecord,
    code: Code,
    body: Body,
}

impl CountedStreamBody {
    /// Ends the stream early with this status.
    fn end(&mut self, status: &Status) -> Frame<Bytes> {
        self.code = status.code();
        self.body = Body::empty();
        let mut trailers = HeaderMap::new();
        // Refusals are plain text, which is always a valid header value.
        let _ = status.add_header(&mut trailers);
        Frame::trailers(trailers)
    }
}

impl http_body::Body for CountedStreamBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(status) = self.record.poll_ending(cx) {
            return Poll::Ready(Some(Ok(self.end(&status))));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(code) = frame.trailers_ref().and_then(code_of)
        {
            self.code = code;
        }
        if let (Some(call_context), Some(Ok(frame))) = (&mut self.record.call_context, &frame) {
            call_context.count_response_bytes(frame.data_ref().map_or(0, Bytes::len));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for CountedStreamBody {
    fn drop(&mut self) {
        self.record.end(self.code);
    }
}
