//! Translates a command into the work to do, its load and its limits.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::Outcome;
use super::bench_run::{BenchRun, RunLimits};
use super::cli::{
    Amount, Command, Mixed, Pairs, Put, Range, Size, TxnMixed, TxnPut, Watch, WatchLatency,
};
use super::drive::{Load, drive};
use super::keys::Keys;
use super::kubernetes::ControlPlane;
use super::noise::noise;
use super::stats::Stats;
use super::target::Target;
use super::watch::{EVENTS, Fan, MADE, PUTS, Unsynced, Watched};
use super::work::{KeepAlive, Lines, Op, Script, is_read};
use crate::command_line::Failure;

/// TTL of leases that are kept alive, in seconds, as in etcd's tool.
const LEASE_TTL_SECONDS: i64 = 100;
/// As a key, the one before all others; as a range end, the end after all keys.
const EDGE: &[u8] = b"\0";
/// Bytes of the values of `watch`, which hold the time of their put.
const WATCH_VALUE_BYTES: usize = 32;

/// The work of a run.
#[derive(Clone)]
pub(super) enum Job {
    /// Requests that depend only on the number of the operation.
    Ask(Arc<Lines>),
    /// Keeping leases alive.
    KeepAlive,
    /// Puts, and watches of the same keys.
    Fan(Fan),
    /// Watches that replay old events, and reads.
    Unsynced(Unsynced),
    /// Creating the objects of a Kubernetes cluster.
    Founding(Arc<ControlPlane>),
    /// The load of its control plane.
    Kubernetes(Arc<ControlPlane>),
}

/// The work of a run, the names of its kinds of operations, and its limits.
pub(super) struct Plan {
    pub(super) job: Job,
    pub(super) tracks: &'static [&'static str],
    pub(super) terms: RunLimits,
}

impl Plan {
    /// Translates a command.
    pub(super) fn of(command: &Command, size: &Size) -> Result<Self, Failure> {
        let (job, tracks, (total, rate)): (Job, &[&str], _) = match command {
            Command::Put(args) => (put(args)?, &["put"], args.amount.of()),
            Command::Range(args) => (range(args)?, &["range"], args.amount.of()),
            Command::TxnPut(args) => (txn_put(args)?, &["txn-put"], args.amount.of()),
            Command::TxnMixed(args) => (txn_mixed(args)?, &MIXED, args.mixed.amount.of()),
            Command::Mixed(args) => (mixed(args)?, &MIXED, args.amount.of()),
            Command::LeaseKeepalive(args) => (Job::KeepAlive, &["keep-alive"], args.amount.of()),
            Command::Watch(args) => (watch(args)?, &FAN, (args.put_total, args.put_rate)),
            Command::WatchLatency(args) => {
                (watch_latency(args)?, &FAN, (args.put_total, args.put_rate))
            }
            Command::WatchGet(args) => {
                check_some("watchers", args.watchers)?;
                check_some("streams", args.streams)?;
                let watches = args.watchers as usize;
                let streams = args.streams as usize;
                let job = Job::Unsynced(Unsynced { watches, streams, events: args.events });
                (job, &["get"], (0, 0))
            }
            Command::Kubernetes(_)
            | Command::Failover(_)
            | Command::Options(_)
            | Command::Help(_) => {
                return Err(Failure::already_reported());
            }
        };
        let some = |number: u64| (number > 0).then_some(number);
        let lasts = Some(size.duration).filter(|duration| !duration.is_zero());
        Ok(Self {
            job,
            tracks,
            terms: RunLimits {
                total: some(total),
                lasts,
                rate: some(rate),
                ..RunLimits::default()
            },
        })
    }
}

/// Kinds of operations of `mixed` and `txn-mixed`.
const MIXED: [&str; 2] = ["read", "write"];
/// Kinds of operations of `watch` and `watch-latency`, by their numbers.
const FAN: [&str; 3] = {
    let mut names = [""; 3];
    names[MADE] = "watch creation";
    names[PUTS] = "put";
    names[EVENTS] = "event";
    names
};

impl Job {
    /// Does the work; returns the results of each kind of operation.
    pub(super) fn run(
        &self,
        target: &Arc<Target>,
        load: &Load,
        bench_run: &Arc<BenchRun>,
    ) -> Outcome<Vec<Stats>> {
        match self {
            Self::Ask(lines) => {
                let lines = lines.clone();
                drive(target, load, bench_run, move |connection, _| Script::new(connection, &lines))
            }
            Self::KeepAlive => drive(target, load, bench_run, |connection, _| {
                KeepAlive::new(connection, 1, LEASE_TTL_SECONDS)
            }),
            Self::Fan(fan) => fan.drive(target, load, bench_run),
            Self::Unsynced(unsynced) => {
                unsynced.drive(target, load, bench_run).map(|(stats, _)| vec![stats])
            }
            Self::Founding(plane) => plane.create_objects(target, load, bench_run),
            Self::Kubernetes(plane) => plane.run(target, load, bench_run),
        }
    }
}

impl Plan {
    /// The number of clients, connections and threads.
    pub(super) fn load(&self, size: &Size) -> Result<Load, Failure> {
        check_some("clients", size.clients)?;
        check_some("conns", size.conns)?;
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = if size.threads == 0 { processors } else { size.threads as usize };
        let connections = match self.job {
            // Connections carry the watch streams, so the number of writers does not matter.
            Job::Fan(_) | Job::Unsynced(_) => size.conns,
            // Connections without a client would be idle.
            _ => size.conns.min(size.clients),
        };
        let clients = size.clients as usize;
        let connections = connections as usize;
        Ok(Load { clients, connections, threads, tracks: self.tracks.len() })
    }
}

impl Amount {
    fn of(&self) -> (u64, u64) {
        (self.total, self.rate)
    }
}

impl Pairs {
    fn keys(&self) -> Result<Keys, Failure> {
        check_some("key-space-size", self.key_space_size)?;
        keys(self.key_size, self.key_space_size, self.sequential_keys)
    }

    /// Returns the put of a key in a turn.
    fn puts(&self) -> impl Fn(Bytes, u64) -> PutRequest + use<> {
        let bytes = self.val_size as usize;
        move |key, turn| PutRequest { key, value: noise(turn, bytes), ..PutRequest::default() }
    }
}

fn keys(key_size: u64, count: u64, is_sequential: bool) -> Result<Keys, Failure> {
    let keys = Keys::varint(key_size as usize, count).map_err(Failure::usage)?;
    Ok(keys.sequential(is_sequential))
}

fn put(args: &Put) -> Result<Job, Failure> {
    let keys = args.pairs.keys()?;
    let put_of = args.pairs.puts();
    Ok(Job::Ask(Arc::new(move |turn| (0, Op::Put(put_of(keys.at(turn), turn))))))
}

fn range(args: &Range) -> Result<Job, Failure> {
    let bytes = |word: &OsString| Bytes::copy_from_slice(OsStr::as_bytes(word));
    let (key, range_end) = match args.operands.as_slice() {
        [key] => (bytes(key), Bytes::new()),
        [key, end] => (bytes(key), bytes(end)),
        _ => return Err(Failure::usage("range needs a key, and at most one end-range")),
    };
    let request = RangeRequest {
        key,
        range_end,
        limit: args.limit,
        serializable: is_serializable(&args.consistency)?,
        count_only: args.count_only,
        ..RangeRequest::default()
    };
    Ok(Job::Ask(Arc::new(move |_| (0, Op::Range(request.clone(), None)))))
}

fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => Err(Failure::usage(format!("unknown --consistency {other:?}; set l or s"))),
    }
}

fn txn_put(args: &TxnPut) -> Result<Job, Failure> {
    check_some("txn-ops", args.txn_ops)?;
    if args.txn_ops > args.pairs.key_space_size {
        return Err(Failure::usage(
            "--txn-ops exceeds --key-space-size; a transaction can put each key only once",
        ));
    }
    // As in etcd's tool, each put of a transaction has another key.
    let keys = args.pairs.keys()?;
    let put_of = args.pairs.puts();
    let ops = args.txn_ops;
    Ok(Job::Ask(Arc::new(move |turn| {
        let key = |op| keys.name((turn * ops + op) % keys.count());
        let put = |op| Request::RequestPut(put_of(key(op), turn * ops + op));
        (0, Op::Txn(all_of((0..ops).map(put))))
    })))
}

fn all_of(requests: impl Iterator<Item = Request>) -> TxnRequest {
    let success = requests.map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// Reads of single keys, and puts.
fn mixed(args: &Mixed) -> Result<Job, Failure> {
    let keys = args.pairs.keys()?;
    let serializable = is_serializable(&args.consistency)?;
    let read = move |turn| {
        let request = RangeRequest { key: keys.at(turn), serializable, ..RangeRequest::default() };
        Op::Range(request, None)
    };
    mix(args, read, Op::Put)
}

/// Reads of ranges from the first key on, and puts, each in a transaction.
fn txn_mixed(args: &TxnMixed) -> Result<Job, Failure> {
    let range_end = match args.end_key.as_str() {
        "" => Bytes::from_static(EDGE),
        end => Bytes::copy_from_slice(end.as_bytes()),
    };
    let key = Bytes::from_static(EDGE);
    let limit = args.limit;
    let serializable = is_serializable(&args.mixed.consistency)?;
    let range = RangeRequest { key, range_end, limit, serializable, ..RangeRequest::default() };
    let once = |request| Op::Txn(all_of(std::iter::once(request)));
    let read = move |_| once(Request::RequestRange(range.clone()));
    mix(&args.mixed, read, move |put| once(Request::RequestPut(put)))
}

/// Mixes reads and writes at random, in the ratio of `--rw-ratio`.
fn mix(
    args: &Mixed,
    read: impl Fn(u64) -> Op + Send + Sync + 'static,
    write: impl Fn(PutRequest) -> Op + Send + Sync + 'static,
) -> Result<Job, Failure> {
    let keys = args.pairs.keys()?;
    let put_of = args.pairs.puts();
    let ratio = args.rw_ratio;
    Ok(Job::Ask(Arc::new(move |turn| match is_read(turn, ratio) {
        true => (0, read(turn)),
        false => (1, write(put_of(keys.at(turn), turn))),
    })))
}

fn watch(args: &Watch) -> Result<Job, Failure> {
    check_some("watch-per-stream", args.watch_per_stream)?;
    check_some("watched-key-total", args.watched_key_total)?;
    fan(Fan {
        streams: args.streams as usize,
        watches: args.watch_per_stream as usize,
        watched: Watched::Each,
        keys: keys(args.key_size, args.watched_key_total, args.sequential_keys)?,
        prev_kv: false,
        value_bytes: WATCH_VALUE_BYTES,
        is_closed: false,
    })
}

fn watch_latency(args: &WatchLatency) -> Result<Job, Failure> {
    check_some("watchers-per-stream", args.watchers_per_stream)?;
    fan(Fan {
        streams: args.streams as usize,
        watches: args.watchers_per_stream as usize,
        watched: Watched::Each,
        keys: keys(args.key_size, 1, true)?,
        prev_kv: args.prevkv,
        value_bytes: args.val_size as usize,
        is_closed: false,
    })
}

fn fan(fan: Fan) -> Result<Job, Failure> {
    check_some("streams", fan.streams as u64)?;
    fan.check().map_err(Failure::usage)?;
    Ok(Job::Fan(fan))
}

fn check_some(flag: &str, number: u64) -> Result<(), Failure> {
    if number > 0 { Ok(()) } else { Err(Failure::usage(format!("--{flag} is 0; set 1 or more"))) }
}
