//! Reads from *views*, which are immutable snapshots of the keys and of the member's status. All
//! calls into the core's read functions are here.
//!
//! A *chunk* is one message of a `RangeStream`. A *piece* is an encoded part of one large response.

#[doc(hidden)]
pub use crate::released::in_grpc_reads::*;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::auth::{AuthInfo, permission_check};
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::ids::Revision;
use quorate_core::member::Facts;
use quorate_core::mvcc::{Chunks, Encoded, Mvcc, Step};
use quorate_core::storage::Rows;
use quorate_core::{View, txn};
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinError;
use tonic::Status;

use super::ServiceContext;
use crate::background;
use crate::status::{read_status, status};

pub(super) use txn::{is_read_only, is_serializable};

/// The view's current revision.
pub fn revision(view: &View) -> Revision {
    view.kv().revision()
}

/// Whether the store can be read.
pub fn probe(view: &View) -> Result<(), ReadError> {
    let any = pb::RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        limit: 1,
        ..pb::RangeRequest::default()
    };
    view.kv().range(&any).map(|_| ())
}

/// Validates a range before the cluster is asked for a view.
pub(super) fn check_range(request: &pb::RangeRequest) -> Result<(), Status> {
    txn::check_range(request).map_err(status)
}

/// Validates a range that is answered in chunks.
pub(super) fn check_range_stream(request: &pb::RangeRequest) -> Result<(), Status> {
    txn::check_range_stream(request).map_err(status)
}

/// Checks the permission to read a range.
pub(super) fn may_range(
    view: &View,
    who: &AuthInfo,
    request: &pb::RangeRequest,
) -> Result<(), Status> {
    permission_check::check_range(&view.facts().auth.auth_store, who, request).map_err(status)
}

/// Checks the permission for everything a transaction reads.
pub(super) fn may_read_txn(
    view: &View,
    who: &AuthInfo,
    request: &pb::TxnRequest,
) -> Result<(), Status> {
    permission_check::check_read_txn(&view.facts().auth.auth_store, who, request).map_err(status)
}

/// Starts to answer a range in chunks.
pub(super) fn chunks(
    view: &View,
    request: &pb::RangeRequest,
    bytes_aim: usize,
) -> Result<Chunks, Status> {
    Chunks::begin(view.kv(), request, bytes_aim).map_err(status)
}

/// Starts to answer a range in encoded pieces.
pub(super) fn pieces(
    view: &View,
    request: &pb::RangeRequest,
    bytes_aim: usize,
) -> Result<Chunks<Encoded>, Status> {
    Chunks::begin_encoded(view.kv(), request, bytes_aim).map_err(status)
}

/// Reads the next chunk, and returns whether it is the last. Yields to other tasks in between.
/// Reads of an older revision run outside this thread.
pub(super) async fn next_chunk(
    mut chunks: Chunks,
    context: &ServiceContext,
) -> Result<(Chunks, pb::RangeResponse, bool), Status> {
    loop {
        let view = context.core.view().await.map_err(status)?;
        let step;
        if chunks.is_current(view.kv()) {
            step = chunks.step(view.kv());
        } else {
            let kv = view.kv().clone();
            let read = context.heavy.run(move || {
                let step = chunks.step(&kv);
                (chunks, step)
            });
            (chunks, step) = read.await?;
        }
        match step.map_err(read_status)? {
            Step::Reading => drop(view),
            Step::Chunk(response) => return Ok((chunks, response, false)),
            Step::Last(mut response) => {
                let pinned = response.header.take().unwrap_or_default().revision;
                response.header = Some(view.header(Revision(pinned)));
                return Ok((chunks, response, true));
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Whether a range returns all keys in key order. A sort target without an order means ascending
/// order, which streams ignore.
pub(super) fn is_in_order(request: &pb::RangeRequest) -> bool {
    request.sort_target == 0 && txn::check_range_stream(request).is_ok()
}

/// Reads the next piece, and returns whether it is the last.
pub(super) fn read_piece(
    chunks: &mut Chunks<Encoded>,
    view: &View,
) -> Result<(Encoded, bool), Status> {
    loop {
        match chunks.step(view.kv()).map_err(read_status)? {
            Step::Reading => {}
            Step::Chunk(chunk) => return Ok((chunk, false)),
            Step::Last(mut chunk) => {
                chunk.end.header = Some(view.header(view.kv().revision()));
                return Ok((chunk, true));
            }
        }
    }
}

/// Reads a range from a view.
pub(super) fn range(view: &View, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
    let response = txn::read_range(view.kv(), request).map_err(read_status)?;
    Ok(headed(view, response))
}

/// Adds the view's header to a response.
pub(super) fn headed(view: &View, response: pb::RangeResponse) -> pb::RangeResponse {
    pb::RangeResponse { header: Some(view.header(view.kv().revision())), ..response }
}

/// Validates a transaction before the cluster is asked for a view.
pub(super) fn check_txn(request: &pb::TxnRequest, ops_max: usize) -> Result<(), Status> {
    txn::check_txn(request, ops_max).map_err(status)
}

/// Runs a large read on a low-priority thread.
pub(super) async fn off_loop<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let done = background::run(work).await;
    let gone = |error: JoinError| match error.is_panic() {
        true => Status::internal("reading the store panicked"),
        false => status(Refusal::Stopped),
    };
    done.map_err(gone)?
}

/// The hash of all keys up to a revision.
pub(super) fn hash_kv(view: &View, revision: Revision) -> Result<pb::HashKvResponse, Status> {
    let hash = view.kv().hash(revision.get()).map_err(read_status)?;
    Ok(pb::HashKvResponse {
        header: Some(view.header(view.kv().revision())),
        hash: hash.hash,
        compact_revision: hash.compact_revision.get(),
        hash_revision: hash.hash_revision.get(),
    })
}

/// The hash of the whole store.
pub(super) fn hash(view: &View) -> Result<pb::HashResponse, Status> {
    let hash = view.kv().hash_stored().map_err(|fault| read_status(fault.into()))?;
    Ok(pb::HashResponse { header: Some(view.header(view.kv().revision())), hash })
}

/// Creates a view that has this member status and no keys.
#[doc(hidden)]
pub fn view_without_keys(facts: Facts) -> View {
    let keys = Mvcc::open(Arc::new(Rows::default())).expect("reading nothing cannot fail");
    View::of(keys.view(), facts)
}
