//! Replays the recording of a real member: `quorate --record DIR`.
//!
//! A recording is a sequence of segments. Each has a file with the inputs of the member's `State`,
//! and may have a checkpoint, a copy of its store. An outline is a summary of the state's outputs,
//! and a digest is a hash over all its writes.
//!
//! ```text
//!   N.checkpoint --> store in memory --> State::open
//!   N.inputs     --> events ---------------> State --> outputs: outline and digest as recorded?
//!                                  store <-----'
//! ```
//!
//! A state that was recorded from its start repeats everything bit for bit, over all segments. If
//! the first segment is gone, a state is opened from a later checkpoint. It then lacks the earlier
//! requests, the watches and the leases' deadlines, so only its digest is compared.
//!
//! If values were hashed, substitutes take their place, and no digests are compared.
//!
//! Snapshots of the real store never change. Here, every snapshot is the same mutable store in
//! memory. This is safe because that store changes only right before the state gets the next
//! snapshot, and nothing reads an older one.

mod files;
mod member;
mod observations;

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate_core::member::Config;
use quorate_core::recording::events::{Beginning, Event};
use quorate_core::recording::{Applied, Reason, Records, Substitutes, Unreadable};
use quorate_core::storage::Rows;
use quorate_core::time::Time;

use crate::world::observe::Observation;
use files::Segment;
use member::ReplayedMember;

#[allow(deprecated)]
pub use crate::released::{Listener, Start};

/// A state that was opened, or whose store was replaced.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opening<'a> {
    /// The member's configuration.
    pub config: Config,
    /// The store.
    pub store: &'a Rows,
    /// The time on the member's clock.
    pub now: Time,
    /// That time in milliseconds since 1970.
    pub unix_ms: u64,
    /// Whether the state will repeat the recorded answers. Otherwise, no calls are observed.
    pub is_exact: bool,
}

impl<'a> Opening<'a> {
    /// A member's start at time 0.
    pub fn new(config: Config, store: &'a Rows) -> Self {
        Self { config, store, now: Time::ZERO, unix_ms: 0, is_exact: true }
    }
}

/// Receives the events of a replay.
pub trait ReplayObserver {
    /// Observations from now on do not continue those before.
    fn open(&mut self, opening: &Opening<'_>);

    /// Whether observations are wanted. Once this is false, it stays false until the next `open`.
    fn is_observing(&self) -> bool;

    /// Something happened, at this time on the member's clock.
    fn push(&mut self, at: Time, seen: Observation);
}

/// Where the state that replays a segment comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It was recorded from its start: everything is compared.
    Start,
    /// It was opened from this or an earlier checkpoint: digests are compared.
    Checkpoint,
    /// There is none, because the segment has no checkpoint that can be read, for this reason.
    Missing(String),
}

/// How a replay differs from the recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The state after an entry.
    State {
        /// As recorded.
        recorded: Option<Applied>,
        /// As replayed.
        replayed: Option<Applied>,
    },
    /// Answers, watch events or other outputs.
    Outputs,
}

/// Why the replay of a segment ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// All of it was replayed, without a difference.
    Equal,
    /// Its file can be read only up to here.
    Unreadable(Unreadable),
    /// The replayed state differs.
    Different(Difference),
}

/// The replay of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentReport {
    /// Name of its file of inputs.
    pub name: String,
    /// Beginning and end of what was replayed, in milliseconds since 1970.
    pub unix_ms: (u64, u64),
    /// The release that recorded it.
    pub release: String,
    /// Whether it has hashes in the place of values, and no digests.
    pub has_hashed_values: bool,
    /// Where the state came from.
    pub origin: Origin,
    /// Number of events.
    pub events: u64,
    /// The state at its end.
    pub applied: Applied,
    /// Why it ended.
    pub end: End,
    /// The last inputs and outputs.
    pub lines: Vec<String>,
}

/// Consecutive segments of a recording.
pub struct Recording(Vec<Segment>);

impl Recording {
    /// Finds all segments in a folder.
    pub fn open(folder: &Path) -> io::Result<Self> {
        files::segments(folder).map(Self)
    }

    /// Splits it into at most `count` recordings of similar length, which can be replayed at the
    /// same time. Each one after the first begins with a checkpoint.
    #[must_use]
    pub fn split(self, count: usize) -> Vec<Self> {
        let length = self.0.len().div_ceil(count.max(1));
        let mut all: Vec<Self> = Vec::new();
        for segment in self.0 {
            match all.last_mut() {
                Some(Self(last)) if last.len() < length || !segment.has_checkpoint() => {
                    last.push(segment);
                }
                _ => all.push(Self(vec![segment])),
            }
        }
        all
    }

    /// Replays the segments, and reports each. Ends after the first difference. Keeps the last
    /// `lines` inputs and outputs of each segment.
    pub fn replay_with(
        &self,
        lines: usize,
        observer: &mut dyn ReplayObserver,
        report: &mut dyn FnMut(SegmentReport),
    ) -> io::Result<()> {
        let mut replay = Replay { member: None, substitutes: None, lines, observer };
        for segment in &self.0 {
            let outcome = replay.segment(segment)?;
            let is_different = matches!(outcome.end, End::Different(_));
            if outcome.end != End::Equal {
                replay.member = None;
            }
            report(outcome);
            if is_different {
                break;
            }
        }
        Ok(())
    }
}

/// The state of a replay between two segments.
struct Replay<'a> {
    member: Option<ReplayedMember>,
    /// `None` if the member's values are not hashed.
    substitutes: Option<Substitutes>,
    lines: usize,
    observer: &'a mut dyn ReplayObserver,
}

impl Replay<'_> {
    fn segment(&mut self, segment: &Segment) -> io::Result<SegmentReport> {
        let name = segment.name();
        let mut outcome = SegmentReport {
            name: name.clone(),
            unix_ms: (0, 0),
            release: String::new(),
            has_hashed_values: false,
            origin: Origin::Start,
            events: 0,
            applied: Applied::default(),
            end: End::Equal,
            lines: Vec::new(),
        };
        let (begin, records) = match open(segment.inputs()?) {
            Ok(opened) => opened,
            // A member that is killed at once leaves such a file. Those after it are whole.
            Err(error @ (Unreadable::Torn(_) | Unreadable::Damaged(_))) => {
                self.member = None;
                outcome.origin = Origin::Missing(error.to_string());
                return Ok(outcome);
            }
            Err(error) => return Err(io::Error::other(format!("{name}: {error}"))),
        };
        outcome.unix_ms = (begin.unix_ms, begin.unix_ms);
        outcome.release.clone_from(&begin.release);
        outcome.has_hashed_values = begin.has_hashed_values;
        if let Err(why) = self.enter(segment, &begin) {
            outcome.origin = Origin::Missing(why);
        }
        let Some(member) = &mut self.member else { return Ok(outcome) };
        if !member.is_exact() {
            outcome.origin = Origin::Checkpoint;
        }
        member.keep_lines(self.lines);
        for record in records {
            let record = record.and_then(|record| files::fill(record, &mut self.substitutes));
            match record.and_then(|record| feed(member, record, self.observer, &mut outcome.events))
            {
                Ok(None) => {}
                Ok(Some(difference)) => outcome.end = End::Different(difference),
                Err(error) => outcome.end = End::Unreadable(error),
            }
            if outcome.end != End::Equal {
                break;
            }
        }
        outcome.unix_ms.1 = begin.unix_ms + member.now().0.saturating_sub(begin.now) / 1_000_000;
        outcome.applied = member.applied();
        outcome.lines = member.take_lines();
        Ok(outcome)
    }

    /// Brings the member to the beginning of a segment. The error says why there is none.
    fn enter(&mut self, segment: &Segment, begin: &Beginning) -> Result<(), String> {
        if begin.reason() == Reason::Continued && self.member.is_some() {
            return Ok(());
        }
        let running = self.member.take().filter(|_| begin.reason() == Reason::Installed);
        if running.is_none() {
            self.substitutes = begin.has_hashed_values.then(Substitutes::default);
        }
        let store = segment.checkpoint(&mut self.substitutes)?;
        let mut opening = Opening::new(begin.config.clone().into(), &store);
        opening.now = Time(begin.now);
        opening.unix_ms = begin.unix_ms;
        opening.is_exact = begin.reason() == Reason::Started
            || running.as_ref().is_some_and(ReplayedMember::is_exact);
        self.observer.open(&opening);
        self.member = Some(match running {
            Some(mut running) => {
                running.install(begin, store, self.observer);
                running
            }
            None => {
                let opened = ReplayedMember::open(begin, store, self.observer);
                opened.map_err(|fault| fault.what)?
            }
        });
        Ok(())
    }
}

/// Reads the first record of a file of inputs. The others follow.
fn open(file: Bytes) -> Result<(Beginning, Records), Unreadable> {
    let mut records = Records::open(file)?;
    let first = records.next().ok_or(Unreadable::Torn(records.offset()))??;
    Ok((files::decode(first)?, records))
}

/// Feeds the events of a record until one differs.
fn feed(
    member: &mut ReplayedMember,
    mut record: Bytes,
    observer: &mut dyn ReplayObserver,
    events: &mut u64,
) -> Result<Option<Difference>, Unreadable> {
    while !record.is_empty() {
        let event: Event = files::decode_next(&mut record)?;
        *events += 1;
        let difference = member.feed(event, observer)?;
        if difference.is_some() {
            return Ok(difference);
        }
    }
    Ok(None)
}
