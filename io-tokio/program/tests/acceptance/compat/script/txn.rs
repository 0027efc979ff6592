//! Transactions: all compare targets and relations, nested, with duplicate puts, mismatched, too
//! large.

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::TargetUnion;
use quorate_proto::etcdserverpb::request_op::Request;

use super::{Known, Script};

/// The greatest nesting depth that scripts use, and that both servers certainly support.
const DEPTH_MAX: usize = 80;
const WRITING_DEPTH_MAX: usize = 40;

/// The kind of a transaction's operations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TxnKind {
    Reads,
    Mixed,
}

impl Script {
    pub(super) fn any_txn(&mut self, known: &Known) -> pb::TxnRequest {
        if self.rng.one_in(25) {
            return self.crowded_txn(known);
        }
        if self.rng.one_in(40) {
            return self.deep_txn();
        }
        let kind = if self.rng.one_in(4) { TxnKind::Reads } else { TxnKind::Mixed };
        let mut txn = self.txn(known, kind, 3);
        let mut keys = Vec::new();
        puts(&txn, &mut keys);
        narrow(&mut txn, &keys);
        txn
    }

    fn txn(&mut self, known: &Known, kind: TxnKind, depth: usize) -> pb::TxnRequest {
        let compares = self.rng.weigh(&[(3, 0), (5, 1), (2, 2), (1, 4)]);
        pb::TxnRequest {
            compare: (0..compares).map(|_| self.compare(known)).collect(),
            success: self.branch(known, kind, depth),
            failure: self.branch(known, kind, depth),
        }
    }

    fn branch(&mut self, known: &Known, kind: TxnKind, depth: usize) -> Vec<pb::RequestOp> {
        let size = self.rng.weigh(&[(2, 0), (4, 1), (4, 2), (2, 3), (1, 5)]);
        (0..size).map(|_| self.op(known, kind, depth)).collect()
    }

    fn op(&mut self, known: &Known, kind: TxnKind, depth: usize) -> pb::RequestOp {
        let random = if kind == TxnKind::Reads { 0 } else { self.rng.below(40) };
        let request = match random {
            0..=12 => Request::RequestRange(self.modest_range(known)),
            13..=26 => Request::RequestPut(self.put()),
            27..=33 => Request::RequestDeleteRange(self.delete()),
            34..=38 if depth > 1 => Request::RequestTxn(self.nested(known, depth - 1)),
            39 if self.rng.one_in(3) => return pb::RequestOp { request: None },
            _ => Request::RequestPut(self.put()),
        };
        pb::RequestOp { request: Some(request) }
    }

    fn nested(&mut self, known: &Known, depth: usize) -> pb::TxnRequest {
        let kind = if self.rng.one_in(4) { TxnKind::Reads } else { TxnKind::Mixed };
        self.txn(known, kind, depth)
    }

    /// A range that is mostly valid: a refused one would fail the whole transaction.
    fn modest_range(&mut self, known: &Known) -> pb::RangeRequest {
        let mut request = self.range(known);
        if !self.rng.one_in(4) {
            request.revision = *self.rng.pick(&[0, 0, known.revision, known.compacted.max(1)]);
        }
        request
    }

    fn compare(&mut self, known: &Known) -> pb::Compare {
        let (key, range_end) =
            if self.rng.one_in(4) { self.span() } else { (self.key(), Bytes::new()) };
        let target = self.rng.below(5);
        // Sometimes the value has another type, or is missing.
        let kind = if self.rng.one_in(12) { self.rng.below(6) } else { target };
        let number = self.compared(known);
        let target_union = match kind {
            0 => Some(TargetUnion::Version(*self.rng.pick(&[0, 1, 2, 3]))),
            1 => Some(TargetUnion::CreateRevision(number)),
            2 => Some(TargetUnion::ModRevision(number)),
            3 => Some(TargetUnion::Value(format!("v{}", self.rng.below(6)).into())),
            4 => Some(TargetUnion::Lease(self.lease_id())),
            _ => None,
        };
        let strange = |rng: &mut super::super::rng::Rng, usual: i32| match rng.one_in(50) {
            true => *rng.pick(&[-1, 9, i32::MAX]),
            false => usual,
        };
        let relation = i32::try_from(self.rng.below(4)).unwrap_or_default();
        let target = i32::try_from(target).unwrap_or_default();
        pb::Compare {
            result: strange(&mut self.rng, relation),
            target: strange(&mut self.rng, target),
            key,
            range_end,
            target_union,
        }
    }

    fn compared(&mut self, known: &Known) -> i64 {
        if self.rng.one_in(2) { 0 } else { self.revision(known) }
    }

    /// As many operations as are allowed, or one more, side by side or nested.
    fn crowded_txn(&mut self, known: &Known) -> pb::TxnRequest {
        let size = self.world.txn_ops_max + self.rng.below(2);
        let put = |n: usize| {
            let request = pb::PutRequest {
                key: format!("s/{n:02}").into(),
                value: format!("crowd {n}").into(),
                ..Default::default()
            };
            pb::RequestOp { request: Some(Request::RequestPut(request)) }
        };
        let ops: Vec<_> = (0..size).map(put).collect();
        match self.rng.below(4) {
            0 => pb::TxnRequest { success: ops, ..Default::default() },
            1 => pb::TxnRequest { failure: ops, ..Default::default() },
            2 => {
                let compare = (0..size).map(|_| self.compare(known)).collect();
                pb::TxnRequest { compare, success: vec![put(0)], failure: vec![put(1)] }
            }
            _ => {
                let fits = self.rng.below(size) + 1;
                let nested = pb::TxnRequest { success: ops[..fits].to_vec(), ..Default::default() };
                let nested = Request::RequestTxn(nested);
                let mut success: Vec<_> = (0..size - fits).map(|n| put(n + 200)).collect();
                success.push(pb::RequestOp { request: Some(nested) });
                pb::TxnRequest { success, ..Default::default() }
            }
        }
    }

    /// Nested transactions. Very deep ones are read-only.
    fn deep_txn(&mut self) -> pb::TxnRequest {
        let depth = self.rng.below(self.world.txn_ops_max.min(DEPTH_MAX)) + 1;
        let innermost = match depth > WRITING_DEPTH_MAX {
            true => {
                Request::RequestRange(pb::RangeRequest { key: self.key(), ..Default::default() })
            }
            false => Request::RequestPut(self.put()),
        };
        let innermost = pb::RequestOp { request: Some(innermost) };
        let mut txn = pb::TxnRequest { success: vec![innermost], ..Default::default() };
        for _ in 0..depth {
            let op = pb::RequestOp { request: Some(Request::RequestTxn(txn)) };
            txn = pb::TxnRequest { success: vec![op], ..Default::default() };
        }
        txn
    }
}

/// Collects all keys put in a transaction.
fn puts(txn: &pb::TxnRequest, keys: &mut Vec<Bytes>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => keys.push(put.key.clone()),
            Some(Request::RequestTxn(nested)) => puts(nested, keys),
            _ => {}
        }
    }
}

/// etcd crashes if an open range deletes a key that is put again in the same revision
/// (`docs/differences.md`), so such ranges are reduced to their first key.
fn narrow(txn: &mut pb::TxnRequest, puts: &[Bytes]) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestDeleteRange(delete)) => {
                let is_put = puts.iter().any(|key| *key >= delete.key);
                if delete.range_end.as_ref() == [0] && is_put {
                    delete.range_end.clear();
                }
            }
            Some(Request::RequestTxn(nested)) => narrow(nested, puts),
            _ => {}
        }
    }
}
