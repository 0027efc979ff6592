//! The command-line client for servers with etcd's API.
//!
//! ```text
//! $ quorate ctl put greeting hello           the same as: etcdctl put greeting hello
//! OK
//! $ quorate ctl get greeting -w json
//! {"header":{"cluster_id":...},"kvs":[{"key":"Z3JlZXRpbmc=",...}],"count":1}
//! $ quorate ctl watch greeting -- sh -c 'echo it changed'
//! $ quorate ctl top                          live view of members, lag and rates
//! $ quorate ctl usage                        the prefixes that fill the store
//! $ quorate ctl undo greeting --to-rev 7     puts the value of revision 7 back
//! $ quorate ctl migrate                      from etcd to Quorate, member by member
//! ```
//!
//! Called as `etcdctl`, it does the same. It has that tool's commands, flags, variables and
//! formats. Its output is the same byte for byte, except for help texts.
//!
//! ```text
//!   words ──cli──> a command's module ──client──> a server
//!   ETCDCTL_* ─┘         └─────────────print────> stdout
//! ```
//!
//! Invariants
//! - Exit codes are etcdctl's: 1 for failures, 2 for connections, 3 for invalid input, 4 for
//!   unsupported values and formats, 5 for interrupted commands, 128 for wrong arguments.
//! - Unsupported flags and values are refused, never ignored.
//! - Every command's flags are declared in its module; help, completions and manual pages use
//!   these declarations.
//!
//! Deliberately absent: transport logs with `--debug`.
//!
//! See etcd v3.7.1 `etcdctl/ctlv3/`

mod alarms;
mod auth;
mod cli;
mod cluster;
mod delete;
mod election;
mod endpoint;
mod exec;
mod get;
mod lease;
mod limit;
mod line;
mod lock;
mod log_level;
mod manual;
mod member;
mod migrate;
mod mirror;
mod number;
mod past;
mod print;
mod put;
mod role;
mod save;
pub(crate) mod supervisor;
mod top;
mod txn;
mod usage;
mod user;
mod watch;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::version;
use quorate_tools_base::check;

use cli::{Arguments, Command};

use crate::client::Session;
use crate::command_line::help::Reply;
use crate::command_line::mistakes::match_words;
use crate::command_line::{self, Failure, signals};
use crate::registry::{maintenance, services};

/// The name of etcd's own tool.
const ETCDCTL: &str = "etcdctl";
/// Our own.
const QUORATE_CTL: &str = "quorate ctl";

/// Returns the words for this tool, if it was called; the first is its name.
pub fn called(program: &str, words: &[OsString]) -> Option<Vec<OsString>> {
    if program.rsplit('/').next() == Some(ETCDCTL) {
        return Some([&[ETCDCTL.into()], words].concat());
    }
    let (first, rest) = words.split_first()?;
    (first == "ctl").then(|| [&[QUORATE_CTL.into()], rest].concat())
}

/// The declared commands and flags, under one of the tool's names. As `etcdctl` it hides what
/// etcdctl does not have.
pub(crate) fn declared(name: &'static str) -> clap::Command {
    let hide = |command: clap::Command| command.hide(name == ETCDCTL);
    let own = [
        "clients",
        "cluster",
        "diff",
        "history",
        "limit",
        "log-level",
        "maintenance",
        "migrate",
        "services",
        "top",
        "undo",
        "usage",
    ];
    let root =
        own.iter().fold(Arguments::command().name(name), |root, it| root.mut_subcommand(it, hide));
    command_line::flags::as_go(root)
}

/// Runs the tool; the first word is its name.
pub fn main(words: &[OsString]) -> ExitCode {
    let is_etcds = words.first().is_some_and(|word| word == ETCDCTL);
    let root = declared(if is_etcds { ETCDCTL } else { QUORATE_CTL });
    let called = if is_etcds { Called::Etcd } else { Called::Quorate };
    let words = command_line::flags::behind_commands(&root, words);
    let reply = match match_words(&root, &words, called) {
        Ok(matches) => match run(&root, &matches, &words, called) {
            Ok(reply) => reply,
            Err(failure) => return failure.end(),
        },
        Err(error) => manual::of(&root).complain(&words[1..], &error),
    };
    reply.print()
}

/// Runs a command. Returns the text of commands that only print help or versions.
fn run(
    root: &clap::Command,
    matches: &ArgMatches,
    words: &[OsString],
    called: Called,
) -> Result<Reply, Failure> {
    let manual = manual::of(root);
    let reply = |out| Ok(Reply { out, ..Reply::default() });
    let here = || reply(manual.help(&manual.locate(&words[1..])));
    let args =
        Arguments::from_arg_matches(matches).map_err(|error| Failure::new(error.to_string()))?;
    let Some(command) = args.command.filter(|_| !args.help) else { return here() };
    match command {
        Command::Help(topic) => return Ok(manual::about(&manual, &topic)),
        Command::Options(_) => {
            let what = "The following options can be passed to any command:";
            return reply(format!("{what}\n\n{}", manual.options()));
        }
        Command::Version(_) => {
            let etcd = version::ETCD;
            let api = version::minor(version::ETCD);
            return reply(format!("etcdctl version: {etcd}\nAPI version: {api}\n"));
        }
        Command::Completion(operands) => {
            return reply(crate::completion::complete(root, &operands)?);
        }
        _ => {}
    }
    let is_group = matches.subcommand().is_some_and(|(name, below)| {
        let declared = root.find_subcommand(name);
        declared.is_some_and(|it| it.has_subcommands()) && below.subcommand_name().is_none()
    });
    if is_group && !matches!(command, Command::Limit { .. }) {
        return here();
    }
    let runtime = command_line::runtime()?;
    let session = Session::called_as(called, matches)?;
    let ends_in_separator = words.last().is_some_and(|last| last == "--");
    runtime.block_on(work(command, &session, ends_in_separator)).map(|()| Reply::default())
}

/// Runs a command that needs a server.
async fn work(command: Command, session: &Session, ends_in_separator: bool) -> Result<(), Failure> {
    match command {
        Command::Get(args) => get::get(args, session).await,
        Command::Put(args) => put::put(args, session).await,
        Command::Del(args) => delete::delete(args, session).await,
        Command::Txn(args) => txn::txn(args, session).await,
        Command::Compaction(args) => put::compact(args, session).await,
        Command::Watch(args) => watch::watch(args, ends_in_separator, session).await,
        Command::Lease { command: Some(args) } => lease::run(args, session).await,
        Command::Alarm { command: Some(args) } => endpoint::alarm(args, session).await,
        Command::Defrag(args) => endpoint::defragment(args, session).await,
        Command::Endpoint { scope, command: Some(args) } => {
            endpoint::run(args, &scope, session).await
        }
        Command::MoveLeader(operands) => member::move_leader(&operands, session).await,
        Command::Member { command: Some(args) } => member::run(args, session).await,
        Command::Snapshot { command: Some(args) } => endpoint::snapshot(args, session).await,
        Command::MakeMirror(args) => mirror::mirror(args, session).await,
        Command::Lock(args) => lock::lock(args, session).await,
        Command::Elect(args) => election::elect(args, session).await,
        Command::Auth { command: Some(args) } => auth::run(args, session).await,
        Command::User { command: Some(args) } => user::run(args, session).await,
        Command::Role { command: Some(args) } => role::run(args, session).await,
        Command::Check { command: Some(args) } => check::run(args, session).await,
        Command::Downgrade { command: Some(args) } => member::downgrade(args, session).await,
        Command::History(args) => past::history(args, session).await,
        Command::Diff(args) => past::diff(args, session).await,
        Command::Undo(args) => past::undo_to_revision(args, session).await,
        Command::Services(args) => services::services(args, session).await,
        Command::Maintenance { command: Some(args) } => {
            maintenance::maintenance(args, session).await
        }
        Command::Cluster { command: Some(args) } => cluster::run(args, session).await,
        Command::Top(args) => top::top(args, session).await,
        Command::Usage(args) => usage::usage(args, session).await,
        Command::Clients(args) => usage::clients(args, session).await,
        Command::Limit { command } => limit::run(command, session).await,
        Command::LogLevel(args) => log_level::run(args, session).await,
        Command::Migrate(args) => migrate::migrate(args, session).await,
        // `run` has answered these commands, and groups without a subcommand.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
