//! A watcher that starts far behind and reads as fast as it can, again and again.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_tools::bench::watch::{Watching, watch_of};

use super::{Effect, measure};
use crate::Outcome;
use crate::cli::StrainArgs;
use crate::data::make_revisions;
use crate::servers::Cluster;

/// A watch of all keys from the first revision.
pub(super) fn everything() -> WatchCreateRequest {
    let key = Bytes::from_static(b"\0");
    let range_end = Bytes::from_static(b"\0");
    WatchCreateRequest { start_revision: 1, ..watch_of(key, range_end) }
}

pub(super) fn run(cluster: &Cluster, args: &StrainArgs) -> Outcome<Vec<String>> {
    make_revisions(cluster, args.revisions)?;
    let target = cluster.target()?;
    let events = AtomicU64::new(0);
    let lag = async || {
        let connection = target.line(0).await?;
        loop {
            let mut watching = Watching::open(&connection, everything()).await?;
            let end = events.load(Ordering::Relaxed) + args.revisions;
            while events.load(Ordering::Relaxed) < end {
                events.fetch_add(watching.next().await?.events.len() as u64, Ordering::Relaxed);
            }
        }
    };
    let what = format!("{} revisions behind", args.revisions);
    let Effect { latencies, .. } = measure(cluster, args, &what, lag, || ())?;
    let seconds = args.seconds.as_secs_f64() * f64::from(args.rounds);
    let shown = events.load(Ordering::Relaxed) as f64 / seconds;
    Ok(vec![format!("{latencies}   {shown:.0} events/s shown")])
}
