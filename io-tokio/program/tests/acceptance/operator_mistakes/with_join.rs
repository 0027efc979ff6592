//! Rounds on clusters with `--join`. The operator corrects nothing here: the cluster must.

use std::fs;

use crate::faulty_fs::Rng;
use crate::support::files::copy_folder;
use crate::support::machines::Machines;
use crate::support::{free_addr, wait_for};

const STEPS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Step {
    Restart,
    WipedDisk,
    /// It starts on an empty disk, with a list that has only itself.
    WipedDiskListsItself,
    OldCopy,
    /// A copy of its directory starts on the free machine, while it runs.
    ClonedMachine,
    NewAddress,
    /// It is removed by hand, and keeps running.
    RemovedByHand,
    /// It dies, and the free machine starts.
    DeadMachine,
}

const ALL: [Step; 8] = [
    Step::Restart,
    Step::WipedDisk,
    Step::WipedDiskListsItself,
    Step::OldCopy,
    Step::ClonedMachine,
    Step::NewAddress,
    Step::RemovedByHand,
    Step::DeadMachine,
];

pub(super) fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut machines = Machines::new(3, 4, &["--replace-after=5s"]);
    // Three voters, and the free machine.
    let mut places = [0, 1, 2, 3];
    machines.start(&places[..3]);
    machines.wait_for_voters(&places[..3]);
    let load = machines.load(3);
    for _ in 0..STEPS {
        places.swap(2, rng.below(3) as usize);
        let step = ALL[rng.below(ALL.len() as u64) as usize];
        eprintln!("  {step:?} on machine {}", places[2]);
        let list = places.map(|at| machines[at].peer_url()).join(",");
        places.iter().for_each(|at| machines[*at].replace_flag("join", &list));
        apply(&mut machines, &mut places, step);
        // Only a voter answers this, and the leader's status may be from before the step.
        machines.ctl(places[2], "get key");
        machines.wait_for_voters(&places[..3]);
    }
    machines.check(load, &places[..3]);
}

fn apply(machines: &mut Machines, places: &mut [usize; 4], step: Step) {
    let [other, _, at, free] = *places;
    let [folder, copy] = [at, free].map(|it| machines[it].data_dir.clone());
    if matches!(step, Step::OldCopy | Step::ClonedMachine) {
        machines[at].kill();
        copy_folder(&folder, &copy);
        machines[at].start();
    }
    match step {
        Step::Restart => _ = machines[at].stop(),
        Step::WipedDisk => machines.wipe(at),
        Step::WipedDiskListsItself => {
            let url = machines[at].peer_url();
            machines.wipe(at);
            machines[at].replace_flag("join", &url);
            // It listens that long for the others, which a busy machine may delay.
            machines[at].replace_flag("election-timeout", "5000");
        }
        Step::OldCopy => {
            machines.wait_for_voters(&places[..3]);
            machines.wipe(at);
            // Until a leader speaks, an old copy votes as if it had lost nothing.
            machines.ctl(other, "get key");
            fs::rename(copy, folder).unwrap();
        }
        Step::ClonedMachine => {
            machines[free].spawn();
            machines[free].wait_for_log("this data directory is a copy");
            assert!(!machines[free].wait_for_exit().success());
            return machines.wipe(free);
        }
        Step::NewAddress => {
            machines[at].kill();
            machines[at].move_peer_port(free_addr());
        }
        Step::RemovedByHand => {
            let id = machines.id(at);
            wait_for("a removal", || {
                let _ = machines.secret.ctl(&machines[other], &format!("member remove {id}"));
                !machines.ctl(other, "member list").contains(&id)
            });
            return wait_for("a new member", || machines.id(at) != id);
        }
        Step::DeadMachine => {
            machines.wipe(at);
            places.swap(2, 3);
        }
    }
    machines[places[2]].start();
    machines[at].replace_flag("election-timeout", "1000");
}
