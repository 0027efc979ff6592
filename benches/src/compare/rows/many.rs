//! W9, and the parts of W15 and W16 with many keys: counting them, storing them, starting with
//! them.

use std::sync::Arc;

use quorate_tools::bench::Load;
use quorate_tools::bench::work::Op;

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, mib};
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::{OBJECT_BYTES, VALUE_BYTES};

/// Number of times the memory is measured while the keys are written.
const STEPS: u64 = 4;

/// The keys to store, and the size of their values.
#[derive(Clone, Copy)]
struct Hold {
    keys: u64,
    value_bytes: usize,
    size: &'static str,
}

/// Measures a million keys.
pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let keys = run.sizes().many_keys;
    let hold = Hold { keys, value_bytes: VALUE_BYTES, size: "256 B" };
    let mut cluster = hold.fill(run)?;
    if run.args.wants(Row::Count) {
        count(run, &cluster, keys)?;
    }
    hold.restart(run, &mut cluster)
}

/// Measures ten million keys.
pub(super) fn run_ten_million(run: &mut Run<'_>) -> Outcome<()> {
    let keys = run.sizes().most_keys.unwrap_or_default();
    let hold = Hold { keys, value_bytes: OBJECT_BYTES, size: "1 KiB" };
    let mut cluster = hold.fill(run)?;
    hold.restart(run, &mut cluster)
}

impl Hold {
    fn name(self, keys: u64) -> String {
        format!("{keys} keys of {}", self.size)
    }

    fn fill(self, run: &mut Run<'_>) -> Outcome<Cluster> {
        let cluster = run.start()?;
        let all = Fill::all(data::keys(self.keys), self.value_bytes);
        for step in 0..STEPS {
            let (first, last) = (self.keys * step / STEPS, self.keys * (step + 1) / STEPS);
            run.show(&format!("writing {}", self.name(last)));
            Fill { first, last, ..all.clone() }.run(&cluster)?;
            std::thread::sleep(SETTLED_AFTER);
            // Intermediate results have no target, so their names end differently.
            let way = if last < self.keys { " on the way" } else { "" };
            let case = format!("{}{way}", self.name(last));
            run.note_rss(Row::Memory, &case, &cluster)?;
        }
        let disk = mib(cluster.disk_bytes()? >> 10);
        run.note(Row::Memory, &self.name(self.keys), Metric::DiskMib, disk);
        Ok(cluster)
    }

    fn restart(self, run: &mut Run<'_>, cluster: &mut Cluster) -> Outcome<()> {
        if !run.args.wants(Row::StartAndDisk) {
            return Ok(());
        }
        run.show("restarting");
        let seconds = cluster.restart()?.as_secs_f64();
        let case = format!("start with {}", self.name(self.keys));
        run.note(Row::StartAndDisk, &case, Metric::Seconds, seconds);
        std::thread::sleep(SETTLED_AFTER);
        run.note_rss(Row::StartAndDisk, &case, cluster)
    }
}

fn count(run: &mut Run<'_>, cluster: &Cluster, keys: u64) -> Outcome<()> {
    let request = data::count_of_everything();
    let calls = Arc::new(move |_| (0, Op::Range(request.clone(), Some(keys as usize))));
    let name = format!("count of {keys} keys");
    run.measure_calls(Row::Count, &name, cluster, &Load::new(1, 1, 1), calls)
}
