//! W19: a load like that of Kubernetes: small objects that change often, larger ones that change
//! less, reads and lists beside them, watchers of everything, and compaction.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::CompareResult;
use quorate_proto::etcdserverpb::{CompactionRequest, RangeRequest, WatchCreateRequest};
use quorate_tools::bench::watch::{Watching, watch_of};
use quorate_tools::bench::work::{Lines, Op, Script, update_if};
use quorate_tools::bench::{Connection, Keys, Load, RunLimits, drive, noise, spread};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::Stage;
use crate::Outcome;
use crate::data;
use crate::measure::window;
use crate::row::Row;
use crate::servers::Cluster;

const CLIENTS: usize = 64;
/// Calls per second: a large cluster makes so many, however fast its store is.
const RATE: u64 = 2_000;
/// Number and size of the objects with which nodes and controllers say that they live.
const LEASES: u64 = 1_000;
const LEASE_BYTES: usize = 300;
/// Number of the other objects, and the powers of two between which their sizes lie.
const OBJECTS: u64 = 5_000;
const OBJECT_BYTES_LOG2: (f64, f64) = (10.0, 14.3);
/// Of 1,000 calls: updates of leases, updates of other objects, and lists. The rest are gets.
const LEASE_SHARE: u64 = 800;
const OBJECT_SHARE: u64 = 120;
const LIST_SHARE: u64 = 1;
const LIST_KEYS: i64 = 500;
/// Number of API servers, each of which watches all leases and all other objects.
const WATCHERS: usize = 3;
const WATCHED: [(&str, &str); 2] =
    [("registry/leases/", "registry/leases0"), ("registry/pods/", "registry/pods0")];
/// Interval between two compactions. Kubernetes waits five minutes.
const COMPACT_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn play(stage: &mut Stage<'_>) -> Outcome<()> {
    let (cluster, mix) = (stage.start()?, Mix::new());
    stage.say("fills");
    let filling = mix.clone();
    data::ask_all(&cluster, LEASES + OBJECTS, CLIENTS, Arc::new(move |turn| filling.fill(turn)))?;

    let name = format!("mix/{CLIENTS}");
    let connections = data::connection_count(CLIENTS, cluster.client_addrs.len());
    let load = Load::new(CLIENTS, connections, stage.args.threads);
    let limits = RunLimits { rate: Some(RATE), ..stage.limits() };
    beside(&cluster, || {
        stage.say(&name);
        let (target, calls): (_, Arc<Lines>) =
            (cluster.target()?, Arc::new(move |turn| mix.call(turn)));
        let seen = window(&cluster, limits, |bench_run| {
            drive(&target, &load, bench_run, move |line, _| Script::new(line, &calls))
        })?;
        stage.note_window(Row::W19, &name, &seen, &seen.tracks[0])?;
        stage.note_rss(Row::W19, &name, &cluster)
    })
}

/// The objects, and what clients do with them.
#[derive(Clone)]
struct Mix {
    leases: Keys,
    objects: Keys,
}

impl Mix {
    fn new() -> Self {
        Self {
            leases: Keys::numbered("registry/leases/", LEASES),
            objects: Keys::numbered("registry/pods/", OBJECTS),
        }
    }

    /// Creates each object once.
    fn fill(&self, turn: u64) -> (usize, Op) {
        let (key, value) = match turn.checked_sub(LEASES) {
            None => (self.leases.name(turn), noise(turn, LEASE_BYTES)),
            Some(object) => (self.objects.name(object), Self::object(turn)),
        };
        (0, data::put(key, &value))
    }

    fn call(&self, turn: u64) -> (usize, Op) {
        let share = spread(!turn) % 1_000;
        let op = if share < LEASE_SHARE {
            update(self.leases.at(turn), noise(turn, LEASE_BYTES))
        } else if share < LEASE_SHARE + OBJECT_SHARE {
            update(self.objects.at(turn), Self::object(turn))
        } else if share < LEASE_SHARE + OBJECT_SHARE + LIST_SHARE {
            let request = RangeRequest {
                key: self.objects.name(spread(turn) % (OBJECTS - LIST_KEYS as u64)),
                range_end: self.objects.name(OBJECTS),
                limit: LIST_KEYS,
                ..RangeRequest::default()
            };
            Op::Range(request, Some(LIST_KEYS as usize))
        } else {
            data::get(self.objects.at(turn), false)
        };
        (0, op)
    }

    /// A value whose size is drawn evenly over orders of magnitude.
    fn object(turn: u64) -> Bytes {
        let (least, most) = OBJECT_BYTES_LOG2;
        let drawn = spread(turn << 1) as f64 / u64::MAX as f64;
        noise(turn, (least + drawn * (most - least)).exp2() as usize)
    }
}

/// Replaces an object that exists, as Kubernetes does.
fn update(key: Bytes, value: Bytes) -> Op {
    Op::Txn(update_if((CompareResult::Greater, 0), key, value))
}

/// Watches everything and compacts while `measure` runs.
fn beside(cluster: &Cluster, measure: impl FnOnce() -> Outcome<()>) -> Outcome<()> {
    std::thread::scope(|scope| {
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = scope.spawn(move || {
            cluster.ask(async |line| {
                tokio::select! {
                    failed = watch_and_compact(&line) => failed,
                    _ = stopped => Ok(()),
                }
            })
        });
        let measured = measure();
        drop(stop);
        serving.join().map_err(|_| "watching panicked")??;
        measured
    })
}

/// Ends only with an error.
async fn watch_and_compact(line: &Connection) -> Outcome<()> {
    let mut watchers = JoinSet::new();
    for (first, end) in WATCHED {
        for _ in 0..WATCHERS {
            let all = watch_of(first.into(), end.into());
            let request = WatchCreateRequest { prev_kv: true, ..all };
            let mut stream = Watching::open(line, request).await?;
            watchers.spawn(async move {
                loop {
                    if let Err(status) = stream.next().await {
                        return status;
                    }
                }
            });
        }
    }
    let mut revision = 0;
    loop {
        tokio::select! {
            Some(ended) = watchers.join_next() => return Err(ended?.into()),
            () = tokio::time::sleep(COMPACT_INTERVAL) => {}
        }
        // The history since the previous compaction is kept, as in Kubernetes.
        if revision > 0 {
            let request = CompactionRequest { revision, physical: false };
            line.kv().compact(request).await?;
        }
        let newest = line.kv().range(RangeRequest { key: "none".into(), ..<_>::default() }).await?;
        revision = newest.into_inner().header.map_or(0, |header| header.revision);
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::request_op::Request;

    use super::*;

    #[test]
    fn calls_have_their_shares_and_objects_their_sizes() {
        let mix = Mix::new();
        let (mut small, mut large, mut reads, mut lists) = (0, 0, 0, 0);
        for turn in 0..20_000 {
            match mix.call(turn).1 {
                Op::Txn(txn) => match &txn.success[0].request {
                    Some(Request::RequestPut(put)) if put.value.len() == LEASE_BYTES => small += 1,
                    Some(Request::RequestPut(put)) => {
                        assert!((1_024..=20_480).contains(&put.value.len()));
                        large += 1;
                    }
                    other => panic!("an update puts: {other:?}"),
                },
                Op::Range(range, _) if range.limit > 0 => lists += 1,
                _ => reads += 1,
            }
        }
        assert!((15_800..16_200).contains(&small), "{small}");
        assert!((2_200..2_600).contains(&large), "{large}");
        assert!((1_400..1_800).contains(&reads), "{reads}");
        assert!((5..50).contains(&lists), "{lists}");
    }
}
