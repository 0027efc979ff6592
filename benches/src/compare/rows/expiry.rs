//! Leases with one key each that all end in the same second, during puts.

use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseLeasesRequest, PutRequest};
use quorate_tools::bench::Connection;
use tokio::task::JoinSet;

use super::Run;
use crate::Outcome;
use crate::data::all_of;
use crate::figure::Metric;
use crate::paced::{Waits, calm, paced};
use crate::row::Row;

const GRANTERS: i64 = 128;
/// Number of keys put in one transaction.
const BATCH: i64 = 100;
/// Time in which all leases must end. Both etcd and Quorate end a thousand per second.
const ENDED_WITHIN: Duration = Duration::from_secs(150);

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let sizes = run.sizes();
    let leases = sizes.ending_leases;
    let windows = sizes.calm_windows;
    run.show("granting leases");
    let end = Instant::now() + sizes.ending_after;
    cluster.ask(async |connection| grant_all(&connection, leases, end).await)?;
    if end.saturating_duration_since(Instant::now()) < sizes.measured * windows {
        return Err(format!("granting {leases} leases took too long to measure before").into());
    }
    run.show("puts while leases end");
    let before = calm(&cluster, windows, sizes.measured)?;
    std::thread::sleep((end + Duration::from_secs(1)).saturating_duration_since(Instant::now()));
    let started = Instant::now();
    let mut meanwhile = Vec::new();
    let mut left = usize::MAX;
    while started.elapsed() < ENDED_WITHIN && left > 0 {
        meanwhile.push(paced(&cluster, sizes.measured)?);
        left = cluster.ask(count)?;
    }
    let case = format!("{leases} ending at once");
    if left > 0 {
        let server = run.flavour().name();
        let seconds = started.elapsed().as_secs();
        return Err(format!("{server}: {left} of {case} are there after {seconds} s").into());
    }
    let with = Waits::middle(&meanwhile);
    run.note(Row::Leases, &case, Metric::P99, with.p99);
    run.note(Row::Leases, &case, Metric::Times, with.p99 / before.p99);
    run.note(Row::Leases, &case, Metric::Longest, with.longest);
    run.note(Row::Leases, &case, Metric::Seconds, started.elapsed().as_secs_f64());
    Ok(())
}

async fn grant_all(connection: &Connection, leases: i64, end: Instant) -> Outcome<()> {
    let mut granting = JoinSet::new();
    for first in 1..=GRANTERS {
        let mut lease = connection.lease();
        let mut kv = connection.kv();
        granting.spawn(async move {
            let own: Vec<i64> = (first..=leases).step_by(GRANTERS as usize).collect();
            for &id in &own {
                let left = end.saturating_duration_since(Instant::now());
                let ttl = left.as_secs() as i64 + 1;
                lease.lease_grant(LeaseGrantRequest { id, ttl }).await?;
            }
            for batch in own.chunks(BATCH as usize) {
                kv.txn(all_of(batch.iter().map(attach))).await?;
            }
            Ok::<_, tonic::Status>(())
        });
    }
    while let Some(ended) = granting.join_next().await {
        ended??;
    }
    Ok(())
}

fn attach(&lease: &i64) -> PutRequest {
    PutRequest { key: format!("leased/{lease:010}").into(), lease, ..PutRequest::default() }
}

async fn count(connection: Connection) -> Outcome<usize> {
    Ok(connection.lease().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases.len())
}
