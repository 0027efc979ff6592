//! `etcdserverpb.QuorateBackup`, which etcd does not have.
//!
//! It reports the state of the continuous backup, and requests a new *base*, a full copy of the
//! store.

use quorate_core::View;
use quorate_core::auth::AuthStore;
use quorate_proto::etcdserverpb::quorate_backup_server::QuorateBackup;
use quorate_proto::etcdserverpb::{QuorateBackupRequest, QuorateBackupResponse};
use tonic::{Request, Response, Status};

use super::ServiceContext;
use crate::backup::Control;

/// The service of one member.
pub(super) struct BackupService {
    pub(super) context: ServiceContext,
    pub(super) control: Control,
}

impl BackupService {
    fn describe(&self, view: &View) -> Response<QuorateBackupResponse> {
        let health = self.control.health();
        let age = health.unwrap_or_default().heartbeat_age;
        Response::new(QuorateBackupResponse {
            timeline: view.facts().timeline,
            is_writer: health.is_some(),
            bases: health.unwrap_or_default().bases,
            failures: self.context.metrics.backup.failures.get(),
            heartbeat_age_ms: age.as_millis().try_into().unwrap_or(u64::MAX),
        })
    }
}

#[tonic::async_trait]
impl QuorateBackup for BackupService {
    async fn status(
        &self,
        request: Request<QuorateBackupRequest>,
    ) -> Result<Response<QuorateBackupResponse>, Status> {
        Ok(self.describe(&self.context.check_call(&request, AuthStore::check_somebody).await?))
    }

    async fn base(
        &self,
        request: Request<QuorateBackupRequest>,
    ) -> Result<Response<QuorateBackupResponse>, Status> {
        let answer =
            self.describe(&self.context.check_call(&request, AuthStore::check_root).await?);
        self.control.ask_for_base();
        Ok(answer)
    }
}
