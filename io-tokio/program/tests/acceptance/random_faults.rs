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
use crate::support::api::{Api, agreed_state, leader_of};
use crate::support::history::{self, Recorder};
use crate::support::load::Load;
use crate::support::net::{self, Link, Net};
use crate::support::{self, Cluster, Options, number_from, require_quorate, wait_for};

const MEMBERS: usize = 3;
/// The place of the clients.
const CLIENTS_PLACE: usize = MEMBERS;
const CLIENTS: u64 = 9;
/// Time in which a write must be acknowledged while a majority works: a client gives up after three
/// seconds, and there may be two elections.
const RESUME_MAX: Duration = Duration::from_secs(12);
/// Time in which a member must notice that its disk has failed, and stop.
const END_MAX: Duration = Duration::from_secs(20);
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
        let hosts: Vec<_> = (0..MEMBERS).map(net::address).collect();
        let flags = vec!["--snapshot-count=500".to_string()];
        let mut cluster = Cluster::prepare_at(&hosts, &Options { flags });
        let mount = |member: &support::Member| {
            std::fs::create_dir(&member.data_dir).expect("a folder for a disk");
            FaultyFs::mount(&member.data_dir).unwrap_or_else(|why| ignore(why))
        };
        let disks = cluster.members.iter().map(mount).collect();
        for (place, member) in cluster.members.iter_mut().enumerate() {
            net.within(place, || member.spawn());
        }
        cluster.members.iter_mut().for_each(support::Member::wait_until_ready);
        Self { cluster, disks, net, recorder: Arc::new(Recorder::new()), clients: 0 }
    }

    /// Runs one round, checks the result, and describes the round.
    fn round(&mut self, seed: u64) -> String {
        let mut rng = Rng::new(seed);
        let leader = leader_of(&self.cluster);
        let victim = if rng.one_in(2) { leader } else { rng.below(MEMBERS as u64) as usize };
        let fault = FAULTS[rng.below(FAULTS.len() as u64) as usize];
        let second = rng.one_in(4).then(|| {
            let other = (victim + 1 + rng.below(2) as usize) % MEMBERS;
            (other, FAULTS[rng.below(FAULTS.len() as u64) as usize])
        });
        let load = self.load();
        std::thread::sleep(Duration::from_millis(300 + rng.below(500)));
        let begun = load.recorder.now();
        self.inject(victim, fault);
        if let Some((other, fault)) = second {
            self.inject(other, fault);
        }
        let gap = second.is_none().then(|| self.resumed(&load, begun));
        std::thread::sleep(Duration::from_millis(rng.below(2_000)));
        self.mend(victim, fault, &mut rng);
        if let Some((other, fault)) = second {
            self.mend(other, fault, &mut rng);
        }
        self.net.heal();
        let healed = self.resumed(&load, load.recorder.now());
        let operations = load.stop();
        self.check(&operations);
        let role = if victim == leader { "leader" } else { "member" };
        format!("{fault:?} of the {role}, {second:?}: writes after {gap:?}, healed {healed:?}")
    }

    fn load(&mut self) -> Load {
        let addrs: Vec<_> = self.cluster.members.iter().map(|member| member.client).collect();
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
        self.net.link(&pairs, Link { is_cut: true, ..Link::default() });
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

    /// Time until the first acknowledged write that was called after `since`.
    fn resumed(&self, load: &Load, since: u64) -> Duration {
        let mut acknowledged = None;
        wait_for("a write", || {
            acknowledged = load.recorder.first_ack_since(since);
            acknowledged.is_some()
        });
        Duration::from_nanos(acknowledged.expect("waited for") - since)
    }

    fn check(&mut self, operations: &[history::Operation]) {
        self.cluster.members.iter_mut().for_each(support::Member::wait_until_ready);
        let (_, revision) = agreed_state(&self.cluster, 0);
        let api = Api::new(self.cluster.members[0].client);
        let changes = api.changes_until(revision).expect("the history can be watched");
        assert_eq!(history::find_faults(operations, &changes), Vec::<String>::new());
        history::check_order(operations, &changes);
        for member in &self.cluster.members {
            assert!(!member.log().contains("panicked"), "{}", member.log());
        }
    }
}

impl Drop for Fixture<'_> {
    fn drop(&mut self) {
        // Disks can be unmounted only after their processes have ended.
        self.cluster.members.iter_mut().for_each(support::Member::kill);
        self.disks.clear();
    }
}

#[test]
fn acknowledged_writes_survive_random_faults() {
    require_quorate();
    let net = Net::build(MEMBERS + 1);
    let (count, first) =
        (number_from("QUORATE_TROUBLE_ROUNDS", 3), number_from("QUORATE_TROUBLE_SEED", 1));
    let seeds: Vec<u64> = (first..first + count).collect();
    for seeds in seeds.chunks(ROUNDS_PER_CLUSTER as usize) {
        net.within(CLIENTS_PLACE, || {
            let mut fixture = Fixture::begin(&net);
            for seed in seeds {
                eprintln!("round {seed}:");
                eprintln!("  {}", fixture.round(*seed));
            }
        });
    }
}
