//! Finds the state that a user asks for in one timeline, or the reason why it cannot be known.
//!
//! A *timeline* holds the objects of one history of a cluster. A *span* is a full copy of the store
//! and the *segments* of changes that follow it without a gap. A *period* is a time in which one
//! member led with a steady clock; the leader's *heartbeat* object confirms that the backup is
//! complete for it.
//!
//! A time is looked up in the [periods](super::heartbeat) that contain it:
//!
//! | Periods | Result |
//! |---|---|
//! | one, or several that agree | its last entry up to that time |
//! | several that differ: a clock was set back | the states to choose from |
//! | none, but one has just ended, with the next one's first revision | that, and the distance |
//! | none: uploads had stopped, or a clock skipped the time | the known states around it |
//!
//! Earlier releases wrote no heartbeats. Their periods are guessed from the names of objects.

use alloc::vec::Vec;

use super::bucket::{Bucket, BucketRead, Fault, Object};
use super::catalog::{Catalog, Span, Target};
use super::change::{Body, Change};
use super::heartbeat::{self, Heartbeat, HeartbeatName};
use super::name::Point;
use super::owner::Owner;
use super::periods::HEARTBEAT_INTERVAL;
use super::restore::{Route, TargetBounds};
use crate::schema::origin::Origin;

/// How long after a heartbeat the next one is not yet overdue, in milliseconds.
pub const HEARTBEAT_GRACE_MS: u64 = HEARTBEAT_INTERVAL.as_secs() * 1_000 + 2_000;

/// The state that a user asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wanted {
    /// The last one.
    Newest,
    /// The last one with this revision.
    Revision(i64),
    /// The one at this time, in milliseconds since 1970.
    Time(u64),
    /// The one after the entry with this index.
    Entry(u64),
}

/// A state that can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Found {
    /// The objects that lead to it.
    pub route: Route,
    /// Set if no heartbeat covers the wanted time: the time until which the backup is known to be
    /// complete. Changes between that time and the wanted one may be missing.
    pub known_until_ms: Option<u64>,
    /// Set if the changes around the wanted time may carry timestamps from another member's clock:
    /// the first and the last state that the leader can have had then.
    pub uncertain_between: Option<(Point, Point)>,
}

/// The reason why a state is not returned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotFound {
    /// No span contains the state.
    Uncovered,
    /// The cluster has reached this point, but the spans end before it.
    Behind(Point),
    /// No heartbeat covers the time. The backup is known to be complete until the first point's
    /// time, and again from the second point's.
    Unknown(Point, Option<Point>),
    /// A clock was set back, so the time has occurred several times, with these states.
    Ambiguous(Vec<Point>),
    /// Two copies of the cluster have written the states after this point.
    Mixed(Point),
    /// An object that was needed to find it could not be read.
    Fault(Fault),
}

/// The objects and heartbeats of one timeline.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Contents {
    /// Its objects, by index.
    pub objects: Vec<Object>,
    /// The heartbeats that could be read, in order.
    pub heartbeats: Vec<Heartbeat>,
    /// All heartbeats, in order, with the times when they were stored.
    pub(super) listed: Vec<(HeartbeatName, u64)>,
}

/// A range of entries whose timestamps come from one steady clock, and so are in order.
#[derive(Clone, Copy)]
struct Period {
    first: Point,
    last: Point,
    /// The last entry before the next period.
    until: u64,
    /// The first entry of a later leader. A segment that contains it has that leader's timestamps.
    next_term: u64,
    /// The last entry that this period's leader has confirmed, or `u64::MAX` if the next leader has
    /// written a heartbeat. A segment that goes beyond this entry may be the next leader's.
    own_until: u64,
    /// For how long after its end the period's last state is still returned, with a warning.
    grace_ms: u64,
}

/// The state that a period had at a time.
struct PastState<'a> {
    span: &'a Span,
    point: Point,
    uncertain_between: Option<(Point, Point)>,
}

impl From<Fault> for NotFound {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Wanted {
    /// Whether the wanted state is at this point or after it.
    pub const fn admits(self, point: Point) -> bool {
        match self {
            Self::Newest => true,
            Self::Revision(revision) => point.revision <= revision,
            Self::Time(time_ms) => point.time_ms <= time_ms,
            Self::Entry(index) => point.position.index <= index,
        }
    }
}

impl Contents {
    /// Reads the listed heartbeats. Of a heartbeat that was renamed, only the newest name is kept.
    pub(super) fn read_heartbeats(&mut self, bucket: &dyn Bucket) -> Result<(), Fault> {
        self.heartbeats.clear();
        for (name, stored_ms) in core::mem::take(&mut self.listed).into_iter().rev() {
            if self.heartbeats.last().is_some_and(|later| later.replaces(name)) {
                continue;
            }
            self.listed.push((name, stored_ms));
            self.heartbeats.extend(Heartbeat::read(bucket, name)?);
        }
        self.listed.reverse();
        self.heartbeats.reverse();
        Ok(())
    }

    /// The spans of its catalog after which the bucket has lost objects.
    #[cfg(any(test, feature = "internal"))]
    pub fn before_losses<'a>(&self, catalog: &'a Catalog) -> Vec<&'a Span> {
        super::losses::spans_before(catalog, &self.heartbeats, None)
    }

    /// Where the timeline began. `None` if it has no heartbeats, or they cannot be decrypted.
    pub fn origin(&self) -> Option<Origin> {
        self.heartbeats.last().map(|heartbeat| heartbeat.origin)
    }

    /// The secrets and addresses of the cluster that wrote the last heartbeat, if they are known.
    pub(super) fn owner(&self) -> Option<&Owner> {
        self.heartbeats.last().map(|heartbeat| &heartbeat.owner).filter(|owner| owner.is_known())
    }

    /// Whether it began with another secret or other machines than the `earlier` timeline had.
    pub(super) fn is_foreign_to(&self, earlier: &Self) -> bool {
        let mut owners = self.heartbeats.iter().map(|heartbeat| &heartbeat.owner);
        let first = owners.find(|owner| owner.is_known());
        first.zip(earlier.owner()).is_some_and(|(first, earlier)| first.is_foreign_to(earlier))
    }

    /// Whether a heartbeat of this timeline was stored after the `other` timeline began, by the
    /// bucket's clock.
    pub(super) fn has_gone_on_beside(&self, other: &Self) -> bool {
        let objects = other.objects.iter().map(|object| object.stored_ms);
        let began_ms = objects.chain(other.listed.iter().map(|(_, stored_ms)| *stored_ms)).min();
        self.listed.iter().map(|(_, stored_ms)| *stored_ms).max() > began_ms
    }

    /// Whether the timeline has heartbeats. Earlier releases wrote none.
    pub fn has_heartbeats(&self) -> bool {
        !self.listed.is_empty()
    }

    /// The heartbeats that are damaged; all, if the timeline has another key.
    pub fn unreadable(&self) -> impl Iterator<Item = HeartbeatName> {
        let names = self.listed.iter().map(|(name, _)| *name);
        names.filter(|name| self.heartbeats.binary_search_by_key(name, |read| read.name).is_err())
    }

    /// The point of its oldest object.
    pub fn first(&self) -> Point {
        let first = self.objects.first().map(|object| object.name.last);
        first.or(self.heartbeats.first().map(|heartbeat| heartbeat.first)).unwrap_or_default()
    }

    /// The last state that the cluster is known to have had, with the last time at which it had it.
    pub fn last(&self) -> Point {
        let object = self.objects.last().map(|object| object.name.last).unwrap_or_default();
        let heartbeat = self.heartbeats.last().map(|heartbeat| heartbeat.last);
        heartbeat.filter(|point| point.position.index >= object.position.index).unwrap_or(object)
    }

    /// The point after which two copies of the cluster have written to it, if they have.
    pub fn mixed_from(&self) -> Option<Point> {
        heartbeat::mixed_from(&self.heartbeats)
    }

    /// Returns the point of the last heartbeat, if its revision is beyond the catalog's last span.
    pub fn ahead_of(&self, catalog: &Catalog) -> Option<Point> {
        let reached = self.heartbeats.last()?.last;
        (reached.revision > catalog.spans.last()?.last().revision).then_some(reached)
    }

    /// Finds a state in the catalog of these objects.
    pub fn find(
        &self,
        bucket: &dyn BucketRead,
        catalog: &Catalog,
        wanted: Wanted,
    ) -> Result<Found, NotFound> {
        let exact = |route| Found { route, known_until_ms: None, uncertain_between: None };
        let found = match wanted {
            Wanted::Newest => catalog.route(Target::Newest).map(exact),
            Wanted::Revision(revision) => catalog.route(Target::Revision(revision)).map(exact),
            Wanted::Entry(index) => {
                catalog.spans.iter().rev().find_map(|span| route_to_entry(span, index)).map(exact)
            }
            Wanted::Time(time_ms) => self.find_time(bucket, catalog, time_ms)?,
        };
        let found = found.ok_or(NotFound::Uncovered)?;
        let is_after = |from: &Point| match wanted {
            Wanted::Revision(revision) => revision > from.revision,
            _ => found.route.bounds.until > from.position.index,
        };
        if let Some(from) = self.mixed_from().filter(is_after) {
            return Err(NotFound::Mixed(from));
        }
        if wanted == Wanted::Newest
            && let Some(reached) = self.ahead_of(catalog)
        {
            return Err(NotFound::Behind(reached));
        }
        Ok(found)
    }

    fn find_time(
        &self,
        bucket: &dyn BucketRead,
        catalog: &Catalog,
        time_ms: u64,
    ) -> Result<Option<Found>, NotFound> {
        let periods = self.periods(catalog);
        let mut candidates: Vec<&Period> =
            periods.iter().filter(|period| period.has(time_ms)).collect();
        let mut known_until_ms = None;
        if candidates.is_empty() {
            let before = self.just_ended(&periods, time_ms)?;
            candidates.push(before);
            known_until_ms = Some(before.last.time_ms);
        }
        let mut states = Vec::new();
        for period in candidates {
            states.push(period.state_at(bucket, catalog, time_ms)?.ok_or(NotFound::Uncovered)?);
        }
        let uncertain_between = states.iter().find_map(|state| state.uncertain_between);
        states.dedup_by_key(|state| state.point.revision);
        let [PastState { span, point, .. }] = states[..] else {
            return Err(NotFound::Ambiguous(states.iter().map(|state| state.point).collect()));
        };
        let route = route_to_entry(span, point.position.index);
        Ok(route.map(|route| Found { route, known_until_ms, uncertain_between }))
    }

    /// For a time that is in no period, returns the period before it, if its last state can stand
    /// in.
    fn just_ended<'a>(&self, periods: &'a [Period], time_ms: u64) -> Result<&'a Period, NotFound> {
        let begun = periods.iter().filter(|period| period.first.time_ms <= time_ms);
        let before = begun.max_by_key(|period| period.last.time_ms).ok_or(NotFound::Uncovered)?;
        let starts = || periods.iter().map(|period| period.first);
        let known_again = starts().find(|start| start.time_ms > time_ms);
        // If revisions lie between this period and the next known state, their timestamps cannot be
        // trusted.
        let next = starts().filter(|start| *start > before.last).min().unwrap_or(self.last());
        if next.revision > before.last.revision {
            return Err(NotFound::Unknown(before.last, known_again.or(Some(next))));
        }
        // The next heartbeat was overdue.
        if time_ms - before.last.time_ms > before.grace_ms {
            return Err(NotFound::Unknown(before.last, known_again));
        }
        Ok(before)
    }

    /// Computes [`Period::own_until`] for the leader of `term`.
    fn own_until(&self, term: u64) -> u64 {
        let count = self.heartbeats.partition_point(|heartbeat| heartbeat.name.term <= term);
        let (own, later) = self.heartbeats.split_at(count);
        if later.first().is_some_and(|next| next.term_before == term) {
            return u64::MAX;
        }
        own.last().map_or(u64::MAX, |heartbeat| heartbeat.last.position.index)
    }

    fn periods(&self, catalog: &Catalog) -> Vec<Period> {
        let mut periods = self.guessed_periods(catalog);
        for (number, heartbeat) in self.heartbeats.iter().enumerate() {
            let mut period = self.period_of(heartbeat);
            // Extend the period only if no leader without a heartbeat came next: such a leader
            // would have given the changes its own timestamps.
            let next = self.heartbeats.get(number + 1);
            if next.is_none_or(|next| next.term_before == heartbeat.name.term) {
                catalog.spans.iter().for_each(|span| period.extend(span));
            }
            periods.push(period);
        }
        periods
    }

    fn period_of(&self, heartbeat: &Heartbeat) -> Period {
        let Heartbeat { name, first, last, .. } = *heartbeat;
        let later = &self.listed[self.listed.partition_point(|(other, _)| *other <= name)..];
        let until = match later.first() {
            None => u64::MAX,
            Some((next, _)) if next.term > name.term => next.index.saturating_sub(1),
            // After a jump of its clock, a leader goes on from the last entry of this period.
            Some((next, _)) => next.index,
        };
        let successor = later.get(later.partition_point(|(other, _)| other.term <= name.term));
        Period {
            first,
            last,
            until,
            next_term: successor.map_or(u64::MAX, |(next, _)| next.index),
            own_until: self.own_until(name.term),
            grace_ms: HEARTBEAT_GRACE_MS,
        }
    }

    /// The periods before the first heartbeat, which an earlier release has written.
    fn guessed_periods(&self, catalog: &Catalog) -> Vec<Period> {
        let begin = self.listed.first().map_or(u64::MAX, |(name, _)| name.index);
        let mut periods: Vec<Period> = Vec::new();
        for span in &catalog.spans {
            let points = named_points(span, 0).take_while(|point| point.position.index < begin);
            let points: Vec<Point> = points.collect();
            periods.extend(points.chunk_by(|a, b| a.time_ms <= b.time_ms).map(|run| {
                let first = run[0];
                let last = run[run.len() - 1];
                let until = last.position.index;
                Period { first, last, until, next_term: u64::MAX, own_until: u64::MAX, grace_ms: 0 }
            }));
        }
        // An idle cluster of such a release writes nothing, so its last state may stay valid
        // indefinitely.
        if let Some(period) = periods.last_mut()
            && catalog.stranded().is_none()
        {
            let next = self.heartbeats.first().map(|heartbeat| heartbeat.first.time_ms);
            let end = if self.has_heartbeats() { next.unwrap_or(0) } else { u64::MAX };
            period.until = begin;
            period.grace_ms = end.saturating_sub(period.last.time_ms);
        }
        periods
    }
}

/// Returns the points of a span after entry `after` that are known from object names alone: its
/// first base, and the end of each segment.
fn named_points(span: &Span, after: u64) -> impl Iterator<Item = Point> {
    let later =
        &span.segments[span.segments.partition_point(|segment| segment.name.index() <= after)..];
    let first = Some(span.first()).filter(|first| first.position.index > after);
    first.into_iter().chain(later.iter().map(|segment| segment.name.last))
}

fn route_to_entry(span: &Span, index: u64) -> Option<Route> {
    let base = span.bases.iter().rfind(|base| base.point.position.index <= index)?;
    (index <= span.last().position.index).then(|| span.route_to(base, TargetBounds::entry(index)))
}

impl Period {
    const fn has(&self, time_ms: u64) -> bool {
        self.first.time_ms <= time_ms && time_ms <= self.last.time_ms
    }

    /// Whether `point` is known to be this period's last change up to `time_ms`.
    const fn is_last_until(&self, point: Point, time_ms: u64) -> bool {
        if point.position.index >= self.last.position.index {
            return true;
        }
        point.position.index >= self.first.position.index && point.time_ms == time_ms
    }

    /// Extends the period over the segments after its last heartbeat, as long as each ends within
    /// the grace time of the previous one.
    fn extend(&mut self, span: &Span) {
        for point in named_points(span, self.last.position.index) {
            let is_close = point.time_ms.wrapping_sub(self.last.time_ms) <= HEARTBEAT_GRACE_MS;
            if point.position.index > self.until || !is_close {
                return;
            }
            self.last = point;
        }
    }

    /// Returns the last entry up to `time_ms`, and its span. `None` if objects are missing there,
    /// or if only a later leader has uploaded them.
    fn state_at<'a>(
        &self,
        bucket: &dyn BucketRead,
        catalog: &'a Catalog,
        time_ms: u64,
    ) -> Result<Option<PastState<'a>>, Fault> {
        let from = self.first.position.index;
        let last = self.last.position.index;
        let until = if time_ms > self.last.time_ms { self.until.max(last) } else { last };
        let bounds = TargetBounds { target: Target::Time(time_ms), from, until };
        let Some(span) = catalog.spans.iter().rfind(|span| bounds.admits(span.first())) else {
            return Ok(None);
        };
        let passed =
            span.segments.iter().take_while(|segment| bounds.admits(segment.name.last)).count();
        let mut point =
            span.segments[..passed].last().map_or(span.first(), |segment| segment.name.last);
        let Some(next) = span.segments.get(passed).filter(|_| point.position.index < until) else {
            let is_reached = self.is_last_until(point, time_ms);
            return Ok(is_reached.then_some(PastState { span, point, uncertain_between: None }));
        };
        // The next changes of this period carry a later leader's timestamps.
        if next.name.index() >= self.next_term && point.position.index.max(from) < last {
            return Ok(None);
        }
        let before = point.position.index;
        let body = Body::read(bucket, &next.name)?;
        // A later leader that wrote no heartbeat is recognized by a different timestamp for an
        // entry that both segments contain.
        let is_retimed =
            body.changes.iter().any(|change| change.index == before && change.point() != point);
        if is_retimed && (from..last).contains(&before) {
            return Ok(None);
        }
        // The leader's own segment ended at `own_until`. It was lost, or it was merged.
        let is_uncertain =
            next.name.index() > self.own_until && before.max(from) < last.min(self.own_until);
        let uncertain_between = is_uncertain.then_some((point, self.last));
        let later = body.changes.iter().filter(|change| change.index > before).map(Change::point);
        point = later.take_while(|later| bounds.admits(*later)).last().unwrap_or(point);
        Ok(Some(PastState { span, point, uncertain_between }))
    }
}
