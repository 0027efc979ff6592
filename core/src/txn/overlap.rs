//! Checks that no branch of a transaction puts a key twice, or puts a key that it deletes.
//!
//! Keys are collected from the innermost transaction outwards. The two branches of a nested
//! transaction exclude each other and may put the same key; two nested transactions side by side
//! may not.
//!
//! [`check_overlaps`] refuses exactly what etcd refuses. So it takes a delete for empty if its end
//! is not above its start, even if the end is the zero byte that means "all keys from here on".
//! [`check_open_deletes`] closes that gap, and runs only while some members run etcd.

use alloc::collections::{BTreeMap, BTreeSet};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::error::Refusal;

/// Checks one branch, and everything nested in it.
pub(super) fn check_overlaps(branch: &[pb::RequestOp]) -> Result<(), Refusal> {
    collect(branch).map(|_| ())
}

/// Refuses a transaction that puts a key and deletes it by an open range. etcd's own check does not
/// notice that such a range covers the key, and a member that runs etcd may panic when it applies
/// the transaction.
pub(crate) fn check_open_deletes(txn: &pb::TxnRequest) -> Result<(), Refusal> {
    check_open_branch(&txn.success)?;
    check_open_branch(&txn.failure).map(|_| ())
}

/// The extremes of what a branch may write.
struct WriteBounds<'a> {
    /// The lowest start of a deletion with an open end.
    deleted_from: Option<&'a [u8]>,
    /// The highest key that is put.
    highest_put: Option<&'a [u8]>,
}

fn check_open_branch(branch: &[pb::RequestOp]) -> Result<WriteBounds<'_>, Refusal> {
    let mut deleted_from = None;
    let mut highest_put = None;
    for op in branch {
        let (deleted, put) = match &op.request {
            Some(Request::RequestDeleteRange(delete)) if *delete.range_end == [0] => {
                (Some(&*delete.key), None)
            }
            Some(Request::RequestPut(put)) => (None, Some(&*put.key)),
            Some(Request::RequestTxn(nested)) => {
                let success = check_open_branch(&nested.success)?;
                let failure = check_open_branch(&nested.failure)?;
                let deleted = least(success.deleted_from, failure.deleted_from);
                (deleted, success.highest_put.max(failure.highest_put))
            }
            _ => (None, None),
        };
        let overlaps = |from: Option<&[u8]>, until: Option<&[u8]>| from.is_some() && from <= until;
        if overlaps(deleted, highest_put) || overlaps(deleted_from, put) {
            return Err(Refusal::DuplicateKey);
        }
        deleted_from = least(deleted_from, deleted);
        highest_put = highest_put.max(put);
    }
    Ok(WriteBounds { deleted_from, highest_put })
}

fn least<'a>(one: Option<&'a [u8]>, other: Option<&'a [u8]>) -> Option<&'a [u8]> {
    one.into_iter().chain(other).min()
}

/// Keys put and deleted anywhere in a branch.
#[derive(Default)]
struct BranchWrites<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

#[derive(Default)]
struct Deletes<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Disjoint ranges, start to end.
    spans: BTreeMap<&'a [u8], &'a [u8]>,
}

/// Collects a branch's keys in etcd's order: deletes of this level, nested transactions one by one,
/// puts of this level. A nested put conflicts only with deletes collected before it.
fn collect(branch: &[pb::RequestOp]) -> Result<BranchWrites<'_>, Refusal> {
    let mut writes = BranchWrites::default();
    for op in branch {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            writes.deletes.insert(&delete.key, &delete.range_end);
        }
    }
    for op in branch {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            let success = collect(&nested.success)?;
            let failure = collect(&nested.failure)?;
            writes.merge(success, failure)?;
        }
    }
    for op in branch {
        if let Some(Request::RequestPut(put)) = &op.request {
            writes.put(&put.key)?;
        }
    }
    Ok(writes)
}

impl<'a> BranchWrites<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), Refusal> {
        if self.deletes.contains(key) || !self.puts.insert(key) {
            return Err(Refusal::DuplicateKey);
        }
        Ok(())
    }

    fn merge(&mut self, success: Self, failure: Self) -> Result<(), Refusal> {
        let only_failure = failure.puts.iter().filter(|key| !success.puts.contains(*key));
        success.puts.iter().chain(only_failure).try_for_each(|key| self.put(key))?;
        self.deletes.merge(success.deletes);
        self.deletes.merge(failure.deletes);
        Ok(())
    }
}

impl<'a> Deletes<'a> {
    fn insert(&mut self, start: &'a [u8], end: &'a [u8]) {
        if end.is_empty() {
            self.keys.insert(start);
        }
        if end <= start {
            return;
        }
        // Merges the range with those that it touches, so that a lookup needs only one of them.
        let mut start = start;
        let mut end = end;
        if let Some((before, its_end)) = self.spans.range(..=start).next_back()
            && *its_end >= start
        {
            start = before;
            end = end.max(its_end);
        }
        while let Some((next, its_end)) = self.spans.range(start..).next()
            && *next <= end
        {
            let next = *next;
            end = end.max(its_end);
            self.spans.remove(next);
        }
        self.spans.insert(start, end);
    }

    fn merge(&mut self, other: Self) {
        self.keys.extend(other.keys);
        other.spans.into_iter().for_each(|(start, end)| self.insert(start, end));
    }

    fn contains(&self, key: &[u8]) -> bool {
        let before = self.spans.range(..=key).next_back();
        self.keys.contains(key) || before.is_some_and(|(_, end)| key < *end)
    }
}
