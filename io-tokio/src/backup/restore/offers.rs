//! Finds the states that an error message recommends when the wanted one cannot be restored.
//!
//! A *timeline* holds the objects of one cluster's history. A *span* is a full copy of the store (a
//! *base*) and the *segments* of changes that follow it without a gap. A *route* is the base and
//! the segments that are needed to restore one state.
//!
//! Invariant: a recommended state is in a span, and the printed flags choose it.

use quorate_core::backup::{
    Body, BucketRead as _, Catalog, Contents, Fault, Name, NotFound, Point, Route, Span, Timeline,
    Wanted,
};

use super::archive::Archive;
use super::explain::show;
use super::{Caller, time};

const BEFORE: &str = "the newest state before it that can";
const AFTER: &str = "the oldest state after it that can";

/// A state, with the words that introduce it.
type Suggestion = (&'static str, Point);

/// A timeline that lacks the wanted state.
pub(super) struct Suggestions<'a> {
    pub(super) archive: &'a Archive,
    pub(super) timeline: Timeline,
    pub(super) contents: &'a Contents,
    pub(super) catalog: &'a Catalog,
    pub(super) wanted: Wanted,
    pub(super) why: &'a NotFound,
}

impl Suggestions<'_> {
    /// One line for each state.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |(what, point)| format!("{what} is {}{}", show(point), self.way_to(point));
        self.states().into_iter().map(line).collect()
    }

    /// Finds the damaged objects that the states need. That takes as long as a restore, so only a
    /// command does it, and only in a timeline that has shown a fault.
    pub(super) fn find_damage(&self) -> Vec<Fault> {
        let Self { archive, contents, catalog, .. } = *self;
        let has_fault = !catalog.faults.is_empty()
            || catalog.stranded().is_some()
            || contents.ahead_of(catalog).is_some()
            || !contents.before_losses(catalog).is_empty();
        if !has_fault || matches!(archive.caller(), Caller::Server(_)) {
            return Vec::new();
        }
        let routes = self.states().into_iter().filter_map(|(_, point)| self.route_to(point));
        let objects = routes.flat_map(|route| route.base.parts.into_iter().chain(route.segments));
        let mut names: Vec<Name> = objects.map(|object| object.name).collect();
        names.sort_unstable();
        names.dedup();
        let bodies = names.iter().zip(archive.bucket.get(names.clone()));
        let faults =
            bodies.filter_map(|(name, body)| body.and_then(|body| Body::parse(name, body)).err());
        faults.take_while(|fault| fault.object().is_some()).collect()
    }

    fn states(&self) -> Vec<Suggestion> {
        let known = match self.why {
            NotFound::Unknown(until, None) => vec![("the last known state", *until)],
            NotFound::Unknown(until, Some(from)) => {
                vec![("the last known state before", *until), ("the first one after", *from)]
            }
            NotFound::Ambiguous(points) => {
                points.iter().map(|point| ("one such state", *point)).collect()
            }
            NotFound::Mixed(from) => vec![("the last safe state", *from)],
            _ => return self.around(self.wanted),
        };
        // Heartbeats also name states whose objects are lost, have expired, or have no base.
        let is_new =
            |(_, near): &Suggestion| known.iter().all(|(_, it)| it.revision != near.revision);
        let mut states = Vec::new();
        for &(what, point) in &known {
            states.push((what, point));
            if self.route_to(point).is_none() {
                let nearest = self.around(Wanted::Entry(point.position.index));
                states.extend(nearest.into_iter().filter(is_new));
            }
        }
        states
    }

    /// The nearest states on both sides of one that cannot be restored.
    fn around(&self, wanted: Wanted) -> Vec<Suggestion> {
        let spans = &self.catalog.spans;
        let before = spans.iter().rfind(|span| wanted.admits(span.first()));
        if let Some(span) = before.filter(|span| !wanted.admits(span.last())) {
            return within(span, wanted);
        }
        let after = spans.iter().find(|span| !wanted.admits(span.first()));
        let before = before.map(|span| (BEFORE, span.last()));
        let both = before.into_iter().chain(after.map(|span| (AFTER, span.first())));
        both.filter(|(_, point)| self.route_to(*point).is_some()).collect()
    }

    fn route(&self, wanted: Wanted) -> Option<Route> {
        let found = self.contents.find(&self.archive.bucket, self.catalog, wanted);
        found.ok().map(|found| found.route)
    }

    fn route_to(&self, point: Point) -> Option<Route> {
        self.route(Wanted::Revision(point.revision))
    }

    /// Tells the caller how to restore a state. A server can select a state only by time, and
    /// several states may share a time.
    fn way_to(&self, point: Point) -> String {
        let Point { position, revision, time_ms } = point;
        if self.route_to(point).is_none() {
            return ", which cannot be restored".into();
        }
        let flags = format!("--rev {revision}{}", self.archive.flag_for(self.timeline));
        if let Caller::Command(_) = self.archive.caller() {
            return format!(": use {flags}");
        }
        let by_time = self.route(Wanted::Time(time_ms));
        if by_time.is_some() && by_time == self.route(Wanted::Entry(position.index)) {
            return format!(": use --restore-at {}", time::show(time_ms));
        }
        format!(": restore it by hand, with `quorate backup restore {flags}`")
    }
}

/// The ends of the segment that has the wanted state, but not its time.
fn within(span: &Span, wanted: Wanted) -> Vec<Suggestion> {
    let mut ends = span.segments.iter().map(|segment| segment.name.last);
    let before = ends.clone().take_while(|end| wanted.admits(*end)).last();
    let after = ends.find(|end| !wanted.admits(*end));
    vec![
        ("a state before it", before.unwrap_or(span.first())),
        ("a state after it", after.unwrap_or(span.last())),
    ]
}
