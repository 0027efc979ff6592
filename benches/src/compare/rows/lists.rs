//! Memory use of a list of all keys, streamed and as several concurrent unary calls.

use quorate_tools::bench::Connection;
use quorate_tools::bench::work::Unread;
use tokio::task::JoinSet;

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{mib, peak_rss};
use crate::row::Row;
use crate::servers::Cluster;

/// Size of a value in bytes.
const VALUE_BYTES: usize = 4 << 10;
/// Number of concurrent unary lists.
const UNARY: usize = 5;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let list_mib = run.sizes().list_mib;
    run.show("fills");
    let keys = (list_mib << 20) / VALUE_BYTES as u64;
    Fill::all(data::keys(keys), VALUE_BYTES).run(&cluster)?;
    // The first read fills caches, which serve all clients and do not count here.
    cluster.ask(async |connection| stream(&connection, keys).await)?;
    let before = cluster.rss_kib()?;
    run.show("streaming");
    let streamed =
        peak_rss(&cluster, || cluster.ask(async |connection| stream(&connection, keys).await))?.1;
    let unary = peak_rss(&cluster, || list(&cluster, list_mib << 20))?.1;
    for (case, peak) in [("streamed", streamed), ("five unary at once", unary)] {
        let case = format!("{list_mib} MiB {case}");
        run.note(Row::FullList, &case, Metric::Growth, mib(peak.saturating_sub(before)));
    }
    Ok(())
}

async fn stream(connection: &Connection, keys: u64) -> Outcome<()> {
    let mut chunks = connection.kv().range_stream(data::everything()).await?.into_inner();
    let mut seen = 0;
    while let Some(chunk) = chunks.message().await? {
        seen += chunk.range_response.map_or(0, |response| response.kvs.len() as u64);
    }
    if seen == keys { Ok(()) } else { Err(format!("{seen} keys of {keys}").into()) }
}

/// Runs several concurrent lists, each of which must have at least `bytes_min` bytes.
fn list(cluster: &Cluster, bytes_min: u64) -> Outcome<()> {
    cluster.ask(async |connection| {
        let list = Unread::new("/etcdserverpb.KV/Range", &data::everything());
        let mut lists = JoinSet::new();
        for _ in 0..UNARY {
            let list = list.clone();
            let connection = connection.clone();
            lists.spawn(async move { list.call(&connection).await });
        }
        while let Some(list) = lists.join_next().await {
            let bytes = list??;
            if bytes < bytes_min {
                return Err(format!("a list had {bytes} bytes of {bytes_min}").into());
            }
        }
        Ok(())
    })
}
