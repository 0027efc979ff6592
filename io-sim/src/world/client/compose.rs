//! Transactions of any form: wide, deep, with branches that fail or delete.

use std::collections::BTreeSet;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use super::request::{RequestContext, delete, op};
use crate::world::plan::numbers::{
    Guard, KEEP_LEASE, KEEP_VALUE, NO_LEASE, PREV_KV, SORT_TARGETS, SPAN_ALL,
};
use crate::world::rng::{Purpose, Rng};

/// The place of its random numbers; extreme requests have the next one.
pub(super) const PLACE: u64 = 0;
/// Maximum number of operations in all branches.
const OPS_MAX: u64 = 400;
/// Keys from here on are deleted, and others are put: a transaction may not do both with one key.
const DELETED_FROM: u64 = 30;
/// Number of keys.
pub(super) const KEYS: u64 = 40;

/// A transaction in progress.
struct Composer<'a> {
    known: &'a RequestContext<'a>,
    rng: Rng,
    width: u64,
    /// Operations left.
    left: u64,
    /// Keys that it puts.
    puts: BTreeSet<u64>,
    /// Whether it deletes instead: clients may do that when the store is full.
    only_deletes: bool,
}

impl RequestContext<'_> {
    /// A transaction with up to `width` operations in a branch, and `depth` nested levels.
    pub(super) fn compose(&self, dice: u64, width: u64, depth: u64) -> pb::TxnRequest {
        let mut rng = Rng::new(dice, Purpose::Client, PLACE);
        let puts = BTreeSet::new();
        let only_deletes = rng.one_in(8);
        Composer { known: self, rng, width, left: OPS_MAX, puts, only_deletes }.txn(depth)
    }
}

impl Composer<'_> {
    fn txn(&mut self, depth: u64) -> pb::TxnRequest {
        let compares = self.rng.below(4);
        let compare = (0..compares).map(|_| {
            let guard = *self.rng.pick(Guard::ALL);
            let key = self.rng.below(KEYS);
            self.known.guard(guard, key)
        });
        let compare = compare.collect();
        let [success, failure] = [(); 2].map(|()| self.branch(depth));
        pb::TxnRequest { compare, success, failure }
    }

    fn branch(&mut self, depth: u64) -> Vec<pb::RequestOp> {
        let count = self.rng.below(self.width + 1).min(self.left);
        self.left -= count;
        (0..count).map(|_| op(self.request(depth))).collect()
    }

    fn request(&mut self, depth: u64) -> Request {
        let key = self.rng.below(KEYS);
        match self.rng.below(8) {
            0 | 1 if depth > 0 => Request::RequestTxn(self.txn(depth - 1)),
            // etcd accepts a range without an end beside puts in it.
            0 if self.rng.one_in(if self.known.is_beside_etcd { 3 } else { 30 }) => {
                Request::RequestDeleteRange(delete(key, SPAN_ALL, self.rng.one_in(2)))
            }
            0 => {
                let first = self.rng.between(DELETED_FROM, KEYS - 1);
                let span = self.rng.between(1, KEYS - first);
                Request::RequestDeleteRange(delete(first, span, self.rng.one_in(2)))
            }
            1..4 if self.only_deletes => Request::RequestDeleteRange(delete(key, 1, false)),
            1..4 => {
                let key = key % DELETED_FROM;
                // Rarely a key is put twice, which must be refused.
                if self.puts.insert(key) || self.rng.one_in(100) {
                    let flags =
                        *self.rng.pick(&[0, PREV_KV, PREV_KV, PREV_KV, KEEP_VALUE, KEEP_LEASE]);
                    Request::RequestPut(self.known.put(key, NO_LEASE, flags))
                } else {
                    Request::RequestRange(self.known.read(key, 1))
                }
            }
            _ => {
                let span = *self.rng.pick(&[1, 3, 10, SPAN_ALL]);
                let mut read = self.known.read(key, span);
                read.limit = self.rng.below(4) as i64;
                read.sort_order = self.rng.below(3) as i32;
                read.sort_target = self.rng.below(SORT_TARGETS) as i32;
                read.count_only = self.rng.one_in(6);
                read.keys_only = self.rng.one_in(6);
                Request::RequestRange(read)
            }
        }
    }
}
