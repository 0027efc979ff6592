//! One member of a cluster: its flags, its process and its log.

use std::fs::{self, File, OpenOptions};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use prost::Message as _;
use quorate_proto::walpb;
use rustix::process::{Pid, Signal, kill_process};

use super::api::Api;
use super::held::{Held, require_test_points};
use super::wait::holds_in_time;
use super::{Options, READY, program, wait_for, wal};

/// A member: its addresses and folder, and its process while it runs.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) data_dir: PathBuf,
    pub(crate) log_path: PathBuf,
    /// Program to run from the next start on.
    pub(crate) program: PathBuf,
    /// Environment variables of this member, from its next start on.
    pub(crate) env: Vec<(String, String)>,
    /// Whether its flags are passed as environment variables, from its next start on.
    pub(crate) has_variables: bool,
    /// The file in which its flags are passed instead, from its next start on.
    pub(crate) config_file: Option<PathBuf>,
    /// The directory in which it is started, if not that of the test.
    pub(crate) working_dir: Option<PathBuf>,
    /// The folder in `QUORATE_TEST_POINTS`.
    pub(crate) points: PathBuf,
    pub(crate) flags: Vec<String>,
    scheme: &'static str,
    /// The host in its advertised URLs.
    host: String,
    child: Option<Child>,
    log_start: u64,
}

impl Member {
    /// A member with an address for clients and one for peers.
    pub(super) fn place(
        dir: &Path,
        number: usize,
        (client, peer): (SocketAddr, SocketAddr),
        options: &Options,
    ) -> Self {
        let name = format!("m{number}");
        let data_dir = dir.join(&name);
        let scheme = options.scheme();
        let mut flags = vec![
            format!("--name={name}"),
            format!("--data-dir={}", data_dir.display()),
            format!("--listen-client-urls={scheme}://{client}"),
            format!("--advertise-client-urls={scheme}://{client}"),
            format!("--listen-peer-urls={scheme}://{peer}"),
            format!("--initial-advertise-peer-urls={scheme}://{peer}"),
            "--initial-cluster-token=accept".into(),
        ];
        flags.extend(options.flags.iter().cloned());
        let log_path = dir.join(format!("{name}.log"));
        let points = dir.join(format!("{name}.points"));
        fs::create_dir_all(&points).expect("a folder of ours");
        Self {
            name,
            client,
            peer,
            data_dir,
            log_path,
            program: program(),
            env: Vec::new(),
            has_variables: false,
            config_file: None,
            working_dir: None,
            points,
            flags,
            scheme,
            host: client.ip().to_string(),
            child: None,
            log_start: 0,
        }
    }

    /// Changes the value of a flag, from the next start on.
    pub(crate) fn replace_flag(&mut self, name: &str, value: &str) {
        self.flags.retain(|flag| !flag.starts_with(&format!("--{name}=")));
        self.flags.push(format!("--{name}={value}"));
    }

    /// Makes it advertise URLs with this name of its address, from its first start on.
    pub(crate) fn advertise_as(&mut self, host: &str) {
        host.clone_into(&mut self.host);
        self.replace_flag("advertise-client-urls", &self.url());
        self.replace_flag("initial-advertise-peer-urls", &self.peer_url());
    }

    /// Gives it another address for other members, from its next start on.
    pub(crate) fn move_peer_port(&mut self, to: SocketAddr) {
        self.peer = to;
        self.replace_flag("listen-peer-urls", &self.peer_url());
        self.replace_flag("initial-advertise-peer-urls", &self.peer_url());
    }

    /// The value of one of its flags.
    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().rev().find_map(|flag| flag.strip_prefix(&format!("--{name}=")))
    }

    /// Its entry in `--initial-cluster`.
    pub(crate) fn initial(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// Its URL for other members.
    pub(crate) fn peer_url(&self) -> String {
        format!("{}://{}:{}", self.scheme, self.host, self.peer.port())
    }

    /// Makes it join the cluster of these members at its first start.
    pub(crate) fn join<'a>(&mut self, others: impl IntoIterator<Item = &'a Self>) {
        let mut all: Vec<String> = others.into_iter().map(Self::initial).collect();
        all.push(self.initial());
        let everyone = format!("--initial-cluster={}", all.join(","));
        self.flags.extend([everyone, "--initial-cluster-state=existing".into()]);
    }

    /// Whether its process has ended by itself.
    pub(crate) fn has_ended(&mut self) -> bool {
        let ended = self
            .child
            .as_mut()
            .is_some_and(|child| child.try_wait().expect("our own child").is_some());
        if ended {
            self.child = None;
        }
        ended
    }

    /// Whether its process was started, and was neither killed nor seen to end.
    pub(crate) fn has_process(&self) -> bool {
        self.child.is_some()
    }

    /// Whether it has a process, which has not ended.
    pub(crate) fn is_running(&mut self) -> bool {
        !self.has_ended() && self.child.is_some()
    }

    /// Its client URL.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}:{}", self.scheme, self.host, self.client.port())
    }

    /// Starts its process, and does not wait.
    pub(crate) fn spawn(&mut self) {
        self.spawn_with_stdout(None);
    }

    /// Like `spawn`. Without `stdout`, standard output goes to the log.
    pub(crate) fn spawn_with_stdout(&mut self, stdout: Option<Stdio>) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = OpenOptions::new().create(true).append(true).open(&self.log_path);
        let log: File = log.expect("the log file can be opened");
        self.log_start = log.metadata().expect("an open file has a length").len();
        let mut command = Command::new(&self.program);
        match &self.config_file {
            Some(file) => {
                let text: String = self.flags.iter().map(|flag| yaml_line(flag)).collect();
                fs::write(file, text).expect("a folder of ours");
                command.arg("--config-file").arg(file)
            }
            None if self.has_variables => command.envs(self.flags.iter().map(|it| variable(it))),
            None => command.args(&self.flags),
        };
        self.working_dir.iter().for_each(|dir| _ = command.current_dir(dir));
        // A proxy of this machine cannot reach the buckets of the tests.
        command.env("no_proxy", "*").env("QUORATE_TEST_POINTS", &self.points);
        command.envs(self.env.iter().cloned()).stdin(Stdio::null());
        let stdout = stdout.unwrap_or_else(|| log.try_clone().expect("a second handle").into());
        command.stdout(stdout).stderr(log);
        let child = command.spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("{:?}: {error}", self.program)));
    }

    /// Starts its process and waits until it serves.
    pub(crate) fn start(&mut self) {
        self.spawn();
        self.wait_until_ready();
    }

    /// Waits until the current process serves.
    pub(crate) fn wait_until_ready(&mut self) {
        let is_decided = holds_in_time(|| self.log().contains(READY) || !self.is_running());
        let serves = is_decided && self.log().contains(READY);
        assert!(serves, "{} does not serve:\n{}", self.name, self.log_tail(25));
    }

    /// Waits until its log since the last start contains this text.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        wait_for(&format!("{text:?} in the log of {}", self.name), || self.log().contains(text));
    }

    /// Waits until its Raft log records a snapshot beyond this index, and so is cut.
    pub(crate) fn wait_for_log_cut(&self, index: u64) {
        const SNAPSHOT_RECORD: i64 = 5;
        let cut_in = |frame: &[u8]| {
            let padding = usize::from(frame[7] & 7);
            let record = walpb::Record::decode(&frame[8..frame.len() - padding]).ok()?;
            let data = record.data.filter(|_| record.r#type == SNAPSHOT_RECORD)?;
            Some(walpb::Snapshot::decode(&data[..]).ok()?.index)
        };
        // The member may be writing or removing any segment.
        wait_for(&format!("a cut of the log of {}", self.name), || {
            wal::segments(&self.data_dir).iter().flat_map(fs::read).any(|segment| {
                let mut frames = wal::frames(&segment).into_iter();
                frames.any(|frame| segment.get(frame).and_then(cut_in) > Some(index))
            })
        });
    }

    /// Starts its process, which must fail without serving. Returns its log.
    #[track_caller]
    pub(crate) fn fail_to_start(&mut self) -> String {
        self.spawn();
        let status = self.wait_for_exit();
        let log = self.log();
        assert!(!status.success() && !log.contains(READY), "{status}: {log}");
        log
    }

    /// Asks its process to stop, and waits for its end.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    /// Kills its process, starts another, and waits until that serves.
    pub(crate) fn restart(&mut self) {
        self.kill();
        self.start();
    }

    /// Makes its next process return freed memory at once, so that it occupies only what it holds.
    pub(crate) fn return_freed_memory(&mut self) {
        self.env.push(("MIMALLOC_PURGE_DELAY".into(), "0".into()));
    }

    /// Makes it wait for its successor at a shutdown as long as Raft does. The successor syncs its
    /// vote first, and a busy disk may take longer for that than a shutdown allows.
    pub(crate) fn hand_over_patiently(&self) {
        fs::write(self.points.join("patient-handover"), "").expect("a folder of ours");
    }

    /// A new client of it, without TLS.
    pub(crate) fn api(&self) -> Api {
        Api::new(self.client)
    }

    /// The value of one of its metrics.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let (_, page) = super::wire::get(self.client, "/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no metric {name}"))
    }

    /// Holds the member's background work at the point of this name, from now on or from its next
    /// start. `git grep test_points::pass` lists the points.
    pub(crate) fn hold(&self, point: &str) -> Held {
        require_test_points();
        Held::at(self.points.join(point))
    }

    /// Its log since the last start.
    pub(crate) fn log(&self) -> String {
        let log = fs::read(&self.log_path).unwrap_or_default();
        let from = usize::try_from(self.log_start).unwrap_or(0).min(log.len());
        String::from_utf8_lossy(&log[from..]).into_owned()
    }

    pub(super) fn log_tail(&self, lines: usize) -> String {
        let log = self.log();
        let all: Vec<&str> = log.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Resident memory of its process, in bytes.
    pub(crate) fn rss_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Resident memory without mapped files.
    pub(crate) fn own_bytes(&self) -> u64 {
        self.memory("RssAnon:")
    }

    /// Peak resident memory since the start of its process.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    /// Bytes written by its process so far, to files or anything else.
    pub(crate) fn written_bytes(&self) -> u64 {
        let child = self.child.as_ref().expect("a running member");
        let io = fs::read_to_string(format!("/proc/{}/io", child.id())).expect("a process of ours");
        let number =
            |kind| io.lines().find_map(|line| line.strip_prefix(kind)?.trim().parse().ok());
        let (asked, reached): (Option<u64>, _) = (number("wchar:"), number("write_bytes:"));
        asked.max(reached).expect("its writes")
    }

    fn memory(&self, kind: &str) -> u64 {
        let kib: String = self.status(kind).chars().filter(char::is_ascii_digit).collect();
        kib.parse::<u64>().expect("a number") << 10
    }

    /// Whether its process has a handler for this signal.
    pub(crate) fn catches(&self, signal: Signal) -> bool {
        let caught = u64::from_str_radix(self.status("SigCgt:").trim(), 16).expect("a bit set");
        caught >> (signal.as_raw() - 1) & 1 == 1
    }

    /// A line of what the system tells about its process.
    fn status(&self, kind: &str) -> String {
        let child = self.child.as_ref().expect("a running member");
        let status = fs::read_to_string(format!("/proc/{}/status", child.id()));
        let status = status.expect("a process of ours");
        status.lines().find_map(|line| line.strip_prefix(kind)).expect("a line of it").to_owned()
    }

    /// Sends a signal to its process. After SIGSTOP, waits until all its threads have stopped: on a
    /// busy machine, they could still serve the next call.
    pub(crate) fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("a running member");
        kill_process(Pid::from_child(child), signal).expect("a signal to our own child");
        if signal == Signal::STOP {
            wait_for("a frozen process", || is_frozen(child));
        }
    }

    /// Kills its process as in a power failure, and waits for its end.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a signal to our own child");
            child.wait().expect("our own child");
        }
    }

    /// Waits until its process ends by itself.
    pub(crate) fn wait_for_exit(&mut self) -> ExitStatus {
        let child = self.child.as_mut().expect("a running member");
        wait_for(&format!("the end of {}", self.name), || matches!(child.try_wait(), Ok(Some(_))));
        self.child.take().and_then(|mut it| it.wait().ok()).expect("our own child")
    }
}

/// The variable that stands for a flag: `--data-dir=d` is `ETCD_DATA_DIR=d`.
fn variable(flag: &str) -> (String, &str) {
    let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
    let name = name.trim_start_matches('-').replace('-', "_").to_uppercase();
    (format!("ETCD_{name}"), value)
}

/// The line of a configuration file that stands for a flag.
fn yaml_line(flag: &str) -> String {
    let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
    format!("{}: {value}\n", name.trim_start_matches('-'))
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Whether no thread of the process can run.
fn is_frozen(child: &Child) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", child.id())).expect("our own child");
    threads.flatten().all(|thread| {
        // A thread that has ended has no status, or that of a zombie.
        let Ok(status) = fs::read_to_string(thread.path().join("status")) else { return true };
        status.contains("State:\tT") || status.contains("State:\tZ")
    })
}
