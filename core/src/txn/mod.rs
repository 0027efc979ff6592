//! Requests on keys: checked before they are proposed, executed when they are applied.
//!
//! [`check_txn`] and the other `check_` functions check a request by itself, without looking at the
//! store: what they refuse is never proposed. [`apply_put`], [`apply_delete_range`] and
//! [`apply_txn`] execute a request on one mutation of the store; [`read_range`] and [`read_txn`]
//! answer from a *view*, an immutable snapshot of the store.
//!
//! A transaction, worked through on a store at revision 7 where `a` was last changed at 5:
//!
//! ```text
//! if   mod(a) = 5          all comparisons, nested ones on the way too, look at revision 7
//! then put b=1             checked before anything is written: lease, ignore_value, revisions
//!      get b               sees the put: b=1, header revision 8
//!      txn if mod(b) = 0   true: b did not exist at 7
//!          then put c=1    (8, 1)
//! else get a
//! ```
//!
//! Reads that only serve the answer are made only on the member whose client waits, and large ones
//! after the entry was applied: [`AnswerReads`], [`DeferredAnswer`].
//!
//! Invariants
//! - All or nothing: a refused transaction leaves no trace.
//! - The result depends on the store and the request alone, never on time, member or chance.
//! - Answers carry only the revision in their header; `state/response_header.rs` adds the rest.
//!
//! Deliberately absent: permissions and quotas, which are checked before, and leases, beyond the
//! question whether one exists.
//!
//! See etcd v3.7.1 server/etcdserver/txn/, server/etcdserver/api/v3rpc/key.go

mod answer_reads;
mod check;
mod check_encoded;
mod compare;
mod execute;
mod keys_read;
mod overlap;
mod read;

pub use answer_reads::{AnswerReads, DeferredAnswer};
pub use check::{
    check_delete, check_put, check_range, check_range_stream, check_txn, is_read_only,
    is_serializable,
};
pub use check_encoded::check_encoded_txn;
pub(crate) use compare::holds;
pub use execute::{
    Leases, apply_delete_range, apply_put, apply_txn, read_range, read_range_holding,
};
pub(crate) use keys_read::{keys_read_by_deletion, keys_read_by_txn};
pub(crate) use overlap::check_open_deletes;
pub use read::{ReadStep, ReadTxn, read_txn};
