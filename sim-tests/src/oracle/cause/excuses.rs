//! Records until when each kind of bad outcome is excused at each member, on each link and in the
//! whole cluster.
//!
//! A cause (usually a fault) excuses an effect (a delay, a refusal, an election) if a row of `ROWS`
//! says so. The effect is then no violation while the cause holds, and for that row's time
//! afterwards.

use std::collections::BTreeMap;
use std::fmt;

use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};

use super::table::{Cause, EFFECTS, Effect, ROWS, Span};
use crate::oracle::liveness::Pace;

/// A violation's message names at most this many past causes, and none that is older than
/// `NAMED_AGE_MAX`.
const NAMED_MAX: usize = 6;
const NAMED_AGE_MAX: Duration = Duration::from_secs(3);

/// The part of the simulated cluster that a cause concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Cluster,
    Member(MemberId),
    /// Both directions between two members, the lower ID first.
    Link(MemberId, MemberId),
}

impl Place {
    pub(super) fn link(one: MemberId, other: MemberId) -> Self {
        Self::Link(one.min(other), one.max(other))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("in the cluster"),
            Self::Member(member) => write!(f, "at {member}"),
            Self::Link(one, other) => write!(f, "between {one} and {other}"),
        }
    }
}

/// Turns the members' timers into the simulator's time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timers {
    pub(super) pace: Pace,
    pub(super) heartbeat_interval: Duration,
    pub(super) request_timeout: Duration,
    /// The messages and syncs that may come before a timer begins.
    pub(super) lead_time: Duration,
}

impl Timers {
    fn on_clock(&self, span: Span) -> Duration {
        match span {
            Span::Zero => Duration::ZERO,
            Span::Heartbeats(count) => count * self.heartbeat_interval,
            Span::Elections(count) => count * self.pace.election_timeout,
            Span::Millis(count) => Duration::from_millis(count),
            Span::RequestTimeout => self.request_timeout,
        }
    }

    pub(super) fn longest(&self, span: Span) -> Duration {
        match span {
            Span::Zero => Duration::ZERO,
            _ => self.pace.longest(self.on_clock(span)) + self.lead_time,
        }
    }

    pub(super) fn shortest(&self, span: Span) -> Duration {
        self.pace.shortest(self.on_clock(span))
    }
}

/// The causes at one place.
#[derive(Debug, Default)]
struct Record {
    /// The causes that hold until further notice, one bit each.
    lasting: u64,
    /// The latest end of each other cause.
    ends: BTreeMap<Cause, Time>,
    /// The time until which the causes in `ends` excuse each effect.
    until: [Time; EFFECTS],
}

/// The causes so far.
#[derive(Debug, Default)]
pub(super) struct Excuses {
    records: BTreeMap<Place, Record>,
    /// For each row of `ROWS`, how long it still excuses its effects after its cause has ended.
    lingers: Vec<Duration>,
    /// The causes of each effect, one bit each.
    causes: [u64; EFFECTS],
}

const fn bit(cause: Cause) -> u64 {
    1 << cause as u32
}

impl Excuses {
    pub(super) fn new(timers: &Timers) -> Self {
        let mut causes = [0; EFFECTS];
        for (cause, effects, _) in ROWS {
            effects.iter().for_each(|effect| causes[*effect as usize] |= bit(*cause));
        }
        let lingers = ROWS.iter().map(|(_, _, span)| timers.longest(*span)).collect();
        Self { records: BTreeMap::new(), lingers, causes }
    }

    /// Notes a cause that holds from now until `end`.
    pub(super) fn note(&mut self, place: Place, cause: Cause, end: Time) {
        let record = self.records.entry(place).or_default();
        let latest = record.ends.entry(cause).or_default();
        *latest = end.max(*latest);
        let rows = ROWS.iter().zip(&self.lingers).filter(|(row, _)| row.0 == cause);
        for ((_, effects, _), linger) in rows {
            for effect in *effects {
                let until = &mut record.until[*effect as usize];
                *until = (end + *linger).max(*until);
            }
        }
    }

    /// Notes whether a cause holds from now on.
    pub(super) fn set(&mut self, now: Time, place: Place, cause: Cause, holds: bool) {
        let record = self.records.entry(place).or_default();
        if holds {
            record.lasting |= bit(cause);
        } else if record.lasting & bit(cause) != 0 {
            record.lasting &= !bit(cause);
            self.note(place, cause, now);
        }
    }

    /// The time until which the causes at one place excuse an effect.
    pub(super) fn until(&self, place: Place, effect: Effect) -> Time {
        let Some(record) = self.records.get(&place) else { return Time::ZERO };
        match record.lasting & self.causes[effect as usize] {
            0 => record.until[effect as usize],
            _ => Time::FAR,
        }
    }

    /// Lists the newest causes for a violation's message, to help find a missing row of the table.
    pub(super) fn describe(&self, now: Time, matters: impl Fn(MemberId) -> bool) -> String {
        let mut all = Vec::new();
        let records = self.records.iter().filter(|(place, _)| match **place {
            Place::Cluster => true,
            Place::Member(member) => matters(member),
            Place::Link(one, other) => matters(one) && matters(other),
        });
        for (place, record) in records {
            let mut ends = record.ends.clone();
            let lasting = ROWS.iter().filter(|row| record.lasting & bit(row.0) != 0);
            ends.extend(lasting.map(|row| (row.0, now)));
            // These two are normal conditions and not faults.
            ends.retain(|cause, _| !matches!(cause, Cause::NoWatchers | Cause::RulesOfEtcd));
            all.extend(ends.into_iter().map(|(cause, end)| (now.since(end), cause, place)));
        }
        all.sort_unstable();
        let text = |(age, cause, place): &(Duration, Cause, &Place)| match age.as_millis() {
            0 => format!("{} {place}, now", in_words(*cause)),
            ms => format!("{} {place}, until {ms} ms before", in_words(*cause)),
        };
        all.retain(|(age, ..)| *age <= NAMED_AGE_MAX);
        if all.is_empty() {
            return String::new();
        }
        let texts = Vec::from_iter(all.iter().take(NAMED_MAX).map(text));
        format!("\n  (these do not excuse it: {})", texts.join("; "))
    }
}

/// `SlowLog` becomes `slow log`.
fn in_words(cause: Cause) -> String {
    let mut words = String::new();
    for letter in format!("{cause:?}").chars() {
        words.extend((letter.is_uppercase() && !words.is_empty()).then_some(' '));
        words.push(letter.to_ascii_lowercase());
    }
    words
}
