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
    /// the member's name or ID; by default the one with the newest data
    #[arg(value_name = "[name]")]
    names: Vec<String>,
    /// recover although silent voters or the backup may have newer data, which is then lost; with
    /// a name, also although a member that answers has newer data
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
    let since = Instant::now();
    let mut shown = String::new();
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
    let view = chosen?;
    let name = &view.status.leaderless_name;
    // An earlier release shows no ID, and knows only one kind of force.
    let command = match args.force {
        false => "recover",
        true if args.names.is_empty() && view.status.leaderless_id != 0 => {
            "recover-newest-by-force"
        }
        true => "recover-by-force",
    };
    let unknown = |why: &str| {
        Obstacle::Final(format!(
            "{name} has not confirmed the request ({why}); `cluster status` shows whether it leads"
        ))
    };
    match timeout(REQUEST_MAX, view.client.cluster_page(command)).await {
        Ok(Ok(_)) => Ok(view),
        Ok(Err(
            PageError::NeedsLogin(why)
            | PageError::WrongPort(why)
            | PageError::Refused(StatusCode::FORBIDDEN, why),
        )) => Err(Obstacle::Final(format!("{why}. It needs the role root; {LOGIN_ADVICE}"))),
        Ok(Err(PageError::Refused(StatusCode::CONFLICT, why))) => Err(Obstacle::Final(why)),
        Ok(Err(PageError::Refused(_, why) | PageError::Unreachable(why))) => {
            Err(Obstacle::Passing(format!("{name}: {why}")))
        }
        Ok(Err(other)) => Err(unknown(&other.to_string())),
        Err(_) => Err(unknown("no answer")),
    }
}

/// Finds the named member, or the one that all machines take for the newest.
fn choose<'a>(args: &Arguments, views: &'a Views) -> Result<&'a View, Obstacle> {
    let passing = |why: &str| Obstacle::Passing(why.to_owned());
    let best = &views.best().ok_or_else(|| passing("no endpoint answers"))?.status;
    if has_leader(best) {
        return Err(passing("a member names a leader, but its /readyz does not confirm that"));
    }
    let Some(word) = args.names.first() else {
        return find_newest(best, views).map_err(Obstacle::Passing);
    };
    let named = find_named(word, views)?;
    // The member itself cannot compare its data with that of a machine which it does not reach.
    if !args.force {
        agree_on_newest(views).map_err(Obstacle::Passing)?;
    }
    Ok(named)
}

fn find_named<'a>(word: &str, views: &'a Views) -> Result<&'a View, Obstacle> {
    let is_meant = |name: &str, id: u64| name == word || (id != 0 && format!("{id:x}") == word);
    let answers = |view: &&View| is_meant(&view.status.leaderless_name, view.status.leaderless_id);
    let mut found: Vec<&View> = views.answered.iter().filter(answers).collect();
    // An empty machine may have taken the name over.
    found.sort_by_key(|view| (view.status.voters == 0, view.status.leaderless_id));
    found.dedup_by_key(|view| view.status.leaderless_id);
    let mut rows = views.answered.iter().flat_map(|view| &view.status.members);
    match found[..] {
        [_, second, ..] if second.status.voters > 0 => Err(Obstacle::Final(format!(
            "several members are called {word}; name one by its ID in `cluster status`"
        ))),
        [view, ..] => Ok(view),
        [] if views.best().is_some_and(|view| view.status.voters > 0)
            && !rows.any(|row| is_meant(&row.name, row.id)) =>
        {
            Err(Obstacle::Final(format!("no member is called {word:?}; see `cluster status`")))
        }
        [] => Err(Obstacle::Passing(missing_endpoint(word))),
    }
}

/// Whether that is the member which this status takes for the newest.
fn is_newest(status: &QuorateClusterStatus, name: &str, id: u64) -> bool {
    // An earlier release tells only names.
    name == status.newest_name && (id == status.newest_id || id == 0 || status.newest_id == 0)
}

/// A status that names the newest member, if all that name one agree.
fn agree_on_newest(views: &Views) -> Result<Option<&QuorateClusterStatus>, String> {
    let statuses = views.answered.iter().map(|view| &view.status);
    let mut choices = statuses.filter(|status| !status.newest_name.is_empty());
    let Some(first) = choices.clone().max_by_key(|status| status.newest_id != 0) else {
        return Ok(None);
    };
    let Some(other) = choices.find(|it| !is_newest(first, &it.newest_name, it.newest_id)) else {
        return Ok(Some(first));
    };
    let [first, other] =
        [first, other].map(|it| format!("{} ({:x})", it.newest_name, it.newest_id));
    Err(format!(
        "the machines disagree whether {first} or {other} has the newest data. Let them reach each \
         other. Or compare them with `quorate utl recover --dry-run`, name one, and add --force"
    ))
}

fn find_newest<'a>(best: &QuorateClusterStatus, views: &'a Views) -> Result<&'a View, String> {
    let choice = agree_on_newest(views)?
        .ok_or_else(|| format!("no member with data answers. The cluster {}", best.next))?;
    let is_chosen = |view: &&View| {
        let QuorateClusterStatus { voters, leaderless_name, leaderless_id, .. } = &view.status;
        *voters > 0 && is_newest(choice, leaderless_name, *leaderless_id)
    };
    views.answered.iter().find(is_chosen).ok_or_else(|| missing_endpoint(&choice.newest_name))
}

fn missing_endpoint(name: &str) -> String {
    format!("no endpoint answers as {name}; add its client URL to --endpoints")
}

async fn await_leader(
    member: &View,
    wait: Duration,
    session: &Session,
) -> Result<QuorateClusterStatus, Failure> {
    let name = &member.status.leaderless_name;
    let since = Instant::now();
    eprintln!("{name} starts again as the only voter.");
    while since.elapsed() < wait {
        sleep(ROUND_INTERVAL).await;
        let views = Views::collect(&member.client, session).await;
        if let Some(status) = confirm_leader(&views, session).await {
            eprintln!(
                "{name} is recovered. Check the data: the last writes may be missing. The revision \
                 is raised, so clients that watch are told to list again. Other voters that still \
                 have data now stop: move their data directories away, or delete their volumes. \
                 Empty machines with --join come back by themselves, others with `member add`."
            );
            return Ok(status);
        }
    }
    Err(Failure::new(format!("{name} does not lead after {wait:?}; its log says why")))
}
