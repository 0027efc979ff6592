//! Converts a planned call to a request with actual keys, values and revisions.

use bytes::Bytes;
use quorate_core::Request;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op;

use crate::world::observe::Operation;
use crate::world::plan::ClientCall;
use crate::world::plan::numbers::*;

/// The IDs that workers give to new leases count from here.
const FIRST_LEASE: i64 = 1_000_000;
/// Minimum distance to a future revision: no run creates so many revisions unseen by a client.
const AHEAD_MIN: i64 = 1_000_000;
/// The ID of a lease that is never granted.
const NO_SUCH_LEASE: i64 = 999_999;

/// The key with this number; ten keys share a prefix.
pub(crate) fn key(number: u64) -> Bytes {
    Bytes::from(format!("k{:03}/{}", number / 10, number % 10))
}

/// The number of a key created by [`key`].
pub(super) fn number_of(key: &[u8]) -> Option<usize> {
    let text = std::str::from_utf8(key).ok()?.strip_prefix('k')?;
    let (tens, ones) = text.split_once('/')?;
    Some(10 * tens.parse::<usize>().ok()? + ones.parse::<usize>().ok()?)
}

/// The worker's knowledge from which a request is created.
pub(super) struct RequestContext<'a> {
    /// Number of the call.
    pub(super) call: u64,
    /// The newest revision seen.
    pub(super) revision: i64,
    /// Lease and mod revision of each key, as last seen.
    pub(super) keys: &'a [(i64, i64)],
    /// IDs of the lease clients' leases; 0 for none.
    pub(super) leases: &'a [i64],
    /// ID of its own lease; 0 for none.
    pub(super) lease: i64,
    /// Longest TTL of a lease that ends by itself during the run.
    pub(super) ttl_max: i64,
    /// Whether a member may run etcd, which some deletions of ranges without an end would harm.
    pub(super) is_beside_etcd: bool,
}

impl RequestContext<'_> {
    /// Creates the request, if it is possible.
    pub(super) fn resolve(&self, client_call: ClientCall) -> Option<Operation> {
        let request = match client_call {
            ClientCall::Put { key, lease, flags } => Request::Put(self.put(key, lease, flags)),
            ClientCall::Delete { key, span, prev } => {
                Request::DeleteRange(delete(key, span, prev == 1))
            }
            ClientCall::Range { .. } => return Some(Operation::Range(self.range(client_call)?)),
            ClientCall::Txn { key, guard, flags, .. } if flags & UPDATE_OBJECT > 0 => {
                Request::Txn(self.update_object(key, Guard::of(guard), flags & BEING_DELETED > 0))
            }
            ClientCall::Txn { .. } => Request::Txn(self.txn(client_call)?),
            ClientCall::Read { key, guard, other, back, flags } => {
                let mut reads = [self.read(key, 3), self.read(other, 1)];
                reads[1].revision = self.back(back);
                reads.iter_mut().for_each(|read| read.serializable = flags & SERIALIZABLE > 0);
                let [first, second] = reads.map(request_op::Request::RequestRange).map(op);
                Request::Txn(pb::TxnRequest {
                    compare: vec![self.guard(Guard::of(guard), key)],
                    success: vec![first.clone(), second.clone()],
                    failure: vec![second, first],
                })
            }
            ClientCall::Compact { back, physical } => {
                let revision = if back == NEWEST { self.revision } else { self.back(back) };
                if revision <= 0 {
                    return None;
                }
                Request::Compact(pb::CompactionRequest { revision, physical: physical == 1 })
            }
            ClientCall::Grant { ttl, id } => Request::LeaseGrant(pb::LeaseGrantRequest {
                ttl: ttl as i64,
                id: match id {
                    NEW_ID => FIRST_LEASE + self.call as i64,
                    CHOSEN_ID => 0,
                    id => self.lease_of(id - CHOSEN_ID)?,
                },
            }),
            ClientCall::Revoke { lease } => {
                Request::LeaseRevoke(pb::LeaseRevokeRequest { id: self.lease_of(lease)? })
            }
            ClientCall::TimeToLive { lease, keys } => {
                let id = self.lease_of(lease)?;
                let keys = keys == 1;
                Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys })
            }
            ClientCall::Leases {} => Request::LeaseLeases(pb::LeaseLeasesRequest {}),
            ClientCall::Fill { key, count, bytes } => {
                let put = |key| op(request_op::Request::RequestPut(self.large(key, bytes)));
                let success = (key..key + count).map(put).collect();
                Request::Txn(pb::TxnRequest { success, ..pb::TxnRequest::default() })
            }
            ClientCall::Large { key, bytes } => Request::Put(self.large(key, bytes)),
            ClientCall::Compose { dice, width, depth } => {
                Request::Txn(self.compose(dice, width, depth))
            }
            ClientCall::Extreme { dice } => return Some(self.extreme(dice)),
            ClientCall::Alarm { action, member: member_id, kind } => {
                let action = action as i32;
                let alarm = kind as i32;
                Request::Alarm(pb::AlarmRequest { action, member_id, alarm })
            }
            ClientCall::Downgrade { action, minor } => {
                let action = action as i32;
                let version = format!("3.{minor}");
                Request::Downgrade(pb::DowngradeRequest { action, version })
            }
        };
        Some(Operation::Request(request))
    }

    /// The ID of the lease with this number, if the client knows it.
    fn lease_of(&self, number: u64) -> Option<i64> {
        let id = match Lease::of(number, self.leases.len() as u64) {
            Lease::None => return None,
            Lease::Renewed(client) => self.leases[client as usize],
            Lease::Own => self.lease,
            Lease::Missing => NO_SUCH_LEASE,
        };
        (id != 0).then_some(id)
    }

    /// The revision at this offset; 0 for the newest one, and for any before the first.
    fn back(&self, back: u64) -> i64 {
        match back {
            NEWEST => 0,
            FUTURE.. => self.revision + AHEAD_MIN,
            back => (self.revision - back as i64).max(0),
        }
    }

    pub(super) fn put(&self, number: u64, lease: u64, flags: u64) -> pb::PutRequest {
        let [ignore_value, ignore_lease, careless] =
            [KEEP_VALUE, KEEP_LEASE, SEND_IGNORED].map(|bit| flags & bit > 0);
        let mut value = format!("v{}", self.call);
        let mut lease = self.lease_of(lease).unwrap_or(0);
        if ignore_value && !careless {
            value.clear();
        }
        if ignore_lease && !careless {
            lease = 0;
        }
        pb::PutRequest {
            key: key(number),
            value: value.into(),
            lease,
            prev_kv: flags & PREV_KV > 0,
            ignore_value,
            ignore_lease,
        }
    }

    /// A put whose value has this size, or a little more.
    fn large(&self, number: u64, bytes: u64) -> pb::PutRequest {
        let mut value = format!("v{}", self.call).into_bytes();
        value.resize(value.len().max(bytes as usize), b'.');
        pb::PutRequest { key: key(number), value: value.into(), ..pb::PutRequest::default() }
    }

    pub(super) fn read(&self, number: u64, span: u64) -> pb::RangeRequest {
        let key = key(number);
        let range_end = end(number, span);
        pb::RangeRequest { key, range_end, ..pb::RangeRequest::default() }
    }

    fn range(&self, client_call: ClientCall) -> Option<pb::RangeRequest> {
        let ClientCall::Range { key, span, limit, back, flags, sort, bounds } = client_call else {
            return None;
        };
        let bound = |bit: u64, back: i64| {
            if bounds & bit > 0 { (self.revision - back).max(1) } else { 0 }
        };
        Some(pb::RangeRequest {
            limit: limit as i64,
            revision: self.back(back),
            serializable: flags & SERIALIZABLE > 0,
            count_only: flags & COUNT_ONLY > 0,
            keys_only: flags & KEYS_ONLY > 0,
            sort_order: (sort / SORT_TARGETS) as i32,
            sort_target: (sort % SORT_TARGETS) as i32,
            min_mod_revision: bound(MIN_MOD, 60),
            max_mod_revision: bound(MAX_MOD, 10),
            min_create_revision: bound(MIN_CREATE, 100),
            max_create_revision: bound(MAX_CREATE, 20),
            ..self.read(key, span)
        })
    }

    fn txn(&self, client_call: ClientCall) -> Option<pb::TxnRequest> {
        let ClientCall::Txn { key, guard, other, flags, lease, put_flags } = client_call else {
            return None;
        };
        let has = |bit: u64| flags & bit > 0;
        let put = |number| {
            op(request_op::Request::RequestPut(self.put(number, lease, put_flags ^ PREV_KV)))
        };
        let mut read = self.read(key, 3);
        if has(OLD_READ) {
            read.revision = self.back(30);
        }
        let read = op(request_op::Request::RequestRange(read));
        let mut success = vec![put(key), read.clone()];
        if has(PUT_OTHER) && other != key {
            success.push(put(other));
        }
        if has(NESTED) {
            success.push(op(request_op::Request::RequestTxn(self.nested(
                other,
                key,
                has(NESTED_TWICE),
            ))));
        }
        if has(KEY_TWICE) {
            success.push(put(key));
        }
        let delete = || op(request_op::Request::RequestDeleteRange(delete(other, 3, true)));
        let failure = if has(ELSE_DELETE) { delete() } else { read };
        Some(pb::TxnRequest {
            compare: vec![self.guard(Guard::of(guard), key)],
            success,
            failure: vec![failure],
        })
    }

    /// Kubernetes puts an object if the guard holds, and otherwise reads it.
    fn update_object(&self, number: u64, guard: Guard, is_being_deleted: bool) -> pb::TxnRequest {
        let value = kubernetes_object(self.call, is_being_deleted).into();
        let put = pb::PutRequest { key: key(number), value, ..pb::PutRequest::default() };
        pb::TxnRequest {
            compare: vec![self.guard(guard, number)],
            success: vec![op(request_op::Request::RequestPut(put))],
            failure: vec![op(request_op::Request::RequestRange(self.read(number, 1)))],
        }
    }

    /// A nested transaction. Its condition concerns a key that the outer transaction has just put,
    /// but must see the previous value.
    fn nested(&self, number: u64, seen: u64, is_deep: bool) -> pb::TxnRequest {
        let read = op(request_op::Request::RequestRange(self.read(number, 3)));
        let inner = is_deep.then(|| {
            let success = vec![read.clone()];
            let failure = vec![read.clone(), read.clone()];
            let txn =
                pb::TxnRequest { compare: vec![self.guard(Guard::Exists, seen)], success, failure };
            op(request_op::Request::RequestTxn(txn))
        });
        pb::TxnRequest {
            compare: vec![self.guard(Guard::Missing, seen)],
            success: std::iter::once(read.clone()).chain(inner).collect(),
            failure: vec![read],
        }
    }

    /// A condition on the key with this number.
    pub(super) fn guard(&self, guard: Guard, number: u64) -> pb::Compare {
        use {CompareResult as R, CompareTarget as T, TargetUnion as U};
        let (lease, seen) = self.keys.get(number as usize).copied().unwrap_or_default();
        let (result, target, union) = match guard {
            Guard::Missing => (R::Equal, T::Create, U::CreateRevision(0)),
            Guard::Exists => (R::Greater, T::Version, U::Version(0)),
            Guard::Unchanged => (R::Equal, T::Mod, U::ModRevision(seen)),
            Guard::NotFirstVersion => (R::NotEqual, T::Version, U::Version(1)),
            Guard::RangeOlder => (R::Less, T::Mod, U::ModRevision(self.revision)),
            Guard::ValueGreater => {
                (R::Greater, T::Value, U::Value(format!("v{}", self.call / 2).into()))
            }
            Guard::SameLease => (R::Equal, T::Lease, U::Lease(lease)),
            Guard::HasLease => (R::NotEqual, T::Lease, U::Lease(0)),
            Guard::RangeValuesLess => (R::Less, T::Value, U::Value("w".into())),
            Guard::RangeRecent => (R::Greater, T::Create, U::CreateRevision(self.revision - 100)),
        };
        let is_range =
            matches!(guard, Guard::RangeOlder | Guard::RangeValuesLess | Guard::RangeRecent);
        pb::Compare {
            key: key(number),
            range_end: if is_range { end(number, 3) } else { Bytes::new() },
            target_union: Some(union),
            result: result.into(),
            target: target.into(),
        }
    }
}

/// An object that is named after its call. Kubernetes stores its own kinds as protobuf, and custom
/// resources as JSON.
fn kubernetes_object(call: u64, is_being_deleted: bool) -> Vec<u8> {
    const NAME: u32 = 1;
    const DELETION_TIMESTAMP: u32 = 9;
    const METADATA: u32 = 1;
    const RAW_OBJECT: u32 = 2;
    if call.is_multiple_of(2) {
        let deletion = if is_being_deleted { r#","deletionTimestamp":"2027""# } else { "" };
        return format!(r#"{{"metadata":{{"name":"v{call}"{deletion}}}}}"#).into();
    }
    let field = |number, content: Vec<u8>| {
        let mut encoded = Vec::new();
        prost::encoding::bytes::encode(number, &content, &mut encoded);
        encoded
    };
    let mut metadata = field(NAME, format!("v{call}").into());
    if is_being_deleted {
        metadata.extend(field(DELETION_TIMESTAMP, Vec::new()));
    }
    [b"k8s\0".to_vec(), field(RAW_OBJECT, field(METADATA, metadata))].concat()
}

pub(super) fn op(request: request_op::Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// The end of a range with this number of keys.
pub(crate) fn end(first: u64, span: u64) -> Bytes {
    match span {
        0 | 1 => Bytes::new(),
        SPAN_NONE => key(0),
        SPAN_ALL => Bytes::from_static(&[0]),
        span => key(first + span),
    }
}

pub(super) fn delete(first: u64, span: u64, prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key(first), range_end: end(first, span), prev_kv }
}

/// The last put of a key, which tells its watchers that the run is about to end.
pub(crate) fn final_write(number: u64, call: u64) -> Operation {
    let value = Bytes::from(format!("v{call}"));
    let put = pb::PutRequest { key: key(number), value, ..pb::PutRequest::default() };
    Operation::Request(Request::Put(put))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_numbers_round_trip() {
        for number in [0, 7, 10, 39, 1_234, 12_345] {
            assert_eq!(number_of(&key(number)), Some(number as usize));
        }
        assert_eq!(number_of(b"k000"), None);
    }
}
