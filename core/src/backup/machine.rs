//! The machine of one member. It cuts changes into segments if the member leads.
//!
//! Other members keep the last seconds of changes in memory. A new leader begins with these, so its
//! first segment overlaps the last one that the old leader has uploaded, or has on its disk.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use super::backlog::Backlog;
use super::bucket::Fault;
use super::chain::{Chain, Step};
use super::change::{BODY_BYTES_MAX, Body, Change};
use super::job::{Done, Job, Outcome, UpkeepOutcome, Work};
use super::name::{Kind, Name, Point, Position, Timeline};
use crate::machine::Machine;
use crate::rng::mix;
use crate::schema::Progress;
use crate::time::{Duration, Time, Wake};
use crate::view::View;

/// The size at which a server cuts a segment, or a part of a base.
pub const SEGMENT_BYTES: u64 = 4 << 20;
/// Time from a change to the cut of its segment. The rest of a second is for the upload.
const CUT_AFTER: Duration = Duration::from_millis(750);
/// A follower keeps the changes of this time, but no more than so many full segments.
const KEPT_MS: u64 = 10_000;
const KEPT_SEGMENTS: u64 = 8;
/// Entries by which the store may lag when a base begins: only their revisions and times are known.
const POINTS_MAX: usize = 1 << 15;
/// A clock that is behind known times by less than this is corrected, so that times keep the order
/// of entries.
const SKEW_MS_MAX: u64 = 60_000;

/// The settings of a member's backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// See [`Timeline::key`].
    pub key: u32,
    /// The time for which each state can be restored.
    pub retention: Duration,
    /// The size of a full segment. All other sizes are multiples of it.
    pub segment_bytes: u64,
    /// Differs between members and their runs.
    pub seed: u64,
}

/// An event for the machine.
pub enum Input {
    /// News of the state. Changes that did not fit into a queue may be left out.
    Applied {
        /// From [`State::handle_showing`](crate::State::handle_showing).
        changes: Vec<Change>,
        /// From [`State::leads_timeline`](crate::State::leads_timeline), after these changes.
        leads: Option<u64>,
    },
    /// The answer to [`Output::TakeSnapshot`], after the changes that it has.
    Snapshot(View),
    /// A job has ended.
    Done(Done),
    /// The member needs the space that the backlog takes.
    NoSpace,
    /// The process ends in a moment: all changes must go to the bucket or the disk now.
    Stop,
}

/// An action for the shell.
pub enum Output {
    /// Run this; answered by [`Input::Done`].
    Job(Job),
    /// Provide the newest view.
    TakeSnapshot,
    /// For the log file.
    Event(Event),
}

/// Something that operators should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Work has failed, and will be tried again.
    Failed {
        /// The work, as a verb.
        what: &'static str,
        /// The reason.
        fault: Fault,
    },
    /// Uploads succeed again.
    Resumed,
    /// Some changes cannot be restored; a new base follows.
    Gap {
        /// The reason.
        why: String,
    },
    /// A base is complete.
    BaseWritten {
        /// Its revision.
        revision: i64,
        /// The space that it takes.
        bytes: u64,
    },
    /// The bucket has times that are so far ahead of this member's clock.
    ClockBehind(Duration),
}

/// The state of a member's backup, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The age of the oldest change that this member must still make restorable.
    pub lag: Option<Duration>,
    /// The size of the segments that wait.
    pub backlog_bytes: u64,
    /// As leader: the oldest and the newest point of the present span.
    pub span: Option<(Point, Point)>,
    /// As leader: the number of gaps between the spans of its timeline.
    pub gaps: usize,
}

/// The machine that writes a member's backup.
pub struct Backup {
    settings: Settings,
    now: Time,
    /// Consecutive changes that are in no segment, and their size.
    recent: VecDeque<Change>,
    recent_bytes: u64,
    /// As leader: when the first of them came.
    recent_since: Time,
    /// The points after the last changes, oldest first.
    points: VecDeque<Point>,
    /// The latest time in a change or in the bucket.
    latest_ms: u64,
    backlog: Backlog,
    /// The chain exists while this member leads.
    chain: Option<Chain>,
    /// Counts leaderships and bases.
    leaderships: u64,
    bases: u64,
    is_upkeep_busy: bool,
    is_stopping: bool,
}

impl Backup {
    /// A machine that has seen no change yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            now: Time::ZERO,
            recent: VecDeque::new(),
            recent_bytes: 0,
            recent_since: Time::ZERO,
            points: VecDeque::new(),
            latest_ms: 0,
            backlog: Backlog::new(settings.segment_bytes),
            chain: None,
            leaderships: 0,
            bases: 0,
            is_upkeep_busy: false,
            is_stopping: false,
        }
    }

    /// The state at `now`.
    pub fn status(&self, now: Time) -> Status {
        let chain = self.chain.as_ref();
        let uncovered = chain.and_then(Chain::uncovered_since);
        let since = [self.uncut_since(), self.backlog.since(), uncovered];
        let span = chain.and_then(|it| Some((it.first?, it.uploaded.max(it.first)?)));
        Status {
            lag: since.into_iter().flatten().min().map(|since| now.since(since)),
            backlog_bytes: self.backlog.bytes(),
            span: span.filter(|_| uncovered.is_none()),
            gaps: chain.map_or(0, |it| it.spans.saturating_sub(1)),
        }
    }

    fn uncut_since(&self) -> Option<Time> {
        (self.chain.is_some() && !self.recent.is_empty()).then_some(self.recent_since)
    }

    fn handle_change(&mut self, mut change: Change) {
        if self.points.back().is_some_and(|last| last.position != change.after()) {
            self.cut(u64::MAX);
            (self.recent, self.recent_bytes) = Default::default();
            self.on_gap(change.after().index, "changes came faster than the backup took them");
        }
        if self.latest_ms.saturating_sub(change.time_ms) < SKEW_MS_MAX {
            change.time_ms = change.time_ms.max(self.latest_ms);
        }
        if self.recent.is_empty() {
            self.recent_since = self.now;
        }
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(change.point());
        self.latest_ms = change.time_ms;
        self.recent_bytes += change.bytes();
        self.recent.push_back(change);
        if self.chain.is_some() {
            if self.recent_bytes >= self.settings.segment_bytes {
                self.cut(u64::MAX);
            }
            return;
        }
        while self.recent.len() > 1
            && (self.recent_bytes > KEPT_SEGMENTS * self.settings.segment_bytes
                || self.recent[0].time_ms.abs_diff(self.latest_ms) > KEPT_MS)
        {
            self.recent_bytes -= self.recent.pop_front().map_or(0, |it| it.bytes());
        }
    }

    fn on_gap(&mut self, index: u64, why: &str) {
        if let Some(chain) = &mut self.chain {
            chain.on_gap(self.now, index);
            chain.events.push(Event::Gap { why: why.into() });
        }
    }

    fn handle_role(&mut self, leads: Option<u64>) {
        let timeline = leads.map(|id| Timeline { id, key: self.settings.key });
        if timeline == self.chain.as_ref().map(|chain| chain.timeline) {
            return;
        }
        self.cut(u64::MAX);
        self.leaderships += 1;
        let begin = |(timeline, last): (Timeline, &Point)| {
            Chain::new(self.settings, timeline, last.position.index, self.now)
        };
        self.chain = timeline.zip(self.points.back()).map(begin);
        self.recent_since = self.now;
        self.cut(u64::MAX);
    }

    /// As leader: makes segments of the recent changes up to entry `until`.
    fn cut(&mut self, until: u64) {
        let Some(timeline) = self.chain.as_ref().map(|chain| chain.timeline) else { return };
        loop {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            while bytes < self.settings.segment_bytes
                && let Some(change) = self.recent.pop_front_if(|it| it.index <= until)
            {
                bytes += change.bytes();
                changes.push(change);
            }
            let (Some(first), Some(last)) = (changes.first(), changes.last()) else { return };
            let kind = Kind::Segment { after: first.after() };
            let name = Name { timeline, last: last.point(), kind };
            self.recent_bytes -= bytes;
            if bytes > BODY_BYTES_MAX as u64 {
                self.on_gap(name.index(), "a single change is too large for a segment");
                continue;
            }
            let body = Body { changes, rows: Vec::new() };
            self.backlog.push(self.now, self.recent_since, name, body, bytes);
        }
    }

    fn handle_snapshot(&mut self, view: &View) {
        let snapshot = view.kv.snapshot();
        let Ok(progress) = Progress::load(snapshot.as_ref()) else { return };
        let position = Position::of(&progress);
        let point = self.points.iter().copied().rfind(|point| point.position == position);
        let (Some(chain), Some(point)) = (&mut self.chain, point) else { return };
        // A base after a gap must be later than all before the gap, whose clock may be ahead.
        let is_corrected = self.latest_ms.saturating_sub(point.time_ms) < SKEW_MS_MAX;
        let time_ms = if is_corrected { point.time_ms.max(self.latest_ms) } else { point.time_ms };
        self.bases += 1;
        let attempt = mix(self.settings.seed ^ mix(self.bases)) as u32;
        let base = (Point { time_ms, ..point }, attempt);
        if !view.facts.is_fenced && chain.begin_base(self.now, snapshot, base) {
            // A segment that ends at the base is joined to it by names alone.
            self.cut(position.index);
        }
    }

    fn handle_done(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Uploaded(name, result) => {
                self.backlog.on_uploaded(self.now, name, &result);
                if let (Some(chain), Ok(bytes)) = (&mut self.chain, result) {
                    chain.on_uploaded(&name, bytes);
                }
            }
            Outcome::Found(found) => self.backlog.on_found(self.now, found),
            Outcome::Saved(name, result) => self.backlog.on_saved(name, result),
            Outcome::Discarded => self.backlog.on_discarded(),
            Outcome::Upkeep(leadership, outcome) => {
                self.is_upkeep_busy = false;
                let chain = self.chain.as_mut().filter(|_| leadership == self.leaderships);
                let Some(chain) = chain else { return };
                if let UpkeepOutcome::Survey(Ok(survey)) = &outcome {
                    match survey.latest_ms.saturating_sub(self.latest_ms) {
                        0 => {}
                        1..SKEW_MS_MAX => self.latest_ms = survey.latest_ms + 1,
                        ms => chain.events.push(Event::ClockBehind(Duration::from_millis(ms))),
                    }
                }
                chain.on_done(self.now, outcome);
            }
        }
    }

    fn poll_upkeep(&mut self) -> Option<Output> {
        let chain = self.chain.as_mut().filter(|_| !self.is_upkeep_busy && !self.is_stopping)?;
        Some(match chain.poll(self.now, self.backlog.is_failing())? {
            Step::TakeSnapshot => Output::TakeSnapshot,
            Step::Work(upkeep) => {
                self.is_upkeep_busy = true;
                Output::Job(Job(Work::Upkeep(self.leaderships, upkeep)))
            }
        })
    }
}

impl Machine for Backup {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        let since = self.backlog.since().unwrap_or(self.now);
        match input {
            Input::Applied { changes, leads } => {
                changes.into_iter().for_each(|change| self.handle_change(change));
                self.handle_role(leads);
            }
            Input::Snapshot(view) => self.handle_snapshot(&view),
            Input::Done(done) => self.handle_done(done.0),
            Input::NoSpace => self.backlog.give_up("the member needs the space on its disk"),
            Input::Stop => self.is_stopping = true,
        }
        if self.is_stopping || self.uncut_since().is_some_and(|it| it + CUT_AFTER <= self.now) {
            self.cut(u64::MAX);
        }
        if let (Some(dropped), Some(chain)) = (self.backlog.dropped.take(), &mut self.chain) {
            chain.on_gap(since, dropped.index());
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        let leads = self.chain.as_ref().map(|chain| chain.timeline.id);
        self.handle(now, Input::Applied { changes: Vec::new(), leads });
    }

    fn poll_output(&mut self) -> Option<Output> {
        let mut queues =
            [Some(&mut self.backlog.events), self.chain.as_mut().map(|it| &mut it.events)];
        if let Some(events) = queues.iter_mut().flatten().find(|events| !events.is_empty()) {
            return Some(Output::Event(events.remove(0)));
        }
        let work = self.backlog.poll_upload(self.now);
        let work = work.or_else(|| self.backlog.poll_disk(self.now, self.is_stopping));
        work.map(|work| Output::Job(Job(work))).or_else(|| self.poll_upkeep())
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let chain = self.chain.as_ref().filter(|_| !self.is_upkeep_busy && !self.is_stopping);
        let wakes = [
            (self.uncut_since().map(|since| since + CUT_AFTER), "cut"),
            (self.backlog.poll_timeout(), "backlog"),
            (chain.and_then(Chain::poll_timeout), "upkeep"),
        ];
        wakes.into_iter().filter_map(|(at, timer)| Some(Wake { at: at?, timer })).min()
    }
}
