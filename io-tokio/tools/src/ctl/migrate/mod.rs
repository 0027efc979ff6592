//! `migrate`: replaces the members of a running cluster one by one, from etcd to Quorate or back.
//!
//! ```text
//!   survey ──> next step ──> told              each call looks anew, and does at most one step:
//!                  └──--do──> done             an operator can stop after any of them
//! ```

mod flags;
mod step;
mod survey;

use std::ffi::OsString;

use clap::{Args, ValueEnum};
use quorate_proto::etcdserverpb::{
    MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MoveLeaderRequest,
};

use super::client::{Connection, Repeat};
use super::member::{added, check_url, split};
use super::{QUORATE_CTL, Session};
use crate::command_line::{self, Failure};
use step::Step;
use survey::Survey;

/// What `--help` says.
pub(super) const ABOUT: &str = "\
Replaces the members of a running cluster one by one, from etcd to Quorate or back

Shows all members and the next step, and checks whether it is safe. With --do, does this one step.
Clients stay connected to the members that remain.";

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
    size: Option<usize>,
    #[arg(value_name = "")]
    words: Vec<OsString>,
}

/// Runs `migrate`.
pub(super) async fn migrate(asked: Arguments, session: &Session) -> Result<(), Failure> {
    if !asked.words.is_empty() {
        return Err(Failure::words("migrate command accepts no arguments"));
    }
    let survey = Survey::take(session).await?;
    command_line::print(survey.to_string().as_bytes())?;
    let step = step::next(&survey, asked.to, asked.size).map_err(refused)?;
    let told = step.tell(&survey, asked.to);
    if !asked.does || matches!(step, Step::Start(_) | Step::Nothing) {
        let again = match step {
            Step::Nothing | Step::Start(_) => String::new(),
            Step::Add => again(&asked, " --name NAME --peer-urls URL"),
            _ => again(&asked, ""),
        };
        return command_line::print(format!("\nnext: {told}\n{again}").as_bytes());
    }
    flags::check_leases(&survey, session).await?;
    let done = act(&step, &asked, session).await?;
    command_line::print(format!("\ndone: {told}\n{done}").as_bytes())
}

fn refused(why: String) -> Failure {
    Failure::new(format!("cannot continue the migration: {why}"))
}

/// The command that does the step.
fn again(asked: &Arguments, more: &str) -> String {
    let to = if asked.to == Program::Etcd { " --to etcd" } else { "" };
    let size = asked.size.map_or(String::new(), |size| format!(" --size {size}"));
    format!("      {QUORATE_CTL} migrate{to}{size}{more} --do\n")
}

/// Does one step, and returns what to know about it.
async fn act(step: &Step, asked: &Arguments, session: &Session) -> Result<String, Failure> {
    let within = session.within();
    match *step {
        Step::Add => {
            if asked.name.is_empty() {
                return Err(Failure::words("name the new member with --name and --peer-urls"));
            }
            let peer_ur_ls = split(&asked.peer_urls)?;
            peer_ur_ls.iter().try_for_each(|url| check_url(url))?;
            let request = MemberAddRequest { peer_ur_ls, is_learner: true };
            let adding = async |line: Connection| line.cluster().member_add(request.clone()).await;
            let answer = session.ask(within, Repeat::Never, adding).await?;
            let program = asked.to.name();
            let told = added(&answer, &asked.name, &asked.peer_urls);
            return Ok(format!(
                "{told}\nStart {program} with these settings, then run `migrate` again.\n"
            ));
        }
        Step::Promote(id) => {
            let request = MemberPromoteRequest { id };
            let promoting = async |line: Connection| line.cluster().member_promote(request).await;
            session.ask(within, Repeat::Never, promoting).await?;
        }
        Step::Remove(id) => {
            let request = MemberRemoveRequest { id };
            let removing = async |line: Connection| line.cluster().member_remove(request).await;
            session.ask(within, Repeat::Never, removing).await?;
        }
        Step::MoveLeader { ref from, to: target_id } => {
            let client = session.client().await?.at(from);
            let request = MoveLeaderRequest { target_id };
            let moving = async |line: Connection| line.maintenance().move_leader(request).await;
            client.call(within, Repeat::Never, moving).await?;
        }
        Step::Start(_) | Step::Nothing => {}
    }
    Ok(String::new())
}
