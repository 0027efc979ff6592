//! Gives out ports on loopback that no other test has, also in other processes.
//!
//! A port that looks free may belong to a member that is down. So a process claims ports in blocks,
//! and keeps them until it ends. All are below the range that the system uses for outgoing
//! connections, so no client can occupy them either.

use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::{Mutex, PoisonError};

const FIRST_PORT: u16 = 12_000;
const BLOCKS: u16 = 200;
const PORTS_PER_BLOCK: u16 = 100;

/// The ports of one process.
struct Ports {
    /// A socket named after each claimed block. The system frees the name when the process ends.
    claims: Vec<UnixDatagram>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl Ports {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn take(&mut self) -> u16 {
        if self.unused.is_empty() {
            self.claim_block();
        }
        self.unused.next().expect("a new block has ports")
    }

    fn claim_block(&mut self) {
        // Not always the lowest block: connections of the process that had it may still be closing.
        let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).expect("below BLOCKS");
        for block in (start..BLOCKS).chain(0..start) {
            let first = FIRST_PORT + block * PORTS_PER_BLOCK;
            let name = net::SocketAddr::from_abstract_name(format!("quorate-test-ports-{first}"));
            let Ok(claim) = UnixDatagram::bind_addr(&name.expect("a short name")) else { continue };
            self.claims.push(claim);
            self.unused = first..first + PORTS_PER_BLOCK;
            return;
        }
        panic!("the tests that run on this machine have claimed all ports");
    }
}

/// A free address, which no process of these tests gets again while this one lives.
pub(crate) fn free_addr() -> SocketAddr {
    static PORTS: Mutex<Ports> = Mutex::new(Ports::new());
    loop {
        let port = PORTS.lock().unwrap_or_else(PoisonError::into_inner).take();
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        // Tested with a connection. A listener could be inherited by a process that another test
        // starts at the same time, and would block the port until that process runs.
        if TcpStream::connect(addr).is_err() {
            return addr;
        }
    }
}

/// Both begin their search at the same block, as two processes may.
#[test]
fn two_runs_of_the_tests_share_no_port() {
    let mut runs = [Ports::new(), Ports::new()];
    let mut taken = std::collections::BTreeSet::new();
    for _ in 0..=PORTS_PER_BLOCK {
        for run in &mut runs {
            let port = run.take();
            assert!(taken.insert(port), "{port} was given out twice");
        }
    }
}
