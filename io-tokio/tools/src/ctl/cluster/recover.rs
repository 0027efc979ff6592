//! `cluster recover`: makes a running member the only voter, after its majority is lost.
//!
//! The command only finds the member, and waits. That member decides whether it may be recovered.

use std::time::Duration;

use clap::Args;
use http::StatusCode;
use quorate_io_tokio::client::internal::PageError;
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use tokio::time::{Instant, sleep, timeout};

use super::views::{LOGIN_ADVICE, View, Views, has_leader};
use crate::client::{Client, Session};
use crate::command_line::Failure;
use crate::command_line::flags::duration;

/// Each round costs every machine a handshake.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit of the request, during which the member asks all others, also dead ones.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Shortest time for which a recovered member's start is awaited.
const START_MIN: Duration = Duration::from_secs(120);

/// Operands and flags of `cluster recover`.
#[derive(Args, Debug)]
pub(crate) struct Arguments {
    #[arg(value_name = "[name]")]
    names: Vec<String>,
    /// recover although silent voters or the backup may have newer data, which is then lost
    #[arg(long)]
    force: bool,
    /// time limit of waiting until the lost voters' machines answer with empty disks
    #[arg(long, default_value = "2m", value_parser = duration)]
    wait: Duration,
}

/// Why a round has recovered nobody.
enum Obstacle {
    Passing(String),
    Final(String),
}

pub(super) async fn run(
    args: &Arguments,
    session: &Session,
) -> Result<QuorateClusterStatus, Failure> {
    if args.names.len() > 1 {
        return Err(Failure::usage("name one member, or none for that with the newest data"));
    }
    let client = session.unconnected().await?.quiet();
    let (since, mut shown) = (Instant::now(), String::new());
    loop {
        let views = Views::collect(&client, session).await;
        if let Some(status) = confirm_leader(&views, session).await {
            eprintln!("The cluster has a leader, so it needs no recovery.");
            return Ok(status);
        }
        let why = match request(args, &views).await {
            Ok(view) => return await_leader(view, args.wait.max(START_MIN), session).await,
            Err(Obstacle::Passing(why)) if since.elapsed() < args.wait => why,
            Err(Obstacle::Passing(why) | Obstacle::Final(why)) => {
                let text = format!("cannot recover: {why}\n{}", views.failures());
                return Err(Failure::new(text.trim_end()));
            }
        };
        if why != shown {
            eprintln!("Waiting: {why}");
            shown = why;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

/// Returns the status if a quorum answers a read. A leader keeps its role for a moment after it has
/// lost its majority.
async fn confirm_leader(views: &Views, session: &Session) -> Option<QuorateClusterStatus> {
    let View { client, status } = views.best().filter(|view| has_leader(&view.status))?;
    let code = timeout(session.globals.command_timeout, read(client)).await.ok()??;
    code.is_success().then(|| status.clone())
}

async fn read(client: &Client) -> Option<StatusCode> {
    client.dialer().status(client.urls().first()?, "/readyz/linearizable_read").await.ok()
}

/// Asks the chosen member to recover, and returns it if it has agreed.
async fn request<'a>(args: &Arguments, views: &'a Views) -> Result<&'a View, Obstacle> {
    let chosen = choose(args, views);
    if chosen.is_err() && views.failed.iter().any(|failed| failed.needs_login) {
        return Err(Obstacle::Final(format!("a member asks for a user; {LOGIN_ADVICE}")));
    }
    if views.are_all_refused() {
        return Err(Obstacle::Final("all endpoints refuse this client".to_owned()));
    }
    let view = chosen.map_err(Obstacle::Passing)?;
    let name = &view.status.leaderless_name;
    let command = if args.force { "recover-by-force" } else { "recover" };
    let unknown = |why: &str| {
        Obstacle::Final(format!(
            "{name} has not confirmed the request ({why}); `cluster status` shows whether it leads"
        ))
    };
    match timeout(REQUEST_MAX, view.client.cluster_page(command)).await {
        Ok(Ok(_)) => Ok(view),
        Ok(Err(PageError::Refused(StatusCode::FORBIDDEN, why))) => {
            Err(Obstacle::Final(format!("{why}. It needs the role root; {LOGIN_ADVICE}")))
        }
        Ok(Err(PageError::Refused(StatusCode::CONFLICT, why))) => Err(Obstacle::Final(why)),
        Ok(Err(PageError::Refused(_, why) | PageError::Unreachable(why))) => {
            Err(Obstacle::Passing(format!("{name}: {why}")))
        }
        Ok(Err(other)) => Err(unknown(&other.to_string())),
        Err(_) => Err(unknown("no answer")),
    }
}

/// Finds the named member, or the one that all machines take for the newest.
fn choose<'a>(args: &Arguments, views: &'a Views) -> Result<&'a View, String> {
    let best = &views.best().ok_or("no endpoint answers")?.status;
    if has_leader(best) {
        return Err("a member names a leader, but its /readyz does not confirm that".to_owned());
    }
    let newest = views.answered.iter().map(|view| &view.status.newest_name);
    let mut newest: Vec<&String> = newest.filter(|name| !name.is_empty()).collect();
    newest.dedup();
    let name = match (args.names.first(), newest.as_slice()) {
        (Some(name), _) | (None, &[name]) => name,
        (None, []) => {
            return Err(format!("no member with data answers. The cluster {}", best.next));
        }
        (None, [first, second, ..]) => {
            return Err(format!(
                "the machines disagree whether {first} or {second} has the newest data; let them \
                 reach each other, or name one"
            ));
        }
    };
    let found = views.answered.iter().find(|view| view.status.leaderless_name == *name);
    found.ok_or_else(|| format!("no endpoint answers as {name}; add its client URL to --endpoints"))
}

async fn await_leader(
    member: &View,
    wait: Duration,
    session: &Session,
) -> Result<QuorateClusterStatus, Failure> {
    let (name, since) = (&member.status.leaderless_name, Instant::now());
    eprintln!("{name} starts again as the only voter.");
    while since.elapsed() < wait {
        sleep(ROUND_INTERVAL).await;
        let views = Views::collect(&member.client, session).await;
        if let Some(status) = confirm_leader(&views, session).await {
            eprintln!(
                "{name} is recovered. Check the data: the last writes may be missing. Their \
                 revisions are used again, so restart clients that watch or cache. Other voters \
                 that still have data now stop: move their data directories away, or delete their \
                 volumes. Empty machines with --join come back by themselves, others with `member \
                 add`."
            );
            return Ok(status);
        }
    }
    Err(Failure::new(format!("{name} does not lead after {wait:?}; its log says why")))
}
