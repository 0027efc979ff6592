//! Watch fan-out: few writers, many watchers.
//!
//! ```text
//! writer w: put a key, with w and the time in its value ──> all its watchers have it ──> next put
//! ```
//!
//! If writers wait for their slowest watcher, the number of events in flight is bounded, and their
//! lag is meaningful. Lag is measured from the call of the put to the event's arrival. Broken
//! connections are not replaced, because events would be missing anyway.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchResponse};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tonic::Status;

use super::stream::{Watching, watch_of};
use crate::bench::bench_run::{BenchRun, Rendezvous};
use crate::bench::drive::{Load, all_of, on_threads};
use crate::bench::keys::Keys;
use crate::bench::stats::{Stats, sum_tracks};
use crate::bench::target::Target;
use crate::bench::{Connection, Outcome};
use crate::client::format_status;

/// The kind of operation that creates a watch.
pub const MADE: usize = 0;
/// The kind of operation that puts a key.
pub const PUTS: usize = 1;
/// The kind of operation that receives an event.
pub const EVENTS: usize = 2;
const TRACKS: usize = 3;

/// Time limit of an event's delivery.
const DELIVERY_MAX: Duration = Duration::from_secs(10);
/// Interval at which missing events are checked.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(10);
/// Pause of a writer after a failed put.
const FAILURE_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of a value that hold the writer and the time.
const STAMP_BYTES: usize = 16;

/// The keys that watches are for.
#[derive(Clone, Debug)]
pub enum Watched {
    /// Every watch is for this range.
    Range(Bytes, Bytes),
    /// Every watch is for one key, round robin.
    Each,
}

/// A fan-out load: a few writers, each of whose puts is sent to many watchers.
#[derive(Clone, Debug)]
pub struct Fan {
    /// Watch streams.
    pub streams: usize,
    /// Watches per stream.
    pub watches: usize,
    /// The keys that watches are for.
    pub watched: Watched,
    /// The keys that writers put.
    pub keys: Keys,
    /// Whether events include the previous value.
    pub prev_kv: bool,
    /// Bytes per value.
    pub value_bytes: usize,
    /// Whether writers wait until all watchers have received their event.
    pub is_closed: bool,
}

/// Data shared by all tasks of a run.
struct Shared {
    fan: Fan,
    bench_run: Arc<BenchRun>,
    epoch: Instant,
    writers: Vec<Writer>,
    /// Events that are expected, and that have arrived.
    expected: AtomicU64,
    seen: AtomicU64,
}

/// Events of a writer's last put that have not arrived yet.
#[derive(Default)]
struct Writer {
    missing: AtomicU64,
    done: Notify,
}

impl Fan {
    /// Checks the settings.
    ///
    /// # Errors
    /// Values are too small for a timestamp.
    pub fn check(&self) -> Outcome<()> {
        if self.value_bytes < STAMP_BYTES {
            return Err(format!("values need at least {STAMP_BYTES} bytes, to hold a timestamp"));
        }
        Ok(())
    }

    /// The number of watches for a key.
    fn watches_of(&self, number: u64) -> u64 {
        let all = (self.streams * self.watches) as u64;
        match self.watched {
            Watched::Range(..) => all,
            Watched::Each => all / self.keys.count() + u64::from(number < all % self.keys.count()),
        }
    }

    fn request(&self, number: u64) -> WatchCreateRequest {
        let (key, range_end) = match &self.watched {
            Watched::Range(key, range_end) => (key.clone(), range_end.clone()),
            Watched::Each => (self.keys.name(number % self.keys.count()), Bytes::new()),
        };
        WatchCreateRequest { prev_kv: self.prev_kv, ..watch_of(key, range_end) }
    }

    /// Runs watchers, and a writer for each client of the load, until the run ends. Returns the
    /// results of each kind of operation.
    ///
    /// # Errors
    /// A server cannot be reached.
    pub fn drive(
        &self,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
    ) -> Outcome<Vec<Stats>> {
        self.check()?;
        let shared = Arc::new(Shared {
            fan: self.clone(),
            bench_run: bench_run.clone(),
            epoch: Instant::now(),
            writers: (0..load.clients).map(|_| Writer::default()).collect(),
            expected: AtomicU64::new(0),
            seen: AtomicU64::new(0),
        });
        let threads = load.busy_threads();
        let seen = on_threads(threads, bench_run, async |thread| {
            let all_stats = Rc::new(RefCell::new(vec![Stats::default(); TRACKS]));
            let part = ThreadTasks {
                thread,
                threads,
                shared: shared.clone(),
                all_stats: all_stats.clone(),
            };
            let running = part.run(target, load);
            bench_run.unless_stopped(running).await.unwrap_or(Ok(()))?;
            Ok(all_stats.take())
        })?;
        Ok(sum_tracks(TRACKS, seen))
    }
}

/// The tasks of one thread.
#[derive(Clone)]
struct ThreadTasks {
    thread: usize,
    threads: usize,
    shared: Arc<Shared>,
    all_stats: Rc<RefCell<Vec<Stats>>>,
}

impl ThreadTasks {
    async fn run(&self, target: &Target, load: &Load) -> Outcome<()> {
        let numbers = |all: usize| (self.thread..all).step_by(self.threads);
        let mut connections = Vec::new();
        for number in numbers(load.connections) {
            connections.push(target.line(number).await?);
        }
        // Puts have a separate connection, so that they do not queue behind events.
        let writing = target.line(self.thread).await?;
        let mut watchers = JoinSet::new();
        for (number, stream) in numbers(self.shared.fan.streams).enumerate() {
            let part = self.clone();
            let connection = connections[number % connections.len()].clone();
            watchers.spawn_local(async move { part.watch(&connection, stream).await });
        }
        let mut writers = JoinSet::new();
        for number in numbers(load.clients) {
            let part = self.clone();
            let connection = writing.clone();
            writers.spawn_local(async move {
                part.meet(Rendezvous::Ready).await;
                part.write(&connection, number).await;
                Ok(())
            });
        }
        let delivered = async {
            all_of(&mut writers).await?;
            self.meet(Rendezvous::Sent).await;
            Ok::<_, String>(self.shared.wait_for_events().await)
        };
        tokio::select! {
            biased;
            // A watcher ends only if the server refuses it or sends an unexpected event.
            ended = all_of(&mut watchers), if !watchers.is_empty() => ended,
            missing = delivered => {
                let missing = missing?;
                if missing > 0 && self.thread == 0 {
                    let kind = format!("events did not arrive within {DELIVERY_MAX:?}");
                    self.all_stats.borrow_mut()[EVENTS].fail_as(&kind, missing);
                }
                Ok(())
            }
        }
    }

    /// Waits for the others: all streams and writers at the start, all threads after the last put.
    async fn meet(&self, at: Rendezvous) {
        let count = match at {
            Rendezvous::Ready => self.shared.fan.streams + self.shared.writers.len(),
            Rendezvous::Sent => self.threads,
        };
        self.shared.bench_run.meet(at, count).await;
    }

    /// Creates the watches of a stream, and then records their events.
    async fn watch(&self, connection: &Connection, stream: usize) -> Outcome<()> {
        let fan = &self.shared.fan;
        let mut watching = None;
        for watch in 0..fan.watches {
            let number = (stream * fan.watches + watch) as u64;
            let called = Instant::now();
            let request = fan.request(number);
            match &mut watching {
                None => watching = Some(Watching::open(connection, request).await.map_err(text)?),
                Some(watching) => watching.add(request).await.map_err(text)?,
            }
            let now = Instant::now();
            let since_begin = now - self.shared.epoch;
            self.all_stats.borrow_mut()[MADE].succeed(now - called, since_begin);
        }
        self.meet(Rendezvous::Ready).await;
        let Some(mut watching) = watching else { return std::future::pending().await };
        loop {
            match watching.next().await {
                Ok(answer) => self.note(&answer)?,
                Err(status) => {
                    self.all_stats.borrow_mut()[EVENTS].fail(&status);
                    // Other watchers continue; missing events are counted at the end.
                    return std::future::pending().await;
                }
            }
        }
    }

    fn note(&self, answer: &WatchResponse) -> Outcome<()> {
        for event in &answer.events {
            let stamp = event.kv.as_ref().and_then(|kv| parse_stamp(&kv.value));
            let (writer, called) = stamp.ok_or("an event without a timestamp")?;
            let now = Instant::now();
            if let Some(since_begin) = self.shared.bench_run.counted(now) {
                let lag = (now - self.shared.epoch).saturating_sub(called);
                self.all_stats.borrow_mut()[EVENTS].succeed(lag, since_begin);
            }
            self.shared.seen.fetch_add(1, Ordering::Relaxed);
            let writer = self.shared.writers.get(writer).ok_or("an event of an unknown writer")?;
            if writer.missing.fetch_sub(1, Ordering::Relaxed) == 1 {
                writer.done.notify_one();
            }
        }
        Ok(())
    }

    async fn write(&self, connection: &Connection, number: usize) {
        let Shared { fan, bench_run, epoch, .. } = &*self.shared;
        let mut kv = connection.kv();
        while let Some(turn) = bench_run.turn().await {
            let key_number = fan.keys.number_at(turn);
            let watches = fan.watches_of(key_number);
            self.shared.expected.fetch_add(watches, Ordering::Relaxed);
            self.shared.writers[number].missing.store(watches, Ordering::Relaxed);
            let called = Instant::now();
            let value = stamp(number, called - *epoch, fan.value_bytes);
            let key = fan.keys.name(key_number);
            let put = kv.put(PutRequest { key, value, ..PutRequest::default() }).await;
            let answered = Instant::now();
            let since_begin = bench_run.counted(answered);
            match put {
                Ok(_) => {
                    if let Some(since_begin) = since_begin {
                        let stats = &mut self.all_stats.borrow_mut()[PUTS];
                        stats.succeed(answered - called, since_begin);
                    }
                    if fan.is_closed && watches > 0 {
                        self.wait_for_all(number).await;
                    }
                }
                Err(status) => {
                    self.all_stats.borrow_mut()[PUTS].fail(&status);
                    self.shared.expected.fetch_sub(watches, Ordering::Relaxed);
                    tokio::time::sleep(FAILURE_INTERVAL).await;
                }
            }
        }
    }

    async fn wait_for_all(&self, number: usize) {
        let done = self.shared.writers[number].done.notified();
        if tokio::time::timeout(DELIVERY_MAX, done).await.is_err() {
            let missing = self.shared.writers[number].missing.swap(0, Ordering::Relaxed);
            self.shared.expected.fetch_sub(missing, Ordering::Relaxed);
            let kind = format!("events did not arrive within {DELIVERY_MAX:?}");
            self.all_stats.borrow_mut()[EVENTS].fail_as(&kind, missing);
        }
    }
}

impl Shared {
    /// Waits for missing events until none arrive for a while; returns how many are still missing.
    async fn wait_for_events(&self) -> u64 {
        let mut last = 0;
        let mut since = Instant::now();
        loop {
            let seen = self.seen.load(Ordering::Relaxed);
            let missing = self.expected.load(Ordering::Relaxed).saturating_sub(seen);
            if seen != last {
                last = seen;
                since = Instant::now();
            }
            if missing == 0 || since.elapsed() > DELIVERY_MAX {
                return missing;
            }
            tokio::time::sleep(DELIVERY_INTERVAL).await;
        }
    }
}

fn text(status: Status) -> String {
    format_status(&status)
}

fn stamp(writer: usize, called: Duration, bytes: usize) -> Bytes {
    let mut value = vec![b'v'; bytes.max(STAMP_BYTES)];
    value[..8].copy_from_slice(&(writer as u64).to_be_bytes());
    value[8..STAMP_BYTES].copy_from_slice(&(called.as_nanos() as u64).to_be_bytes());
    value.into()
}

fn parse_stamp(value: &[u8]) -> Option<(usize, Duration)> {
    let (writer, rest) = value.split_first_chunk()?;
    let (nanos, _) = rest.split_first_chunk()?;
    let writer = usize::try_from(u64::from_be_bytes(*writer)).ok()?;
    Some((writer, Duration::from_nanos(u64::from_be_bytes(*nanos))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_reads_back() {
        let value = stamp(3, Duration::from_nanos(123_456_789), 256);
        assert_eq!(value.len(), 256);
        assert_eq!(parse_stamp(&value), Some((3, Duration::from_nanos(123_456_789))));
        assert_eq!(parse_stamp(b"short"), None);
    }

    #[test]
    fn every_watch_is_counted_with_its_key() {
        let fan = Fan {
            streams: 2,
            watches: 5,
            watched: Watched::Each,
            keys: Keys::numbered("k", 4),
            prev_kv: false,
            value_bytes: 32,
            is_closed: true,
        };
        let counts: Vec<u64> = (0..4).map(|number| fan.watches_of(number)).collect();
        assert_eq!(counts, [3, 3, 2, 2]);
        assert_eq!(fan.request(5).key, "k0000000001");
        assert!(Fan { value_bytes: 8, ..fan }.check().is_err());
    }
}
