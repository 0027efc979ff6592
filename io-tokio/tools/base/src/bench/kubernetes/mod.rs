//! `quorate bench kubernetes`: the load of a control plane, and whether the cluster holds it.
//!
//! ```text
//! survey ──> create what is missing ──> writers, at the nodes' rate ──> survey: is anything lost?
//!                                       watchers, a list, compactions    did each watcher see all?
//! ```
//!
//! Each value ends with the time of its call, from which watchers measure their lag.

mod acknowledged;
mod objects;
mod readers;
mod trials;
mod verdict;
mod writers;

use std::cell::RefCell;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{join_all, join4};
use tokio::sync::oneshot;
use tonic::Status;

use super::{BenchRun, Load, Outcome, RunLimits, Stats, Target, drive};
use crate::client::format_status;
use crate::command_line::runtime;
use acknowledged::{Acknowledged, Revisions};
use readers::Reader;
pub(super) use trials::Trials;
use verdict::Violation;
use writers::{LEASE_TURNS, ObjectCreator, ROUND_TURNS, Writer};

/// The kinds of operations. Failures of grants and compactions count with the pages.
const TRACKS: [&str; 3] = ["write", "watch lag", "page of a list"];
const WRITES: usize = 0;
/// All keys begin with this. It is not that of Kubernetes, whose objects must not be touched.
const PREFIX: &str = "/quorate-bench/";
const PREFIX_END: &str = "/quorate-bench0";
const RENEWAL_SECONDS: u64 = 10;
/// Clients that create objects.
const CREATOR_CLIENTS: u64 = 16;
const WATCHERS: usize = 6;
/// How long watchers may take after the last write, and the interval of checks.
const WATCHERS_TIMEOUT: Duration = Duration::from_secs(30);
const WATCHERS_INTERVAL: Duration = Duration::from_millis(20);

/// The size of a simulated Kubernetes cluster, and how often it compacts. Its objects are numbered:
/// first the leases, then the pods.
#[derive(Clone, Copy, Debug)]
struct ClusterShape {
    nodes: u64,
    pods_per_node: u64,
    compact_interval: Duration,
}

impl ClusterShape {
    /// Writes per second.
    const fn rate(self) -> u64 {
        (self.nodes * ROUND_TURNS).div_ceil(LEASE_TURNS * RENEWAL_SECONDS)
    }

    const fn pods(self) -> u64 {
        self.nodes * self.pods_per_node
    }

    const fn objects(self) -> u64 {
        self.nodes + self.pods()
    }

    /// The objects that one transaction creates. There are as many batches as nodes.
    ///
    /// The leases come last, because a real store has them among its newest records. Between the
    /// pods, each lease's first previous value would cost the server a block from the disk.
    fn batch(self, number: u64) -> impl Iterator<Item = u64> {
        let size = self.pods_per_node + 1;
        let first = self.nodes + number * size;
        (first..first + size).map(move |object| object % self.objects())
    }

    fn key(self, object: u64) -> Bytes {
        match object.checked_sub(self.nodes) {
            None => format!("{PREFIX}leases/kube-node-lease/node-{object:07}").into(),
            Some(pod) => format!("{PREFIX}pods/default/pod-{pod:09}").into(),
        }
    }

    fn value(self, object: u64) -> Vec<u8> {
        object.checked_sub(self.nodes).map_or_else(|| objects::lease(object), objects::pod)
    }
}

/// The state that all clients of a run share.
pub struct ControlPlane {
    shape: ClusterShape,
    acknowledged: Acknowledged,
    /// Times in values count from here.
    origin: Instant,
    events_lease: AtomicI64,
    /// The first guarantee that the cluster has broken.
    violation: OnceLock<Violation>,
}

impl ControlPlane {
    /// Creates the objects of so many nodes in a cluster.
    ///
    /// # Errors
    /// A server cannot be reached, or refuses an object.
    pub fn create(
        target: &Arc<Target>,
        (nodes, pods_per_node): (u64, u64),
        compact_interval: Duration,
    ) -> Outcome<Arc<Self>> {
        let shape = ClusterShape { nodes, pods_per_node, compact_interval };
        let plane = runtime().map_err(|it| it.text)?.block_on(Self::survey(shape, target))?;
        let bench_run = BenchRun::new(RunLimits { total: Some(nodes), ..RunLimits::default() });
        plane.create_objects(
            target,
            &Load::new(CREATOR_CLIENTS as usize, 1, 1),
            &Arc::new(bench_run),
        )?;
        Ok(plane)
    }

    /// Finds the objects that earlier runs have left.
    async fn survey(shape: ClusterShape, target: &Target) -> Outcome<Arc<Self>> {
        let plane = Self {
            shape,
            acknowledged: Acknowledged::new(Vec::new()),
            origin: Instant::now(),
            events_lease: AtomicI64::new(0),
            violation: OnceLock::new(),
        };
        let revisions =
            Reader::new(&plane, target, 0).survey().await.map_err(|it| format_status(&it))?;
        Ok(Arc::new(Self { acknowledged: Acknowledged::new(revisions), ..plane }))
    }

    /// Creates the objects that are missing.
    pub(super) fn create_objects(
        self: &Arc<Self>,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
    ) -> Outcome<Vec<Stats>> {
        let plane = Arc::clone(self);
        let seen = drive(target, load, bench_run, move |connection, _| ObjectCreator {
            connection: connection.clone(),
            plane: Arc::clone(&plane),
        })?;
        seen[WRITES].check().map_err(|why| format!("cannot create the objects: {why}"))?;
        Ok(seen)
    }

    /// Runs the load; returns the results of the writes, the watchers and the list.
    ///
    /// # Errors
    /// A server cannot be reached.
    pub fn run(
        self: &Arc<Self>,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
    ) -> Outcome<Vec<Stats>> {
        let (written, finished) = oneshot::channel();
        let plane = Arc::clone(self);
        let writing = Arc::clone(target);
        let load = *load;
        let running = Arc::clone(bench_run);
        let write = move || {
            let make = move |connection: &_, _| Writer {
                connection: Clone::clone(connection),
                plane: plane.clone(),
            };
            // The receiver is gone if the run was interrupted.
            let _ = written.send(drive(&writing, &load, &running, make));
        };
        let runtime = runtime().map_err(|failure| failure.text)?;
        let writes = async {
            std::thread::spawn(write);
            let written = finished.await.map_err(|_| Status::unknown("a load thread panicked"))?;
            Ok(written.map_err(Status::unavailable)?.swap_remove(WRITES))
        };
        let observed = runtime.block_on(self.observe(target, bench_run, writes));
        observed.map_err(|status| format_status(&status))
    }

    /// Reads beside the writes, and checks the result.
    async fn observe(
        &self,
        target: &Target,
        bench_run: &BenchRun,
        writes: impl Future<Output = Result<Stats, Status>>,
    ) -> Result<Vec<Stats>, Status> {
        let reader = |member| Reader::new(self, target, member);
        reader(0).grant().await?;
        let first = reader(0).revision().await? + 1;
        *self.acknowledged.revisions() = Revisions::from(first);
        let seen = [(); WATCHERS].map(|()| RefCell::new(Revisions::from(first)));
        let lags = RefCell::default();
        let pages = RefCell::default();
        let watch = |(member, seen)| reader(member).watch(first, seen, &lags, bench_run);
        let for_ever = join4(
            join_all(seen.iter().enumerate().map(watch)),
            reader(0).list(&pages, bench_run),
            reader(1).keep_granting(&pages),
            reader(2).keep_compacting(first - 1, &pages),
        );
        let until_seen = async {
            let writes = writes.await?;
            let last = self.acknowledged.revisions().last;
            let since = Instant::now();
            let is_behind = || seen.iter().any(|seen| seen.borrow().last < last);
            while is_behind() && since.elapsed() < WATCHERS_TIMEOUT {
                tokio::time::sleep(WATCHERS_INTERVAL).await;
            }
            Ok::<_, Status>(writes)
        };
        let mut writes = tokio::select! {
            writes = until_seen => writes?,
            _ = for_ever => unreachable!("readers do not end"),
        };
        let mut lags: Stats = lags.take();
        for seen in seen.map(RefCell::into_inner) {
            let acknowledged = self.acknowledged.revisions();
            let missing = acknowledged.missing_in(&seen);
            if missing == 0 {
                continue;
            }
            let why = match seen.last < acknowledged.last {
                true => "a watcher stayed behind",
                false => self.note_violation(Violation::MissedEvent),
            };
            lags.fail_as(why, missing);
        }
        for (object, found) in (0..).zip(reader(0).survey().await?) {
            if self.acknowledged.take(object).is_some_and(|known| !known.allows(found)) {
                writes.fail_as(self.note_violation(Violation::LostWrite), 1);
            }
        }
        Ok(vec![writes, lags, pages.take()])
    }

    /// Keeps a violation for the verdict, and returns its text for the list of errors.
    fn note_violation(&self, violation: Violation) -> &'static str {
        self.violation.get_or_init(|| violation);
        violation.text()
    }

    fn stamped(&self, mut value: Vec<u8>) -> Bytes {
        value.extend((self.origin.elapsed().as_micros() as u64).to_le_bytes());
        value.into()
    }

    fn stamp_of(&self, value: &[u8]) -> Option<Instant> {
        self.origin.checked_add(Duration::from_micros(u64::from_le_bytes(*value.last_chunk()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_create_each_pod_and_then_each_lease() {
        let shape = ClusterShape { nodes: 3, pods_per_node: 1, compact_interval: Duration::MAX };
        let batches = [0, 1, 2].map(|number| Vec::from_iter(shape.batch(number)));
        assert_eq!(batches, [[3, 4], [5, 0], [1, 2]]);
    }
}
