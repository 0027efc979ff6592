//! A *heartbeat* is a small object in the backup that says for which times the backup is complete,
//! and which cluster writes it. It is unrelated to Raft's heartbeats.
//!
//! ```text
//!   time   ---|==== leader a ====|--|==== leader b ====|-- jump --|==== leader b ====|--->
//!             first           last
//! ```
//!
//! Each leader writes one, and replaces it every few seconds. It covers a *period*: a time in which
//! one member led, and its clock neither jumped nor paused. So the times of the period's changes
//! are in order, and the cluster was idle between them. Nothing is known between periods.
//!
//! A bucket may limit the versions of an object, so a period's heartbeat is regularly renamed to
//! the next number. It still covers the whole period, and a restore ignores its earlier names.
//!
//! Invariant: in one history, a term has one writer, and its periods end before the first entry of
//! the next term. Heartbeats that break this come from copies of a cluster.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use prost::Message;

use super::bucket::{Bucket, Fault};
use super::name::{Name, Point, Position, Timeline, hex};
use super::owner::Owner;
use crate::schema::origin::Origin;

/// The folder of a timeline's heartbeats. The `0-` makes it sort before the objects in a listing.
pub(super) const HEARTBEATS: &str = "0-heartbeats";
/// The most heartbeats that a list keeps.
pub(super) const HEARTBEATS_MAX: usize = 1 << 16;
/// The most damaged objects that a heartbeat names.
pub(super) const NAMED_MAX: usize = 16;
/// The most ranges of uploaded entries that a heartbeat records.
const RUNS_MAX: usize = 16;

/// The name of a heartbeat. Those of one history are ordered as their periods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct HeartbeatName {
    /// Its folder.
    pub timeline: Timeline,
    /// The leader's term.
    pub term: u64,
    /// Distinguishes the leader's process from others.
    pub writer: u32,
    /// Counts the heartbeat names of that process from 1. Number 0 marks a *probe*, which only
    /// tests whether the bucket accepts writes.
    pub number: u32,
    /// The entry with which the period begins.
    pub index: u64,
}

/// A period, and what its leader knows of the timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// Its name.
    pub name: HeartbeatName,
    /// The state of the cluster when the period began, with that time.
    pub first: Point,
    /// The state at the latest time up to which the backup is complete, with that time.
    pub last: Point,
    /// The beginning of the timeline.
    pub origin: Origin,
    /// Objects that the leader has found damaged.
    pub damaged: Vec<Name>,
    /// The term of the period before, whose heartbeat may never have reached the bucket.
    pub(super) term_before: u64,
    /// The number of names that this period has had before.
    pub(super) renames: u32,
    /// The latest ranges of entries that this leader has uploaded. Each goes from the index before
    /// its first entry to the index of its last.
    pub(super) uploaded: Vec<Range<u64>>,
    /// The secrets and addresses of the cluster that writes. Earlier releases leave them unknown.
    pub(super) owner: Owner,
}

/// The body of a heartbeat. A point is its index, digest, revision and time.
#[derive(Clone, PartialEq, Message)]
struct HeartbeatBody {
    #[prost(fixed64, repeated, tag = "1")]
    first: Vec<u64>,
    #[prost(fixed64, repeated, tag = "2")]
    last: Vec<u64>,
    #[prost(message, optional, tag = "3")]
    origin: Option<Origin>,
    #[prost(string, repeated, tag = "4")]
    damaged: Vec<String>,
    #[prost(uint64, tag = "5")]
    term_before: u64,
    #[prost(uint32, tag = "6")]
    renames: u32,
    /// Two numbers for each run.
    #[prost(uint64, repeated, tag = "7")]
    uploaded: Vec<u64>,
    #[prost(message, required, tag = "8")]
    owner: Owner,
}

impl HeartbeatName {
    /// Reads a path below the backup's URL. `None` if no member writes such a name.
    pub fn parse(path: &str) -> Option<Self> {
        let (timeline, file) = path.split_once('/')?;
        let words: Vec<&str> = file.split_once('/')?.1.split(['-', '.']).collect();
        let [term, writer, number, index, _] = words[..] else { return None };
        let name = Self {
            timeline: Timeline::parse(timeline)?,
            term: term.parse().ok()?,
            writer: hex(writer)?.try_into().ok()?,
            number: number.parse().ok()?,
            index: index.parse().ok()?,
        };
        (name.to_string() == path).then_some(name)
    }

    pub(super) const fn is_probe(&self) -> bool {
        self.number == 0
    }
}

impl fmt::Display for HeartbeatName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timeline, term, writer, number, index } = self;
        write!(f, "{timeline}/{HEARTBEATS}/{term:06}-{writer:08x}-{number}-{index}.heartbeat")
    }
}

impl Heartbeat {
    /// Whether `name` is an earlier name of this heartbeat.
    pub(super) fn replaces(&self, name: HeartbeatName) -> bool {
        let number = self.name.number;
        HeartbeatName { number, ..name } == self.name
            && (number.saturating_sub(self.renames)..number).contains(&name.number)
    }

    /// Records that a segment was uploaded.
    pub(super) fn on_uploaded(&mut self, segment: &Name) {
        let Some(after) = segment.after().filter(|_| segment.timeline == self.name.timeline) else {
            return;
        };
        match self.uploaded.last_mut() {
            Some(run) if run.end == after.index => run.end = segment.index(),
            _ => self.uploaded.push(after.index..segment.index()),
        }
        if self.uploaded.len() > RUNS_MAX {
            self.uploaded.remove(0);
        }
    }

    pub(super) fn write(&self, bucket: &dyn Bucket) -> Result<(), Fault> {
        let numbers = |Point { position, revision, time_ms }| {
            [position.index, position.digest, revision.cast_unsigned(), time_ms].into()
        };
        let stored = HeartbeatBody {
            first: numbers(self.first),
            last: numbers(self.last),
            origin: Some(self.origin),
            damaged: self.damaged.iter().map(Name::to_string).collect(),
            term_before: self.term_before,
            renames: self.renames,
            uploaded: self.uploaded.iter().flat_map(|run| [run.start, run.end]).collect(),
            owner: self.owner.clone(),
        };
        bucket.put_heartbeat(&self.name, &stored.encode_to_vec())
    }

    /// Reads a heartbeat. `None` if it is missing or cannot be decoded.
    pub(super) fn read(bucket: &dyn Bucket, name: HeartbeatName) -> Result<Option<Self>, Fault> {
        let point = |numbers: Vec<u64>| {
            let [index, digest, revision, time_ms] = numbers.try_into().ok()?;
            let position = Position { index, digest };
            let revision = revision.cast_signed();
            Some(Point { position, revision, time_ms })
        };
        Ok(bucket.get_heartbeat(&name)?.and_then(|bytes| {
            let HeartbeatBody {
                first,
                last,
                origin,
                damaged,
                term_before,
                renames,
                uploaded,
                owner,
            } = HeartbeatBody::decode(bytes).ok()?;
            let damaged =
                damaged.iter().take(NAMED_MAX).filter_map(|path| Name::parse(path)).collect();
            let first = point(first)?;
            let last = point(last)?;
            let runs = uploaded.as_chunks::<2>().0.iter().take(RUNS_MAX);
            let origin = origin?;
            let uploaded = runs.map(|[after, last]| *after..*last).collect();
            Some(Self { name, first, last, origin, damaged, term_before, renames, uploaded, owner })
        }))
    }
}

/// The first point from which two copies of a cluster have written. The heartbeats are in order.
pub(super) fn mixed_from(heartbeats: &[Heartbeat]) -> Option<Point> {
    let conflict = |(earlier, later): (&Heartbeat, &Heartbeat)| {
        let is_conflict = match earlier.name.term == later.name.term {
            true => earlier.name.writer != later.name.writer,
            false => earlier.last.position.index >= later.first.position.index,
        };
        is_conflict.then_some(later.first)
    };
    heartbeats.iter().zip(heartbeats.iter().skip(1)).filter_map(conflict).min()
}
