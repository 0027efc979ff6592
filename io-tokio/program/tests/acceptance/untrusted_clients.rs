//! Tests a cluster that untrusted clients can reach, while a regular client uses it.

mod attacks;
mod expensive_requests;
mod frames;
mod handshake_flood;

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::fs::statvfs;
use tonic::Status;

use crate::support::api::{self, Api};
use crate::support::{self, Cluster, Member, Options, wait_for};

/// Pause between two calls of the regular client.
const PACE: Duration = Duration::from_millis(20);
/// Maximum total memory of the cluster; only one exists at a time.
const CLUSTER_BYTES_MAX: u64 = 1 << 30;
/// Timeout for an answer, while everything runs unoptimized on one machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps clusters in a file system in memory, if there is enough. A leader with a slow disk hands
/// over leadership, which could not be told apart from the effect of an attack.
fn use_memory_for_data() {
    let memory = Path::new("/dev/shm");
    let room = statvfs(memory).map_or(0, |of| of.f_bavail * of.f_frsize);
    if room >= CLUSTER_BYTES_MAX {
        // Another test may have set it already.
        let _ = tempfile::env::override_temp_dir(memory);
    }
}

/// Three members, with their leader and its term.
pub(crate) struct Exposed {
    pub(crate) cluster: Cluster,
    pub(crate) leader: usize,
    term: u64,
}

impl Exposed {
    pub(crate) fn start() -> Self {
        use_memory_for_data();
        Self::of(Cluster::start(3))
    }

    /// Members whose allocator returns freed memory at once, instead of keeping it for a second: so
    /// what they occupy is what they hold.
    pub(crate) fn start_without_spare_memory() -> Self {
        use_memory_for_data();
        let mut cluster = Cluster::prepare(3, &Options::default());
        for member in &mut cluster.members {
            member.env.push(("MIMALLOC_PURGE_DELAY".into(), "0".into()));
            member.spawn();
        }
        cluster.members.iter_mut().for_each(Member::wait_until_ready);
        Self::of(cluster)
    }

    /// One member with these flags, for tests that do not concern the other members.
    pub(crate) fn alone(flags: &[&str]) -> Self {
        use_memory_for_data();
        let flags = flags.iter().map(|flag| format!("--{flag}")).collect();
        Self::of(Cluster::start_with(1, &Options { flags }))
    }

    /// Members that also listen for TLS, each at its second address in the result.
    pub(crate) fn start_secure(flags: &[String]) -> (Self, Vec<SocketAddr>) {
        use_memory_for_data();
        let mut cluster = Cluster::prepare(3, &Options::default());
        let mut secure = Vec::new();
        for member in &mut cluster.members {
            let at = support::free_addr();
            let urls = format!("http://{},https://{at}", member.client);
            member.replace_flag("listen-client-urls", &urls);
            for flag in flags {
                let (name, value) = flag.split_once('=').expect("name=value");
                member.replace_flag(name, value);
            }
            secure.push(at);
            member.spawn();
        }
        cluster.members.iter_mut().for_each(Member::wait_until_ready);
        (Self::of(cluster), secure)
    }

    fn of(cluster: Cluster) -> Self {
        let leader = api::leader_of(&cluster);
        let status = Api::new(cluster.members[leader].client).status().expect("a leader answers");
        Self { cluster, leader, term: status.raft_term }
    }

    /// Client address of the leader.
    pub(crate) fn target(&self) -> SocketAddr {
        self.cluster.members[self.leader].client
    }

    pub(crate) fn rss_bytes(&self) -> u64 {
        self.cluster.members[self.leader].rss_bytes()
    }

    /// Runs `attack` on the leader while a regular client writes and reads there and at another
    /// member. Asserts that this client is always served, that there is no election, and that the
    /// leader's memory grows by at most `growth_max` bytes. Returns the most memory it had.
    pub(crate) fn withstand(
        &self,
        what: &str,
        growth_max: u64,
        attack: impl FnOnce(SocketAddr),
    ) -> u64 {
        let before = self.rss_bytes();
        let other = (self.leader + 1) % self.cluster.members.len();
        let needy =
            [self.leader, other].map(|it| RegularClient::start(self.cluster.members[it].client));
        let peak = AtomicU64::new(0);
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    peak.fetch_max(self.rss_bytes(), Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            // A failed attack must end the thread as well, for which the scope waits.
            let attacked = catch_unwind(AssertUnwindSafe(|| attack(self.target())));
            is_over.store(true, Ordering::Relaxed);
            attacked.unwrap_or_else(|panic| resume_unwind(panic));
        });
        let served = needy.map(RegularClient::stop);
        let peak = peak.into_inner();
        let grown = peak.saturating_sub(before);
        eprintln!("{what}: {} KiB more, others served: {served:?}", grown >> 10);
        assert!(grown <= growth_max, "{what}: {} KiB more than {} KiB", grown >> 10, before >> 10);
        self.assert_nobody_stood(what);
        peak
    }

    fn assert_nobody_stood(&self, what: &str) {
        let status_of = |member: &Member| insist(|| Api::new(member.client).status());
        let leader = status_of(&self.cluster.members[self.leader]);
        let id = leader.header.map(|header| header.member_id);
        for member in &self.cluster.members {
            let status = status_of(member);
            assert_eq!((status.raft_term, Some(status.leader)), (self.term, id), "{what}");
        }
    }
}

/// The results of the regular client.
#[derive(Debug)]
#[allow(dead_code, reason = "printed")]
pub(crate) struct Served {
    calls: usize,
    longest: Duration,
}

/// Repeats a call until it is answered, for slow machines.
pub(crate) fn insist<T>(call: impl Fn() -> Result<T, Status>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match call() {
            Ok(answer) => return answer,
            Err(status) => assert!(Instant::now() < deadline, "not served: {status}"),
        }
    }
}

/// A regular client, which writes and reads at a constant rate and needs every answer.
struct RegularClient {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Served>,
}

impl RegularClient {
    fn start(server: SocketAddr) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let until = is_over.clone();
        let thread = std::thread::spawn(move || {
            let api = Api::new(server);
            let mut served = Served { calls: 0, longest: Duration::ZERO };
            while !until.load(Ordering::Relaxed) || served.calls == 0 {
                let since = Instant::now();
                let revision = insist(|| api.put("needy", b"v".to_vec()));
                insist(|| api.get_at("needy", revision));
                served.longest = served.longest.max(since.elapsed());
                served.calls += 2;
                std::thread::sleep(PACE);
            }
            served
        });
        Self { is_over, thread }
    }

    fn stop(self) -> Served {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().expect("everything was served")
    }
}

/// Waits until the leader has freed the memory of an attack, so that the next one is measured
/// alone.
pub(crate) fn settle() {
    let calm = Instant::now() + Duration::from_secs(1);
    wait_for("a moment", || Instant::now() > calm);
}
