//! Records a run as events in words: who did what, and what came of it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::{MemberId, RequestId, StreamId};
use quorate_core::member::Note;
use quorate_core::storage::{Entry, EntryKind, LogContents};
use quorate_core::time::Time;
use quorate_core::{Request, Role};
use quorate_io_sim::world::Shape;
use quorate_io_sim::world::observe::{
    CallId, ClientId, Observation, Observer, Operation, Outcome, Stop, Violation,
};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::raftpb::ConfState;
use serde::{Serialize, Serializer};

use super::dumps::spaced;
use super::labels::{Names, duration, relabel};
use super::origin::Origin;
use super::requests::{auth_words, describe_subjects, entry_words, in_words};
use super::subjects::{Keys, Subject};
use crate::history::{Call, Detail, Reply};

/// The kind of an event, which decides how much it matters for a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// A fault, or a member that stops, starts or pauses.
    Fault,
    /// Elections, snapshots, and other work of members.
    Member,
    /// A change of the membership.
    Membership,
    /// A change of users, roles or permissions.
    Auth,
    /// A call that writes.
    Write,
    /// Any other call.
    Read,
    /// A message on a watch stream.
    Watch,
    /// Something that happens all the time.
    Minor,
}

/// An event in words.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    /// Time in microseconds.
    pub(super) at: u64,
    /// Time of the outcome of a call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) to: Option<u64>,
    /// The client of a call, or the watch stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) row: Option<u64>,
    pub(super) kind: Kind,
    /// The client or member.
    pub(super) who: String,
    pub(super) what: String,
    /// The result: an answer, a refusal, or nothing yet.
    pub(super) result: String,
    /// Request and answer without omissions, if there are any.
    pub(super) full: String,
    /// Whether the violation is about this event.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_target: bool,
    /// Whether this event made the state wrong.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_origin: bool,
    #[serde(rename = "members", serialize_with = "serialize_members")]
    pub(super) subjects: BTreeSet<Subject>,
    #[serde(skip)]
    pub(super) keys: Vec<Keys>,
    /// Request and response of a transaction, of which a violation may name one operation.
    #[serde(skip)]
    pub(super) txn: Option<Box<(pb::TxnRequest, pb::TxnResponse)>>,
}

/// Writes the IDs of the members among the subjects, as text: a script would round them.
pub(super) fn serialize_members<S: Serializer>(
    subjects: &BTreeSet<Subject>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(subjects.iter().filter_map(Subject::member).map(|id| format!("{id:x}")))
}

impl Event {
    pub(super) fn new(at: u64, kind: Kind, who: String, what: String) -> Self {
        let result = String::new();
        let full = String::new();
        let subjects = BTreeSet::new();
        let keys = Vec::new();
        let to = None;
        let row = None;
        let txn = None;
        let is_target = false;
        let is_origin = false;
        Self {
            at,
            to,
            row,
            kind,
            who,
            what,
            result,
            full,
            is_target,
            is_origin,
            subjects,
            keys,
            txn,
        }
    }

    /// The time of the outcome of a call, or else of the event.
    pub(super) fn end(&self) -> u64 {
        self.to.unwrap_or(self.at)
    }

    /// Names members and leases as `etcdctl` does.
    pub(super) fn relabel(&mut self, names: &Names) {
        for text in [&mut self.who, &mut self.what, &mut self.result, &mut self.full] {
            relabel(text, names);
        }
    }
}

/// An entry that a member writes to its log.
#[derive(Clone, Debug)]
pub(super) struct Written {
    /// Time in microseconds.
    pub(super) at: u64,
    pub(super) member: MemberId,
    pub(super) entry: Entry,
}

/// What the disk of a member has confirmed, and what it is writing.
#[derive(Debug, Default)]
struct Disk {
    safe: u64,
    /// Number and last entry of each batch under way; 0 for none.
    writing: BTreeMap<u64, u64>,
    applied: u64,
}

/// An observer that describes a run.
#[derive(Debug, Default)]
pub struct EventLog {
    pub(super) events: Vec<Event>,
    pub(super) written: Vec<Written>,
    pub(super) origin: Option<Origin>,
    /// The setup of the run, in words.
    pub(super) setup: Vec<String>,
    /// Clients that are workers, watchers or lease clients; then comes the operator.
    ordinary: u32,
    /// Number of entries with which every cluster begins: one for each member.
    bootstrap: u64,
    /// The event of each call, and the newest committed entry at that time.
    calls: BTreeMap<CallId, (usize, u64)>,
    /// The member that serves each watch stream.
    streams: BTreeMap<StreamId, MemberId>,
    proposed: BTreeMap<u64, CallId>,
    /// The newest entry that any member committed.
    committed: u64,
    disks: BTreeMap<MemberId, Disk>,
    leaders: BTreeMap<MemberId, u64>,
    conf_states: BTreeMap<MemberId, String>,
    paused: BTreeSet<MemberId>,
    /// Whether only one member is observed, so that the calls at others are unknown.
    is_of_one_member: bool,
}

impl EventLog {
    /// An empty log of a cluster of this shape.
    #[must_use]
    pub fn new(shape: &Shape) -> Self {
        let ordinary = shape.workers + shape.watchers + shape.keepers;
        Self { ordinary: ordinary as u32, bootstrap: shape.nodes, ..Self::default() }
    }

    /// An empty log of a run of this schedule.
    pub(crate) fn of(schedule: &quorate_io_sim::world::Schedule) -> Self {
        Self { setup: super::setup::sentences(&schedule.setup), ..Self::new(&schedule.plan.shape) }
    }

    /// An empty log of the recording of one member.
    pub(super) fn of_one_member() -> Self {
        Self { ordinary: u32::MAX, is_of_one_member: true, ..Self::default() }
    }

    /// The last entry that a member has applied.
    pub(super) fn applied(&self, member: u64) -> Option<u64> {
        self.disks.get(&MemberId(member)).map(|disk| disk.applied)
    }

    fn client(&self, client: ClientId) -> String {
        match client.0.checked_sub(self.ordinary) {
            None => format!("client {}", client.0),
            Some(0) => format!("operator (client {})", client.0),
            Some(_) => format!("auth admin (client {})", client.0),
        }
    }

    /// Adds an event of a member.
    fn member(&mut self, at: Time, kind: Kind, member: MemberId, what: String) -> &mut Event {
        let who = format!("member {member}");
        let mut event = Event::new(at.0 / 1_000, kind, who, what);
        event.subjects.insert(Subject::Member(member.0));
        self.push(event)
    }

    fn push(&mut self, event: Event) -> &mut Event {
        self.events.push(event);
        self.events.last_mut().expect("one was added")
    }

    fn called(
        &mut self,
        at: Time,
        client: ClientId,
        call: CallId,
        member: MemberId,
        operation: &Operation,
    ) {
        let (kind, what, full) = match operation {
            Operation::Range(range) => in_words(&Call::Range(range.clone())),
            Operation::Request(request) => match Call::of(request.clone()) {
                Some(call) => in_words(&call),
                None => (Kind::Auth, auth_words(request), String::new()),
            },
        };
        let mut event = Event::new(at.0 / 1_000, kind, self.client(client), what);
        event.full = full;
        event.row = Some(u64::from(client.0));
        event.who += &format!(" at member {member}");
        event.subjects.extend([Subject::Call(call.0), Subject::Member(member.0)]);
        describe_subjects(operation, &mut event);
        self.calls.insert(call, (self.events.len(), self.committed));
        self.push(event);
    }

    /// The event of a call.
    fn call(&mut self, call: CallId) -> Option<&mut Event> {
        self.calls.get(&call).map(|(place, _)| &mut self.events[*place])
    }

    /// What a read missed, if its member had not applied all that was committed before the call.
    fn missed(&self, call: CallId) -> String {
        let Some((place, committed)) = self.calls.get(&call) else { return String::new() };
        let event = &self.events[*place];
        let member = event.subjects.iter().find_map(Subject::member);
        match member.and_then(|member| self.applied(member)).filter(|applied| applied < committed) {
            Some(applied) if event.kind == Kind::Read => format!(
                "; answered at entry {applied}, but entry {committed} was committed before the call"
            ),
            _ => String::new(),
        }
    }

    fn returned(&mut self, at: Time, call: CallId, outcome: &Outcome) {
        let missed = self.missed(call);
        let Some(event) = self.call(call) else { return };
        event.to = Some(at.0 / 1_000);
        let after = duration(at.0.saturating_sub(1_000 * event.at));
        let reply = match outcome {
            Outcome::Range(range) => Some(Reply::Range(range.clone())),
            Outcome::Response(response) => Reply::of(response.clone()),
            Outcome::Refused(_) | Outcome::Unknown => None,
        };
        let said = |detail: Detail| match (&reply, outcome) {
            (Some(reply), _) => match detail.reply(reply).as_str() {
                "done" => format!("revision {}", reply.revision()),
                words => format!("revision {}: {words}", reply.revision()),
            },
            (None, Outcome::Refused(refusal)) => format!("refused: {}", spaced(refusal.name())),
            (None, Outcome::Unknown) => "no answer".to_owned(),
            (None, _) => "done".to_owned(),
        };
        let short = said(Detail::SHORT);
        let full = said(Detail::FULL);
        if short != full && event.full.is_empty() {
            event.full.clone_from(&event.what);
        }
        if !event.full.is_empty() {
            event.full += &format!("\n-> {full}");
        }
        let is_answered = !matches!(outcome, Outcome::Refused(_) | Outcome::Unknown);
        let missed = if is_answered { missed } else { String::new() };
        let entry = event.subjects.iter().find_map(|subject| match subject {
            Subject::Entry(index) => Some(format!("entry {index}, ")),
            _ => None,
        });
        event.result = format!("{short} ({}after {after}{missed})", entry.unwrap_or_default());
        if let Some(Reply::LeaseTimeToLive(lease)) = &reply {
            event.keys.extend(lease.keys.iter().map(|key| Keys(key.clone(), Bytes::new())));
        }
        if let (Some(txn), Some(Reply::Txn(response))) = (&mut event.txn, &reply) {
            txn.1.clone_from(response);
        }
        let revision = reply.map(|reply| Subject::Revision(reply.revision() as u64));
        event.subjects.extend(revision);
    }

    fn committed(&mut self, at: Time, member: MemberId, entries: &[Entry]) {
        for entry in entries {
            if entry.index.get() <= self.committed {
                continue;
            }
            self.committed = entry.index.get();
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                self.describe_entry(at, member, entry);
            }
        }
    }

    /// Adds the entry to its client's call. Entries that a member proposed have their own event.
    fn describe_entry(&mut self, at: Time, member: MemberId, entry: &Entry) {
        let Ok(request) = pb::InternalRaftRequest::decode(entry.data.clone()) else { return };
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let subject = Subject::Entry(entry.index.get());
        if let Some(call) = self.proposed.get(&id).copied()
            && let Some(event) = self.call(call)
        {
            event.subjects.insert(subject);
            return;
        }
        let lease = request.lease_revoke.as_ref().map(|revoke| revoke.id);
        let what = entry_words(&entry.data);
        let verb = if self.is_of_one_member { "applies" } else { "proposes by itself" };
        let what = format!("{verb}: {what} (entry {})", entry.index);
        let write = request.put.map(Request::Put).or(request.txn.map(|txn| Request::Txn(*txn)));
        let write = write.or(request.delete_range.map(|delete| Request::DeleteRange(*delete)));
        let write = write.or(request.compaction.map(|ask| Request::Compact(*ask)));
        let kind = if lease.is_some() { Kind::Member } else { Kind::Minor };
        let event = self.member(at, kind, member, what);
        if let Some(write) = write {
            event.kind = Kind::Write;
            describe_subjects(&Operation::Request(write), event);
        }
        event.subjects.insert(subject);
        event.subjects.extend(lease.map(|lease| Subject::Lease(lease as u64)));
    }

    fn watch(&mut self, at: Time, stream: StreamId, what: String) -> &mut Event {
        let StreamId(number) = stream;
        let member = self.streams.get(&stream);
        let place = member.map_or_else(String::new, |member| format!(" at member {member}"));
        let subjects = member.map(|member| Subject::Member(member.0));
        let who = format!("stream {number}{place}");
        let mut event = Event::new(at.0 / 1_000, Kind::Watch, who, what);
        event.row = Some(number);
        event.subjects.insert(Subject::Stream(number));
        event.subjects.extend(subjects);
        self.push(event)
    }

    fn persisting(&mut self, at: Time, member: MemberId, number: u64, entries: &[Entry]) {
        let last = entries.last().map_or(0, |entry| entry.index.get());
        self.disks.entry(member).or_default().writing.insert(number, last);
        let at = at.0 / 1_000;
        let written = |entry: &Entry| Written { at, member, entry: entry.clone() };
        self.written.extend(entries.iter().map(written));
    }

    fn persisted(&mut self, member: MemberId, number: u64) {
        let disk = self.disks.entry(member).or_default();
        let unfinished = disk.writing.split_off(&(number + 1));
        for last in std::mem::replace(&mut disk.writing, unfinished).into_values() {
            if last > 0 {
                disk.safe = last;
            }
        }
    }

    fn stopped(&mut self, at: Time, member: MemberId, why: &Stop) {
        let disk = self.disks.entry(member).or_default();
        let writing = std::mem::take(&mut disk.writing);
        let unsafe_entries = writing.values().copied().max().filter(|last| *last > 0);
        let what = match why {
            Stop::Crash => match unsafe_entries {
                Some(last) => {
                    format!("loses power while its disk writes entries up to {last}")
                }
                None => "loses power".to_owned(),
            },
            Stop::Halt(why) => format!("stops: {why}"),
            Stop::Removed => "stops, because it was removed".to_owned(),
            Stop::Panic(why) => format!("panics: {why}"),
        };
        let event = self.member(at, Kind::Fault, member, what);
        event.subjects.extend(unsafe_entries.map(Subject::Entry));
    }

    fn started(&mut self, at: Time, member: MemberId, boot: u64, log: &LogContents, stored: u64) {
        let end = log.entries.last().map_or(log.metadata.index, |last| last.index).get();
        let disk = self.disks.entry(member).or_default();
        let (safe, _) = (std::mem::replace(&mut disk.safe, end), disk.applied = stored);
        if boot == 0 {
            self.member(at, Kind::Minor, member, "starts for the first time".to_owned());
            return;
        }
        let confirmed = match safe {
            safe if safe == end => String::new(),
            safe => format!("; its disk had confirmed entries up to {safe}"),
        };
        let term = log.hard_state.term.0;
        let vote = match log.hard_state.vote {
            0 => "no vote".to_owned(),
            vote => format!("a vote for {vote:x}"),
        };
        let what = format!(
            "starts in term {term} with {vote}, log entries up to {end}, data up to {stored}\
             {confirmed}"
        );
        let event = self.member(at, Kind::Fault, member, what);
        event.subjects.extend([Subject::Entry(end), Subject::Term(term)]);
    }

    /// Events of members that need no other event.
    fn member_event(&mut self, at: Time, seen: &Observation) {
        let (kind, member, what) = match seen {
            Observation::DiskReplaced { member } => {
                (Kind::Fault, member, "gets an empty disk".to_owned())
            }
            Observation::RowsLost { member } => {
                (Kind::Fault, member, "loses rows of its store".to_owned())
            }
            Observation::Paused { member, is_frozen } => {
                self.paused.insert(*member);
                let clock = if *is_frozen { ", its clock too" } else { "" };
                (Kind::Fault, member, format!("pauses{clock}"))
            }
            Observation::Resumed { member } if self.paused.remove(member) => {
                (Kind::Fault, member, "resumes".to_owned())
            }
            Observation::Installed { member, metadata } => {
                let what =
                    format!("replaces its data by a snapshot up to entry {}", metadata.index);
                (Kind::Member, member, what)
            }
            Observation::Locked { client, key, revision } => {
                let who = self.client(*client);
                let what = format!("holds the lock {} at revision {revision}", key.escape_ascii());
                let event = self.push(Event::new(at.0 / 1_000, Kind::Read, who, what));
                event.row = Some(u64::from(client.0));
                event.to = Some(event.at);
                event.keys.push(Keys(key.clone(), Bytes::new()));
                event.subjects.insert(Subject::Revision(*revision as u64));
                return;
            }
            Observation::Misbehaved { member, from, how } => {
                (Kind::Minor, member, format!("refuses a message of member {from}: {how}"))
            }
            _ => return,
        };
        self.member(at, kind, *member, what);
    }
}

impl EventLog {
    /// Events of watch streams.
    fn stream_event(&mut self, at: Time, seen: &Observation) {
        match seen {
            Observation::StreamOpened { stream, member, .. } => {
                self.streams.insert(*stream, *member);
            }
            Observation::StreamSent { client, stream, message } => {
                let what = Detail::SHORT.watch_request(message);
                let what = format!("{} asks: {what}", self.client(*client));
                let event = self.watch(at, *stream, what);
                if let Some(RequestUnion::CreateRequest(ask)) = &message.request_union {
                    event.keys.push(Keys(ask.key.clone(), ask.range_end.clone()));
                    event.subjects.insert(Subject::Watch(ask.watch_id as u64));
                }
            }
            Observation::Frame { stream, frame, .. } => self.delivered(at, *stream, frame),
            Observation::StreamEnded { stream, .. } => {
                self.watch(at, *stream, "ends".to_owned());
            }
            _ => {}
        }
    }

    fn delivered(&mut self, at: Time, stream: StreamId, frame: &pb::WatchResponse) {
        let short = Detail::SHORT.watch_response(frame);
        let full = Detail::FULL.watch_response(frame);
        let event = self.watch(at, stream, format!("delivers {short}"));
        event.full = if short == full { String::new() } else { full };
        event.subjects.insert(Subject::Watch(frame.watch_id as u64));
        for kv in frame.events.iter().filter_map(|event| event.kv.as_ref()) {
            event.subjects.insert(Subject::Revision(kv.mod_revision as u64));
            event.keys.push(Keys(kv.key.clone(), Bytes::new()));
        }
        if frame.events.is_empty() {
            let revision = frame.header.as_ref().map_or(0, |header| header.revision);
            event.subjects.insert(Subject::Revision(revision as u64));
        }
    }

    fn role(&mut self, at: Time, member: MemberId, role: Role) {
        let led = self.leaders.insert(member, if role.is_leader { role.term.0 } else { 0 });
        let what = match (led.unwrap_or(0), role.is_leader) {
            (before, true) if before != role.term.0 => {
                format!("becomes leader in term {}", role.term)
            }
            (before @ 1.., false) => format!("leads no longer (term {before})"),
            _ => return,
        };
        let event = self.member(at, Kind::Member, member, what);
        event.subjects.insert(Subject::Term(role.term.0));
    }

    fn conf_state(&mut self, at: Time, member: MemberId, index: u64, conf_state: &ConfState) {
        let list =
            |ids: &[u64]| ids.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(", ");
        let mut what = format!("counts voters {}", list(&conf_state.voters));
        if !conf_state.learners.is_empty() {
            what += &format!(" and learners {}", list(&conf_state.learners));
        }
        let before = self.conf_states.insert(member, what.clone());
        // At the start, members apply the entries that every cluster begins with.
        if index > self.bootstrap && before.is_some_and(|before| before != what) {
            what += &format!(" from entry {index} on");
            let event = self.member(at, Kind::Membership, member, what);
            event.subjects.insert(Subject::Entry(index));
        }
    }
}

impl Observer for EventLog {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Called { client, call, member, operation } => {
                self.called(at, *client, *call, *member, operation);
            }
            Observation::Returned { call, outcome, .. } => self.returned(at, *call, outcome),
            Observation::Identified { call, who: Ok(info), .. } if !info.user.is_empty() => {
                if let Some(event) = self.call(*call)
                    && !event.who.contains(" as ")
                {
                    event.who += &format!(" as {}", info.user);
                }
            }
            Observation::Proposed { id: RequestId(id), call: Some(call), .. } => {
                self.proposed.insert(*id, *call);
            }
            Observation::Committed { member, entries } => self.committed(at, *member, entries),
            Observation::Started { member, boot, log, stored } => {
                self.started(at, *member, *boot, log, stored.index.get());
            }
            Observation::Stopped { member, why } => self.stopped(at, *member, why),
            Observation::Role { member, role } => self.role(at, *member, *role),
            Observation::Persisting { member, number, entries, .. } => {
                self.persisting(at, *member, *number, entries);
            }
            Observation::Persisted { member, number } => self.persisted(*member, *number),
            Observation::Applied { member, index, .. } => {
                self.disks.entry(*member).or_default().applied = index.get();
            }
            Observation::ConfState { member, index, conf_state } => {
                self.conf_state(at, *member, index.get(), conf_state);
            }
            Observation::Healed { quorum } => {
                let members: Vec<String> = quorum.iter().map(ToString::to_string).collect();
                let what = format!("end for members {}", members.join(", "));
                self.push(Event::new(at.0 / 1_000, Kind::Member, "faults".to_owned(), what));
            }
            Observation::StreamOpened { .. }
            | Observation::StreamSent { .. }
            | Observation::Frame { .. }
            | Observation::StreamEnded { .. } => self.stream_event(at, seen),
            other => self.member_event(at, other),
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::Noted { member, note: Note::CompactionFinished { revision } } =
            seen
        {
            let what = format!("has removed the history up to revision {revision}");
            let event = self.member(at, Kind::Minor, *member, what);
            event.subjects.insert(Subject::Compaction(revision.get() as u64));
        }
        if let ShellObservation::Noted { member, note: Note::DiskLow { is_low: true } } = seen {
            self.member(at, Kind::Fault, *member, "finds its disk nearly full".to_owned());
        }
        Ok(())
    }
}
