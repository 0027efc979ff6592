//! Checks the replay of a real member with the oracles that need no other member.
//!
//! ```text
//!   store at the start --> model --+
//!   committed entries -------------+--> linear, watch
//!   calls, answers, watch events --'
//! ```
//!
//! Each start of the member, and each snapshot that it installs, begins a new history. A history
//! is held in memory, so it ends after a number of observations.
//!
//! Not included: reads, which never enter the state, and oracles that compare members or need the
//! true time.

use std::collections::{BTreeSet, VecDeque};

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::ids::MemberId;
use quorate_core::member::ApplyRules;
use quorate_core::membership::MemberRecord;
use quorate_core::storage::Table;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer as _, Violation};
use quorate_io_sim::world::recording::{Opening, ReplayObserver};

use crate::failure::{Failure, describe};
use crate::history::{History, Operation, Outcome, Recorder, Traffic, Truth};
use crate::model::{Judged, Model, Settings};
use crate::oracle::{Earliest, review_history, wrong};
use crate::timeline::Names;

/// Number of the last observations that are kept for a picture.
const DRAWN_MAX: usize = 30_000;

/// A part of a member's run.
#[derive(Debug, Default)]
pub struct Excerpt {
    /// The member.
    pub member: MemberId,
    /// The calendar time from which times count, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The observations, in order.
    pub observations: VecDeque<(Time, Observation)>,
    /// The last change of its role before that.
    pub role_before: Option<Observation>,
}

/// The result of the oracles.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Number of entries that they checked.
    pub checked: u64,
    /// Whether a history was ended by its limit.
    pub is_cut: bool,
    /// The first failure.
    pub failure: Option<Failure>,
    /// The history that failed, or else the end of the recording if a picture is wanted.
    pub excerpt: Excerpt,
}

impl Verdict {
    /// Adds the verdict on what follows in the recording. The first failure stays.
    #[must_use]
    pub fn then(self, next: Self) -> Self {
        let checked = self.checked + next.checked;
        let is_cut = self.is_cut || next.is_cut;
        Self { checked, is_cut, ..if self.failure.is_some() { self } else { next } }
    }
}

/// Checks the replay of a recording with the oracles.
#[derive(Default)]
pub struct Checker {
    observations_max: usize,
    wants_picture: bool,
    /// The state in which the present history began; `None` if there is none to check.
    start: Option<Result<(Model, Judged), StorageFault>>,
    /// Number of entries in the present history.
    entries: u64,
    began: Time,
    names: Names,
    verdict: Verdict,
}

impl Checker {
    /// Checks histories of up to this many observations.
    pub fn new(observations_max: usize, wants_picture: bool) -> Self {
        Self { observations_max, wants_picture, ..Self::default() }
    }

    /// The names of the members, as the stores and the configurations at the starts have them.
    pub const fn names(&self) -> &Names {
        &self.names
    }

    /// Checks the last history, and returns the result.
    pub fn finish(mut self) -> Verdict {
        self.end_history();
        self.verdict
    }

    fn end_history(&mut self) {
        let Some(start) = self.start.take() else { return };
        let observations = &self.verdict.excerpt.observations;
        let end = observations.back().map_or(Time::ZERO, |(at, _)| *at);
        let wrong_event = match start {
            Ok((model, entry_check)) => review(observations, &model, entry_check),
            Err(fault) => Some((end, wrong("start", fault.what))),
        };
        self.verdict.failure = wrong_event.map(|(at, violation)| describe(0, &violation, at.0));
        self.verdict.checked += self.entries;
    }
}

impl ReplayObserver for Checker {
    fn open(&mut self, start: &Opening<'_>) {
        let Opening { config, store, .. } = start;
        let rows = store.0.iter().filter(|((table, _), _)| *table == Table::Members);
        let stored =
            rows.filter_map(|(_, row)| MemberRecord::load(row).ok()).map(|it| (it.id, it.name));
        let first = config.bootstrap.iter().map(|peer| (peer.id.0, peer.name.clone()));
        let own = (config.member.0, config.name.clone());
        self.names.extend(first.chain(stored).chain([own]).filter(|(_, name)| !name.is_empty()));
        self.end_history();
        if self.verdict.failure.is_some() {
            return;
        }
        let member = start.config.member;
        let unix_ms = start.unix_ms;
        self.verdict.excerpt = Excerpt { member, unix_ms, ..Excerpt::default() };
        self.entries = 0;
        self.began = start.now;
        self.start = (start.is_exact && self.observations_max > 0).then(|| load(start));
    }

    fn is_observing(&self) -> bool {
        self.start.is_some() || (self.wants_picture && self.verdict.failure.is_none())
    }

    fn push(&mut self, at: Time, seen: Observation) {
        if let Observation::Committed { entries, .. } = &seen {
            self.entries += entries.len() as u64;
        }
        let excerpt = &mut self.verdict.excerpt;
        excerpt.observations.push_back((Time(at.0.saturating_sub(self.began.0)), seen));
        if self.start.is_none() {
            let surplus = excerpt.observations.len().saturating_sub(DRAWN_MAX);
            let old = excerpt.observations.drain(..surplus).map(|(_, seen)| seen);
            let role = old.rev().find(|seen| matches!(seen, Observation::Role { .. }));
            excerpt.role_before = role.or(excerpt.role_before.take());
        } else if excerpt.observations.len() >= self.observations_max {
            self.verdict.is_cut = true;
            self.end_history();
        }
    }
}

/// Reads the store into models.
fn load(Opening { config, store, .. }: &Opening<'_>) -> Result<(Model, Judged), StorageFault> {
    // Other members may admit larger transactions than this one.
    let settings = Settings { lease_ttl_min: config.lease_ttl_min(), txn_ops_max: usize::MAX };
    let rules = if config.log_is_from_etcd { ApplyRules::Etcd } else { ApplyRules::First };
    let model = Model::load(settings, store)?;
    Ok((model.clone(), Judged::load(store, model, rules)?))
}

/// The first wrong event, and its time.
fn review(
    observations: &VecDeque<(Time, Observation)>,
    start: &Model,
    entry_check: Judged,
) -> Option<(Time, Violation)> {
    let mut recorder = Recorder::after(entry_check);
    for (at, seen) in observations {
        // A recorder objects to nothing.
        let _ = recorder.observe(*at, seen);
    }
    let mut earliest = Earliest::new(recorder.commits().to_vec());
    let mut history = recorder.into_history();
    // A leader may have given these answers from entries that this member has not seen yet.
    history.forget_last_lease_answers();
    forget_limits(&mut history);
    add_calls_at_others(&mut history);
    end_refused_streams(&mut history);
    review_history(&history, start, &mut earliest);
    earliest.finish()
}

/// Forgets refusals for the limits of this member, which its entries need not explain.
fn forget_limits(history: &mut History) {
    for Operation { outcome, .. } in &mut history.operations {
        if matches!(outcome, Outcome::Refused(Refusal::TooManyOps | Refusal::NoRoomForAnswer)) {
            *outcome = Outcome::Unknown;
        }
    }
}

/// Adds a call without an answer for each entry that this member has not proposed.
fn add_calls_at_others(History { operations, truth, .. }: &mut History) {
    let Truth::Log(log) = truth else { return };
    let first = operations.last().map_or(0, |last| last.id) + 1;
    for (id, entry) in (first..).zip(log.iter_mut().filter(|entry| entry.operation.is_none())) {
        entry.operation = Some(id);
        let call = entry.call.clone();
        let outcome = Outcome::Unknown;
        let returned = None;
        operations.push(Operation { id, client: 0, member: 0, called: 0, returned, call, outcome });
    }
}

/// Ends each stream before its first watch that is refused with a reason: the model knows neither
/// tokens nor limits.
fn end_refused_streams(history: &mut History) {
    let mut ended = BTreeSet::new();
    history.watched.retain(|watched| {
        if matches!(&watched.what, Traffic::Response(frame) if !frame.cancel_reason.is_empty()) {
            ended.insert(watched.stream);
        }
        !ended.contains(&watched.stream)
    });
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_core::ids::{LogIndex, RequestId, StreamId, Term};
    use quorate_core::member::Config;
    use quorate_core::schema::{RevisionKey, record};
    use quorate_core::storage::{Entry, Rows, Table};
    use quorate_core::{Request, Response};
    use quorate_io_sim::world::observe::{self, CallId, ClientId};
    use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;

    const MEMBER: MemberId = MemberId(1);
    const CLIENT: ClientId = ClientId(1);

    /// The key `k` at a revision: created at 900, and put in each one since.
    fn kv(revision: i64) -> KeyValue {
        let create_revision = 900;
        let version = revision - 899;
        KeyValue {
            key: "k".into(),
            create_revision,
            mod_revision: revision,
            version,
            ..<_>::default()
        }
    }

    fn header(revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..<_>::default() })
    }

    /// Another member puts the stored key, then this one, which answers with `previous`. A watch
    /// from revision 900 gets `watched`.
    fn verdict(observations_max: usize, previous: i64, watched: &[i64]) -> Verdict {
        let row = (Table::Key, RevisionKey::first_of(900).encode());
        let store = Rows([(row, record::encode_put(kv(900)).0)].into());

        let mut checker = Checker::new(observations_max, false);
        checker.open(&Opening::new(Config::default(), &store));
        let put = pb::PutRequest { key: "k".into(), prev_kv: true, ..<_>::default() };
        let entry = |id| {
            let request = pb::InternalRaftRequest { id, put: Some(put.clone()), ..<_>::default() };
            Entry { index: LogIndex(id), data: request.encode_to_vec().into(), ..<_>::default() }
        };
        let member = MEMBER;
        let client = CLIENT;
        let call = CallId(1);
        let stream = StreamId(1);
        let operation = observe::Operation::Request(Request::Put(put.clone()));
        let id = RequestId(8);
        let term = Term(1);
        let data = entry(8).data;
        let answer = pb::PutResponse { header: header(902), prev_kv: Some(kv(previous)) };
        let outcome = observe::Outcome::Response(Response::Put(answer));
        let ask = pb::WatchCreateRequest { key: "k".into(), start_revision: 900, ..<_>::default() };
        let message = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(ask)) };
        let frame = pb::WatchResponse { header: header(902), ..<_>::default() };
        let event = |revision: &i64| Event { kv: Some(kv(*revision)), ..<_>::default() };
        let events = watched.iter().map(event).collect();
        let created = pb::WatchResponse { created: true, ..frame.clone() };
        for seen in [
            Observation::Called { client, call, member, operation },
            Observation::Proposed { member, id, term, call: Some(call), data },
            Observation::Committed { member, entries: vec![entry(7), entry(8)] },
            Observation::Returned { client, call, outcome },
            Observation::StreamSent { client, stream, message },
            Observation::Frame { client, stream, frame: created },
            Observation::Frame { client, stream, frame: pb::WatchResponse { events, ..frame } },
        ] {
            if checker.is_observing() {
                checker.push(Time::ZERO, seen);
            }
        }
        checker.finish()
    }

    #[test]
    fn answers_and_events_must_follow_from_the_store_and_the_entries() {
        let oracle = |verdict: Verdict| verdict.failure.map(|failure| failure.oracle);
        assert_eq!(oracle(verdict(9, 901, &[900, 901, 902])), None);
        assert_eq!(oracle(verdict(9, 900, &[900, 901, 902])), Some("linear"));
        assert_eq!(oracle(verdict(9, 901, &[901, 902])), Some("watch"));
    }

    #[test]
    fn a_failure_is_told_with_the_writes_of_other_members() {
        let verdict = verdict(9, 900, &[]);
        let summary = verdict.summary().expect("a failure").to_string();
        assert!(summary.contains("applies: put k") && summary.contains("\n>"), "{summary}");
        assert!(verdict.draw("a member".into()).contains("prev_kv is"));
    }

    #[test]
    fn a_failure_stays_among_other_verdicts() {
        let [right, wrong] = [901, 900].map(|previous| move || verdict(9, previous, &[]));
        for all in [right().then(wrong()), wrong().then(right())] {
            assert!(all.checked == 4 && all.summary().is_some());
        }
    }

    #[test]
    fn a_history_ends_at_its_limit_and_says_so() {
        let Verdict { checked, is_cut, failure, .. } = verdict(3, 900, &[]);
        assert_eq!((checked, is_cut, failure.is_none()), (2, true, true));
    }
}
