//! Many keys: counting them, storing them, starting with them.

use std::sync::Arc;

use quorate_tools::bench::Load;
use quorate_tools::bench::work::Op;

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, mib};
use crate::row::Row;
use crate::sizes::{OBJECT_BYTES, VALUE_BYTES, format_bytes};

/// Number of times the memory is measured while the keys are written.
const STEPS: u64 = 4;

/// Measures a million keys.
pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let keys = run.sizes().many_keys;
    let counts = run.args.wants(Row::Count);
    measure(run, keys, VALUE_BYTES, counts)
}

/// Measures ten million keys.
pub(super) fn run_ten_million(run: &mut Run<'_>) -> Outcome<()> {
    let keys = run.sizes().most_keys.unwrap_or_default();
    measure(run, keys, OBJECT_BYTES, false)
}

fn measure(run: &mut Run<'_>, keys: u64, value_bytes: usize, counts: bool) -> Outcome<()> {
    let name = |keys: u64| format!("{keys} keys of {}", format_bytes(value_bytes));
    let mut cluster = run.start()?;
    for step in 0..STEPS {
        let first = keys * step / STEPS;
        let last = keys * (step + 1) / STEPS;
        run.show(&format!("writing {}", name(last)));
        Fill { keys: data::keys(keys), value_bytes, first, last }.run(&cluster)?;
        std::thread::sleep(SETTLED_AFTER);
        // Intermediate results have no target, so their names end differently.
        let way = if last < keys { " on the way" } else { "" };
        run.note_rss(Row::Memory, &format!("{}{way}", name(last)), &cluster)?;
    }
    run.note(Row::Memory, &name(keys), Metric::DiskMib, mib(cluster.disk_bytes()? >> 10));
    if counts {
        let request = data::count_of_everything();
        let calls = Arc::new(move |_| (0, Op::Range(request.clone(), Some(keys as usize))));
        let case = format!("count of {keys} keys");
        run.measure_calls(Row::Count, &case, &cluster, &Load::new(1, 1, 1), calls)?;
    }
    if !run.args.wants(Row::StartAndDisk) {
        return Ok(());
    }
    run.show("restarting");
    let case = format!("start with {}", name(keys));
    run.note(Row::StartAndDisk, &case, Metric::Seconds, cluster.restart()?.as_secs_f64());
    std::thread::sleep(SETTLED_AFTER);
    run.note_rss(Row::StartAndDisk, &case, &cluster)
}
