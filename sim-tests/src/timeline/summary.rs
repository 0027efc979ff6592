//! Tells a failure in about ten lines: the events that lead to it, what must hold, and what came
//! instead.
//!
//! The violation names calls, entries, revisions, leases or members. Events that concern these, or
//! the same keys, matter most. Faults and elections fill up the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_core::storage::EntryKind;
use quorate_io_sim::world::Plan;
use serde::Serialize;

use super::events::{Event, EventLog, Kind, Written};
use super::faults;
use super::labels::{Names, relabel};
use super::subjects::{Keys, Subject, named_in};
use crate::failure::Failure;

/// Maximum number of events in a summary.
const EVENTS_MAX: usize = 9;

/// Maximum number of events of the same kind that begin with the same word.
const ALIKE_MAX: usize = 3;

/// Weight from which on the violation is about an event, and not just about its member or term.
const CENTRAL: usize = 300;

/// Oracles that check a run at its end. The others end it with their objection.
const CHECK_AT_THE_END: [&str; 4] = ["linear", "watch", "locks", "restore"];

/// Maximum number of characters of a request and of its result in a line of text.
const LINE_CHARS_MAX: usize = 90;
/// The same for the event that the violation is about.
const TARGET_CHARS_MAX: usize = 400;

/// A failure in words. `Display` writes it as text.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// The events that lead to the failure, in order.
    events: Vec<Event>,
    /// Number of all events.
    events_all: usize,
    /// Label and text: the setup, faults that strike all the time, the rule, and what was wrong.
    facts: Vec<(&'static str, String)>,
}

impl Summary {
    /// Summarizes the failure of a run, which had a plan if it was simulated.
    #[must_use]
    pub fn new(plan: Option<&Plan>, log: &EventLog, failure: &Failure, ended_at: u64) -> Self {
        let objection = failure.objection();
        let mut subjects = named_in(objection);
        if failure.oracle == "panic" {
            let members = subjects.clone().into_iter().filter_map(|subject| match subject {
                Subject::Member(member) => log.next_entry(member),
                _ => None,
            });
            subjects.extend(members.map(Subject::Entry));
        }
        let mut events = all_events(plan, log, ended_at);
        events.extend(writes(&log.written, &subjects));
        events.sort_by_key(|event| event.at);
        let events_all = events.len();
        let random_faults = plan.map(|plan| faults::random_faults(&plan.fault_profile));
        let random_faults = random_faults.unwrap_or_default();
        let mut facts = Vec::new();
        if !log.setup.is_empty() {
            facts.push(("Setup", log.setup.join(", ")));
        }
        if !random_faults.is_empty() {
            facts.push(("All the time", random_faults.join(", ")));
        }
        let rule = rule(failure.oracle).to_owned();
        let (due, came) = compare(objection);
        match due {
            Some(due) => facts.extend([("Rule", rule), ("Expected", due)]),
            None => facts.push(("Expected", rule)),
        }
        facts.push(("Instead", came.to_owned()));
        Self { events: choose(events, &subjects, failure.oracle), events_all, facts }
    }

    /// Names members and leases as `etcdctl` does.
    pub(super) fn relabel(&mut self, names: &Names) {
        self.events.iter_mut().for_each(|event| event.relabel(names));
        self.facts.iter_mut().for_each(|(_, text)| relabel(text, names));
    }

    /// The end of the event that the violation is about.
    pub(super) fn target_end(&self) -> Option<u64> {
        self.events.iter().find(|event| event.is_target).map(|event| event.to.unwrap_or(event.at))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.events.iter().map(|event| event.who.chars().count()).max().unwrap_or(0);
        for Event { at, who, what, result, full, is_target, .. } in &self.events {
            let sign = if *is_target { '>' } else { ' ' };
            let arrow = if result.is_empty() { "" } else { " -> " };
            let seconds = format!("{}.{:03}", at / 1_000_000, at / 1_000 % 1_000);
            if *is_target && !full.is_empty() {
                let full = shortened(&full.replace('\n', " "), TARGET_CHARS_MAX);
                writeln!(f, "{sign}{seconds:>8} s  {who:<width$}  {full}")?;
                continue;
            }
            let [what, result] = [what, result].map(|text| shortened(text, LINE_CHARS_MAX));
            writeln!(f, "{sign}{seconds:>8} s  {who:<width$}  {what}{arrow}{result}")?;
        }
        let facts = self
            .facts
            .iter()
            .map(|(label, text)| format!("{label:>12}: {}", shortened(text, TARGET_CHARS_MAX)));
        f.write_str(&facts.collect::<Vec<_>>().join("\n"))
    }
}

/// Events that were observed, and timed faults that no member notices by itself.
pub(super) fn all_events(plan: Option<&Plan>, log: &EventLog, ended_at: u64) -> Vec<Event> {
    let Some(plan) = plan else { return log.events.clone() };
    let noun = if plan.member_changes.is_empty() { "member " } else { "machine " };
    let timed =
        plan.faults.iter().filter(|it| it.at <= ended_at && !faults::is_observed(&it.fault));
    let timed = timed.map(|timed_fault| {
        let what = faults::sentence(&timed_fault.fault, noun);
        Event::new(timed_fault.at / 1_000, Kind::Fault, "fault".to_owned(), what)
    });
    let mut events: Vec<_> = log.events.iter().cloned().chain(timed).collect();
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
        let (index, term) = (write.entry.index, write.entry.term);
        let content = match write.entry.kind {
            EntryKind::Normal => super::requests::entry_words(&write.entry.data),
            EntryKind::ConfChange | EntryKind::ConfChangeV2 => "a membership change".to_owned(),
        };
        let what = format!("writes entry {index} of term {term}: {content}");
        let mut event = Event::new(write.at, Kind::Member, format!("member {member}"), what);
        event.subjects.extend([subject, Subject::Member(member.0), Subject::Term(term.0)]);
        events.push((write, event));
    }
    events.into_iter().map(|(_, event)| event).collect()
}

/// The events that matter most, in order of time.
fn choose(mut events: Vec<Event>, subjects: &BTreeSet<Subject>, oracle: &str) -> Vec<Event> {
    let named = |event: &Event| -> usize {
        event.subjects.intersection(subjects).map(|subject| weight(*subject)).sum()
    };
    let mut subjects_nearby = BTreeSet::new();
    let target = events.iter().max_by_key(|event| (named(event), event.at));
    if let Some(target) = target.filter(|target| named(target) >= CENTRAL).cloned() {
        let is_checked_later = CHECK_AT_THE_END.contains(&oracle);
        let end = if is_checked_later { target.to.unwrap_or(target.at) } else { u64::MAX };
        // Later events are no cause, and neither are other watches.
        events.retain(|event| {
            let is_other = target.kind == Kind::Watch && is_other_watch(event, &target);
            event.at <= end && !is_other
        });
        for event in &mut events {
            event.is_target =
                (event.row, event.at, &event.what) == (target.row, target.at, &target.what);
        }
        subjects_nearby = target.subjects;
    }
    let keys: Vec<Keys> = events
        .iter()
        .filter(|event| named(event) >= CENTRAL)
        .flat_map(|event| event.keys.clone())
        .take(100)
        .collect();
    let count = events.len().max(1);
    let weights = events.iter().enumerate().map(|(place, event)| {
        let shares_key = event.keys.iter().any(|key| keys.iter().any(|other| key.overlap(other)));
        let is_nearby = event.subjects.iter().any(|subject| {
            matches!(subject, Subject::Member(_)) && subjects_nearby.contains(subject)
        });
        let nearby = match event.kind {
            Kind::Write if shares_key => 300,
            Kind::Read | Kind::Watch if shares_key => 50,
            Kind::Fault | Kind::Member if is_nearby => 150,
            _ => 0,
        };
        // Among equals, the latest matter most.
        (named(event) + nearby + importance(event.kind, oracle) + 200 * place / count, place)
    });
    let mut weights: Vec<_> = weights.collect();
    weights.sort_unstable_by(|a, b| b.cmp(a));
    let mut alike = BTreeMap::<_, usize>::new();
    let mut places: Vec<_> = weights.iter().map(|(_, place)| *place).collect();
    places.retain(|place| {
        let event = &events[*place];
        let count = alike.entry((event.kind, event.what.split(' ').next())).or_default();
        *count += 1;
        let is_enough = *count > ALIKE_MAX && event.kind != Kind::Auth;
        event.is_target || !is_enough && (event.kind != Kind::Minor || named(event) >= CENTRAL)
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
        Subject::Term(_) => 100,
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

/// What was due, if the violation says it, and what came instead: "the revision is 5, should be 7"
/// becomes "the revision is 7".
fn compare(objection: &str) -> (Option<String>, &str) {
    let Some((came, due)) = objection.rsplit_once(", should be ") else { return (None, objection) };
    let subject = came.rsplit_once(" is ").map(|(subject, _)| subject);
    let subject = subject.map(|subject| subject.rsplit(": ").next().unwrap_or(subject));
    (Some(subject.map_or_else(|| due.to_owned(), |subject| format!("{subject} is {due}"))), came)
}

fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}..", &text[..end]),
        None => text.to_owned(),
    }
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
        "snapshot" => "a member installs only a snapshot that it has received",
        "log-cut" => "a member keeps entries in its log until its store has them",
        "panic" => "no member panics",
        "halt" | "start" => "a member stops only if its disk fails, and can start again",
        "" => "two runs of one seed are equal",
        _ => "no oracle objects",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at: u64, kind: Kind, subject: Subject, what: &str) -> Event {
        let mut event = Event::new(at, kind, "client 1".to_owned(), what.to_owned());
        event.subjects.insert(subject);
        event
    }

    #[test]
    fn the_named_call_writes_to_its_key_and_faults_make_the_summary() {
        let key = |key: &'static str| Keys(key.into(), "".into());
        let mut events: Vec<Event> =
            (0..50).map(|at| event(at, Kind::Read, Subject::Call(at), "get other")).collect();
        events[10] = event(10, Kind::Write, Subject::Call(10), "put k");
        events[10].keys.push(key("k"));
        events[20] = event(20, Kind::Fault, Subject::Member(1), "loses power");
        events[30].what = "get k".to_owned();
        events[30].keys.push(key("k"));
        events[40] = event(40, Kind::Write, Subject::Call(40), "put k later");
        events[40].keys.push(key("k"));
        let chosen = choose(events, &BTreeSet::from([Subject::Call(30)]), "linear");
        let words = ["put k", "loses power", "get k"];
        let has = |word: &&str| chosen.iter().any(|event| event.what == **word);
        assert!(words.iter().all(has), "{chosen:?}");
        assert_eq!(chosen.len(), 2 + ALIKE_MAX, "not more of the same kind");
        let last = chosen.last().expect("nine events");
        assert_eq!((last.what.as_str(), last.is_target), ("get k", true));
    }

    #[test]
    fn a_restart_between_an_entry_and_the_objection_to_it_is_told() {
        let events = vec![
            event(1, Kind::Write, Subject::Entry(10), "put k"),
            event(2, Kind::Fault, Subject::Member(1), "loses power"),
        ];
        let subjects = BTreeSet::from([Subject::Entry(10), Subject::Member(1)]);
        assert_eq!(choose(events.clone(), &subjects, "agreement").len(), 2);
        assert_eq!(choose(events, &subjects, "linear").len(), 1);
    }

    #[test]
    fn a_violation_says_what_was_due() {
        let (due, came) = compare("operation 7 (Put): response 0: revision is 5, should be 7");
        assert_eq!(due.as_deref(), Some("revision is 7"));
        assert_eq!(came, "operation 7 (Put): response 0: revision is 5");
        assert_eq!(compare("term 2 has two leaders"), (None, "term 2 has two leaders"));
    }
}
