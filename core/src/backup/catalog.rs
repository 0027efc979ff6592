//! Finds the spans of a backup's timeline, which is the set of objects of one cluster history.
//!
//! A *span* is a *base*, a full copy of the store, and the *segments* of changes that follow it
//! without a gap. Objects join where their *positions* agree: an entry's index and the digest of
//! all writes up to it.
//!
//! The names of one leader's segments show where they join. A new leader's first segment may
//! overlap those of the previous leader; it is then read, to see whether it contains the position
//! at which they end.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::bucket::{BucketRead, Fault, Object};
use super::change::Body;
use super::merge;
use super::name::{Kind, Name, Point, Position};
use super::restore::{Route, TargetBounds};

/// A base with all its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// The entry after which it was taken.
    pub point: Point,
    /// Its parts, in order.
    pub parts: Vec<Object>,
}

/// Entries without a gap, each of which can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its bases, oldest first; there is at least one.
    pub bases: Vec<Base>,
    /// The segments after the first base, in order.
    pub segments: Vec<Object>,
}

/// The state that a user asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last one.
    Newest,
    /// The last one with this revision.
    Revision(i64),
    /// The one at this time, in milliseconds since 1970.
    Time(u64),
}

/// The content of one timeline.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Its spans, the newest last.
    pub spans: Vec<Span>,
    /// All its objects, by index.
    pub objects: Vec<Object>,
    /// The parts that are missing from bases whose last part exists, and the segments that were
    /// read and found damaged.
    pub faults: Vec<Fault>,
}

impl Target {
    /// Whether the target is at this point or after it.
    pub const fn admits(self, point: Point) -> bool {
        match self {
            Self::Newest => true,
            Self::Revision(revision) => point.revision <= revision,
            Self::Time(time_ms) => point.time_ms <= time_ms,
        }
    }
}

impl Span {
    /// The oldest point that can be restored.
    pub fn first(&self) -> Point {
        self.bases[0].point
    }

    /// The newest point that can be restored.
    pub fn last(&self) -> Point {
        self.end().name.last
    }

    fn end(&self) -> &Object {
        self.segments.last().unwrap_or(&self.bases[0].parts[0])
    }

    fn has(&self, bucket: &dyn BucketRead, position: Position) -> Result<bool, Fault> {
        if position.index <= self.first().position.index {
            return Ok(position == self.first().position);
        }
        let mut names = self.segments.iter().map(|segment| segment.name);
        let Some(name) = names.find(|name| name.index() >= position.index) else {
            return Ok(false);
        };
        if name.index() == position.index {
            return Ok(name.last.position == position);
        }
        // After a merge, no name shows the position.
        Ok(Body::read(bucket, &name)?.has(position))
    }

    /// Whether the cluster knew of a gap before this span, and marked the span's first base so.
    pub fn follows_gap(&self) -> bool {
        // Two bases of one entry are in no particular order.
        let mut first =
            self.bases.iter().take_while(|base| base.point.position == self.first().position);
        first.any(|base| matches!(base.parts[0].name.kind, Kind::Part { follows_gap: true, .. }))
    }

    /// The objects that lead from one of its bases to the target.
    pub fn route(&self, base: &Base, target: Target) -> Route {
        self.route_to(base, TargetBounds { target, from: 0, until: u64::MAX })
    }

    pub(super) fn route_to(&self, base: &Base, bounds: TargetBounds) -> Route {
        let index = base.point.position.index;
        let later = self
            .segments
            .iter()
            .filter(|segment| segment.name.index() > index && index < bounds.until);
        let mut segments = Vec::new();
        for segment in later {
            segments.push(*segment);
            if !bounds.admits(segment.name.last) || segment.name.index() >= bounds.until {
                break;
            }
        }
        Route { base: base.clone(), segments, bounds }
    }
}

impl Catalog {
    /// Finds the spans among the objects of one timeline.
    pub fn load(bucket: &dyn BucketRead, mut objects: Vec<Object>) -> Result<Self, Fault> {
        objects.sort_unstable();
        let mut faults = Vec::new();
        let bases = complete_bases(&objects, &mut faults);
        let mut starts: Vec<&Object> = objects.iter().collect();
        starts.sort_by_key(|object| object.name.after());
        let mut walk = SegmentWalker { bucket, objects: &objects, starts, faults };
        let mut spans: Vec<Span> = Vec::new();
        let mut span_by_position: BTreeMap<Position, usize> = BTreeMap::new();
        for base in bases {
            let mut at = base.point.position;
            let mut segments = Vec::new();
            while !span_by_position.contains_key(&at)
                && let Some(next) = walk.next(at)?
            {
                at = next.name.last.position;
                segments.push(next);
            }
            if let Some(&span) = span_by_position.get(&at) {
                spans[span].bases.push(base);
                continue;
            }
            let reached = segments.iter().map(|segment| segment.name.last).chain([base.point]);
            span_by_position.extend(reached.map(|point| (point.position, spans.len())));
            spans.push(Span { bases: alloc::vec![base], segments });
        }
        let ends_later = |a: usize, b: usize| match signs_of_newer(spans[b].end(), spans[a].end()) {
            2.. => b,
            _ => a,
        };
        if let Some(newest) = (0..spans.len()).reduce(ends_later) {
            spans[newest..].rotate_left(1);
        }
        let faults = walk.faults;
        Ok(Self { spans, objects, faults })
    }

    /// Like [`load`](Self::load), with spans that use no damaged object, and merged segments
    /// instead of their parts.
    pub fn load_without(
        bucket: &dyn BucketRead,
        mut objects: Vec<Object>,
        damage: &[Fault],
    ) -> Result<Self, Fault> {
        objects.sort_unstable();
        let damaged: BTreeSet<&Name> = damage.iter().filter_map(Fault::object).collect();
        let mut usable = objects.clone();
        usable.retain(|object| !damaged.contains(&object.name));
        let replaced = merge::replaced(&usable).into_iter().flat_map(|merged| merged.parts);
        let replaced: BTreeSet<Name> = replaced.collect();
        usable.retain(|object| !replaced.contains(&object.name));
        let Self { spans, mut faults, .. } = Self::load(bucket, usable)?;
        faults.retain(|fault| fault.object().is_none_or(|name| !damaged.contains(name)));
        faults.extend_from_slice(damage);
        // Damaged objects still prove that the cluster came further than the spans.
        Ok(Self { spans, objects, faults })
    }

    /// The spans after which objects are missing although the cluster has not recorded a gap.
    pub fn before_losses(&self) -> impl Iterator<Item = &Span> {
        self.gaps().filter(|[_, after]| !after.follows_gap()).map(|[before, _]| before)
    }

    /// The spans before and after each gap.
    pub(super) fn gaps(&self) -> impl Iterator<Item = [&Span; 2]> {
        let spans = self.spans.iter().filter(|span| !self.is_bridged(span));
        spans.clone().zip(spans.skip(1)).map(<[&Span; 2]>::from)
    }

    /// Whether a later leader still had the entries of the gap before `span`, and has uploaded them
    /// together with all entries of `span`. No segment then begins at the end of `span`, but
    /// nothing is lost.
    fn is_bridged(&self, span: &Span) -> bool {
        let end = span.last().position.index;
        let passes_end =
            |name: &Name| name.after().is_some_and(|after| after.index < end) && end < name.index();
        let is_sound = |name: &Name| !self.faults.iter().any(|fault| fault.is_about(name));
        let mut names = self.objects.iter().map(|object| &object.name);
        span.follows_gap() && names.any(|name| passes_end(name) && is_sound(name))
    }

    /// The span that has the entry at which an object ends.
    pub(super) fn span_of(
        &self,
        bucket: &dyn BucketRead,
        position: Position,
    ) -> Result<Option<&Span>, Fault> {
        for span in self.spans.iter().rev() {
            if span.has(bucket, position)? {
                return Ok(Some(span));
            }
        }
        Ok(None)
    }

    /// The first object that is newer than all spans: something before it is missing.
    pub fn stranded(&self) -> Option<&Object> {
        let Some(end) = self.spans.last().map(Span::end) else { return self.objects.first() };
        // The parts of an unfinished base are no sign of a loss.
        let is_newer = |object: &&Object| {
            let is_whole = !matches!(object.name.kind, Kind::Part { is_last: false, .. });
            is_whole && object.name.index() > end.name.index() && signs_of_newer(object, end) >= 2
        };
        self.objects.iter().find(is_newer)
    }

    /// The objects that a restore reads. `None` if no span has the target, or if the newest state
    /// is asked for and is [stranded](Self::stranded).
    pub fn route(&self, target: Target) -> Option<Route> {
        let is_complete = self.stranded().is_none();
        self.spans.iter().rev().enumerate().find_map(|(age, span)| {
            // An idle cluster writes nothing, so its last state also holds for later times.
            let is_open_ended = age == 0 && is_complete;
            let is_reached = match target {
                Target::Newest => is_open_ended,
                Target::Revision(revision) => revision <= span.last().revision,
                Target::Time(time_ms) => is_open_ended || time_ms <= span.last().time_ms,
            };
            if !is_reached {
                return None;
            }
            let base = span.bases.iter().rfind(|base| target.admits(base.point))?;
            Some(span.route(base, target))
        })
    }
}

/// Counts how many of three signs say that `a` is newer than `b`; callers go by the majority. Each
/// sign alone can mislead: a recovery sets the index back, a member's clock may be wrong, and
/// segments that waited on a member's disk are stored late.
fn signs_of_newer(a: &Object, b: &Object) -> u8 {
    u8::from(a.name.index() > b.name.index())
        + u8::from(a.name.last.time_ms >= b.name.last.time_ms)
        + u8::from(a.stored_ms >= b.stored_ms)
}

/// The bases that have all their parts, by index.
fn complete_bases(objects: &[Object], faults: &mut Vec<Fault>) -> Vec<Base> {
    let mut bases = Vec::new();
    for (end, object) in objects.iter().enumerate() {
        let Kind::Part { attempt, follows_gap, number, is_last: true } = object.name.kind else {
            continue;
        };
        let part = |number| {
            let kind = Kind::Part { attempt, follows_gap, number, is_last: false };
            let name = Name { kind, ..object.name };
            let found = objects[..end].binary_search_by_key(&name, |other| other.name);
            found.map(|at| objects[at]).map_err(|_| Fault::Damaged(name, "it is missing".into()))
        };
        match (0..number).map(part).chain([Ok(*object)]).collect() {
            Ok(parts) => bases.push(Base { point: object.name.last, parts }),
            Err(fault) => faults.push(fault),
        }
    }
    bases
}

/// Follows segments from one position to the next.
struct SegmentWalker<'a> {
    bucket: &'a dyn BucketRead,
    objects: &'a [Object],
    /// The objects, by the position before their first entry, and then by their last.
    starts: Vec<&'a Object>,
    faults: Vec<Fault>,
}

impl SegmentWalker<'_> {
    /// The shortest segment that begins at this position.
    fn starting_at(&self, at: Position) -> Option<Object> {
        let earlier = self.starts.partition_point(|object| object.name.after() < Some(at));
        let first = **self.starts.get(earlier)?;
        (first.name.after() == Some(at)).then_some(first)
    }

    /// Returns the segment that contains the entry after `at`. Of several, the one that ends first
    /// is preferred: it leads to the segments of the leader that committed the next entries, whose
    /// timestamps are the most accurate.
    fn next(&mut self, at: Position) -> Result<Option<Object>, Fault> {
        let exact = self.starting_at(at);
        let later = self.objects.partition_point(|object| object.name.index() <= at.index);
        let end = exact.map_or(u64::MAX, |segment| segment.name.index());
        for object in self.objects[later..].iter().take_while(|object| object.name.index() < end) {
            if object.name.after().is_none_or(|after| after.index >= at.index) {
                continue;
            }
            // An overlapping segment without a successor is a leftover part of `exact`, which is a
            // merged segment. A segment that ends after `exact` does not count as a successor: a
            // later leader has taken it over.
            let successor = self.starting_at(object.name.last.position);
            if exact.is_some() && successor.is_none_or(|successor| successor.name.index() > end) {
                continue;
            }
            match Body::read(self.bucket, &object.name) {
                Ok(body) if body.changes.iter().any(|change| change.after() == at) => {
                    return Ok(Some(*object));
                }
                Ok(_) => {}
                Err(fault) if self.faults.contains(&fault) => {}
                Err(fault @ Fault::Damaged(..)) => self.faults.push(fault),
                Err(fault) => return Err(fault),
            }
        }
        Ok(exact)
    }
}
