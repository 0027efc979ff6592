//! One of three members has a slow disk. Neither writes nor reads should wait for it. If it is the
//! leader's, another member should take over, and the clients follow.

use std::sync::Arc;
use std::time::Duration;

use quorate_test_support::faulty_fs::Faults;
use quorate_tools::bench::work::{Lines, Script};
use quorate_tools::bench::{Load, Target, drive};

use super::Stage;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, Seen, window};
use crate::paced::during;
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::VALUE_BYTES;
use crate::table::median;

const SYNC_DELAY: Duration = Duration::from_millis(50);
const PUT_CLIENTS: usize = 64;
/// Few clients, so that reads can only wait for the disk, not for each other.
const GET_CLIENTS: usize = 4;
const CONNECTIONS: usize = 4;

pub(super) fn play(stage: &mut Stage<'_>) -> Outcome<()> {
    stage.say("starts");
    let cluster =
        Cluster::start_on_faulty_disks(stage.program, stage.members, &stage.args.out_dir())?;
    let keys = data::keys(stage.sizes().keys);
    Fill::all(keys.clone(), VALUE_BYTES).run(&cluster)?;
    let puts = data::puts(keys.clone(), VALUE_BYTES);
    let gets: Arc<Lines> = Arc::new(move |turn| (0, data::get(keys.at(turn), false)));
    let next_to = |leader: usize| (leader + 1) % cluster.disks.len();
    keep(stage, &cluster, next_to(cluster.leader()?), &puts)?;
    for (whose, is_leaders, delay) in [
        ("nobody's", false, Duration::ZERO),
        ("a follower's", false, SYNC_DELAY),
        ("the leader's", true, SYNC_DELAY),
    ] {
        let case = format!("{whose}: gets");
        stage.say(&case);
        let leader = cluster.leader()?;
        let number = if is_leaders { leader } else { next_to(leader) };
        set_delay(&cluster, number, delay);
        let mut seen = None;
        during(&cluster, stage.sizes().measured, || {
            std::thread::sleep(SETTLED_AFTER);
            seen = Some(ask_leader(stage, &cluster, GET_CLIENTS, &gets)?);
            Ok(())
        })?;
        set_delay(&cluster, number, Duration::ZERO);
        let seen = seen.ok_or("no figure was measured")?;
        stage.note_window(Row::Slow, &case, &seen, &seen.tracks[0])?;
    }
    Ok(())
}

/// Measures puts with and without a slow follower, in turns.
fn keep(
    stage: &mut Stage<'_>,
    cluster: &Cluster,
    follower: usize,
    puts: &Arc<Lines>,
) -> Outcome<()> {
    let case = "a follower's: puts";
    stage.say(case);
    let [mut without, mut with] = [Vec::new(), Vec::new()];
    for _ in 0..stage.sizes().calm_windows {
        for (delay, rates) in [(Duration::ZERO, &mut without), (SYNC_DELAY, &mut with)] {
            set_delay(cluster, follower, delay);
            std::thread::sleep(SETTLED_AFTER);
            let seen = ask_leader(stage, cluster, PUT_CLIENTS, puts)?;
            rates.push(seen.tracks[0].ops() as f64 / seen.seconds);
        }
    }
    set_delay(cluster, follower, Duration::ZERO);
    let [without, with] = [without, with].map(|rates| median(rates).unwrap_or(f64::NAN));
    stage.note(Row::Slow, case, Metric::Rate, with);
    stage.note(Row::Slow, case, Metric::Kept, with / without);
    Ok(())
}

fn set_delay(cluster: &Cluster, member: usize, sync_delay: Duration) {
    cluster.disks[member].set_faults(Faults { sync_delay, ..Faults::default() });
}

/// Measures calls to the current leader only: answers of the slow follower would wait for its disk.
fn ask_leader(
    stage: &Stage<'_>,
    cluster: &Cluster,
    clients: usize,
    lines: &Arc<Lines>,
) -> Outcome<Seen> {
    let addr = cluster.client_addrs[cluster.leader()?];
    let target = Arc::new(Target::of_ports(&[addr])?);
    let load = Load::new(clients, CONNECTIONS, stage.args.threads);
    let lines = Arc::clone(lines);
    window(cluster, stage.limits(), |bench_run| {
        drive(&target, &load, bench_run, move |line: &_, _| Script::new(line, &lines))
    })
}
