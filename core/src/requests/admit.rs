//! Checks on a request before anything is proposed for it.

use alloc::string::String;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{self as pb, AlarmType, InternalRaftRequest};
use quorate_proto::mvccpb::KeyValue;

use crate::alarm::{Alarms, LEASE_COST, put_cost, txn_cost};
use crate::auth::AuthInfo;
use crate::error::Refusal;
use crate::ids::RequestId;
use crate::input::{Memory, Request};
use crate::limits::{ANSWER_KEYS_AT_ONCE_MAX, APPLY_GAP_MAX, NAME_BYTES_MAX, VALUE_BYTES_MAX};
use crate::member::Config;
use crate::txn;

/// The member's condition, which admission depends on.
pub(crate) struct Conditions {
    /// The store's quota in bytes; 0 for none.
    pub(crate) quota: u64,
    /// Committed entries not yet applied.
    pub(crate) apply_gap: u64,
    /// Bytes of the store that hold data. Unused space in its files is reclaimed automatically, so
    /// it does not count against the quota.
    pub(crate) db_size: u64,
    /// The memory that this member has left.
    pub(crate) memory: Memory,
    /// Whether a proposal of this member is under way.
    pub(crate) is_busy: bool,
}

/// Checks that the request is well-formed, which needs no state.
pub(crate) fn check_shape(request: &Request, config: &Config) -> Result<(), Refusal> {
    match request {
        Request::Put(put) => txn::check_put(put),
        Request::DeleteRange(delete) => txn::check_delete(delete),
        Request::Txn(request) => txn::check_txn(request, config.txn_ops_max),
        Request::Auth(request) => check_name(request),
        _ => Ok(()),
    }
}

/// Limits the length of a new user's or role's name, which becomes the key of a row in the store.
/// Other rows have short keys that no client chooses.
fn check_name(request: &InternalRaftRequest) -> Result<(), Refusal> {
    let user = request.auth_user_add.as_ref().map(|add| &add.name);
    let role = request.auth_role_add.as_ref().map(|add| &add.name);
    if user.or(role).is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        return Err(Refusal::RequestTooLarge);
    }
    Ok(())
}

/// Refuses requests while applying lags behind.
pub(crate) fn check_backlog(conditions: &Conditions) -> Result<(), Refusal> {
    if conditions.apply_gap > APPLY_GAP_MAX {
        return Err(Refusal::RequestTooManyRequests);
    }
    Ok(())
}

/// Applies back-pressure while memory is short: requests that add data are then admitted one at a
/// time, and deletions and queries always. No request is refused outright, because much memory is
/// freed only as further work is done.
pub(crate) fn check_memory(request: &Request, conditions: &Conditions) -> Result<(), Refusal> {
    if conditions.memory > Memory::Enough && conditions.is_busy && space_needed(request) > 0 {
        return Err(Refusal::RequestTooManyRequests);
    }
    Ok(())
}

/// Refuses a write that reads so many keys that its response, which is built after the write is
/// applied, would not fit in memory.
pub(crate) fn check_reads(keys: u64, config: &Config, memory: Memory) -> Result<(), Refusal> {
    if keys > (config.answer_bytes_max / size_of::<KeyValue>()) as u64 {
        return Err(Refusal::TooManyReads);
    }
    if keys > ANSWER_KEYS_AT_ONCE_MAX as u64 && memory == Memory::Out {
        return Err(Refusal::RequestTooManyRequests);
    }
    Ok(())
}

/// Refuses a request that adds data if the NOSPACE alarm is raised, or too few disks have space.
pub(crate) fn check_space(
    request: &Request,
    alarms: &Alarms,
    is_disk_short: bool,
) -> Result<(), Refusal> {
    if space_needed(request) > 0 && (is_disk_short || alarms.is_raised(AlarmType::Nospace)) {
        return Err(Refusal::NoSpace);
    }
    Ok(())
}

/// Whether the request would exceed the quota, so that the alarm must be raised.
pub(crate) fn exceeds_quota(request: &Request, conditions: &Conditions) -> bool {
    let cost = space_needed(request);
    let quota = conditions.quota;
    cost > 0 && quota > 0 && conditions.db_size + cost >= quota
}

/// Bytes the request will need, as etcd estimates them.
fn space_needed(request: &Request) -> u64 {
    match request {
        Request::Put(put) => put_cost(&put.key, &put.value),
        Request::Txn(request) => txn_cost(request),
        Request::LeaseGrant(_) => LEASE_COST,
        _ => 0,
    }
}

/// Encodes the log entry of a request, within the size limit.
pub(crate) fn encode(
    id: RequestId,
    who: &AuthInfo,
    request: InternalRaftRequest,
    config: &Config,
) -> Result<Bytes, Refusal> {
    let header = Some(pb::RequestHeader {
        id: id.get(),
        username: String::from(&*who.user),
        auth_revision: who.revision,
    });
    let data = InternalRaftRequest { header, ..request }.encode_to_vec();
    if data.len() as u64 > config.request_bytes_max || data.len() > VALUE_BYTES_MAX {
        return Err(Refusal::RequestTooLarge);
    }
    Ok(Bytes::from(data))
}

/// Wraps a request that goes through the log in etcd's `InternalRaftRequest`; `None` for others.
pub(crate) fn envelope(request: Request) -> Option<InternalRaftRequest> {
    let mut envelope = InternalRaftRequest::default();
    match request {
        Request::Put(put) => envelope.put = Some(put),
        Request::DeleteRange(delete) => envelope.delete_range = Some(delete.into()),
        Request::Txn(txn) => envelope.txn = Some(txn.into()),
        Request::Compact(compaction) => envelope.compaction = Some(compaction.into()),
        Request::LeaseGrant(grant) => envelope.lease_grant = Some(grant.into()),
        Request::LeaseRevoke(revoke) => envelope.lease_revoke = Some(revoke.into()),
        Request::Alarm(alarm) => envelope.alarm = Some(alarm.into()),
        Request::Auth(request) => envelope = *request,
        // Answered without an entry, or with one of another kind.
        _ => return None,
    }
    Some(envelope)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Conditions without any shortage.
    const IDLE: Conditions =
        Conditions { quota: 0, apply_gap: 0, db_size: 0, memory: Memory::Enough, is_busy: false };

    #[test]
    fn low_memory_admits_growing_writes_one_at_a_time() {
        let short = || Conditions { memory: Memory::Short, ..IDLE };
        let busy = Conditions { is_busy: true, ..short() };
        let out = Conditions { memory: Memory::Out, is_busy: true, ..short() };
        let put = Request::Put(pb::PutRequest::default());
        let delete = Request::DeleteRange(pb::DeleteRangeRequest::default());
        let renewal = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest::default());
        assert_eq!(check_memory(&put, &short()), Ok(()), "one after the other");
        for conditions in [busy, out] {
            assert_eq!(check_memory(&put, &conditions), Err(Refusal::RequestTooManyRequests));
            assert_eq!(
                [&delete, &renewal].map(|it| check_memory(it, &conditions)),
                [Ok(()), Ok(())]
            );
        }
    }

    #[test]
    fn full_store_or_full_disks_refuse_writes() {
        let put = Request::Put(pb::PutRequest { key: "k".into(), ..Default::default() });
        let free = Request::DeleteRange(pb::DeleteRangeRequest::default());
        let exceeds = |request: &Request, quota| {
            exceeds_quota(request, &Conditions { quota, db_size: 1_000, ..IDLE })
        };
        assert!(exceeds(&put, 1_000));
        assert!(!exceeds(&put, 0), "no quota");
        assert!(!exceeds(&put, 1 << 30));
        assert!(!exceeds(&free, 1_000), "what needs no room");
        let alarms = Alarms::default();
        assert_eq!(check_space(&put, &alarms, true), Err(Refusal::NoSpace));
        assert_eq!(check_space(&put, &alarms, false), Ok(()));
        assert_eq!(check_space(&free, &alarms, true), Ok(()));
    }

    #[test]
    fn entry_may_be_exactly_as_large_as_the_limit() {
        let size = |request_bytes_max| {
            let config = Config { request_bytes_max, ..Config::default() };
            let entry = encode(RequestId(1), &AuthInfo::default(), Default::default(), &config);
            entry.map(|data| data.len() as u64)
        };
        let bytes = size(u64::MAX).unwrap();
        assert_eq!((size(bytes), size(bytes - 1)), (Ok(bytes), Err(Refusal::RequestTooLarge)));
    }
}
