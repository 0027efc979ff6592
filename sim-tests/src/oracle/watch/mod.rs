//! Compares each watch stream with the committed changes. A frame is one response on a stream.
//!
//! The correct contents of a watch are known: the events of its keys, from its start revision on.
//! So each watch is replayed: every response must begin with the next revision that has events for
//! it. This implies that events are ordered, unique, complete and atomic.
//!
//! - *bookmarkable*: a progress notification at revision R promises that all events up to R were
//!   sent and that the watch has begun: none comes before its start revision or between fragments;
//! - *resumable*: the same rule applies to a later watch from any revision;
//! - filters, `prev_kv` and fragments are correct, and no event is before the start revision;
//! - a cancellation was requested, or names a compacted revision above the next one the watch
//!   needed;
//! - a watch ID is the requested one, or a new one; a watch is refused if and only if there is a
//!   reason.
//!
//! Not included: whether responses arrive in time. The simulator checks that at the end of a run.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;

use quorate_core::time::Time;
use quorate_io_sim::world::observe::Violation;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb::{Event, event::EventType};

use super::Earliest;
use crate::history::{Call, History, Operation, Outcome, Traffic, Truth};
use crate::model::{Aside, Compaction, Effect, Model, covers};

const NAME: &str = "watch";

/// Checks all streams of a history.
pub fn check(history: &History) -> Result<(), Violation> {
    Earliest::of(|earliest| review(history, Model::default(), earliest))
}

/// Notes the first wrong response on any stream of a history that begins in this state.
pub(super) fn review(history: &History, start: Model, earliest: &mut Earliest) {
    let (model, compactions) = truth(history, start, earliest);
    let mut streams: BTreeMap<u64, Stream> = BTreeMap::new();
    for watched in &history.watched {
        let stream = streams.entry(watched.stream).or_default();
        let mut arrival = watched.at;
        let truth = GroundTruth { model: &model, compactions: &compactions, now: Time(watched.at) };
        let checked = match &watched.what {
            Traffic::Request(request) => {
                stream.request(request);
                Ok(())
            }
            Traffic::Response(response) => stream.response(truth, response, &mut arrival),
            Traffic::Ended => Ok(()),
        };
        if let Err(what) = checked {
            let what = || format!("stream {}: {what}", watched.stream);
            return earliest.note(Time(arrival), NAME, what);
        }
    }
}

/// What really happened, to check a frame against.
#[derive(Clone, Copy)]
struct GroundTruth<'a> {
    /// The model after all changes.
    model: &'a Model,
    compactions: &'a Compactions,
    /// When the frame that is being checked arrived. A later compaction cannot justify its
    /// contents.
    now: Time,
}

/// Revisions that were compacted, or may have been, each with the earliest time of that compaction.
type Compactions = BTreeMap<i64, Time>;

impl GroundTruth<'_> {
    /// Whether a compaction to one of these revisions may have happened by now.
    fn is_compacted(&self, revisions: impl RangeBounds<i64>) -> bool {
        self.compactions.range(revisions).any(|(_, at)| *at <= self.now)
    }
}

/// The model after all changes, and the compactions.
fn truth(history: &History, mut model: Model, times: &Earliest) -> (Model, Compactions) {
    let mut compactions = Compactions::from([(model.compacted(), Time::ZERO)]);
    match &history.truth {
        Truth::Log(log) => {
            for entry in log {
                let verdict = model.evaluate(&entry.call, Compaction::Checked);
                if let Some(Aside::Compact(revision)) = verdict.effect.aside {
                    compactions.entry(revision).or_insert(times.committed_at(entry.index));
                }
                model.commit(verdict.effect);
            }
        }
        Truth::Changes(changes) => {
            for change in changes {
                let events = change.events.clone();
                model.commit(Effect { events, aside: None });
            }
            for operation in &history.operations {
                let Some(revision) = compaction(operation) else { continue };
                let first = compactions.entry(revision).or_insert(Time(operation.called));
                *first = Time(operation.called).min(*first);
            }
            let compacted = compactions.keys().next_back().copied();
            model.commit(Effect { aside: compacted.map(Aside::Compact), ..Effect::default() });
        }
    }
    (model, compactions)
}

/// The revision that an operation may have compacted.
fn compaction(operation: &Operation) -> Option<i64> {
    match (&operation.call, &operation.outcome) {
        (Call::Compact(_), Outcome::Refused(_)) => None,
        (Call::Compact(compact), _) => Some(compact.revision),
        _ => None,
    }
}

/// One stream of a client.
#[derive(Default)]
struct Stream {
    /// Unanswered create requests; answers come in order.
    asked: VecDeque<pb::WatchCreateRequest>,
    watches: BTreeMap<i64, Watch>,
    /// Number of cancel requests the client sent for each ID.
    cancels: BTreeMap<i64, u32>,
    /// The newest ID that the member chose.
    newest_id: Option<i64>,
}

/// One watch.
struct Watch {
    request: pb::WatchCreateRequest,
    /// The first revision that was not sent yet.
    next: i64,
    /// Whether it was cancelled.
    is_over: bool,
    /// Whether the member cancelled it, for a compaction or a lost permission. Its ID then stays in
    /// use until the client cancels it too.
    holds_id: bool,
    /// Events of a revision that arrived in fragments so far.
    partial: Vec<Event>,
    /// The time at which each of these events arrived.
    arrivals: Vec<u64>,
}

impl Stream {
    fn request(&mut self, request: &pb::WatchRequest) {
        match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.asked.push_back(create.clone()),
            Some(RequestUnion::CancelRequest(cancel)) => {
                *self.cancels.entry(cancel.watch_id).or_default() += 1;
            }
            _ => {}
        }
    }

    /// Checks a response. If a wrong event came in an earlier fragment, `arrival` is set to the
    /// time of that fragment.
    fn response(
        &mut self,
        truth: GroundTruth,
        response: &pb::WatchResponse,
        arrival: &mut u64,
    ) -> Result<(), String> {
        let model = truth.model;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if revision > model.revision() {
            let newest = model.revision();
            return Err(format!("a frame of revision {revision}; the newest is {newest}"));
        }
        if response.created {
            return self.created(response, revision);
        }
        if response.watch_id == -1 && response.canceled {
            return Ok(());
        }
        // As in etcd, ID -1 marks a progress notification for all watches of the stream.
        if response.watch_id == -1 {
            let mut open = self.watches.iter_mut().filter(|(_, watch)| !watch.is_over);
            return open.try_for_each(|(id, watch)| {
                watch.progress(model, revision).map_err(|what| format!("watch {id}: {what}"))
            });
        }
        let id = response.watch_id;
        let Some(watch) = self.watches.get_mut(&id) else {
            return Err(format!("a frame for watch {id}, which does not exist"));
        };
        let checked = if watch.is_over && !response.canceled {
            Err("a frame after its end".to_owned())
        } else if response.canceled {
            let cancels = self.cancels.entry(id).or_default();
            watch.canceled(truth, response, cancels)
        } else if response.events.is_empty() {
            watch.progress(model, revision)
        } else {
            watch.events(truth, response, revision, arrival)
        };
        checked.map_err(|what| format!("watch {id}: {what}"))
    }

    fn created(&mut self, response: &pb::WatchResponse, revision: i64) -> Result<(), String> {
        let Some(request) = self.asked.pop_front() else {
            return Err("a watch was created without a request".to_owned());
        };
        let reason = self.reason_to_refuse(&request);
        if response.canceled {
            let is_justified = reason.is_some()
                || self.holds_id(request.watch_id)
                || is_denied(response)
                || is_limited(response)
                || is_refused_after_auth_change(response);
            return is_justified
                .then_some(())
                .ok_or_else(|| format!("refused for no reason: {}", response.cancel_reason));
        }
        if let Some(reason) = reason {
            return Err(format!("a watch was created although {reason}"));
        }
        if !response.events.is_empty() {
            return Err("the answer to a creation carries events".to_owned());
        }
        let next = if request.start_revision > 0 { request.start_revision } else { revision + 1 };
        let id = response.watch_id;
        let wanted = request.watch_id;
        let is_over = false;
        let holds_id = false;
        let watch =
            Watch { request, next, is_over, holds_id, partial: Vec::new(), arrivals: Vec::new() };
        if self.watches.insert(id, watch).is_some_and(|before| !before.is_over) {
            return Err(format!("watch {id} was created twice"));
        }
        if wanted != 0 && id != wanted {
            return Err(format!("watch {wanted} was asked for, watch {id} created"));
        }
        if wanted == 0 && self.newest_id.replace(id) >= Some(id) {
            return Err(format!("watch {id} was given the id of an earlier one"));
        }
        Ok(())
    }

    /// The reason for which a watch must be refused.
    fn reason_to_refuse(&self, request: &pb::WatchCreateRequest) -> Option<&'static str> {
        let pb::WatchCreateRequest { key, range_end, start_revision, watch_id, .. } = request;
        let is_open = range_end.is_empty() || range_end.as_ref() == [0];
        if *start_revision < 0 {
            Some("its start revision is compacted")
        } else if !is_open && range_end <= key {
            Some("its range is empty")
        } else if *watch_id != 0 && self.watches.get(watch_id).is_some_and(|it| !it.is_over) {
            Some("its id is taken")
        } else {
            None
        }
    }

    fn holds_id(&self, id: i64) -> bool {
        self.watches.get(&id).is_some_and(|watch| watch.holds_id)
    }
}

impl Watch {
    /// Whether this watch must send an event.
    fn wants(&self, event: &Event) -> bool {
        let Some(kv) = &event.kv else { return false };
        let filter = match event.r#type() {
            EventType::Put => pb::watch_create_request::FilterType::Noput,
            EventType::Delete => pb::watch_create_request::FilterType::Nodelete,
        };
        let any: &[u8] = if self.request.key.is_empty() { &[0] } else { &self.request.key };
        covers(any, &self.request.range_end, &kv.key)
            && !self.request.filters().any(|it| it == filter)
    }

    /// The first revision from `next` to `until` with events for this watch, and the events.
    fn next_events(&self, model: &Model, until: i64) -> Option<(i64, Vec<Event>)> {
        (self.next..=until.min(model.revision())).find_map(|revision| {
            let events = model.events(revision).iter();
            let events: Vec<Event> = events.filter(|event| self.wants(event)).cloned().collect();
            (!events.is_empty()).then_some((revision, events))
        })
    }

    fn progress(&mut self, model: &Model, revision: i64) -> Result<(), String> {
        let start = self.request.start_revision;
        if start > revision {
            return Err(format!("progress to {revision}, but it starts at {start}"));
        }
        if !self.partial.is_empty() {
            return Err(format!("progress to {revision} between two fragments"));
        }
        if let Some((missing, _)) = self.next_events(model, revision) {
            return Err(format!("progress to {revision}, but revision {missing} was never sent"));
        }
        self.next = self.next.max(revision + 1);
        Ok(())
    }

    fn canceled(
        &mut self,
        truth: GroundTruth,
        response: &pb::WatchResponse,
        cancels: &mut u32,
    ) -> Result<(), String> {
        let compacted = response.compact_revision;
        self.holds_id = compacted != 0 || is_denied(response);
        if compacted == 0 && !is_denied(response) {
            let left = cancels.checked_sub(1);
            *cancels = left.ok_or_else(|| "cancelled without a request".to_owned())?;
        }
        if compacted != 0 && self.next >= compacted {
            let next = self.next;
            return Err(format!("cancelled for compaction {compacted}, but it was at {next}"));
        }
        if compacted != 0 && !truth.is_compacted(compacted..=compacted) {
            return Err(format!("cancelled for compaction {compacted}, which never happened"));
        }
        self.is_over = true;
        Ok(())
    }

    fn events(
        &mut self,
        truth: GroundTruth,
        response: &pb::WatchResponse,
        revision: i64,
        arrival: &mut u64,
    ) -> Result<(), String> {
        if response.fragment && !self.request.fragment {
            return Err("a fragment, which was not requested".to_owned());
        }
        self.partial.extend(response.events.iter().cloned());
        self.arrivals.resize(self.partial.len(), *arrival);
        if response.fragment {
            return Ok(());
        }
        let events = std::mem::take(&mut self.partial);
        let mut checked = 0;
        for sent in events.chunk_by(|a, b| mod_revision(a) == mod_revision(b)) {
            *arrival = self.arrivals[checked];
            checked += sent.len();
            let at = mod_revision(&sent[0]);
            if at > revision {
                return Err(format!("an event of revision {at} in a frame of {revision}"));
            }
            self.events_of(truth, at, sent)?;
        }
        self.arrivals.clear();
        Ok(())
    }

    /// Checks the complete events of one revision.
    fn events_of(&mut self, truth: GroundTruth, at: i64, sent: &[Event]) -> Result<(), String> {
        let model = truth.model;
        let start = self.request.start_revision;
        if at < start {
            return Err(format!("revision {at} came, but the watch starts at {start}"));
        }
        if at < self.next {
            let next = self.next;
            return Err(format!("revision {at} again or too late: {next} was next"));
        }
        let Some((revision, expected)) = self.next_events(model, at) else {
            return Err(format!("events of revision {at}, which has none for this watch"));
        };
        if revision != at {
            return Err(format!("revision {at} came, but {revision} was due first"));
        }
        let is_same = |(expected, sent): (&Event, &Event)| {
            expected.r#type == sent.r#type && expected.kv == sent.kv
        };
        let is_all = |expected: &[Event]| {
            expected.len() == sent.len() && expected.iter().zip(sent).all(is_same)
        };
        // A compaction to this revision keeps only the last change of each key, as in etcd.
        let may_lack_some = truth.is_compacted(at..=at);
        let is_right = is_all(&expected) || (may_lack_some && is_all(&last_changes(&expected)));
        if !is_right {
            return Err(format!("revision {at} came as {sent:?}, should be {expected:?}"));
        }
        sent.iter().try_for_each(|event| self.prev_kv(truth, at, event))?;
        self.next = at + 1;
        Ok(())
    }

    /// Checks the previous value. It may be missing if the previous revision is compacted.
    fn prev_kv(&self, truth: GroundTruth, at: i64, event: &Event) -> Result<(), String> {
        let Some(prev) = &event.prev_kv else {
            return self.missing_prev_kv(truth, at, event);
        };
        let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
        let expected = truth.model.kv_at(key, at - 1).filter(|_| self.request.prev_kv);
        if expected == Some(prev) {
            return Ok(());
        }
        Err(format!(
            "revision {at} came with a wrong prev_kv: it is {prev:?}, should be {expected:?}"
        ))
    }

    fn missing_prev_kv(&self, truth: GroundTruth, at: i64, event: &Event) -> Result<(), String> {
        let Some(kv) = &event.kv else { return Ok(()) };
        // etcd sends no `prev_kv` for a key that was created in this revision, even if the same
        // revision deleted the key first.
        let is_new = event.r#type() == EventType::Put && kv.create_revision == kv.mod_revision;
        let has_prev = !is_new && truth.model.kv_at(&kv.key, at - 1).is_some();
        if self.request.prev_kv && has_prev && !truth.is_compacted(at..) {
            return Err(format!("revision {at} came without its prev_kv"));
        }
        Ok(())
    }
}

/// Whether the watch ends because its user may not read its keys; see [`auth`](super::auth).
pub(super) fn is_denied(response: &pb::WatchResponse) -> bool {
    response.canceled && response.cancel_reason.ends_with("permission denied")
}

/// Whether a limit refuses the watch, which the oracle `admission` checks.
fn is_limited(response: &pb::WatchResponse) -> bool {
    response.cancel_reason.starts_with("quorate: limit ")
}

/// Whether the watch was refused because auth changed between the caller's authentication and the
/// permission check.
fn is_refused_after_auth_change(response: &pb::WatchResponse) -> bool {
    let reasons = ["revision of auth store is old", "user name is empty"];
    reasons.iter().any(|reason| response.cancel_reason.ends_with(reason))
}

/// The last event of each key.
fn last_changes(events: &[Event]) -> Vec<Event> {
    let key = |event: &Event| event.kv.as_ref().map(|kv| kv.key.clone());
    let is_last = |(place, event): &(usize, &Event)| {
        !events[place + 1..].iter().any(|later| key(later) == key(event))
    };
    events.iter().enumerate().filter(is_last).map(|(_, event)| event.clone()).collect()
}

fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

#[cfg(test)]
mod tests;
