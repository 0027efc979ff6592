//! Watchers that start far behind and never read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_tools::bench::Target;
use quorate_tools::bench::watch::Watching;

use super::behind::everything;
use super::{Effect, SETTLING, measure};
use crate::Outcome;
use crate::cli::StrainArgs;
use crate::data::make_revisions;
use crate::servers::Cluster;

/// Number of streams per connection.
const STREAMS: usize = 10;

pub(super) fn run(cluster: &Cluster, args: &StrainArgs) -> Outcome<Vec<String>> {
    make_revisions(cluster, args.revisions)?;
    let target = cluster.target()?;
    let are_stuck = AtomicBool::new(false);
    let stay = async || {
        let opened = open_all(&target, args.watchers).await;
        // By then, the server has read and sent what it buffers for each of them.
        tokio::time::sleep(SETTLING).await;
        are_stuck.store(true, Ordering::Relaxed);
        let _held = opened?;
        std::future::pending().await
    };
    let settle = || {
        while !are_stuck.swap(false, Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    let what = format!("{} stuck watchers", args.watchers);
    let Effect { latencies, memory, growth_mib } = measure(cluster, args, &what, stay, settle)?;
    let each = growth_mib * 1024.0 / args.watchers as f64;
    Ok(vec![format!("{latencies}   {memory}, {each:.0} KiB each")])
}

async fn open_all(target: &Target, watchers: usize) -> Outcome<Vec<Watching>> {
    let mut opened = Vec::new();
    let mut connection = target.line(0).await?;
    for number in 0..watchers {
        if number % STREAMS == STREAMS - 1 {
            connection = target.line(0).await?;
        }
        // Other streams may have filled the connection, so this does not even wait for an answer.
        opened.push(Watching::open_unread(&connection, everything()).await?);
    }
    Ok(opened)
}
