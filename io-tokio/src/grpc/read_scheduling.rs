//! Decides when and where a read of keys runs: at once, in pieces, outside the serving threads, or
//! when there is memory for its answer.
//!
//! A read uses a *view*, an immutable snapshot of the keys. A *piece* is an encoded part of one
//! large response, and a *chunk* is one message of a `RangeStream`. A *turn* is the right to
//! proceed that a request gets from a queue.

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream;
use prost::Message;
use quorate_core::View;
use quorate_core::error::Refusal;
use quorate_core::mvcc::{Chunks, Encoded};
use quorate_proto::etcdserverpb as pb;
use tonic::{Response, Status};

use super::reply_memory::{PIECE_BYTES, Pieces, Reservation, framed};
use super::trace::Trace;
use super::{Credentials, ServiceContext, heavy_reads, reads};
use crate::metrics::{Calls, Waits};
use crate::status::{read_status, status};
use crate::transport::ConnectionNumber;

/// Names of steps in the trace of a slow read, as in etcd.
const AGREED: &str = "agreement among raft nodes before linearized reading";
const ASSEMBLED: &str = "assemble the response";
/// Two steps that etcd does not have.
const HAD_TURN: &str = "wait for a turn among reads that take long";
const WAITED: &str = "wait for room for the response, and assemble it";

/// A read-only request: a range, or a transaction of ranges.
pub(super) trait ReadRequest: Sync {
    type Answer: Message + Default;

    /// Whether the state that this member has applied will do, even if it is stale.
    fn is_serializable(&self) -> bool;

    /// Returns a view to read from, if the caller has the permission.
    async fn authenticated_view(
        &self,
        context: &ServiceContext,
        credentials: &Credentials,
        waits: &mut Waits,
    ) -> Result<View, Status>;

    /// Returns the response if it is small enough to be read without delaying others, else `None`.
    fn read_small(
        &self,
        context: &ServiceContext,
        view: &View,
    ) -> Result<Option<Self::Answer>, Status>;

    /// Whether a request that is not small must be read outside the serving threads.
    fn is_heavy(&self, view: &View) -> bool;

    /// Reads the response; `None` if there is no memory for it.
    async fn read(
        &self,
        context: &ServiceContext,
        view: &View,
        reservation: Reservation,
    ) -> Result<Option<Response<Self::Answer>>, Status>;
}

impl ServiceContext {
    /// Responds at once if there is memory for the response. Otherwise the request waits for its
    /// turn, and is then read from a view of that time.
    pub(super) async fn answer_read<R: ReadRequest>(
        &self,
        credentials: &Credentials,
        request: &R,
        trace: &mut Trace,
    ) -> Result<Response<R::Answer>, Status> {
        let mut view = request.authenticated_view(self, credentials, &mut trace.waits).await?;
        if !request.is_serializable() {
            trace.step(AGREED);
        }
        if let Some(answer) = request.read_small(self, &view)? {
            trace.step_in_store(ASSEMBLED);
            return Ok(Response::new(answer));
        }
        let mut turn = None;
        if request.is_heavy(&view) {
            drop(view);
            turn = Some(self.heavy.turn().await?);
            trace.step_in_store(HAD_TURN);
            view = request.authenticated_view(self, credentials, &mut trace.waits).await?;
            if !request.is_serializable() {
                trace.step(AGREED);
            }
        }
        let answer = request.read(self, &view, self.replies.reservation(false)?).await?;
        trace.step_in_store(ASSEMBLED);
        if let Some(answer) = answer {
            return Ok(answer);
        }
        drop((view, turn));
        let in_turn = async || {
            let view = request.authenticated_view(self, credentials, &mut Waits::default()).await?;
            request.read(self, &view, self.replies.reservation(true)?).await
        };
        let answer = self.replies.in_turn(in_turn).await?;
        trace.step_in_store(WAITED);
        answer.ok_or_else(|| status(Refusal::Stopped))
    }
}

impl ReadRequest for pb::RangeRequest {
    type Answer = pb::RangeResponse;

    fn is_serializable(&self) -> bool {
        self.serializable
    }

    async fn authenticated_view(
        &self,
        context: &ServiceContext,
        credentials: &Credentials,
        waits: &mut Waits,
    ) -> Result<View, Status> {
        let (view, who) = context.authenticated_view(self.serializable, credentials, waits).await?;
        reads::may_range(&view, &who, self)?;
        Ok(view)
    }

    fn read_small(
        &self,
        context: &ServiceContext,
        view: &View,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        context.metrics.ranges.add(1);
        if self.range_end.is_empty() {
            return reads::range(view, self).map(Some);
        }
        if reads::is_in_order(self) { Ok(None) } else { heavy_reads::read_small_range(view, self) }
    }

    fn is_heavy(&self, view: &View) -> bool {
        !heavy_reads::is_read_in_pieces(view, self)
    }

    async fn read(
        &self,
        context: &ServiceContext,
        view: &View,
        mut reservation: Reservation,
    ) -> Result<Option<Response<pb::RangeResponse>>, Status> {
        if !reads::is_in_order(self) {
            return context.read_heavy_range(view, self, reservation).await;
        }
        let is_heavy = self.is_heavy(view);
        let mut chunks = reads::pieces(view, self, PIECE_BYTES)?;
        let mut pieces = Pieces::default();
        let mut reader = None;
        loop {
            let (chunk, is_last);
            if is_heavy {
                (chunks, chunk, is_last) = context.read_heavy_piece(chunks, view).await?;
            } else {
                (chunk, is_last) = reads::read_piece(&mut chunks, view)?;
            }
            if is_last && pieces.is_empty() {
                let answer = chunk.decode().map_err(|fault| read_status(fault.into()))?;
                return Ok(Some(Response::new(answer)));
            }
            let Encoded { fields, end } = chunk;
            if !context.has_memory(reservation.waits_for_memory())?
                || !reservation.grow(fields.len()).await
            {
                return Ok(None);
            }
            pieces.push(fields);
            if is_last {
                let placeholder =
                    pb::RangeResponse { header: end.header, count: end.count, ..<_>::default() };
                return pieces.answer(&end, reservation, placeholder).map(Some);
            }
            // The response holds its memory while it waits for this turn. The first in the queue
            // needs no such turn.
            if reader.is_none() && !reservation.waits_for_memory() && !is_heavy {
                reader = Some(context.replies.reader(ConnectionNumber::here()).await?);
            }
            tokio::task::yield_now().await;
        }
    }
}

impl ReadRequest for pb::TxnRequest {
    type Answer = pb::TxnResponse;

    fn is_serializable(&self) -> bool {
        reads::is_serializable(self)
    }

    async fn authenticated_view(
        &self,
        context: &ServiceContext,
        credentials: &Credentials,
        waits: &mut Waits,
    ) -> Result<View, Status> {
        let (view, who) =
            context.authenticated_view(reads::is_serializable(self), credentials, waits).await?;
        reads::may_read_txn(&view, &who, self)?;
        Ok(view)
    }

    fn read_small(
        &self,
        context: &ServiceContext,
        view: &View,
    ) -> Result<Option<pb::TxnResponse>, Status> {
        let answer = heavy_reads::read_small_txn(view, self)?;
        answer.iter().for_each(|answer| context.count_read_txn(answer.responses.len()));
        Ok(answer)
    }

    fn is_heavy(&self, _: &View) -> bool {
        true
    }

    async fn read(
        &self,
        context: &ServiceContext,
        view: &View,
        reservation: Reservation,
    ) -> Result<Option<Response<pb::TxnResponse>>, Status> {
        context.read_heavy_txn(view, self, reservation).await
    }
}

/// Streams a message for each chunk, which is read when there is memory for it.
pub(super) fn answers(
    context: ServiceContext,
    chunks: Chunks,
    reservation: Reservation,
) -> impl Stream<Item = Result<Bytes, Status>> {
    let method = Calls::find("/etcdserverpb.KV/RangeStream");
    let largest = chunk_bytes_max(&context);
    let connection = ConnectionNumber::here();
    let begin = (context, reservation, Some(chunks), true);
    stream::try_unfold(begin, move |(context, mut reservation, chunks, is_first)| async move {
        let Some(chunks) = chunks else { return Ok(None) };
        // The previous chunk has been sent, so its memory is free.
        reservation.shrink_to(0);
        reservation.grow(largest).await;
        let reader = match is_first {
            true => None,
            false => Some(context.replies.reader(connection).await?),
        };
        let (chunks, response, is_last) = reads::next_chunk(chunks, &context).await?;
        drop(reader);
        method.inspect(|method| context.metrics.calls.sent(*method));
        let message = framed(&pb::RangeStreamResponse { range_response: Some(response) })?;
        reservation.shrink_to(message.len());
        Ok(Some((message, (context, reservation, (!is_last).then_some(chunks), false))))
    })
}

/// Target size for a chunk of a stream, and so its memory here and at the client; hundreds of keys
/// still fit into a message.
pub(super) fn chunk_bytes_aim(context: &ServiceContext) -> usize {
    context.limits.request_bytes_max.min(PIECE_BYTES)
}

/// Largest chunk: a chunk ends after the key that takes it past twice its target size.
fn chunk_bytes_max(context: &ServiceContext) -> usize {
    let largest_key = context.limits.request_bytes_max;
    chunk_bytes_aim(context).saturating_mul(2).saturating_add(largest_key)
}
