//! The requests of the workloads, and the initial contents of a server.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_tools::bench::work::{Lines, Op, Script};
use quorate_tools::bench::{BenchRun, Keys, Load, RunLimits, Stats, Target, drive, noise, spread};

use crate::Outcome;
use crate::servers::Cluster;

/// Number of keys per transaction when filling a server; etcd's limit is 128.
const BATCH_KEYS: u64 = 100;
/// Maximum size of such a transaction with large values, in bytes.
const BATCH_BYTES: u64 = 512 << 10;
/// Number of concurrent transactions.
const FILLERS: usize = 16;
/// Prefix of the keys.
pub(crate) const PREFIX: &str = "key/";

/// The keys that most rows read and write.
pub(crate) const fn keys(count: u64) -> Keys {
    Keys::numbered(PREFIX, count)
}

/// The range of all these keys.
pub(crate) fn all_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(PREFIX.as_bytes()), Bytes::from_static(b"key0"))
}

/// A request for all these keys.
pub(crate) fn everything() -> RangeRequest {
    let (key, range_end) = all_keys();
    RangeRequest { key, range_end, ..RangeRequest::default() }
}

/// A request for the number of these keys.
pub(crate) fn count_of_everything() -> RangeRequest {
    RangeRequest { count_only: true, ..everything() }
}

/// Puts of random keys.
pub(crate) fn puts(keys: Keys, value_bytes: usize) -> Arc<Lines> {
    Arc::new(move |turn| (0, put(keys.at(turn), &noise(turn, value_bytes))))
}

/// Reads of random keys.
pub(crate) fn gets(keys: Keys, serializable: bool) -> Arc<Lines> {
    Arc::new(move |turn| (0, get(keys.at(turn), serializable)))
}

/// A put.
pub(crate) fn put(key: Bytes, value: &Bytes) -> Op {
    Op::Put(PutRequest { key, value: value.clone(), ..PutRequest::default() })
}

/// A transaction of these puts.
pub(crate) fn all_of(puts: impl Iterator<Item = PutRequest>) -> TxnRequest {
    let success = puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// A read of one existing key.
pub(crate) fn get(key: Bytes, serializable: bool) -> Op {
    Op::Range(RangeRequest { key, serializable, ..RangeRequest::default() }, Some(1))
}

/// Reads of `length` keys from a random one on.
pub(crate) fn ranges(keys: Keys, length: u64) -> Arc<Lines> {
    let starts = keys.count().saturating_sub(length).max(1);
    Arc::new(move |turn| {
        let number = spread(turn) % starts;
        let key = keys.name(number);
        let range_end = keys.name(number + length);
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        (0, Op::Range(request, Some(length as usize)))
    })
}

/// The contents to write: keys from `first` to before `last`, and the size of their values.
#[derive(Clone, Debug)]
pub(crate) struct Fill {
    pub(crate) keys: Keys,
    pub(crate) value_bytes: usize,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Fill {
    /// All keys.
    pub(crate) const fn all(keys: Keys, value_bytes: usize) -> Self {
        let last = keys.count();
        Self { keys, value_bytes, first: 0, last }
    }

    /// Puts the keys in large transactions, each with a different value.
    pub(crate) fn run(self, cluster: &Cluster) -> Outcome<()> {
        let batch = (BATCH_BYTES / self.value_bytes as u64).clamp(1, BATCH_KEYS);
        let total = (self.last - self.first).div_ceil(batch);
        let calls: Arc<Lines> = Arc::new(move |turn| {
            let first = self.first + turn * batch;
            let put = |number| {
                let value = noise(number, self.value_bytes);
                PutRequest { key: self.keys.name(number), value, ..PutRequest::default() }
            };
            (0, Op::Txn(all_of((first..self.last.min(first + batch)).map(put))))
        });
        ask_all(cluster, total, FILLERS, calls)
    }
}

/// Creates this many revisions by single puts, to a hundredth as many keys.
pub(crate) fn make_revisions(cluster: &Cluster, revisions: u64) -> Outcome<()> {
    const CLIENTS: usize = 256;
    let keys = Keys::numbered("history/", (revisions / 100).max(1));
    ask_all(cluster, revisions, CLIENTS, puts(keys, crate::sizes::VALUE_BYTES))
}

/// Makes `total` calls with this many clients. All must succeed.
pub(crate) fn ask_all(
    cluster: &Cluster,
    total: u64,
    clients: usize,
    calls: Arc<Lines>,
) -> Outcome<()> {
    let load = Load::new(clients, connection_count(clients, cluster.client_addrs.len()), 1);
    let limits = RunLimits { total: Some(total), ..RunLimits::default() };
    run_calls(cluster, &load, limits, calls).map(drop)
}

/// Makes calls within these limits. All must succeed.
pub(crate) fn run_calls(
    cluster: &Cluster,
    load: &Load,
    limits: RunLimits,
    calls: Arc<Lines>,
) -> Outcome<Stats> {
    let bench_run = Arc::new(BenchRun::new(limits));
    let stats = drive_calls(&cluster.target()?, load, &bench_run, calls)?.swap_remove(0);
    Ok(stats.check().map(|()| stats)?)
}

/// Runs clients that all make these calls.
pub(crate) fn drive_calls(
    target: &Arc<Target>,
    load: &Load,
    bench_run: &Arc<BenchRun>,
    calls: Arc<Lines>,
) -> Result<Vec<Stats>, String> {
    drive(target, load, bench_run, move |connection, _| Script::new(connection, &calls))
}

/// Maximum number of connections, unless a row defines its own.
const CONNECTIONS_MAX: usize = 8;

/// Number of connections for this many clients and members. Few clients use one, to the leader,
/// whose address is the first; many spread evenly over all members.
pub(crate) fn connection_count(clients: usize, members: usize) -> usize {
    if clients < 8 {
        return 1;
    }
    let wanted = (clients / 16).clamp(2, CONNECTIONS_MAX).max(members);
    wanted.div_ceil(members) * members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_few_and_even() {
        let counts: Vec<_> = [(1, 1), (64, 1), (512, 1), (1, 3), (64, 3), (512, 3)]
            .map(|(clients, members)| connection_count(clients, members))
            .into();
        assert_eq!(counts, [1, 4, 8, 1, 6, 9]);
    }

    #[test]
    fn ranges_lie_within_the_keys() {
        let calls = ranges(keys(1_500), 1_000);
        for turn in 0..100 {
            let (_, Op::Range(range, Some(1_000))) = calls(turn) else { panic!("a range") };
            assert!(range.range_end <= keys(0).name(1_500), "{range:?}");
        }
    }
}
