//! The members of a cluster, and whether it is safe to change it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_core::ids::{ClusterId, MemberId};
use quorate_io_tokio::address::Url;
use quorate_io_tokio::disk::MemberIdentity;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AuthStatusRequest, AuthenticateRequest, Member, MemberListRequest,
    QuorateClusterRequest, StatusRequest,
};
use tonic::Code;

use super::Program;
use super::flags::{Flags, QUOTA};
use super::hashes::{self, KeyComparison};
use super::process::{self, LocalProcess};
use crate::client::{CallError, Calls as _, Client, Session};
use crate::command_line::Failure;

/// Timeout of one member's answer.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Largest page that is read.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// What all members say.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    pub(super) cluster: u64,
    pub(super) members: Vec<SurveyedMember>,
    /// Whether alarms are raised.
    pub(super) has_alarms: bool,
    pub(super) keys: KeyComparison,
}

/// A member, as it answers.
#[derive(Clone, Debug, Default)]
pub(super) struct SurveyedMember {
    pub(super) id: u64,
    /// Empty until it has started.
    pub(super) name: String,
    pub(super) url: String,
    pub(super) client_urls: Vec<String>,
    pub(super) peer_urls: Vec<String>,
    pub(super) is_learner: bool,
    /// `None` if it does not answer, or does not serve.
    pub(super) status: Option<Status>,
    /// Why it has no status, although it has started once.
    pub(super) error: Option<String>,
    pub(super) flags: Flags,
    /// Its process, if that is on this machine and this user may examine it.
    pub(super) local: Option<LocalProcess>,
}

/// The status of a member that answers.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub(super) program: Program,
    pub(super) version: String,
    pub(super) is_leader: bool,
    pub(super) is_downgrading: bool,
    pub(super) revision: i64,
    pub(super) bytes_in_use: u64,
    /// `None` if it does not tell.
    pub(super) is_auth_on: Option<bool>,
}

impl Survey {
    /// Asks all members.
    pub(super) async fn take(session: &Session) -> Result<Self, Failure> {
        let client = session.client().await?.quiet();
        let request = MemberListRequest { linearizable: true };
        let listed = client.send(session.within(), &request).await?;
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let alarms = client.send(session.within(), &request).await?.alarms;
        let cluster = listed.header.map_or(0, |header| header.cluster_id);
        let processes = process::find_all();
        let seen = listed.members.into_iter().map(|member| {
            let local = find_process(&processes, cluster, &member);
            see(&client, member, local)
        });
        let members = futures_util::future::join_all(seen).await;
        let keys = hashes::compare(&client, &members, session.within()).await;
        Ok(Self { cluster, members, has_alarms: !alarms.is_empty(), keys })
    }

    /// The members that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = &SurveyedMember> {
        self.members.iter().filter(|member| !member.is_learner)
    }
}

impl Status {
    #[cfg(test)]
    pub(super) fn of(program: Program, version: &str, is_leader: bool) -> Self {
        let version = version.to_owned();
        Self {
            program,
            version,
            is_leader,
            is_downgrading: false,
            revision: 1,
            bytes_in_use: 0,
            is_auth_on: None,
        }
    }
}

impl SurveyedMember {
    /// Whether it answers, and runs that program.
    pub(super) fn runs(&self, program: Program) -> bool {
        self.status.as_ref().is_some_and(|status| status.program == program)
    }

    /// Whether it runs a release of etcd before 3.`minor`.
    pub(super) fn is_etcd_before(&self, minor: u32) -> bool {
        let status = self.status.as_ref().filter(|_| self.runs(Program::Etcd));
        let found = status.and_then(|it| it.version.split('.').nth(1)?.parse::<u32>().ok());
        found.is_some_and(|found| found < minor)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_leader)
    }

    /// Asks it for its status and flags.
    async fn ask(&mut self, client: &Client) -> Result<Status, String> {
        let at = client.at(&self.url);
        let status = at.send_once(Some(ANSWER_MAX), &StatusRequest {}).await.map_err(explain)?;
        let program = find_program(client, &self.url).await?;
        self.flags = Flags::ask(client, &self.url, self.local.as_ref()).await;
        let header = status.header.unwrap_or_default();
        if header.member_id != self.id {
            return Err(format!("another member, {:x}, answers at {}", header.member_id, self.url));
        }
        if !self.is_learner {
            // A member that is cut off or still catches up has a status, but helps no quorum.
            let request = MemberListRequest { linearizable: true };
            let read = at.send_once(Some(ANSWER_MAX), &request).await;
            read.map_err(|error| format!("a linearizable read fails: {error}"))?;
        }
        if status.db_size_quota != 0 {
            self.flags.set(QUOTA, status.db_size_quota);
        }
        Ok(Status {
            program,
            version: status.version,
            is_leader: header.member_id == status.leader,
            is_downgrading: status.downgrade_info.is_some_and(|downgrade| downgrade.enabled),
            revision: header.revision,
            bytes_in_use: status.db_size_in_use.unsigned_abs(),
            is_auth_on: is_auth_on(&at).await,
        })
    }
}

/// A member with `--listen-client-http-urls` has no pages at this URL, but etcd lacks a call.
async fn find_program(client: &Client, url: &str) -> Result<Program, String> {
    if let Ok(versions) = page(client, url, "/version").await
        && versions.contains("\"etcdserver\"")
    {
        return Ok(if versions.contains("\"quorate\"") { Program::Quorate } else { Program::Etcd });
    }
    match client.at(url).send_once(Some(ANSWER_MAX), &QuorateClusterRequest::default()).await {
        Err(CallError::Refused(it)) if it.code() == Code::Unimplemented => Ok(Program::Etcd),
        Err(error) if error.is_lost() || matches!(error, CallError::Late) => Err(error.to_string()),
        _ => Ok(Program::Quorate),
    }
}

async fn is_auth_on(member: &Client) -> Option<bool> {
    match member.send_once(Some(ANSWER_MAX), &AuthStatusRequest {}).await {
        Ok(status) => Some(status.enabled),
        Err(CallError::Refused(it)) if it.code() == Code::Unimplemented => {
            // etcd 3.4 tells it only by the code with which it refuses a login.
            let refusal = member.send_once(Some(ANSWER_MAX), &AuthenticateRequest::default()).await;
            let Err(CallError::Refused(refusal)) = refusal else { return None };
            Some(refusal.code() != Code::FailedPrecondition)
        }
        Err(_) => None,
    }
}

/// A copy of a member may run on the same machine, at other ports.
fn find_process(processes: &[LocalProcess], cluster: u64, member: &Member) -> Option<LocalProcess> {
    let identity = MemberIdentity { member: MemberId(member.id), cluster: ClusterId(cluster) };
    let urls = member.client_ur_ls.iter().flat_map(|url| Url::parse(url));
    let advertised: BTreeSet<String> = urls.filter_map(|url| process::listener(&url)).collect();
    let own = processes.iter().filter(|process| process.identity == identity);
    own.min_by_key(|process| process.listeners.is_disjoint(&advertised)).cloned()
}

/// Other members have accepted this client, so a refusal of its status is about flags.
fn explain(error: CallError) -> String {
    match error {
        CallError::Refused(_) if !error.is_lost() => format!(
            "it refuses this client ({error}); give it the --auth-token and --client-cert-auth of \
             the others"
        ),
        _ => error.to_string(),
    }
}

async fn see(client: &Client, member: Member, local: Option<LocalProcess>) -> SurveyedMember {
    let mut seen = SurveyedMember {
        id: member.id,
        name: member.name,
        url: member.client_ur_ls.first().cloned().unwrap_or_default(),
        client_urls: member.client_ur_ls,
        local,
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        ..SurveyedMember::default()
    };
    if !seen.url.is_empty() {
        match seen.ask(client).await {
            Ok(status) => seen.status = Some(status),
            Err(error) => seen.error = Some(error),
        }
    }
    seen
}

/// Reads an HTTP page of a member.
pub(super) async fn page(client: &Client, url: &str, path: &str) -> Result<String, String> {
    let page = client.connector().page(url, path, PAGE_BYTES_MAX);
    let late = |_| Err(format!("no answer within {} s", ANSWER_MAX.as_secs()));
    tokio::time::timeout(ANSWER_MAX, page).await.unwrap_or_else(late)
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster {:x}", self.cluster)?;
        writeln!(f, "  {:<16}  {:<12}  {:<8}  {:<8}  ROLE", "ID", "NAME", "PROGRAM", "VERSION")?;
        for member in &self.members {
            let name = if member.name.is_empty() { "-" } else { &member.name };
            let role = match (member.is_learner, member.is_leader()) {
                (true, _) => "learner",
                (false, true) => "leader",
                (false, false) => "follower",
            };
            write!(f, "  {:<16x}  {name:<12}  ", member.id)?;
            match &member.status {
                Some(status) => {
                    writeln!(f, "{:<8}  {:<8}  {role}", status.program.name(), status.version)?;
                }
                None if member.url.is_empty() => writeln!(f, "not started yet    {role}")?,
                None => writeln!(f, "does not answer    {role}")?,
            }
        }
        Ok(())
    }
}
