//! One of three members has a slow disk. Neither writes nor reads should wait for it. If it is the
//! leader's, another member should take over, and the clients follow.

use std::sync::Arc;
use std::time::Duration;

use quorate_test_support::faulty_fs::Faults;
use quorate_tools::bench::work::Lines;
use quorate_tools::bench::{Load, Target};

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, Seen, window};
use crate::paced::during;
use crate::row::Row;
use crate::servers::{Cluster, Setup};
use crate::sizes::VALUE_BYTES;
use crate::table::median;

const SYNC_DELAY: Duration = Duration::from_millis(50);
const PUT_CLIENTS: usize = 64;
/// Few clients, so that reads can only wait for the disk, not for each other.
const GET_CLIENTS: usize = 4;
const CONNECTIONS: usize = 4;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start_with(Setup::FaultyDisk)?;
    let keys = data::keys(run.sizes().keys);
    Fill::all(keys.clone(), VALUE_BYTES).run(&cluster)?;
    let puts = data::puts(keys.clone(), VALUE_BYTES);
    let gets = data::gets(keys, false);
    let next_to = |leader: usize| (leader + 1) % cluster.disks.len();
    keep(run, &cluster, next_to(cluster.leader()?), &puts)?;
    for (whose, is_leaders, delay) in [
        ("nobody's", false, Duration::ZERO),
        ("a follower's", false, SYNC_DELAY),
        ("the leader's", true, SYNC_DELAY),
    ] {
        let case = format!("{whose}: gets");
        run.show(&case);
        let leader = cluster.leader()?;
        let number = if is_leaders { leader } else { next_to(leader) };
        set_delay(&cluster, number, delay);
        let mut seen = None;
        during(&cluster, run.sizes().measured, || {
            std::thread::sleep(SETTLED_AFTER);
            seen = Some(ask_leader(run, &cluster, GET_CLIENTS, &gets)?);
            Ok(())
        })?;
        set_delay(&cluster, number, Duration::ZERO);
        let seen = seen.ok_or("no figure was measured")?;
        run.note_window(Row::Slow, &case, &seen, &seen.tracks[0])?;
    }
    Ok(())
}

/// Measures puts with and without a slow follower, in turns.
fn keep(run: &mut Run<'_>, cluster: &Cluster, follower: usize, puts: &Arc<Lines>) -> Outcome<()> {
    let case = "a follower's: puts";
    run.show(case);
    let [mut without, mut with] = [Vec::new(), Vec::new()];
    for _ in 0..run.sizes().calm_windows {
        for (delay, rates) in [(Duration::ZERO, &mut without), (SYNC_DELAY, &mut with)] {
            set_delay(cluster, follower, delay);
            std::thread::sleep(SETTLED_AFTER);
            let seen = ask_leader(run, cluster, PUT_CLIENTS, puts)?;
            rates.push(seen.tracks[0].ops() as f64 / seen.seconds);
        }
    }
    set_delay(cluster, follower, Duration::ZERO);
    let [without, with] = [without, with].map(|rates| median(rates).unwrap_or(f64::NAN));
    run.note(Row::Slow, case, Metric::Rate, with);
    run.note(Row::Slow, case, Metric::Kept, with / without);
    Ok(())
}

fn set_delay(cluster: &Cluster, member: usize, sync_delay: Duration) {
    cluster.disks[member].set_faults(Faults { sync_delay, ..Faults::default() });
}

/// Measures calls to the current leader only: answers of the slow follower would wait for its disk.
fn ask_leader(
    run: &Run<'_>,
    cluster: &Cluster,
    clients: usize,
    calls: &Arc<Lines>,
) -> Outcome<Seen> {
    let addr = cluster.client_addrs[cluster.leader()?];
    let target = Arc::new(Target::of_ports(&[addr])?);
    let load = Load::new(clients, CONNECTIONS, run.args.threads);
    window(cluster, run.limits(), |it| data::drive_calls(&target, &load, it, Arc::clone(calls)))
}
