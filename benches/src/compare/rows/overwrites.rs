//! A large store whose keys are overwritten at random, with compactions: the bytes that the disk
//! writes, and the space that the store takes.

use std::time::{Duration, Instant};

use quorate_tools::bench::RunLimits;

use super::Run;
use super::upkeep::compact_to_newest;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{mib, peak_rss, window};
use crate::row::Row;
use crate::servers::Cluster;

const CASE: &str = "overwrites of 4 KiB";
const VALUE_BYTES: usize = 4 << 10;
const CLIENTS: usize = 400;
/// Puts per second.
const RATE: u64 = 4_000;
const COMPACT_INTERVAL: Duration = Duration::from_secs(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let count = run.sizes().many_keys;
    let lasts = run.sizes().overwrites;
    run.show("fills");
    Fill::all(data::keys(count), VALUE_BYTES).run(&cluster)?;
    run.show(CASE);
    let target = cluster.target()?;
    let load = run.load(CLIENTS, &cluster);
    let limits = RunLimits { lasts: Some(lasts), rate: Some(RATE), ..RunLimits::default() };
    let puts = data::puts(data::keys(count), VALUE_BYTES);
    let before = cluster.written_bytes()?;
    let (measured, disk) = std::thread::scope(|scope| {
        let compacting = scope.spawn(|| compact_for(&cluster, lasts));
        let put = || window(&cluster, limits, |it| data::drive_calls(&target, &load, it, puts));
        (peak_rss(&cluster, put), compacting.join())
    });
    let (seen, rss) = measured?;
    let disk = disk.map_err(|_| "the compactions panicked")??;
    let over_values = |bytes: u64, values: u64| bytes as f64 / (values as f64 * VALUE_BYTES as f64);
    run.note_window(Row::Overwrites, CASE, &seen, &seen.tracks[0])?;
    run.note(Row::Overwrites, CASE, Metric::RssMib, mib(rss));
    run.note(Row::Overwrites, CASE, Metric::Space, over_values(disk, count));
    if let (Some(before), Some(after)) = (before, cluster.written_bytes()?) {
        let copies = over_values(after - before, seen.tracks[0].ops());
        run.note(Row::Overwrites, CASE, Metric::Copies, copies);
    }
    Ok(())
}

/// Compacts regularly, and returns the peak of the disk space.
fn compact_for(cluster: &Cluster, lasts: Duration) -> Outcome<u64> {
    let begun = Instant::now();
    let mut due = COMPACT_INTERVAL;
    let mut peak = 0;
    while begun.elapsed() < lasts {
        std::thread::sleep(SAMPLE_INTERVAL);
        if begun.elapsed() >= due {
            cluster.ask(async |connection| compact_to_newest(connection, false).await)?;
            due += COMPACT_INTERVAL;
        }
        peak = peak.max(cluster.disk_bytes()?);
    }
    Ok(peak)
}
