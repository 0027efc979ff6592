//! Size on disk after every key was written several times and the history compacted.

use std::time::{Duration, Instant};

use super::Run;
use super::upkeep::compact;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::mib;
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::VALUE_BYTES;

const VERSIONS: usize = 5;
/// Time for which the size must not change, and the timeout for that.
const STEADY: Duration = Duration::from_secs(5);
const STEADY_WITHIN: Duration = Duration::from_secs(120);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let keys = run.sizes().version_keys;
    for version in 1..=VERSIONS {
        run.show(&format!("writing version {version}"));
        Fill::all(data::keys(keys), VALUE_BYTES).run(&cluster)?;
    }
    run.show("compacts");
    cluster.ask(compact)?;
    let disk = mib(steady_disk_bytes(&cluster)? >> 10);
    let case = format!("{VERSIONS} versions of {keys} keys, compacted");
    run.note(Row::StartAndDisk, &case, Metric::DiskMib, disk);
    Ok(())
}

/// The size on disk when it stops changing, or at the timeout.
fn steady_disk_bytes(cluster: &Cluster) -> Outcome<u64> {
    let begun = Instant::now();
    let mut last = cluster.disk_bytes()?;
    let mut since = Instant::now();
    while since.elapsed() < STEADY && begun.elapsed() < STEADY_WITHIN {
        std::thread::sleep(Duration::from_millis(250));
        let bytes = cluster.disk_bytes()?;
        if bytes != last {
            last = bytes;
            since = Instant::now();
        }
    }
    Ok(last)
}
