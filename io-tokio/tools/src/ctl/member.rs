//! `member`, `move-leader` and `downgrade`.

use std::ffi::OsString;

use clap::Subcommand;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::{
    DowngradeRequest, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest, ResponseHeader, StatusRequest,
};

use super::get::is_serializable;
use super::number::parse_member;
use super::print::{Members, PrintAnswers as _, Summarized};
use crate::client::{Calls as _, Session};
use crate::command_line::Failure;
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::mistakes::COUNTED_BY_COMMAND;
use crate::command_line::quote::quote;

/// The subcommands of `member`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Adds a member to the cluster
    Add {
        /// peer URLs of the member, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// add it as a learner, which does not vote
        #[arg(long)]
        learner: bool,
        #[arg(id = COUNTED_BY_COMMAND, value_name = "<memberName> [options]")]
        operands: Vec<OsString>,
    },
    /// Removes a member from the cluster
    #[command(operands = "<memberID>")]
    Remove(Operands),
    /// Changes the peer URLs of a member
    Update {
        /// peer URLs of the member, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        #[arg(value_name = "<memberID> [options]")]
        operands: Vec<OsString>,
    },
    /// Lists all members of the cluster
    List {
        /// consistency of the read: linearizable (l) or serializable (s)
        #[arg(long, default_value = "l")]
        consistency: String,
        #[arg(value_name = "")]
        operands: Vec<OsString>,
    },
    /// Promotes a learner to a voting member
    #[command(operands = "<memberID>")]
    Promote(Operands),
}

/// Runs a subcommand of `member`.
pub(super) async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    match command {
        Arguments::Add { peer_urls, learner, operands } => {
            add(&operands, &peer_urls, learner, session).await
        }
        Arguments::Remove(operands) => remove(&operands, session).await,
        Arguments::Update { peer_urls, operands } => update(&operands, &peer_urls, session).await,
        Arguments::List { consistency, .. } => list(&consistency, session).await,
        Arguments::Promote(operands) => promote(&operands, session).await,
    }
}

async fn add(
    operands: &[OsString],
    peer_urls: &str,
    is_learner: bool,
    session: &Session,
) -> Result<(), Failure> {
    let name = match operands {
        [] => return Err(Failure::usage("member name not provided")),
        [name] => name.to_string_lossy(),
        _ => {
            let operands = operands.iter().map(|word| word.to_string_lossy());
            let urls = operands.filter(|word| word.to_lowercase().starts_with("http"));
            let meant = urls.map(|url| format!(", did you mean --peer-urls={url}"));
            return Err(Failure::usage(format!("too many arguments{}", meant.collect::<String>())));
        }
    };
    let peer_ur_ls = split(peer_urls)?;
    peer_ur_ls.iter().try_for_each(|url| check_url(url))?;
    let request = MemberAddRequest { peer_ur_ls, is_learner };
    let answer = session.send(session.within(), &request).await?;
    let printer = session.printer()?;
    let text = Some(added(&answer, &name, peer_urls));
    printer.print(&Members { reply: &answer, text })
}

/// Describes the added member, and prints the variables to start it with.
pub(super) fn added(answer: &MemberAddResponse, name: &str, peer_urls: &str) -> String {
    let member = answer.member.clone().unwrap_or_default();
    let cluster = answer.header.as_ref().map_or(0, |header| header.cluster_id);
    let role = if member.is_learner { " as learner " } else { " " };
    let all = answer.members.iter().flat_map(|known| {
        let name = if known.id == member.id { name } else { known.name.as_str() };
        known.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let all = all.collect::<Vec<_>>().join(",");
    format!(
        "Member {:16x} added{role}to cluster {cluster:16x}\n\nETCD_NAME={}\n\
         ETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        member.id,
        quote(name.as_bytes()),
        quote(all.as_bytes()),
        quote(peer_urls.as_bytes())
    )
}

pub(super) fn split(peer_urls: &str) -> Result<Vec<String>, Failure> {
    if peer_urls.is_empty() {
        return Err(Failure::usage("member peer urls not provided"));
    }
    Ok(peer_urls.split(',').map(str::to_owned).collect())
}

/// Refuses invalid peer URLs before a request is sent.
pub(super) fn check_url(url: &str) -> Result<(), Failure> {
    let url = url.trim();
    let wrong = |what: &str| Err(Failure::new(format!("{what}: {url}")));
    let Some((scheme, rest)) = url.split_once("://") else {
        return wrong("URL scheme must be http, https, unix, or unixs");
    };
    match scheme {
        "unix" | "unixs" => return Ok(()),
        "http" | "https" => {}
        _ => return wrong("URL scheme must be http, https, unix, or unixs"),
    }
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| !port.contains(']'));
    if !has_port {
        return wrong("URL address does not have the form \"host:port\"");
    }
    if path.is_empty() { Ok(()) } else { wrong("URL must not contain a path") }
}

/// Parses the operand that names a member.
fn member_of(operands: &[OsString]) -> Result<u64, Failure> {
    let [id] = operands else { return Err(Failure::usage("member ID is not provided")) };
    parse_member(id)
        .map_err(|why| Failure::usage(format!("bad member ID arg ({why}), expecting ID in Hex")))
}

fn done(id: u64, what: &str, header: Option<&ResponseHeader>) -> Option<String> {
    let cluster = header.map_or(0, |header| header.cluster_id);
    Some(format!("Member {id:16x} {what} cluster {cluster:16x}\n"))
}

async fn remove(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let id = member_of(operands)?;
    let answer = session.send(session.within(), &MemberRemoveRequest { id }).await?;
    let text = done(id, "removed from", answer.header.as_ref());
    session.printer()?.print(&Members { reply: &answer, text })
}

async fn update(operands: &[OsString], peer_urls: &str, session: &Session) -> Result<(), Failure> {
    let id = member_of(operands)?;
    let request = MemberUpdateRequest { id, peer_ur_ls: split(peer_urls)? };
    request.peer_ur_ls.iter().try_for_each(|url| check_url(url))?;
    let answer = session.send(session.within(), &request).await?;
    let text = done(id, "updated in", answer.header.as_ref());
    session.printer()?.print(&Members { reply: &answer, text })
}

async fn promote(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let id = member_of(operands)?;
    let answer = session.send(session.within(), &MemberPromoteRequest { id }).await?;
    let text = done(id, "promoted in", answer.header.as_ref());
    session.printer()?.print(&Members { reply: &answer, text })
}

async fn list(consistency: &str, session: &Session) -> Result<(), Failure> {
    let linearizable = !is_serializable(consistency)?;
    let answer = session.send(session.within(), &MemberListRequest { linearizable }).await?;
    session.printer()?.print(&Members { reply: &answer, text: None })
}

/// Runs `move-leader`.
pub(super) async fn move_leader(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let [target] = operands else {
        return Err(Failure::usage("move-leader command needs 1 argument"));
    };
    let target_id = parse_member(target).map_err(Failure::usage)?;
    let client = session.client().await?;
    for endpoint in client.endpoints() {
        let client = client.at(endpoint);
        let status = client.send(session.within(), &StatusRequest {}).await?;
        if status.header.is_none_or(|header| header.member_id != status.leader) {
            continue;
        }
        let answer = client.send(session.within(), &MoveLeaderRequest { target_id }).await?;
        let from = status.leader;
        let to = target_id;
        let text = format!("Leadership transferred from {from:x} to {to:x}\n");
        return session.printer()?.print(&Summarized::new(&answer, text));
    }
    let endpoints = client.endpoints().collect::<Vec<_>>().join(" ");
    Err(Failure::usage(format!("no leader endpoint given at [{endpoints}]")))
}

/// The subcommands of `downgrade`.
#[derive(Debug, Subcommand)]
pub(super) enum Downgrade {
    /// Checks whether the cluster can be downgraded
    #[command(operands = "<TARGET_VERSION>")]
    Validate(Operands),
    /// Starts a downgrade
    #[command(operands = "<TARGET_VERSION>")]
    Enable(Operands),
    /// Cancels a downgrade
    Cancel(Operands),
}

/// Runs a subcommand of `downgrade`.
pub(super) async fn downgrade(command: Downgrade, session: &Session) -> Result<(), Failure> {
    let (action, what, version) = match &command {
        Downgrade::Validate(operands) => (DowngradeAction::Validate, "validate", target(operands)?),
        Downgrade::Enable(operands) => (DowngradeAction::Enable, "enable", target(operands)?),
        Downgrade::Cancel(_) => (DowngradeAction::Cancel, "cancel", String::new()),
    };
    let request = DowngradeRequest { action: action as i32, version };
    let answer = session.send(session.within(), &request).await?;
    let text = format!("Downgrade {what} success, cluster version {}\n", answer.version);
    session.printer()?.print(&Summarized::new(&answer, text))
}

fn target(operands: &[OsString]) -> Result<String, Failure> {
    match operands {
        [] => Err(Failure::usage("TARGET_VERSION not provided")),
        [version] if version.is_empty() => Err(Failure::usage("target version not provided")),
        [version] => Ok(version.to_string_lossy().into_owned()),
        _ => Err(Failure::usage("too many arguments")),
    }
}
