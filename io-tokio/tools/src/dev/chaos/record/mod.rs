//! Sees what passes the proxy in one run, decides its faults, and finds what looks wrong.
//!
//! It does no I/O, and is told the time since the start of the run.

mod effects;
mod injector;
mod timeline;
mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, TxnRequest, WatchCreateRequest, WatchResponse,
};

use super::plan::Occurrences;
use super::schedule::{Fault, Kind, Step, pattern, printable};
use crate::client::Rpc as _;
pub(super) use effects::CALLS_WITH_KEYS;
use effects::Effects;
use injector::{Injector, PLACES_MAX};
use timeline::Timeline;
use watches::{WatchTarget, Watches};

/// Time in which a client may not have reacted yet. Only what is older leads to a warning.
const REACTION_TIME: Duration = Duration::from_secs(1);
/// Most keys, ranges or leases in one table.
const ENTRIES_MAX: usize = 10_000;

/// Returns false if the table is full.
fn insert_within<K: Ord, V>(table: &mut BTreeMap<K, V>, key: K, value: V) -> bool {
    let has_room = table.len() < ENTRIES_MAX || table.contains_key(&key);
    if has_room {
        table.insert(key, value);
    }
    has_room
}

/// A sign of a bug that the store can see by itself. A correct client may also cause it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspicion {
    MissedChange,
    KeyNotBack,
    RepeatedTransaction,
}

/// The text of a warning, by its suspicion and the pattern of its key.
pub(super) type Warnings = BTreeMap<(Suspicion, String), String>;

/// The observations of a whole run.
#[derive(Debug, Default)]
pub(super) struct Observations {
    pub(super) occurrences: Occurrences,
    /// The faults that have happened, in their order.
    pub(super) faults: Vec<Fault>,
    /// The faults that were due, but could not be made.
    pub(super) impossible: Vec<Fault>,
    /// The faults and checks that could not be made, with the reasons.
    pub(super) obstacles: Vec<String>,
    pub(super) warnings: Warnings,
    pub(super) timeline: Vec<String>,
    pub(super) watches: u64,
    pub(super) leases: u64,
}

/// The faults that follow a successful call.
#[derive(Debug, Default, PartialEq)]
pub(super) struct AfterCall {
    /// The leases that are to end before the client is answered.
    pub(super) expiries: Vec<(i64, Fault)>,
    pub(super) loses_answer: bool,
}

struct Lease {
    /// That of its first key.
    pattern: String,
    is_renewed: bool,
    /// When a fault has ended it, unless such a key has been written since.
    lost_at: Option<Duration>,
}

pub(super) struct Record {
    injector: Injector,
    timeline: Timeline,
    watches: Watches,
    leases: BTreeMap<i64, Lease>,
    /// The leases that faults have ended.
    ended_leases: Vec<i64>,
    /// The request and the key of each transaction whose answer was lost.
    unanswered: Vec<(Bytes, Vec<u8>)>,
    observed: Observations,
}

impl Record {
    pub(super) fn new(faults: &[Fault]) -> Self {
        Self {
            injector: Injector::new(faults),
            timeline: Timeline::default(),
            watches: Watches::default(),
            leases: BTreeMap::new(),
            ended_leases: Vec::new(),
            unanswered: Vec::new(),
            observed: Observations::default(),
        }
    }

    /// The store has answered a call that has one request.
    pub(super) fn on_call(
        &mut self,
        path: &str,
        request: &Bytes,
        response: Bytes,
        now: Duration,
    ) -> AfterCall {
        self.observed.leases += u64::from(path == LeaseGrantRequest::PATH);
        let effects = Effects::of(path, request.clone(), response).unwrap_or_default();
        self.timeline.add(now, &describe_call(path, &effects));
        self.check_repetition(request);
        for (range, asked) in effects.reads {
            self.watches.on_range_seen(range, if asked > 0 { asked } else { effects.revision });
        }
        for key in &effects.writes {
            self.watches.on_key_seen(key, effects.revision);
            self.note_written(&pattern(key));
        }
        let mut after = AfterCall::default();
        for (lease, key) in &effects.attached {
            after.expiries.extend(self.attach(*lease, key, now).map(|fault| (*lease, fault)));
        }
        let Some(key) = effects.writes.first() else { return after };
        after.loses_answer = self.pass(Step::Write, &pattern(key), now).is_some();
        if after.loses_answer && path == TxnRequest::PATH {
            self.unanswered.push((request.clone(), key.clone()));
        }
        after
    }

    /// The store has refused a call.
    pub(super) fn on_refusal(&mut self, path: &str, error: &str, now: Duration) {
        self.timeline.add(now, &format!("{} fails: {}", method(path), error.escape_debug()));
    }

    fn check_repetition(&mut self, request: &Bytes) {
        let Some((_, key)) = self.unanswered.iter().find(|(lost, _)| lost == request) else {
            return;
        };
        let text = format!(
            "a transaction that had changed {} was sent again after its answer was lost",
            printable(key)
        );
        self.observed.warnings.insert((Suspicion::RepeatedTransaction, pattern(key)), text);
    }

    fn note_written(&mut self, pattern: &str) {
        for id in &self.ended_leases {
            if let Some(lease) = self.leases.get_mut(id).filter(|it| it.pattern == pattern) {
                lease.lost_at = None;
            }
        }
    }

    fn attach(&mut self, id: i64, key: &[u8], now: Duration) -> Option<Fault> {
        if self.leases.contains_key(&id) {
            return None;
        }
        let lease = Lease { pattern: pattern(key), is_renewed: false, lost_at: None };
        insert_within(&mut self.leases, id, lease);
        self.pass(Step::Attach, &pattern(key), now)
    }

    /// The client wants to renew a lease. One without keys has no place.
    pub(super) fn on_renewal(&mut self, id: i64, now: Duration) -> Option<Fault> {
        let lease = self.leases.get_mut(&id)?;
        lease.is_renewed = true;
        let pattern = lease.pattern.clone();
        let ended = if self.ended_leases.contains(&id) { ", which has ended" } else { "" };
        self.timeline.add(now, &format!("renewal of the lease of {pattern}{ended}"));
        self.pass(Step::Renewal, &pattern, now)
    }

    pub(super) fn on_lease_ended(&mut self, id: i64, now: Duration) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.lost_at = Some(now);
        self.ended_leases.push(id);
        self.timeline.add(now, &format!("the lease of {} has ended", lease.pattern));
    }

    /// The client asks for a watch. Returns whether the proxy has to begin one of its own, which
    /// reports to [`Self::on_change`], and whether the request is to be late.
    pub(super) fn on_watch(
        &mut self,
        stream: u64,
        create: &WatchCreateRequest,
        now: Duration,
    ) -> (bool, bool) {
        self.observed.watches += 1;
        let from = match create.start_revision {
            0 => "without a revision".to_owned(),
            revision => format!("from revision {revision}"),
        };
        self.timeline.add(now, &format!("watch {} {from}", printable(&create.key)));
        let is_new = self.watches.on_create(stream, WatchTarget::of(create));
        (is_new, self.pass(Step::Start, &pattern(&create.key), now).is_some())
    }

    pub(super) fn on_watch_cancel(&mut self, stream: u64, watch: i64, now: Duration) {
        self.watches.on_cancel(stream, watch, now);
    }

    pub(super) fn on_stream_closed(&mut self, stream: u64, now: Duration) {
        self.watches.on_stream_closed(stream, now);
    }

    /// A response is about to go to a watch. With a fault, it is withheld and the stream ends.
    pub(super) fn on_watch_response(
        &mut self,
        stream: u64,
        response: &WatchResponse,
        now: Duration,
    ) -> Option<Fault> {
        let subject = self.watches.on_response(stream, response)?;
        let watched = pattern(&subject.range.key);
        let changed = || response.events.iter().filter_map(|event| event.kv.as_ref());
        let due = changed().find_map(|kv| self.injector.pass_event(&watched, kv.mod_revision));
        if let Some(fault) = due {
            self.watches.on_broken(stream);
            return Some(self.begin(fault, now));
        }
        changed().for_each(|kv| self.watches.on_key_seen(&kv.key, kv.mod_revision));
        if let Some(news) = describe_response(response) {
            self.timeline.add(now, &format!("watch {} {news}", printable(&subject.range.key)));
        }
        None
    }

    /// The proxy's own copy of that watch has got a response.
    pub(super) fn on_change(
        &mut self,
        create: &WatchCreateRequest,
        response: &WatchResponse,
        now: Duration,
    ) {
        let subject = WatchTarget::of(create);
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            self.watches.on_change(&subject, &kv.key, kv.mod_revision, now);
        }
    }

    /// The proxy could not carry out a fault.
    pub(super) fn on_obstacle(&mut self, fault: &Fault, why: &str) {
        self.observed.faults.retain(|other| other != fault);
        self.observed.impossible.push(fault.clone());
        self.observed.obstacles.push(format!("`{fault}` could not be made: {why}"));
    }

    fn pass(&mut self, step: Step, pattern: &str, now: Duration) -> Option<Fault> {
        let fault = self.injector.pass(step, pattern)?;
        Some(self.begin(fault, now))
    }

    fn begin(&mut self, fault: Fault, now: Duration) -> Fault {
        if fault.kind == Kind::Cut {
            self.watches.on_all_broken();
        }
        self.timeline.add_fault(now, &fault.to_string());
        self.observed.faults.push(fault.clone());
        fault
    }

    /// The command has ended.
    pub(super) fn finish(&mut self, now: Duration) -> Observations {
        let mut observed = std::mem::take(&mut self.observed);
        for (range, key, revision) in self.watches.find_missed(now) {
            let key = printable(key);
            let text =
                format!("{key} changed at revision {revision}, and the client was never told");
            observed.warnings.insert((Suspicion::MissedChange, pattern(&range.key)), text);
        }
        let is_lost = |lease: &&Lease| lease.lost_at.is_some_and(|at| at + REACTION_TIME < now);
        for Lease { pattern, .. } in self.leases.values().filter(is_lost).filter(|it| it.is_renewed)
        {
            let text =
                format!("{pattern} ended with its lease, and the client never wrote it again");
            observed.warnings.insert((Suspicion::KeyNotBack, pattern.clone()), text);
        }
        if self.watches.has_overflowed {
            let text = "there were too many keys or watches to look for missed changes";
            observed.obstacles.push(text.to_owned());
        }
        if self.injector.occurrences.len() == PLACES_MAX {
            observed.obstacles.push(format!("only the first {PLACES_MAX} places can get faults"));
        }
        observed.occurrences = self.injector.occurrences.clone();
        observed.timeline = self.timeline.finish();
        observed
    }
}

fn method(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn describe_call(path: &str, effects: &Effects) -> String {
    let method = method(path);
    let revision = effects.revision;
    match (effects.writes.first(), effects.reads.first()) {
        (Some(key), _) => format!("{method} changes {} at revision {revision}", printable(key)),
        (None, Some((range, _))) => {
            format!("{method} reads {} at revision {revision}", printable(&range.key))
        }
        (None, None) if path == TxnRequest::PATH => format!("{method} changes nothing"),
        (None, None) => method.to_owned(),
    }
}

fn describe_response(response: &WatchResponse) -> Option<String> {
    if response.compact_revision > 0 {
        return Some(format!(
            "is canceled: compacted up to revision {}",
            response.compact_revision
        ));
    }
    if response.canceled {
        return Some(format!("is canceled {}", response.cancel_reason.escape_debug()));
    }
    if response.created {
        return Some(format!("is created at revision {}", response.header.as_ref()?.revision));
    }
    let first = response.events.first()?.kv.as_ref()?.mod_revision;
    let last = response.events.last()?.kv.as_ref()?.mod_revision;
    Some(match first == last {
        true => format!("gets revision {first}"),
        false => format!("gets revisions {first} to {last}"),
    })
}

#[cfg(test)]
mod tests;
