//! The running cluster: its timeline, and `base`, which asks its leader for a new base.

use std::time::Duration;

use clap::{ArgMatches, Args};
use quorate_io_tokio::backup::restore::POLL_INTERVAL;
use quorate_proto::etcdserverpb::quorate_backup_client::QuorateBackupClient;
use quorate_proto::etcdserverpb::{
    MemberListRequest, QuorateBackupRequest, QuorateBackupResponse, StatusRequest,
};
use tokio::runtime::Runtime;
use tonic::Code;

use crate::client::{CallError, Calls as _, Client, Connection, Globals, Repeat, Session};
use crate::command_line::{Failure, print, runtime};

/// A leader whose heartbeat is older does not reach the bucket.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(20);

/// Flags of `base`.
#[derive(Args, Debug)]
pub(super) struct Base {
    #[command(flatten, next_help_heading = "The running cluster")]
    cluster: Globals,
}

/// The cluster that the flags and variables of `quorate ctl` name.
pub(super) struct Cluster {
    session: Session,
    runtime: Runtime,
}

/// Where a running cluster is.
pub(super) struct ClusterPosition {
    /// `None` for etcd and earlier releases, which do not say it.
    pub(super) timeline: Option<u64>,
    pub(super) revision: i64,
    /// The last entry that it has applied.
    pub(super) index: u64,
}

impl Cluster {
    pub(super) fn new(matches: &ArgMatches) -> Result<Self, Failure> {
        let session = Session::new(matches)?;
        Ok(Self { session, runtime: runtime()? })
    }

    pub(super) fn run<T>(
        &self,
        work: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.runtime.block_on(work(&self.session))
    }

    pub(super) fn live(&self) -> Result<ClusterPosition, Failure> {
        self.run(async |session| {
            let client = session.client().await?;
            let member = client.send(session.within(), &StatusRequest {}).await?;
            let timeline = match status(&client, session).await {
                Err(CallError::Refused(it)) if it.code() == Code::Unimplemented => None,
                answer => Some(answer?.timeline),
            };
            let revision = member.header.unwrap_or_default().revision;
            Ok(ClusterPosition { timeline, revision, index: member.raft_applied_index })
        })
    }
}

async fn status(client: &Client, session: &Session) -> Result<QuorateBackupResponse, CallError> {
    let call = async |connection: Connection| {
        QuorateBackupClient::new(connection.service()).status(QuorateBackupRequest {}).await
    };
    client.call(session.within(), Repeat::IfLost, call).await
}

/// Finds the member that writes the backup, among the endpoints or else all members.
async fn find_writer(session: &Session) -> Result<Client, Failure> {
    let client = session.client().await?;
    let members = client.send(session.within(), &MemberListRequest::default()).await?.members;
    let urls = members.iter().flat_map(|member| &member.client_ur_ls).map(String::as_str);
    for member in client.endpoints().chain(urls).map(|endpoint| client.at(endpoint)) {
        if status(&member, session).await.is_ok_and(|it| it.is_writer) {
            return Ok(member);
        }
    }
    Err(Failure::new(
        "no member that can be reached writes a backup; the leader must run this release, with \
         --backup-url",
    ))
}

pub(super) fn base(cluster: &Cluster) -> Result<(), Failure> {
    let timeline = cluster.run(async |session| {
        let writer = find_writer(session).await?;
        let call = async |connection: Connection| {
            QuorateBackupClient::new(connection.service()).base(QuorateBackupRequest {}).await
        };
        let before = writer.call(session.within(), Repeat::IfLost, call).await?;
        eprintln!("the leader writes a base, and reads it back");
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = status(&writer, session).await?;
            let is_away = Duration::from_millis(now.heartbeat_age_ms) > HEARTBEAT_AGE_MAX;
            if !now.is_writer || now.bases < before.bases {
                return Err(Failure::new("the leader has changed; run the command again"));
            } else if now.bases > before.bases {
                return Ok(now.timeline);
            } else if now.failures > before.failures || is_away {
                return Err(Failure::new("the leader cannot use the bucket; its log says why"));
            }
        }
    })?;
    print(format!("timeline {timeline:016x} has a new base\n").as_bytes())
}
