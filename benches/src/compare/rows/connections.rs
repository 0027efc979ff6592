//! Many clients with a connection each, as applications have them.

use quorate_tools::bench::Load;

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::row::Row;
use crate::sizes::VALUE_BYTES;

const CONNECTIONS: usize = 500;
/// Number of idle connections; few would not show, since a process keeps freed memory.
const IDLE: usize = 2_000;
const KEYS: u64 = 10_000;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let target = cluster.target()?;
    run.note_idle(Row::Connections, &format!("{IDLE} idle connections"), &cluster, async |_| {
        let mut open = Vec::new();
        for number in 0..IDLE {
            let connection = target.line(number).await?;
            // Servers keep more for a connection that has been used.
            connection.kv().range(data::count_of_everything()).await?;
            open.push(connection);
        }
        Ok(open)
    })?;

    let keys = data::keys(KEYS);
    Fill::all(keys.clone(), VALUE_BYTES).run(&cluster)?;
    for (name, calls) in
        [("get", data::gets(keys.clone(), false)), ("put", data::puts(keys, VALUE_BYTES))]
    {
        let name = format!("{name}/{CONNECTIONS}");
        let load = Load::new(CONNECTIONS, CONNECTIONS, run.args.threads);
        run.measure_calls(Row::Connections, &name, &cluster, &load, calls)?;
    }
    Ok(())
}
