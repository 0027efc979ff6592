//! Applies an entry's request: checks alarms and permissions, then routes it to the keys, leases,
//! users, alarms or members.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{self as pb, AlarmType, InternalRaftRequest};
use quorate_proto::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use quorate_proto::mvccpb::event::EventType;

use super::{Outcome, ReplicatedState};
use crate::auth::permission_check::{LeaseKeys, PermissionCheck};
use crate::auth::{AuthInfo, AuthOutcome};
use crate::error::{Refusal, StorageFault};
use crate::history::{Changes, KeyRange, ReadError};
use crate::ids::{LeaseId, LogIndex, MemberId, Revision};
use crate::lease::{Lessor, Revocation};
use crate::member::{ApplyRules, Note};
use crate::membership::MinorVersion;
use crate::mvcc::Writer;
use crate::output::Response;
use crate::storage::Write;
use crate::time::Time;
use crate::txn::{self, AnswerReads, Leases};

impl Leases for Lessor {
    fn exists(&self, lease: LeaseId) -> bool {
        Self::exists(self, lease)
    }
}

impl LeaseKeys for Lessor {
    fn check_each(
        &self,
        lease: LeaseId,
        check: &mut dyn FnMut(&Bytes) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.keys_of(lease).try_for_each(check)
    }
}

/// The outcome of an entry about users and roles.
fn outcome_of(done: Result<AuthOutcome, Refusal>) -> Outcome {
    match done {
        Ok(AuthOutcome { writes, token }) => Outcome {
            result: Some(Ok(Response::Auth(pb::AuthenticateResponse { header: None, token }))),
            writes,
            has_new_facts: true,
            ..Outcome::default()
        },
        Err(refusal) => Outcome { result: Some(Err(refusal)), ..Outcome::default() },
    }
}

impl ReplicatedState {
    pub(super) fn dispatch(
        &mut self,
        now: Time,
        request: InternalRaftRequest,
        index: LogIndex,
        mut reads: AnswerReads,
    ) -> Result<Outcome, StorageFault> {
        // Alarms and permissions may have changed since the proposal. Only at its place in the log
        // do all members reach the same decision.
        let checked = self.refusal_by_alarm(&request).map_or(Ok(()), Err);
        if let Err(refusal) = checked.and_then(|()| self.check_permissions(&request)) {
            return Ok(Outcome { result: Some(Err(refusal)), ..Outcome::default() });
        }
        if let Some(done) = self.auth.apply(&request, index, self.rules, now) {
            return Ok(outcome_of(done));
        }
        let InternalRaftRequest {
            put,
            delete_range,
            txn,
            compaction,
            lease_grant,
            lease_revoke,
            lease_checkpoint,
            alarm,
            cluster_version_set,
            cluster_member_attr_set,
            downgrade_info_set,
            ..
        } = request;
        if let Some(put) = put {
            self.write(|writer, leases| {
                let answer = txn::apply_put(writer, &put, leases, &mut reads)?;
                Ok(reads.answer(Response::Put(answer)))
            })
        } else if let Some(delete) = delete_range {
            self.write(|writer, _| {
                let answer = txn::apply_delete_range(writer, &delete, &mut reads)?;
                Ok(reads.answer(Response::DeleteRange(answer)))
            })
        } else if let Some(txn) = txn {
            self.write(|writer, leases| {
                let answer = txn::apply_txn(writer, &txn, leases, &mut reads)?;
                Ok(reads.answer(Response::Txn(answer)))
            })
        } else if let Some(compaction) = compaction {
            Ok(self.compact(&compaction))
        } else if let Some(grant) = lease_grant {
            Ok(self.grant(now, &grant, index))
        } else if let Some(revoke) = lease_revoke {
            self.revoke(&revoke)
        } else if let Some(checkpoint) = lease_checkpoint {
            Ok(self.checkpoint(now, &checkpoint))
        } else if let Some(alarm) = alarm {
            Ok(self.alarm(&alarm))
        } else if let Some(set) = cluster_version_set {
            self.set_cluster_version(*set)
        } else if let Some(set) = downgrade_info_set {
            Ok(self.downgrade(&set))
        } else if let Some(set) = cluster_member_attr_set {
            let writes: Vec<_> = self.members.apply_attributes(&set).into_iter().collect();
            Ok(Outcome { has_new_facts: !writes.is_empty(), writes, ..Outcome::default() })
        } else {
            Ok(Outcome::default())
        }
    }

    /// Checks the current permissions of the user that the header names.
    fn check_permissions(&self, request: &InternalRaftRequest) -> Result<(), Refusal> {
        if !self.auth.auth_store.is_enabled() {
            return Ok(());
        }
        let header = request.header.as_ref();
        let who = header.map_or_else(AuthInfo::default, |header| AuthInfo {
            user: header.username.as_str().into(),
            revision: header.auth_revision,
        });
        PermissionCheck { auth_store: &self.auth.auth_store, who: &who, leases: &self.leases }
            .check(request)
    }

    /// Refuses what raised alarms forbid, on all members from the same entry on.
    fn refusal_by_alarm(&self, request: &InternalRaftRequest) -> Option<Refusal> {
        let changes_keys =
            request.put.is_some() || request.delete_range.is_some() || request.txn.is_some();
        let changes_data = changes_keys
            || request.compaction.is_some()
            || request.lease_grant.is_some()
            || request.lease_revoke.is_some();
        if changes_data && self.alarms.is_raised(AlarmType::Corrupt) {
            return Some(Refusal::Corrupt);
        }
        if !self.alarms.is_raised(AlarmType::Nospace) {
            return None;
        }
        let needs_space = request.put.is_some()
            || request.lease_grant.is_some()
            || request.txn.as_ref().is_some_and(|txn| crate::alarm::txn_cost(txn) > 0);
        needs_space.then_some(Refusal::NoSpace)
    }

    /// Runs `work` as one mutation of the key store and carries its effects to the leases.
    fn write(
        &mut self,
        work: impl FnOnce(&mut Writer<'_>, &Lessor) -> Result<Response, ReadError>,
    ) -> Result<Outcome, StorageFault> {
        let mut writer = self.kv.writer();
        let result = match work(&mut writer, &self.leases) {
            Ok(response) => Ok(response),
            // A refusal is the same on all members. A fault is of this member's disk, and as a
            // result it would make this state differ from the others.
            Err(ReadError::Refused(refusal)) => Err(refusal),
            Err(ReadError::Fault(fault)) => return Err(fault),
        };
        let done = writer.finish();
        if let Some(changes) = &done.changes {
            self.update_lease_attachments(changes);
        }
        Ok(Outcome {
            result: Some(result),
            key_changes: done.changes,
            writes: done.writes,
            ..Outcome::default()
        })
    }

    fn update_lease_attachments(&mut self, changes: &Changes) {
        for event in changes.events.iter() {
            let Some(kv) = &event.kv else { continue };
            if event.r#type() == EventType::Put && kv.lease != 0 {
                // This cannot fail: a put with an unknown lease was refused, and has no event.
                let _ = self.leases.attach(LeaseId(kv.lease), &kv.key);
            } else {
                self.leases.detach(&kv.key);
            }
        }
    }

    fn compact(&mut self, request: &pb::CompactionRequest) -> Outcome {
        let (result, writes) = match self.kv.compact(Revision(request.revision)) {
            Ok(writes) => (Ok(Response::Compact(pb::CompactionResponse::default())), writes),
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        Outcome { result: Some(result), writes, ..Outcome::default() }
    }

    fn grant(&mut self, now: Time, request: &pb::LeaseGrantRequest, index: LogIndex) -> Outcome {
        let index = if self.rules < ApplyRules::GrantIndexes { LogIndex(0) } else { index };
        let granted = self.leases.grant_at(index, LeaseId(request.id), request.ttl, now);
        let (result, writes) = match granted {
            Ok(grant) => {
                let id = grant.id.get();
                let ttl = grant.ttl;
                let response = pb::LeaseGrantResponse { id, ttl, ..Default::default() };
                (Ok(Response::LeaseGrant(response)), alloc::vec![grant.write])
            }
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        Outcome { result: Some(result), writes, ..Outcome::default() }
    }

    fn revoke(&mut self, request: &pb::LeaseRevokeRequest) -> Result<Outcome, StorageFault> {
        let Revocation { keys, write } = match self.leases.revoke(LeaseId(request.id)) {
            Ok(revocation) => revocation,
            Err(refusal) => {
                return Ok(Outcome { result: Some(Err(refusal)), ..Outcome::default() });
            }
        };
        if keys.len() > 1 {
            crate::probe!("lease with several keys ended");
        }
        // One revision for all keys, as in etcd: no reader may see only some of them deleted.
        let mut outcome = self.write(|writer, _| {
            for key in keys {
                writer.delete_range(&KeyRange::One(key));
            }
            Ok(Response::LeaseRevoke(pb::LeaseRevokeResponse::default()))
        })?;
        outcome.writes.push(write);
        Ok(outcome)
    }

    fn checkpoint(&mut self, now: Time, request: &pb::LeaseCheckpointRequest) -> Outcome {
        let mut writes: Vec<Write> = Vec::new();
        for point in &request.checkpoints {
            let lease = LeaseId(point.id);
            writes.extend(self.leases.apply_checkpoint(lease, point.remaining_ttl, now));
        }
        Outcome { writes, ..Outcome::default() }
    }

    fn set_cluster_version(
        &mut self,
        set: ClusterVersionSetRequest,
    ) -> Result<Outcome, StorageFault> {
        let before = self.members.version();
        let mut writes: Vec<_> = self.members.apply_version(&set.ver).into_iter().collect();
        writes.extend(self.apply_rules(set.apply_rules)?);
        let note = (self.members.version() != before).then(|| Note::ClusterVersion {
            before: before.map_or_else(String::new, MinorVersion::short),
            version: set.ver,
        });
        Ok(Outcome { writes, note, has_new_facts: true, ..Outcome::default() })
    }

    fn downgrade(&mut self, set: &DowngradeInfoSetRequest) -> Outcome {
        let writes = alloc::vec![self.members.apply_downgrade(set)];
        let result = Some(Ok(Response::Downgrade(self.members.tell_downgrade())));
        Outcome { result, writes, has_new_facts: true, ..Outcome::default() }
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> Outcome {
        let (alarms, writes) = self.alarms.apply(request);
        let note = (!writes.is_empty()).then(|| Note::Alarm {
            member: MemberId(request.member_id),
            kind: AlarmType::try_from(request.alarm).map_or("UNKNOWN", |k| k.as_str_name()),
            raised: request.action == pb::alarm_request::AlarmAction::Activate as i32,
        });
        let response = pb::AlarmResponse { header: None, alarms };
        Outcome {
            result: Some(Ok(Response::Alarm(response))),
            has_new_facts: !writes.is_empty(),
            writes,
            note,
            ..Outcome::default()
        }
    }
}
