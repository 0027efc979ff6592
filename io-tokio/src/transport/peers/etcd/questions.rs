//! Questions about leases, which only the leader can answer. Members of Quorate ask by `Ask` and
//! `Answer`, etcd's by requests of HTTP.
//!
//! ```text
//! core here --Ask--> ask()     --POST /leases--> etcd leader
//! etcd follower      --POST /leases--> answer()  --Ask--> core here, which leads
//! ```

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_core::peer::Message;
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use quorate_proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use quorate_proto::peer::answer::Outcome;
use quorate_proto::peer::ask::Question;
use quorate_proto::peer::{Answer, Ask};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::address::Url;
use crate::mutex::Mutex;
use crate::transport::peers::PeerContext;

/// The path for renewals.
pub(super) const RENEWALS: &str = "/leases";
/// The path for questions about a lease.
pub(super) const LEASES: &str = "/leases/internal";
/// The sender ID of questions from etcd members, whose requests do not name their sender.
pub(in super::super) const ASKED_OVER_HTTP: MemberId = MemberId(0);
/// Timeout of an answer, as in etcd with its default election timeout.
const ANSWER_MAX: Duration = Duration::from_secs(7);
/// Largest answer: a lease can have many keys.
const ANSWER_BYTES_MAX: usize = 64 << 20;

type Waiters = BTreeMap<u64, oneshot::Sender<Outcome>>;

/// Requests of etcd followers that wait for this member's core: the last ID that was assigned, and
/// the waiting callers by ID.
#[derive(Debug, Default)]
pub(in super::super) struct Questions(Mutex<(u64, Waiters)>);

impl Questions {
    fn lock(&self) -> MutexGuard<'_, (u64, Waiters)> {
        self.0.lock()
    }

    /// Passes the core's answer on.
    pub(in super::super) fn resolve(&self, answer: Answer) {
        let caller = self.lock().1.remove(&answer.id);
        if let (Some(caller), Some(outcome)) = (caller, answer.outcome) {
            // The etcd member's request may have timed out.
            let _ = caller.send(outcome);
        }
    }
}

impl PeerContext {
    /// Answers an etcd follower's question. The error is a status that it understands: 404 means
    /// that the lease does not exist, and nothing else.
    pub(super) async fn answer(&self, path: &str, body: Bytes) -> Result<Vec<u8>, StatusCode> {
        let unreadable = |_| StatusCode::BAD_REQUEST;
        let question = match path {
            RENEWALS => {
                Question::KeepAlive(LeaseKeepAliveRequest::decode(body).map_err(unreadable)?)
            }
            _ => Question::Lease(LeaseInternalRequest::decode(body).map_err(unreadable)?),
        };
        let (answered, waiting) = oneshot::channel();
        let id = {
            let mut questions = self.questions.lock();
            questions.0 += 1;
            let id = questions.0;
            questions.1.insert(id, answered);
            id
        };
        let ask = Message::Ask(Ask { id, question: Some(question) });
        self.with_inbox(|inbox| inbox.deliver(ASKED_OVER_HTTP, ask));
        let outcome = timeout(ANSWER_MAX, waiting).await;
        self.questions.lock().1.remove(&id);
        match outcome {
            Ok(Ok(Outcome::KeepAlive(renewed))) if renewed.ttl > 0 => {
                Ok(LeaseKeepAliveResponse { header: None, ..renewed }.encode_to_vec())
            }
            Ok(Ok(Outcome::Lease(found))) if exists(&found) => Ok(found.encode_to_vec()),
            Ok(Ok(Outcome::KeepAlive(_) | Outcome::Lease(_))) => Err(StatusCode::NOT_FOUND),
            Ok(Ok(Outcome::Refused(_))) => Err(StatusCode::INTERNAL_SERVER_ERROR),
            Ok(Err(_)) | Err(_) => Err(StatusCode::REQUEST_TIMEOUT),
        }
    }

    /// Asks an etcd leader, and delivers its answer. Without one, the client asks again.
    pub(super) async fn ask(&self, to: MemberId, url: &Url, ask: Ask) {
        let Some(question) = ask.question else { return };
        let asking = async {
            match question {
                Question::KeepAlive(request) => {
                    let found = self.fetch(to, url, RENEWALS, request.encode_to_vec()).await?;
                    let missing = LeaseKeepAliveResponse { id: request.id, ..Default::default() };
                    let renewed = found.map_or(Ok(missing), LeaseKeepAliveResponse::decode);
                    Ok::<_, String>(Outcome::KeepAlive(renewed.map_err(|e| e.to_string())?))
                }
                Question::Lease(request) => {
                    let found = self.fetch(to, url, LEASES, request.encode_to_vec()).await?;
                    let found =
                        found.map_or_else(|| Ok(missing(&request)), LeaseInternalResponse::decode);
                    Ok(Outcome::Lease(found.map_err(|e| e.to_string())?))
                }
            }
        };
        match timeout(ANSWER_MAX, asking).await {
            Ok(Ok(outcome)) => {
                let answer = Message::Answer(Answer { id: ask.id, outcome: Some(outcome) });
                self.with_inbox(|inbox| inbox.deliver(to, answer));
            }
            Ok(Err(error)) => {
                tracing::debug!("remote-peer-id" = %to, error, "the leader did not answer");
            }
            Err(_) => {}
        }
    }

    /// Posts a question; `None` if the lease does not exist.
    async fn fetch(
        &self,
        to: MemberId,
        url: &Url,
        path: &str,
        question: Vec<u8>,
    ) -> Result<Option<Bytes>, String> {
        let request = Request::post(path).header("content-type", "application/protobuf");
        let mut request = request.body(Full::from(question)).map_err(|error| error.to_string())?;
        request.headers_mut().extend(self.headers(to));
        let answer = self.dialer.request(url, request).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        match status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(format!("{status}: {}", String::from_utf8_lossy(&body).trim())),
        }
    }
}

fn exists(found: &LeaseInternalResponse) -> bool {
    found.lease_time_to_live_response.as_ref().is_some_and(|found| found.ttl >= 0)
}

/// The answer about a lease that does not exist.
fn missing(request: &LeaseInternalRequest) -> LeaseInternalResponse {
    let id = request.lease_time_to_live_request.as_ref().map_or(0, |request| request.id);
    let answer =
        quorate_proto::etcdserverpb::LeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() };
    LeaseInternalResponse { lease_time_to_live_response: Some(answer) }
}
