//! Writes a leader's heartbeats, and searches for other writers of its *timeline*, the backup of
//! its cluster's history.
//!
//! ```text
//!   elected --> Unchecked --no other writer--> Writing --another writer--> Shared
//!                   '--------------------------another writer-------------^   '--> new timeline
//! ```
//!
//! A *period* is a stretch of one leadership in which the times of changes are in order. Its
//! *heartbeat* is a small object that the leader rewrites every few seconds, and that says up to
//! which entry and time the bucket is complete. A *probe* is a heartbeat that only tests the
//! bucket.
//!
//! A copy of a member's directory has the original's timeline. So a leader uploads nothing before
//! it has read the heartbeats there, unless the bucket takes writes but cannot be listed. A copy
//! that finds another [owner](super::owner) in them leaves the timeline to its original at once.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::bucket::{Bucket, Fault, Folder, Listed};
use super::heartbeat::{Heartbeat, HeartbeatName, mixed_from};
use super::interface::{Event, Leadership, Notice};
use super::job::Work;
use super::name::{Name, Point, Timeline};
use super::neighbours::{Neighbours, Successor};
use super::owner::Owner;
use crate::time::{Duration, Time};

/// The time between heartbeats.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a heartbeat keeps its name. In that time, the bucket gets 900 versions of the object.
const RENAME_INTERVAL: Duration = Duration::from_secs(45 * 60);
/// After this many old names in a row could not be deleted, a failed write no longer causes a
/// rename. A bucket that neither replaces nor deletes objects would otherwise fill up with
/// heartbeats.
const UNDELETED_MAX: u32 = 256;
/// The time between searches for other writers.
const SEARCH_INTERVAL: Duration = Duration::from_secs(15);
/// The number of earlier leaders whose last heartbeats a search reads.
const COMPARED_LEADERS: usize = 3;
/// The time after a failure, and between requests for a new timeline.
const RETRY: Duration = Duration::from_millis(500);
/// How many searches may fail while the bucket accepts writes, before uploads begin without a
/// search.
const FAILED_SEARCHES_MAX: u32 = 4;
/// The time for which the metrics show a finding of a search.
const FINDING_SHOWN: Duration = Duration::from_secs(3_600);

/// Whether a leader may write to its timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimelineAccess {
    /// No search for other writers has succeeded yet.
    Unchecked {
        /// After a failed search, a probe is written to find out whether the bucket is unreachable.
        is_probe_due: bool,
        /// Searches that have failed since such a write succeeded, if one has.
        failures: Option<u32>,
    },
    Writing,
    /// Another cluster has written to it or continued it, so this leader needs a new one.
    Shared,
}

/// Whether this machine would restore the backup if it started without data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestoreFlags {
    Absent,
    /// It has `--restore-from`, so a restore may have happened although no operator wanted one.
    Present {
        given_up: Option<u64>,
    },
}

/// The result of a search for other writers of the leader's own timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writers {
    AsExpected,
    /// A copy of the cluster has written, or a successor.
    Other,
    /// The last leader has not written here; the timeline may exist under another key.
    PredecessorMissing {
        other: Option<Timeline>,
    },
}

/// The result of a whole search.
pub(super) type SearchResult = Result<(Writers, Neighbours), Fault>;

/// A search for other writers.
#[derive(Clone)]
pub(super) struct WriterSearch {
    pub(super) own: HeartbeatName,
    /// The first entry of this leadership.
    since: u64,
    /// The revision with which the present period began.
    revision: i64,
    /// The term of the leader that should have written before, in the first search.
    predecessor: Option<u64>,
    /// Whether this leader has written nothing yet.
    is_first: bool,
    owner: Owner,
    neighbours: Neighbours,
}

/// The periods of one leadership.
#[derive(Debug)]
pub(super) struct Periods {
    pub(super) leadership: Leadership,
    pub(super) present: Heartbeat,
    access: TimelineAccess,
    heartbeat_at: Time,
    search_at: Time,
    /// When the bucket last took a heartbeat, or the leadership began.
    pub(super) written_at: Time,
    /// When the heartbeat got its name, and whether the bucket has taken it under that name.
    named_at: Time,
    is_name_written: bool,
    undeleted: u32,
    missing_until: Time,
    neighbours: Neighbours,
    other_writer_until: Time,
    is_failing: bool,
    pub(super) events: Vec<Event>,
    pub(super) notices: Vec<Notice>,
}

impl Periods {
    pub(super) fn new(
        now: Time,
        leadership: Leadership,
        name: HeartbeatName,
        at: Point,
        owner: Owner,
    ) -> Self {
        let name = HeartbeatName { index: at.position.index, ..name };
        let Leadership { origin, term_before, .. } = leadership;
        let present = Heartbeat {
            name,
            first: at,
            last: at,
            origin,
            term_before,
            owner,
            ..Heartbeat::default()
        };
        Self {
            leadership,
            present,
            access: TimelineAccess::Unchecked { is_probe_due: false, failures: None },
            heartbeat_at: now,
            search_at: now,
            written_at: now,
            named_at: now,
            is_name_written: false,
            undeleted: 0,
            missing_until: Time::ZERO,
            neighbours: Neighbours::default(),
            other_writer_until: Time::ZERO,
            is_failing: false,
            events: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Begins the next period at the point `at`, with the heartbeat number `number`.
    pub(super) fn begin(&mut self, now: Time, number: u32, at: Point) {
        let present = &mut self.present;
        present.name.number = number;
        present.name.index = at.position.index;
        present.term_before = present.name.term;
        present.first = at;
        present.last = at;
        self.heartbeat_at = now;
        present.renames = 0;
        self.named_at = now;
        self.is_name_written = false;
    }

    /// Whether the heartbeat's name may have too many versions. Servers refuse a further version
    /// with different errors, so each failure counts.
    pub(super) fn is_rename_due(&self, now: Time) -> bool {
        let is_refused = self.is_failing && self.is_name_written && self.undeleted < UNDELETED_MAX;
        is_refused || self.named_at + RENAME_INTERVAL <= now
    }

    /// Continues the present period under the next number.
    pub(super) fn rename(&mut self, now: Time, number: u32) {
        self.present.name.number = number;
        self.present.renames += 1;
        self.named_at = now;
        self.is_name_written = false;
    }

    /// The old name to delete after the first write under the present name. The name in between
    /// stays, because a restore may just have listed it.
    fn obsolete_name(&self) -> Option<HeartbeatName> {
        let name = self.present.name;
        let is_due = !self.is_name_written && self.present.renames >= 2;
        is_due.then(|| HeartbeatName { number: name.number - 2, ..name })
    }

    /// A heartbeat that cannot be deleted now expires with the objects of its time.
    pub(super) fn on_deleted(&mut self, done: Result<(), Fault>) {
        self.undeleted = if done.is_ok() { 0 } else { self.undeleted + 1 };
        let failed = |fault| Event::Failed { what: "delete an old heartbeat", fault };
        self.events.extend(done.err().map(failed));
    }

    /// Notes that the bucket has all changes up to this point and its time.
    pub(super) fn extend(&mut self, to: Point) {
        let last = &mut self.present.last;
        if to.position.index >= last.position.index {
            *last = Point { time_ms: to.time_ms.max(last.time_ms), ..to };
        }
    }

    /// Makes a heartbeat due at once.
    pub(super) fn make_heartbeat_due(&mut self, now: Time) {
        self.heartbeat_at = now;
    }

    /// Whether segments and bases may go to the bucket.
    pub(super) fn may_write(&self) -> bool {
        self.access == TimelineAccess::Writing
    }

    pub(super) fn is_shared(&self) -> bool {
        self.access == TimelineAccess::Shared
    }

    pub(super) fn is_predecessor_missing(&self, now: Time) -> bool {
        now < self.missing_until
    }

    pub(super) fn has_other_writer(&self, now: Time) -> bool {
        now < self.other_writer_until
    }

    /// The timeline that has replaced this one, if that is why the leader writes nothing.
    pub(super) const fn successor(&self) -> Option<Successor> {
        self.neighbours.successor
    }

    pub(super) fn poll_timeout(&self) -> Time {
        if self.may_write() { self.search_at.min(self.heartbeat_at) } else { self.search_at }
    }

    /// Returns whether to ask for a new timeline now, and if so schedules the next request.
    pub(super) fn poll_branch(&mut self, now: Time) -> bool {
        let is_due = self.is_shared() && self.search_at <= now;
        if is_due {
            self.search_at = now + 4 * RETRY;
        }
        is_due
    }

    /// Returns the heartbeat or search that is due. `damaged` supplies the damaged objects that a
    /// heartbeat lists.
    pub(super) fn poll(&self, now: Time, damaged: impl FnOnce() -> Vec<Name>) -> Option<Work> {
        if now < self.poll_timeout() {
            return None;
        }
        let Leadership { origin, term_before, since, .. } = self.leadership;
        let own = self.present.name;
        let revision = self.present.first.revision;
        let search = |predecessor| {
            let owner = self.present.owner.clone();
            let neighbours = self.neighbours.clone();
            let is_first = !self.may_write();
            Work::WriterSearch(WriterSearch {
                own,
                since,
                revision,
                predecessor,
                is_first,
                owner,
                neighbours,
            })
        };
        match self.access {
            TimelineAccess::Shared => None,
            TimelineAccess::Unchecked { is_probe_due: true, .. } => {
                let name = HeartbeatName { number: 0, ..self.present.name };
                Some(Work::Heartbeat(Heartbeat { name, ..self.present.clone() }.into(), None))
            }
            // Expect no predecessor in term 1, which has no leader, nor in the term in which this
            // timeline branched off, whose leader wrote to the parent.
            TimelineAccess::Unchecked { .. } => {
                Some(search(Some(term_before).filter(|term| *term > origin.term.max(1))))
            }
            TimelineAccess::Writing if self.heartbeat_at <= now => {
                let heartbeat = Heartbeat { damaged: damaged(), ..self.present.clone() };
                Some(Work::Heartbeat(heartbeat.into(), self.obsolete_name()))
            }
            TimelineAccess::Writing => Some(search(None)),
        }
    }

    pub(super) fn on_written(&mut self, now: Time, name: HeartbeatName, done: Result<(), Fault>) {
        let pause = if done.is_ok() { HEARTBEAT_INTERVAL } else { RETRY };
        if let TimelineAccess::Unchecked { is_probe_due, failures } = &mut self.access {
            *is_probe_due = false;
            *failures = done.is_ok().then(|| failures.unwrap_or(0));
            self.search_at = if done.is_ok() { now } else { now + RETRY };
        } else if name == self.present.name {
            self.heartbeat_at = now + pause;
            self.is_name_written |= done.is_ok();
        }
        let was_failing = core::mem::replace(&mut self.is_failing, done.is_err());
        match done {
            Ok(()) => {
                self.written_at = now;
                self.events.extend(was_failing.then_some(Event::Resumed));
            }
            Err(_) if was_failing => {}
            Err(fault) => self.events.push(Event::Failed { what: "write its heartbeat", fault }),
        }
    }

    /// The state machine wakes at `wake`. `is_idle`: it would begin an upload that is due.
    pub(super) fn check_invariants(&self, now: Time, wake: Time, is_idle: bool) {
        let Self { present, heartbeat_at, search_at, leadership, .. } = self;
        let Heartbeat { name, first, last, term_before, .. } = present;
        assert_eq!(self.events, [], "events of heartbeats are not reported");
        assert_eq!(self.notices, [], "findings of a search are not reported");
        assert!(
            (name.term, name.index) == (leadership.term, first.position.index)
                && [leadership.term_before, leadership.term].contains(term_before)
                && first.position.index <= last.position.index
                && first.time_ms <= last.time_ms,
            "{present:?} is no period of {leadership:?}"
        );
        let pause = match self.access {
            TimelineAccess::Unchecked { failures, .. } => {
                assert!(
                    failures <= Some(FAILED_SEARCHES_MAX),
                    "uploads wait for {failures:?} searches"
                );
                RETRY
            }
            TimelineAccess::Writing => SEARCH_INTERVAL,
            TimelineAccess::Shared => 4 * RETRY,
        };
        let next = if self.is_failing { now + RETRY } else { self.written_at + HEARTBEAT_INTERVAL };
        assert!(
            *search_at <= now + pause && *heartbeat_at <= next.max(now),
            "at {now}, a search or a heartbeat is put off for too long: {self:?}"
        );
        let due = match self.access {
            _ if !is_idle => now + HEARTBEAT_INTERVAL,
            TimelineAccess::Writing => *search_at.min(heartbeat_at),
            _ => *search_at,
        };
        assert!(wake <= due, "a search or a heartbeat is due at {due}, the timer at {wake}");
    }

    /// Returns whether this leader must give way to a successor.
    fn apply_neighbour_search(
        &mut self,
        now: Time,
        mut found: Neighbours,
        flags: RestoreFlags,
    ) -> bool {
        let is_unwanted = |successor: &Successor| match flags {
            _ if successor.is_recovered => true,
            RestoreFlags::Absent => false,
            RestoreFlags::Present { given_up } => given_up != Some(successor.timeline.id),
        };
        // A cluster that has written since has been chosen, by an operator or by chance.
        found.successor = found.successor.filter(|it| !self.may_write() && is_unwanted(it));
        if let Some(timeline) = found.written.take() {
            self.other_writer_until = now + FINDING_SHOWN;
            self.notices.push(Notice::OtherWriter { timeline });
        }
        self.neighbours = found;
        self.successor().is_some()
    }

    pub(super) fn on_searched(&mut self, now: Time, found: SearchResult, flags: RestoreFlags) {
        self.search_at = now + SEARCH_INTERVAL;
        let found = found.map(|(writers, neighbours)| {
            if self.apply_neighbour_search(now, neighbours, flags) {
                Writers::Other
            } else {
                writers
            }
        });
        self.access = match (found, self.access) {
            (Ok(Writers::Other), _) => {
                self.search_at = now;
                TimelineAccess::Shared
            }
            (Ok(Writers::PredecessorMissing { other }), _) => {
                self.missing_until = now + FINDING_SHOWN;
                self.notices.push(Notice::PredecessorMissing { other });
                TimelineAccess::Writing
            }
            (Err(_), TimelineAccess::Unchecked { failures, .. })
                if failures < Some(FAILED_SEARCHES_MAX) =>
            {
                self.search_at = now;
                TimelineAccess::Unchecked {
                    is_probe_due: true,
                    failures: failures.map(|count| count + 1),
                }
            }
            // Searches that keep failing while writes succeed must not prevent the backup.
            _ => TimelineAccess::Writing,
        };
    }
}

impl WriterSearch {
    pub(super) fn run(mut self, bucket: &dyn Bucket) -> SearchResult {
        let mut last_ms = None;
        let writers = self.find_writers(bucket, &mut last_ms)?;
        // Credentials may be limited to one folder, and the backup works without this part.
        self.neighbours.search(bucket, (self.own.timeline, last_ms), &self.owner).ok();
        Ok((writers, self.neighbours))
    }

    /// Also notes in `last_ms` when the bucket has stored the timeline's last heartbeat.
    fn find_writers(
        &self,
        bucket: &dyn Bucket,
        last_ms: &mut Option<u64>,
    ) -> Result<Writers, Fault> {
        let Self { own, since, revision, predecessor, .. } = *self;
        let mut leaders = BTreeMap::new();
        let mut is_ahead = false;
        bucket.visit(Folder::Heartbeats(own.timeline), &mut |listed| {
            let Listed::Heartbeat(name, stored_ms) = listed else { return };
            if name.is_probe() {
                return;
            }
            *last_ms = Some(stored_ms).max(*last_ms);
            if (name.term, name.writer) != (own.term, own.writer) {
                // An earlier leader of this cluster has a lower term, and began at an earlier
                // entry.
                is_ahead |= name.term >= own.term || name.index >= since;
                let last = leaders.entry((name.term, name.writer)).or_insert(name);
                *last = name.max(*last);
                if leaders.len() > COMPARED_LEADERS {
                    leaders.pop_first();
                }
            }
        })?;
        let read = leaders.values().filter_map(|name| Heartbeat::read(bucket, *name).transpose());
        let read: Vec<Heartbeat> = read.collect::<Result<_, _>>()?;
        let is_further = |last: Point| last.position.index >= since || last.revision > revision;
        if is_ahead || read.last().is_some_and(|heartbeat| is_further(heartbeat.last)) {
            return Ok(Writers::Other);
        }
        if self.is_first && read.last().is_some_and(|last| self.owner.is_copy_of(&last.owner)) {
            return Ok(Writers::Other);
        }
        // A restore refuses everything after the point where two copies have both written, so this
        // timeline is of no further use.
        if mixed_from(&read).is_some() {
            return Ok(Writers::Other);
        }
        let newest = leaders.into_values().last();
        if predecessor.is_none_or(|term| newest.is_some_and(|newest| newest.term >= term)) {
            return Ok(Writers::AsExpected);
        }
        // Credentials may be limited to one folder.
        let timelines = bucket.timelines().unwrap_or_default();
        let has_other_key =
            |other: &&Timeline| other.id == own.timeline.id && **other != own.timeline;
        let other = timelines.iter().find(has_other_key).copied();
        // Earlier releases write objects, but no heartbeats.
        let is_older = newest.is_none() && other.is_none() && timelines.contains(&own.timeline);
        Ok(if is_older { Writers::AsExpected } else { Writers::PredecessorMissing { other } })
    }
}
