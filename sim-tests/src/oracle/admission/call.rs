//! The part of a call that limits concern, read from its request independently of `core`.

use std::net::Ipv4Addr;

use bytes::Bytes;
use quorate_core::Request;
use quorate_io_sim::world::observe::Operation;
use quorate_io_sim::world::shell_observation::{Admission, Asked};
use quorate_proto::etcdserverpb::{self as pb, request_op};
use quorate_proto::usage::Limit;

use crate::model::covers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exempt,
    ReadOrWrite,
    Watch,
    Grant,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) kind: Kind,
    user: String,
    address: Ipv4Addr,
    keys: Keys,
}

#[derive(Debug, Default)]
struct Keys {
    reads: Vec<(Bytes, Bytes)>,
    deletions: Vec<(Bytes, Bytes)>,
    /// Of each outermost branch.
    puts: [Vec<pb::PutRequest>; 2],
}

impl Keys {
    fn read(&mut self, key: &Bytes, end: &Bytes) {
        self.reads.push((key.clone(), end.clone()));
    }

    fn add_txn(&mut self, txn: &pb::TxnRequest, branches: [usize; 2]) {
        use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
        txn.compare.iter().for_each(|it| self.read(&it.key, &it.range_end));
        for (ops, branch) in [&txn.success, &txn.failure].into_iter().zip(branches) {
            for op in ops.iter().filter_map(|op| op.request.clone()) {
                match op {
                    RequestRange(it) => self.reads.push((it.key, it.range_end)),
                    RequestDeleteRange(it) => self.deletions.push((it.key, it.range_end)),
                    RequestPut(it) => self.puts[branch].push(it),
                    RequestTxn(it) => self.add_txn(&it, [branch; 2]),
                }
            }
        }
    }

    /// A deletion may also compare and read single keys.
    fn is_deletion(&self) -> bool {
        !self.deletions.is_empty()
            && self.puts.iter().all(Vec::is_empty)
            && self.reads.iter().all(|(_, end)| end.is_empty())
    }
}

impl Call {
    pub(super) fn of(seen: &Admission<'_>) -> Self {
        let (mut kind, mut keys) = (Kind::ReadOrWrite, Keys::default());
        match seen.asked {
            Asked::Call(Operation::Range(it)) => keys.read(&it.key, &it.range_end),
            Asked::Call(Operation::Request(Request::Put(it))) => keys.puts[0].push(it.clone()),
            Asked::Call(Operation::Request(Request::Txn(it))) => keys.add_txn(it, [0, 1]),
            Asked::Call(Operation::Request(Request::LeaseGrant(_))) => kind = Kind::Grant,
            Asked::Watch(it) => {
                keys.read(&it.key, &it.range_end);
                kind = Kind::Watch;
            }
            _ => kind = Kind::Exempt,
        }
        let kind = if keys.is_deletion() { Kind::Exempt } else { kind };
        Self { kind, user: seen.user.to_owned(), address: seen.address, keys }
    }

    pub(super) fn matches(&self, limit: &Limit) -> bool {
        let is_below = |prefix: &Bytes| {
            let mut ranges = self.keys.reads.iter().chain(&self.keys.deletions);
            ranges.any(|(key, end)| key.starts_with(prefix) || covers(key, end, prefix))
                || self.keys.puts.iter().flatten().any(|put| put.key.starts_with(prefix))
        };
        self.kind != Kind::Exempt
            && limit.user.iter().all(|user| *user == self.user)
            && limit.address.iter().all(|network| self.is_in(network) == Some(true))
            && limit.prefix.iter().all(is_below)
    }

    fn is_in(&self, network: &str) -> Option<bool> {
        let (base, bits) = network.split_once('/')?;
        let difference = base.parse::<Ipv4Addr>().ok()?.to_bits() ^ self.address.to_bits();
        Some(difference.leading_zeros() >= bits.parse().ok()?)
    }

    /// The keys and values that its larger branch puts below the limit's prefix.
    pub(super) fn put_bytes(&self, limit: &Limit) -> u64 {
        let [success, failure] = self.keys.puts.each_ref().map(|puts| {
            let below = puts.iter().filter(|put| put.key.starts_with(limit.prefix()));
            below.map(|put| (put.key.len() + put.value.len()) as u64).sum()
        });
        u64::max(success, failure)
    }

    /// The leases of its puts below the limit's prefix, if that has one.
    pub(super) fn leases(&self, limit: &Limit) -> Vec<i64> {
        let is_below = |key: &Bytes| limit.prefix.iter().any(|prefix| key.starts_with(prefix));
        let puts = self.keys.puts.iter().flatten();
        puts.filter(|put| put.lease != 0 && is_below(&put.key)).map(|put| put.lease).collect()
    }
}
