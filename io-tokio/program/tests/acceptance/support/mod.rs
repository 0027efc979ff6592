//! Starts, stops, kills and restarts real processes on loopback for acceptance tests.
//!
//! ```text
//! QUORATE_ACCEPT_SERVER=path   run this server instead of Quorate (a real etcd must pass as well)
//! QUORATE_REQUIRE_CLIENTS=1    a test whose client program is missing fails, and is not ignored
//! QUORATE_ACCEPT_QUICK=1       shorter runs
//! ```
//!
//! - All ports are below the range that the system uses for outgoing connections, so that no client
//!   can occupy the port of a member that is down.
//! - Only child processes of these tests receive signals, and none outlives its test.

pub(crate) mod api;
pub(crate) mod browser;
pub(crate) mod ctl;
pub(crate) mod dns;
pub(crate) mod following;
pub(crate) mod go;
pub(crate) mod held;
pub(crate) mod history;
pub(crate) mod lines;
pub(crate) mod load;
pub(crate) mod locks;
pub(crate) mod net;
pub(crate) mod offline;
pub(crate) mod pairs;
#[allow(dead_code, reason = "unit tests use the rest")]
pub(crate) mod pki;
pub(crate) mod python;
pub(crate) mod reference_etcd;
pub(crate) mod round;
pub(crate) mod s3;
pub(crate) mod secured;
pub(crate) mod terminal;
pub(crate) mod wal;
pub(crate) mod watchers;
#[allow(dead_code, reason = "tests of the front use the rest")]
pub(crate) mod wire;

use std::env;
use std::fs::{self, File, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

pub(crate) use quorate_test_harness::DEADLINE;
use quorate_test_harness::{ignore, look_for, missing};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use self::held::{Held, require_test_points};

/// The log message of a server that is ready.
pub(crate) const READY: &str = "ready to serve client requests";
/// The default of `--election-timeout`.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The server under test.
pub(crate) fn program() -> PathBuf {
    let named = env::var_os("QUORATE_ACCEPT_SERVER").map(PathBuf::from);
    named.unwrap_or_else(|| PathBuf::from(env!("CARGO_BIN_EXE_quorate")))
}

/// Whether the server under test is Quorate, by its version: a release may have any file name.
/// Other servers lack some of what is tested.
pub(crate) fn is_quorate() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| {
        let output = Command::new(program()).arg("--version").output().expect("a server");
        String::from_utf8_lossy(&output.stdout).contains("\nQuorate Version: ")
    })
}

/// Whether runs should be short.
pub(crate) fn is_quick() -> bool {
    env::var_os("QUORATE_ACCEPT_QUICK").is_some_and(|value| value == "1")
}

/// Ignores the test if the server under test is not Quorate.
pub(crate) fn require_quorate() {
    if !is_quorate() {
        ignore("the server under test is not Quorate");
    }
}

/// Ignores the test in short runs.
pub(crate) fn require_long_run() {
    if is_quick() {
        ignore("left out with QUORATE_ACCEPT_QUICK=1");
    }
}

/// Path of a client program. Without it the test is ignored, or fails if clients are required.
pub(crate) fn find_client(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| missing(format!("{name} not found")))
}

/// Like `find_client`, for a program that may be missing even if clients are required.
pub(crate) fn find_optional_client(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| ignore(format!("{name} not found")))
}

fn find_program(name: &str) -> Option<PathBuf> {
    let dirs = env::var_os("PATH").unwrap_or_default();
    // Debian has servers there, but only on root's path.
    let dirs = env::split_paths(&dirs).chain(["/usr/sbin".into()]);
    look_for(|| dirs.map(|dir| dir.join(name)).find(|path| path.is_file()))
}

/// Like `find_client`, for a program at this path.
pub(crate) fn find_at(program: PathBuf, reason: &str) -> PathBuf {
    look_for(|| program.is_file().then_some(program)).unwrap_or_else(|| missing(reason))
}

/// The number in an environment variable, if it is set.
pub(crate) fn number_from(name: &str, otherwise: u64) -> u64 {
    env::var(name).map_or(otherwise, |value| value.parse().expect("a number"))
}

/// Repeats a call until it returns the expected answer. After the [`DEADLINE`], it shows the last.
#[track_caller]
pub(crate) fn assert_eventually<T>(expected: &T, mut ask: impl FnMut() -> T)
where
    T: PartialEq + std::fmt::Debug,
{
    let mut answer = None;
    holds_in_time(|| answer.insert(ask()) == expected);
    assert_eq!(answer.as_ref(), Some(expected));
}

/// Waits until a condition holds. Panics with `what` after the [`DEADLINE`].
#[track_caller]
pub(crate) fn wait_for(what: &str, claim: impl FnMut() -> bool) {
    assert!(holds_in_time(claim), "{what}: not within {DEADLINE:?}");
}

fn holds_in_time(mut claim: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + DEADLINE;
    while !claim() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}

/// Lets time pass where that is the subject: a lease must outlive its TTL, or nothing may happen.
/// Whatever the test asserts afterwards must also hold if this takes much longer.
pub(crate) fn let_pass(time: Duration) {
    std::thread::sleep(time);
}

static NEXT_PORT: AtomicU16 = AtomicU16::new(0);

/// A free address, which this process never returns twice.
pub(crate) fn free_addr() -> SocketAddr {
    const FIRST: u16 = 12_000;
    const COUNT: u16 = 20_000;
    let start = u16::try_from(std::process::id() * 64 % u32::from(COUNT)).unwrap_or(0);
    for _ in 0..COUNT {
        let port = FIRST + (start + NEXT_PORT.fetch_add(1, Ordering::Relaxed)) % COUNT;
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        // Tested with a connection. A listener could be inherited by a process that another test
        // starts at the same time, and would block the port until that process runs.
        if TcpStream::connect(addr).is_err() {
            return addr;
        }
    }
    panic!("no free port");
}

/// The addresses for clients and for peers, at etcd's ports.
fn default_ports(host: Ipv4Addr) -> (SocketAddr, SocketAddr) {
    (SocketAddr::from((host, 2379)), SocketAddr::from((host, 2380)))
}

/// Options of members, in addition to the necessary ones.
#[derive(Clone, Default)]
pub(crate) struct Options {
    /// Additional flags for all members.
    pub(crate) flags: Vec<String>,
}

impl Options {
    /// `https` if the members have certificates.
    fn scheme(&self) -> &'static str {
        let is_given = |flag: &String| flag.starts_with("--cert-file") || flag == "--auto-tls";
        if self.flags.iter().any(is_given) { "https" } else { "http" }
    }
}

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
    /// The folder in `QUORATE_TEST_POINTS`.
    points: PathBuf,
    flags: Vec<String>,
    scheme: &'static str,
    /// The host in its advertised URLs.
    host: String,
    child: Option<Child>,
    log_start: u64,
}

/// The members of a cluster in one temporary folder, which is removed when dropped.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    options: Options,
    dir: TempDir,
}

impl Cluster {
    /// Starts members with default flags, and waits until they serve.
    pub(crate) fn start(size: usize) -> Self {
        Self::start_with(size, &Options::default())
    }

    /// Starts members, and waits until they serve. As in `quorate dev`, the files of their logs are
    /// small, and the first member stands for election at once. A test of the start uses `prepare`.
    pub(crate) fn start_with(size: usize, options: &Options) -> Self {
        let mut cluster = Self::prepare(size, options);
        cluster.start_prepared();
        cluster
    }

    /// Starts all members of a prepared cluster in the way of `start_with`.
    pub(crate) fn start_prepared(&mut self) {
        let _first = Held::at(self.members[0].points.join("stand-first"));
        for member in &mut self.members {
            fs::write(member.points.join("short-start"), "").expect("a folder of ours");
            member.spawn();
        }
        self.members.iter_mut().for_each(Member::wait_until_ready);
    }

    /// Creates members without starting them.
    pub(crate) fn prepare(size: usize, options: &Options) -> Self {
        let addrs: Vec<_> = (0..size).map(|_| (free_addr(), free_addr())).collect();
        Self::prepare_on(&addrs, options)
    }

    /// Like `prepare`, with one member on each of these hosts, at the default ports.
    pub(crate) fn prepare_at(hosts: &[Ipv4Addr], options: &Options) -> Self {
        let addrs: Vec<_> = hosts.iter().copied().map(default_ports).collect();
        Self::prepare_on(&addrs, options)
    }

    /// Like `prepare`, at these addresses for clients and for peers.
    fn prepare_on(addrs: &[(SocketAddr, SocketAddr)], options: &Options) -> Self {
        let dir = TempDir::with_prefix("accept").expect("a temporary directory");
        let place = |(number, addrs)| Member::place(dir.path(), number, addrs, options);
        let mut members: Vec<Member> = addrs.iter().copied().enumerate().map(place).collect();
        let everyone: Vec<String> = members.iter().map(Member::initial).collect();
        let everyone = format!("--initial-cluster={}", everyone.join(","));
        for member in &mut members {
            member.flags.extend([everyone.clone(), "--initial-cluster-state=new".into()]);
        }
        Self { members, options: options.clone(), dir }
    }

    /// Creates another member, not started, which will join this cluster.
    pub(crate) fn prepare_joiner(&self, number: usize) -> Member {
        Member::place(self.dir.path(), number, (free_addr(), free_addr()), &self.options)
    }

    /// Like `prepare_joiner`, on this host, at the default ports.
    pub(crate) fn prepare_joiner_at(&self, number: usize, host: Ipv4Addr) -> Member {
        Member::place(self.dir.path(), number, default_ports(host), &self.options)
    }

    /// The client URLs of all members, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let urls: Vec<String> = self.members.iter().map(Member::url).collect();
        urls.join(",")
    }

    /// The folder that contains everything of this cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in &self.members {
                eprintln!("--- end of the log of {}:\n{}", member.name, member.log_tail(25));
            }
        }
    }
}

impl Member {
    /// A member with an address for clients and one for peers.
    fn place(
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
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = OpenOptions::new().create(true).append(true).open(&self.log_path);
        let log: File = log.expect("the log file can be opened");
        self.log_start = log.metadata().expect("an open file has a length").len();
        let mut command = Command::new(&self.program);
        match self.has_variables {
            true => command.envs(self.flags.iter().map(|flag| variable(flag))),
            false => command.args(&self.flags),
        };
        // A proxy of this machine cannot reach the buckets of the tests.
        command.env("no_proxy", "*").env("QUORATE_TEST_POINTS", &self.points);
        command.envs(self.env.iter().cloned()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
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

    fn log_tail(&self, lines: usize) -> String {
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

    /// Sends a signal to its process.
    pub(crate) fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("a running member");
        kill_process(Pid::from_child(child), signal).expect("a signal to our own child");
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

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
