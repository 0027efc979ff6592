//! Puts of larger values, and what the disk writes for each.

use std::sync::Arc;
use std::time::Duration;

use super::Run;
use crate::Outcome;
use crate::data;
use crate::figure::Metric;
use crate::row::Row;
use crate::sizes::format_bytes;

/// Sizes of values, and numbers of clients.
const CASES: [(usize, usize); 5] =
    [(256, 64), (1 << 10, 64), (4 << 10, 64), (16 << 10, 64), (100 << 10, 8)];
/// Number of keys that are overwritten.
const KEYS: u64 = 10_000;
/// Size and number of the puts whose bytes on the disk are counted.
const COUNTED_BYTES: u64 = 256 << 20;
const COUNTED_PUTS_MAX: u64 = 50_000;
/// Time after the last put in which both servers write their stores.
const WRITTEN_AFTER: Duration = Duration::from_secs(4);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    for (value_bytes, clients) in CASES {
        let cluster = run.start()?;
        let name = format!("put of {}", format_bytes(value_bytes));
        let puts = data::puts(data::keys(KEYS), value_bytes);
        let load = run.load(clients, &cluster);
        run.measure_calls(Row::LargeValues, &name, &cluster, &load, Arc::clone(&puts))?;

        // The count does not depend on the machine's speed, and takes longer than the rest.
        if run.round > 1 {
            continue;
        }
        std::thread::sleep(WRITTEN_AFTER);
        let before = cluster.written_bytes()?;
        let count = (COUNTED_BYTES / value_bytes as u64).min(COUNTED_PUTS_MAX);
        data::ask_all(&cluster, count, clients, puts)?;
        std::thread::sleep(WRITTEN_AFTER);
        if let (Some(before), Some(after)) = (before, cluster.written_bytes()?) {
            let each = (after - before) as f64 / count as f64;
            run.note(Row::LargeValues, &name, Metric::Written, each);
        }
    }
    Ok(())
}
