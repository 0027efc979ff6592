//! Tells a failure in about ten lines: the events that lead to it, what must hold, and what came
//! instead.
//!
//! The last of these events is the wrong one. The violation names calls, entries, revisions, leases
//! or members. Events that concern these, or the same keys, matter most. Faults and elections fill
//! up the rest. The events that [made the state wrong](super::origin) are always there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_io_sim::world::Plan;
use serde::Serialize;

use super::contrast::{Contrast, excerpt, split_contrast};
use super::events::{Event, EventLog, Kind, Written, serialize_members};
use super::faults;
use super::labels::{Names, relabel};
use super::origin::{Origin, seconds};
use super::subjects::{Keys, Subject, named_in, times_in};
use crate::failure::Failure;
use crate::history::Detail;

/// Maximum number of events in a summary.
const EVENTS_MAX: usize = 9;

/// Maximum number of events of the same kind that begin with the same word, and of timed faults.
const ALIKE_MAX: usize = 3;

/// Weight from which on the violation is about an event, and not just about its member or term.
const CENTRAL: usize = 300;
/// Weight of an event at a time that the violation names.
const DATED: usize = 600;

/// Oracles that object to the memory of one member, which no event shows.
const ABOUT_MEMORY: [&str; 2] = ["panic", "twin"];
/// Number of that member's last events that a summary has.
const LAST_EVENTS: usize = 4;

/// Stands in the place of a member or client for a fault of the plan.
const TIMED_FAULT: &str = "fault";

/// Width of a summary as text, in characters.
const WIDTH: usize = 120;
/// Width of the column of times or labels, with the space behind it.
const MARGIN: usize = 14;
/// Number of characters that an event gets even if the other columns are wide.
const EVENT_CHARS_MIN: usize = 72;

/// Labels of the facts that describe the whole run, and the characters that each gets as text.
const SETUP_LABELS: [&str; 2] = ["Setup", "All the time"];
const SETUP_CHARS_MAX: usize = 200;

/// A failure in words. `Display` writes it as text.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// The violation, without the values that the facts have.
    headline: String,
    /// Time of the wrong event, in microseconds.
    moment: u64,
    /// What the violation names.
    #[serde(rename = "members", serialize_with = "serialize_members")]
    subjects: BTreeSet<Subject>,
    /// The events that lead to the failure, in order.
    events: Vec<Event>,
    /// Label and text: the setup, faults that strike all the time, the rule, and what was wrong.
    facts: Vec<(&'static str, String)>,
}

impl Summary {
    /// Summarizes the failure of a run, which had a plan if it was simulated.
    #[must_use]
    pub fn new(plan: Option<&Plan>, log: &EventLog, failure: &Failure, ended_at: u64) -> Self {
        let objection = failure.objection();
        let oracle = failure.oracle;
        let failed_at = failure.at().unwrap_or(ended_at);
        let moment = failed_at / 1_000;
        let named = named_in(objection);
        let member = named.iter().find_map(Subject::member);
        let mut subjects = BTreeSet::from_iter(named);
        let origin = log.origin.as_ref().map(Origin::sentence);
        if let Some(applied) = member.and_then(|member| log.applied(member))
            && origin.is_none()
            && ABOUT_MEMORY.contains(&oracle)
        {
            // A panic may interrupt the next entry.
            let entries = applied..=applied + u64::from(oracle == "panic");
            subjects.extend(entries.map(Subject::Entry));
        }
        let mut events = all_events(plan, log, failed_at);
        events.extend(writes(&log.written, &subjects).into_iter().filter(|it| it.at <= moment));
        events.sort_by_key(|event| event.at);
        let about_event = !ABOUT_MEMORY.contains(&oracle);
        let target = match find_target(&events, &subjects, moment).filter(|_| about_event) {
            Some(place) => {
                let target = events.remove(place);
                // What comes after the wrong event is no cause of it, but a call takes some time.
                if target.to.is_none() {
                    events.truncate(place);
                }
                focus_on(target, objection)
            }
            None => objection_event(moment, member, oracle),
        };
        log.origin.iter().for_each(|origin| origin.highlight(&mut events, &log.written));
        subjects.extend(origin.iter().flat_map(|sentence| named_in(sentence)));
        let events = choose(events, Event { is_target: true, ..target }, &subjects, failure);
        let random_faults = plan.map(|plan| faults::random_faults(&plan.fault_profile));
        let setup = [log.setup.join(", "), random_faults.unwrap_or_default().join(", ")];
        let mut facts: Vec<_> = SETUP_LABELS.into_iter().zip(setup).collect();
        facts.retain(|(_, text)| !text.is_empty());
        facts.extend(origin.map(|sentence| ("Origin", sentence)));
        facts.extend(compare(objection, oracle));
        let headline = match split_contrast(objection) {
            Some(Contrast { subject, .. }) if compares_restart(oracle) => subject.to_owned(),
            Some(Contrast { subject, came: Some(_), .. }) => format!("{subject} is wrong"),
            _ => objection.to_owned(),
        };
        Self { headline, moment, subjects, events, facts }
    }

    /// Names members and leases as `etcdctl` does.
    pub(super) fn relabel(&mut self, names: &Names) {
        relabel(&mut self.headline, names);
        self.events.iter_mut().for_each(|event| event.relabel(names));
        self.facts.iter_mut().for_each(|(_, text)| relabel(text, names));
    }

    /// Shortens the events for lines with room for this many characters.
    pub(super) fn shorten(&mut self, room: usize) {
        self.events.iter_mut().for_each(|event| shorten(event, &self.subjects, room));
    }

    /// Time of the wrong event, in microseconds.
    pub(super) const fn moment(&self) -> u64 {
        self.moment
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.events.iter().map(|event| event.who.chars().count()).max().unwrap_or(0);
        let mut short = self.clone();
        short.shorten((WIDTH - MARGIN - 2).saturating_sub(width).max(EVENT_CHARS_MIN));
        let events = short.events.iter().map(
            |Event { at, who, what, result, is_target, is_origin, .. }| {
                let (sign, at) = match (is_target, is_origin) {
                    (true, _) => ('>', self.moment),
                    (false, true) => ('!', *at),
                    (false, false) => (' ', *at),
                };
                let arrow = if result.is_empty() { "" } else { " -> " };
                let columns = format!("{sign}{:>9} s  {who:<width$}  ", seconds(at));
                wrap(columns, &format!("{what}{arrow}{result}"))
            },
        );
        let facts = self.facts.iter().map(|(label, text)| {
            let room = if SETUP_LABELS.contains(label) { SETUP_CHARS_MAX } else { usize::MAX };
            wrap(format!("{label:>12}: "), &excerpt(text, 0, room))
        });
        f.write_str(&events.chain(facts).collect::<Vec<_>>().join("\n"))
    }
}

/// Writes a text behind the first columns, on as many lines as it needs.
fn wrap(mut lines: String, text: &str) -> String {
    let indent = lines.chars().count();
    let room = WIDTH.saturating_sub(indent).max(EVENT_CHARS_MIN);
    let mut used = 0;
    for word in text.split_whitespace() {
        let length = word.chars().count();
        if used > 0 && used + 1 + length > room {
            lines += &format!("\n{:indent$}", "");
            used = 0;
        } else if used > 0 {
            lines.push(' ');
            used += 1;
        }
        lines += word;
        used += length;
    }
    lines
}

/// Gives the wrong call its whole request, or the one operation of it that the violation names.
fn focus_on(mut call: Event, objection: &str) -> Event {
    let places = objection.split(": ").filter_map(|part| part.strip_prefix("response "));
    let path: Vec<usize> = places.filter_map(|place| place.parse().ok()).collect();
    let part = call.txn.as_ref().and_then(|txn| Detail::SHORT.txn_part(&txn.0, &txn.1, &path));
    if let Some((request, response)) = part {
        call.what = format!("transaction, for response {}: {request}", path[0]);
        call.result = response + split_note(&call.result).1;
    } else if let Some((request, _)) = call.full.split_once("\n-> ") {
        call.what = request.to_owned();
    }
    call
}

/// Splits a result before its note, which has the entry, the duration, and what a read has missed.
fn split_note(result: &str) -> (&str, &str) {
    result.split_at(result.rfind(" (").unwrap_or(result.len()))
}

/// Shortens an event to about one line with this much room. The wrong event gets two lines.
fn shorten(event: &mut Event, subjects: &BTreeSet<Subject>, room: usize) {
    let room = if event.is_target { room * 2 } else { room };
    if event.kind == Kind::Watch {
        // The revision that the violation names may be one of many in the response.
        let full = format!("delivers {}", event.full);
        let found = [&event.what, &full].into_iter().find_map(|text| {
            Some((text, subjects.iter().find_map(|subject| find_revision(text, *subject))?))
        });
        let (text, focus) = found.unwrap_or((&event.what, 0));
        event.what = excerpt(text, focus, room);
    } else if event.result.is_empty() {
        event.what = excerpt(&event.what, usize::MAX, room);
    } else {
        let (response, note) = split_note(&event.result);
        let shared = room.saturating_sub(" -> ".len() + note.len()).max(room / 2);
        let left = |other: &str| shared.saturating_sub(other.chars().count());
        event.what = excerpt(&event.what, 0, left(response).max(shared / 2));
        event.result = excerpt(response, 0, left(&event.what)) + note;
    }
}

/// The place at which the words of a watch response have a change of this revision.
fn find_revision(text: &str, subject: Subject) -> Option<usize> {
    let Subject::Revision(revision) = subject else { return None };
    let words = format!("at revision {revision}");
    let is_whole = |place: &usize| !text[place + words.len()..].starts_with(char::is_numeric);
    text.match_indices(&words).map(|(place, _)| place).find(is_whole)
}

/// Events up to a time that were observed, and timed faults that no member notices by itself.
pub(super) fn all_events(plan: Option<&Plan>, log: &EventLog, until: u64) -> Vec<Event> {
    let observed = log.events.iter().filter(|event| event.at <= until / 1_000).cloned();
    let Some(plan) = plan else { return observed.collect() };
    let noun = if plan.member_changes.is_empty() { "member " } else { "machine " };
    let timed = plan.faults.iter().filter(|it| it.at <= until && !faults::is_observed(&it.fault));
    let timed = Vec::from_iter(timed.copied());
    // A summary with only some parts of a shared fault would show the other members as sound.
    let timed = timed.chunk_by(faults::are_shared).map(|shared| {
        let sentences = shared.iter().map(|part| faults::sentence(&part.fault, noun, &plan.shape));
        let named = sentences.flat_map(|sentence| named_in(&sentence));
        let subjects = named.filter(|subject| subject.member().is_some()).collect();
        let at = shared[0].at / 1_000;
        let what = faults::shared_sentence(shared, noun, &plan.shape);
        Event { subjects, ..Event::new(at, Kind::Fault, TIMED_FAULT.to_owned(), what) }
    });
    let mut events: Vec<_> = observed.chain(timed).collect();
    events.sort_by_key(|event| event.at);
    events
}

/// Events for entries that the violation names: which members wrote them, and what they contain.
fn writes(written: &[Written], subjects: &BTreeSet<Subject>) -> Vec<Event> {
    let mut events: Vec<(&Written, Event)> = Vec::new();
    for write in written {
        let subject = Subject::Entry(write.entry.index.get());
        if !subjects.contains(&subject) {
            continue;
        }
        let member = write.member;
        if let Some((_, event)) = events.iter_mut().find(|(it, _)| it.entry == write.entry) {
            if !event.subjects.contains(&Subject::Member(member.0)) {
                event.subjects.insert(Subject::Member(member.0));
                event.who += &format!(", {member}");
            }
            continue;
        }
        let index = write.entry.index;
        let term = write.entry.term;
        let content = super::requests::content_words(&write.entry);
        let what = format!("writes entry {index} of term {term}: {content}");
        let mut event = Event::new(write.at, Kind::Member, format!("member {member}"), what);
        event.subjects.extend([subject, Subject::Member(member.0), Subject::Term(term.0)]);
        events.push((write, event));
    }
    events.into_iter().map(|(_, event)| event).collect()
}

/// The sum of the weights of the subjects that an event shares with the violation.
fn shared_weight(event: &Event, subjects: &BTreeSet<Subject>) -> usize {
    event.subjects.intersection(subjects).map(|subject| weight(*subject)).sum()
}

/// The place of the wrong event: it ends at the moment of the failure, and the violation names it.
/// To name its member is enough only for a start or a stop.
fn find_target(events: &[Event], subjects: &BTreeSet<Subject>, moment: u64) -> Option<usize> {
    let candidates = events.iter().enumerate().filter(|(_, event)| event.end() == moment);
    let weights = candidates.filter_map(|(place, event)| {
        let is_start_or_stop = event.kind == Kind::Fault && event.who != TIMED_FAULT;
        let least = if is_start_or_stop { 0 } else { weight(Subject::Member(0)) };
        Some((shared_weight(event, subjects), place)).filter(|(weight, _)| *weight > least)
    });
    weights.max().map(|(_, place)| place)
}

/// Stands for the wrong event, if the oracle objects to something that the log does not have.
fn objection_event(moment: u64, member: Option<u64>, oracle: &str) -> Event {
    let who = member.map_or_else(|| "cluster".to_owned(), |id| format!("member {id:x}"));
    let what = match oracle {
        "panic" => "panics".to_owned(),
        "twin" => "differs from its twin".to_owned(),
        _ => format!("fails the check `{oracle}`"),
    };
    let subjects = member.map(Subject::Member).into_iter().collect();
    Event { subjects, ..Event::new(moment, Kind::Member, who, what) }
}

/// The wrong event and those that matter most for it, in order of time.
fn choose(
    mut events: Vec<Event>,
    target: Event,
    subjects: &BTreeSet<Subject>,
    failure: &Failure,
) -> Vec<Event> {
    // The times of causes that do not count would crowd out the faults.
    let claim = failure.objection().split("(these do not excuse").next().unwrap_or_default();
    let oracle = failure.oracle;
    let times = times_in(claim, target.end() / 1_000);
    let is_named = |at: u64| times.iter().any(|time| time.abs_diff(at / 1_000) <= 1);
    let named = |event: &Event| {
        let is_dated = is_named(event.at) || is_named(event.end());
        shared_weight(event, subjects) + if is_dated { DATED } else { 0 }
    };
    // Other watches are no cause.
    events.retain(|event| {
        event.is_origin || target.kind != Kind::Watch || !is_other_watch(event, &target)
    });
    let member = target.subjects.iter().find_map(Subject::member).map(Subject::Member);
    events.push(target);
    let is_nearby = |event: &Event| member.is_some_and(|member| event.subjects.contains(&member));
    let own = (0..events.len()).rev().filter(|place| is_nearby(&events[*place]));
    let has_origin = events.iter().any(|event| event.is_origin);
    let own_count = if ABOUT_MEMORY.contains(&oracle) && !has_origin { 1 + LAST_EVENTS } else { 0 };
    let last_own: Vec<usize> = own.take(own_count).collect();
    let is_needed = |place: usize| {
        events[place].is_target || events[place].is_origin || last_own.contains(&place)
    };
    let keys: Vec<Keys> = events
        .iter()
        .filter(|event| named(event) >= CENTRAL)
        .flat_map(|event| event.keys.clone())
        .take(100)
        .collect();
    let count = events.len().max(1);
    let weights = events.iter().enumerate().map(|(place, event)| {
        let shares_key = event.keys.iter().any(|key| keys.iter().any(|other| key.overlap(other)));
        let nearby = match event.kind {
            Kind::Write if shares_key => 300,
            Kind::Read | Kind::Watch if shares_key => 50,
            Kind::Fault | Kind::Member if is_nearby(event) => 150,
            _ => 0,
        };
        // Among equals, the latest matter most.
        let weight = named(event) + nearby + importance(event.kind, oracle) + 200 * place / count;
        (is_needed(place), weight, place)
    });
    let mut weights: Vec<_> = weights.collect();
    weights.sort_unstable_by(|a, b| b.cmp(a));
    let mut alike = BTreeMap::<_, usize>::new();
    let mut places: Vec<_> = weights.iter().map(|(.., place)| *place).collect();
    places.retain(|place| {
        let event = &events[*place];
        let word = event.what.split(' ').next().filter(|_| event.who != TIMED_FAULT);
        let count = alike.entry((event.kind, word)).or_default();
        *count += 1;
        let is_enough = *count > ALIKE_MAX && event.kind != Kind::Auth;
        is_needed(*place) || (!is_enough && (event.kind != Kind::Minor || named(event) >= CENTRAL))
    });
    places.truncate(EVENTS_MAX);
    places.sort_unstable();
    places.into_iter().map(|place| events[place].clone()).collect()
}

fn is_other_watch(event: &Event, target: &Event) -> bool {
    let watches = |event: &Event| -> BTreeSet<Subject> {
        let is_watch = |subject: &Subject| matches!(subject, Subject::Watch(_));
        event.subjects.iter().copied().filter(is_watch).collect()
    };
    event.kind == Kind::Watch
        && (event.row != target.row || watches(event).is_disjoint(&watches(target)))
}

/// Weight of an event that concerns a subject of the violation.
const fn weight(subject: Subject) -> usize {
    match subject {
        Subject::Call(_) | Subject::Compaction(_) => 1_000,
        Subject::Entry(_) => 500,
        Subject::Revision(_) | Subject::Lease(_) => 400,
        Subject::Stream(_) | Subject::Watch(_) => 200,
        Subject::Term(_) => 250,
        Subject::Member(_) => 50,
    }
}

/// Weight of an event that the violation does not name.
fn importance(kind: Kind, oracle: &str) -> usize {
    match kind {
        Kind::Auth if oracle == "auth" => 400,
        Kind::Fault => 350,
        Kind::Membership => 300,
        Kind::Member => 200,
        Kind::Auth if oracle == "agreement" => 200,
        Kind::Auth | Kind::Write => 50,
        Kind::Read | Kind::Watch | Kind::Minor => 0,
    }
}

/// The rule, what was due, and what came instead. Both values stand at the same place of a line.
fn compare(objection: &str, oracle: &str) -> Vec<(&'static str, String)> {
    let rule = rule(oracle).to_owned();
    let Some(Contrast { subject, came, due }) = split_contrast(objection) else {
        return vec![("Expected", rule), ("Instead", objection.to_owned())];
    };
    let name = subject.rsplit(": ").next().unwrap_or(subject);
    let [due, came] = match came {
        None => [("Expected", due.to_owned()), ("Instead", name.to_owned())],
        Some(came) if compares_restart(oracle) => {
            [("Restarted", due.to_owned()), ("Running", came.to_owned())]
        }
        Some(came) => {
            [("Expected", format!("{name} is {due}")), ("Instead", format!("{name} is {came}"))]
        }
    };
    vec![("Rule", rule), due, came]
}

/// Whether an oracle sets what runs against a restarted copy, of which either may be wrong.
fn compares_restart(oracle: &str) -> bool {
    matches!(oracle, "twin" | "at-rest")
}

/// What an oracle demands, in one sentence.
fn rule(oracle: &str) -> &'static str {
    match oracle {
        "linear" => "all answers fit one order of the writes, and this order fits real time",
        "watch" => "a watch gets each change of its keys once, in order, complete and unaltered",
        "agreement" => "members that applied the same entries have the same data",
        "history" => "all members that serve under one cluster ID have one history",
        "durability" => "what a member has confirmed is on its disk, and stays there",
        "raft" => "a term has one leader, logs are equal, and committed entries stay",
        "lease" => "a lease lives as long as its last renewal allows, and no longer",
        "membership" => "at each entry, members count exactly the members that the log adds",
        "auth" => "a user gets exactly what the permissions at that entry allow",
        "progress" => "an idle watch that asked for progress notifications gets them",
        "locks" => {
            "only the first in a queue holds a lock or leads, and a client that left is in none"
        }
        "admin" => "administrative calls are answered by the cluster's state, and keep its quorum",
        "etcd" => "no entry and no message harms a member that runs etcd",
        "recording" => "the recording of a member replays as the member ran",
        "version" => "the cluster's version falls only by a downgrade, which then holds",
        "compaction" => "a physical compaction is answered when its history is gone from the disk",
        "bounds" => "no queue and no message grows without bound",
        "liveness" | "leader" | "served" | "settled" => {
            "soon after the faults end, there is a leader, all clients are served, all members are \
             equal, and compacted history is removed"
        }
        "failover" => "a healthy cluster replaces a killed leader at once, and follows priorities",
        "prompt" => "a calm cluster responds in the time that its messages and syncs take",
        "rest" => "a cluster without calls has done its duties, and sends only heartbeats",
        "cause" => "each refusal, election, alarm and delay has a cause in the world",
        "kept" => "no acknowledged write is given up while a reachable machine has it",
        "at-rest" => "a cluster that is left alone does its duties, and equals a fresh copy",
        "replies" => "a member responds to each call once and in time",
        "catch-up" => "a turn that serves a call catches at most one watch up",
        "facts" => "the status and the metrics that a member publishes are true",
        "limits" => "members follow the settings that limit requests, responses and history",
        "fairness" => "a limit holds back only those who have reached it",
        "space" => "a member's own work never fills its disk, and a defragmentation frees space",
        "status" => "a member calls another one healthy only after recent news of it",
        "spin" | "watchdog" => "each step of a member ends, and a member without work rests",
        "snapshot" => "a member installs only a snapshot that it has received",
        "log-cut" => "a member keeps entries in its log until its store has them",
        "panic" => "no member panics, and the invariants in its code hold",
        "twin" => "a restart changes nothing: a member equals a twin that starts from its disk",
        "restore" => "a restore from the backup gives the state that was meant",
        "retention" => "a backup keeps every state that it has promised, and nothing that expired",
        "halt" | "start" => "a member stops only if its disk fails, and can start again",
        "" => "two runs of one seed are equal",
        _ => "no oracle objects",
    }
}

#[cfg(test)]
mod tests;
