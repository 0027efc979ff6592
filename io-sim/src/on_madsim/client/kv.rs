//! Keys and transactions.

use quorate_core::Request;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::{request_op, response_op};

use super::macros::{answers, getters, options, spans};
use super::types::{KeyValue, Span, prefix_end};
use super::{Answer, Ask, CallId, Client, Operation, Outcome, Result, unexpected, unpack};

pub use pb::compare::CompareResult as CompareOp;
pub use pb::range_request::{SortOrder, SortTarget};

/// Options of a put.
#[derive(Clone, Debug, Default)]
pub struct PutOptions(pb::PutRequest);

options! {
    PutOptions.0 {
        /// Attaches the key to a lease.
        with_lease(lease: i64) sets lease = lease,
        /// Returns the previous value.
        with_prev_key() sets prev_kv = true,
        /// Keeps the key's current value.
        with_ignore_value() sets ignore_value = true,
        /// Keeps the key's current lease.
        with_ignore_lease() sets ignore_lease = true,
    }
}

/// Options of a read.
#[derive(Clone, Debug, Default)]
pub struct GetOptions {
    request: pb::RangeRequest,
    span: Span,
}
spans!(GetOptions);

options! {
    GetOptions.request {
        /// Maximum number of keys to return.
        with_limit(limit: i64) sets limit = limit,
        /// Reads the keys at a revision.
        with_revision(revision: i64) sets revision = revision,
        /// Reads from any member's state, which may be stale.
        with_serializable() sets serializable = true,
        /// Returns keys without values.
        with_keys_only() sets keys_only = true,
        /// Returns only the number of keys.
        with_count_only() sets count_only = true,
    }
}

impl GetOptions {
    /// Sort order.
    #[must_use]
    pub fn with_sort(mut self, target: SortTarget, order: SortOrder) -> Self {
        self.request.sort_target = target.into();
        self.request.sort_order = order.into();
        self
    }

    fn resolve(self, key: Vec<u8>) -> pb::RangeRequest {
        let (key, end) = self.span.resolve(key);
        pb::RangeRequest { key: key.into(), range_end: end.into(), ..self.request }
    }
}

/// Options of a deletion.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    request: pb::DeleteRangeRequest,
    span: Span,
}
spans!(DeleteOptions);

options! {
    DeleteOptions.request {
        /// Returns the deleted values.
        with_prev_key() sets prev_kv = true,
    }
}

impl DeleteOptions {
    fn resolve(self, key: Vec<u8>) -> pb::DeleteRangeRequest {
        let (key, end) = self.span.resolve(key);
        pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), ..self.request }
    }
}

/// Options of a compaction.
#[derive(Clone, Debug, Default)]
pub struct CompactionOptions(pb::CompactionRequest);

options! {
    CompactionOptions.0 {
        /// Waits for the physical compaction.
        with_physical() sets physical = true,
    }
}

answers! {
    /// Answer to a put.
    PutResponse, PutResponse;
    /// Answer to a read.
    GetResponse, RangeResponse;
    /// Answer to a deletion.
    DeleteResponse, DeleteRangeResponse;
    /// Answer to a compaction.
    CompactionResponse, CompactionResponse;
    /// Answer to a transaction.
    TxnResponse, TxnResponse;
}

impl PutResponse {
    /// The previous value, if it was requested.
    #[must_use]
    pub fn prev_key(&self) -> Option<KeyValue> {
        self.0.prev_kv.clone().map(KeyValue)
    }
}

getters! {
    GetResponse {
        /// Whether more keys exist than the limit.
        more: bool,
        /// Number of keys in the range.
        count: i64,
    }
}

impl GetResponse {
    /// The keys.
    #[must_use]
    pub fn kvs(&self) -> Vec<KeyValue> {
        self.0.kvs.iter().cloned().map(KeyValue).collect()
    }
}

impl DeleteResponse {
    /// Number of deleted keys.
    #[must_use]
    pub const fn deleted(&self) -> i64 {
        self.0.deleted
    }

    /// The deleted values, if they were requested.
    #[must_use]
    pub fn prev_kvs(&self) -> Vec<KeyValue> {
        self.0.prev_kvs.iter().cloned().map(KeyValue).collect()
    }
}

impl TxnResponse {
    /// Whether the conditions held.
    #[must_use]
    pub const fn succeeded(&self) -> bool {
        self.0.succeeded
    }

    /// The answers to the operations of the executed branch.
    #[must_use]
    pub fn op_responses(&self) -> Vec<TxnOpResponse> {
        let all = self.0.responses.iter().filter_map(|it| it.response.clone());
        let wrapped = all.map(|response| match response {
            response_op::Response::ResponsePut(it) => TxnOpResponse::Put(PutResponse(it)),
            response_op::Response::ResponseRange(it) => TxnOpResponse::Get(GetResponse(it)),
            response_op::Response::ResponseDeleteRange(it) => {
                TxnOpResponse::Delete(DeleteResponse(it))
            }
            response_op::Response::ResponseTxn(it) => TxnOpResponse::Txn(TxnResponse(it)),
        });
        wrapped.collect()
    }
}

/// Answer to an operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnOpResponse {
    /// A put.
    Put(PutResponse),
    /// A read.
    Get(GetResponse),
    /// A deletion.
    Delete(DeleteResponse),
    /// A nested transaction.
    Txn(TxnResponse),
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare(pb::Compare);

impl Compare {
    fn new(key: Vec<u8>, cmp: CompareOp, target: CompareTarget, union: TargetUnion) -> Self {
        Self(pb::Compare {
            key: key.into(),
            result: cmp.into(),
            target: target.into(),
            target_union: Some(union),
            ..pb::Compare::default()
        })
    }

    /// Compares the key's version; 0 if it does not exist.
    pub fn version(key: impl Into<Vec<u8>>, cmp: CompareOp, version: i64) -> Self {
        Self::new(key.into(), cmp, CompareTarget::Version, TargetUnion::Version(version))
    }

    /// Compares the key's create revision; 0 if it does not exist.
    pub fn create_revision(key: impl Into<Vec<u8>>, cmp: CompareOp, revision: i64) -> Self {
        Self::new(key.into(), cmp, CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    /// Compares the key's mod revision; 0 if it does not exist.
    pub fn mod_revision(key: impl Into<Vec<u8>>, cmp: CompareOp, revision: i64) -> Self {
        Self::new(key.into(), cmp, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    /// Compares the key's value.
    pub fn value(key: impl Into<Vec<u8>>, cmp: CompareOp, value: impl Into<Vec<u8>>) -> Self {
        let union = TargetUnion::Value(value.into().into());
        Self::new(key.into(), cmp, CompareTarget::Value, union)
    }

    /// Compares the key's lease.
    pub fn lease(key: impl Into<Vec<u8>>, cmp: CompareOp, lease: i64) -> Self {
        Self::new(key.into(), cmp, CompareTarget::Lease, TargetUnion::Lease(lease))
    }

    /// Applies the condition to all keys up to `end`, which is excluded.
    #[must_use]
    pub fn with_range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.0.range_end = end.into().into();
        self
    }

    /// Applies the condition to all keys with this prefix.
    #[must_use]
    pub fn with_prefix(mut self) -> Self {
        self.0.range_end = prefix_end(&self.0.key).into();
        self
    }
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnOp(pb::RequestOp);

impl TxnOp {
    fn new(request: request_op::Request) -> Self {
        Self(pb::RequestOp { request: Some(request) })
    }

    /// A put.
    pub fn put(
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        options: Option<PutOptions>,
    ) -> Self {
        let put = put(key.into(), value.into(), options);
        Self::new(request_op::Request::RequestPut(put))
    }

    /// A read.
    pub fn get(key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> Self {
        let range = options.unwrap_or_default().resolve(key.into());
        Self::new(request_op::Request::RequestRange(range))
    }

    /// A deletion.
    pub fn delete(key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> Self {
        let delete = options.unwrap_or_default().resolve(key.into());
        Self::new(request_op::Request::RequestDeleteRange(delete))
    }

    /// A nested transaction.
    #[must_use]
    pub fn txn(txn: Txn) -> Self {
        Self::new(request_op::Request::RequestTxn(txn.0))
    }
}

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Txn(pb::TxnRequest);

impl Txn {
    /// An empty transaction.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the conditions.
    #[must_use]
    pub fn when(mut self, compares: impl Into<Vec<Compare>>) -> Self {
        self.0.compare = compares.into().into_iter().map(|compare| compare.0).collect();
        self
    }

    /// Sets the operations to execute if all conditions hold.
    #[must_use]
    pub fn and_then(mut self, operations: impl Into<Vec<TxnOp>>) -> Self {
        self.0.success = operations.into().into_iter().map(|op| op.0).collect();
        self
    }

    /// Sets the operations to execute otherwise.
    #[must_use]
    pub fn or_else(mut self, operations: impl Into<Vec<TxnOp>>) -> Self {
        self.0.failure = operations.into().into_iter().map(|op| op.0).collect();
        self
    }
}

fn put(key: Vec<u8>, value: Vec<u8>, options: Option<PutOptions>) -> pb::PutRequest {
    let options = options.unwrap_or_default().0;
    pb::PutRequest { key: key.into(), value: value.into(), ..options }
}

impl Client {
    /// Puts a value.
    ///
    /// # Errors
    /// If a member refuses it, or none answers; see the module. This applies to all methods below.
    pub async fn put(
        &mut self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        options: Option<PutOptions>,
    ) -> Result<PutResponse> {
        let request = Request::Put(put(key.into(), value.into(), options));
        unpack!(self.request(request).await?, Put).map(PutResponse)
    }

    /// Reads keys.
    ///
    /// # Errors
    /// As `put`.
    pub async fn get(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> Result<GetResponse> {
        let request = options.unwrap_or_default().resolve(key.into());
        let ask = || Ask::Call(CallId(0), Operation::Range(request.clone()));
        match self.ask(ask, true).await? {
            Answer::Outcome(Outcome::Range(response)) => Ok(GetResponse(response)),
            other => Err(unexpected(&other)),
        }
    }

    /// Deletes keys.
    ///
    /// # Errors
    /// As `put`.
    pub async fn delete(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<DeleteOptions>,
    ) -> Result<DeleteResponse> {
        let request = Request::DeleteRange(options.unwrap_or_default().resolve(key.into()));
        unpack!(self.request(request).await?, DeleteRange).map(DeleteResponse)
    }

    /// Executes a transaction.
    ///
    /// # Errors
    /// As `put`.
    pub async fn txn(&mut self, txn: Txn) -> Result<TxnResponse> {
        unpack!(self.request(Request::Txn(txn.0)).await?, Txn).map(TxnResponse)
    }

    /// Compacts the history before a revision.
    ///
    /// # Errors
    /// As `put`.
    pub async fn compact(
        &mut self,
        revision: i64,
        options: Option<CompactionOptions>,
    ) -> Result<CompactionResponse> {
        let request = pb::CompactionRequest { revision, ..options.unwrap_or_default().0 };
        unpack!(self.request(Request::Compact(request)).await?, Compact).map(CompactionResponse)
    }
}
