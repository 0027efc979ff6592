//! Runs the command once, with an empty store and a proxy of its own.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::future;
use std::io::{self, PipeReader, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use quorate_io_tokio::embed::{Cluster, Server};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::super::cleaner::Cleaner;
use super::super::{Signals, extend_path, failure};
use super::proxy::{LeaseEnd, Proxy};
use super::record::Observations;
use super::schedule::Fault;
use super::store::Store;
use super::supervisor::{ProcessAction, SupervisorPipe};
use super::{Flags, nothing_run};
use crate::command_line::Failure;
use crate::command_line::child::{code_of_signal, exit_code};

/// Time limit of a run while no calm run is known. The first one may have to compile the test.
const FIRST_TIME_MAX: Duration = Duration::from_secs(600);
/// Most bytes that are kept of the end of the command's output.
const OUTPUT_BYTES_MAX: usize = 8 << 10;
/// Time for which the rest of the output is awaited. A process that could not be killed may hold
/// the pipe open.
const OUTPUT_WAIT_MAX: Duration = Duration::from_secs(1);

/// How the command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// With this exit code. One above 128 stands for a signal.
    Exited(u8),
    /// It was killed after this time.
    TimedOut(Duration),
}

pub(super) struct Outcome {
    pub(super) end: End,
    /// The end of what the command has printed.
    pub(super) output: String,
    pub(super) time: Duration,
    pub(super) observed: Observations,
}

pub(super) struct Runner<'a> {
    flags: &'a Flags,
    command: &'a [OsString],
    /// The path of this program, which the system forgets once an upgrade has replaced the file.
    program: PathBuf,
    signals: Signals,
    cleaner: Cleaner,
    pub(super) time_max: Duration,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        flags: &'a Flags,
        command: &'a [OsString],
        signals: Signals,
    ) -> Result<Self, Failure> {
        let program = std::env::current_exe().map_err(cannot("start"))?;
        let cleaner = Cleaner::start().map_err(cannot("start"))?;
        let time_max = flags.timeout.unwrap_or(FIRST_TIME_MAX);
        Ok(Self { flags, command, program, signals, cleaner, time_max })
    }

    /// An error ends the search. That of a signal has no text.
    pub(super) async fn run(
        &mut self,
        faults: &[Fault],
        lease_end: LeaseEnd,
    ) -> Result<Outcome, Failure> {
        if self.flags.endpoints.is_empty() {
            return self.run_at_new_member(faults, lease_end).await;
        }
        let endpoints = &self.flags.endpoints;
        let refused = |why: &str| nothing_run(format!("cannot use {}: {why}", endpoints.join(",")));
        let store = Store::connect(endpoints).await.map_err(|why| refused(&why))?;
        // Whoever has put something there may still need it.
        if !store.is_empty().await.map_err(|status| refused(status.message()))? {
            return Err(refused("it has keys or leases; start an empty etcd for this test alone"));
        }
        let outcome = self.run_at(&store, endpoints, None, faults, lease_end).await;
        store.empty().await.map_err(|status| refused(status.message()))?;
        outcome
    }

    async fn run_at_new_member(
        &mut self,
        faults: &[Fault],
        lease_end: LeaseEnd,
    ) -> Result<Outcome, Failure> {
        // With the usual cost of passwords, a busy machine would fail correct tests.
        let builder = Server::builder().data_dir(&self.cleaner.folder).flag("bcrypt-cost", 4);
        let mut cluster =
            Cluster::start_with(1, builder).await.map_err(cannot("start a member"))?;
        let endpoints = cluster.endpoints();
        let store = Store::connect(&endpoints).await.map_err(cannot("reach the member"))?;
        let outcome = self.run_at(&store, &endpoints, Some(&cluster), faults, lease_end).await;
        // An orderly stop would wait for open streams.
        cluster.kill(0).await;
        outcome
    }

    async fn run_at(
        &mut self,
        store: &Store,
        calm_endpoints: &[String],
        cluster: Option<&Cluster>,
        faults: &[Fault],
        lease_end: LeaseEnd,
    ) -> Result<Outcome, Failure> {
        let (supervisor_pipe, input) =
            SupervisorPipe::new().map_err(cannot("start the command"))?;
        let proxy = Proxy::start(store.clone(), faults, lease_end, supervisor_pipe.clone()).await;
        let proxy = proxy.map_err(cannot("start the proxy"))?;
        let began = Instant::now();
        let started = self.start_command(input, &proxy.url, &calm_endpoints.join(","));
        let (mut supervisor, output) = started.map_err(cannot("start the command"))?;
        let output = tokio::spawn(read_output(output, self.flags.schedule.is_some()));
        let member_failure = async {
            match cluster {
                Some(cluster) => failure(cluster).await,
                None => future::pending().await,
            }
        };
        let end = tokio::select! {
            biased;
            signal = self.signals.next() => {
                Err(Failure { code: code_of_signal(signal.as_raw()), text: String::new() })
            }
            failure = member_failure => Err(nothing_run(failure.text)),
            status = supervisor.wait() => {
                status.map(|it| End::Exited(exit_code(it))).map_err(cannot("wait for the command"))
            }
            () = proxy.wait_for_running_time(self.time_max) => Ok(End::TimedOut(self.time_max)),
        };
        let time = began.elapsed();
        supervisor_pipe.send(ProcessAction::Kill);
        let waited = supervisor.wait().await;
        let observed = proxy.finish().await;
        waited.map_err(cannot("wait for the command"))?;
        let output = timeout(OUTPUT_WAIT_MAX, output).await.ok().and_then(Result::ok);
        Ok(Outcome { end: end?, output: output.unwrap_or_default(), time, observed })
    }

    /// Returns the supervisor, and the pipe with both outputs of the command.
    fn start_command(
        &self,
        input: PipeReader,
        endpoint: &str,
        calm_endpoints: &str,
    ) -> io::Result<(Child, pipe::Receiver)> {
        let (output, writer) = io::pipe()?;
        let mut command = Command::new(&self.program);
        command.args(["dev", "--supervisor", "--"]).args(self.command);
        command.env("ETCDCTL_ENDPOINTS", endpoint).env("CALM_ENDPOINTS", calm_endpoints);
        command.stdin(input).stdout(writer.try_clone()?).stderr(writer);
        extend_path(&mut command)?;
        // Ctrl-C must reach only the tool, which then has everything killed.
        let supervisor = command.process_group(0).spawn()?;
        Ok((supervisor, pipe::Receiver::from_owned_fd(output.into())?))
    }
}

/// Reads to the end, and returns the last part. If it is to be shown, it also goes to the user.
async fn read_output(mut output: pipe::Receiver, is_shown: bool) -> String {
    let mut kept = VecDeque::new();
    let mut piece = vec![0; OUTPUT_BYTES_MAX];
    while let Ok(length @ 1..) = output.read(&mut piece).await {
        if is_shown {
            // A closed output cannot be reported anywhere.
            let _ = io::stderr().write_all(&piece[..length]);
        }
        kept.extend(&piece[..length]);
        kept.drain(..kept.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
    String::from_utf8_lossy(kept.make_contiguous()).into_owned()
}

fn cannot<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> Failure {
    move |error| nothing_run(format!("cannot {what}: {error}"))
}
