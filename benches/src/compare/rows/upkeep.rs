//! Compaction of a long history, defragmentation of a large store, and a snapshot of it, each
//! during puts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, RangeRequest, SnapshotRequest, StatusRequest,
};
use quorate_tools::bench::{Connection, Keys, noise};

use super::Run;
use crate::Outcome;
use crate::data::{ask_all, make_revisions, put};
use crate::figure::Metric;
use crate::paced::{Waits, calm, during};
use crate::row::Row;
use crate::servers::Cluster;

/// Size of the values that make the store large, and the number of keys that they replace in turn.
const LARGE_BYTES: usize = 256 << 10;
const LARGE_KEYS: u64 = 64;
/// Number of clients that put them.
const LARGE_CLIENTS: usize = 4;
/// Timeout for a server that defragments in the background.
const DEFRAGMENTED_WITHIN: Duration = Duration::from_secs(120);
/// Interval between two status requests.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let sizes = run.sizes();
    run.show("fills");
    fill_large(&cluster, sizes.store_mib)?;
    make_revisions(&cluster, sizes.revisions)?;
    run.show("puts");
    let before = calm(&cluster, sizes.calm_windows, sizes.measured)?;
    // Undisturbed latencies: disks have pauses of their own.
    run.note(Row::Maintenance, "nothing beside them", Metric::P99, before.p99);
    run.note(Row::Maintenance, "nothing beside them", Metric::Longest, before.longest);
    let mut disturb = |what: String, work: &(dyn Fn() -> Outcome<()> + Sync)| {
        run.show(&what);
        let (with, took) = during(&cluster, sizes.measured, work)?;
        note(run, &what, &before, &with, took);
        Outcome::Ok(())
    };
    disturb(format!("snapshot of {} MiB", sizes.store_mib), &|| cluster.ask(save))?;
    disturb(format!("{} revisions compacted", sizes.revisions), &|| cluster.ask(compact))?;
    disturb(format!("{} MiB defragmented", sizes.store_mib), &|| defragment(&cluster))
}

fn note(run: &mut Run<'_>, case: &str, before: &Waits, with: &Waits, took: Duration) {
    run.note(Row::Maintenance, case, Metric::P99, with.p99);
    run.note(Row::Maintenance, case, Metric::Times, with.p99 / before.p99);
    run.note(Row::Maintenance, case, Metric::Longest, with.longest);
    run.note(Row::Maintenance, case, Metric::Pause, (with.longest - before.p99) / 1e3);
    run.note(Row::Maintenance, case, Metric::Seconds, took.as_secs_f64());
}

/// Puts `mib` MiB into few keys, each many times, so that most of it is history.
fn fill_large(cluster: &Cluster, mib: u64) -> Outcome<()> {
    let keys = Keys::numbered("large/", LARGE_KEYS);
    let calls =
        Arc::new(move |turn| (0, put(keys.name(turn % LARGE_KEYS), &noise(turn, LARGE_BYTES))));
    ask_all(cluster, (mib << 20) / LARGE_BYTES as u64, LARGE_CLIENTS, calls)
}

async fn save(connection: Connection) -> Outcome<()> {
    let mut parts = connection.maintenance().snapshot(SnapshotRequest {}).await?.into_inner();
    while parts.message().await?.is_some() {}
    Ok(())
}

/// Compacts everything before the newest revision, and waits until it is done.
pub(super) async fn compact(connection: Connection) -> Outcome<()> {
    compact_to_newest(connection, true).await
}

pub(super) async fn compact_to_newest(connection: Connection, physical: bool) -> Outcome<()> {
    let range = RangeRequest { key: "none".into(), ..RangeRequest::default() };
    let header = connection.kv().range(range).await?.into_inner().header.unwrap_or_default();
    let request = CompactionRequest { revision: header.revision, physical };
    connection.kv().compact(request).await?;
    Ok(())
}

/// Defragments each member, and waits until its size shows it.
fn defragment(cluster: &Cluster) -> Outcome<()> {
    (0..cluster.client_addrs.len()).try_for_each(|number| {
        cluster.ask_at(number, async |connection: Connection| {
            let mut client = connection.maintenance();
            client.defragment(DefragmentRequest {}).await?;
            let begun = Instant::now();
            loop {
                let status = client.status(StatusRequest {}).await?.into_inner();
                if status.db_size <= status.db_size_in_use / 2 * 3 {
                    return Ok(());
                }
                if begun.elapsed() > DEFRAGMENTED_WITHIN {
                    return Err(format!("member {number} has not defragmented: {status:?}").into());
                }
                tokio::time::sleep(STATUS_INTERVAL).await;
            }
        })
    })
}
