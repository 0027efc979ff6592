//! One trial. At each follower, clients put, read, renew a lease and watch. All require a leader.
//!
//! A client whose call is late makes the next one beside it. So a call that hangs hides no new
//! leader, and it still counts if it fails.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::cluster::{Cluster, MEMBERS, TIMEOUT};
use crate::bench::watch::watch_of;
use crate::bench::{Outcome, noise};
use crate::client::watch::Requests;
use crate::client::{Connection, Rpc, format_status};

const KEY: &str = "failover";
const VALUE_BYTES: usize = 256;
/// The shortest lease that default timers allow.
const TTL_SECONDS: i64 = 2;
/// The time after which a call is late, and the pause after one that is not.
const LATE: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(1);
/// Milliseconds before the fault. A member that has started connects to all others in this time,
/// and the fault meets any moment between two heartbeats.
const BEFORE_MS: std::ops::Range<u64> = 500..700;
/// Gaps count until the new leader has served for this long.
const AFTER: Duration = Duration::from_millis(200);
/// A new leader gives each lease its TTL and an election timeout. Only renewals outlast this time.
pub(super) const LEASE_OUTLASTED: Duration = Duration::from_secs(2 * TTL_SECONDS as u64);
/// The time that calls have when the load ends.
const LAST_CALLS: Duration = Duration::from_secs(1);

type Errors = BTreeMap<String, u64>;

#[derive(Default)]
struct Trial {
    /// Time, term and revision of the newest acknowledged write.
    written: Cell<Option<(Instant, u64, i64)>>,
    gap: Cell<Duration>,
    errors: RefCell<Errors>,
    is_over: Cell<bool>,
}

/// Returns the longest gap between acknowledged writes from the fault on, and all errors. There is
/// no gap if that member has lost its leadership before the fault. The load goes on for `extra`
/// after the gap is known.
pub(super) async fn run(
    cluster: &Cluster,
    leader: usize,
    signal: Signal,
    extra: Duration,
) -> Outcome<(Option<Duration>, Errors)> {
    let trial = Trial::default();
    let followers = (0..MEMBERS).filter(|number| *number != leader);
    let calling = join_all(followers.map(async |number| {
        let served = trial.serve(&cluster.target.line_with_leader(number).await).await;
        served.unwrap_or_else(|status| trial.fail(format_status(&status)));
    }));
    let striking = async {
        sleep(Duration::from_millis(rand::random_range(BEFORE_MS))).await;
        let term = trial.term_after(0).await;
        if !cluster.target.leads(leader).await? {
            trial.is_over.set(true);
            trial.fail("an election without a fault; that trial was repeated".into());
            return Ok(None);
        }
        trial.gap.take();
        cluster.signal(leader, signal)?;
        trial.term_after(term).await;
        sleep(AFTER).await;
        let gap = trial.gap.get();
        sleep(extra).await;
        trial.is_over.set(true);
        Outcome::Ok(Some(gap))
    };
    let both = async { tokio::try_join!(striking, async { Ok(calling.await) }) };
    let late = |_| format!("no write within {TIMEOUT:?}; errors: {:?}", trial.errors.borrow());
    let (gap, _) = timeout(TIMEOUT, both).await.map_err(late)??;
    Ok((gap, trial.errors.take()))
}

impl Trial {
    fn fail(&self, text: String) {
        *self.errors.borrow_mut().entry(text).or_default() += 1;
    }

    /// Waits for a write of a later term, and returns that term.
    async fn term_after(&self, old: u64) -> u64 {
        loop {
            match self.written.get() {
                Some((_, term, _)) if term > old => return term,
                _ => sleep(LATE).await,
            }
        }
    }

    async fn serve(&self, to: &Connection) -> Result<(), Status> {
        let grant = LeaseGrantRequest { id: 0, ttl: TTL_SECONDS };
        let renewal = LeaseKeepAliveRequest { id: grant.call(to.clone()).await?.id };
        let put = PutRequest { key: KEY.into(), value: noise(0, VALUE_BYTES), ..<_>::default() };
        let get = RangeRequest { key: KEY.into(), ..RangeRequest::default() };
        let (watched, ..) = tokio::join!(
            self.watch(to),
            self.repeat("put", to, put, |answer| {
                let header = answer.header.unwrap_or_default();
                let now = Instant::now();
                let (at, term, revision) = self.written.get().unwrap_or((now, 0, 0));
                self.gap.update(|gap| gap.max(now - at));
                self.written.set(Some((
                    now,
                    term.max(header.raft_term),
                    revision.max(header.revision),
                )));
            }),
            self.repeat("get", to, get, drop),
            self.repeat("renewal", to, renewal, |answer| {
                if answer.ttl <= 0 {
                    self.fail("renewal: the lease has expired".into());
                }
            }),
        );
        watched.unwrap_or_else(|status| self.fail(format!("watch: {}", format_status(&status))));
        Ok(())
    }

    async fn repeat<R: Rpc>(
        &self,
        name: &str,
        to: &Connection,
        request: R,
        take: impl Fn(R::Response),
    ) {
        let call = async || match request.call(to.clone()).await {
            Ok(answer) => take(answer),
            Err(status) => self.fail(format!("{name}: {}", format_status(&status))),
        };
        let mut calls = FuturesUnordered::new();
        while !self.is_over.get() {
            calls.push(call());
            if timeout(LATE, calls.by_ref().count()).await.is_ok() {
                sleep(PAUSE).await;
            }
        }
        if timeout(LAST_CALLS, calls.by_ref().count()).await.is_err() {
            (0..calls.len()).for_each(|_| self.fail(format!("{name}: no answer")));
        }
    }

    /// Follows all revisions, up to the last that was acknowledged.
    async fn watch(&self, to: &Connection) -> Result<(), Status> {
        let (_open, requests) = Requests::new(vec![watch_of(KEY.into(), "".into())]);
        let mut frames = to.watch().watch(requests).await?.into_inner();
        let mut seen = None;
        while !self.is_over.get() || seen < self.written.get().map(|(.., revision)| revision) {
            let Ok(frame) = timeout(LATE, frames.message()).await else { continue };
            let frame = frame?.filter(|frame| !frame.canceled);
            for event in frame.ok_or_else(|| Status::cancelled("it has ended"))?.events {
                let revision = event.kv.unwrap_or_default().mod_revision;
                if seen.replace(revision).is_some_and(|last| last + 1 != revision) {
                    return Err(Status::data_loss("it has skipped or repeated a revision"));
                }
            }
        }
        Ok(())
    }
}
