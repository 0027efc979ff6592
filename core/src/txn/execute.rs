//! Executes puts, deletions, ranges and transactions.
//!
//! A transaction takes three passes: its comparisons choose the *path*, which is one branch of each
//! nested transaction; the operations on that path are checked; then they are executed.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::mvccpb::KeyValue;

use super::answer_reads::AnswerReads;
use super::compare::{branch, choose};
use crate::error::Refusal;
use crate::history::{KeyRange, ReadError};
use crate::ids::LeaseId;
use crate::mvcc::{Hold, KvView, RangeResult, Writer};

/// The lease lookups that transactions need.
pub trait Leases {
    /// Whether the lease exists, according to the log.
    fn exists(&self, lease: LeaseId) -> bool;
}

/// The branches still to be taken, in order.
type Path<'a> = core::slice::Iter<'a, bool>;

/// Checks a transaction before it is executed.
struct Precheck<'a> {
    view: &'a KvView,
    leases: &'a dyn Leases,
    reuses_previous: bool,
    deletes: bool,
}

/// Executes a put.
pub fn apply_put(
    writer: &mut Writer<'_>,
    request: &pb::PutRequest,
    leases: &dyn Leases,
    reads: &mut AnswerReads,
) -> Result<pb::PutResponse, ReadError> {
    check_lease(request, leases)?;
    put(writer, request, reads)
}

/// Executes a deletion.
pub fn apply_delete_range(
    writer: &mut Writer<'_>,
    request: &pb::DeleteRangeRequest,
    reads: &mut AnswerReads,
) -> Result<pb::DeleteRangeResponse, ReadError> {
    let prev_kvs = match request.prev_kv {
        true => reads.read(writer.now(), &previous_kvs(request))?.kvs,
        false => {
            reads.skip();
            Vec::new()
        }
    };
    let deleted = writer.delete_range(&KeyRange::parse(&request.key, &request.range_end));
    let deleted = i64::try_from(deleted).unwrap_or(i64::MAX);
    Ok(pb::DeleteRangeResponse { header: header(writer.now()), deleted, prev_kvs })
}

/// Executes a transaction that may write.
pub fn apply_txn(
    writer: &mut Writer<'_>,
    request: &pb::TxnRequest,
    leases: &dyn Leases,
    reads: &mut AnswerReads,
) -> Result<pb::TxnResponse, ReadError> {
    // As in etcd, nested comparisons see the state before the transaction, not its own writes.
    let path = choose(writer.now(), request)?;
    let mut precheck =
        Precheck { view: writer.now(), leases, reuses_previous: false, deletes: false };
    precheck.check(request, &mut path.iter())?;
    // A savepoint shares the copy-on-write key index, so each later write must copy nodes. Most
    // transactions cannot fail after their check, and need none.
    let savepoint = precheck.may_fail_halfway().then(|| writer.savepoint());
    let mut response = match execute(writer, request, &mut path.iter(), reads) {
        Ok(response) => response,
        Err(error) => {
            savepoint.into_iter().for_each(|savepoint| writer.roll_back(savepoint));
            return Err(error);
        }
    };
    response.header = header(writer.now());
    Ok(response)
}

/// Answers a range.
pub fn read_range(
    view: &KvView,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, ReadError> {
    Ok(response_of(view, view.range(request)?))
}

/// Answers a range, as long as `hold` allows the memory it needs.
pub fn read_range_holding(
    view: &KvView,
    request: &pb::RangeRequest,
    hold: &mut Hold<'_>,
) -> Result<pb::RangeResponse, ReadError> {
    Ok(response_of(view, view.range_holding(request, hold)?))
}

fn response_of(view: &KvView, result: RangeResult) -> pb::RangeResponse {
    let RangeResult { kvs, more, count } = result;
    pb::RangeResponse { header: header(view), kvs, more, count }
}

pub(super) fn header(view: &KvView) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision: view.revision().get(), ..Default::default() })
}

/// Returns the range request that reads what a deletion removes.
pub(super) fn previous_kvs(request: &pb::DeleteRangeRequest) -> pb::RangeRequest {
    let key = request.key.clone();
    let range_end = request.range_end.clone();
    pb::RangeRequest { key, range_end, ..pb::RangeRequest::default() }
}

/// Executes a put whose lease is known to exist.
fn put(
    writer: &mut Writer<'_>,
    request: &pb::PutRequest,
    reads: &mut AnswerReads,
) -> Result<pb::PutResponse, ReadError> {
    // With `ignore_value` or `ignore_lease` the previous value decides what is written, so every
    // member reads it. For `prev_kv` alone, only the member whose client waits does.
    let previous = if reuses_previous(request) {
        reads.skip();
        writer.now().get(&request.key)?
    } else if request.prev_kv {
        let range = pb::RangeRequest { key: request.key.clone(), ..pb::RangeRequest::default() };
        reads.read(writer.now(), &range)?.kvs.pop()
    } else {
        reads.skip();
        None
    };
    let (value, lease) = match &previous {
        None if reuses_previous(request) => return Err(Refusal::KeyNotFound.into()),
        previous => value_and_lease(request, previous.as_ref()),
    };
    writer.put(&request.key, &value, lease);
    let prev_kv = previous.filter(|_| request.prev_kv);
    Ok(pb::PutResponse { header: header(writer.now()), prev_kv })
}

fn reuses_previous(request: &pb::PutRequest) -> bool {
    request.ignore_value || request.ignore_lease
}

/// Returns the value and the lease to put.
fn value_and_lease(
    request: &pb::PutRequest,
    previous: Option<&KeyValue>,
) -> (bytes::Bytes, LeaseId) {
    let value = previous.filter(|_| request.ignore_value).map(|kv| &kv.value);
    let lease = previous.filter(|_| request.ignore_lease).map(|kv| kv.lease);
    (value.unwrap_or(&request.value).clone(), LeaseId(lease.unwrap_or(request.lease)))
}

fn check_lease(request: &pb::PutRequest, leases: &dyn Leases) -> Result<(), Refusal> {
    if request.lease != 0 && !leases.exists(LeaseId(request.lease)) {
        return Err(Refusal::LeaseNotFound);
    }
    Ok(())
}

/// Stricter than for a single range request: a negative revision does not mean "the newest" here.
pub(super) fn check_revision(view: &KvView, request: &pb::RangeRequest) -> Result<(), Refusal> {
    match request.revision {
        0 => Ok(()),
        revision if revision > view.revision().get() => Err(Refusal::FutureRev),
        revision if revision < view.compacted().get() => Err(Refusal::Compacted),
        _ => Ok(()),
    }
}

impl Precheck<'_> {
    /// Checks all operations of the branches taken, before anything is written.
    fn check(&mut self, txn: &pb::TxnRequest, path: &mut Path<'_>) -> Result<(), Refusal> {
        branch(txn, take(path)).iter().try_for_each(|op| match &op.request {
            Some(Request::RequestRange(range)) => check_revision(self.view, range),
            Some(Request::RequestPut(put)) => self.check_put(put),
            Some(Request::RequestDeleteRange(_)) => {
                self.deletes = true;
                Ok(())
            }
            Some(Request::RequestTxn(nested)) => self.check(nested, path),
            None => Err(Refusal::KeyNotFound),
        })
    }

    /// Checks a put in the order of a single put: its lease first, its key second.
    fn check_put(&mut self, request: &pb::PutRequest) -> Result<(), Refusal> {
        check_lease(request, self.leases)?;
        if reuses_previous(request) {
            self.reuses_previous = true;
            self.view.version_of(&request.key).ok_or(Refusal::KeyNotFound)?;
        }
        Ok(())
    }

    /// Whether a put may still fail: a delete may remove the key whose value or lease it keeps.
    fn may_fail_halfway(&self) -> bool {
        self.reuses_previous && self.deletes
    }
}

/// Executes the branch taken. The header stays empty.
fn execute(
    writer: &mut Writer<'_>,
    txn: &pb::TxnRequest,
    path: &mut Path<'_>,
    reads: &mut AnswerReads,
) -> Result<pb::TxnResponse, ReadError> {
    let succeeded = take(path);
    let ops = branch(txn, succeeded);
    let mut responses = Vec::with_capacity(ops.len());
    for op in ops {
        let response = match &op.request {
            Some(Request::RequestRange(range)) => {
                let view = writer.now();
                Some(Response::ResponseRange(response_of(view, reads.read(view, range)?)))
            }
            Some(Request::RequestPut(request)) => {
                Some(Response::ResponsePut(put(writer, request, reads)?))
            }
            Some(Request::RequestDeleteRange(delete)) => {
                Some(Response::ResponseDeleteRange(apply_delete_range(writer, delete, reads)?))
            }
            Some(Request::RequestTxn(nested)) => {
                Some(Response::ResponseTxn(execute(writer, nested, path, reads)?))
            }
            None => None,
        };
        responses.push(pb::ResponseOp { response });
    }
    Ok(pb::TxnResponse { header: Some(pb::ResponseHeader::default()), succeeded, responses })
}

/// Returns the next branch. `choose` walked the same transaction, so there always is one.
fn take(path: &mut Path<'_>) -> bool {
    path.next().copied().unwrap_or_default()
}
