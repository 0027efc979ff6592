//! A leader whose log disk hangs must not block the other members.
//!
//! Quorate reads `QUORATE_FAULT_LOG=hang-file:<path>`: while the file exists, every sync of the log
//! blocks. Other servers do not support this, so the test is ignored for them.
//! `sim-tests/tests/hung_disk.rs` checks how soon the others go on.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::support::api::{agreed_state, leader_of};
use crate::support::load::Load;
use crate::support::{Cluster, Options, require_quorate, wait_for};

/// Starts three members, and returns the file that hangs the log of each.
pub(crate) fn start_with_hang_files() -> (Cluster, Vec<PathBuf>) {
    let mut cluster = Cluster::prepare(3, &Options::default());
    let hang_file = |number: usize| cluster.dir().join(format!("hang-{number}"));
    let hang_files: Vec<_> = (0..3).map(hang_file).collect();
    for (member, path) in cluster.members.iter_mut().zip(&hang_files) {
        let fault = format!("hang-file:{}", path.display());
        member.env.push(("QUORATE_FAULT_LOG".into(), fault));
    }
    cluster.start_prepared();
    (cluster, hang_files)
}

#[test]
#[release_tier(covered_by = "core/tests/scripts/raft/leader_with_hung_disk_hands_over.txt")]
fn leader_with_hung_log_disk_blocks_no_other_member() {
    require_quorate();
    let (cluster, hang_files) = start_with_hang_files();
    let leader = leader_of(&cluster);
    let mut others = cluster.clients();
    others.remove(leader);
    let load = Load::start(&others, 8, Duration::from_millis(5));
    load.wait_for_acks(1);

    let status = |number: usize| cluster.members[number % 3].api().status().expect("a status");
    let hung = status(leader).header.expect("a header").member_id;
    fs::write(&hang_files[leader], b"").expect("the hang file can be made");
    wait_for("another leader", || ![0, hung].contains(&status(leader + 1).leader));
    load.wait_for_acks(500);
    fs::remove_file(&hang_files[leader]).expect("the hang file was made above");
    load.stop();
    agreed_state(&cluster, (leader + 1) % 3);
}
