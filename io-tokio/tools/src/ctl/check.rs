//! `check`: measures the speed of a cluster and the memory that keys take.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, Subcommand};
use futures_util::stream::{self, StreamExt as _};
use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use rand::RngExt as _;

use super::client::{Client, Connection, Repeat};
use super::get::prefix_range;
use super::{Session, metrics, signals};
use crate::command_line::quote::quote;
use crate::command_line::{self, Failure};

/// Duration of the speed test.
const PERF_SECONDS: u32 = 60;
/// Time limit of cleaning up.
const CLEANUP_MAX: Duration = Duration::from_secs(30);
/// Limits for a pass: seconds of the slowest request, and standard deviation in seconds.
const SLOWEST_SECONDS_MAX: f64 = 0.5;
const DEVIATION_SECONDS_MAX: f64 = 0.1;
/// Least share of the target rate for a pass.
const THROUGHPUT_MIN: f64 = 0.9;

/// The subcommands of `check`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Measures the speed of the cluster for a minute
    Perf {
        /// load of the test: s(mall), m(edium), l(arge), xl(arge)
        #[arg(long, default_value = "s")]
        load: String,
        /// prefix of the keys that the test writes
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: String,
        #[command(flatten)]
        after: After,
        #[arg(value_name = "[options]")]
        words: Vec<OsString>,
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
        after: After,
        #[arg(value_name = "[options]")]
        words: Vec<OsString>,
    },
}

/// Flags about cleaning up after the test.
#[derive(Args, Debug)]
pub(super) struct After {
    /// compact the test's revisions afterwards
    #[arg(long)]
    auto_compact: bool,
    /// defragment the endpoints afterwards
    #[arg(long)]
    auto_defrag: bool,
}

/// Runs a subcommand of `check`.
pub(super) async fn run(words: Arguments, session: &Session) -> Result<(), Failure> {
    match words {
        Arguments::Perf { load, prefix, after, .. } => perf(&load, &prefix, &after, session).await,
        Arguments::Datascale { load, prefix, after, .. } => {
            datascale(&load, &prefix, &after, session).await
        }
    }
}

/// Selects one of four sizes.
fn sized<T>(load: &str, sizes: [T; 4]) -> Result<T, Failure> {
    let size = match load {
        "s" | "small" => 0,
        "m" | "medium" => 1,
        "l" | "large" => 2,
        "xl" | "xLarge" => 3,
        _ => return Err(Failure::feature(format!("unknown load option {load}"))),
    };
    let mut sizes = sizes.into_iter();
    sizes.nth(size).ok_or_else(|| Failure::feature("unknown load option"))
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
        let asked = async |line: Connection| line.kv().range(request.clone()).await;
        let found = clients[0].call(None, Repeat::IfLost, asked).await?;
        if !found.kvs.is_empty() {
            return Err(Failure::input(format!(
                "prefix {} has keys. Delete with 'etcdctl del --prefix {prefix}' first",
                quote(prefix.as_bytes())
            )));
        }
        Ok(Self { clients, prefix: prefix.to_owned() })
    }

    /// Puts a key for each item of `keys`; every connection has one put at a time.
    async fn put_all(
        &self,
        keys: impl stream::Stream<Item = ()>,
        key_bytes: usize,
        value_bytes: usize,
    ) -> Results {
        let started = Instant::now();
        let value = Bytes::from(vec![0; value_bytes]);
        let free = std::cell::RefCell::new((0..self.clients.len()).collect::<Vec<_>>());
        let results = std::cell::RefCell::new(Results::default());
        keys.for_each_concurrent(self.clients.len(), async |()| {
            let place = free.borrow_mut().pop().unwrap_or(0);
            let mut key = self.prefix.clone().into_bytes();
            let filled = key.len() + key_bytes;
            key.extend(rand::rng().random::<u64>().to_be_bytes());
            key.resize(filled, 0);
            let request =
                PutRequest { key: key.into(), value: value.clone(), ..Default::default() };
            let began = Instant::now();
            let asked = async |line: Connection| line.kv().put(request.clone()).await;
            let answer = self.clients[place].call(None, Repeat::Never, asked).await;
            free.borrow_mut().push(place);
            let mut results = results.borrow_mut();
            match answer {
                Ok(_) => results.seconds.push(began.elapsed().as_secs_f64()),
                Err(call_error) => *results.errors.entry(call_error.to_string()).or_default() += 1,
            }
        })
        .await;
        Results { took: started.elapsed().as_secs_f64(), ..results.into_inner() }
    }

    /// Deletes the keys, and returns the revision of the deletion.
    async fn delete_all(&self) -> Result<i64, Failure> {
        let (key, range_end) = prefix_range(Bytes::copy_from_slice(self.prefix.as_bytes()));
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        let asked = async |line: Connection| line.kv().delete_range(request.clone()).await;
        let deleted = self.clients[0].call(Some(CLEANUP_MAX), Repeat::Never, asked).await?;
        Ok(deleted.header.map_or(0, |header| header.revision))
    }

    /// Compacts and defragments, as the flags say.
    async fn finish(&self, revision: i64, after: &After) -> Result<(), Failure> {
        if after.auto_compact {
            command_line::print(format!("Compacting with revision {revision}\n").as_bytes())?;
            let request = CompactionRequest { revision, physical: true };
            let asked = async |line: Connection| line.kv().compact(request).await;
            self.clients[0].call(Some(CLEANUP_MAX), Repeat::Never, asked).await?;
            command_line::print(format!("Compacted with revision {revision}\n").as_bytes())?;
        }
        if !after.auto_defrag {
            return Ok(());
        }
        for endpoint in self.clients[0].endpoints() {
            let shown = quote(endpoint.as_bytes());
            command_line::print(format!("Defragmenting {shown}\n").as_bytes())?;
            let client = self.clients[0].at(endpoint);
            let asked =
                async |line: Connection| line.maintenance().defragment(DefragmentRequest {}).await;
            client.call(Some(CLEANUP_MAX), Repeat::Never, asked).await?;
            command_line::print(format!("Defragmented {shown}\n").as_bytes())?;
        }
        Ok(())
    }
}

/// Latencies and errors of a test.
#[derive(Debug, Default)]
struct Results {
    seconds: Vec<f64>,
    errors: BTreeMap<String, u64>,
    took: f64,
}

impl Results {
    /// Formats the errors, one per line.
    fn errors(&self) -> String {
        let line = |(text, count): (&String, &u64)| format!("FAIL: ERROR({text}) -> {count}\n");
        let lines: String = self.errors.iter().map(line).collect();
        if lines.is_empty() { lines } else { format!("FAIL: too many errors\n{lines}") }
    }

    /// Formats the result; returns whether the test has passed.
    fn verdict(&self, limit: u32) -> (String, bool) {
        let count = self.seconds.len() as f64;
        let rate = if self.took > 0.0 { count / self.took } else { 0.0 };
        let slowest = self.seconds.iter().copied().fold(0.0, f64::max);
        let average = self.seconds.iter().sum::<f64>() / count.max(1.0);
        let squares = self.seconds.iter().map(|it| (it - average) * (it - average));
        let deviation = (squares.sum::<f64>() / count.max(1.0)).sqrt();
        let whole = rate as u64 + 1;
        let is_fast = rate / f64::from(limit) > THROUGHPUT_MIN;
        let is_steady = slowest <= SLOWEST_SECONDS_MAX;
        let is_even = deviation <= DEVIATION_SECONDS_MAX;
        let either = |is_well, well: String, ill: String| if is_well { well } else { ill };
        let mut text = self.errors();
        text += &either(
            is_fast,
            format!("PASS: Throughput is {whole} writes/s\n"),
            format!("FAIL: Throughput too low: {whole} writes/s\n"),
        );
        text += &either(
            is_steady,
            format!("PASS: Slowest request took {slowest:.6}s\n"),
            format!("Slowest request took too long: {slowest:.6}s\n"),
        );
        text += &either(
            is_even,
            format!("PASS: Stddev is {deviation:.6}s\n"),
            format!("Stddev too high: {deviation:.6}s\n"),
        );
        let is_well = self.errors.is_empty() && is_fast && is_steady && is_even;
        (text + if is_well { "PASS\n" } else { "FAIL\n" }, is_well)
    }
}

async fn perf(load: &str, prefix: &str, after: &After, session: &Session) -> Result<(), Failure> {
    let (limit, clients) = sized(load, [(150, 50), (1_000, 200), (8_000, 500), (15_000, 1_000)])?;
    let load_test = LoadTest::start(clients, prefix, session).await?;
    let mut ended = signals::ended()?;
    eprintln!("writing {limit} keys a second for {PERF_SECONDS} seconds");
    let ticks = tokio::time::interval(Duration::from_secs(1) / limit);
    let ticks = stream::unfold(ticks, async |mut ticks| {
        ticks.tick().await;
        Some(((), ticks))
    });
    let until = tokio::time::sleep(Duration::from_secs(u64::from(PERF_SECONDS)));
    let tried = tokio::select! {
        biased;
        () = ended.wait() => None,
        results = load_test.put_all(ticks.take_until(until), 256, 1_024) => Some(results),
    };
    match load_test.delete_all().await {
        Ok(revision) => load_test.finish(revision, after).await?,
        Err(failure) => {
            let text =
                format!("FAIL: Cleanup failed during key deletion: ERROR({})\n", failure.text);
            command_line::print(text.as_bytes())?;
        }
    }
    let Some(results) = tried else { return Err(Failure::interrupted("interrupted")) };
    let (text, is_well) = results.verdict(limit);
    command_line::print(text.as_bytes())?;
    if is_well { Ok(()) } else { Err(Failure::told()) }
}

async fn datascale(
    load: &str,
    prefix: &str,
    after: &After,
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
        let bytes = page.map(|page| page.sum("process_resident_memory_bytes"));
        bytes.ok().filter(|bytes| *bytes > 0.0).ok_or_else(|| {
            // etcdctl prints this to standard output.
            let _ = command_line::print(
                format!(
                    "FAIL: Could not read process_resident_memory_bytes {when} the put \
                     operations.\n"
                )
                .as_bytes(),
            );
            Failure::told()
        })
    };
    let before = resident("before").await?;
    command_line::print(
        format!(
            "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per \
             key-value, {clients} concurrent clients].\n"
        )
        .as_bytes(),
    )?;
    let results = load_test.put_all(stream::iter((0..keys).map(|_| ())), 512, 512).await;
    let used = resident("after").await? - before;
    let revision = load_test.delete_all().await?;
    load_test.finish(revision, after).await?;
    let errors = results.errors();
    if !errors.is_empty() {
        command_line::print(errors.as_bytes())?;
        return Err(Failure::told());
    }
    let megabytes = used / (1024.0 * 1024.0);
    let text = format!("PASS: Approximate system memory used : {megabytes:.2} MB.\n");
    command_line::print(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn perf_check_tests_rate_slowest_request_and_deviation() {
        let results = Results { seconds: vec![0.01; 600], errors: BTreeMap::new(), took: 4.0 };
        let (text, is_well) = results.verdict(150);
        assert!(is_well);
        assert_eq!(
            text,
            "PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.010000s\n\
             PASS: Stddev is 0.000000s\nPASS\n"
        );
        let errors = BTreeMap::from([("no".to_owned(), 2)]);
        let results = Results { seconds: vec![0.0, 0.7], errors, took: 1.0 };
        let (text, is_well) = results.verdict(150);
        assert!(!is_well);
        assert_eq!(
            text,
            "FAIL: too many errors\nFAIL: ERROR(no) -> 2\nFAIL: Throughput too low: 3 writes/s\n\
             Slowest request took too long: 0.700000s\nStddev too high: 0.350000s\nFAIL\n"
        );
    }
}
