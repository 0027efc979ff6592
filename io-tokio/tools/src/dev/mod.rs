//! `quorate dev`: a throw-away cluster for tests in any language.
//!
//! ```text
//!   parent --> quorate dev: all members --> COMMAND, with ETCDCTL_ENDPOINTS
//!                   '--pipe--> cleaner: owns the data folder
//! ```
//!
//! Invariant: the members, their data and the command end with this process, even if it is killed;
//! and this process ends with its parent.

mod chaos;
mod cleaner;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::parent_id;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::embed::{Cluster, Server};
use rustix::process::{Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::command_line::child::{self, become_command, code_of_signal, exit_code};
use crate::command_line::mistakes::match_words;
use crate::command_line::signals::{self, TerminationSignals};
use crate::command_line::{Failure, flags, print, runtime};
use cleaner::Cleaner;

/// Interval at which the parent is looked for. The kernel's signal for its death would also come
/// when only the parent's thread ends that started this process.
const PARENT_INTERVAL: Duration = Duration::from_millis(100);
/// Time that a command has to end after a signal, before it is killed.
const GRACE: Duration = Duration::from_secs(5);

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate dev",
    about = "Starts a throw-away cluster on free ports, for tests.",
    after_help = "With a command, the cluster ends with it, and the command's exit status is \
                  returned.\nWithout one, it runs until Ctrl-C, or until its parent process \
                  ends. Its data is removed.\n\nWith --chaos, each run has an empty store, with \
                  faults at ETCDCTL_ENDPOINTS and none at\nCALM_ENDPOINTS. The exit code is 0 if \
                  nothing fails, 1 if the command fails under a fault,\n2 if no fault could be \
                  tried, 3 if it hangs, 4 if a signal ends it, and 5 if equal runs \
                  differ.\n\nExamples:\n  quorate dev --members 3 -- quorate ctl member list\n  \
                  quorate dev --chaos -- pytest test_registry.py"
)]
struct Arguments {
    /// number of members, 1 to 9
    #[arg(long, default_value_t = 1, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=9))]
    members: u8,
    /// print the endpoints and the console's address as one line of JSON
    #[arg(long)]
    json: bool,
    /// be the cleaner of another `quorate dev`
    #[arg(long, hide = true)]
    cleaner: bool,
    /// be the supervisor of a command under chaos
    #[arg(long, hide = true)]
    supervisor: bool,
    /// become the command, which ends with the tool of this process ID
    #[arg(long, hide = true)]
    child_of: Option<u32>,
    /// command to run, with the endpoints in ETCDCTL_ENDPOINTS
    #[arg(last = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    chaos: chaos::Flags,
}

/// The declaration, for completions and manual pages.
pub(crate) fn declared() -> clap::Command {
    Arguments::command()
}

/// Runs the tool. The first word is its name.
pub(crate) fn main(words: &[OsString]) -> ExitCode {
    let matches = match_words(&declared(), words, Called::Quorate);
    let arguments = match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let code = flags::print_usage(&error);
            let has_chaos = words.iter().take_while(|it| *it != "--").any(|it| it == "--chaos");
            // There, the usual code means that a fault was found.
            return if has_chaos && error.use_stderr() { chaos::NOTHING_RUN.into() } else { code };
        }
    };
    if let (Some(parent), [program, words @ ..]) = (arguments.child_of, &arguments.command[..]) {
        return become_command(parent, program, words).end();
    }
    let ended = runtime().and_then(|it| it.block_on(run(&arguments)));
    ended.map_or_else(|failure| failure.end(), ExitCode::from)
}

/// Returns the exit code.
async fn run(arguments: &Arguments) -> Result<u8, Failure> {
    if arguments.chaos.chaos {
        return chaos::main(&arguments.chaos, &arguments.command).await;
    }
    let mut signals = Signals::new()?;
    if arguments.cleaner {
        return cleaner::run().map(|()| 0).map_err(|error| Failure::new(error.to_string()));
    }
    if arguments.supervisor {
        return chaos::supervisor::run(&arguments.command).await.map_err(cannot("run the command"));
    }
    let cleaner = Cleaner::start().map_err(cannot("start"))?;
    let builder = Server::builder().data_dir(&cleaner.folder).console();
    let cluster = tokio::select! {
        biased;
        signal = signals.next() => return Ok(code_of_signal(signal.as_raw())),
        started = Cluster::start_with(arguments.members.into(), builder) => {
            started.map_err(|error| Failure::new(error.to_string()))?
        }
    };
    let announcement = announcement(&cluster, arguments.json);
    if arguments.command.is_empty() {
        print(announcement.as_bytes())?;
        return tokio::select! {
            biased;
            _ = signals.next() => Ok(0),
            failure = failure(&cluster) => Err(failure),
        };
    }
    // Standard output belongs to the command.
    eprint!("{announcement}");
    let mut child = spawn(&arguments.command, &cluster).map_err(cannot("start the command"))?;
    tokio::select! {
        biased;
        status = wait(&mut child, &mut signals) => {
            status.map(exit_code).map_err(cannot("wait for the command"))
        }
        failure = failure(&cluster) => Err(failure),
    }
}

fn announcement(cluster: &Cluster, is_json: bool) -> String {
    let endpoints = cluster.endpoints();
    let console = cluster.console().unwrap_or_default();
    match is_json {
        true => format!("{}\n", serde_json::json!({ "endpoints": endpoints, "console": console })),
        false => format!("ETCDCTL_ENDPOINTS={}\nconsole: {console}\n", endpoints.join(",")),
    }
}

async fn failure(cluster: &Cluster) -> Failure {
    let (number, stopped) = cluster.failure().await;
    Failure::new(format!("member m{number} has stopped: {stopped}"))
}

fn spawn(words: &[OsString], cluster: &Cluster) -> io::Result<Child> {
    let mut command = child::command(words)?;
    extend_path(&mut command)?;
    command.env("ETCDCTL_ENDPOINTS", cluster.endpoints().join(",")).spawn()
}

/// Lets the command find this program as `quorate`, even if that is not installed.
fn extend_path(command: &mut Command) -> io::Result<()> {
    let folder = std::env::current_exe()?.parent().map(ToOwned::to_owned);
    let extended = |path| std::env::join_paths(std::env::split_paths(&path).chain(folder)).ok();
    command.envs(std::env::var_os("PATH").and_then(extended).map(|path| ("PATH", path)));
    Ok(())
}

/// Waits for the command, and passes a signal on to it. The cluster runs until it has ended.
async fn wait(child: &mut Child, signals: &mut Signals) -> io::Result<ExitStatus> {
    let signal = loop {
        tokio::select! {
            biased;
            status = child.wait() => return status,
            // A terminal sends Ctrl-C to the command as well, which decides what it means.
            signal = signals.next() => if signal != Signal::INT || !io::stdin().is_terminal() {
                break signal;
            },
        }
    };
    if let Some(pid) = child::pid(child) {
        kill_process(pid, signal)?;
    }
    if timeout(GRACE, child.wait()).await.is_err() {
        child.kill().await?;
    }
    child.wait().await
}

fn cannot(what: &str) -> impl FnOnce(io::Error) -> Failure {
    move |error| Failure::new(format!("cannot {what}: {error}"))
}

/// The signals that end this tool. The end of its parent counts as `SIGTERM`.
struct Signals {
    caught: TerminationSignals,
    parent: u32,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        Ok(Self { caught: signals::ended()?.or_hung_up()?, parent: parent_id() })
    }

    async fn next(&mut self) -> Signal {
        let orphaned = async {
            while parent_id() == self.parent {
                sleep(PARENT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            kind = self.caught.next() => {
                Signal::from_named_raw(kind.as_raw_value()).unwrap_or(Signal::TERM)
            }
            () = orphaned => Signal::TERM,
        }
    }
}
