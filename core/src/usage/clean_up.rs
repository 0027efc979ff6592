//! Lets Kubernetes delete objects under a prefix that has reached its limit of stored bytes.
//!
//! Kubernetes deletes a pod in steps. It rewrites the object with a time of deletion, perhaps again
//! for each finalizer, and only then deletes the key. So a few rewrites of each key may exceed the
//! bound: a key gets more of them if its value shows that the object is being deleted. An encrypted
//! value cannot show that, so every key gets some.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use xxhash_rust::xxh3::xxh3_64;

/// The rewrites that one key may have beyond the bound, and the bytes by which each may grow it.
struct Allowance {
    rewrites: u8,
    growth: u64,
}

const OF_ANY_KEY: Allowance = Allowance { rewrites: 2, growth: 256 };
const OF_DELETED_OBJECT: Allowance = Allowance { rewrites: 16, growth: 4 << 10 };
/// The most keys whose rewrites one limit counts.
const KEYS_MAX: usize = 16_384;

/// A transaction that only replaces a key, provided that nobody has changed it since it was read.
#[derive(Clone, Debug)]
pub(super) struct Rewrite {
    pub(super) key: Bytes,
    value: Bytes,
    /// The size of the present record, once it has been looked up.
    pub(super) bytes_before: Option<u64>,
}

impl Rewrite {
    pub(super) fn of(txn: &pb::TxnRequest) -> Option<Self> {
        let ([compare], [success]) = (&txn.compare[..], &txn.success[..]) else { return None };
        let Some(Operation::RequestPut(put)) = &success.request else { return None };
        let is_guarded = matches!(compare.target_union, Some(TargetUnion::ModRevision(1..)))
            && compare.result == CompareResult::Equal as i32
            && compare.key == put.key;
        let reads = |it: &pb::RequestOp| matches!(it.request, Some(Operation::RequestRange(_)));
        let rewrite =
            || Self { key: put.key.clone(), value: put.value.clone(), bytes_before: None };
        (is_guarded && txn.failure.iter().all(reads)).then(rewrite)
    }
}

/// The rewrites that one limit has admitted beyond its bound, by the hashes of their keys.
#[derive(Debug, Default)]
pub(super) struct CleanUp(BTreeMap<u64, u8>);

impl CleanUp {
    pub(super) fn allows(&self, rewrite: &Rewrite) -> bool {
        let Some(before) = rewrite.bytes_before else { return false };
        let rewrites_so_far = self.0.get(&xxh3_64(&rewrite.key)).copied();
        let allowance = if is_being_deleted(&rewrite.value) {
            OF_DELETED_OBJECT
        } else if rewrites_so_far.is_some() || self.0.len() < KEYS_MAX {
            OF_ANY_KEY
        } else {
            return false;
        };
        let bytes = (rewrite.key.len() + rewrite.value.len()) as u64;
        rewrites_so_far.unwrap_or(0) < allowance.rewrites && bytes <= before + allowance.growth
    }

    pub(super) fn count(&mut self, key: &[u8]) {
        let rewrites_so_far = self.0.entry(xxh3_64(key)).or_default();
        *rewrites_so_far = rewrites_so_far.saturating_add(1);
        if self.0.len() > KEYS_MAX {
            self.0.pop_first();
        }
    }

    /// Starts over, because the prefix has room again.
    pub(super) fn forget(&mut self) {
        self.0.clear();
    }
}

/// Whether a value is an object of Kubernetes that has a `deletionTimestamp`.
fn is_being_deleted(value: &[u8]) -> bool {
    const RAW_OBJECT: u32 = 2;
    const METADATA: u32 = 1;
    const DELETION_TIMESTAMP: u32 = 9;
    const IN_JSON: &[u8] = br#""deletionTimestamp":""#;
    match value.strip_prefix(b"k8s\0") {
        Some(envelope) => [RAW_OBJECT, METADATA, DELETION_TIMESTAMP]
            .into_iter()
            .try_fold(envelope, field)
            .is_some(),
        None => value.starts_with(b"{") && value.windows(IN_JSON.len()).any(|it| it == IN_JSON),
    }
}

/// Returns the content of the length-delimited field `number` of a protobuf message.
fn field(mut message: &[u8], number: u32) -> Option<&[u8]> {
    use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
    loop {
        let (found, wire_type) = decode_key(&mut message).ok()?;
        if (found, wire_type) == (number, WireType::LengthDelimited) {
            let length = decode_varint(&mut message).ok()?;
            return message.get(..usize::try_from(length).ok()?);
        }
        skip_field(wire_type, found, &mut message, DecodeContext::default()).ok()?;
    }
}
