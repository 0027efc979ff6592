//! The names of a backup's objects. They say enough to plan a restore from a listing of the bucket.
//!
//! An object is either a *segment*, with the changes of consecutive entries, or a *part* of a
//! *base*, which is a full copy of the store.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;

use crate::rng::mix;
use crate::schema::Progress;

/// The folder for one history of a cluster, under one encryption key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// Derived from the cluster's ID and from how the cluster began, or random if it branched off
    /// another timeline.
    pub id: u64,
    /// Identifies the key of its objects; 0 if they are not encrypted.
    pub key: u32,
}

/// Identifies the state after an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The entry's index.
    pub index: u64,
    /// The state's digest, a hash over all writes so far, combined with the entry's term.
    pub digest: u64,
}

/// A position with the revision and time by which users refer to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// The position.
    pub position: Position,
    /// The revision there.
    pub revision: i64,
    /// When the entry was applied, in milliseconds since 1970.
    pub time_ms: u64,
}

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Its folder.
    pub timeline: Timeline,
    /// The last entry that it covers.
    pub last: Point,
    /// Its kind.
    pub kind: Kind,
}

/// The kind of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A run of entries.
    Segment {
        /// The state before the first of them.
        after: Position,
    },
    /// A part of a base.
    Part {
        /// Distinguishes bases taken at the same entry, which can differ in how far each member's
        /// compaction has come.
        attempt: u32,
        /// Whether its writer knew of a gap before the base. A gap that is not marked so means that
        /// an object was lost.
        follows_gap: bool,
        /// Counts from 0.
        number: u32,
        /// Whether the base ends with it.
        is_last: bool,
    },
}

impl Position {
    pub(crate) fn of(progress: &Progress) -> Self {
        let metadata = &progress.metadata;
        Self { index: metadata.index.get(), digest: progress.digest ^ mix(metadata.term.get()) }
    }
}

impl Timeline {
    /// Reads the name of its folder.
    pub fn parse(text: &str) -> Option<Self> {
        let (id, key) = text.split_once('-').unwrap_or((text, "0"));
        Some(Self { id: hex(id)?, key: hex(key)?.try_into().ok()? })
    }
}

impl Name {
    /// Reads a path below the backup's URL. `None` if no member writes such a name.
    pub fn parse(path: &str) -> Option<Self> {
        let (timeline, file) = path.split_once('/')?;
        let (file, ending) = file.split_once('.')?;
        let words: Vec<&str> = file.split('-').collect();
        let [index, digest, revision, time_ms, first, second] = words[..] else { return None };
        let position = Position { index: index.parse().ok()?, digest: hex(digest)? };
        let last =
            Point { position, revision: revision.parse().ok()?, time_ms: time_ms.parse().ok()? };
        let kind = match ending {
            "segment" => {
                let after = Position { index: first.parse().ok()?, digest: hex(second)? };
                (after.index < position.index).then_some(Kind::Segment { after })?
            }
            _ => Kind::Part {
                attempt: hex(first.trim_end_matches('g'))?.try_into().ok()?,
                follows_gap: first.ends_with('g'),
                number: second.parse().ok()?,
                is_last: ending == "base",
            },
        };
        let name = Self { timeline: Timeline::parse(timeline)?, last, kind };
        (name.to_string() == path).then_some(name)
    }

    /// The state before a segment's first entry; `None` for a part of a base.
    pub const fn after(&self) -> Option<Position> {
        match self.kind {
            Kind::Segment { after } => Some(after),
            Kind::Part { .. } => None,
        }
    }

    /// The index of the last entry that it covers.
    pub const fn index(&self) -> u64 {
        self.last.position.index
    }
}

pub(super) fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key {
            0 => write!(f, "{:016x}", self.id),
            key => write!(f, "{:016x}-{key:08x}", self.id),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Point { position: Position { index, digest }, revision, time_ms } = self.last;
        write!(f, "{}/{index:012}-{digest:016x}-{revision}-{time_ms}-", self.timeline)?;
        match self.kind {
            Kind::Segment { after } => write!(f, "{}-{:016x}.segment", after.index, after.digest),
            Kind::Part { attempt, follows_gap, number, is_last } => {
                let gap = if follows_gap { "g" } else { "" };
                let ending = if is_last { "base" } else { "part" };
                write!(f, "{attempt:08x}{gap}-{number:06}.{ending}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_round_trips_with_and_without_a_key() {
        for timeline in [0, 0xab].map(|key| Timeline { id: 0xc1, key }) {
            assert_eq!(Timeline::parse(&timeline.to_string()), Some(timeline));
        }
    }

    #[test]
    fn position_depends_on_every_bit_of_the_digest() {
        let position = |digest| {
            let mut progress = Progress { digest, ..Progress::default() };
            progress.metadata.term.0 = 2;
            Position::of(&progress)
        };
        (0..64).for_each(|bit| assert_ne!(position(1 << bit), position(0), "bit {bit}"));
    }
}
