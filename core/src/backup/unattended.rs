//! Decides what an unattended restore, as with `--restore-from`, may restore.
//!
//! A *timeline* is the backup of one history of a cluster; each restore begins a new one. Its
//! *owner* is the secret and the addresses of the cluster that writes it.
//!
//! ```text
//!   a -------------|                   the settings that restored b still name this state of a,
//!          '---- b ---------|          but b has the writes since
//! ```
//!
//! Settings outlive the restore for which they were made. So an older state replaces a later
//! timeline only if the settings name that timeline as *given up*. The restore then begins a still
//! later timeline, so the same settings never discard the writes of a second cluster.
//!
//! A later timeline of another owner belongs to a copy if the chosen timeline was still written
//! after the later one began. Otherwise it may also be the same cluster on new machines, and only
//! the operator can tell.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::contents::{Contents, HEARTBEAT_GRACE_MS, Wanted};
use super::inventory::{Inventory, Unclear};
use super::name::{Point, Timeline};
use super::neighbours::Successor;
use super::owner::Owner;
use crate::schema::origin::Cause;

/// A running cluster writes a heartbeat object within this time, even if it has to elect a leader.
pub const SILENCE_MS: u64 = HEARTBEAT_GRACE_MS + 2_000;

/// A healthy follower applies what its leader has uploaded within this time.
const LAG_MS_MAX: u64 = 2_000;

const KEEP_OR_GIVE_UP: &str = "To keep those writes, move this member's data away, and start all \
    machines with --restore-from. To give them up, add --force";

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
        /// The last state of the latest timeline.
        last: Point,
        /// Whether the restore's source has that state. Otherwise only the backup's destination has
        /// it.
        is_in_source: bool,
    },
    /// A later timeline may be that of the cluster on other machines, or that of a copy.
    OtherOwner {
        /// The timeline that the settings lead to.
        chosen: Timeline,
        /// The other one.
        later: Timeline,
    },
}

/// The reason why the backup speaks against a recovery, with the operator's choices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// A restore keeps writes that the member lacks.
    Newer(String),
    /// Only the operator can tell whether it does.
    Unclear(String),
}

/// Chooses the timeline that the machines of this `owner` restore. `destination` is the content of
/// `--backup-url`: the same as `source`, that of another location, or empty.
///
/// [`Contents::find`] then refuses a state that comes after a lost or damaged object.
pub fn choose(
    request: Request,
    source: &Inventory,
    destination: &Inventory,
    owner: &Owner,
) -> Result<Timeline, Obstacle> {
    let is_owned = |contents: &Contents| contents.owner().is_some_and(|it| it.is_same(owner));
    let chosen = match request.timeline {
        Some(named) => named,
        None => choose_unnamed(request.wanted, source, is_owned).map_err(Obstacle::Unclear)?,
    };
    let Some(own) = source.timelines.get(&chosen) else {
        return Err(Obstacle::Unclear(Unclear::Absent(chosen.id)));
    };
    // The timeline may be a copy's, whose original was removed or has written nothing yet.
    let is_of_others = own.owner().is_some_and(|it| owner.is_foreign_to(it));
    if request.timeline.is_none() && has_branched(own) && is_of_others {
        return Err(Obstacle::Unclear(Unclear::Several(source.in_order())));
    }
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
            _ => age_key(other) > age_key(own),
        }
    };
    let is_foreign = |other: &Contents| !is_owned(other) && other.is_foreign_to(own);
    let is_copy = |other: &Contents| is_foreign(other) && own.has_gone_on_beside(other);
    let all = source.timelines.iter().chain(&destination.timelines);
    let later = all.filter(is_later).filter(|(_, other)| !is_copy(other));
    let latest = later.max_by_key(|(_, other)| (age_key(other), other.last()));
    let Some((&later, contents)) = latest else { return Ok(chosen) };
    if request.given_up == Some(later.id) {
        return Ok(chosen);
    }
    // An earlier release does not say whose copy it is.
    let is_unclaimed_copy = has_branched(contents) && later.id != chosen.id && !is_owned(contents);
    if is_foreign(contents) || is_unclaimed_copy {
        return Err(Obstacle::OtherOwner { chosen, later });
    }
    let last = contents.last();
    let is_in_source = source.timelines.get(&later).is_some_and(|copy| copy.last() >= last);
    Err(Obstacle::Superseded { chosen, later, last, is_in_source })
}

/// Whether the timeline began because another cluster had written to its parent.
fn has_branched(contents: &Contents) -> bool {
    contents.origin().is_some_and(|origin| origin.cause() == Cause::Copy)
}

/// Among several histories, these machines take the one that is known to be theirs.
fn choose_unnamed(
    wanted: Wanted,
    source: &Inventory,
    is_owned: impl Fn(&Contents) -> bool,
) -> Result<Timeline, Unclear> {
    source.choose(wanted).or_else(|unclear| {
        let may_be_own = |contents: &Contents| is_owned(contents) || contents.owner().is_none();
        let own = source.choose_among(wanted, may_be_own).ok();
        // Its ancestors may have run on other machines.
        let own = own.map(|own| source.choose_for(own.id, wanted).unwrap_or(own));
        own.filter(|_| source.timelines.values().any(&is_owned)).ok_or(unclear)
    })
}

/// Refuses the recovery of a member with this timeline and revision, if a restore may keep more
/// writes.
///
/// # Errors
/// The reason, and what to do.
pub fn check_recovery(
    backup: &Inventory,
    timeline: u64,
    revision: i64,
    owner: &Owner,
) -> Result<(), Objection> {
    let Some(own) = backup.in_order().into_iter().rfind(|other| other.id == timeline) else {
        return Err(Objection::Unclear(format!(
            "--backup-url lacks this member's timeline {timeline:016x}, so its backup may be \
             elsewhere, and newer. Check that location. To go on, add --force"
        )));
    };
    let request = Request { wanted: Wanted::Newest, timeline: Some(own), given_up: None };
    let obstacle = choose(request, backup, backup, owner).err();
    if let Some(Obstacle::Superseded { later, last, .. }) = obstacle {
        return Err(Objection::Newer(format!(
            "a cluster has gone on without this member in timeline {later}, up to revision {}. \
             {KEEP_OR_GIVE_UP}",
            last.revision
        )));
    }
    if let Some(Point { revision: end, .. }) = end_beyond(backup, timeline, revision) {
        return Err(Objection::Newer(format!(
            "this member has revision {revision}, but the backup has {end}. {KEEP_OR_GIVE_UP}"
        )));
    }
    if let Some(Obstacle::OtherOwner { later, .. }) = obstacle {
        return Err(Objection::Unclear(format!(
            "other machines have begun timeline {later} in the backup. If that is a copy, such as \
             one for tests, add --force. If this cluster has moved there, do not recover it here"
        )));
    }
    Ok(())
}

/// The advice of a member whose data has come back after a restore or a recovery had replaced it.
pub(crate) fn explain_successor(successor: Successor) -> String {
    let Successor { replaced, timeline, revision, is_recovered } = successor;
    let (what, give_up) = match is_recovered {
        true => (
            "were recovered from one member while this data was away",
            "run `quorate utl recover` here, and empty the other machines".into(),
        ),
        false => (
            "have restored the backup while this data was away, as if a volume was not mounted",
            format!(
                "set --restore-timeline {replaced}:{:016x} on all machines, and restart the \
                 clients that watch",
                timeline.id
            ),
        ),
    };
    format!(
        "these machines {what}, and have gone on in timeline {timeline}, to revision {revision} \
         or beyond. This member serves no more, and keeps its data. To keep those writes, move \
         the old data directories away, and start all machines again. To give them up, {give_up}"
    )
}

/// A key that orders timelines by age. The revision comes first, because each restore raises it
/// beyond all others, whatever the clocks say.
fn age_key(contents: &Contents) -> (i64, u64) {
    match contents.origin() {
        Some(origin) => (origin.first_revision, origin.time_ms),
        None => (contents.first().revision, contents.first().time_ms),
    }
}

/// Returns the ends of the timelines in `destination` whose cluster a restore of `chosen` would
/// replace. If an end advances within [`SILENCE_MS`], that cluster still runs elsewhere. This needs
/// no comparison of clocks.
pub fn replaced_ends(request: Request, chosen: Timeline, destination: &Inventory) -> Vec<Point> {
    let original = destination.timelines.get(&chosen);
    // A copy may keep running: by giving its timeline up, the operator says that the cluster itself
    // has not moved there.
    let is_copy = |other: &Contents| original.is_some_and(|it| other.is_foreign_to(it));
    let replaced = destination.timelines.iter().filter(|(timeline, contents)| {
        let is_given_up = Some(timeline.id) == request.given_up;
        timeline.id == chosen.id || (is_given_up && !is_copy(contents))
    });
    replaced.map(|(_, contents)| contents.last()).collect()
}

/// The end of this timeline, if its cluster has gone on without a member that is at `revision`.
/// A restore then keeps writes that a recovery of that member would lose.
fn end_beyond(backup: &Inventory, timeline: u64, revision: i64) -> Option<Point> {
    let mut own = backup.timelines.iter().filter(|(other, _)| other.id == timeline);
    own.find_map(|(_, contents)| {
        let ends = contents.objects.iter().map(|object| object.name.last);
        let missed_ms = ends.filter(|end| end.revision > revision).map(|end| end.time_ms).min()?;
        Some(contents.last()).filter(|last| last.time_ms > missed_ms.saturating_add(LAG_MS_MAX))
    })
}
