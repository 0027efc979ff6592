//! The events that made the state wrong, which may come long before the check that fails.
//!
//! Replays first look for the [onset](find_first_error) of a wrong state. Some checks cannot be
//! made earlier, because they need a cluster at rest. For those, the plan is cut earlier and
//! earlier.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use quorate_core::ids::MemberId;
use quorate_io_sim::world::first_error::{FirstError, find_first_error};
use quorate_io_sim::world::{Plan, Schedule};

use super::dumps::reword;
use super::events::{Event, Kind, Written};
use super::requests::content_words;
use super::subjects::{Subject, named_in};
use crate::failure::{Account, Failure, check_schedule, observe_schedule};
use crate::scenario::Scenario;

/// A plan with more faults and calls is not shrunk, and its replays would take too long.
const PLANNED_MAX: usize = 100;
/// Maximum number of events that are marked as the origin.
const MARKED_MAX: usize = 3;
const SECOND: u64 = 1_000_000_000;

/// Where a failure comes from.
#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// A check of the state fails from the end of these times on, which are in microseconds.
    State { times: RangeInclusive<u64>, entries: Vec<u64>, member: Option<u64>, what: String },
    /// The run fails only if its plan goes on up to this time.
    Planned { at: u64 },
}

/// Like [`observe_schedule`]. If a small schedule fails, further runs find the events that made
/// its state wrong, which the summary then shows.
pub fn explain<S: Scenario>(schedule: &Schedule, lines: usize) -> Account {
    let mut account = observe_schedule::<S>(schedule, lines);
    account.events.origin = account.failure.as_ref().and_then(|found| find::<S>(schedule, found));
    account
}

fn find<S: Scenario>(schedule: &Schedule, failure: &Failure) -> Option<Origin> {
    let times = planned_times(&schedule.plan);
    let failed_at = failure.at()?;
    if times.len() > PLANNED_MAX {
        return None;
    }
    let suspect = named_in(failure.objection()).iter().find_map(Subject::member).map(MemberId);
    if let Some(first_error) = find_first_error(schedule, &S::factory, failed_at, suspect) {
        return Some(first_error.into());
    }
    if failed_at <= schedule.plan.shape.seconds.saturating_mul(SECOND) {
        return None;
    }
    let fails = |changed: &Schedule| {
        check_schedule::<S>(changed, true, 0).1.is_some_and(|found| found.resembles(failure))
    };
    // A race needs calls that only shift its timing, and those are no origin.
    let mut with_other_seed = schedule.clone();
    with_other_seed.plan.seed ^= 1;
    if !fails(&with_other_seed) {
        return None;
    }
    let passing = times.partition_point(|end| !fails(&cut_before(schedule, *end)));
    Some(Origin::Planned { at: times[..passing].last()? / 1_000 })
}

/// The times of all faults and calls, in order.
fn planned_times(plan: &Plan) -> Vec<u64> {
    let mut times = Vec::from_iter(plan.faults.iter().map(|fault| fault.at));
    times.extend(plan.client_calls.iter().map(|call| call.at));
    times.extend(plan.member_changes.iter().map(|change| change.at));
    times.extend(plan.auth_changes.iter().map(|change| change.at));
    times.sort_unstable();
    times
}

fn cut_before(schedule: &Schedule, end: u64) -> Schedule {
    let mut cut = schedule.clone();
    cut.plan.faults.retain(|fault| fault.at < end);
    cut.plan.client_calls.retain(|call| call.at < end);
    cut.plan.member_changes.retain(|change| change.at < end);
    cut.plan.auth_changes.retain(|change| change.at < end);
    cut
}

impl From<FirstError> for Origin {
    fn from(FirstError { times, entries, member, what, .. }: FirstError) -> Self {
        Self::State {
            times: times.start() / 1_000..=times.end() / 1_000,
            entries: entries.collect(),
            member: member.map(MemberId::get),
            what: reword(&what),
        }
    }
}

impl Origin {
    /// One sentence for the facts of a summary.
    pub(super) fn sentence(&self) -> String {
        match self {
            Self::State { times, entries, what, .. } => {
                let after = match entries[..] {
                    [] => String::new(),
                    [only] => format!(", after entry {only}"),
                    [first, .., last] => format!(", after entries {first} to {last}"),
                };
                format!("from {} s on{after}: {what}", seconds(*times.end()))
            }
            Self::Planned { at } => {
                format!("the run passes if its schedule ends before the line at {} s", seconds(*at))
            }
        }
    }

    /// Marks the events of the origin, which are in order of time, and adds those of its entries.
    pub(super) fn highlight(&self, events: &mut Vec<Event>, written: &[Written]) {
        let (times, entries, member) = match self {
            Self::State { times, entries, member, .. } => (times, entries, *member),
            Self::Planned { at } => {
                // A call may have to wait for its client's last one.
                let first = events.iter_mut().find(|event| event.at >= *at);
                return first.into_iter().for_each(|event| event.is_origin = true);
            }
        };
        let subjects = BTreeSet::from_iter(member.map(Subject::Member));
        let who = member.map_or_else(|| "cluster".to_owned(), |id| format!("member {id:x}"));
        let at = *times.end();
        let added = |what| Event {
            is_origin: true,
            subjects: subjects.clone(),
            ..Event::new(at, Kind::Member, who.clone(), what)
        };
        let last_entries = &entries[entries.len().saturating_sub(MARKED_MAX)..];
        let applies = Vec::from_iter(last_entries.iter().filter_map(|index| {
            let mut own =
                written.iter().filter(|write| member.is_none_or(|id| id == write.member.0));
            let write = own.rfind(|write| write.at <= at && write.entry.index.get() == *index)?;
            Some(added(format!("applies entry {index}: {}", content_words(&write.entry))))
        }));
        // Beside an entry, the calls and responses of that time are mostly its effects.
        let is_candidate = |event: &&mut Event| {
            (times.contains(&event.at) || times.contains(&event.end()))
                && event.subjects.is_superset(&subjects)
                && (applies.is_empty() || matches!(event.kind, Kind::Fault | Kind::Member))
        };
        let others = events.iter_mut().rev().filter(is_candidate).take(MARKED_MAX - applies.len());
        others.for_each(|event| event.is_origin = true);
        events.extend(applies);
        if !events.iter().any(|event| event.is_origin) {
            events.push(added("becomes wrong at a timer, a message or a sync".to_owned()));
        }
        events.sort_by_key(|event| event.at);
    }
}

/// A time in microseconds as `12.345`.
pub(super) fn seconds(at: u64) -> String {
    format!("{}.{:03}", at / 1_000_000, at / 1_000 % 1_000)
}
