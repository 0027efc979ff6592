//! `ctl check`: measures the speed of a cluster and the memory that keys take.

use std::cell::RefCell;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};

use crate::bench::{BenchRun, RunLimits, Stats};
use crate::client::{Calls as _, Client, Session, metrics, prefix_range};
use crate::command_line::quote::quote;
use crate::command_line::{self, Failure, signals};

/// Duration of the speed test.
const PERF_SECONDS: u64 = 60;
/// Time limit of cleaning up.
const CLEANUP_MAX: Duration = Duration::from_secs(30);
/// Limits for a pass: seconds of the slowest request, and standard deviation in seconds.
const SLOWEST_SECONDS_MAX: f64 = 0.5;
const DEVIATION_SECONDS_MAX: f64 = 0.1;
/// Least share of the target rate for a pass.
const THROUGHPUT_MIN: f64 = 0.9;
/// The metric of a member's memory.
const RESIDENT: &str = "process_resident_memory_bytes";

/// The subcommands of `check`.
#[derive(Debug, Subcommand)]
pub enum Arguments {
    /// Measures the speed of the cluster for a minute
    Perf {
        /// load of the test: s(mall), m(edium), l(arge), xl(arge)
        #[arg(long, default_value = "s")]
        load: String,
        /// prefix of the keys that the test writes
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: String,
        #[command(flatten)]
        after: CleanupFlags,
        #[arg(value_name = "[options]")]
        operands: Vec<OsString>,
    },
    /// Measures the memory that keys take on an endpoint
    ///
    /// If there are several endpoints, the first one is measured.
    Datascale {
        /// load of the test: s(mall), m(edium), l(arge), xl(arge)
        #[arg(long, default_value = "s")]
        load: String,
        /// prefix of the keys that the test writes
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: String,
        #[command(flatten)]
        after: CleanupFlags,
        #[arg(value_name = "[options]")]
        operands: Vec<OsString>,
    },
}

/// Flags about cleaning up after the test.
#[derive(Args, Debug)]
pub struct CleanupFlags {
    /// compact the test's revisions afterwards
    #[arg(long)]
    auto_compact: bool,
    /// defragment the endpoints afterwards
    #[arg(long)]
    auto_defrag: bool,
}

/// Runs a subcommand of `check`.
pub async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    match command {
        Arguments::Perf { load, prefix, after, .. } => perf(&load, &prefix, &after, session).await,
        Arguments::Datascale { load, prefix, after, .. } => {
            datascale(&load, &prefix, &after, session).await
        }
    }
}

fn print_line(text: &str) -> Result<(), Failure> {
    command_line::print(format!("{text}\n").as_bytes())
}

/// Selects one of four sizes.
fn sized<T: Copy>(load: &str, sizes: [T; 4]) -> Result<T, Failure> {
    let size = match load {
        "s" | "small" => 0,
        "m" | "medium" => 1,
        "l" | "large" => 2,
        "xl" | "xLarge" => 3,
        _ => return Err(Failure::feature(format!("unknown load option {load}"))),
    };
    Ok(sizes[size])
}

/// A test with many connections to one cluster, and the prefix of its keys.
struct LoadTest {
    clients: Vec<Client>,
    prefix: String,
}

impl LoadTest {
    async fn start(count: usize, prefix: &str, session: &Session) -> Result<Self, Failure> {
        let mut clients = Vec::with_capacity(count);
        for _ in 0..count {
            clients.push(session.client().await?);
        }
        let (key, range_end) = prefix_range(Bytes::copy_from_slice(prefix.as_bytes()));
        let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
        let found = clients[0].send(None, &request).await?;
        if !found.kvs.is_empty() {
            return Err(Failure::input(format!(
                "prefix {} has keys. Delete with 'etcdctl del --prefix {prefix}' first",
                quote(prefix.as_bytes())
            )));
        }
        Ok(Self { clients, prefix: prefix.to_owned() })
    }

    /// Puts a key in each turn of a run; every connection has one put at a time.
    async fn put_all(&self, limits: RunLimits, key_bytes: usize, value_bytes: usize) -> Results {
        let run = BenchRun::started(limits);
        let stats = RefCell::new(Stats::default());
        let value = Bytes::from(vec![0; value_bytes]);
        let put = async |client: &Client| {
            while run.turn().await.is_some() {
                let mut key =
                    [self.prefix.as_bytes(), &rand::random::<u64>().to_be_bytes()].concat();
                key.resize(self.prefix.len() + key_bytes, 0);
                let put =
                    PutRequest { key: key.into(), value: value.clone(), ..Default::default() };
                let called = Instant::now();
                match client.send(None, &put).await {
                    Ok(_) => stats.borrow_mut().succeed(called.elapsed(), run.begun().elapsed()),
                    Err(error) => stats.borrow_mut().fail_as(&error.to_string(), 1),
                }
            }
        };
        join_all(self.clients.iter().map(put)).await;
        Results { took: run.begun().elapsed().as_secs_f64(), stats: stats.take() }
    }

    /// Deletes the keys, and returns the revision of the deletion.
    async fn delete_all(&self) -> Result<i64, Failure> {
        let (key, range_end) = prefix_range(Bytes::copy_from_slice(self.prefix.as_bytes()));
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        let deleted = self.clients[0].send(Some(CLEANUP_MAX), &request).await?;
        Ok(deleted.header.map_or(0, |header| header.revision))
    }

    /// Compacts and defragments, as the flags say.
    async fn finish(&self, revision: i64, after: &CleanupFlags) -> Result<(), Failure> {
        if after.auto_compact {
            print_line(&format!("Compacting with revision {revision}"))?;
            let request = CompactionRequest { revision, physical: true };
            self.clients[0].send(Some(CLEANUP_MAX), &request).await?;
            print_line(&format!("Compacted with revision {revision}"))?;
        }
        if !after.auto_defrag {
            return Ok(());
        }
        for endpoint in self.clients[0].endpoints() {
            let shown = quote(endpoint.as_bytes());
            print_line(&format!("Defragmenting {shown}"))?;
            let client = self.clients[0].at(endpoint);
            client.send(Some(CLEANUP_MAX), &DefragmentRequest {}).await?;
            print_line(&format!("Defragmented {shown}"))?;
        }
        Ok(())
    }
}

/// Latencies and errors of a test.
struct Results {
    stats: Stats,
    took: f64,
}

impl Results {
    /// Formats the errors, one per line.
    fn errors(&self) -> String {
        let line = |(text, count): (&String, &u64)| format!("FAIL: ERROR({text}) -> {count}\n");
        let lines: String = self.stats.errors.iter().map(line).collect();
        if lines.is_empty() { lines } else { format!("FAIL: too many errors\n{lines}") }
    }

    /// Formats the result; returns whether the test has passed.
    fn verdict(&self, limit: u64) -> (String, bool) {
        let rate = if self.took > 0.0 { self.stats.ops() as f64 / self.took } else { 0.0 };
        let slowest = self.stats.slowest().as_secs_f64();
        let deviation = self.stats.latency_nanos.stdev() / 1e9;
        let whole = rate as u64 + 1;
        let is_fast = rate / limit as f64 > THROUGHPUT_MIN;
        let is_steady = slowest <= SLOWEST_SECONDS_MAX;
        let is_even = deviation <= DEVIATION_SECONDS_MAX;
        let speed = if is_fast { "PASS: Throughput is" } else { "FAIL: Throughput too low:" };
        let delay =
            if is_steady { "PASS: Slowest request took" } else { "Slowest request took too long:" };
        let spread = if is_even { "PASS: Stddev is" } else { "Stddev too high:" };
        let mut text = self.errors();
        text += &format!(
            "{speed} {whole} writes/s
{delay} {slowest:.6}s
{spread} {deviation:.6}s
"
        );
        let is_well = self.stats.errors.is_empty() && is_fast && is_steady && is_even;
        (text + if is_well { "PASS\n" } else { "FAIL\n" }, is_well)
    }
}

async fn perf(
    load: &str,
    prefix: &str,
    after: &CleanupFlags,
    session: &Session,
) -> Result<(), Failure> {
    let (limit, clients) = sized(load, [(150, 50), (1_000, 200), (8_000, 500), (15_000, 1_000)])?;
    let load_test = LoadTest::start(clients, prefix, session).await?;
    let mut ended = signals::ended()?;
    eprintln!("writing {limit} keys a second for {PERF_SECONDS} seconds");
    let lasts = Some(Duration::from_secs(PERF_SECONDS));
    let limits = RunLimits { rate: Some(limit), lasts, ..RunLimits::default() };
    let tried = tokio::select! {
        biased;
        () = ended.wait() => None,
        results = load_test.put_all(limits, 256, 1_024) => Some(results),
    };
    match load_test.delete_all().await {
        Ok(revision) => load_test.finish(revision, after).await?,
        Err(Failure { text, .. }) => {
            print_line(&format!("FAIL: Cleanup failed during key deletion: ERROR({text})"))?;
        }
    }
    let Some(results) = tried else { return Err(Failure::interrupted("interrupted")) };
    let (text, is_well) = results.verdict(limit);
    command_line::print(text.as_bytes())?;
    if is_well { Ok(()) } else { Err(Failure::already_reported()) }
}

async fn datascale(
    load: &str,
    prefix: &str,
    after: &CleanupFlags,
    session: &Session,
) -> Result<(), Failure> {
    let sizes = [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1_000)];
    let (keys, clients) = sized(load, sizes)?;
    let load_test = LoadTest::start(clients, prefix, session).await?;
    let client = &load_test.clients[0];
    let endpoint = client.endpoints().next().unwrap_or_default();
    let resident = async |when: &str| {
        let page =
            metrics::fetch(client.connector(), endpoint, session.globals.command_timeout).await;
        let bytes = page.map(|page| page.sum(RESIDENT));
        bytes.ok().filter(|bytes| *bytes > 0.0).ok_or_else(|| {
            // etcdctl prints this to standard output.
            let _ =
                print_line(&format!("FAIL: Could not read {RESIDENT} {when} the put operations."));
            Failure::already_reported()
        })
    };
    let before = resident("before").await?;
    print_line(&format!(
        "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per \
         key-value, {clients} concurrent clients]."
    ))?;
    let limits = RunLimits { total: Some(keys), ..RunLimits::default() };
    let results = load_test.put_all(limits, 512, 512).await;
    let used = resident("after").await? - before;
    let revision = load_test.delete_all().await?;
    load_test.finish(revision, after).await?;
    let errors = results.errors();
    if !errors.is_empty() {
        command_line::print(errors.as_bytes())?;
        return Err(Failure::already_reported());
    }
    let megabytes = used / (1024.0 * 1024.0);
    print_line(&format!("PASS: Approximate system memory used : {megabytes:.2} MB."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn perf_check_tests_rate_slowest_request_and_deviation() {
        let results = |millis: &[u64], took| {
            let mut stats = Stats::default();
            millis.iter().for_each(|it| stats.succeed(Duration::from_millis(*it), Duration::ZERO));
            Results { stats, took }
        };
        let (text, is_well) = results(&[10; 600], 4.0).verdict(150);
        assert!(is_well);
        assert_eq!(
            text,
            "PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.010000s\n\
             PASS: Stddev is 0.000000s\nPASS\n"
        );
        let mut results = results(&[0, 700], 1.0);
        results.stats.fail_as("no", 2);
        // The histogram has three significant digits.
        let (text, is_well) = results.verdict(150);
        assert!(!is_well);
        assert_eq!(
            text,
            "FAIL: too many errors\nFAIL: ERROR(no) -> 2\nFAIL: Throughput too low: 3 writes/s\n\
             Slowest request took too long: 0.700000s\nStddev too high: 0.350093s\nFAIL\n"
        );
    }
}
