//! The permissions that each request needs.
//!
//! | Needed | Requests |
//! |---|---|
//! | READ of the range | ranges, compares, previous values |
//! | WRITE of the keys | puts, deletes; puts with a lease: all keys of that lease |
//! | WRITE of all its keys | revoking a lease |
//! | the role root | changes of users and roles |
//!
//! Both branches of a transaction are checked, whichever will be taken, and everything nested.

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::auth_store::{AuthStore, Use};
use super::{AuthInfo, is_change};
use crate::error::Refusal;
use crate::ids::LeaseId;

/// The keys attached to a lease; empty if there is no such lease.
pub(crate) trait LeaseKeys {
    /// Visits them in order until a visit fails.
    fn check_each(
        &self,
        lease: LeaseId,
        check: &mut dyn FnMut(&Bytes) -> Result<(), Refusal>,
    ) -> Result<(), Refusal>;
}

/// Checks one user's requests against one auth store.
#[derive(Clone, Copy)]
pub(crate) struct PermissionCheck<'a> {
    pub(crate) auth_store: &'a AuthStore,
    pub(crate) who: &'a AuthInfo,
    pub(crate) leases: &'a dyn LeaseKeys,
}

/// Whether the user may read a range from a view (a snapshot of the member) that has this auth
/// store.
pub fn check_range(
    auth_store: &AuthStore,
    who: &AuthInfo,
    request: &RangeRequest,
) -> Result<(), Refusal> {
    auth_store.check_keys(who, &request.key, &request.range_end, Use::Read)?;
    auth_store.check_moment(who)
}

/// Whether the user may watch these keys. An empty key stands for the smallest key.
pub fn check_watch(
    auth_store: &AuthStore,
    who: &AuthInfo,
    (key, range_end): (&Bytes, &Bytes),
) -> Result<(), Refusal> {
    let first = Bytes::from_static(&[0]);
    let key = if key.is_empty() { &first } else { key };
    auth_store.check_keys(who, key, range_end, Use::Read)
}

/// Returns etcd's message for a refused watch.
pub(crate) fn watch_words(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::UserEmpty => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        Refusal::AuthOldRevision => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        Refusal::InvalidAuthToken => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// Whether the user may run a read-only transaction on a view with this auth store.
pub fn check_read_txn(
    auth_store: &AuthStore,
    who: &AuthInfo,
    txn: &TxnRequest,
) -> Result<(), Refusal> {
    struct Unused;
    impl LeaseKeys for Unused {
        fn check_each(
            &self,
            _: LeaseId,
            _: &mut dyn FnMut(&Bytes) -> Result<(), Refusal>,
        ) -> Result<(), Refusal> {
            Ok(())
        }
    }
    PermissionCheck { auth_store, who, leases: &Unused }.check_txn(txn)?;
    auth_store.check_moment(who)
}

impl PermissionCheck<'_> {
    /// Checks an entry, for the identity in its header.
    pub(crate) fn check(&self, request: &InternalRaftRequest) -> Result<(), Refusal> {
        if is_change(request) {
            return self.auth_store.check_root(self.who);
        }
        if let Some(put) = &request.put {
            self.check_put(put)
        } else if let Some(delete) = &request.delete_range {
            self.check_delete(delete)
        } else if let Some(txn) = &request.txn {
            self.check_txn(txn)
        } else if let Some(revoke) = &request.lease_revoke {
            self.check_lease(LeaseId(revoke.id), Use::Write)
        } else {
            Ok(())
        }
    }

    fn check_put(&self, put: &PutRequest) -> Result<(), Refusal> {
        self.check_key(&put.key, Use::Write)?;
        self.check_lease(LeaseId(put.lease), Use::Write)?;
        if put.prev_kv { self.check_key(&put.key, Use::Read) } else { Ok(()) }
    }

    fn check_delete(&self, delete: &DeleteRangeRequest) -> Result<(), Refusal> {
        let key = &delete.key;
        let end = &delete.range_end;
        self.auth_store.check_keys(self.who, key, end, Use::Write)?;
        if delete.prev_kv {
            self.auth_store.check_keys(self.who, key, end, Use::Read)
        } else {
            Ok(())
        }
    }

    fn check_txn(&self, txn: &TxnRequest) -> Result<(), Refusal> {
        for compare in &txn.compare {
            self.auth_store.check_keys(self.who, &compare.key, &compare.range_end, Use::Read)?;
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|op| self.check_op(op))
    }

    fn check_op(&self, op: &RequestOp) -> Result<(), Refusal> {
        match &op.request {
            Some(Request::RequestRange(range)) => {
                self.auth_store.check_keys(self.who, &range.key, &range.range_end, Use::Read)
            }
            Some(Request::RequestPut(put)) => self.check_put(put),
            Some(Request::RequestDeleteRange(delete)) => self.check_delete(delete),
            Some(Request::RequestTxn(txn)) => self.check_txn(txn),
            None => Ok(()),
        }
    }

    /// Whether the user may renew a lease: the permissions are those for revoking it.
    pub(crate) fn check_lease_renewal(&self, lease: LeaseId) -> Result<(), Refusal> {
        self.check_lease(lease, Use::Write)
    }

    /// Whether the user may see a lease's keys.
    pub(crate) fn check_lease_keys(&self, lease: LeaseId) -> Result<(), Refusal> {
        self.check_lease(lease, Use::Read)
    }

    /// Whether the user may see these keys of a lease.
    pub(crate) fn check_shown_keys(&self, keys: &[Bytes]) -> Result<(), Refusal> {
        if self.auth_store.check_root(self.who).is_ok() {
            return Ok(());
        }
        keys.iter().try_for_each(|key| self.check_key(key, Use::Read))
    }

    /// Whether the user may read, or write, all keys of a lease. Root may, even with an old token.
    fn check_lease(&self, lease: LeaseId, way: Use) -> Result<(), Refusal> {
        if lease == LeaseId(0) || self.auth_store.check_root(self.who).is_ok() {
            return Ok(());
        }
        self.leases.check_each(lease, &mut |key| self.check_key(key, way))
    }

    fn check_key(&self, key: &Bytes, way: Use) -> Result<(), Refusal> {
        self.auth_store.check_keys(self.who, key, &Bytes::new(), way)
    }
}
