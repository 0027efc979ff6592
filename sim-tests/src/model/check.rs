//! The reference model's validation of requests: the checks that do not depend on the state.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};

use crate::history::Call;

/// Largest TTL of a lease, in seconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// Returns the refusal that every member gives for this request in any state.
pub fn check(call: &Call, txn_ops_max: usize) -> Result<(), Refusal> {
    match call {
        Call::Range(range) => check_range(range),
        Call::Put(put) => check_put(put),
        Call::DeleteRange(delete) => check_key(&delete.key),
        Call::Txn(txn) => {
            check_txn(txn, txn_ops_max)?;
            key_written_twice(txn).map_or(Ok(()), |_| Err(Refusal::DuplicateKey))
        }
        Call::LeaseGrant(grant) if grant.ttl > LEASE_TTL_MAX => Err(Refusal::LeaseTtlTooLarge),
        _ => Ok(()),
    }
}

const fn check_key(key: &Bytes) -> Result<(), Refusal> {
    if key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

fn check_range(range: &pb::RangeRequest) -> Result<(), Refusal> {
    check_key(&range.key)?;
    let known = (0..=2).contains(&range.sort_order) && (0..=4).contains(&range.sort_target);
    if known { Ok(()) } else { Err(Refusal::InvalidSortOption) }
}

fn check_put(put: &pb::PutRequest) -> Result<(), Refusal> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Refusal::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Refusal::LeaseProvided);
    }
    Ok(())
}

/// Whether some level of a transaction has too many operations. Quorate counts them before it
/// decodes anything, so it may give this refusal even if the request has other errors too.
pub(crate) fn has_too_many_ops(txn: &pb::TxnRequest, budget: usize) -> bool {
    let Some(rest) = budget.checked_sub(width(txn)) else { return true };
    txn.success.iter().chain(&txn.failure).any(
        |op| matches!(&op.request, Some(Request::RequestTxn(it)) if has_too_many_ops(it, rest)),
    )
}

/// The part of the operation limit that one level uses up. Nested transactions get the rest.
fn width(txn: &pb::TxnRequest) -> usize {
    txn.compare.len().max(txn.success.len()).max(txn.failure.len())
}

fn check_txn(txn: &pb::TxnRequest, budget: usize) -> Result<(), Refusal> {
    let Some(rest) = budget.checked_sub(width(txn)) else { return Err(Refusal::TooManyOps) };
    for compare in &txn.compare {
        check_key(&compare.key)?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range(range)?,
            Some(Request::RequestPut(put)) => check_put(put)?,
            Some(Request::RequestDeleteRange(delete)) => check_key(&delete.key)?,
            Some(Request::RequestTxn(nested)) => check_txn(nested, rest)?,
            None => return Err(Refusal::KeyNotFound),
        }
    }
    Ok(())
}

/// Returns a key that one branch of a transaction may write twice, which is forbidden.
pub fn key_written_twice(txn: &pb::TxnRequest) -> Option<Bytes> {
    write_set(&txn.success).and_then(|_| write_set(&txn.failure)).err()
}

/// Keys and ranges that a branch of a transaction may write.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    deletes: Vec<(Bytes, Bytes)>,
}

impl WriteSet {
    /// An open or inverted range counts as empty, as in etcd's interval tree.
    fn is_deleted(&self, key: &Bytes) -> bool {
        self.deletes.iter().any(|(start, end)| match end.is_empty() {
            true => key == start,
            false => start <= key && key < end,
        })
    }

    fn put(&mut self, key: &Bytes, may_repeat: bool) -> Result<(), Bytes> {
        let is_new = self.puts.insert(key.clone());
        if self.is_deleted(key) || !(is_new || may_repeat) {
            return Err(key.clone());
        }
        Ok(())
    }
}

/// Returns the keys that a branch writes, or as an error a key that it writes twice. Deletes of
/// nested transactions count only against later operations, as in etcd.
fn write_set(branch: &[pb::RequestOp]) -> Result<WriteSet, Bytes> {
    let mut all = WriteSet::default();
    for op in branch {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            all.deletes.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    for op in branch {
        let Some(Request::RequestTxn(nested)) = &op.request else { continue };
        let success = write_set(&nested.success)?;
        let failure = write_set(&nested.failure)?;
        for key in &success.puts {
            all.put(key, false)?;
        }
        // Only one branch of a nested transaction runs, so both may put the same key.
        for key in &failure.puts {
            all.put(key, success.puts.contains(key))?;
        }
        all.deletes.extend(success.deletes);
        all.deletes.extend(failure.deletes);
    }
    for op in branch {
        if let Some(Request::RequestPut(put)) = &op.request {
            all.put(&put.key, false)?;
        }
    }
    Ok(all)
}

/// Whether a transaction may put a key that it also deletes by a range without an end.
pub(crate) fn puts_into_open_deletion(txn: &pb::TxnRequest) -> bool {
    use pb::request_op::Request as Op;
    /// All operations of both branches and all levels.
    fn flat(op: &pb::RequestOp) -> Vec<&Op> {
        match &op.request {
            Some(Op::RequestTxn(txn)) => {
                txn.success.iter().chain(&txn.failure).flat_map(flat).collect()
            }
            other => other.iter().collect(),
        }
    }
    let deletes_put_key = |a: &Op, b: &Op| {
        matches!((a, b), (Op::RequestDeleteRange(all), Op::RequestPut(put))
            if *all.range_end == [0] && all.key <= put.key)
    };
    [&txn.success, &txn.failure].into_iter().any(|branch| {
        let ops: Vec<_> = branch.iter().map(flat).collect();
        let mut pairs = (0..ops.len()).flat_map(|a| (0..ops.len()).map(move |b| (a, b)));
        let has_nested_conflict = |op: &pb::RequestOp| {
            matches!(&op.request, Some(Op::RequestTxn(txn)) if puts_into_open_deletion(txn))
        };
        let conflicts = |(a, b): (usize, usize)| {
            a != b && ops[a].iter().any(|a| ops[b].iter().any(|b| deletes_put_key(a, b)))
        };
        pairs.any(conflicts) || branch.iter().any(has_nested_conflict)
    })
}
