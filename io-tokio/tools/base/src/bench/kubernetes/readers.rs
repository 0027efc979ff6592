//! The clients that act as API servers: they watch, list, grant leases and compact.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, RangeRequest, RangeResponse, WatchCreateRequest,
};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Code, Status};

use super::acknowledged::Revisions;
use super::{ControlPlane, PREFIX, PREFIX_END, Violation};
use crate::bench::watch::{Watching, watch_of};
use crate::bench::{BenchRun, Connection, Stats, Target};
use crate::client::{PAGE_KEYS, Pages, key_after};

/// Objects in a page without values.
const KEYS_ONLY_PAGE_KEYS: i64 = 10_000;
/// Interval of pages, and of new leases for events.
const TICK: Duration = Duration::from_secs(1);
/// Kubernetes keeps events for an hour; these end within a run.
const EVENT_TTL_SECONDS: i64 = 30;
const REDIAL_INTERVAL: Duration = Duration::from_millis(100);

/// A client that turns to the next member when its connection breaks.
pub(super) struct Reader<'a> {
    plane: &'a ControlPlane,
    target: &'a Target,
    member: usize,
    connection: Option<Connection>,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(plane: &'a ControlPlane, target: &'a Target, member: usize) -> Self {
        Self { plane, target, member, connection: None }
    }

    async fn connection(&mut self) -> Result<Connection, Status> {
        let open = self.connection.take().filter(|connection| !connection.is_closed());
        let mut connection = open.ok_or_else(String::new);
        for _ in 0..self.target.count() {
            if connection.is_err() {
                self.member += 1;
                connection = self.target.line(self.member).await;
            }
        }
        Ok(self.connection.insert(connection.map_err(Status::unavailable)?).clone())
    }

    async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.connection().await?.kv().range(request).await?.into_inner())
    }

    pub(super) async fn revision(&mut self) -> Result<i64, Status> {
        let answer = self.range(RangeRequest { key: PREFIX.into(), ..Default::default() }).await?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Returns the revision of each object; 0 for those that do not exist.
    pub(super) async fn survey(&mut self) -> Result<Vec<i64>, Status> {
        let shape = self.plane.shape;
        let mut revisions = vec![0; shape.objects() as usize];
        for (mut object, end) in [(0, shape.nodes), (shape.nodes, shape.objects())] {
            while object < end {
                // A bounded range, because the answer counts all its keys.
                let last = end.min(object + KEYS_ONLY_PAGE_KEYS as u64) - 1;
                let key = shape.key(object);
                let range_end = key_after(&shape.key(last));
                let page = RangeRequest { key, range_end, keys_only: true, ..Default::default() };
                let mut found = self.range(page).await?.kvs.into_iter().peekable();
                for object in object..=last {
                    let key = shape.key(object);
                    while let Some(kv) = found.next_if(|kv| kv.key <= key) {
                        revisions[object as usize] =
                            if kv.key == key { kv.mod_revision } else { 0 };
                    }
                }
                object = last + 1;
            }
        }
        Ok(revisions)
    }

    /// Follows all changes from `first` on, for ever. Notes their revisions in `seen`.
    pub(super) async fn watch(
        mut self,
        first: i64,
        seen: &RefCell<Revisions>,
        lags: &RefCell<Stats>,
        bench_run: &BenchRun,
    ) {
        loop {
            let start_revision = first.max(seen.borrow().last + 1);
            let all = watch_of(PREFIX.into(), PREFIX_END.into());
            let request = WatchCreateRequest { start_revision, prev_kv: true, ..all };
            let Err(status) = self.follow(request, seen, lags, bench_run).await;
            lags.borrow_mut().fail(&status);
            self.connection = None;
            sleep(REDIAL_INTERVAL).await;
        }
    }

    async fn follow(
        &mut self,
        request: WatchCreateRequest,
        seen: &RefCell<Revisions>,
        lags: &RefCell<Stats>,
        bench_run: &BenchRun,
    ) -> Result<std::convert::Infallible, Status> {
        let mut stream = Watching::open(&self.connection().await?, request).await?;
        loop {
            let events = stream.next().await?.events;
            let (now, mut seen, mut lags) = (Instant::now(), seen.borrow_mut(), lags.borrow_mut());
            let since_begin = now.saturating_duration_since(bench_run.begun());
            for kv in events.iter().filter_map(|event| event.kv.as_ref()) {
                let is_in_order = kv.mod_revision >= seen.last;
                // Only the events of an ending lease, which have no value, share a revision.
                let is_new = seen.add(kv.mod_revision) || kv.value.is_empty();
                if !is_in_order || !is_new {
                    lags.fail_as(self.plane.note_violation(Violation::EventOutOfOrder), 1);
                } else if let Some(called) = self.plane.stamp_of(&kv.value) {
                    lags.succeed(now.saturating_duration_since(called), since_begin);
                }
            }
        }
    }

    /// Reads the pods page by page, for ever. After a compaction it goes on at a newer revision.
    pub(super) async fn list(mut self, pages: &RefCell<Stats>, bench_run: &BenchRun) {
        let shape = self.plane.shape;
        let from = |key| Pages::new((key, shape.key(shape.objects())), 0, PAGE_KEYS);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut list = from(shape.key(shape.nodes));
            while let Some(request) = list.request().cloned() {
                ticks.tick().await;
                let called = Instant::now();
                match self.range(request.clone()).await {
                    Ok(page) => {
                        pages.borrow_mut().succeed(called.elapsed(), bench_run.begun().elapsed());
                        list.advance(&page);
                    }
                    Err(status) if status.code() == Code::OutOfRange => list = from(request.key),
                    Err(status) => pages.borrow_mut().fail(&status),
                }
            }
        }
    }

    /// Grants the lease that new events get.
    pub(super) async fn grant(&mut self) -> Result<(), Status> {
        let request = LeaseGrantRequest { ttl: EVENT_TTL_SECONDS, id: 0 };
        let granted = self.connection().await?.lease().lease_grant(request).await?;
        self.plane.events_lease.store(granted.into_inner().id, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn keep_granting(mut self, failures: &RefCell<Stats>) {
        loop {
            sleep(TICK).await;
            self.grant().await.unwrap_or_else(|status| failures.borrow_mut().fail(&status));
        }
    }

    /// Compacts in each interval up to the revision of the interval before, for ever.
    pub(super) async fn keep_compacting(mut self, mut revision: i64, failures: &RefCell<Stats>) {
        loop {
            sleep(self.plane.shape.compact_interval).await;
            let compact = async {
                let before = std::mem::replace(&mut revision, self.revision().await?);
                let request = CompactionRequest { revision: before, physical: false };
                self.connection().await?.kv().compact(request).await
            };
            // Somebody else may have compacted further.
            if let Some(status) = compact.await.err().filter(|it| it.code() != Code::OutOfRange) {
                failures.borrow_mut().fail(&status);
            }
        }
    }
}
