//! Closed-loop workloads over a few keys, one after another: reads come first, so that they see
//! only the initial contents.

use std::sync::Arc;

use quorate_tools::bench::watch::{EVENTS, Fan, Watched};
use quorate_tools::bench::work::{Grant, KeepAlive, Update, is_read};
use quorate_tools::bench::{BenchRun, Keys, Load, Stats, Target, drive, noise};

use super::Run;
use crate::Outcome;
use crate::cli::Flavour;
use crate::data::{self, Fill};
use crate::measure::{SETTLED_AFTER, window};
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::{RANGE_KEYS, Sizes, VALUE_BYTES};

/// Number of connections of the largest number of clients.
const CROWD_CONNECTIONS: usize = 100;
/// Number of connections of watchers, and number of concurrent writers.
const WATCH_CONNECTIONS: usize = 4;
const WATCH_WRITERS: usize = 16;
/// Number of watches per stream, if each has its own key.
const STREAM_WATCHES: usize = 100;
/// TTL in seconds of leases that must not end during the measurement.
const TTL_SECONDS: i64 = 600;
/// Number of reads per write in the mixed workload.
const READS_PER_WRITE: f64 = 4.0;
/// Numbers of clients at which latency over load is measured.
const CURVE_CLIENTS: [usize; 6] = [1, 4, 16, 64, 256, 1_000];

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Put,
    Get,
    Serializable,
    Range,
    Update,
    Mixed,
    PrefixWatch,
    KeyWatch,
    Grant,
    KeepAlive,
}

/// A workload: requests of one kind, by this many concurrent clients.
#[derive(Clone, Copy, Debug)]
struct Case {
    row: Row,
    kind: Kind,
    clients: usize,
}

const fn of(row: Row, kind: Kind, clients: usize) -> Case {
    Case { row, kind, clients }
}

const CASES: [Case; 14] = [
    of(Row::Get, Kind::Get, 1),
    of(Row::Get, Kind::Get, 64),
    of(Row::Get, Kind::Get, 1_000),
    of(Row::SerializableGet, Kind::Serializable, 1_000),
    of(Row::Range, Kind::Range, 64),
    of(Row::PutOneClient, Kind::Put, 1),
    of(Row::PutManyClients, Kind::Put, 64),
    of(Row::PutCrowd, Kind::Put, 1_000),
    of(Row::Update, Kind::Update, 64),
    of(Row::Mixed, Kind::Mixed, 256),
    of(Row::WatchFanOut, Kind::PrefixWatch, WATCH_WRITERS),
    of(Row::WatchFanOut, Kind::KeyWatch, WATCH_WRITERS),
    of(Row::Leases, Kind::Grant, 64),
    of(Row::Leases, Kind::KeepAlive, 64),
];

/// The rows of the cases, and that of the idle server's memory.
pub(super) const ROWS: &[Row] = &{
    let mut rows = [Row::Memory; CASES.len() + 1];
    let mut at = 0;
    while at < CASES.len() {
        rows[at] = CASES[at].row;
        at += 1;
    }
    rows
};

/// Runs every requested workload.
pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cases = CASES.into_iter().filter(|case| run.args.wants(case.row)).collect();
    run_cases(run, cases)
}

/// Runs reads and puts with a growing number of clients.
pub(super) fn run_load(run: &mut Run<'_>) -> Outcome<()> {
    let of_kind = |kind| CURVE_CLIENTS.map(|clients| of(Row::Load, kind, clients));
    run_cases(run, [of_kind(Kind::Get), of_kind(Kind::Put)].concat())
}

/// Runs puts on a store that nobody has read, so that no cache is filled.
pub(super) fn run_small_store(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    Fill::all(data::keys(run.sizes().keys), VALUE_BYTES).run(&cluster)?;
    of(Row::SmallStore, Kind::Put, 64).measure(run, &cluster)
}

fn run_cases(run: &mut Run<'_>, cases: Vec<Case>) -> Outcome<()> {
    let cluster = run.start()?;
    let sizes = run.sizes();
    std::thread::sleep(SETTLED_AFTER);
    run.note_rss(Row::Memory, "idle", &cluster)?;
    if cases.is_empty() {
        return Ok(());
    }
    Fill::all(data::keys(sizes.keys), VALUE_BYTES).run(&cluster)?;
    for case in cases {
        if case.is_for(run.flavour()) {
            case.measure(run, &cluster)?;
        }
    }
    run.note_rss(Row::Memory, "after all workloads", &cluster)
}

impl Case {
    fn name(self, sizes: &Sizes) -> String {
        let clients = self.clients;
        match self.kind {
            Kind::Put => format!("put/{clients}"),
            Kind::Get => format!("get/{clients}"),
            Kind::Serializable => format!("serializable/{clients}"),
            Kind::Range => format!("range{RANGE_KEYS}/{clients}"),
            Kind::Update => format!("txn/{clients}"),
            Kind::Mixed => format!("mixed/{clients}"),
            Kind::PrefixWatch => format!("{} watchers of a prefix", sizes.prefix_watchers),
            Kind::KeyWatch => format!("{} watchers of their own keys", sizes.key_watchers),
            Kind::Grant => format!("grant+attach/{clients}"),
            Kind::KeepAlive => format!("{} kept alive/{clients}", sizes.kept_leases),
        }
    }

    /// Whether this server supports the workload: some need stored state.
    fn is_for(self, flavour: Flavour) -> bool {
        let wants_state =
            matches!(self.kind, Kind::PrefixWatch | Kind::KeyWatch | Kind::Grant | Kind::KeepAlive);
        !flavour.is_floor() || !wants_state
    }

    fn load(self, cluster: &Cluster, threads: usize) -> Load {
        let connections = match (self.kind, self.clients) {
            (Kind::PrefixWatch | Kind::KeyWatch, _) => WATCH_CONNECTIONS,
            (_, 1_000..) => CROWD_CONNECTIONS,
            (_, clients) => data::connection_count(clients, cluster.client_addrs.len()),
        };
        Load::new(self.clients, connections, threads)
    }

    fn measure(self, run: &mut Run<'_>, cluster: &Cluster) -> Outcome<()> {
        let sizes = run.sizes();
        let load = self.load(cluster, run.args.threads);
        let name = self.name(&sizes);
        run.show(&name);
        let target = cluster.target()?;
        let seen = window(cluster, run.limits(), |bench_run| {
            self.drive(&target, &load, bench_run, &sizes)
        });
        let seen = seen.map_err(|error| format!("{} {name}: {error}", run.flavour().name()))?;
        let track = if self.is_watch() { EVENTS } else { 0 };
        run.note_window(self.row, &name, &seen, &seen.tracks[track])?;
        run.note_rss(self.row, &name, cluster)
    }

    const fn is_watch(self) -> bool {
        matches!(self.kind, Kind::PrefixWatch | Kind::KeyWatch)
    }

    fn drive(
        self,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
        sizes: &Sizes,
    ) -> Result<Vec<Stats>, String> {
        let keys = data::keys(sizes.keys);
        let value = noise(0, VALUE_BYTES);
        let ask = |calls| data::drive_calls(target, load, bench_run, calls);
        match self.kind {
            Kind::Put => ask(data::puts(keys, VALUE_BYTES)),
            Kind::Get => ask(data::gets(keys, false)),
            Kind::Serializable => ask(data::gets(keys, true)),
            Kind::Range => ask(data::ranges(keys, RANGE_KEYS)),
            Kind::Mixed => ask(Arc::new(move |turn| match is_read(turn, READS_PER_WRITE) {
                true => (0, data::get(keys.at(turn), false)),
                false => (0, data::put(keys.at(turn), &noise(turn, VALUE_BYTES))),
            })),
            Kind::Update => drive(target, load, bench_run, move |connection, number| {
                Update::new(connection, format!("own/{number:06}").into(), value.clone())
            }),
            Kind::Grant => drive(target, load, bench_run, move |connection, _| {
                Grant::new(connection, value.clone(), TTL_SECONDS)
            }),
            Kind::KeepAlive => {
                let each = sizes.kept_leases.div_ceil(self.clients);
                drive(target, load, bench_run, move |connection, _| {
                    KeepAlive::new(connection, each, TTL_SECONDS)
                })
            }
            Kind::PrefixWatch => prefix_fan(sizes.prefix_watchers).drive(target, load, bench_run),
            Kind::KeyWatch => key_fan(sizes.key_watchers).drive(target, load, bench_run),
        }
    }
}

/// Watchers of one prefix, each on its own stream. Each writer has its own key.
fn prefix_fan(watchers: usize) -> Fan {
    Fan {
        streams: watchers,
        watches: 1,
        watched: Watched::Range("watched/".into(), "watched0".into()),
        keys: Keys::numbered("watched/", WATCH_WRITERS as u64),
        prev_kv: false,
        value_bytes: VALUE_BYTES,
        is_closed: true,
    }
}

/// Watchers of one key each, many on one stream.
fn key_fan(watchers: usize) -> Fan {
    Fan {
        streams: watchers.div_ceil(STREAM_WATCHES),
        watches: STREAM_WATCHES.min(watchers),
        watched: Watched::Each,
        keys: Keys::numbered("own-watched/", watchers as u64),
        ..prefix_fan(watchers)
    }
}
