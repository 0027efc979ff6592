//! The loads that Quorate and ZooKeeper both serve, through [equal clients](crate::lean_client).
//!
//! Java compiles its code while it runs. So both systems get every load once for a fixed number of
//! calls, and a measurement counts only if the compilers were nearly idle during it.

use std::time::{Duration, Instant};

use quorate_tools::bench::{Keys, Stats, noise};
use tokio::task::JoinSet;

use super::Run;
use crate::lean_client::{Call, LeanClient};
use crate::measure::Seen;
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::VALUE_BYTES;
use crate::{Outcome, block_on};

/// The share of the servers' processor time that Java's compilers may take in a measurement.
const COMPILING_SHARE_MAX: f64 = 0.02;
/// Measurements of one load after which a server must be warm.
const ATTEMPTS_MAX: usize = 60;
/// Ends a load that hangs.
const LOAD_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy)]
enum Kind {
    Fill,
    Put,
    FreshGet,
    StaleGet,
}

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    kind: Kind,
    clients: usize,
    keys_per_call: u64,
    /// Calls of the warm-up, for each 100 stored keys.
    warm_calls: u64,
}

const PUT: Case =
    Case { name: "put/64", kind: Kind::Put, clients: 64, keys_per_call: 1, warm_calls: 150 };
const FILL: Case =
    Case { name: "fill", kind: Kind::Fill, keys_per_call: 100, warm_calls: 1, ..PUT };
const CASES: [Case; 5] = [
    Case { name: "stale get/64", kind: Kind::StaleGet, warm_calls: 300, ..PUT },
    Case { name: "fresh get/64", kind: Kind::FreshGet, ..PUT },
    Case { name: "put/1", clients: 1, warm_calls: 5, ..PUT },
    PUT,
    Case { name: "puts in transactions/64", keys_per_call: 64, warm_calls: 8, ..PUT },
];

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let sizes = run.sizes();
    // Paths below ZooKeeper's root, as long as the keys of the other rows.
    let keys = Keys::numbered("/key", sizes.keys);
    let mut driver = Driver { cluster: &cluster, keys, turns: 0 };
    for case in [FILL].into_iter().chain(CASES.into_iter().rev()) {
        run.show(&format!("warms up: {}", case.name));
        driver.drive(case, case.warm_calls * sizes.keys / 100, LOAD_MAX)?;
    }
    for case in CASES {
        run.show(case.name);
        driver.drive(case, u64::MAX, sizes.warm)?;
        let mut seen = driver.measure_warm(case, sizes.measured)?;
        // Each put of a transaction counts as an operation.
        seen.seconds /= case.keys_per_call as f64;
        seen.cpu_seconds /= case.keys_per_call as f64;
        run.note_window(Row::Zookeeper, case.name, &seen, &seen.tracks[0])?;
        run.note_rss(Row::Zookeeper, case.name, &cluster)?;
    }
    Ok(())
}

struct Driver<'a> {
    cluster: &'a Cluster,
    keys: Keys,
    /// Calls so far, so that no load repeats the keys of the one before.
    turns: u64,
}

impl Driver<'_> {
    fn measure_warm(&mut self, case: Case, lasts: Duration) -> Outcome<Seen> {
        for _ in 0..ATTEMPTS_MAX {
            let before = self.cluster.compiling_seconds()?;
            let seen = self.drive(case, u64::MAX, lasts)?;
            let compiling = self.cluster.compiling_seconds()? - before;
            // The sum falls if a compiler's thread has ended, and then says nothing.
            if (0.0..=COMPILING_SHARE_MAX * seen.cpu_seconds).contains(&compiling) {
                return Ok(seen);
            }
        }
        Err(format!("Java was still compiling after {ATTEMPTS_MAX} runs of {}", case.name).into())
    }

    /// Runs a load until it has made so many calls, or has lasted so long.
    fn drive(&mut self, case: Case, calls: u64, lasts: Duration) -> Outcome<Seen> {
        let seen = block_on(async {
            let running = self.run_clients(case, calls, lasts);
            tokio::time::timeout(lasts + LOAD_MAX, running).await?
        })?;
        self.turns += seen.tracks[0].ops();
        Ok(seen)
    }

    async fn run_clients(&self, case: Case, calls: u64, lasts: Duration) -> Outcome<Seen> {
        let mut clients = Vec::new();
        for address in self.cluster.client_addrs.iter().cycle().take(case.clients) {
            clients.push(LeanClient::connect(self.cluster.flavour, *address).await?);
        }
        let begun = Instant::now();
        let cpu_before = self.cluster.cpu_seconds()?;
        let mut running = JoinSet::new();
        for (first, client) in (self.turns..).zip(clients) {
            let turns = (first..self.turns.saturating_add(calls)).step_by(case.clients);
            let turns = turns.take_while(move |_| begun.elapsed() < lasts);
            let keys = self.keys.clone();
            running.spawn(client.run(turns.map(move |turn| case.call(&keys, turn))));
        }
        let all_stats = running.join_all().await.into_iter().collect::<Outcome<Vec<Stats>>>()?;
        Ok(Seen {
            seconds: begun.elapsed().as_secs_f64(),
            cpu_seconds: self.cluster.cpu_seconds()? - cpu_before,
            tracks: vec![Stats::merge(all_stats)],
        })
    }
}

impl Case {
    fn call(self, keys: &Keys, turn: u64) -> Call {
        let get = |is_fresh| Call::Get { key: keys.at(turn), is_fresh, value_bytes: VALUE_BYTES };
        let put = |first: u64, distance: u64, are_new| {
            let pair = |at| {
                let key = keys.name((first + at * distance) % keys.count());
                (key, noise(turn * self.keys_per_call + at, VALUE_BYTES))
            };
            Call::Put { pairs: (0..self.keys_per_call).map(pair).collect(), are_new }
        };
        match self.kind {
            Kind::Fill => put(turn * self.keys_per_call, 1, true),
            // The keys of a transaction must differ.
            Kind::Put => put(keys.number_at(turn), keys.count() / self.keys_per_call, false),
            Kind::FreshGet => get(true),
            Kind::StaleGet => get(false),
        }
    }
}
