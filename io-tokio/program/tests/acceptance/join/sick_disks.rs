//! A voter with a full, hung or unreadable disk is repaired or replaced without a command. Its
//! machine keeps running, and becomes a spare when its disk works again.

use std::fs;
use std::time::Duration;

use crate::support::bad_blocks::{self, BadBlocks};
use crate::support::files::{MIB, SmallDisk};
use crate::support::load::Load;
use crate::support::machines::Machines;
use crate::support::offline::ctl;
use crate::support::wait_for;

/// The machine whose disk fails, and the voters after its replacement.
const SICK: usize = 2;
const SOUND: [usize; 3] = [0, 1, 3];

#[derive(Clone, Copy)]
enum Role {
    Follower,
    Leader,
}

fn prepare() -> Machines {
    Machines::new(3, 4, &["--replace-after=3s"])
}

/// Starts three voters, a spare, and clients of the sound voters.
fn start(machines: &mut Machines, role: Role) -> Load {
    machines.start(&[0, 1, SICK]);
    machines.wait_for_voters(&[0, 1, SICK]);
    machines.start(&[3]);
    let leader = match role {
        Role::Follower => machines.id(0),
        Role::Leader => machines.id(SICK),
    };
    let handover = format!("{} move-leader {leader}", machines.secret.flag());
    wait_for("a transfer", || ctl(&machines.cluster.endpoints(), &handover).is_ok());
    let load = Load::start(&machines.ports()[..SICK], 2, Duration::from_millis(50));
    load.wait_for_acks(5);
    load
}

fn assert_joins_again(machines: &Machines, old_id: &str) {
    wait_for("a new member", || machines.id(SICK) != old_id);
    machines.ctl(SICK, "get key");
    assert!(machines[SICK].data_dir.join("removed-1/former-cluster").exists());
}

fn full_disk(role: Role) {
    let mut machines = prepare();
    let disk = SmallDisk::mount(&machines[SICK].data_dir, 200 * MIB);
    let load = start(&mut machines, role);
    let old_id = machines.id(SICK);
    disk.fill_until(20 * MIB);
    machines.wait_for_voters(&SOUND);
    machines.check(load, &SOUND);
    machines[SICK].wait_for_log("joins again once it has space");
    machines[SICK].stop();
    disk.fill_until(0);
    machines[SICK].spawn();
    machines[SICK].wait_for_log("joins again once it has space");
    machines.wait_for_next(SICK, "has space for a new member");
    disk.make_room();
    assert_joins_again(&machines, &old_id);
}

fn hung_disk(role: Role) {
    let mut machines = prepare();
    let hang = machines.dir().join("hang");
    machines[SICK].env.push(("QUORATE_FAULT_LOG".into(), format!("hang-file:{}", hang.display())));
    let load = start(&mut machines, role);
    let old_id = machines.id(SICK);
    fs::write(&hang, "").unwrap();
    machines.wait_for_voters(&SOUND);
    machines[SICK].wait_for_log("a loop did not stop in time");
    machines.check(load, &SOUND);
    assert!(!machines[SICK].data_dir.join("removed-1").exists(), "the old log is still open");
    fs::remove_file(hang).unwrap();
    assert_joins_again(&machines, &old_id);
}

/// No repair helps, because the disk cannot read a new store either.
fn unreadable_disk(role: Role) {
    let mut machines = prepare();
    bad_blocks::prepare(&mut machines.cluster);
    machines[SICK].replace_flag("corrupt-check-time", "1s");
    let load = start(&mut machines, role);
    machines.ctl(SICK, "defrag");
    let _bad = BadBlocks::at(&machines[SICK], "store/*");
    machines[SICK].wait_for_log("the disk cannot read it");
    machines.wait_for_voters(&SOUND);
    machines.check(load, &SOUND);
}

#[test]
fn follower_with_full_disk_is_replaced() {
    full_disk(Role::Follower);
}

#[test]
#[release_tier(covered_by = "join::sick_disks::follower_with_full_disk_is_replaced")]
fn leader_with_full_disk_is_replaced() {
    full_disk(Role::Leader);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn follower_with_hung_disk_is_replaced() {
    hung_disk(Role::Follower);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn leader_with_hung_disk_is_replaced() {
    hung_disk(Role::Leader);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn follower_with_unreadable_disk_is_replaced() {
    unreadable_disk(Role::Follower);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn leader_with_unreadable_disk_is_replaced() {
    unreadable_disk(Role::Leader);
}

#[test]
#[release_tier(covered_by = "core/tests/all/state_cluster/corruption.rs")]
fn leader_with_unreadable_block_is_repaired() {
    let mut machines = Machines::new(3, 4, &["--corrupt-check-time=1s"]);
    bad_blocks::prepare(&mut machines.cluster);
    let load = start(&mut machines, Role::Leader);
    machines.ctl(SICK, "defrag");
    let _bad = BadBlocks::in_store(&machines[SICK], "records/*");
    machines[SICK].wait_for_log("has replaced this member's corrupt data");
    machines.wait_for_voters(&[0, 1, SICK]);
    machines.check(load, &[0, 1, SICK]);
}
