//! Describes the sender of a call, and the keys that the call uses.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Operation;

use super::{PREFIX_BYTES_MAX, cut};
use crate::ids::LeaseId;
use crate::input::Request;
use crate::mvcc::KvView;
use crate::mvcc::index::shared;

/// A program that makes calls, over any number of connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    /// `None` on a Unix socket.
    pub address: Option<IpAddr>,
    /// The user, or the name in the certificate; empty if there is none.
    pub user: Arc<str>,
    /// No limit depends on it, because a client chooses it freely.
    pub user_agent: Arc<str>,
}

/// The things that a call can do with keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// It reads, compares or watches them.
    #[default]
    Read,
    /// It puts one.
    Put,
    /// It deletes them.
    Delete,
}

/// A key or a range that a call names.
#[derive(Clone, Debug, Default)]
pub struct Touch {
    /// The first key.
    pub key: Bytes,
    /// As in etcd's requests.
    pub range_end: Bytes,
    /// The operation.
    pub access: Access,
    /// In a transaction: whether its outermost branch is that of success.
    pub branch: Option<bool>,
    /// The bytes of a write's key and value.
    pub bytes: u64,
    /// The lease of a put, or 0.
    pub lease: i64,
    /// Whether a put writes the present value again.
    pub keeps_value: bool,
}

impl Touch {
    fn read(key: &Bytes, range_end: &Bytes) -> Self {
        Self { key: key.clone(), range_end: range_end.clone(), ..Self::default() }
    }

    fn put(put: &pb::PutRequest) -> Self {
        let (key, bytes) = (put.key.clone(), (put.key.len() + put.value.len()) as u64);
        let (lease, keeps_value) = (put.lease, put.ignore_value);
        Self { key, access: Access::Put, bytes, lease, keeps_value, ..Self::default() }
    }

    fn delete(delete: &pb::DeleteRangeRequest) -> Self {
        let bytes = delete.key.len() as u64;
        Self { access: Access::Delete, bytes, ..Self::read(&delete.key, &delete.range_end) }
    }

    /// Whether it can contain a key with that prefix.
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        let ends_later = || *self.range_end == [0] || *self.range_end > *prefix;
        self.key.starts_with(prefix) || *self.key < *prefix && ends_later()
    }

    /// The prefix that all its keys have.
    pub fn prefix(&self) -> &[u8] {
        let (key, end) = (&self.key[..], &self.range_end[..]);
        let common = shared(key, end);
        match (end, &key[common..], &end[common..]) {
            ([], ..) => key,
            ([0], ..) => &[],
            (_, [first, ..], [last]) if first.checked_add(1) == Some(*last) => &key[..=common],
            _ => &key[..common],
        }
    }

    /// Returns a copy that keeps no request in memory, and overlaps the same limited prefixes.
    pub(super) fn shortened(&self) -> Self {
        let copy = |bytes| Bytes::copy_from_slice(cut(bytes, PREFIX_BYTES_MAX + 1));
        Self { key: copy(&self.key), range_end: copy(&self.range_end), ..*self }
    }
}

/// The kinds of calls that limits tell apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// No limit refuses it: it frees something, keeps a lease alive, or is administration.
    #[default]
    Exempt,
    /// A read or a write.
    Call,
    /// The creation of a watch.
    Watch,
    /// The grant of a lease.
    Grant,
}

/// The part of a request that limits and counters look at.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    /// Its kind.
    pub kind: Kind,
    /// Its keys.
    pub touches: Vec<Touch>,
}

impl Demand {
    /// Describes a call that goes through `State`.
    pub fn of_request(request: &Request) -> Self {
        let (kind, touches) = match request {
            Request::Txn(txn) => return Self::of_txn(txn),
            Request::Put(put) => (Kind::Call, vec![Touch::put(put)]),
            Request::DeleteRange(delete) => (Kind::Exempt, vec![Touch::delete(delete)]),
            Request::LeaseGrant(_) => (Kind::Grant, Vec::new()),
            _ => (Kind::Exempt, Vec::new()),
        };
        Self { kind, touches }
    }

    /// Describes a range.
    pub fn of_range(range: &pb::RangeRequest) -> Self {
        Self { kind: Kind::Call, touches: vec![Touch::read(&range.key, &range.range_end)] }
    }

    /// Describes the creation of a watch.
    pub fn of_watch(watch: &pb::WatchCreateRequest) -> Self {
        Self { kind: Kind::Watch, touches: vec![Touch::read(&watch.key, &watch.range_end)] }
    }

    /// Describes a transaction. One that deletes, and otherwise only reads single keys, is a
    /// deletion: Kubernetes and elections delete in that way.
    pub fn of_txn(txn: &pb::TxnRequest) -> Self {
        let mut touches = Vec::new();
        collect(txn, None, &mut touches);
        let deletes = |touch: &Touch| touch.access == Access::Delete;
        let reads_one = |touch: &Touch| touch.access == Access::Read && touch.range_end.is_empty();
        let is_deletion =
            touches.iter().any(deletes) && touches.iter().all(|it| deletes(it) || reads_one(it));
        Self { kind: if is_deletion { Kind::Exempt } else { Kind::Call }, touches }
    }

    /// Gives the puts that keep their values the sizes of the present records.
    pub fn size_kept_values(&mut self, kv: &KvView) {
        for touch in self.touches.iter_mut().filter(|touch| touch.keeps_value) {
            let Some(version) = kv.version_of(&touch.key) else { continue };
            // The put itself reports a record that cannot be read.
            let _ = kv.visit_sizes(&touch.key, (&touch.key, version.at), &mut |record| {
                touch.bytes = record.bytes;
                ControlFlow::Break(())
            });
        }
    }

    fn puts_below(&self, prefix: &[u8]) -> impl Iterator<Item = &Touch> {
        self.touches.iter().filter(|it| it.access == Access::Put && it.key.starts_with(prefix))
    }

    /// The bytes that its larger branch puts below a prefix.
    pub(super) fn put_bytes(&self, prefix: &[u8]) -> u64 {
        let without = |branch| -> u64 {
            self.puts_below(prefix).filter(|it| it.branch != Some(branch)).map(|it| it.bytes).sum()
        };
        without(true).max(without(false))
    }

    /// The leases with which it puts keys below a prefix.
    pub(super) fn leases(&self, prefix: &[u8]) -> impl Iterator<Item = LeaseId> {
        self.puts_below(prefix).filter(|it| it.lease != 0).map(|it| LeaseId(it.lease))
    }
}

/// Decoding has bounded the depth of the transaction.
fn collect(txn: &pb::TxnRequest, outer: Option<bool>, touches: &mut Vec<Touch>) {
    let compared = txn.compare.iter().map(|it| Touch::read(&it.key, &it.range_end));
    touches.extend(compared.map(|touch| Touch { branch: outer, ..touch }));
    for (operations, is_success) in [(&txn.success, true), (&txn.failure, false)] {
        let branch = outer.or(Some(is_success));
        for operation in operations.iter().filter_map(|it| it.request.as_ref()) {
            let touch = match operation {
                Operation::RequestRange(range) => Touch::read(&range.key, &range.range_end),
                Operation::RequestPut(put) => Touch::put(put),
                Operation::RequestDeleteRange(delete) => Touch::delete(delete),
                Operation::RequestTxn(nested) => {
                    collect(nested, branch, touches);
                    continue;
                }
            };
            touches.push(Touch { branch, ..touch });
        }
    }
}
