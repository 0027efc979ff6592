//! `quorate ctl cluster retire`: takes a machine out of the cluster, and waits until that is done.

use std::time::Duration;

use clap::Args;
use quorate_proto::etcdserverpb::{
    MemberListRequest, QuorateClusterMember, QuorateClusterRequest, QuorateClusterRetirement,
    QuorateClusterStatus,
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{POLL_INTERVAL, explain};
use crate::client::{CallError, Calls as _, Client, Session};
use crate::command_line::Failure;
use crate::command_line::flags::duration;

/// Time in which a machine that was just started has become a spare.
const ARRIVAL_MAX: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(in crate::ctl) struct Arguments {
    /// the machine's name, as `cluster status` shows it, or the ID of one member
    #[arg(value_name = "<name>")]
    name: Vec<String>,
    /// lets a retired machine join again
    #[arg(long)]
    undo: bool,
    /// time limit of waiting until the machine can be stopped
    #[arg(long, default_value = "5m", value_parser = duration)]
    wait: Duration,
}

pub(super) async fn run(
    args: &Arguments,
    session: &Session,
) -> Result<QuorateClusterStatus, Failure> {
    let name = match &args.name[..] {
        [name] if !name.is_empty() => name,
        _ => return Err(Failure::usage("retire needs one of the names in `cluster status`")),
    };
    let client = connect(session).await?;
    let mut request = QuorateClusterRetirement::default();
    request.name = name.clone();
    request.undo = args.undo;
    if args.undo {
        let known = status(&client, session).await?;
        if !known.retired.contains(name) && member_called(&known, name).is_none() {
            return Err(Failure::new(format!("{name:?} is not retired; see `cluster status`")));
        }
        return client.send(session.within(), &request).await.map_err(explain_refusal);
    }
    let deadline = Instant::now() + args.wait;
    await_spare(&client, session, name, deadline.min(Instant::now() + ARRIVAL_MAX)).await?;
    // The spare may have come after the first list of members.
    let client = connect(session).await?;
    let mut last = client.send(session.within(), &request).await.map_err(explain_refusal)?;
    let mut shown = String::new();
    while member_called(&last, name).is_some() {
        if Instant::now() >= deadline {
            return Err(unfinished(name, &last));
        }
        if shown != last.next {
            shown.clone_from(&last.next);
            eprintln!("The cluster {}.", shown.escape_debug());
        }
        sleep(POLL_INTERVAL).await;
        last = status(&client, session).await.ok().filter(|new| new.is_active).unwrap_or(last);
    }
    eprintln!("{name} is retired, and can be stopped. Take it out of --join and of all endpoints.");
    Ok(last)
}

/// Connects to the other members, too, because the retired one stops answering.
async fn connect(session: &Session) -> Result<Client, Failure> {
    let client = session.client().await?;
    let mut endpoints = session.endpoints().await?;
    let listed = client.send(session.within(), &MemberListRequest::default()).await?;
    endpoints.extend(listed.members.into_iter().flat_map(|member| member.client_ur_ls));
    session.client_at(&endpoints).await
}

async fn status(client: &Client, session: &Session) -> Result<QuorateClusterStatus, Failure> {
    client.send(session.within(), &QuorateClusterRequest::default()).await.map_err(explain)
}

fn member_called<'a>(
    status: &'a QuorateClusterStatus,
    name: &str,
) -> Option<&'a QuorateClusterMember> {
    status.members.iter().find(|member| is_meant(member, name))
}

fn is_meant(member: &QuorateClusterMember, word: &str) -> bool {
    member.name == word || format!("{:x}", member.id) == word
}

/// Refuses a name that several machines have, such as a dead one and its successor.
fn check_unique(status: &QuorateClusterStatus, name: &str) -> Result<(), Failure> {
    let named = status.members.iter().filter(|member| is_meant(member, name));
    let choices: Vec<String> = named
        .filter(|member| !member.peer_urls.is_empty())
        .map(|member| {
            let QuorateClusterMember { id, role, peer_urls, condition, .. } = member;
            format!("\n  {id:x}  {role} at {}: {condition}", peer_urls.join(","))
        })
        .collect();
    if choices.len() < 2 {
        return Ok(());
    }
    let choices = choices.concat();
    Err(Failure::new(format!("several machines are called {name}; retire one by its ID:{choices}")))
}

/// Whether the machine has a vote that no other machine could take.
fn lacks_spare(status: &QuorateClusterStatus, name: &str) -> bool {
    let Some(own) = member_called(status, name) else { return false };
    if !own.is_automatic || own.role == "spare" {
        return false;
    }
    let stays = |member: &&QuorateClusterMember| {
        let mut leaving = status.retired.iter().map(String::as_str).chain([name]);
        member.role != "learner" && !leaving.any(|word| is_meant(member, word))
    };
    status.members.iter().filter(stays).count() < status.voters_wanted as usize
}

async fn await_spare(
    client: &Client,
    session: &Session,
    name: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut has_said = false;
    loop {
        let known = status(client, session).await?;
        check_unique(&known, name)?;
        if !lacks_spare(&known, name) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(format!(
                "no spare can take the vote of {name}, so nothing is changed. Start another \
                 machine with --join, or run `cluster resize` first"
            )));
        }
        if !std::mem::replace(&mut has_said, true) {
            eprintln!("Waiting for a spare.");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn unfinished(name: &str, last: &QuorateClusterStatus) -> Failure {
    if !last.retired.iter().any(|retired| retired == name) {
        return Failure::new(format!("somebody has readmitted {name}, so do not stop it"));
    }
    Failure::new(format!(
        "{name} is still a member, so do not stop it yet: the cluster {}. The retirement goes on. \
         Repeat the command to wait for it, or add --undo",
        last.next
    ))
}

fn explain_refusal(error: CallError) -> Failure {
    match error {
        CallError::Refused(status) if status.code() == Code::Unimplemented => {
            Failure::new("a member runs an earlier release; upgrade all members first")
        }
        CallError::Refused(status) if status.code() == Code::FailedPrecondition => {
            Failure::new(status.message())
        }
        other => explain(other),
    }
}
