//! Counts and limits the watches of one stream.
//!
//! Clients match the answers to their creations by order. So the core answers a creation that a
//! limit refuses, too, and the limit's words replace its reason here.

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
use super::audit::Audited;
use super::origin::Origin;
use super::visit::Outcome as _;
use super::{Credentials, ServiceContext};
use crate::accounts::{Accounts, CallFigures};

/// With so many unanswered creations, a stream is not read until its client reads.
const CREATIONS_MAX: usize = 8_192;
/// The ID in a response that ends all watches.
pub(super) const NO_WATCH: i64 = -1;

/// A creation that waits for its answer.
struct Creation {
    origin: Origin,
    admission: Result<Option<Box<Admission>>, Box<Status>>,
    audited: Option<Audited>,
}

/// The side that sees the client's requests.
pub(super) struct Creations {
    origin: Origin,
    waiting: mpsc::Sender<Box<Creation>>,
}

/// The side that sees the responses.
pub(super) struct OpenWatches {
    origin: Origin,
    waiting: mpsc::Receiver<Box<Creation>>,
    admissions: BTreeMap<i64, Box<Admission>>,
}

pub(super) fn begin(origin: Origin) -> (Creations, OpenWatches) {
    let (sender, waiting) = mpsc::channel(CREATIONS_MAX);
    let creations = Creations { origin: origin.clone(), waiting: sender };
    (creations, OpenWatches { origin, waiting, admissions: BTreeMap::new() })
}

impl Creations {
    /// Returns the user with which the core gets the request: none, if a limit refuses it. The
    /// later messages of the stream wait meanwhile.
    pub(super) async fn admit(
        &self,
        context: &ServiceContext,
        credentials: &Credentials,
        create: &pb::WatchCreateRequest,
    ) -> Result<AuthInfo, Refusal> {
        let place = self.waiting.reserve().await.map_err(|_| Refusal::WatchCanceled)?;
        let mut who = context.identify_stream(credentials).await;
        let user = credentials.sender(who.clone().unwrap_or_default());
        let origin = Origin { user, ..self.origin.clone() };
        let mut visit = context.visit_of(origin.clone(), "Watch");
        visit.demand = Demand::of_watch(create);
        let decision = visit.ask_limits(None, create.encoded_len());
        let passed = context.pass_limits(&mut visit, decision).await;
        let audited = visit.audited.take();
        let admission = passed.map(|()| visit.admission.take());
        drop(visit);
        match &admission {
            Err(turned_down) => {
                tokio::time::sleep(turned_down.delay).await;
                who = Err(Refusal::RequestTooManyRequests);
            }
            // Its user is checked as of now.
            Ok(Some(it)) if it.has_waited() => who = context.identify_stream(credentials).await,
            Ok(_) => {}
        }
        let admission = admission.map_err(|turned_down| Box::new(turned_down.status));
        place.send(Box::new(Creation { origin, admission, audited }));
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
        let Creation { origin, admission, audited } = *creation;
        if let Some(audited) = audited {
            audited.end(if frame.canceled { Err(&frame.cancel_reason) } else { Ok(frame.done()) });
        }
        match admission {
            Err(status) => frame.cancel_reason = status.message().to_owned(),
            Ok(admission) if frame.canceled => {
                admission.into_iter().for_each(|mut it| it.finish(Ending::Failed));
                let load = Load { refusals: 1, ..<_>::default() };
                let refusal = &frame.cancel_reason;
                accounts.count(&origin, &CallFigures { load, refusal, ..CallFigures::default() });
                let is_denied = refusal.contains("PermissionDenied");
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
