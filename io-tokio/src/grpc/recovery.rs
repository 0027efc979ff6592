//! The calls that a member answers without a leader: its status, and its recovery.
//!
//! ```text
//! root? -> the core agrees? -> each member that answers promises -> stop, recover, start
//! ```
//!
//! A member promises one recovery at a time, and all ask in the order of the IDs. So of two members
//! that reach each other, only one is recovered.

use std::time::{Duration, Instant};

use http::StatusCode;
use quorate_core::auth::AuthStore;
use quorate_core::backup::unattended::{self, Obstacle, end_beyond};
use quorate_core::backup::{Inventory, Wanted};
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use tokio::sync::SetOnce;
use tonic::{Request, Response, Status};

use super::audit::record;
use super::{Answer, ServiceContext};
use crate::address::Url;
use crate::background;
use crate::backup::BackupSettings;
use crate::client::cluster_page;
use crate::mutex::Mutex;
use crate::status::status;
use crate::transport::Dialer;
use crate::transport::peers::SharedLife;

/// Time for which a promise holds. The recovered member has started again by then.
const PROMISE_TIME: Duration = Duration::from_secs(120);
/// A member that takes longer to promise counts as lost.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Time limit of listing the backup.
const LIST_MAX: Duration = Duration::from_secs(20);
const KEEP_OR_GIVE_UP: &str = "To keep those writes, move this member's data away, and start all \
    machines with --restore-from. To give them up, add --force";

/// The promise that one run of a member has given, and its own recovery.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The only member that may be recovered, and since when.
    promised: Mutex<Option<(MemberId, Instant)>>,
    /// Set when this member must stop for its recovery.
    pub(crate) accepted: SetOnce<()>,
}

impl Recovery {
    fn promise(&self, member: MemberId) -> Result<(), Status> {
        let mut promised = self.promised.lock();
        if let Some((other, since)) = *promised
            && other != member
            && since.elapsed() < PROMISE_TIME
        {
            return Err(Status::aborted(format!(
                "another command recovers member {other}; see `cluster status`. If that recovery \
                 has failed, try again in {PROMISE_TIME:?}"
            )));
        }
        *promised = Some((member, Instant::now()));
        Ok(())
    }
}

/// Refuses unless a restore, too, would go on from the timeline with this ID.
fn check_newest_timeline(backup: &Inventory, id: u64) -> Result<(), String> {
    let Some(own) = backup.in_order().into_iter().rfind(|timeline| timeline.id == id) else {
        return Err(format!(
            "--backup-url lacks this member's timeline {id:016x}, so its backup may be elsewhere, \
             and newer. Check that location. To go on, add --force"
        ));
    };
    let request =
        unattended::Request { wanted: Wanted::Newest, timeline: Some(own), given_up: None };
    let Err(Obstacle::Superseded { later, last, .. }) = unattended::choose(request, backup, backup)
    else {
        return Ok(());
    };
    Err(format!(
        "a cluster has gone on without this member in timeline {later}, up to revision {}. \
         {KEEP_OR_GIVE_UP}",
        last.revision
    ))
}

impl ServiceContext {
    fn life_and_dialer(&self) -> Result<(&SharedLife, &Dialer), Status> {
        let both = self.peers.as_ref().and_then(|peers| Some((&**peers.life()?, peers.dialer())));
        both.ok_or_else(|| status(Refusal::NotCapable))
    }

    /// The cluster as this member sees it.
    pub(super) fn cluster_status(&self) -> Result<QuorateClusterStatus, Status> {
        self.life_and_dialer().map(|(life, dialer)| life.status(dialer))
    }

    /// Accepts the recovery of this member, if the caller and the cluster's state allow it.
    pub(crate) async fn recover(
        &self,
        request: Request<()>,
        is_forced: bool,
        recovery: &Recovery,
        backup: Option<&BackupSettings>,
    ) -> Answer<QuorateClusterStatus> {
        let detail = if is_forced { "forced" } else { "the majority is lost" };
        let audited = self.audit_request("Recover", &request, |()| detail.to_owned()).await;
        let recovering = async {
            self.check_call(&request, AuthStore::check_root).await?;
            let (life, dialer) = self.life_and_dialer()?;
            let check = || life.with(|life, now| life.check_recovery(now, is_forced));
            check().map_err(Status::failed_precondition)?;
            if let Some(backup) = backup.filter(|_| !is_forced) {
                self.compare_with(backup.clone()).await.map_err(Status::aborted)?;
            }
            self.collect_promises(recovery, dialer).await?;
            // A leader may have been elected meanwhile.
            check().map_err(Status::failed_precondition)?;
            // An error means that another command has asked for the same.
            let _ = recovery.accepted.set(());
            self.cluster_status().map(Response::new)
        };
        record(audited, recovering).await
    }

    /// Refuses if a restore would keep more writes than the recovery of this member.
    async fn compare_with(&self, backup: BackupSettings) -> Result<(), String> {
        let listing = tokio::time::timeout(LIST_MAX, background::run(move || backup.list()));
        let listed = match listing.await {
            Ok(Ok(listed)) => listed.map_err(|failure| failure.text),
            _ => Err("it does not answer".to_owned()),
        };
        let listed = listed.map_err(|why| {
            format!("the backup may be newer, and cannot be read: {why}. To go on, add --force")
        })?;
        let view = self.core.view().await.map_err(|_| "this member has stopped")?;
        check_newest_timeline(&listed, view.facts().timeline)?;
        let revision = view.kv().revision().get();
        let Some(end) = end_beyond(&listed, view.facts().timeline, revision) else { return Ok(()) };
        Err(format!(
            "this member has revision {revision}, but the backup has {}. {KEEP_OR_GIVE_UP}",
            end.revision
        ))
    }

    async fn collect_promises(&self, recovery: &Recovery, dialer: &Dialer) -> Result<(), Status> {
        let facts = self.core.newest_facts();
        let command = format!("promise {} {}", facts.cluster, facts.member.get());
        let mut members = facts.members.to_vec();
        members.sort_by_key(|member| member.id);
        for member in members {
            if member.id == facts.member.get() {
                recovery.promise(facts.member)?;
                continue;
            }
            for url in &member.peer_ur_ls {
                let Ok(url) = Url::parse(url) else { continue };
                let asking = cluster_page::send(dialer, &url, &command, None);
                if let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_MAX, asking).await
                    && answer.status() == StatusCode::CONFLICT
                {
                    return Err(Status::aborted(String::from_utf8_lossy(answer.body()).trim()));
                }
            }
        }
        Ok(())
    }

    /// Answers a peer that is about to be recovered.
    pub(crate) fn handle_promise(&self, command: &str, recovery: &Recovery) -> Result<(), Status> {
        let start = self.core.with_facts(|facts| format!("promise {} ", facts.cluster));
        match command.strip_prefix(&start).and_then(|member| member.parse().ok()) {
            Some(member) => recovery.promise(MemberId(member)),
            None => Err(Status::invalid_argument("this is a peer port; name a client port")),
        }
    }
}
