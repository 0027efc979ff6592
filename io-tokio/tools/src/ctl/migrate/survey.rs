//! The members of a cluster, and whether it is safe to change it.

use std::fmt;
use std::time::Duration;

use quorate_io_tokio::http::ClusterFlags;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, HashKvRequest, Member, MemberListRequest, StatusRequest,
};

use super::{Program, flags};
use crate::command_line::Failure;
use crate::ctl::Session;
use crate::ctl::client::{Client, Connection, Repeat};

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
    /// Whether voting members have different keys.
    pub(super) has_difference: bool,
}

/// A member, as it answers.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) id: u64,
    /// Empty until it has started.
    pub(super) name: String,
    pub(super) url: String,
    pub(super) is_learner: bool,
    /// `None` if it does not answer.
    pub(super) status: Option<Status>,
}

/// The status of a member that answers.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub(super) program: Program,
    pub(super) version: String,
    pub(super) is_leader: bool,
    flags: ClusterFlags,
    revision: i64,
}

impl Survey {
    /// Asks all members.
    pub(super) async fn take(session: &Session) -> Result<Self, Failure> {
        let client = session.client().await?.quiet();
        let request = MemberListRequest { linearizable: true };
        let asked = async |line: Connection| line.cluster().member_list(request).await;
        let listed = client.call(session.within(), Repeat::IfLost, asked).await?;
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let asked = async |line: Connection| line.maintenance().alarm(request).await;
        let alarms = client.call(session.within(), Repeat::IfLost, asked).await?.alarms;
        let seen = listed.members.into_iter().map(|member| see(&client, member));
        let members = futures_util::future::join_all(seen).await;
        let has_difference = differ(&client, &members).await;
        Ok(Self {
            cluster: listed.header.map_or(0, |header| header.cluster_id),
            members,
            has_alarms: !alarms.is_empty(),
            has_difference,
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
        let (version, flags) = (version.to_owned(), ClusterFlags::default());
        Self { program, version, is_leader, flags, revision: 1 }
    }
}

impl Seen {
    /// Whether it answers, and runs that program.
    pub(super) fn runs(&self, program: Program) -> bool {
        self.status.as_ref().is_some_and(|status| status.program == program)
    }

    /// The flags that it shows; `None` if it does not answer.
    pub(super) fn flags(&self) -> Option<ClusterFlags> {
        self.status.as_ref().map(|status| status.flags)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_leader)
    }
}

async fn see(client: &Client, member: Member) -> Seen {
    let url = member.client_ur_ls.first().cloned().unwrap_or_default();
    let status = if url.is_empty() { None } else { status_of(client, &url).await };
    Seen { id: member.id, name: member.name, url, is_learner: member.is_learner, status }
}

async fn status_of(client: &Client, url: &str) -> Option<Status> {
    let at = client.at(url);
    let asked = async |line: Connection| line.maintenance().status(StatusRequest {}).await;
    let status = at.call(Some(ANSWER_MAX), Repeat::Never, asked).await.ok()?;
    let is_ours = page(client, url, "/version").await?.contains("\"quorate\"");
    let header = status.header.unwrap_or_default();
    Some(Status {
        program: if is_ours { Program::Quorate } else { Program::Etcd },
        version: status.version,
        is_leader: header.member_id == status.leader,
        flags: flags::ask(client, url).await,
        revision: header.revision,
    })
}

/// Reads an HTTP page of a member.
pub(super) async fn page(client: &Client, url: &str, path: &str) -> Option<String> {
    let page = client.connector().page(url, path, PAGE_BYTES_MAX);
    tokio::time::timeout(ANSWER_MAX, page).await.ok()?.ok()
}

/// Whether voting members have different keys up to a revision that all of them have.
async fn differ(client: &Client, members: &[Seen]) -> bool {
    let voters = members.iter().filter(|member| !member.is_learner);
    let voters: Vec<_> = voters.filter_map(|one| Some((one, one.status.as_ref()?))).collect();
    let revision = voters.iter().map(|(_, status)| status.revision).min().unwrap_or(0);
    let mut first = None;
    for (member, _) in voters {
        let request = HashKvRequest { revision };
        let at = client.at(&member.url);
        let asked = async |line: Connection| line.maintenance().hash_kv(request).await;
        let Ok(found) = at.call(Some(ANSWER_MAX), Repeat::Never, asked).await else { continue };
        let found = (found.compact_revision, found.hash);
        let (compacted, hash) = *first.get_or_insert(found);
        // Hashes since different compactions cannot be compared.
        if compacted == found.0 && hash != found.1 {
            return true;
        }
    }
    false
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
