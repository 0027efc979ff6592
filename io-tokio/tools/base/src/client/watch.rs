//! Watches: the requests of a stream, and a follower that survives the loss of a server.
//!
//! The registry and the load generator use only `Requests`. The registry lists again where a
//! follower would resume, and the load generator counts a broken stream as an error.

use std::cell::RefCell;
use std::rc::Rc;

use quorate_io_tokio::client::internal::refusal_in_cancel_reason;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Status, Streaming};

use super::{CallError, Client, Connection, RETRY_PAUSE, Refusal, is_transient, plain};
use crate::command_line::INPUTS_MAX;

/// Sends the requests of a watch stream, which stays open while this exists.
#[derive(Clone)]
pub(crate) struct Requests(mpsc::Sender<WatchRequest>);

impl Requests {
    /// Also returns the argument of the call. It has the first watches already, because servers
    /// open a stream with their first answer.
    pub(crate) fn new(first: Vec<WatchCreateRequest>) -> (Self, impl Stream<Item = WatchRequest>) {
        let (requests, later) = mpsc::channel(INPUTS_MAX);
        let first = first.into_iter().map(RequestUnion::CreateRequest).map(request);
        (Self(requests), tokio_stream::iter(first).chain(ReceiverStream::new(later)))
    }

    /// Adds a watch. Returns false if the stream has ended.
    pub(crate) async fn add(&self, create: WatchCreateRequest) -> bool {
        self.0.send(request(RequestUnion::CreateRequest(create))).await.is_ok()
    }

    /// Requests a progress notification, unless other requests are still waiting for the server.
    pub(crate) fn try_progress(&self) {
        let _ = self.0.try_send(progress());
    }
}

fn request(union: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(union) }
}

fn progress() -> WatchRequest {
    request(RequestUnion::ProgressRequest(WatchProgressRequest {}))
}

/// Whether a watch was refused for a token that has expired, or that a restart has lost.
fn has_stale_token(answer: &WatchResponse) -> bool {
    matches!(
        refusal_in_cancel_reason(&answer.cancel_reason),
        Some(Refusal::InvalidAuthToken | Refusal::AuthOldRevision | Refusal::UserEmpty)
    )
}

/// Sends progress requests to a follower's watch, also after it has resumed.
#[derive(Clone, Default)]
pub struct Progress(Rc<RefCell<Option<Requests>>>);

impl Progress {
    /// Requests a progress notification, if the watch is connected.
    pub async fn request(&self) {
        let requests = self.0.borrow().clone();
        if let Some(requests) = requests {
            let _ = requests.0.send(progress()).await;
        }
    }
}

/// Follows a watch until the server cancels it. If the connection breaks or the member loses its
/// leader, the watch resumes on the next server that answers, without missing or repeating events.
pub struct Follower<'a> {
    client: &'a Client,
    /// The request to resume with.
    create: WatchCreateRequest,
    connection: Option<Connection>,
    answers: Option<Streaming<WatchResponse>>,
    /// Whether the watch has broken since the last login. Only then does a refused token cause a
    /// new login, so that a lasting refusal is reported and not retried for ever.
    may_log_in: bool,
    progress: Progress,
}

impl<'a> Follower<'a> {
    pub fn new(client: &'a Client, create: WatchCreateRequest, progress: Progress) -> Self {
        Self { client, create, connection: None, answers: None, may_log_in: false, progress }
    }

    /// Waits for the next answer: events, progress or a cancellation.
    pub async fn next(&mut self) -> Result<WatchResponse, CallError> {
        loop {
            let connection = match &self.connection {
                Some(connection) => connection.clone(),
                None => self.connection.insert(self.client.line_with_leader().await).clone(),
            };
            match self.receive(&connection).await {
                Ok(answer) if self.may_log_in && has_stale_token(&answer) => {
                    match self.client.introduce().await {
                        Err(error) if !is_transient(&error) => return Err(error),
                        login => self.may_log_in = login.is_err(),
                    }
                }
                Ok(answer) => {
                    self.advance_start_revision(&answer);
                    if answer.canceled || !answer.created {
                        return Ok(answer);
                    }
                    continue;
                }
                Err(status) => {
                    let is_repeatable = self.client.handle_failure(&connection, &status);
                    let error = CallError::from(plain(status));
                    if !is_repeatable && !is_transient(&error) {
                        return Err(error);
                    }
                    // Even a single endpoint may lead to another member, through a load balancer.
                    if self.client.endpoints().count() == 1 {
                        self.client.hang_up().await;
                    }
                    self.may_log_in = true;
                }
            }
            self.connection = None;
            self.answers = None;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn receive(&mut self, connection: &Connection) -> Result<WatchResponse, Status> {
        let answers = match &mut self.answers {
            Some(answers) => answers,
            answers => {
                let (requests, outgoing) = Requests::new(vec![self.create.clone()]);
                self.progress.0.replace(Some(requests));
                answers.insert(connection.watch().watch(outgoing).await?.into_inner())
            }
        };
        let answer = answers.message().await?;
        answer.ok_or_else(|| Status::unavailable("the stream ended"))
    }

    /// Advances the revision at which the watch would resume.
    fn advance_start_revision(&mut self, answer: &WatchResponse) {
        let last = answer.events.iter().filter_map(|event| event.kv.as_ref()).next_back();
        let seen = match (last, &answer.header) {
            (Some(kv), _) => kv.mod_revision,
            (None, Some(header)) => header.revision,
            (None, None) => return,
        };
        let wanted = &mut self.create.start_revision;
        // The answer that confirms a watch has the current revision, but the older events that were
        // requested come after it. To resume from its revision would skip them. A watch without a
        // start revision does begin there, and must not resume from a later "now".
        if !answer.created || *wanted == 0 {
            *wanted = (*wanted).max(seen + 1);
        }
    }
}
