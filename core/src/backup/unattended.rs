//! The rules of a restore that nobody attends, as with `--restore-from`.
//!
//! ```text
//!   a -------------|                   the settings that restored b still name this state of a,
//!          '---- b ---------|          but b has the writes since
//! ```
//!
//! Settings outlive the restore for which they were made. So a state is restored in place of a
//! later timeline only if they name that timeline as given up. The restore begins a still later
//! one, so the same settings never give up a second cluster.

use alloc::vec::Vec;

use super::contents::{Contents, HEARTBEAT_GRACE_MS, Wanted};
use super::inventory::{Inventory, Unclear};
use super::name::{Point, Timeline};

/// The time in which a running cluster writes a heartbeat, also if it has to elect a leader.
pub const SILENCE_MS: u64 = HEARTBEAT_GRACE_MS + 2_000;

/// The time in which a follower that works has applied what its leader has uploaded.
const LAG_MS_MAX: u64 = 2_000;

/// The state that the settings ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The state.
    pub wanted: Wanted,
    /// Its timeline, if they name one.
    pub timeline: Option<Timeline>,
    /// The ID of the latest timeline whose writes may be left behind.
    pub given_up: Option<u64>,
}

/// The reason why nothing is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// No timeline or several could be meant.
    Unclear(Unclear),
    /// A restore would leave the writes of a later timeline behind.
    Superseded {
        /// The timeline that the settings lead to.
        chosen: Timeline,
        /// The latest one.
        later: Timeline,
        /// The last state of that.
        last: Point,
        /// Whether the source has that state. Otherwise only the destination has.
        is_in_source: bool,
    },
}

/// Chooses the timeline to restore. `destination` is the content of `--backup-url`: the same as
/// `source`, that of another location, or empty.
///
/// [`Contents::find`] then refuses a state behind a lost or damaged object.
pub fn choose(
    request: Request,
    source: &Inventory,
    destination: &Inventory,
) -> Result<Timeline, Obstacle> {
    let chosen = match request.timeline {
        Some(named) => named,
        None => source.choose(request.wanted).map_err(Obstacle::Unclear)?,
    };
    let Some(own) = source.timelines.get(&chosen) else {
        return Err(Obstacle::Unclear(Unclear::Absent(chosen.id)));
    };
    let is_later = |(timeline, other): &(&Timeline, &Contents)| {
        if timeline.id == chosen.id {
            // A cluster keeps its timeline when its backup gets another location or key.
            let is_ahead = other.last().position.index > own.last().position.index;
            return is_ahead && request.wanted == Wanted::Newest;
        }
        match other.origin().map(|origin| origin.parent) {
            Some(0) => false,
            Some(parent) if parent == chosen.id => true,
            // The timelines in between may have been removed, so descent is not required.
            _ => beginning(other) > beginning(own),
        }
    };
    let all = source.timelines.iter().chain(&destination.timelines);
    let latest = all.filter(is_later).max_by_key(|(_, other)| (beginning(other), other.last()));
    let Some((&later, contents)) = latest else { return Ok(chosen) };
    if request.given_up == Some(later.id) {
        return Ok(chosen);
    }
    let last = contents.last();
    let is_in_source = source.timelines.get(&later).is_some_and(|copy| copy.last() >= last);
    Err(Obstacle::Superseded { chosen, later, last, is_in_source })
}

/// Orders timelines. Each restore raises the revision beyond all others, whatever the clocks say.
fn beginning(contents: &Contents) -> (i64, u64) {
    match contents.origin() {
        Some(origin) => (origin.first_revision, origin.time_ms),
        None => (contents.first().revision, contents.first().time_ms),
    }
}

/// The ends of the timelines in `destination` whose cluster a restore of `chosen` replaces. If they
/// move within [`SILENCE_MS`], that cluster runs elsewhere. No two clocks are compared.
pub fn replaced_ends(request: Request, chosen: Timeline, destination: &Inventory) -> Vec<Point> {
    let is_replaced = |id: u64| id == chosen.id || Some(id) == request.given_up;
    let replaced = destination.timelines.iter().filter(|(timeline, _)| is_replaced(timeline.id));
    replaced.map(|(_, contents)| contents.last()).collect()
}

/// The end of this timeline, if its cluster has gone on without a member that is at `revision`.
/// A restore then keeps writes that a recovery of that member would lose.
pub fn end_beyond(backup: &Inventory, timeline: u64, revision: i64) -> Option<Point> {
    let mut own = backup.timelines.iter().filter(|(other, _)| other.id == timeline);
    own.find_map(|(_, contents)| {
        let ends = contents.objects.iter().map(|object| object.name.last);
        let missed_ms = ends.filter(|end| end.revision > revision).map(|end| end.time_ms).min()?;
        Some(contents.last()).filter(|last| last.time_ms > missed_ms.saturating_add(LAG_MS_MAX))
    })
}
