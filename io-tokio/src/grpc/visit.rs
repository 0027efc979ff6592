//! Follows one call from its admission to its end.
//!
//! ```text
//!   request --> limiter, audit --> served --> end --> counted, logged if it has failed
//!                  '--refused: the request is dropped, then the error may wait
//! ```
//!
//! Invariant: a call is counted once, also if its client leaves before the answer.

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

use super::admission::{Admission, TurnedDown};
use super::audit::{Audited, Done};
use super::callers::timeout_of;
use super::origin::{self, Origin};
use super::reply_memory::bytes_of;
use super::trace::{CallSummary, Trace};
use super::{Answer, Credentials, ServiceContext};
use crate::accounts::{CallFigures, shorten};
use crate::driver::CoreHandle;
use crate::status::{code_and_text, refusal_of};

/// A response, as far as a visit looks at it.
pub(super) trait Outcome: Message {
    fn done(&self) -> Done;
}

macro_rules! outcomes {
    ($($response:ident $(by $succeeded:ident)?,)*) => {$(
        impl Outcome for pb::$response {
            fn done(&self) -> Done {
                let revision = self.header.map_or(0, |header| header.revision);
                Done { revision, succeeded: [$(self.$succeeded)?].first().copied() }
            }
        }
    )*};
}

outcomes! {
    RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse by succeeded,
    LeaseGrantResponse, LeaseRevokeResponse, AuthenticateResponse, WatchResponse,
}

/// A call in progress.
pub(super) struct Visit {
    core: CoreHandle,
    call: &'static str,
    pub(super) origin: Origin,
    pub(super) credentials: Credentials,
    /// Whether its token is newer than this member's state, so that its user is not known yet.
    is_early: bool,
    pub(super) demand: Demand,
    pub(super) admission: Option<Box<Admission>>,
    pub(super) audited: Option<Audited>,
    load: Load,
    is_done: bool,
    refusal: Option<Box<Status>>,
}

impl ServiceContext {
    /// Begins a call that no limit concerns.
    pub(super) fn arrive(
        &self,
        call: &'static str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Visit {
        let mut credentials = Credentials::in_headers(headers, extensions);
        let who = self.identify_once(&mut credentials);
        let is_early = who.is_none();
        let user = credentials.sender(who.unwrap_or_default());
        let mut visit = self.visit_of(origin::here(headers, user), call);
        visit.credentials = credentials;
        visit.is_early = is_early;
        visit
    }

    /// Begins a message on a stream, whose sender is known.
    pub(super) fn visit_of(&self, origin: Origin, call: &'static str) -> Visit {
        Visit {
            core: self.core.clone(),
            call,
            origin,
            credentials: Credentials::NOTHING,
            is_early: false,
            demand: Demand::default(),
            admission: None,
            audited: None,
            load: Load { calls: 1, ..Load::default() },
            is_done: false,
            refusal: None,
        }
    }

    /// Begins a call when the limits admit it. Returns its message, too.
    pub(super) async fn visit<T: Message + Default>(
        &self,
        call: &'static str,
        request: Request<T>,
        describe: fn(&T) -> Demand,
    ) -> Result<(Visit, T), Status> {
        let mut visit = self.arrive(call, request.metadata().as_ref(), request.extensions());
        let has_limits = self.core.with_facts(|facts| !facts.limits().list().is_empty());
        let timeout = has_limits.then(|| timeout_of(request.metadata().as_ref())).flatten();
        let message = request.into_inner();
        visit.demand = describe(&message);
        let is_plain = visit.demand.kind != Kind::Grant && !visit.demand.needs_sizes(false);
        if is_plain && !has_limits && !self.has_audit() {
            return Ok((visit, message));
        }
        Box::pin(self.examine(visit, message, describe, timeout)).await
    }

    /// The part of [`visit`](Self::visit) that most calls of most clusters do not need.
    async fn examine<T: Message + Default>(
        &self,
        mut visit: Visit,
        mut message: T,
        describe: fn(&T) -> Demand,
        timeout: Option<Duration>,
    ) -> Result<(Visit, T), Status> {
        if visit.is_early {
            let who = self.identify(&visit.credentials).await;
            visit.origin.user = visit.credentials.sender(who.unwrap_or_default());
        }
        self.size(&mut visit.demand).await;
        // The deadline of a write also knows how long the call has been here already.
        let left = visit.credentials.deadline.map(|deadline| deadline.since(self.core.now()));
        let decision = visit.ask_limits(left.or(timeout), message.encoded_len());
        if matches!(decision, Decision::Wait { .. }) {
            message = copied(message);
            visit.demand = describe(&message);
            self.size(&mut visit.demand).await;
        }
        let Err(turned_down) = self.pass_limits(&mut visit, decision).await else {
            return Ok((visit, message));
        };
        drop((visit, message));
        tokio::time::sleep(turned_down.delay).await;
        Err(turned_down.status)
    }

    async fn size(&self, demand: &mut Demand) {
        let bounds_bytes =
            |facts: &Facts| facts.limits().list().iter().any(|it| it.stored_bytes.is_some());
        if demand.needs_sizes(self.core.with_facts(bounds_bytes))
            && let Ok(view) = self.core.view().await
        {
            demand.size(view.kv());
        }
    }

    /// Goes on from the limits' first decision, until they admit or refuse the call.
    pub(super) async fn pass_limits(
        &self,
        visit: &mut Visit,
        decision: Decision,
    ) -> Result<(), TurnedDown> {
        visit.audited = self.audit_keys(&visit.origin, visit.call, &visit.demand.key_accesses);
        let Some(admission) = &mut visit.admission else { return Ok(()) };
        let passed = self.wait_for_admission(admission, &visit.demand, decision).await;
        if let Some(error) = passed.inspect_err(|it| visit.fail(&it.status))? {
            self.core.accounts().log.reported(&visit.origin, visit.call, &error);
        }
        Ok(())
    }

    /// Begins a login. It counts for the user that it names.
    pub(super) fn visit_login(&self, request: &Request<pb::AuthenticateRequest>) -> Visit {
        let user = shorten(&request.get_ref().name).into();
        self.visit_of(origin::here(request.metadata().as_ref(), user), "Authenticate")
    }
}

/// Returns a message that holds only its own bytes. Its fields are slices of all that has arrived
/// with it, which may be much more than the limiter counts for a call that waits.
fn copied<T: Message + Default>(message: T) -> T {
    T::decode(Bytes::from(message.encode_to_vec())).unwrap_or(message)
}

impl Visit {
    /// Returns the limits' first decision. `timeout` is the time that the client will wait.
    pub(super) fn ask_limits(&mut self, timeout: Option<Duration>, bytes: usize) -> Decision {
        self.admission = Admission::new(&self.core, &self.origin, &self.demand, timeout, bytes);
        let decision = self.admission.as_mut().map(|admission| admission.ask(&self.demand));
        decision.unwrap_or(Decision::Admit { reported: None })
    }

    /// Counts bytes of its response.
    pub(super) fn read(&mut self, bytes: usize) {
        self.load.read_bytes += bytes as u64;
        if let Some(admission) = &mut self.admission {
            admission.charge(&self.demand, bytes as u64);
        }
    }

    pub(super) fn grant(&mut self, lease: LeaseId) {
        self.load.granted_leases += 1;
        if let Some(mut admission) = self.admission.take() {
            admission.finish(Ending::Granted(lease));
        }
    }

    /// Learns which operations a transaction has run. It comes before [`end`](Self::end).
    pub(super) fn follow(&mut self, answer: &Response<pb::TxnResponse>) {
        let succeeded = answer.get_ref().succeeded;
        if self.admission.is_none() && !self.demand.has_nested() {
            return self.demand.follow(succeeded, &[]);
        }
        // A response that is sent in pieces has left its outline.
        match answer.extensions().get::<Vec<Part>>() {
            Some(parts) => self.demand.follow(succeeded, parts),
            None => self.demand.follow(succeeded, &Part::all_of(answer.get_ref())),
        }
    }

    pub(super) fn succeed(&mut self, done: Done) {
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

    pub(super) fn end(&mut self, answer: &Answer<impl Outcome>) {
        match answer {
            Ok(response) => {
                self.read(bytes_of(response));
                self.succeed(response.get_ref().done());
            }
            Err(status) => self.fail(status),
        }
    }

    pub(super) fn end_login(mut self, answer: &Answer<pb::AuthenticateResponse>) {
        let texts = [Refusal::AuthFailed, Refusal::NoPasswordUser].map(|it| code_and_text(it).1);
        let has_failed = answer.as_ref().is_err_and(|status| texts.contains(&status.message()));
        self.load.failed_logins = u64::from(has_failed);
        self.end(answer);
    }

    /// Like `end`, and logs the call if it was slow. Returns its duration.
    pub(super) fn end_traced<T: Outcome>(
        &mut self,
        context: &ServiceContext,
        trace: &Trace,
        answer: &Answer<T>,
        tell: impl FnOnce(Option<&T>, usize) -> CallSummary,
    ) -> Duration {
        self.end(answer);
        let took = trace.end(answer.is_ok(), &context.metrics.work.slowest);
        let thresholds = context.limits.timeout;
        if thresholds.is_slow(took) && self.core.accounts().log.has_room_for_slow_call() {
            self.learn_user();
            trace.log(took, thresholds, &self.origin, answer, tell);
        }
        took
    }

    fn learn_user(&mut self) {
        let Some(token) = self.credentials.token().filter(|_| self.is_early) else { return };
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

impl Drop for Visit {
    fn drop(&mut self) {
        self.learn_user();
        self.finish_admission();
        let Self { call, load, is_done, ref origin, .. } = *self;
        let accounts = self.core.accounts();
        let key_accesses = &self.demand.key_accesses[..];
        let refusal = self.refusal.as_deref().map_or("", Status::message);
        accounts.count(origin, &CallFigures { load, key_accesses, is_done, refusal });
        let key = key_accesses.first().map_or(&[][..], |key_access| &key_access.key);
        match &self.refusal {
            Some(_) if load.failed_logins > 0 => accounts.log.failed_login(origin),
            Some(status) => accounts.log.refusal(origin, call, key, status),
            None => {}
        }
        debug!(
            remote = origin.remote(),
            user = &*origin.user,
            call,
            error = refusal,
            key = shorten(&String::from_utf8_lossy(key)),
            "response size" = load.read_bytes,
            "request stats"
        );
    }
}
