//! The load of `quorate bench kubernetes`, with few objects that change as often as those of
//! a large cluster.

use std::time::Duration;

use quorate_tools::bench::{ControlPlane, RunLimits};

use super::Run;
use crate::Outcome;
use crate::measure::window;
use crate::row::Row;

const CLIENTS: usize = 64;
/// Writes per second: a large cluster makes so many, however fast its store is.
const RATE: u64 = 2_000;
const NODES: u64 = 1_000;
const PODS_PER_NODE: u64 = 5;
/// Interval between two compactions. Kubernetes waits five minutes.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let target = cluster.target()?;
    let load = run.load(CLIENTS, &cluster);
    run.show("fills");
    let plane = ControlPlane::create(&target, (NODES, PODS_PER_NODE), COMPACT_INTERVAL)?;
    let name = format!("control plane/{CLIENTS}");
    run.show(&name);
    let limits = RunLimits { rate: Some(RATE), ..run.limits() };
    let seen = window(&cluster, limits, |bench_run| plane.run(&target, &load, bench_run))?;
    run.note_window(Row::Kubernetes, &name, &seen, &seen.tracks[0])?;
    run.note_rss(Row::Kubernetes, &name, &cluster)
}
