//! Runs one script.

mod watching;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use quorate_proto::etcdserverpb as pb;

use crate::support::{Cluster, DEADLINE, Stopwatch, let_pass_async, reference_etcd};

use super::call::{Answer, Call, Method, Reply};
use super::compare::{is_momentary, normalize, normalize_header};
use super::differences::{explain, explain_end};
use super::script::{Known, Script, Step};
use super::side::Side;
use super::streams::WatchName;

/// Maximum number of concurrent reads.
const TOGETHER_MAX: usize = 8;
/// Maximum length of a step in a report, in characters.
const TOLD_MAX: usize = 3_000;
/// Minimum lifetime of a lease that is revoked at once.
const SHORT_LEASE: Duration = Duration::from_millis(1_500);

/// An unexpected difference.
pub(crate) struct Mismatch {
    pub(crate) after: usize,
    pub(crate) what: String,
}

/// The result of a run.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) operations: usize,
    pub(crate) hashes: usize,
    pub(crate) events: usize,
    /// Number of answers, by kind of call and result.
    pub(crate) answers: BTreeMap<String, usize>,
    /// Number of times each intended difference occurred.
    pub(crate) known: BTreeMap<&'static str, usize>,
}

impl Stats {
    fn note(&mut self, call: &Call, answer: &Answer) {
        self.hashes += usize::from(matches!(answer, Ok(Reply::HashKv(_))));
        let words = match answer {
            Ok(_) => "ok",
            Err((_, words)) => words.split(['(', '\u{a0}']).next().unwrap_or_default(),
        };
        *self.answers.entry(format!("{:?}: {words}", call.method)).or_default() += 1;
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.hashes += other.hashes;
        self.events += other.events;
        for (answer, times) in other.answers {
            *self.answers.entry(answer).or_default() += times;
        }
        for (name, times) in other.known {
            *self.known.entry(name).or_default() += times;
        }
    }
}

type Outcome<T> = Result<T, String>;

struct Run {
    clusters: [Cluster; 2],
    /// etcd, then Quorate.
    sides: [Side; 2],
    known: Known,
    stats: Stats,
    begun: Stopwatch,
    /// Compacted revisions, and those from before a restart.
    compacted: BTreeSet<i64>,
    forgotten: BTreeSet<i64>,
    /// Number of puts to the sentinel key.
    guarded: u64,
    /// Number of answers that both servers must have sent, by stream.
    answers: BTreeMap<u64, usize>,
    /// Number of progress requests that etcd did not answer, by stream.
    unanswered: BTreeMap<u64, usize>,
    /// Watches that began at an old revision, by stream.
    past: BTreeSet<(u64, WatchName)>,
    /// Whether one of them may still be catching up.
    is_catching_up: bool,
}

/// Runs the script of `seed`.
pub(crate) async fn run(etcd: &Path, seed: u64, operations: usize) -> Result<Stats, Mismatch> {
    let mut script = Script::new(seed);
    let clusters = reference_etcd::start_both(etcd, &script.flags());
    let mut run = Run {
        sides: [Side::new(&clusters[0]), Side::new(&clusters[1])],
        clusters,
        known: Known { revision: 1, compacted: -1, streams: Vec::new() },
        stats: Stats::default(),
        begun: Stopwatch::start(),
        compacted: BTreeSet::new(),
        forgotten: BTreeSet::new(),
        guarded: 0,
        answers: BTreeMap::new(),
        unanswered: BTreeMap::new(),
        past: BTreeSet::new(),
        is_catching_up: false,
    };
    match run.carry_out(&mut script, operations).await {
        Ok(()) => Ok(run.stats),
        Err(what) => Err(Mismatch { after: run.stats.operations, what }),
    }
}

impl Run {
    async fn carry_out(&mut self, script: &mut Script, operations: usize) -> Outcome<()> {
        let mut reads = Vec::new();
        while self.stats.operations < operations || script.is_amid() {
            self.known.streams = self.live_streams();
            let step = script.next(&self.known);
            self.stats.operations += 1;
            match step {
                Step::Call(call) if call.is_read() => reads.push(call),
                step => {
                    self.ask_together(&mut reads).await?;
                    let told: String = format!("{step:?}").chars().take(TOLD_MAX).collect();
                    self.take(step).await.map_err(|what| format!("{told}\n{what}"))?;
                }
            }
            if reads.len() >= TOGETHER_MAX {
                self.ask_together(&mut reads).await?;
            }
        }
        self.ask_together(&mut reads).await?;
        self.settle().await?;
        self.close_all();
        self.compare_all_hashes().await
    }

    async fn take(&mut self, step: Step) -> Outcome<()> {
        match step {
            Step::Call(call) if call.method == Method::Compact => self.compact(call).await,
            Step::Call(call) => self.ask(&call).await.map(|_| ()),
            Step::ShortLease(grant) => self.lease_shortly(&grant).await,
            Step::LostLease(grant) => self.lose_lease(&grant).await,
            Step::PickedLease(grant) => self.pick_lease(&grant).await,
            Step::KeepAlive(ids) => self.keep_alive(&ids).await,
            Step::Watch(step) => self.watch(step).await,
            Step::Stray(path, bodies) => self.stray(path, &bodies).await,
            Step::Restart => self.restart().await,
        }
    }

    async fn stray(&mut self, path: &'static str, bodies: &[Bytes]) -> Outcome<()> {
        let [etcd, ours] = &self.sides;
        let (etcd, ours) = tokio::join!(etcd.stray(path, bodies), ours.stray(path, bodies));
        if etcd == ours {
            return Ok(());
        }
        let name = explain_end(&etcd, &ours).ok_or_else(|| difference(&etcd, &ours))?;
        *self.stats.known.entry(name).or_default() += 1;
        Ok(())
    }

    /// Kills both servers as in a power failure: streams end, and in-memory state is lost.
    async fn restart(&mut self) -> Outcome<()> {
        self.settle().await?;
        self.close_all();
        self.forgotten.clone_from(&self.compacted);
        reference_etcd::restart_both(&mut self.clusters);
        for (side, cluster) in self.sides.iter_mut().zip(&self.clusters) {
            side.reconnect(cluster);
        }
        self.compare_all_hashes().await
    }

    /// Sends a call to both. If the answers are equal, returns whether the call succeeded.
    async fn ask(&mut self, call: &Call) -> Outcome<bool> {
        let answers = self.both(call).await;
        self.check_equal(call, answers)
    }

    async fn ask_together(&mut self, reads: &mut Vec<Call>) -> Outcome<()> {
        let reads = core::mem::take(reads);
        let answers = join_all(reads.iter().map(|call| self.both(call))).await;
        for (call, answers) in reads.iter().zip(answers) {
            self.check_equal(call, answers).map_err(|what| format!("{call:?}\n{what}"))?;
        }
        Ok(())
    }

    async fn both(&self, call: &Call) -> [Answer; 2] {
        let call_both = async || {
            let [etcd, ours] = &self.sides;
            let mut answers: [Answer; 2] = tokio::join!(etcd.call(call), ours.call(call)).into();
            answers.iter_mut().for_each(|answer| normalize(call, answer, self.begun));
            answers
        };
        poll(call_both, |[etcd, ours]| {
            let is_accepted =
                etcd == ours || self.is_open(call) || explain(call, etcd, ours).is_some();
            is_accepted || !is_momentary(call)
        })
        .await
    }

    fn check_equal(&mut self, call: &Call, [mut etcd, ours]: [Answer; 2]) -> Outcome<bool> {
        if etcd != ours && !self.is_open(call) {
            let known = explain(call, &etcd, &ours);
            let name = known.ok_or_else(|| difference(&etcd, &ours))?;
            *self.stats.known.entry(name).or_default() += 1;
        }
        self.stats.note(call, &etcd);
        if let Ok(reply) = &mut etcd {
            let revision = reply.header_mut().map_or(0, |header| header.revision);
            self.known.revision = self.known.revision.max(revision);
        }
        Ok(etcd.is_ok())
    }

    /// Whether two different answers are correct.
    fn is_open(&self, call: &Call) -> bool {
        let request = pb::HashKvRequest::decode(call.body.clone());
        call.method == Method::HashKv
            && request.is_ok_and(|request| self.forgotten.contains(&request.revision))
    }

    /// Compacts, and waits until it is done, because `HashKV` depends on that.
    async fn compact(&mut self, call: Call) -> Outcome<()> {
        self.settle().await?;
        if self.ask(&call).await? {
            let request = pb::CompactionRequest::decode(call.body).map_err(|e| e.to_string())?;
            self.known.compacted = request.revision;
            self.compacted.insert(request.revision);
            if request.revision > 0 {
                self.await_compaction(request.revision).await?;
            }
        }
        Ok(())
    }

    async fn await_compaction(&mut self, revision: i64) -> Outcome<()> {
        let call = Call::new(Method::HashKv, &pb::HashKvRequest { revision });
        let is_over = |answer: &Answer| match answer {
            Ok(Reply::HashKv(reply)) => reply.compact_revision != revision,
            _ => true,
        };
        self.ask_until(&call, is_over).await
    }

    /// Repeats a call until both answers are of this kind, then compares them.
    async fn ask_until(&mut self, call: &Call, is_it: impl Fn(&Answer) -> bool) -> Outcome<()> {
        let answers = poll(async || self.both(call).await, |both| both.iter().all(&is_it)).await;
        self.check_equal(call, answers).map(|_| ())
    }

    async fn compare_all_hashes(&mut self) -> Outcome<()> {
        let compacted = self.known.compacted;
        let now = self.known.revision;
        for revision in [0, now, now - 1, compacted, compacted + 1, compacted - 1, now / 2] {
            let call = Call::new(Method::HashKv, &pb::HashKvRequest { revision });
            self.ask(&call).await.map_err(|what| format!("{call:?}\n{what}"))?;
        }
        Ok(())
    }

    async fn lease_shortly(&mut self, grant: &pb::LeaseGrantRequest) -> Outcome<()> {
        let granted = Stopwatch::start();
        if self.ask(&Call::new(Method::Grant, grant)).await? {
            let call = Call::new(Method::Revoke, &pb::LeaseRevokeRequest { id: grant.id });
            let answers = self.both(&call).await;
            // After this time the lease may have expired on either server, or on both.
            if !granted.has_reached(SHORT_LEASE) {
                self.check_equal(&call, answers)?;
            }
        }
        Ok(())
    }

    /// Attaches a key to a lease, and waits until both are gone.
    async fn lose_lease(&mut self, grant: &pb::LeaseGrantRequest) -> Outcome<()> {
        self.ask(&Call::new(Method::Grant, grant)).await?;
        let key = Bytes::from_static(b"s/lost");
        let put = pb::PutRequest { key: key.clone(), lease: grant.id, ..Default::default() };
        self.ask(&Call::new(Method::Put, &put)).await?;
        let call = Call::new(Method::Range, &pb::RangeRequest { key, ..Default::default() });
        let is_gone = |answer: &Answer| match answer {
            Ok(Reply::Range(reply)) => reply.count == 0,
            _ => true,
        };
        self.ask_until(&call, is_gone).await
    }

    async fn pick_lease(&mut self, grant: &pb::LeaseGrantRequest) -> Outcome<()> {
        let call = Call::new(Method::Grant, grant);
        let mut answers = self.both(&call).await;
        for (side, answer) in self.sides.iter_mut().zip(&mut answers) {
            if let Ok(Reply::Grant(reply)) = answer {
                side.note_picked(reply);
            }
        }
        self.check_equal(&call, answers).map(|_| ())
    }

    async fn keep_alive(&mut self, ids: &[i64]) -> Outcome<()> {
        let [etcd, ours] = &self.sides;
        let (mut etcd, mut ours) = tokio::join!(etcd.keep_alive(ids), ours.keep_alive(ids));
        for answers in etcd.iter_mut().chain(&mut ours) {
            answers.iter_mut().filter_map(|it| it.header.as_mut()).for_each(normalize_header);
        }
        if etcd == ours { Ok(()) } else { Err(difference(&etcd, &ours)) }
    }
}

/// Returns the first value that is final, or the last one at the [`DEADLINE`].
async fn poll<T>(get: impl AsyncFn() -> T, is_final: impl Fn(&T) -> bool) -> T {
    let begun = Stopwatch::start();
    loop {
        let value = get().await;
        if is_final(&value) || begun.has_reached(DEADLINE) {
            return value;
        }
        let_pass_async(Duration::from_millis(2)).await;
    }
}

/// Describes the first difference between two values.
pub(crate) fn difference(etcd: &impl Debug, ours: &impl Debug) -> String {
    const BEFORE: usize = 300;
    const AFTER: usize = 1_500;
    let [etcd, ours] = [format!("{etcd:?}"), format!("{ours:?}")];
    let same = etcd.chars().zip(ours.chars()).take_while(|(one, other)| one == other).count();
    let from = same.saturating_sub(BEFORE);
    let part = |text: &str| text.chars().skip(from).take(BEFORE + AFTER).collect::<String>();
    format!("etcd:    {}\nquorate: {}", part(&etcd), part(&ours))
}
