//! A watch that survives the loss of a server.
//!
//! If the connection breaks or the member loses its leader, the watch resumes on the next server
//! that answers, without missing or repeating events.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::client::{CallError, Client, plain};
use crate::command_line::INPUTS_MAX;

/// Pause before a broken watch resumes.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// A watch that ends when the server cancels it.
pub(super) struct Changes<'a> {
    client: &'a Client,
    /// The request to resume with.
    create: WatchCreateRequest,
    answers: Option<Streaming<WatchResponse>>,
    asking: Asking,
}

/// Sends progress requests to a running watch, also after it has resumed.
#[derive(Clone, Default)]
pub(super) struct Asking(Rc<RefCell<Option<mpsc::Sender<WatchRequest>>>>);

impl Asking {
    /// Requests a progress notification, if the watch is connected.
    pub(super) async fn progress(&self) {
        let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let requests = self.0.borrow().clone();
        if let Some(requests) = requests {
            let _ = requests.send(WatchRequest { request_union }).await;
        }
    }
}

impl<'a> Changes<'a> {
    pub(super) fn new(client: &'a Client, create: WatchCreateRequest, asking: Asking) -> Self {
        Self { client, create, answers: None, asking }
    }

    /// Waits for the next answer: events, progress or a cancellation.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, CallError> {
        loop {
            match self.receive().await {
                Ok(answer) => {
                    self.note(&answer);
                    if answer.canceled || !answer.created {
                        return Ok(answer);
                    }
                }
                Err(status) => {
                    if !self.client.leave_learner(&status).await {
                        let call_error = CallError::from(plain(status));
                        if !call_error.is_lost() {
                            return Err(call_error);
                        }
                        self.client.hang_up().await;
                    }
                    self.answers = None;
                    tokio::time::sleep(RESUME_INTERVAL).await;
                }
            }
        }
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let answers = match &mut self.answers {
            Some(answers) => answers,
            answers => answers.insert(Self::start(self.client, &self.create, &self.asking).await?),
        };
        let answer = answers.message().await?;
        answer.ok_or_else(|| Status::unavailable("the stream ended"))
    }

    async fn start(
        client: &Client,
        create: &WatchCreateRequest,
        asking: &Asking,
    ) -> Result<Streaming<WatchResponse>, Status> {
        let (requests, outgoing) = mpsc::channel(INPUTS_MAX);
        let request_union = Some(RequestUnion::CreateRequest(create.clone()));
        let sent = requests.send(WatchRequest { request_union }).await;
        sent.map_err(|_| Status::unavailable("the watch ended before it began"))?;
        asking.0.replace(Some(requests));
        let line = client.line_with_leader().await;
        Ok(line.watch().watch(ReceiverStream::new(outgoing)).await?.into_inner())
    }

    /// Advances the revision at which the watch would resume.
    fn note(&mut self, answer: &WatchResponse) {
        let last = answer.events.iter().filter_map(|event| event.kv.as_ref()).next_back();
        let seen = match (last, &answer.header) {
            (Some(kv), _) => kv.mod_revision,
            (None, Some(header)) => header.revision,
            (None, None) => return,
        };
        let wanted = &mut self.create.start_revision;
        // The answer that confirms a watch may precede older events that were requested.
        if !answer.created || *wanted == 0 {
            *wanted = (*wanted).max(seen + 1);
        }
    }
}
