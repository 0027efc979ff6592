//! Lets a leader watch the other timelines in its backup bucket, to find out whether another
//! cluster writes to one, and whether one has replaced the leader's own.
//!
//! A *timeline* holds the objects of one history of a cluster, and its leaders regularly write
//! *heartbeat* objects to it. Old timelines stay until an operator removes them. So a search lists
//! the heartbeats only of timelines that it has not seen before, and of one known timeline,
//! round-robin.

use alloc::collections::VecDeque;

use super::bucket::{Bucket, Fault, Folder, Listed};
use super::heartbeat::{Heartbeat, HeartbeatName};
use super::name::Timeline;
use super::owner::Owner;
use crate::schema::origin::Cause;

/// The most timelines that are remembered. `NEW_MAX` is the most that one search adds.
const KNOWN_MAX: usize = 256;
const NEW_MAX: usize = 8;

/// A timeline that continued this leader's timeline, on the same machines, while this leader was
/// down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Successor {
    /// This leader's timeline.
    pub replaced: Timeline,
    /// The later one.
    pub timeline: Timeline,
    /// The revision at its last heartbeat.
    pub revision: i64,
    /// Whether the later timeline began with a recovery, rather than a restore.
    pub is_recovered: bool,
}

/// The knowledge that one search leaves to the next. All times are those of the bucket.
#[derive(Clone, Debug, Default)]
pub(super) struct Neighbours {
    /// The timelines seen so far, each with the time of its last heartbeat. The first is listed
    /// next.
    known: VecDeque<(Timeline, u64)>,
    /// The time of the last heartbeat in the leader's own timeline, at the last search.
    own_ms: Option<u64>,
    /// A timeline that another cluster has written to meanwhile.
    pub(super) written: Option<Timeline>,
    pub(super) successor: Option<Successor>,
}

impl Neighbours {
    /// Searches beside the leader's timeline, whose last heartbeat was stored at `own_ms`.
    pub(super) fn search(
        &mut self,
        bucket: &dyn Bucket,
        (own, own_ms): (Timeline, Option<u64>),
        owner: &Owner,
    ) -> Result<(), Fault> {
        self.written = None;
        self.successor = None;
        let since_ms = core::mem::replace(&mut self.own_ms, own_ms).or(own_ms);
        let mut others = bucket.timelines()?;
        others.retain(|other| other.id != own.id);
        self.known.retain(|(known, _)| others.contains(known));
        others.retain(|other| self.known.iter().all(|(known, _)| known != other));
        others.truncate(NEW_MAX.min(KNOWN_MAX - self.known.len()));
        let again = self.known.pop_front().map(|(known, last_ms)| (known, Some(last_ms)));
        for (other, before_ms) in others.into_iter().map(|new| (new, since_ms)).chain(again) {
            let newest = newest_heartbeat(bucket, other)?;
            self.known.push_back((other, newest.map_or(0, |(_, stored_ms)| stored_ms)));
            let is_news = |(_, stored_ms): &(_, u64)| before_ms.is_some_and(|ms| ms < *stored_ms);
            let Some((name, _)) = newest.filter(is_news) else { continue };
            self.written = Some(other);
            let Some(heartbeat) = Heartbeat::read(bucket, name)? else { continue };
            let origin = heartbeat.origin;
            let is_recovered = origin.cause() == Cause::Recovery;
            // Further timelines may lie between the two, so `other` need not name `own` as its
            // parent.
            let continues = is_recovered || origin.cause() == Cause::Restore;
            // A copy in an isolated network may have the same secret and addresses. But the
            // original cluster goes on writing after a copy has begun.
            let had_ended = own_ms.is_some_and(|own_ms| own_ms <= origin.time_ms);
            let revision = heartbeat.last.revision;
            let is_newest = self.successor.is_none_or(|found| found.revision < revision);
            if continues && had_ended && is_newest && heartbeat.owner.is_same(owner) {
                self.successor =
                    Some(Successor { replaced: own, timeline: other, revision, is_recovered });
            }
        }
        Ok(())
    }
}

/// The name of a timeline's last heartbeat, and when that was stored.
fn newest_heartbeat(
    bucket: &dyn Bucket,
    timeline: Timeline,
) -> Result<Option<(HeartbeatName, u64)>, Fault> {
    let mut newest = None;
    bucket.visit(Folder::Heartbeats(timeline), &mut |listed| {
        if let Listed::Heartbeat(name, stored_ms) = listed
            && !name.is_probe()
        {
            newest = newest.max(Some((name, stored_ms)));
        }
    })?;
    Ok(newest)
}
