//! Alarms: conditions of single members for which the whole cluster refuses requests.
//!
//! An alarm is a pair (member, kind). A `NOSPACE` alarm of any member refuses writes that need
//! space on all members; a `CORRUPT` alarm refuses every change. Alarms are raised and cleared
//! through the log, so that all members refuse from the same entry on.
//!
//! Invariants: the raised alarms equal their stored rows after every entry; they are ordered by
//! kind, then member.
//!
//! Deliberately absent: raising alarms. `requests/` does that for the quota.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3alarm/alarms.go`, `server/storage/quota.go`

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, RequestOp, TxnRequest, alarm_request::AlarmAction,
    request_op,
};

use crate::error::StorageFault;
use crate::ids::MemberId;
use crate::storage::{StateRead, Table, Write};

/// Bytes that etcd adds to the key and value of a put.
const PUT_COST: u64 = 256;
/// Bytes that etcd counts for a lease.
pub(crate) const LEASE_COST: u64 = 64;

/// The raised alarms.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// Pairs of an `AlarmType` and a member ID.
    raised: BTreeSet<(i32, u64)>,
}

impl Alarms {
    /// Reads the `alarm` table.
    pub(crate) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let mut alarms = Self::default();
        let mut decode_error = None;
        snapshot.scan(Table::Alarm, &[], &[], &mut |key, _| match AlarmMember::decode(key) {
            Ok(member) => {
                alarms.raised.insert((member.alarm, member.member_id));
                ControlFlow::Continue(())
            }
            Err(error) => {
                decode_error = Some(error);
                ControlFlow::Break(())
            }
        })?;
        match decode_error {
            Some(error) => Err(StorageFault::new(alloc::format!("unreadable alarm row: {error}"))),
            None => Ok(alarms),
        }
    }

    /// Whether any member has raised an alarm of this kind.
    pub(crate) fn is_raised(&self, kind: AlarmType) -> bool {
        self.raised.range((kind as i32, 0)..=(kind as i32, u64::MAX)).next().is_some()
    }

    /// Whether this member has raised an alarm of this kind.
    pub(crate) fn has(&self, member: MemberId, kind: AlarmType) -> bool {
        self.raised.contains(&(kind as i32, member.get()))
    }

    /// Returns all raised alarms.
    pub(crate) fn list(&self) -> Arc<[AlarmMember]> {
        self.raised.iter().map(|&(alarm, member_id)| AlarmMember { member_id, alarm }).collect()
    }

    /// Executes a request. Returns the alarms it concerned and the rows it changed.
    pub(crate) fn apply(&mut self, request: &AlarmRequest) -> (Vec<AlarmMember>, Vec<Write>) {
        let pair = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let set_key = (pair.alarm, pair.member_id);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                let wanted =
                    |alarm| request.alarm == AlarmType::None as i32 || alarm == request.alarm;
                (self.list().iter().filter(|m| wanted(m.alarm)).copied().collect(), Vec::new())
            }
            Ok(AlarmAction::Activate) if pair.alarm != AlarmType::None as i32 => {
                let is_new = self.raised.insert(set_key);
                (alloc::vec![pair], if is_new { row(pair, true) } else { Vec::new() })
            }
            Ok(AlarmAction::Deactivate) if self.raised.remove(&set_key) => {
                (alloc::vec![pair], row(pair, false))
            }
            _ => (Vec::new(), Vec::new()),
        }
    }
}

fn row(member: AlarmMember, is_raised: bool) -> Vec<Write> {
    let key = Bytes::from(member.encode_to_vec());
    alloc::vec![Write { table: Table::Alarm, key, value: is_raised.then(Bytes::new) }]
}

/// Returns the bytes a put needs, as etcd estimates them.
pub(crate) fn put_cost(key: &[u8], value: &[u8]) -> u64 {
    PUT_COST + key.len() as u64 + value.len() as u64
}

/// Returns the bytes a transaction needs at most: those of its larger branch.
pub(crate) fn txn_cost(txn: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| -> u64 {
        ops.iter()
            .map(|op| match &op.request {
                Some(request_op::Request::RequestPut(put)) => put_cost(&put.key, &put.value),
                Some(request_op::Request::RequestTxn(txn)) => txn_cost(txn),
                _ => 0,
            })
            .sum()
    };
    branch(&txn.success).max(branch(&txn.failure))
}
