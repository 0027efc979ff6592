//! `etcdserverpb.Maintenance`.
//!
//! Most answers come from a *view*, an immutable snapshot of the applied state. Its *facts* are all
//! of it but the keys: leader, members, sizes and alarms.

use std::time::Duration;

use futures_util::StreamExt as _;
use quorate_core::View;
use quorate_core::auth::AuthStore;
use quorate_core::error::Refusal;
use quorate_core::ids::{MemberId, Revision};
use quorate_core::member::MemberKind;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::maintenance_server::Maintenance;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::audit::record;
use super::{Answer, Answers, Credentials, ServiceContext, ask, reads, snapshot};
use crate::status::{self, code_and_text};
use crate::version;

/// How long to wait for a defragmentation: `etcdctl` gives up after five seconds.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(4);

#[tonic::async_trait]
impl Maintenance for ServiceContext {
    type SnapshotStream = Answers<pb::SnapshotResponse>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Answer<pb::AlarmResponse> {
        let action = match AlarmAction::try_from(request.get_ref().action) {
            Ok(AlarmAction::Activate) => "activate",
            Ok(AlarmAction::Deactivate) => "deactivate",
            Ok(AlarmAction::Get) | Err(_) => return ask!(self, Alarm, request),
        };
        let describe = |it: &pb::AlarmRequest| {
            format!("{action} {}, member {}", it.alarm().as_str_name(), MemberId(it.member_id))
        };
        let audited = self.audit_request("Alarm", &request, describe).await;
        record(audited, async { ask!(self, Alarm, request) }).await
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Answer<pb::StatusResponse> {
        let view = self.check_call(&request, AuthStore::check_somebody).await?;
        let quota = view.facts().limits().quota_bytes().unwrap_or(self.limits.quota_backend_bytes);
        Ok(Response::new(status_response(&view, quota)))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Answer<pb::HashKvResponse> {
        self.check_call(&request, AuthStore::check_root).await?;
        let revision = Revision(request.into_inner().revision);
        let (answer, since) = self.hash(move |view| reads::hash_kv(view, revision)).await?;
        self.metrics.disk.hash_kv.observe(since.elapsed());
        Ok(Response::new(answer))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Answer<pb::MoveLeaderResponse> {
        let describe = |it: &pb::MoveLeaderRequest| format!("member {}", MemberId(it.target_id));
        let audited = self.audit_request("MoveLeader", &request, describe).await;
        record(audited, async { ask!(self, MoveLeader, request) }).await
    }

    /// Responds when the defragmentation is done, so that the client can write again; after the
    /// timeout it continues in the background.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Answer<pb::DefragmentResponse> {
        let audited = self.audit_request("Defragment", &request, |_| String::new()).await;
        let defragmenting = async {
            self.check_call(&request, AuthStore::check_root).await?;
            let ended = self.core.defragment().map_err(status::status)?;
            match timeout(DEFRAGMENT_TIMEOUT, ended).await {
                Ok(Ok(Err(fault))) => Err(Status::unknown(fault.what)),
                Ok(Err(_)) => Err(status::status(Refusal::Stopped)),
                Ok(Ok(Ok(()))) | Err(_) => Ok(Response::new(pb::DefragmentResponse::default())),
            }
        };
        record(audited, defragmenting).await
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Answer<pb::DowngradeResponse> {
        let detail = match DowngradeAction::try_from(request.get_ref().action) {
            Ok(DowngradeAction::Validate) => return ask!(self, Downgrade, request),
            Ok(DowngradeAction::Enable) => format!("enable {}", request.get_ref().version),
            Ok(DowngradeAction::Cancel) => "cancel".to_owned(),
            Err(_) => {
                self.check_call(&request, AuthStore::check_root).await?;
                return Err(Status::unknown("etcdserver: unknown method"));
            }
        };
        let audited = self.audit_request("Downgrade", &request, |_| detail).await;
        record(audited, async { ask!(self, Downgrade, request) }).await
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Answer<pb::HashResponse> {
        self.check_call(&request, AuthStore::check_root).await?;
        let (answer, since) = self.hash(reads::hash).await?;
        self.metrics.disk.hash.observe(since.elapsed());
        Ok(Response::new(answer))
    }

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Answer<Self::SnapshotStream> {
        let audited = self.audit_request("Snapshot", &request, |_| String::new()).await;
        let checked = self.check_call(&request, AuthStore::check_root).await;
        record(audited, async { checked.map(Response::new) }).await?;
        let snapshot = snapshot::pin(&self.core).await?;
        let who = self.reader(&Credentials::of(&request)).await?;
        let messages = snapshot::stream(self.clone(), snapshot)?;
        let context = self.clone();
        Ok(Response::new(Box::pin(messages.map(move |message| {
            context.check_still(&who, AuthStore::check_root)?;
            message
        }))))
    }
}

/// Builds the response to `Status`.
fn status_response(view: &View, quota_backend_bytes: u64) -> pb::StatusResponse {
    let facts = view.facts();
    pb::StatusResponse {
        header: Some(view.header(reads::revision(view))),
        version: version::ETCD.to_owned(),
        db_size: signed(facts.db_size),
        leader: facts.role.leader.map_or(0, |leader| leader.get()),
        raft_index: facts.committed.get(),
        raft_term: facts.role.term.get(),
        raft_applied_index: facts.applied.get(),
        errors: status_errors(view),
        db_size_in_use: signed(facts.db_size_in_use),
        is_learner: facts.kind() == MemberKind::Learner,
        storage_version: version::of_storage(facts).to_owned(),
        // As in etcd, a negative number means no quota.
        db_size_quota: if quota_backend_bytes == 0 { -1 } else { signed(quota_backend_bytes) },
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: facts.downgrade.is_some(),
            target_version: facts.downgrade.as_deref().unwrap_or_default().to_owned(),
        }),
    }
}

/// The error in `Status` when the disk is nearly full.
const DISK_LOW: &str = "this member's disk is nearly full";

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Lists errors: a missing leader, a full disk, and each alarm.
fn status_errors(view: &View) -> Vec<String> {
    let leaderless = match view.facts().role.leader {
        Some(_) => None,
        None => Some(code_and_text(Refusal::NoLeader).1.to_owned()),
    };
    let disk = match (view.facts().is_disk_low, view.facts().is_paused) {
        (true, true) => Some(format!("{DISK_LOW}: no new entries until there is room")),
        (true, false) => Some(DISK_LOW.to_owned()),
        _ => None,
    };
    leaderless
        .into_iter()
        .chain(disk)
        .chain(view.facts().alarms.iter().map(describe_alarm))
        .collect()
}

/// An alarm in protobuf's text format: without zeros, and with numbers for unknown types.
fn describe_alarm(alarm: &pb::AlarmMember) -> String {
    let member = (alarm.member_id != 0).then(|| format!("memberID:{}", alarm.member_id));
    let kind = match pb::AlarmType::try_from(alarm.alarm) {
        Ok(pb::AlarmType::None) => None,
        Ok(kind) => Some(format!("alarm:{}", kind.as_str_name())),
        Err(_) => Some(format!("alarm:{}", alarm.alarm)),
    };
    member.into_iter().chain(kind).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{LogIndex, Term};
    use quorate_core::input::Role;
    use quorate_core::member::Facts;

    use super::*;

    #[test]
    fn status_repeats_the_facts() {
        let mut facts = Facts::default();
        facts.member = MemberId(5);
        facts.applied = LogIndex(7);
        facts.committed = LogIndex(9);
        facts.role = Role { term: Term(2), leader: Some(MemberId(6)), is_leader: false };
        facts.db_size = 100;
        facts.db_size_in_use = 60;
        facts.cluster_version = "3.6.0".into();
        facts.downgrade = Some("3.6.0".into());
        let view = reads::view_without_keys(facts);
        let found = status_response(&view, 1 << 31);
        assert_eq!(found.header.as_ref().map(|h| (h.member_id, h.raft_term)), Some((5, 2)));
        assert_eq!((found.leader, found.raft_index, found.raft_applied_index), (6, 9, 7));
        assert_eq!((found.db_size, found.db_size_in_use), (100, 60));
        assert_eq!((found.version.as_str(), found.storage_version.as_str()), ("3.7.4", "3.6.0"));
        let target_version = "3.6.0".to_owned();
        let downgrade = pb::DowngradeInfo { enabled: true, target_version };
        assert_eq!(found.downgrade_info, Some(downgrade));
        assert_eq!(found.db_size_quota, 2_147_483_648);
        assert_eq!(status_response(&view, 0).db_size_quota, -1);
        assert_eq!(found.errors, [""; 0]);
    }

    #[test]
    fn status_errors_have_etcds_text() {
        let alarm = |member_id, alarm| pb::AlarmMember { member_id, alarm };
        let alarms = [alarm(12, 1), alarm(0, 2), alarm(3, 7)].into();
        let mut facts = Facts::default();
        facts.alarms = alarms;
        let view = reads::view_without_keys(facts);
        let expected = [
            "etcdserver: no leader",
            "memberID:12 alarm:NOSPACE",
            "alarm:CORRUPT",
            "memberID:3 alarm:7",
        ];
        assert_eq!(status_errors(&view), expected);
    }
}
