//! Reads a key while many watches replay old events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest};
use tokio::task::JoinSet;

use super::stream::{Watching, watch_of};
use crate::bench::bench_run::{BenchRun, Rendezvous};
use crate::bench::drive::{Load, all_of, on_threads};
use crate::bench::stats::Stats;
use crate::bench::target::Target;
use crate::bench::{Connection, Outcome};
use crate::client::format_status;

/// The watched key, and the key that is read, which does not exist.
const WATCHED: &[u8] = b"watchkey";
const READ: &[u8] = b"abc";

/// A load of watches that start at an old revision.
#[derive(Clone, Copy, Debug)]
pub struct Unsynced {
    /// Total watches.
    pub watches: usize,
    /// Watch streams, shared by the watches.
    pub streams: usize,
    /// Old events that each watch replays.
    pub events: u64,
}

impl Unsynced {
    /// Makes serializable reads until all watches have received their events. Returns the
    /// statistics of the reads, and the number of events.
    ///
    /// # Errors
    /// A server cannot be reached, or refuses a put or a watch.
    pub fn drive(
        &self,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
    ) -> Outcome<(Stats, u64)> {
        let seen = Arc::new(AtomicU64::new(0));
        let mut all_stats = on_threads(1, bench_run, async |_| {
            let mut connections = Vec::new();
            for number in 0..load.connections {
                connections.push(target.line(number).await?);
            }
            let reading = target.line(0).await?;
            let start_revision = self.write(&reading).await?;
            bench_run.meet(Rendezvous::Ready, 1).await;
            let mut watchers = JoinSet::new();
            for stream in 0..self.streams {
                let connection = connections[stream % connections.len()].clone();
                let seen = seen.clone();
                let watches =
                    self.watches / self.streams + usize::from(stream < self.watches % self.streams);
                let wanted = watches as u64 * self.events;
                watchers.spawn_local(async move {
                    watch(&connection, start_revision, watches, wanted, &seen).await
                });
            }
            let mut stats = Stats::default();
            let shown = async {
                tokio::select! {
                    biased;
                    ended = all_of(&mut watchers) => ended,
                    () = read(&reading, bench_run, &mut stats) => Ok(()),
                }
            };
            bench_run.unless_stopped(shown).await.unwrap_or(Ok(()))?;
            Ok(stats)
        })?;
        Ok((all_stats.pop().unwrap_or_default(), seen.load(Ordering::Relaxed)))
    }

    /// Puts the events to replay, and returns the first revision.
    async fn write(&self, connection: &Connection) -> Outcome<i64> {
        let mut first = 0;
        for number in 0..self.events {
            let key = Bytes::from_static(WATCHED);
            let value = Bytes::from(number.to_string());
            let put = connection.kv().put(PutRequest { key, value, ..PutRequest::default() }).await;
            let header = put.map_err(|status| format_status(&status))?.into_inner().header;
            if number == 0 {
                first = header.map_or(0, |header| header.revision);
            }
        }
        Ok(first)
    }
}

async fn watch(
    connection: &Connection,
    start_revision: i64,
    watches: usize,
    wanted: u64,
    all_seen: &AtomicU64,
) -> Outcome<()> {
    let key = Bytes::from_static(WATCHED);
    let request = || WatchCreateRequest { start_revision, ..watch_of(key.clone(), Bytes::new()) };
    if watches == 0 {
        return Ok(());
    }
    let to_text = |status| format_status(&status);
    let mut watching = Watching::open(connection, request()).await.map_err(to_text)?;
    for _ in 1..watches {
        watching.add(request()).await.map_err(to_text)?;
    }
    let mut seen = 0;
    while seen < wanted {
        let events = watching.next().await.map_err(to_text)?.events.len() as u64;
        all_seen.fetch_add(events, Ordering::Relaxed);
        seen += events;
    }
    Ok(())
}

async fn read(connection: &Connection, bench_run: &BenchRun, stats: &mut Stats) {
    let mut kv = connection.kv();
    while bench_run.turn().await.is_some() {
        let key = Bytes::from_static(READ);
        let called = Instant::now();
        let request = RangeRequest { key, serializable: true, ..RangeRequest::default() };
        let answer = kv.range(request).await;
        let now = Instant::now();
        match (answer, bench_run.counted(now)) {
            (Ok(_), Some(since_begin)) => stats.succeed(now - called, since_begin),
            (Ok(_), None) => {}
            (Err(status), _) => stats.fail(&status),
        }
    }
}
