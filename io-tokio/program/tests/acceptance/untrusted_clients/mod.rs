//! Tests a cluster that untrusted clients can reach, while a regular client uses it.
//!
//! The tests ask whether others are served, and with how much memory. The benchmark
//! `compare strain` measures how fast they are served, and with the default election timeout.

mod attacks;
mod expensive_requests;
mod frames;
mod handshake_flood;

use std::net::SocketAddr;
use std::time::Duration;

use quorate_test_harness::missing;
use tokio::runtime::{Builder, Runtime};
use tonic::Status;

use crate::support::api::{self, Api};
use crate::support::background::repeat_during;
use crate::support::files::MIB;
use crate::support::{Cluster, Member, Options, is_quick, wait_for_some};

/// Pause between two calls of the regular client, and between two samples of the memory.
const PACE: Duration = Duration::from_millis(20);
/// Memory growth for other reasons during an attack: tables of the store, segments of the log, and
/// what the allocator keeps.
const OTHERWISE: u64 = 64 * MIB;

/// Raises the limit of open files to what all these tests need together.
fn require_open_files() {
    const NEEDED: usize = 16_384;
    if quorate_io_tokio::process::raise_descriptors() < NEEDED {
        missing(format!("this process may not open {NEEDED} files"));
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Repeats a call until it is answered.
fn insist<T>(call: impl Fn() -> Result<T, Status>) -> T {
    wait_for_some("an answer", || call().inspect_err(|status| eprintln!("{status}")).ok())
}

/// A cluster, with its leader and that one's term.
struct Exposed {
    cluster: Cluster,
    leader: usize,
    term: u64,
}

impl Exposed {
    /// Starts three members, or one in a short run.
    fn start() -> Self {
        Self::start_with(if is_quick() { 1 } else { 3 }, |_| ())
    }

    /// Starts one member, for tests that do not concern the others.
    fn alone() -> Self {
        Self::start_with(1, |_| ())
    }

    fn start_with(size: usize, configure: impl FnMut(&mut Member)) -> Self {
        let mut cluster = Cluster::prepare(size, &Options::steady(&[]));
        cluster.members.iter_mut().for_each(configure);
        cluster.start_prepared();
        let leader = api::leader_of(&cluster);
        let term = insist(|| cluster.members[leader].api().status()).raft_term;
        Self { cluster, leader, term }
    }

    fn leader(&self) -> &Member {
        &self.cluster.members[self.leader]
    }

    /// Runs `attack` on the leader while a regular client writes and reads there and at another
    /// member. The connections that the attack returns stay open until that client and a new one
    /// have been served. Asserts that there is no election, and that the leader's memory grows by
    /// at most `growth_max` bytes. Returns the most memory that it had.
    fn withstand<T>(
        &self,
        what: &str,
        growth_max: u64,
        attack: impl FnOnce(SocketAddr) -> T,
    ) -> u64 {
        let leader = self.leader();
        let members = &self.cluster.members;
        let before = leader.rss_bytes();
        let clients = [leader, &members[(self.leader + 1) % members.len()]].map(Member::api);
        let write_and_read = |api: &Api| {
            let revision = insist(|| api.put("regular", b"v".to_vec()));
            insist(|| api.get_at("regular", revision));
        };
        let mut held = None;
        let attack = || {
            held = Some(attack(leader.client));
            insist(|| leader.api().status());
        };
        let serve =
            || drop(repeat_during(PACE, || clients.iter().for_each(write_and_read), attack));
        let peak = repeat_during(PACE, || leader.rss_bytes(), serve).into_iter().max().unwrap();
        drop(held);
        let grown = peak.saturating_sub(before);
        eprintln!("{what}: {} KiB more than {} KiB", grown >> 10, before >> 10);
        assert!(grown <= growth_max, "{what}: more than {} KiB", growth_max >> 10);
        let id = insist(|| clients[0].status()).header.unwrap().member_id;
        for member in members {
            let status = insist(|| member.api().status());
            assert_eq!((status.raft_term, status.leader), (self.term, id), "{what}");
        }
        peak
    }
}
