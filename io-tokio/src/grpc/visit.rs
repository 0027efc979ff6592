//! Follows one call from its admission to its end.
//!
//! ```text
//!   request --> audit, limiter --> served --> end --> counted, logged if it has failed
//!                        '--refused: the request is dropped, then the error may wait
//! ```
//!
//! Invariant: a call is counted once, also if its client leaves before the answer.

use std::time::Duration;

use http::HeaderMap;
use quorate_core::auth::{AuthInfo, Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::ids::LeaseId;
use quorate_core::usage::{Demand, Limiter, Ticket};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::usage::Load;
use tonic::{Code, Extensions, Request, Status};
use tracing::debug;

use super::audit::{Audited, Done};
use super::origin::{self, Origin};
use super::reply_memory::bytes_of;
use super::trace::{CallSummary, SlowThresholds, Trace};
use super::{Answer, Credentials, ServiceContext};
use crate::accounts::{CallFigures, shorten};
use crate::driver::CoreHandle;
use crate::status::code_and_text;

/// The part of the limits that a call or a watch holds, until this is dropped.
pub(super) struct Admission {
    core: CoreHandle,
    ticket: Option<Ticket>,
    granted: Option<LeaseId>,
}

impl Drop for Admission {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.core.accounts().limiter.lock().finish(ticket, self.granted);
        }
    }
}

/// A response, as far as a visit looks at it.
pub(super) trait Outcome: prost::Message {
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
    demand: Demand,
    pub(super) admission: Option<Box<Admission>>,
    pub(super) audited: Option<Audited>,
    load: Load,
    branch: Option<bool>,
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
        let mut visit = self.visit_of(origin::here(headers, who.unwrap_or_default()), call);
        (visit.credentials, visit.is_early) = (credentials, is_early);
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
            branch: None,
            refusal: None,
        }
    }

    /// Begins a call, unless a limit refuses it. Returns its message, too.
    pub(super) async fn visit<T>(
        &self,
        call: &'static str,
        request: Request<T>,
        describe: fn(&T) -> Demand,
    ) -> Result<(Visit, T), Status> {
        let mut visit = self.arrive(call, request.metadata().as_ref(), request.extensions());
        let message = request.into_inner();
        let has_limits = || self.core.with_facts(|facts| !facts.limits().list().is_empty());
        if visit.is_early && (self.has_audit() || has_limits()) {
            let who = Box::pin(self.identify(&visit.credentials)).await;
            visit.origin.user = who.unwrap_or_default().user;
        }
        let mut demand = describe(&message);
        if demand.touches.iter().any(|touch| touch.keeps_value)
            && let Ok(view) = Box::pin(self.core.view()).await
        {
            demand.size_kept_values(view.kv());
        }
        let Err((status, delay)) = self.check_limits(&mut visit, demand) else {
            return Ok((visit, message));
        };
        drop((visit, message));
        Box::pin(tokio::time::sleep(delay)).await;
        Err(*status)
    }

    /// The error has the time for which it should be held back.
    pub(super) fn check_limits(
        &self,
        visit: &mut Visit,
        demand: Demand,
    ) -> Result<(), (Box<Status>, Duration)> {
        visit.audited = self.audit_keys(&visit.origin, visit.call, &demand.touches);
        visit.demand = demand;
        let Visit { core, origin, demand, .. } = &*visit;
        // A caller that authentication will refuse must not use up the limits of others.
        let is_concerned = core.with_facts(|facts| {
            Limiter::is_concerned(facts, demand)
                && !(facts.auth.auth_store.is_enabled() && origin.user.is_empty())
        });
        if !is_concerned {
            return Ok(());
        }
        let (now, client) = (core.now(), origin.client());
        match core.with_limiter(|limiter, facts| limiter.admit(now, facts, &client, demand)) {
            Ok(mut ticket) => {
                if let Some(error) = ticket.reported.take() {
                    core.accounts().log.reported(origin, visit.call, &error);
                }
                let (core, ticket) = (core.clone(), Some(ticket));
                visit.admission = Some(Box::new(Admission { core, ticket, granted: None }));
                Ok(())
            }
            Err(refused) => {
                self.metrics.limit_refusals.add(1);
                let status = Status::resource_exhausted(refused.text);
                visit.fail(&status);
                Err((Box::new(status), refused.delay))
            }
        }
    }

    /// Begins a login. It counts for the user that it names.
    pub(super) fn visit_login(&self, request: &Request<pb::AuthenticateRequest>) -> Visit {
        let who = AuthInfo { user: shorten(&request.get_ref().name).into(), revision: 0 };
        self.visit_of(origin::here(request.metadata().as_ref(), who), "Authenticate")
    }
}

impl Visit {
    /// Counts bytes of its response.
    pub(super) fn read(&mut self, bytes: usize) {
        self.load.read_bytes += bytes as u64;
        if let Some(ticket) = self.admission.as_ref().and_then(|it| it.ticket.as_ref()) {
            self.core.accounts().limiter.lock().charge(self.core.now(), ticket, bytes as u64);
        }
    }

    pub(super) fn grant(&mut self, lease: LeaseId) {
        self.load.granted_leases += 1;
        if let Some(admission) = &mut self.admission {
            admission.granted = Some(lease);
        }
    }

    pub(super) fn succeed(&mut self, done: Done) {
        self.branch = Some(done.succeeded.unwrap_or(true));
        if let Some(audited) = self.audited.take() {
            audited.end(Ok(done));
        }
    }

    pub(super) fn fail(&mut self, status: &Status) {
        if let Some(audited) = self.audited.take() {
            audited.end(Err(status.message()));
        }
        if status.code() != Code::Cancelled {
            (self.load.refusals, self.refusal) = (1, Some(Box::new(status.clone())));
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

    /// Like `end`, and logs the call if it was slow.
    pub(super) fn end_traced<T: Outcome>(
        &mut self,
        (trace, thresholds): (&Trace, SlowThresholds),
        answer: &Answer<T>,
        tell: impl FnOnce(Option<&T>, usize) -> CallSummary,
    ) {
        self.end(answer);
        if trace.is_slow(thresholds) && self.core.accounts().log.has_room_for_slow_call() {
            self.learn_user();
            trace.log(thresholds, &self.origin, answer, tell);
        }
    }

    fn learn_user(&mut self) {
        let Some(token) = self.credentials.token().filter(|_| self.is_early) else { return };
        let found =
            self.core.with_facts(|it| self.core.identify_user(it, Credential::Token(token)));
        if let Ok(Identified::As { who, .. }) = found {
            self.origin.user = who.user;
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.learn_user();
        let Self { call, load, branch, ref origin, .. } = *self;
        let (accounts, touches) = (self.core.accounts(), &self.demand.touches[..]);
        let refusal = self.refusal.as_deref().map_or("", Status::message);
        accounts.count(origin, &CallFigures { load, touches, branch, refusal });
        let key = touches.first().map_or(&[][..], |touch| &touch.key);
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
