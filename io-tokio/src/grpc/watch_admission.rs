//! Counts and limits the watches of one stream.
//!
//! A *creation* is a `WatchCreateRequest`. Clients match the responses to their creations by order,
//! so a creation that a limit rejects must not be answered ahead of earlier ones. It goes to the
//! core like any other, marked as refused, and the limit's error text is put into the core's
//! response here.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_core::auth::AuthInfo;
use quorate_core::error::Refusal;
use quorate_core::usage::{Demand, Ending};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::usage::Load;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::admission::Admission;
use super::audit::AuditGuard;
use super::call_context::CallResponse as _;
use super::origin::Origin;
use super::{Credentials, ServiceContext};
use crate::accounts::{Accounts, CallFigures};
use crate::status::parse_cancel_reason;

/// When this many creations are unanswered, the stream's requests are not read until its client
/// reads responses.
const CREATIONS_MAX: usize = 8_192;
/// The ID in a response that ends all watches.
pub(super) const NO_WATCH: i64 = -1;

/// A creation that waits for its answer.
struct PendingCreation {
    origin: Origin,
    admission: Result<Option<Box<Admission>>, Box<Status>>,
    audited: Option<AuditGuard>,
}

/// The request side of a stream: asks the limiter about each creation.
pub(super) struct WatchAdmitter {
    origin: Origin,
    waiting: mpsc::Sender<Box<PendingCreation>>,
}

/// The response side of a stream: counts each watch against its limits until it ends.
pub(super) struct OpenWatches {
    origin: Origin,
    waiting: mpsc::Receiver<Box<PendingCreation>>,
    admissions: BTreeMap<i64, Box<Admission>>,
}

pub(super) fn begin(origin: Origin) -> (WatchAdmitter, OpenWatches) {
    let (sender, waiting) = mpsc::channel(CREATIONS_MAX);
    let admitter = WatchAdmitter { origin: origin.clone(), waiting: sender };
    (admitter, OpenWatches { origin, waiting, admissions: BTreeMap::new() })
}

impl WatchAdmitter {
    /// Returns the user to pass to the core with the request, or a refusal if a limit rejects it.
    /// Later messages of the stream wait meanwhile.
    pub(super) async fn admit(
        &self,
        context: &ServiceContext,
        credentials: &Credentials,
        create: &pb::WatchCreateRequest,
    ) -> Result<AuthInfo, Refusal> {
        let slot = self.waiting.reserve().await.map_err(|_| Refusal::WatchCanceled)?;
        let mut who = context.identify_stream(credentials).await;
        let user = credentials.sender(who.clone().unwrap_or_default());
        let origin = Origin { user, ..self.origin.clone() };
        let mut call = context.new_call_context(origin.clone(), "Watch");
        call.demand = Demand::of_watch(create);
        let decision = call.ask_limiter(None, create.encoded_len());
        let passed = context.complete_admission(&mut call, decision).await;
        let audited = call.audited.take();
        let admission = passed.map(|()| call.admission.take());
        drop(call);
        match &admission {
            Err(rejection) => {
                tokio::time::sleep(rejection.delay).await;
                who = Err(Refusal::RequestTooManyRequests);
            }
            // The token may have become invalid during the wait.
            Ok(Some(it)) if it.has_waited() => who = context.identify_stream(credentials).await,
            Ok(_) => {}
        }
        let admission = admission.map_err(|rejection| Box::new(rejection.status));
        slot.send(Box::new(PendingCreation { origin, admission, audited }));
        who
    }
}

impl OpenWatches {
    pub(super) fn handle_response(&mut self, accounts: &Accounts, frame: &mut pb::WatchResponse) {
        if frame.created {
            self.handle_created(accounts, frame);
        } else if frame.canceled && frame.watch_id == NO_WATCH {
            self.admissions.clear();
        } else if frame.canceled {
            self.admissions.remove(&frame.watch_id);
        } else {
            let load = Load { read_bytes: frame.encoded_len() as u64, ..Load::default() };
            accounts.count(&self.origin, &CallFigures { load, ..CallFigures::default() });
        }
    }

    fn handle_created(&mut self, accounts: &Accounts, frame: &mut pb::WatchResponse) {
        let Ok(creation) = self.waiting.try_recv() else { return };
        let PendingCreation { origin, admission, audited } = *creation;
        if let Some(audited) = audited {
            audited.end(if frame.canceled {
                Err(&frame.cancel_reason)
            } else {
                Ok(frame.success())
            });
        }
        match admission {
            Err(status) => frame.cancel_reason = status.message().to_owned(),
            Ok(admission) if frame.canceled => {
                admission.into_iter().for_each(|mut it| it.finish(Ending::Failed));
                let load = Load { refusals: 1, ..<_>::default() };
                let refusal = &frame.cancel_reason;
                accounts.count(&origin, &CallFigures { load, refusal, ..CallFigures::default() });
                let is_denied = parse_cancel_reason(refusal) == Some(Refusal::PermissionDenied);
                let code = if is_denied { Code::PermissionDenied } else { Code::InvalidArgument };
                accounts.log.refusal(&origin, "Watch", &[], &Status::new(code, refusal));
            }
            Ok(mut admission) => {
                admission.iter_mut().for_each(|it| it.keep_open());
                self.admissions.extend(admission.map(|it| (frame.watch_id, it)));
                self.origin = origin;
            }
        }
    }
}
