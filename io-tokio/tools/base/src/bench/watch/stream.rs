//! A watch stream.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tonic::{Status, Streaming};

use crate::bench::Connection;
use crate::client::watch::Requests;

/// A watch stream. It also holds the sender of requests, which must stay open.
pub struct Watching {
    answers: Streaming<WatchResponse>,
    requests: Requests,
    /// Answers that arrived while watches were created; they hold only old events.
    early: VecDeque<WatchResponse>,
}

impl std::fmt::Debug for Watching {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watching").field("early", &self.early.len()).finish_non_exhaustive()
    }
}

/// A request to watch a key, or a range, from now on.
pub fn watch_of(key: Bytes, range_end: Bytes) -> WatchCreateRequest {
    WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }
}

impl Watching {
    /// Opens a stream and waits until its first watch is created.
    ///
    /// # Errors
    /// The server refuses the watch.
    pub async fn open(connection: &Connection, first: WatchCreateRequest) -> Result<Self, Status> {
        let mut watching = Self::open_unread(connection, first).await?;
        watching.confirm().await?;
        Ok(watching)
    }

    /// Opens a stream without reading any answer, not even the one to its first watch.
    ///
    /// # Errors
    /// The server refuses the watch.
    pub async fn open_unread(
        connection: &Connection,
        first: WatchCreateRequest,
    ) -> Result<Self, Status> {
        let (requests, outgoing) = Requests::new(vec![first]);
        let answers = connection.watch().watch(outgoing).await?.into_inner();
        Ok(Self { answers, requests, early: VecDeque::new() })
    }

    /// Adds a watch and waits until it is created.
    ///
    /// # Errors
    /// The server refuses the watch.
    pub async fn add(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        self.requests.add(request).await.then_some(()).ok_or_else(ended)?;
        self.confirm().await
    }

    async fn confirm(&mut self) -> Result<(), Status> {
        loop {
            let answer = self.receive().await?;
            if answer.created {
                return Ok(());
            }
            self.early.push_back(answer);
        }
    }

    /// Waits for the next answer with events.
    ///
    /// # Errors
    /// The stream has ended, or the server has cancelled a watch.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        match self.early.pop_front() {
            Some(answer) => Ok(answer),
            None => self.receive().await,
        }
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let answer = self.answers.message().await?.ok_or_else(ended)?;
        if answer.canceled {
            return Err(Status::cancelled(answer.cancel_reason));
        }
        Ok(answer)
    }
}

fn ended() -> Status {
    Status::unavailable("a stream of watches ended")
}
