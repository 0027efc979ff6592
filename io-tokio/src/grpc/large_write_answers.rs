//! Responses to writes that also read much.
//!
//! ```text
//! write applied ── small response ──> sent
//!       └───────── deferred ──> read outside the serving threads ── small ──> sent
//!                                                 └── large: one at a time ──> sent in pieces
//! ```
//!
//! The core *defers* a large response: it applies the write, and leaves the reading to this file.
//! So if there is no memory for the response, the error says that the write was applied.

use std::sync::Arc;
use std::time::Instant;

use prost::Message;
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::txn::DeferredAnswer;
use quorate_core::usage::Part;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::reply_memory::{PIECE_BYTES, Pieces};
use super::{Credentials, ServiceContext, reads};
use crate::metrics::Waits;
use crate::status::{read_status, status};

/// The response to a write.
pub(super) trait WriteResponse: Message + Default + 'static {
    /// Takes it out of the core's response.
    fn of(response: Response) -> Option<Self>;

    /// The fields that are still read after a large response has been encoded.
    fn summary(&self) -> Self;

    /// Summaries of the responses to a transaction's operations, for limits and usage figures.
    fn parts(&self) -> Vec<Part> {
        Vec::new()
    }
}

impl WriteResponse for pb::DeleteRangeResponse {
    fn of(response: Response) -> Option<Self> {
        if let Response::DeleteRange(answer) = response { Some(answer) } else { None }
    }

    fn summary(&self) -> Self {
        Self { header: self.header, deleted: self.deleted, ..Self::default() }
    }
}

impl WriteResponse for pb::TxnResponse {
    fn of(response: Response) -> Option<Self> {
        if let Response::Txn(answer) = response { Some(answer) } else { None }
    }

    fn summary(&self) -> Self {
        Self { header: self.header, succeeded: self.succeeded, ..Self::default() }
    }

    fn parts(&self) -> Vec<Part> {
        Part::all_of(self)
    }
}

fn into_written<A: WriteResponse>(response: Response) -> Result<A, Status> {
    A::of(response).ok_or_else(|| Status::internal("the response does not match the request"))
}

impl ServiceContext {
    /// Executes a write and returns its complete response.
    pub(super) async fn write<A: WriteResponse>(
        &self,
        credentials: &Credentials,
        request: Request,
        waits: &mut Waits,
    ) -> Result<tonic::Response<A>, Status> {
        match self.timed_request(credentials, request, waits).await? {
            Response::Deferred(answer) => {
                let since = Instant::now();
                let response = self.complete(answer).await;
                waits.store += since.elapsed();
                response
            }
            response => into_written(response).map(tonic::Response::new),
        }
    }

    async fn complete<A: WriteResponse>(
        &self,
        answer: Box<DeferredAnswer>,
    ) -> Result<tonic::Response<A>, Status> {
        let turn = self.replies.write_turn(false).await?;
        match read(answer.clone(), PIECE_BYTES, turn).await?.0 {
            Err(ReadError::Refused(Refusal::NoRoomForAnswer)) => {}
            small => return into_written(small.map_err(read_status)?).map(tonic::Response::new),
        }
        let turn = self.replies.write_turn(true).await?;
        if self.has_memory(true).is_err() {
            return Err(status(Refusal::NoRoomForAnswer));
        }
        let (answer, turn) = read(answer, usize::MAX, turn).await?;
        let answer: A = into_written(answer.map_err(read_status)?)?;
        let mut reservation = self.replies.reservation(true)?;
        if !reservation.grow(answer.encoded_len()).await {
            return Err(status(Refusal::Stopped));
        }
        reads::off_loop(move || {
            let _turn = turn;
            let mut response = Pieces::default().answer(&answer, reservation, answer.summary())?;
            response.extensions_mut().insert(answer.parts());
            Ok(response)
        })
        .await
    }
}

/// Reads what the response lacks, while the client waits for it. The turn lasts as long as the
/// work, even if the client leaves before.
async fn read(
    answer: Box<DeferredAnswer>,
    bytes_max: usize,
    turn: OwnedSemaphorePermit,
) -> Result<(Result<Response, ReadError>, OwnedSemaphorePermit), Status> {
    let client = Arc::new(());
    let waiting = Arc::downgrade(&client);
    let is_awaited = move || waiting.strong_count() > 0;
    let complete = move || {
        crate::test_points::pass("write-response");
        Ok((answer.complete(bytes_max, &is_awaited), turn))
    };
    let done = reads::off_loop(complete).await;
    drop(client);
    done
}
