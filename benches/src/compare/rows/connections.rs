//! W18: many clients with a connection each, as applications have them.

use std::sync::Arc;
use std::time::Duration;

use quorate_tools::bench::Load;
use quorate_tools::bench::work::Lines;

use super::Stage;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, mib};
use crate::row::Row;
use crate::sizes::VALUE_BYTES;

const CONNECTIONS: usize = 500;
/// Number of idle connections; few would not show, since a process keeps freed memory.
const IDLE: usize = 2_000;
const KEYS: u64 = 10_000;

pub(super) fn play(stage: &mut Stage<'_>) -> Outcome<()> {
    let cluster = stage.start()?;
    std::thread::sleep(SETTLED_AFTER);
    let target = cluster.target()?;
    let before = cluster.rss_kib()?;
    stage.say("opening connections");
    let after = cluster.ask(async |_| {
        let mut open = Vec::new();
        for number in 0..IDLE {
            let line = target.line(number).await?;
            // Servers keep more for a connection that has been used.
            line.kv().range(data::count_of_everything()).await?;
            open.push(line);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.rss_kib()
    })?;
    let case = format!("{IDLE} idle connections");
    stage.note(Row::W18, &case, Metric::Growth, mib(after.saturating_sub(before)));

    let keys = data::keys(KEYS);
    Fill::all(keys.clone(), VALUE_BYTES).run(&cluster)?;
    let get: Arc<Lines> = Arc::new(move |turn| (0, data::get(keys.at(turn), false)));
    for (name, lines) in [("get", get), ("put", data::puts(data::keys(KEYS), VALUE_BYTES))] {
        let name = format!("{name}/{CONNECTIONS}");
        let load = Load::new(CONNECTIONS, CONNECTIONS, stage.args.threads);
        stage.measure_calls(Row::W18, &name, &cluster, &load, lines)?;
    }
    Ok(())
}
