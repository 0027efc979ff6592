//! `migrate`: replaces the members of a running cluster one by one, from etcd to Quorate or back.
//!
//! ```text
//!   survey ──> check before ──> check afterwards ──> next step ──> printed
//!              (each etcd)      (each new member)        └──--do──> done
//! ```
//!
//! Each call surveys anew, and does at most one step, so an operator can stop after any of them.

mod after;
mod before;
mod checks;
mod flags;
mod hashes;
mod process;
mod record;
mod step;
mod survey;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use quorate_proto::etcdserverpb::{
    MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MoveLeaderRequest,
    QuorateClusterRequest,
};

use super::QUORATE_CTL;
use super::member::{added, check_url, split};
use crate::client::{Calls as _, Session};
use crate::command_line::{self, Failure};
use step::Step;
use survey::{Survey, SurveyedMember};

/// What `--help` says.
pub(super) const ABOUT: &str = "\
Replaces the members of a running cluster one by one, from etcd to Quorate or back

Shows all members and the next step, and checks whether it is safe. With --do, does this one step.
Run it as root on each etcd's machine before you stop that etcd: it then says what Quorate would do
differently with etcd's settings and data. Run it there again afterwards, to compare the new member.

With --in-place, each member keeps its host, name and URLs, and clients stay connected to the
others. --all-at-once does the same with a short downtime, also for etcd 3.4 and 3.5. Otherwise a
new member is added before an old one is removed.";

const START: &str = "start Quorate with etcd's settings, and any changes that the table names";

/// A server program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Program {
    /// etcd
    Etcd,
    /// Quorate
    Quorate,
}

impl Program {
    const fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "Quorate",
        }
    }
}

/// Flags of `migrate`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// program that all members run after the migration
    #[arg(long, value_enum, default_value = "quorate")]
    to: Program,
    /// do the next step
    #[arg(long = "do")]
    does: bool,
    /// name of the member to add
    #[arg(long, default_value = "")]
    name: String,
    /// peer URLs of the member to add, separated by commas
    #[arg(long, default_value = "")]
    peer_urls: String,
    /// number of voting members after the migration; required if it is even
    #[arg(long)]
    size: Option<NonZeroUsize>,
    /// replace etcd by Quorate on the same host, with the same name, URLs and data
    #[arg(long = "in-place", conflicts_with_all = ["name", "peer_urls", "size"])]
    is_in_place: bool,
    /// like --in-place, but stop all members together, as etcd 3.4 and 3.5 need it
    #[arg(long = "all-at-once", conflicts_with_all = ["name", "peer_urls", "size", "member"])]
    is_all_at_once: bool,
    /// name or ID of the member to remove or replace next (default: a follower)
    #[arg(long)]
    member: Option<String>,
}

/// Runs `migrate`.
pub(super) async fn migrate(args: Arguments, session: &Session) -> Result<(), Failure> {
    let survey = Survey::take(session).await?;
    command_line::print(survey.to_string().as_bytes())?;
    check_no_spare(&survey, session).await?;
    if args.to == Program::Quorate {
        compare_with_etcd(&survey, &args, session).await?;
    }
    let step = step::next(&survey, &args).map_err(refused)?;
    let text = step.describe(&survey, args.to);
    if args.does && !matches!(step, Step::Start(_) | Step::AdoptAll | Step::Nothing) {
        flags::check_leases(&survey, session).await?;
    }
    if !args.does || step.needs_operator() {
        let lines = instructions(&step, &survey, &args);
        let lines: Vec<String> = lines.iter().map(|line| format!("      {line}\n")).collect();
        return command_line::print(format!("\nnext: {text}\n{}", lines.concat()).as_bytes());
    }
    let done = act(&step, &survey, &args, session).await?;
    command_line::print(format!("\ndone: {text}\n{done}").as_bytes())
}

/// Prints the checks before and afterwards, and refuses to go on if one of them fails.
async fn compare_with_etcd(
    survey: &Survey,
    args: &Arguments,
    session: &Session,
) -> Result<(), Failure> {
    let client = session.client().await?.quiet();
    let table = before::Table::examine(&client, survey, args.is_all_at_once).await;
    command_line::print(table.to_string().as_bytes())?;
    let check = after::Check { client: &client, survey, within: session.within() };
    let mut lines = check.run().await.map_err(refused)?;
    let mut old = survey.members.iter().filter(|it| it.runs(Program::Etcd)).peekable();
    let is_hidden = old.peek().is_some() && old.all(|member| member.local.is_none());
    if is_hidden && survey.members.iter().any(|member| member.runs(Program::Quorate)) {
        lines.push(
            "not compared: the limits, --auth-token and --client-cert-auth that etcd has from \
             variables or a file; run this command as root on a machine of etcd"
                .to_owned(),
        );
    }
    if !lines.is_empty() {
        command_line::print(format!("\n{}\n", lines.join("\n")).as_bytes())?;
    }
    // New members have settings and disks of their own.
    if args.is_in_place || args.is_all_at_once { table.check().map_err(refused) } else { Ok(()) }
}

/// Refuses to promote or remove a spare, because a cluster with `--join` would undo either.
async fn check_no_spare(survey: &Survey, session: &Session) -> Result<(), Failure> {
    // Beside a member of etcd, a cluster changes nothing by itself.
    let has_etcd = survey.members.iter().any(|member| member.runs(Program::Etcd));
    if has_etcd || !survey.members.iter().any(|member| member.is_learner) {
        return Ok(());
    }
    // Releases that lack this call have no spares.
    let status = session.send(session.within(), &QuorateClusterRequest::default()).await;
    let Some(status) = status.ok().filter(|status| status.is_active) else { return Ok(()) };
    match status.members.iter().find(|member| member.role == "spare") {
        Some(spare) => Err(refused(format!(
            "{} is a spare, and the cluster manages its members by itself: see `cluster status`. \
             To go back to etcd, first stop the spares, and remove them with `member remove`",
            spare.name
        ))),
        None => Ok(()),
    }
}

fn refused(why: String) -> Failure {
    Failure::new(format!("cannot continue the migration: {why}"))
}

/// How the operator does a step.
fn instructions(step: &Step, survey: &Survey, args: &Arguments) -> Vec<String> {
    let member = |id: u64| survey.members.iter().find(move |member| member.id == id);
    let voters = survey.voters().count();
    match *step {
        Step::Add => {
            let mut lines = vec![again(args, " --name NAME --peer-urls URL")];
            if args.to == Program::Quorate && survey.voters().any(|it| it.runs(Program::Etcd)) {
                lines.push(format!("or keep names and URLs: {QUORATE_CTL} migrate --in-place"));
            }
            lines
        }
        Step::Start(id) => {
            let started = member(id).filter(|member| member.error.is_some());
            started.map(checks::silence).into_iter().collect()
        }
        Step::Adopt(id) => member(id).map(|member| adoption(member, voters)).unwrap_or_default(),
        Step::AdoptAll => adoption_of_all(survey),
        Step::Nothing if voters.is_multiple_of(2) && args.size.is_none() => {
            let more = voters + 1;
            vec![format!(
                "{more} members would survive one more failure; add one with --size {more}"
            )]
        }
        Step::Nothing => Vec::new(),
        Step::Promote(_) | Step::MoveLeader { .. } | Step::Remove(_) => vec![again(args, "")],
    }
}

/// How a member is replaced in place.
fn adoption(member: &SurveyedMember, voters: usize) -> Vec<String> {
    let stops = if voters < 3 && !member.is_learner { "; the cluster stops with it" } else { "" };
    let again = format!("{QUORATE_CTL} migrate --in-place");
    let examine = format!("run `{again}` there as root, to examine its settings and its disk");
    let steps = [format!("stop etcd{stops}"), adopt_command(member), START.to_owned(), again];
    numbered(member.local.is_none().then_some(examine).into_iter().chain(steps))
}

fn adoption_of_all(survey: &Survey) -> Vec<String> {
    let old = || survey.members.iter().filter(|member| member.runs(Program::Etcd));
    let again = format!("{QUORATE_CTL} migrate --all-at-once");
    let mut steps = Vec::new();
    if old().any(|member| member.local.is_none()) {
        steps.push(format!("run `{again}` on each machine as root, to examine its settings"));
    }
    steps.push("stop the clients, and then each etcd with SIGTERM".to_owned());
    steps.extend(old().map(|member| format!("on {}: {}", member.name, adopt_command(member))));
    steps.extend([format!("on each machine, {START}"), again]);
    numbered(steps)
}

fn numbered(steps: impl IntoIterator<Item = String>) -> Vec<String> {
    (1..).zip(steps).map(|(number, step)| format!("{number}. {step}")).collect()
}

/// The command that adopts a member, with its own paths as far as they are known.
fn adopt_command(member: &SurveyedMember) -> String {
    let argument = |flag| member.flags.argument(flag).map(PathBuf::from);
    let shown = || {
        (argument("data-dir").unwrap_or("DATA-DIR".into()), argument("wal-dir").unwrap_or_default())
    };
    let found = member.local.as_ref().and_then(before::directories_to_adopt);
    let (data_dir, wal_dir) = found.unwrap_or_else(shown);
    let mut command = format!("quorate utl adopt {}", shell_word(&data_dir));
    if !wal_dir.as_os_str().is_empty() {
        command += &format!(" --wal-dir {}", shell_word(&wal_dir));
    }
    if member.local.is_some() && data_dir.join("member").is_symlink() {
        command += " --data-dir NEW-DIR";
    }
    command
}

/// Quotes a path for a shell, unless it is one plain word.
fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|it| it.is_alphanumeric() || "/._-:".contains(it));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The command that does the step.
fn again(args: &Arguments, more: &str) -> String {
    let to = if args.to == Program::Etcd { " --to etcd" } else { "" };
    let way = if args.is_in_place { " --in-place" } else { "" };
    let size = args.size.map_or(String::new(), |size| format!(" --size {size}"));
    let member = args.member.as_ref().map_or(String::new(), |name| format!(" --member {name}"));
    format!("{QUORATE_CTL} migrate{to}{way}{size}{member}{more} --do")
}

/// Does one step, and returns what to know about it.
async fn act(
    step: &Step,
    survey: &Survey,
    args: &Arguments,
    session: &Session,
) -> Result<String, Failure> {
    let within = session.within();
    match *step {
        Step::Add => {
            if args.name.is_empty() {
                return Err(Failure::usage("name the new member with --name and --peer-urls"));
            }
            let peer_ur_ls = split(&args.peer_urls)?;
            peer_ur_ls.iter().try_for_each(|url| check_url(url))?;
            let request = MemberAddRequest { peer_ur_ls, is_learner: true };
            let answer = session.send(within, &request).await?;
            let program = args.to.name();
            let text = added(&answer, &args.name, &args.peer_urls);
            let old = survey.voters().min_by_key(|it| (it.runs(args.to), it.local.is_none()));
            let flags = old.map(|old| old.flags.to_arguments()).unwrap_or_default();
            return Ok(format!(
                "{text}\nOther members have: {flags}\n\
                 Start {program} with these settings, then run `migrate` again.\n"
            ));
        }
        Step::Promote(id) => {
            session.send(within, &MemberPromoteRequest { id }).await?;
        }
        Step::Remove(id) => {
            // The removed member itself may stop before it has answered.
            let others = survey.voters().filter(|it| it.id != id && it.status.is_some());
            let other = others.max_by_key(|it| it.is_leader());
            let other = other.ok_or_else(|| refused("no other member answers".into()))?;
            let client = session.client().await?.at(&other.url);
            client.send_once(within, &MemberRemoveRequest { id }).await?;
        }
        Step::MoveLeader { ref from, to: target_id } => {
            let client = session.client().await?.at(from);
            client.send_once(within, &MoveLeaderRequest { target_id }).await?;
        }
        Step::Start(_) | Step::Adopt(_) | Step::AdoptAll | Step::Nothing => {}
    }
    Ok(String::new())
}
