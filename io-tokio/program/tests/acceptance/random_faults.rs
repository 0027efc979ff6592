//! Rounds of faults for three real processes, whose disks and network pass through this test:
//! kills, power failures, pauses, failing, full or hanging disks, and partitions. After every
//! round, no acknowledged write may be missing, all answers must be linearizable, and all members
//! must be equal.
//!
//! ```text
//! QUORATE_TROUBLE_ROUNDS=200   number of rounds
//! QUORATE_TROUBLE_SEED=7       seed of the first round; each has its own
//! ```

use std::sync::Arc;
use std::time::Duration;

use quorate_test_harness::ignore;
use rustix::process::Signal;

use crate::faulty_fs::{Faults, FaultyFs, Loss, Rng};
use crate::support::api::leader_of;
use crate::support::history::Recorder;
use crate::support::load::Load;
use crate::support::net::{self, Link, Net};
use crate::support::{Cluster, Member, let_pass, number_from, require_quorate};

const MEMBERS: usize = 3;
/// The place of the clients.
const CLIENTS_PLACE: usize = MEMBERS;
const CLIENTS: u64 = 9;
/// Number of rounds with the same members and a growing history.
const ROUNDS_PER_CLUSTER: u64 = 10;

/// A fault of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// Its process is killed.
    Death,
    /// Its process is killed, and unsynced data are lost.
    PowerCut,
    /// Its process is paused.
    Sleep,
    /// Its disk fails to sync. The member must stop by itself, and restarts with a working disk
    /// that has the synced data.
    SyncsFail,
    /// Its disk is full. The member must also stop, but no data are lost.
    Full,
    /// Its disk does not complete writes and syncs.
    Hang,
    /// It is cut off from all others.
    Partition,
}

const FAULTS: [Fault; 7] = [
    Fault::Death,
    Fault::PowerCut,
    Fault::Sleep,
    Fault::SyncsFail,
    Fault::Full,
    Fault::Hang,
    Fault::Partition,
];

/// Members with their own disks and places.
struct Fixture<'a> {
    cluster: Cluster,
    disks: Vec<FaultyFs>,
    net: &'a Net,
    recorder: Arc<Recorder>,
    /// Number of clients so far.
    clients: u64,
}

impl<'a> Fixture<'a> {
    fn begin(net: &'a Net) -> Self {
        let mut cluster = net::prepare_cluster(MEMBERS);
        let mount = |member: &Member| {
            std::fs::create_dir(&member.data_dir).expect("a folder for a disk");
            FaultyFs::mount(&member.data_dir).unwrap_or_else(|why| ignore(why))
        };
        let disks = cluster.members.iter().map(mount).collect();
        net.start(&mut cluster);
        Self { cluster, disks, net, recorder: Arc::new(Recorder::new()), clients: 0 }
    }

    /// Runs one round, and checks the result.
    fn round(&mut self, seed: u64) {
        let mut rng = Rng::new(seed);
        let leader = leader_of(&self.cluster);
        let victim = if rng.one_in(2) { leader } else { rng.below(MEMBERS as u64) as usize };
        let fault = FAULTS[rng.below(FAULTS.len() as u64) as usize];
        let second = rng.one_in(4).then(|| {
            let other = (victim + 1 + rng.below(2) as usize) % MEMBERS;
            (other, FAULTS[rng.below(FAULTS.len() as u64) as usize])
        });
        eprintln!("round {seed}: {fault:?} of m{victim} while m{leader} leads, {second:?}");
        let load = self.load();
        load.wait_for_acks(50 + rng.below(200) as usize);
        self.inject(victim, fault);
        if let Some((other, fault)) = second {
            self.inject(other, fault);
        }
        if second.is_none() {
            load.wait_for_acks(1);
        }
        let_pass(Duration::from_millis(rng.below(2_000)));
        self.mend(victim, fault, &mut rng);
        if let Some((other, fault)) = second {
            self.mend(other, fault, &mut rng);
        }
        self.net.heal();
        load.wait_for_acks(1);
        self.cluster.wait_until_ready();
        load.stop_and_check(&self.cluster);
        for member in &self.cluster.members {
            assert!(!member.log().contains("panicked"), "{}", member.log());
        }
    }

    fn load(&mut self) -> Load {
        let addrs = self.cluster.clients();
        let clients = self.clients..self.clients + CLIENTS;
        self.clients += CLIENTS;
        Load::go_on(Arc::clone(&self.recorder), &addrs, clients, Duration::from_millis(15))
    }

    fn inject(&mut self, victim: usize, fault: Fault) {
        let member = &mut self.cluster.members[victim];
        let ill = match fault {
            Fault::Death | Fault::PowerCut => return member.kill(),
            Fault::Sleep => return member.signal(Signal::STOP),
            Fault::Partition => return self.cut_off(victim),
            Fault::SyncsFail => Faults { fails_syncs: true, ..Faults::default() },
            Fault::Full => Faults { is_full: true, ..Faults::default() },
            Fault::Hang => Faults { hangs: true, ..Faults::default() },
        };
        self.disks[victim].set_faults(ill);
    }

    fn cut_off(&self, victim: usize) {
        let others = (0..=CLIENTS_PLACE).filter(|place| *place != victim);
        let pairs: Vec<_> = others.flat_map(|other| [(victim, other), (other, victim)]).collect();
        self.net.link(&pairs, Link::CUT);
    }

    fn mend(&mut self, victim: usize, fault: Fault, rng: &mut Rng) {
        let member = &mut self.cluster.members[victim];
        let says = match fault {
            Fault::Sleep => return member.signal(Signal::CONT),
            Fault::Partition => return,
            Fault::Hang => return self.disks[victim].set_faults(Faults::default()),
            Fault::Death | Fault::PowerCut => None,
            Fault::SyncsFail => Some("cannot sync"),
            Fault::Full => Some("free space on this disk"),
        };
        if let Some(words) = says {
            // Only a write can notice the fault.
            self.net.heal();
            let status = member.wait_for_exit();
            let log = member.log();
            assert!(!status.success() && log.contains(words), "{status}: {log}");
            self.disks[victim].set_faults(Faults::default());
        }
        if matches!(fault, Fault::PowerCut | Fault::SyncsFail) {
            let unit = if rng.one_in(2) { 512 } else { 4096 };
            let lost = Loss::Scattered { unit, has_garbage: false };
            let loss = if rng.one_in(2) { Loss::All } else { lost };
            self.disks[victim].cut(loss, rng);
        }
        let member = &mut self.cluster.members[victim];
        self.net.within(victim, || member.spawn());
        // Whether it serves is checked after all faults have ended.
    }
}

impl Drop for Fixture<'_> {
    fn drop(&mut self) {
        // Disks can be unmounted only after their processes have ended.
        self.cluster.kill_all();
        self.disks.clear();
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/durability/mod.rs")]
fn acknowledged_writes_survive_random_faults() {
    require_quorate();
    let net = Net::build(MEMBERS + 1);
    let count = number_from("QUORATE_TROUBLE_ROUNDS", 3);
    let first = number_from("QUORATE_TROUBLE_SEED", 1);
    let seeds: Vec<u64> = (first..first + count).collect();
    for seeds in seeds.chunks(ROUNDS_PER_CLUSTER as usize) {
        net.within(CLIENTS_PLACE, || {
            let mut fixture = Fixture::begin(&net);
            seeds.iter().for_each(|seed| fixture.round(*seed));
        });
    }
}
