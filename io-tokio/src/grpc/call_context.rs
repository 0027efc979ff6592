//! The context of one client call: who sent it, what the limits decided, and how it ended.
//!
//! ```text
//!   request --> limiter, audit --> served --> end --> counted, logged if it has failed
//!                  '--refused: the request is dropped, then the error may wait
//! ```
//!
//! The *limits* are those that an operator sets on clients. A call's *demand* is what it asks of
//! them: its kind, and the keys that it accesses. Its *load* is what it adds to the usage figures.
//!
//! Invariant: a call is counted once, also if its client leaves before the answer. That is why the
//! counting is in `Drop`.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use quorate_core::auth::{Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::ids::LeaseId;
use quorate_core::member::Facts;
use quorate_core::usage::{Decision, Demand, Ending, Kind, Part};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::usage::Load;
use tonic::{Code, Extensions, Request, Response, Status};
use tracing::debug;

use super::admission::{Admission, Rejection};
use super::audit::{AuditGuard, CallSuccess};
use super::callers::timeout_of;
use super::origin::{self, Origin};
use super::reply_memory::bytes_of;
use super::trace::{CallSummary, Trace};
use super::{Answer, Credentials, ServiceContext};
use crate::accounts::{CallFigures, shorten};
use crate::driver::CoreHandle;
use crate::status::{parse_refusal, refusal_of};

/// A response from which the audit log takes the result of a call.
pub(super) trait CallResponse: Message {
    fn success(&self) -> CallSuccess;
}

macro_rules! call_responses {
    ($($response:ident $(by $succeeded:ident)?,)*) => {$(
        impl CallResponse for pb::$response {
            fn success(&self) -> CallSuccess {
                let revision = self.header.map_or(0, |header| header.revision);
                CallSuccess { revision, succeeded: [$(self.$succeeded)?].first().copied() }
            }
        }
    )*};
}

call_responses! {
    RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse by succeeded,
    LeaseGrantResponse, LeaseRevokeResponse, AuthenticateResponse, WatchResponse,
}

/// A call in progress. Dropping it counts the call, and logs it if it was refused.
pub(super) struct CallContext {
    core: CoreHandle,
    method: &'static str,
    pub(super) origin: Origin,
    pub(super) credentials: Credentials,
    /// Whether its token is newer than this member's state, so that its user is not known yet.
    is_user_pending: bool,
    pub(super) demand: Demand,
    /// `None` if no limit applies to the call.
    pub(super) admission: Option<Box<Admission>>,
    pub(super) audited: Option<AuditGuard>,
    load: Load,
    /// Whether the call has succeeded.
    is_done: bool,
    /// The error of a call that has failed. A cancellation does not count as one.
    refusal: Option<Box<Status>>,
}

impl ServiceContext {
    /// Identifies the sender of a call, and creates its context. Does not ask the limiter.
    pub(super) fn begin_unlimited_call(
        &self,
        method: &'static str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> CallContext {
        let mut credentials = Credentials::in_headers(headers, extensions);
        let who = self.identify_once(&mut credentials);
        let is_user_pending = who.is_none();
        let user = credentials.sender(who.unwrap_or_default());
        let mut call = self.new_call_context(origin::here(headers, user), method);
        call.credentials = credentials;
        call.is_user_pending = is_user_pending;
        call
    }

    /// Creates the context of a call, or of a message on a stream, whose sender is known.
    pub(super) fn new_call_context(&self, origin: Origin, method: &'static str) -> CallContext {
        CallContext {
            core: self.core.clone(),
            method,
            origin,
            credentials: Credentials::NOTHING,
            is_user_pending: false,
            demand: Demand::default(),
            admission: None,
            audited: None,
            load: Load { calls: 1, ..Load::default() },
            is_done: false,
            refusal: None,
        }
    }

    /// Waits until the limits admit a call. Returns its context and its message.
    pub(super) async fn admit_call<T: Message + Default>(
        &self,
        method: &'static str,
        request: Request<T>,
        demand_of: fn(&T) -> Demand,
    ) -> Result<(CallContext, T), Status> {
        let mut call =
            self.begin_unlimited_call(method, request.metadata().as_ref(), request.extensions());
        let has_limits = self.core.with_facts(|facts| !facts.limits().list().is_empty());
        let timeout = has_limits.then(|| timeout_of(request.metadata().as_ref())).flatten();
        let message = request.into_inner();
        call.demand = demand_of(&message);
        let is_plain = call.demand.kind != Kind::Grant && !call.demand.needs_sizes(false);
        if is_plain && !has_limits && !self.has_audit() {
            return Ok((call, message));
        }
        // Boxed, so that the future of every call does not grow by the state of the slow path.
        Box::pin(self.admit_call_slow_path(call, message, demand_of, timeout)).await
    }

    /// The part of [`admit_call`](Self::admit_call) that most calls of most clusters do not need.
    async fn admit_call_slow_path<T: Message + Default>(
        &self,
        mut call: CallContext,
        mut message: T,
        demand_of: fn(&T) -> Demand,
        timeout: Option<Duration>,
    ) -> Result<(CallContext, T), Status> {
        if call.is_user_pending {
            let who = self.identify(&call.credentials).await;
            call.origin.user = call.credentials.sender(who.unwrap_or_default());
        }
        self.look_up_sizes(&mut call.demand).await;
        // A write's deadline is preferred to the header's timeout, which does not shrink while the
        // call waits here.
        let time_left = call.credentials.deadline.map(|deadline| deadline.since(self.core.now()));
        let decision = call.ask_limiter(time_left.or(timeout), message.encoded_len());
        if matches!(decision, Decision::Wait { .. }) {
            // The demand's keys point into the receive buffer, too, so it is built again.
            message = detach_from_buffer(message);
            call.demand = demand_of(&message);
            self.look_up_sizes(&mut call.demand).await;
        }
        let Err(rejection) = self.complete_admission(&mut call, decision).await else {
            return Ok((call, message));
        };
        // The call is counted and its memory freed now, and not after the delay of the error.
        drop((call, message));
        tokio::time::sleep(rejection.delay).await;
        Err(rejection.status)
    }

    /// Adds the stored sizes that the demand needs, from the newest view.
    async fn look_up_sizes(&self, demand: &mut Demand) {
        let has_storage_limit =
            |facts: &Facts| facts.limits().list().iter().any(|it| it.stored_bytes.is_some());
        if demand.needs_sizes(self.core.with_facts(has_storage_limit))
            && let Ok(view) = self.core.view().await
        {
            demand.size(view.kv());
        }
    }

    /// Begins the call's audit line. Then, from the limiter's first decision on, waits until the
    /// call is admitted or rejected.
    pub(super) async fn complete_admission(
        &self,
        call: &mut CallContext,
        decision: Decision,
    ) -> Result<(), Rejection> {
        call.audited = self.audit_keys(&call.origin, call.method, &call.demand.key_accesses);
        let Some(admission) = &mut call.admission else { return Ok(()) };
        let passed = self.wait_for_admission(admission, &call.demand, decision).await;
        if let Some(error) = passed.inspect_err(|it| call.fail(&it.status))? {
            self.core.accounts().log.reported(&call.origin, call.method, &error);
        }
        Ok(())
    }

    /// Creates the context of a login, which is counted for the user that it names.
    pub(super) fn begin_login(&self, request: &Request<pb::AuthenticateRequest>) -> CallContext {
        let user = shorten(&request.get_ref().name).into();
        self.new_call_context(origin::here(request.metadata().as_ref(), user), "Authenticate")
    }
}

/// Copies a message out of the receive buffer. Its fields are slices of that buffer and keep all of
/// it alive, which may be much more memory than the limiter counts for a call that waits.
fn detach_from_buffer<T: Message + Default>(message: T) -> T {
    T::decode(Bytes::from(message.encode_to_vec())).unwrap_or(message)
}

impl CallContext {
    /// Returns the limits' first decision. `timeout` is the time that the client will wait.
    pub(super) fn ask_limiter(&mut self, timeout: Option<Duration>, bytes: usize) -> Decision {
        self.admission = Admission::new(&self.core, &self.origin, &self.demand, timeout, bytes);
        let decision = self.admission.as_mut().map(|admission| admission.ask(&self.demand));
        decision.unwrap_or(Decision::Admit { reported: None })
    }

    /// Counts bytes of its response.
    pub(super) fn count_response_bytes(&mut self, bytes: usize) {
        self.load.read_bytes += bytes as u64;
        if let Some(admission) = &mut self.admission {
            admission.charge(&self.demand, bytes as u64);
        }
    }

    pub(super) fn record_grant(&mut self, lease: LeaseId) {
        self.load.granted_leases += 1;
        if let Some(mut admission) = self.admission.take() {
            admission.finish(Ending::Granted(lease));
        }
    }

    /// Records which operations of a transaction have run. Call it before [`end`](Self::end).
    pub(super) fn record_txn_branches(&mut self, answer: &Response<pb::TxnResponse>) {
        let succeeded = answer.get_ref().succeeded;
        if self.admission.is_none() && !self.demand.has_nested() {
            return self.demand.follow(succeeded, &[]);
        }
        // A response that is sent in pieces is encoded already. Its parts are in an extension.
        match answer.extensions().get::<Vec<Part>>() {
            Some(parts) => self.demand.follow(succeeded, parts),
            None => self.demand.follow(succeeded, &Part::all_of(answer.get_ref())),
        }
    }

    pub(super) fn succeed(&mut self, done: CallSuccess) {
        self.is_done = true;
        if let Some(audited) = self.audited.take() {
            audited.end(Ok(done));
        }
    }

    pub(super) fn fail(&mut self, status: &Status) {
        if let Some(audited) = self.audited.take() {
            audited.end(Err(status.message()));
        }
        if status.code() != Code::Cancelled {
            self.load.refusals = 1;
            self.refusal = Some(Box::new(status.clone()));
        }
    }

    pub(super) fn end(&mut self, answer: &Answer<impl CallResponse>) {
        match answer {
            Ok(response) => {
                self.count_response_bytes(bytes_of(response));
                self.succeed(response.get_ref().success());
            }
            Err(status) => self.fail(status),
        }
    }

    pub(super) fn end_login(mut self, answer: &Answer<pb::AuthenticateResponse>) {
        let refusal = answer.as_ref().err().and_then(|status| parse_refusal(status.message()));
        let has_failed = matches!(refusal, Some(Refusal::AuthFailed | Refusal::NoPasswordUser));
        self.load.failed_logins = u64::from(has_failed);
        self.end(answer);
    }

    /// Like `end`, and logs the call if it was slow. Returns its duration.
    pub(super) fn end_traced<T: CallResponse>(
        &mut self,
        context: &ServiceContext,
        trace: &Trace,
        answer: &Answer<T>,
        summarize: impl FnOnce(Option<&T>, usize) -> CallSummary,
    ) -> Duration {
        self.end(answer);
        let took = trace.end(answer.is_ok(), &context.metrics.work.slowest);
        let thresholds = context.limits.timeout;
        if thresholds.is_slow(took) && self.core.accounts().log.has_room_for_slow_call() {
            self.resolve_pending_user();
            trace.log(took, thresholds, &self.origin, answer, summarize);
        }
        took
    }

    /// Tries again to identify a user whose token was newer than the state when the call arrived.
    fn resolve_pending_user(&mut self) {
        let Some(token) = self.credentials.token().filter(|_| self.is_user_pending) else { return };
        let found =
            self.core.with_facts(|it| self.core.identify_user(it, Credential::Token(token)));
        if let Ok(Identified::As { who, .. }) = found {
            self.origin.user = self.credentials.sender(who);
        }
    }

    fn finish_admission(&mut self) {
        let Some(admission) = &mut self.admission else { return };
        admission.finish(match self.refusal.as_deref().and_then(refusal_of) {
            _ if self.is_done => Ending::Done(&self.demand),
            Some(refusal) => Ending::of(refusal),
            None => Ending::Unknown,
        });
    }
}

impl Drop for CallContext {
    fn drop(&mut self) {
        self.resolve_pending_user();
        self.finish_admission();
        let Self { method, load, is_done, ref origin, .. } = *self;
        let accounts = self.core.accounts();
        let key_accesses = &self.demand.key_accesses[..];
        let refusal = self.refusal.as_deref().map_or("", Status::message);
        accounts.count(origin, &CallFigures { load, key_accesses, is_done, refusal });
        let key = key_accesses.first().map_or(&[][..], |key_access| &key_access.key);
        match &self.refusal {
            Some(_) if load.failed_logins > 0 => accounts.log.failed_login(origin),
            Some(status) => accounts.log.refusal(origin, method, key, status),
            None => {}
        }
        debug!(
            remote = origin.remote(),
            user = &*origin.user,
            call = method,
            error = refusal,
            key = shorten(&String::from_utf8_lossy(key)),
            "response size" = load.read_bytes,
            "request stats"
        );
    }
}
