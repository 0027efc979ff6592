//! The members of `quorate bench failover`. They end with this process, even if it is killed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::RangeRequest;
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use tokio::process::Child;
use tokio::time::{sleep, timeout};

use crate::bench::cli::Failover;
use crate::bench::members::{free_ports, member_flags, with_tls, write_certificates};
use crate::bench::{Outcome, Target};
use crate::command_line::child;

pub(super) const MEMBERS: usize = 3;
/// The longest that a start or an election may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
const ASK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Cluster {
    pub(super) target: Target,
    commands: [Vec<OsString>; MEMBERS],
    running: [Option<Child>; MEMBERS],
    dir: TempDir,
}

impl Cluster {
    pub(super) fn prepare(flags: &Failover) -> Outcome<Self> {
        let failed = |error| format!("cannot prepare the members: {error}");
        let dir = TempDir::with_prefix("quorate-failover-").map_err(failed)?;
        let program = match flags.server.as_str() {
            "" => std::env::current_exe().map_err(failed)?,
            named => named.into(),
        };
        let ports = free_ports(2 * MEMBERS).map_err(failed)?;
        let (clients, peers) = ports.split_at(MEMBERS);
        let secure = write_certificates(dir.path())?;
        let commands = std::array::from_fn(|number| {
            let own = with_tls(&member_flags(number, clients, peers, dir.path()), &secure);
            let all = own.iter().chain(&flags.server_flag).map(OsString::from);
            [program.clone().into()].into_iter().chain(all).collect()
        });
        let target = Target::secured(clients, &secure)?;
        Ok(Self { target, commands, running: <_>::default(), dir })
    }

    fn log_path(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("m{number}.log"))
    }

    fn start(&self, number: usize) -> std::io::Result<Child> {
        let mut command = child::command(&self.commands[number])?;
        let log = self.log_path(number);
        // On a member's machine, these variables may name its log, its backup or its cluster.
        for (name, _) in std::env::vars_os() {
            if ["ETCD_", "QUORATE_"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
                command.env_remove(name);
            }
        }
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(log)?).spawn()
    }

    /// Starts the members that do not run, and returns the leader once all serve.
    pub(super) async fn complete(&mut self) -> Outcome<usize> {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            (0..MEMBERS).try_for_each(|number| self.keep_running(number))?;
            if let Ok(Some(leader)) = timeout(ASK_TIMEOUT, self.find_leader()).await {
                return Ok(leader);
            }
            sleep(ASK_INTERVAL).await;
        }
        Err(format!("the members do not serve within {TIMEOUT:?}{}", self.log_end(0)))
    }

    fn keep_running(&mut self, number: usize) -> Outcome<()> {
        let failed = |error| format!("cannot start a member: {error}");
        let Some(member) = &mut self.running[number] else {
            self.running[number] = Some(self.start(number).map_err(failed)?);
            return Ok(());
        };
        match member.try_wait().map_err(failed)? {
            Some(status) => {
                Err(format!("a member has ended with {status}{}", self.log_end(number)))
            }
            None => Ok(()),
        }
    }

    fn log_end(&self, number: usize) -> String {
        let log = fs::read_to_string(self.log_path(number)).unwrap_or_default();
        let lines = log.lines().skip(log.lines().count().saturating_sub(5));
        lines.flat_map(|line| ["\n  ", line]).collect()
    }

    async fn find_leader(&self) -> Option<usize> {
        let mut leader = None;
        for number in 0..MEMBERS {
            let read = RangeRequest { key: "ready".into(), ..RangeRequest::default() };
            self.target.line(number).await.ok()?.kv().range(read).await.ok()?;
            leader = leader.or(self.target.leads(number).await.ok()?.then_some(number));
        }
        leader
    }

    pub(super) fn signal(&self, number: usize, signal: Signal) -> Outcome<()> {
        let pid =
            self.running[number].as_ref().and_then(child::pid).ok_or("the leader has ended")?;
        kill_process(pid, signal).map_err(|error| format!("cannot signal the leader: {error}"))
    }

    pub(super) async fn kill(&mut self, number: usize) {
        if let Some(mut member) = self.running[number].take() {
            // It may have ended already.
            let _ = member.kill().await;
        }
    }

    /// Ends all members, and then removes their data.
    pub(super) async fn end(mut self) {
        for number in 0..MEMBERS {
            self.kill(number).await;
        }
    }
}
