//! `quorate ctl cluster`: the status of any cluster, and the size of one that runs with `--join`.

mod kubernetes;
mod optional;
mod recover;
mod retire;
mod rollout;
mod views;

use std::time::Duration;

use clap::Subcommand;
use quorate_core::autopilot::VOTERS_MAX;
use quorate_proto::etcdserverpb::{
    QuorateClusterMember, QuorateClusterRequest, QuorateClusterResize, QuorateClusterStatus,
};
use serde_json::json;
use tonic::Code;

use crate::client::{CallError, Calls as _, Client, Session};
use crate::command_line::flags::duration;
use crate::command_line::format::{Format, Table};
use crate::command_line::{Failure, print};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Shows the members, what the cluster does next, and what it waits for
    Status,
    /// Makes the member with the newest data the only voter, if the majority has lost its data
    Recover(recover::Arguments),
    /// Moves a machine's vote to a spare, and waits until the machine can be stopped
    Retire(retire::Arguments),
    /// Sets the number of voters, and waits until there are no more than that
    Resize {
        #[arg(value_name = "<voters>")]
        voters: Vec<String>,
        /// time limit of waiting for the removal of voters
        #[arg(long, default_value = "2m", value_parser = duration)]
        wait: Duration,
        /// names of the machines that will keep running; fails if a voter would be on another
        #[arg(long, value_delimiter = ',', action = clap::ArgAction::Append)]
        staying: Vec<String>,
        /// host names of the machines that would stop; a failure is a warning if DNS knows none
        #[arg(long, value_delimiter = ',', action = clap::ArgAction::Append)]
        optional_without: Vec<String>,
    },
    /// Replaces the outdated pods of the Helm chart, and never stops a second voter
    Rollout(rollout::Arguments),
}

pub(super) async fn run(args: Arguments, session: &Session) -> Result<(), Failure> {
    let format = session.format()?;
    if ![Format::Simple, Format::Table, Format::Json].contains(&format) {
        return Err(format.unsupported());
    }
    let status = match args {
        Arguments::Status => views::best(session).await?,
        Arguments::Recover(args) => recover::run(&args, session).await?,
        Arguments::Retire(args) => retire::run(&args, session).await?,
        Arguments::Resize { voters, wait, staying, optional_without } => {
            match resize(parse_voters(&voters)?, wait, &staying, session).await {
                Ok(status) => status,
                Err(failure) => return optional::excuse(failure, &optional_without).await,
            }
        }
        Arguments::Rollout(args) => return rollout::run(args).await,
    };
    print(if format == Format::Json { as_json(&status) } else { as_text(&status) }.as_bytes())
}

async fn status(client: &Client, session: &Session) -> Result<QuorateClusterStatus, Failure> {
    client.send(session.within(), &QuorateClusterRequest::default()).await.map_err(explain)
}

fn parse_voters(words: &[String]) -> Result<u32, Failure> {
    match words.join(" ").parse() {
        Ok(voters) if (1..=VOTERS_MAX as u32).contains(&voters) => Ok(voters),
        _ => Err(Failure::usage(format!("resize needs the number of voters, 1 to {VOTERS_MAX}"))),
    }
}

async fn resize(
    voters: u32,
    wait: Duration,
    staying: &[String],
    session: &Session,
) -> Result<QuorateClusterStatus, Failure> {
    let mut request = QuorateClusterResize::default();
    request.voters = voters;
    if voters.is_multiple_of(2) {
        eprintln!("Warning: {voters} voters survive no more failures than {}.", voters - 1);
    }
    let client = session.client().await?;
    check_staying(&status(&client, session).await?, voters, staying)?;
    let mut last = client.send(session.within(), &request).await.map_err(explain)?;
    let deadline = tokio::time::Instant::now() + wait;
    let mut shown = String::new();
    while last.voters > voters {
        if last.voters_wanted != voters {
            return Err(Failure::new(format!("somebody has set {} voters", last.voters_wanted)));
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(Failure::new(format!(
                "the size is set, but {} voters are left, so stop no machine yet: the cluster {}",
                last.voters, last.next
            )));
        }
        if shown != last.next {
            shown.clone_from(&last.next);
            eprintln!("{} voters: the cluster {}", last.voters, shown.escape_debug());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // The member that answers may be removed, and return as a spare with an early view.
        last = status(&client, session).await.ok().filter(|it| it.is_active).unwrap_or(last);
    }
    check_staying(&last, voters, staying).map(|()| last)
}

/// Checks the voters that remain if there are at most that many: healthy ones, first by name.
fn check_staying(
    status: &QuorateClusterStatus,
    voters: u32,
    staying: &[String],
) -> Result<(), Failure> {
    let all = status.members.iter().filter(|it| it.role == "leader" || it.role == "voter");
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|it| it.condition != "healthy");
    match all.iter().take(voters as usize).find(|it| !staying.contains(&it.name)) {
        _ if staying.is_empty() => Ok(()),
        _ if !status.is_active => Err(Failure::new(format!("the cluster {}", status.next))),
        Some(other) => Err(Failure::new(format!(
            "{} keeps its vote at that size, so it must not be stopped. The healthy voters that \
             are first by name stay: see `cluster status`",
            other.name
        ))),
        None => Ok(()),
    }
}

fn explain(error: CallError) -> Failure {
    match error {
        CallError::Refused(it) if it.code() == Code::Unimplemented => {
            Failure::new("this server runs etcd or an older release; use `member list`")
        }
        CallError::Refused(it) if it.code() == Code::FailedPrecondition => {
            Failure::new(format!("the size is not changed: {}", it.message()))
        }
        other => other.into(),
    }
}

fn as_text(status: &QuorateClusterStatus) -> String {
    let row = |it: &QuorateClusterMember| {
        // An address of --join is no member.
        let id = if it.id == 0 { String::new() } else { format!("{:x}", it.id) };
        let is_by_hand = !it.is_automatic && it.id != 0;
        let role = if is_by_hand { format!("{}, by hand", it.role) } else { it.role.clone() };
        vec![it.name.clone(), id, it.peer_urls.join(","), role, it.condition.clone()]
    };
    let header = vec!["name", "ID", "peer URL", "role", "condition"];
    let table = Table { header, rows: status.members.iter().map(row).collect() }.draw();
    let wanted = match status.voters_wanted {
        0 => String::new(),
        wanted => format!(" of {wanted}"),
    };
    let line = |start: &str, value: &str| match value {
        "" => String::new(),
        value => format!("{start} {value}.\n"),
    };
    let lines = [
        table,
        line("No leader is known. This is the view of", &status.leaderless_name),
        line("Secret:", &status.secret_fingerprints),
        status.members.iter().filter_map(without_tls).collect(),
        line("Retired:", &status.retired.join(", ")),
        format!("Voters: {}{wanted}. The cluster {}.\n", status.voters, status.next),
    ];
    lines.concat()
}

fn without_tls(member: &QuorateClusterMember) -> Option<String> {
    let name = member.name.escape_debug();
    let urls = member.urls_without_tls.join(" and ");
    let urls = Some(urls.escape_debug().to_string()).filter(|urls| !urls.is_empty())?;
    Some(format!("Warning: {name} is open to the network without TLS at {urls}.\n"))
}

fn as_json(status: &QuorateClusterStatus) -> String {
    let member = |it: &QuorateClusterMember| {
        json!({
            "id": format!("{:x}", it.id),
            "name": it.name,
            "peerURLs": it.peer_urls,
            "role": it.role,
            "isAutomatic": it.is_automatic,
            "condition": it.condition,
            "urlsWithoutTLS": it.urls_without_tls,
        })
    };
    let all = json!({
        "voters": status.voters,
        "votersWanted": status.voters_wanted,
        "isActive": status.is_active,
        "isSettled": status.is_settled,
        "next": status.next,
        "hasLeader": views::has_leader(status),
        "leaderlessName": status.leaderless_name,
        "isMajorityLost": status.is_majority_lost,
        "newestName": status.newest_name,
        "secretFingerprints": status.secret_fingerprints,
        "retired": status.retired,
        "members": status.members.iter().map(member).collect::<Vec<_>>(),
    });
    format!("{all}\n")
}
