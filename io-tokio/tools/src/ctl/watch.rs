//! `watch`: prints events as they happen, and runs a command for each.

use std::ffi::{OsStr, OsString};
use std::io::BufRead as _;
use std::process::Stdio;
use std::rc::Rc;

use bytes::Bytes;
use clap::{Args, Parser};
use quorate_io_tokio::cli::Called;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::sync::mpsc;

use super::get::bytes;
use super::line;
use super::print::{PrintAnswers as _, Printer, kind};
use crate::client::watch::{Follower, Progress};
use crate::client::{Client, Refusal, Session, prefix_range, text_of};
use crate::command_line::INPUTS_MAX;
use crate::command_line::quote::quote;
use crate::command_line::{self, Failure};

/// Operands and flags of `watch`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// read watches from standard input
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    scope: Scope,
    #[arg(value_name = "[options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]")]
    operands: Vec<OsString>,
    #[arg(last = true, value_name = "")]
    command: Vec<OsString>,
}

/// Flags that select events.
#[derive(Args, Clone, Debug)]
struct Scope {
    /// watch all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// start at this revision
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// also print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// print periodic progress notifications
    #[arg(long)]
    progress_notify: bool,
}

/// A watch that is read from standard input.
#[derive(Debug, Parser)]
#[command(disable_help_flag = true)]
struct InteractiveArguments {
    #[command(flatten)]
    scope: Scope,
    #[arg(value_name = "[key or prefix] [range_end]")]
    operands: Vec<OsString>,
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Runs `watch`.
pub(super) async fn watch(
    args: Arguments,
    ends_in_separator: bool,
    session: &Session,
) -> Result<(), Failure> {
    let Arguments { interactive, scope, operands, command } = args;
    if interactive {
        if session.called == Called::Quorate && !operands.is_empty() {
            return Err(Failure::usage("--interactive reads the keys from standard input"));
        }
        return read(session).await;
    }
    let wanted = WatchSpec::new(&operands, command, &scope)?;
    if ends_in_separator {
        return Err(Failure::usage(NO_COMMAND));
    }
    let client = session.monitored_client().await?;
    let watching = WatchRunner { client, printer: session.printer()? };
    watching.follow(wanted, Progress::default()).await?;
    Err(Failure::interrupted("watch is canceled by the server"))
}

const NO_COMMAND: &str = "bad number of arguments (found separator --, but no commands)";
const CONFLICT: &str = "bad number of arguments (found conflicting environment key)";

/// A watch, and the command to run for its events.
struct WatchSpec {
    create: WatchCreateRequest,
    command: Vec<OsString>,
}

impl WatchSpec {
    /// Builds the request. The keys may also come from the environment.
    fn new(operands: &[OsString], command: Vec<OsString>, scope: &Scope) -> Result<Self, Failure> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let key = variable("ETCDCTL_WATCH_KEY");
        let end = variable("ETCDCTL_WATCH_RANGE_END");
        let operands: Vec<OsString> = match (key, end) {
            (None, Some(end)) => {
                let end = end.to_string_lossy();
                return Err(Failure::usage(format!(
                    "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end:?}"
                )));
            }
            (None, None) => operands.to_vec(),
            (Some(_), _) if !operands.is_empty() => return Err(Failure::usage(CONFLICT)),
            (Some(key), end) => [key].into_iter().chain(end).collect(),
        };
        let (key, range_end) = match operands.as_slice() {
            [] => return Err(Failure::usage("bad number of arguments")),
            [_, _] if scope.prefix => {
                let text = "`range_end` and `--prefix` are mutually exclusive";
                return Err(Failure::usage(text));
            }
            [key, end] => (bytes(key), bytes(end)),
            [key, ..] if scope.prefix => prefix_range(bytes(key)),
            [key, ..] => (bytes(key), Bytes::new()),
        };
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: scope.rev,
            progress_notify: scope.progress_notify,
            prev_kv: scope.prev_kv,
            ..WatchCreateRequest::default()
        };
        Ok(Self { create, command })
    }
}

/// The client and printer that all watches of a command share.
struct WatchRunner {
    client: Client,
    printer: Printer,
}

impl WatchRunner {
    /// Prints events until the server cancels the watch.
    async fn follow(&self, wanted: WatchSpec, progress: Progress) -> Result<(), Failure> {
        let mut changes = Follower::new(&self.client, wanted.create, progress);
        loop {
            match changes.next().await {
                Ok(answer) if answer.canceled => return self.print_end(&answer),
                Ok(answer) => self.print(&answer, &wanted.command).await?,
                Err(call_error) => {
                    eprintln!("watch was canceled ({call_error})");
                    return Ok(());
                }
            }
        }
    }

    fn print_end(&self, answer: &WatchResponse) -> Result<(), Failure> {
        let reason = match answer.cancel_reason.as_str() {
            _ if answer.compact_revision != 0 => text_of(Refusal::Compacted).to_owned(),
            "" => text_of(Refusal::FutureRev).to_owned(),
            reason if reason.starts_with("etcdserver: ") => reason.to_owned(),
            reason => format!("rpc error: code = FailedPrecondition desc = {reason}"),
        };
        eprintln!("watch was canceled ({reason})");
        self.printer.print(answer)
    }

    async fn print(&self, answer: &WatchResponse, command: &[OsString]) -> Result<(), Failure> {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if answer.events.is_empty() && revision != 0 {
            command_line::print(format!("progress notify: {revision}\n").as_bytes())?;
        }
        self.printer.print(answer)?;
        let Some((program, args)) = command.split_first() else { return Ok(()) };
        for event in &answer.events {
            let kv = event.kv.clone().unwrap_or_default();
            let mut run = tokio::process::Command::new(program);
            run.args(args)
                .env("ETCD_WATCH_REVISION", revision.to_string())
                .env("ETCD_WATCH_EVENT_TYPE", quote(kind(event).as_bytes()))
                .env("ETCD_WATCH_KEY", quote(&kv.key))
                .env("ETCD_WATCH_VALUE", quote(&kv.value))
                .stdin(Stdio::null());
            let why = match run.status().await {
                Ok(status) if status.success() => continue,
                Ok(status) => super::exec::ended(status),
                Err(error) => super::exec::not_started(program, &error),
            };
            eprintln!("command {} error ({why})", list(command));
            return Err(Failure::already_reported());
        }
        Ok(())
    }
}

/// Formats a list as Go does.
fn list(words: &[OsString]) -> String {
    let words = words.iter().map(|word| quote(&bytes(word)));
    format!("[{}]", words.collect::<Vec<_>>().join(" "))
}

/// Reads watches from standard input, one per line, and runs them concurrently.
async fn read(session: &Session) -> Result<(), Failure> {
    let client = session.monitored_client().await?;
    let watching = Rc::new(WatchRunner { client, printer: session.printer()? });
    let (typed, mut lines) = mpsc::channel(INPUTS_MAX);
    // This thread blocks on standard input, and ends with the process.
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            if typed.blocking_send(line).is_err() {
                return;
            }
        }
    });
    let mut running = Vec::new();
    let tasks = tokio::task::LocalSet::new();
    tasks
        .run_until(async {
            while let Some(line) = lines.recv().await {
                let line = line.map_err(|error| broken(&error.to_string()))?;
                take(&line, &watching, &mut running, session.called).await?;
            }
            Err(broken("EOF"))
        })
        .await
}

fn broken(why: &str) -> Failure {
    Failure::input(format!("error reading watch request line: {why}"))
}

async fn take(
    text: &str,
    watching: &Rc<WatchRunner>,
    running: &mut Vec<Progress>,
    called: Called,
) -> Result<(), Failure> {
    let words = line::split(text)?;
    match words.first().and_then(|word| word.to_str()) {
        None => eprintln!("Invalid command: {text} (watch and progress supported)"),
        Some("watch") => {
            let has_key = std::env::var_os("ETCDCTL_WATCH_KEY").is_some();
            if words.len() < 2 && !has_key {
                let what = "command type or key is not provided";
                eprintln!("Invalid command {text} ({what})");
                return Ok(());
            }
            let wanted = parse_typed(&words, called)?;
            let watching = Rc::clone(watching);
            let progress = Progress::default();
            running.push(progress.clone());
            tokio::task::spawn_local(async move {
                if let Err(failure) = watching.follow(wanted, progress).await {
                    failure.print();
                    std::process::exit(i32::from(failure.code));
                }
            });
        }
        Some("progress") => {
            for progress in running.iter() {
                progress.request().await;
            }
        }
        Some(_) => eprintln!("Invalid command {text} (only support watch)"),
    }
    Ok(())
}

fn parse_typed(words: &[OsString], called: Called) -> Result<WatchSpec, Failure> {
    if words.last().is_some_and(|last| last == OsStr::new("--")) {
        return Err(Failure::usage(NO_COMMAND));
    }
    let typed = command_line::flags::parse::<InteractiveArguments>(words, called)
        .map_err(|error| Failure::usage(command_line::help::unreadable(words, &error)))?;
    WatchSpec::new(&typed.operands, typed.command, &typed.scope)
}
