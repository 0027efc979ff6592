//! The calls that a member answers without a leader: its status, and its *recovery*, which makes it
//! the only voter after a majority was lost. The core [decides](quorate_core::lifecycle::recovery)
//! each step of a recovery. One step asks the other members for a *promise*, which is their consent
//! to the recovery.

use std::time::Duration;

use http::StatusCode;
use quorate_core::auth::AuthStore;
use quorate_core::backup::Inventory;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::lifecycle::recovery::{self, Attempt, Force, Step};
use quorate_core::recovery::Revisions;
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use tokio::sync::SetOnce;
use tonic::{Request, Response, Status};

use super::audit::record;
use super::{Answer, ServiceContext};
use crate::address::Url;
use crate::background;
use crate::backup::{Addresses, BackupSettings, now_ms};
use crate::client::cluster_page;
use crate::status::status;
use crate::transport::Dialer;
use crate::transport::peers::SharedLifecycle;

/// How long to wait for another member's promise. A member that takes longer counts as lost.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Time limit of listing the backup.
const LIST_MAX: Duration = Duration::from_secs(20);

/// The recovery of one run of a member.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Set when a recovery was accepted, for which this member must stop.
    pub(crate) accepted: SetOnce<Revisions>,
}

fn refuse(refusal: recovery::Refusal) -> Status {
    match refusal {
        recovery::Refusal::ForNow(why) => Status::failed_precondition(why),
        recovery::Refusal::Final(why) | recovery::Refusal::BackupIsNewer(why) => {
            Status::aborted(why)
        }
    }
}

async fn list(backup: BackupSettings) -> Result<Inventory, String> {
    match tokio::time::timeout(LIST_MAX, background::run(move || backup.list())).await {
        Ok(Ok(listed)) => listed.map_err(|failure| failure.text),
        _ => Err("it does not answer".to_owned()),
    }
}

impl ServiceContext {
    fn lifecycle_and_dialer(&self) -> Result<(&SharedLifecycle, &Dialer), Status> {
        let both =
            self.peers.as_ref().and_then(|peers| Some((&**peers.lifecycle()?, peers.dialer())));
        both.ok_or_else(|| status(Refusal::NotCapable))
    }

    /// The cluster as this member sees it.
    pub(super) fn cluster_status(&self) -> Result<QuorateClusterStatus, Status> {
        self.lifecycle_and_dialer().map(|(lifecycle, dialer)| lifecycle.status(dialer))
    }

    /// Accepts the recovery of this member, if the caller and the cluster's state allow it.
    pub(crate) async fn recover(
        &self,
        request: Request<()>,
        force: Force,
        recovery: &Recovery,
        backup: Option<(&BackupSettings, &Addresses)>,
    ) -> Answer<QuorateClusterStatus> {
        let detail = if force == Force::No { "the majority is lost" } else { "forced" };
        let audited = self.audit_request("Recover", &request, |()| detail.to_owned()).await;
        let recovering = async {
            self.check_call(&request, AuthStore::check_root).await?;
            let (lifecycle, dialer) = self.lifecycle_and_dialer()?;
            let mut attempt = Attempt::new(force, backup.is_some());
            let revisions = loop {
                match lifecycle
                    .with(|lifecycle, now| attempt.advance(lifecycle, now))
                    .map_err(refuse)?
                {
                    Step::ListBackup => {
                        let backup = backup.expect("only a member with a backup lists it");
                        self.compare_with(&mut attempt, backup, dialer).await?;
                    }
                    Step::AskPromise(url) => self.ask_promise(&url, dialer).await?,
                    Step::Accept(revisions) => break revisions,
                }
            };
            // An error means that another command has already started the recovery.
            let _ = recovery.accepted.set(revisions);
            self.cluster_status().map(Response::new)
        };
        record(audited, recovering).await
    }

    async fn compare_with(
        &self,
        attempt: &mut Attempt,
        (backup, addresses): (&BackupSettings, &Addresses),
        dialer: &Dialer,
    ) -> Result<(), Status> {
        let listed = list(backup.clone()).await;
        let view =
            self.core.view().await.map_err(|_| Status::aborted("this member has stopped"))?;
        let own = (view.facts().timeline, view.kv().revision().get());
        let owner = addresses.owner(dialer, Some(view.facts()));
        attempt
            .check_backup(listed.as_ref().map_err(String::as_str), own, &owner, now_ms())
            .map_err(refuse)
    }

    async fn ask_promise(&self, url: &str, dialer: &Dialer) -> Result<(), Status> {
        let Ok(url) = Url::parse(url) else { return Ok(()) };
        let facts = self.core.newest_facts();
        let command = format!("promise {} {}", facts.cluster, facts.member.get());
        let asking = cluster_page::send(dialer, &url, &command, None);
        match tokio::time::timeout(ANSWER_MAX, asking).await {
            Ok(Ok(answer)) if answer.status() == StatusCode::CONFLICT => {
                Err(Status::aborted(String::from_utf8_lossy(answer.body()).trim()))
            }
            _ => Ok(()),
        }
    }

    /// Answers a peer that is about to be recovered.
    pub(crate) fn handle_promise(&self, command: &str) -> Result<(), Status> {
        let start = self.core.with_facts(|facts| format!("promise {} ", facts.cluster));
        let Some(member) = command.strip_prefix(&start).and_then(|id| id.parse().ok()) else {
            return Err(Status::invalid_argument("this is a peer port; name a client port"));
        };
        let (lifecycle, _) = self.lifecycle_and_dialer()?;
        lifecycle
            .with(|lifecycle, now| lifecycle.promise_recovery(now, MemberId(member)))
            .map_err(Status::aborted)
    }
}
