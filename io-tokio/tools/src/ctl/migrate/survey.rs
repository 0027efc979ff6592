//! The members of a cluster, and whether it is safe to change it.

use std::fmt;
use std::time::Duration;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, Member, MemberListRequest, StatusRequest};

use super::Program;
use super::flags::{Flags, QUOTA};
use super::hashes::{self, Keys};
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
    pub(super) members: Vec<Seen>,
    /// Whether alarms are raised.
    pub(super) has_alarms: bool,
    pub(super) keys: Keys,
}

/// A member, as it answers.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) id: u64,
    /// Empty until it has started.
    pub(super) name: String,
    pub(super) url: String,
    pub(super) peer_urls: Vec<String>,
    pub(super) is_learner: bool,
    /// `None` if it does not answer, or does not serve.
    pub(super) status: Option<Status>,
    /// Why it has no status, although it has started once.
    pub(super) error: Option<String>,
    pub(super) flags: Flags,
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
}

impl Survey {
    /// Asks all members.
    pub(super) async fn take(session: &Session) -> Result<Self, Failure> {
        let client = session.client().await?.quiet();
        let request = MemberListRequest { linearizable: true };
        let listed = client.send(session.within(), &request).await?;
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let alarms = client.send(session.within(), &request).await?.alarms;
        let seen = listed.members.into_iter().map(|member| see(&client, member));
        let members = futures_util::future::join_all(seen).await;
        let keys = hashes::compare(&client, &members, session.within()).await;
        Ok(Self {
            cluster: listed.header.map_or(0, |header| header.cluster_id),
            members,
            has_alarms: !alarms.is_empty(),
            keys,
        })
    }

    /// The members that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Seen> {
        self.members.iter().filter(|member| !member.is_learner)
    }
}

impl Status {
    #[cfg(test)]
    pub(super) fn of(program: Program, version: &str, is_leader: bool) -> Self {
        let version = version.to_owned();
        Self { program, version, is_leader, is_downgrading: false, revision: 1, bytes_in_use: 0 }
    }
}

impl Seen {
    /// Whether it answers, and runs that program.
    pub(super) fn runs(&self, program: Program) -> bool {
        self.status.as_ref().is_some_and(|status| status.program == program)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_leader)
    }

    /// Asks it for its status and flags.
    async fn ask(&mut self, client: &Client) -> Result<Status, String> {
        let is_ours = page(client, &self.url, "/version").await?.contains("\"quorate\"");
        self.flags = Flags::ask(client, &self.url).await;
        let at = client.at(&self.url);
        let status = at.send_once(Some(ANSWER_MAX), &StatusRequest {}).await.map_err(explain)?;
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
            program: if is_ours { Program::Quorate } else { Program::Etcd },
            version: status.version,
            is_leader: header.member_id == status.leader,
            is_downgrading: status.downgrade_info.is_some_and(|downgrade| downgrade.enabled),
            revision: header.revision,
            bytes_in_use: status.db_size_in_use.unsigned_abs(),
        })
    }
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

async fn see(client: &Client, member: Member) -> Seen {
    let mut seen = Seen {
        id: member.id,
        name: member.name,
        url: member.client_ur_ls.into_iter().next().unwrap_or_default(),
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        ..Seen::default()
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
