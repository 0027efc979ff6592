//! Estimates how many keys a request reads, from a view (a snapshot of the store), before the
//! request enters the log.
//!
//! Every member evaluates the conditions while it applies the entry, so a key whose value or lease
//! is compared counts `RECORD_COST` times: its record must be read, while other comparisons need
//! only the key index in memory.

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::CompareTarget;
use quorate_proto::etcdserverpb::request_op::Request;

use super::execute::previous_kvs;
use crate::mvcc::KvView;

/// Index keys that can be visited in the time it takes to read one record.
const RECORD_COST: u64 = 16;

/// The keys that a transaction compares or returns. Of its two branches, the one that reads more
/// counts.
pub(crate) fn keys_read_by_txn(view: &KvView, txn: &pb::TxnRequest) -> u64 {
    let compared = txn.compare.iter().map(|compare| keys_compared(view, compare));
    let branch = |ops: &[pb::RequestOp]| sum(ops.iter().map(|op| keys_read_by_op(view, op)));
    sum(compared).saturating_add(branch(&txn.success).max(branch(&txn.failure)))
}

fn keys_compared(view: &KvView, compare: &pb::Compare) -> u64 {
    let key = compare.key.clone();
    let range_end = compare.range_end.clone();
    let range = pb::RangeRequest { key, range_end, ..pb::RangeRequest::default() };
    let target = CompareTarget::try_from(compare.target);
    let needs_records = matches!(target, Ok(CompareTarget::Value | CompareTarget::Lease));
    keys_read(view, &range).saturating_mul(if needs_records { RECORD_COST } else { 1 })
}

/// Keys that a deletion returns.
pub(crate) fn keys_read_by_deletion(view: &KvView, request: &pb::DeleteRangeRequest) -> u64 {
    if request.prev_kv { keys_read(view, &previous_kvs(request)) } else { 0 }
}

fn keys_read_by_op(view: &KvView, op: &pb::RequestOp) -> u64 {
    match &op.request {
        Some(Request::RequestRange(range)) => keys_read(view, range),
        Some(Request::RequestPut(put)) => u64::from(put.prev_kv),
        Some(Request::RequestDeleteRange(delete)) => keys_read_by_deletion(view, delete),
        // The recursion is as deep as the request, which was checked.
        Some(Request::RequestTxn(txn)) => keys_read_by_txn(view, txn),
        None => 0,
    }
}

/// A single key is not looked up: it counts whether it exists or not.
fn keys_read(view: &KvView, request: &pb::RangeRequest) -> u64 {
    if request.range_end.is_empty() { 1 } else { view.keys_visited(request) }
}

fn sum(all: impl Iterator<Item = u64>) -> u64 {
    all.fold(0, u64::saturating_add)
}
