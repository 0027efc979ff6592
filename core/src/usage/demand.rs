//! Describes the sender of a call, and the keys that the call uses.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;

use super::clean_up::Rewrite;
use super::transaction::Place;
use super::{KeyAccesses, PREFIX_BYTES_MAX, cut};
use crate::auth::{AuthInfo, Use};
use crate::input::Request;
use crate::member::Facts;
use crate::mvcc::KvView;
use crate::mvcc::index::shared;

/// A program that makes calls, over any number of connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    /// `None` on a Unix socket.
    pub address: Option<IpAddr>,
    /// The user, or the name in the certificate; empty if there is none.
    pub user: Arc<str>,
    /// It only decides whose turn it is, because a client chooses it freely.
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
pub struct KeyAccess {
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
    /// Whether a write also returns what it replaces.
    pub returns_previous: bool,
    /// In a transaction that has been answered: whether its branch, at any depth, did not run.
    pub is_skipped: bool,
    /// In a transaction whose [parts](Demand::follow) are known: the size of its response.
    pub read_bytes: u64,
    /// Its place in a transaction.
    pub place: Place,
}

impl KeyAccess {
    pub(super) const fn is_read(&self) -> bool {
        matches!(self.access, Access::Read)
    }

    const fn is_put(&self) -> bool {
        matches!(self.access, Access::Put)
    }

    pub(super) const fn is_delete(&self) -> bool {
        matches!(self.access, Access::Delete)
    }

    pub(super) fn read(key: &Bytes, range_end: &Bytes) -> Self {
        Self { key: key.clone(), range_end: range_end.clone(), ..Self::default() }
    }

    pub(super) fn put(put: &pb::PutRequest) -> Self {
        Self {
            key: put.key.clone(),
            access: Access::Put,
            bytes: (put.key.len() + put.value.len()) as u64,
            lease: put.lease,
            keeps_value: put.ignore_value,
            returns_previous: put.prev_kv,
            ..Self::default()
        }
    }

    pub(super) fn delete(delete: &pb::DeleteRangeRequest) -> Self {
        Self {
            access: Access::Delete,
            bytes: delete.key.len() as u64,
            returns_previous: delete.prev_kv,
            ..Self::read(&delete.key, &delete.range_end)
        }
    }

    /// Whether all its keys have that prefix.
    pub(super) fn is_inside(&self, prefix: &[u8]) -> bool {
        if !self.key.starts_with(prefix) {
            return false;
        }
        if self.range_end.is_empty() {
            return true;
        }
        // The first key after the prefix has this byte raised by one, and ends with it.
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return true };
        let after = prefix[..last].iter().copied().chain([prefix[last] + 1]);
        *self.range_end != [0] && self.range_end.iter().copied().le(after)
    }

    /// Whether it can contain a key with that prefix.
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        let ends_later = || *self.range_end == [0] || *self.range_end > *prefix;
        self.key.starts_with(prefix) || (*self.key < *prefix && ends_later())
    }

    /// The prefix that all its keys have.
    pub fn prefix(&self) -> &[u8] {
        let key = &self.key[..];
        let end = &self.range_end[..];
        let common = shared(key, end);
        match (end, &key[common..], &end[common..]) {
            ([], ..) => key,
            ([0], ..) => &[],
            (_, [first, ..], [last]) if first.checked_add(1) == Some(*last) => &key[..=common],
            _ => &key[..common],
        }
    }

    /// Returns a copy that keeps no request in memory, and is inside the same limited prefixes.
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
    /// The creation of a watch from a given revision, as after a broken connection.
    ResumedWatch,
    /// The grant of a lease.
    Grant,
}

impl Kind {
    pub(super) const fn is_watch(self) -> bool {
        matches!(self, Self::Watch | Self::ResumedWatch)
    }
}

/// The part of a request that limits and counters look at.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    /// Its kind.
    pub kind: Kind,
    /// Its keys.
    pub key_accesses: KeyAccesses,
    /// The places of a transaction's nested ones; `None` for any other call.
    pub(super) nested: Option<Vec<Place>>,
    pub(super) rewrite: Option<Rewrite>,
}

impl Demand {
    fn new(kind: Kind, key_access: KeyAccess) -> Self {
        Self { kind, key_accesses: KeyAccesses::One(key_access), nested: None, rewrite: None }
    }

    /// Describes a call that goes through `State`.
    pub fn of_request(request: &Request) -> Self {
        match request {
            Request::Txn(txn) => Self::of_txn(txn),
            Request::Put(put) => Self::of_put(put),
            Request::DeleteRange(delete) => Self::of_delete(delete),
            Request::LeaseGrant(grant) => Self::of_grant(grant),
            _ => Self::default(),
        }
    }

    /// Describes a put.
    pub fn of_put(put: &pb::PutRequest) -> Self {
        Self::new(Kind::Call, KeyAccess::put(put))
    }

    /// Describes a deletion.
    pub fn of_delete(delete: &pb::DeleteRangeRequest) -> Self {
        Self::new(Kind::Exempt, KeyAccess::delete(delete))
    }

    /// Describes the grant of a lease.
    pub fn of_grant(_: &pb::LeaseGrantRequest) -> Self {
        Self { kind: Kind::Grant, ..Self::default() }
    }

    /// Describes a range.
    pub fn of_range(range: &pb::RangeRequest) -> Self {
        Self::new(Kind::Call, KeyAccess::read(&range.key, &range.range_end))
    }

    /// Describes the creation of a watch.
    pub fn of_watch(watch: &pb::WatchCreateRequest) -> Self {
        let kind = if watch.start_revision > 0 { Kind::ResumedWatch } else { Kind::Watch };
        Self::new(kind, KeyAccess::read(&watch.key, &watch.range_end))
    }

    /// Whether the client's user has the permissions for all its keys.
    pub(super) fn is_permitted(&self, facts: &Facts, client: &Client) -> bool {
        let auth_store = &facts.auth.auth_store;
        let who = AuthInfo { user: client.user.clone(), revision: auth_store.revision() };
        self.key_accesses.iter().all(|key_access| {
            let may = |operation| {
                auth_store
                    .check_keys(&who, &key_access.key, &key_access.range_end, operation)
                    .is_ok()
            };
            if key_access.is_read() {
                return may(Use::Read);
            }
            may(Use::Write) && (!key_access.returns_previous || may(Use::Read))
        })
    }

    /// Whether it should be [sized](Self::size) before it is admitted.
    pub fn needs_sizes(&self, has_limits: bool) -> bool {
        self.key_accesses.iter().any(|key_access| key_access.keeps_value)
            || (has_limits && self.rewrite.is_some())
    }

    /// Looks up the sizes of the records that its puts keep or rewrite.
    pub fn size(&mut self, kv: &KvView) {
        for key_access in self.key_accesses.iter_mut().filter(|key_access| key_access.keeps_value) {
            key_access.bytes = record_bytes(kv, &key_access.key).unwrap_or(key_access.bytes);
        }
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.bytes_before = record_bytes(kv, &rewrite.key);
        }
    }

    /// Its puts below a prefix, without those that are known not to have run.
    pub(super) fn puts_below(&self, prefix: &[u8]) -> impl Iterator<Item = &KeyAccess> {
        let puts = self.key_accesses.iter().filter(|it| it.is_put() && !it.is_skipped);
        puts.filter(|it| it.key.starts_with(prefix))
    }

    /// The most bytes that it can put below a prefix.
    pub(super) fn put_bytes(&self, prefix: &[u8]) -> u64 {
        let without = |branch| -> u64 {
            self.puts_below(prefix).filter(|it| it.branch != Some(branch)).map(|it| it.bytes).sum()
        };
        without(true).max(without(false))
    }
}

/// The put itself reports a record that cannot be read.
fn record_bytes(kv: &KvView, key: &Bytes) -> Option<u64> {
    let version = kv.version_of(key)?;
    let mut bytes = None;
    let visited = kv.visit_sizes(key, (key, version.at), &mut |record| {
        bytes = Some(record.bytes);
        ControlFlow::Break(())
    });
    visited.ok().and(bytes)
}
