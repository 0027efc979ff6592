//! Reference model of alarms. Requests raise and clear them, and while an alarm is raised, all
//! members refuse the requests that it forbids.
//!
//! Reference: etcd v3.7.1 `server/etcdserver/apply/` (applierV3Capped, applierV3Corrupt)

use std::collections::BTreeSet;

use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::storage::{Rows, Table};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{self as pb, AlarmType, InternalRaftRequest, request_op};

/// The raised alarms: type and member.
#[derive(Clone, Debug, Default)]
pub struct Alarms(BTreeSet<(i32, u64)>);

impl Alarms {
    /// Reads a member's store.
    pub(super) fn load(store: &Rows) -> Self {
        let rows = store.0.keys().filter(|(table, _)| *table == Table::Alarm);
        let raised = rows.filter_map(|(_, key)| pb::AlarmMember::decode(key.clone()).ok());
        Self(raised.map(|it| (it.alarm, it.member_id)).collect())
    }

    /// Whether any member has raised this alarm.
    pub fn is_raised(&self, kind: AlarmType) -> bool {
        self.0.iter().any(|(raised, _)| *raised == kind as i32)
    }

    /// The raised alarms, in the form in which responses list them.
    pub(crate) fn list(&self) -> Vec<pb::AlarmMember> {
        self.0.iter().map(|&(alarm, member_id)| pb::AlarmMember { member_id, alarm }).collect()
    }

    /// Returns the refusal that a raised alarm demands for a request.
    pub fn check(&self, request: &InternalRaftRequest) -> Result<(), Refusal> {
        let InternalRaftRequest { put, delete_range, txn, compaction, .. } = request;
        let grant = &request.lease_grant;
        let revoke = &request.lease_revoke;
        let is_change = put.is_some()
            || delete_range.is_some()
            || txn.is_some()
            || compaction.is_some()
            || grant.is_some()
            || revoke.is_some();
        if is_change && self.is_raised(AlarmType::Corrupt) {
            return Err(Refusal::Corrupt);
        }
        let grows = put.is_some() || grant.is_some() || txn.as_deref().is_some_and(may_put);
        if grows && self.is_raised(AlarmType::Nospace) {
            return Err(Refusal::NoSpace);
        }
        Ok(())
    }

    /// Applies a request, if it concerns alarms.
    pub fn apply(&mut self, request: &InternalRaftRequest) {
        let Some(alarm) = &request.alarm else { return };
        let place = (alarm.alarm, alarm.member_id);
        if alarm.action == AlarmAction::Activate as i32 && alarm.alarm != AlarmType::None as i32 {
            self.0.insert(place);
        } else if alarm.action == AlarmAction::Deactivate as i32 {
            self.0.remove(&place);
        }
    }
}

/// Whether any branch of the transaction has a put.
fn may_put(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(nested)) => may_put(nested),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarm(action: AlarmAction, kind: AlarmType) -> InternalRaftRequest {
        let alarm = pb::AlarmRequest { action: action.into(), member_id: 1, alarm: kind.into() };
        InternalRaftRequest { alarm: Some(alarm.into()), ..<_>::default() }
    }

    #[test]
    fn a_full_store_takes_no_puts_and_a_corrupt_one_no_changes() {
        let put = InternalRaftRequest { put: Some(<_>::default()), ..<_>::default() };
        let delete = InternalRaftRequest { delete_range: Some(<_>::default()), ..<_>::default() };
        let mut alarms = Alarms::default();
        let mut refusals_after = |action, kind| {
            alarms.apply(&alarm(action, kind));
            [&put, &delete].map(|request| alarms.check(request).err())
        };
        assert_eq!(
            refusals_after(AlarmAction::Activate, AlarmType::Nospace),
            [Some(Refusal::NoSpace), None]
        );
        let corrupt = [Some(Refusal::Corrupt); 2];
        assert_eq!(refusals_after(AlarmAction::Activate, AlarmType::Corrupt), corrupt);
        assert_eq!(refusals_after(AlarmAction::Deactivate, AlarmType::Nospace), corrupt);
        assert_eq!(refusals_after(AlarmAction::Deactivate, AlarmType::Corrupt), [None, None]);
    }
}
