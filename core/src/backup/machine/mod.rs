//! The state machine of one member's backup. It cuts changes into segments if the member leads.
//!
//! Other members keep the last seconds of changes in memory. A new leader begins with these, so its
//! first segment overlaps the last one that the old leader has uploaded, or has on its disk.
//!
//! To *cut* is to close a segment. The `Backlog` uploads the segments, `Periods` writes the
//! heartbeats, and `Chain` plans the *upkeep*: bases, checks, merges and expiry.

mod invariants;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::backlog::Backlog;
use super::bucket::Fault;
use super::chain::{Chain, UpkeepStep};
use super::change::{BODY_BYTES_MAX, Body, Change};
use super::heartbeat::{HeartbeatName, NAMED_MAX};
use super::interface::{Event, Health, Input, Leadership, Notice, Output, Settings, Status};
use super::job::{Job, Outcome, Upkeep, Work};
use super::name::{Kind, Name, Point, Position, Timeline};
use super::owner::Owner;
use super::periods::{HEARTBEAT_INTERVAL, Periods, RestoreFlags};
use super::survey::millis;
use crate::machine::Machine;
use crate::rng::mix;
use crate::schema::Progress;
use crate::schema::origin::{Cause, Origin};
use crate::time::{Duration, Time, Wake};
use crate::view::View;

/// Time from a change to the cut of its segment. The rest of a second is for the upload.
const CUT_AFTER: Duration = Duration::from_millis(750);
/// A follower keeps the changes of this time, but no more than so many full segments.
const KEPT_MS: u64 = 10_000;
const KEPT_SEGMENTS: u64 = 8;
/// Entries by which the store may lag when a base begins: only their revisions and times are known.
const POINTS_MAX: usize = 1 << 15;
/// The time of day has jumped if it is off by more than this, and a tenth of the time that passed.
const JUMP_MS: u64 = 1_000;
/// The longest time between two steps of a leader's backup, and from a change to its step. After a
/// longer pause, another member may have led.
const PAUSE_MS_MAX: u64 = HEARTBEAT_INTERVAL.as_secs() * 1_000 + 2_000;

/// The state machine that writes a member's backup.
#[derive(Debug)]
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
    /// The time of day, and when it was that.
    time_of_day: Option<(Time, u64)>,
    owner: Owner,
    restore: RestoreFlags,
    backlog: Backlog,
    /// These exist while this member leads; the periods only if it knows the time of day.
    leadership: Option<Leadership>,
    chain: Option<Chain>,
    periods: Option<Periods>,
    /// Counts leaderships, bases, and the names of heartbeats.
    leadership_number: u64,
    bases: u64,
    period_number: u32,
    is_upkeep_busy: bool,
    is_heartbeat_busy: bool,
    stop: Option<ShutdownPhase>,
}

/// How far an orderly stop has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShutdownPhase {
    Uploading,
    LastHeartbeat,
    /// All is written, or the bucket has failed.
    Done,
}

impl Backup {
    /// A state machine that has seen no change yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            now: Time::ZERO,
            recent: VecDeque::new(),
            recent_bytes: 0,
            recent_since: Time::ZERO,
            points: VecDeque::new(),
            time_of_day: None,
            owner: Owner::default(),
            restore: RestoreFlags::Absent,
            backlog: Backlog::new(settings.segment_bytes),
            leadership: None,
            chain: None,
            periods: None,
            leadership_number: 0,
            bases: 0,
            period_number: 0,
            is_upkeep_busy: false,
            is_heartbeat_busy: false,
            stop: None,
        }
    }

    /// Tells which cluster owns the backup. A shell does so before it passes a leadership on.
    #[cfg(any(test, feature = "internal"))]
    pub fn set_owner(&mut self, owner: Owner) {
        self.periods.iter_mut().for_each(|periods| periods.present.owner.renew(&owner));
        self.owner = owner;
    }

    /// Tells that the machine has `--restore-from`, and the timeline that its settings give up.
    #[cfg(any(test, feature = "internal"))]
    pub const fn set_restoring(&mut self, given_up: Option<u64>) {
        self.restore = RestoreFlags::Present { given_up };
    }

    /// Tells the time of day at `now`, in milliseconds since 1970. A shell does so before each
    /// other call.
    pub fn set_time_of_day(&mut self, now: Time, now_ms: u64) {
        self.now = self.now.max(now);
        let Some((then, then_ms)) = self.time_of_day.replace((now, now_ms)) else { return };
        if is_clock_continuous(then_ms, millis(now.since(then)), now_ms) {
            return;
        }
        // A restore to a time needs the times of a period in order, and one leader throughout.
        if let (Some(periods), Some(at)) = (&mut self.periods, self.points.back()) {
            self.period_number += 1;
            periods.begin(self.now, self.period_number, Point { time_ms: now_ms, ..*at });
            self.cut(u64::MAX);
        }
    }

    /// Takes the content of the state's output `Backup`: the changes of the applied entries, and
    /// the leadership after them. Changes that did not fit into a queue may be left out. A shell
    /// passes all that it has before a timeout, since a heartbeat says that there were no others.
    pub fn handle_news(&mut self, now: Time, changes: Vec<Change>, leads: Option<Leadership>) {
        self.step(now, |this| {
            // These changes may be the next leader's, whose clock alone may give them times.
            if leads != this.leadership {
                this.end_leadership(leads);
            }
            changes.into_iter().for_each(|change| this.handle_change(change));
            if let Some(leads) = leads.filter(|_| this.leadership.is_none()) {
                this.begin_leadership(leads);
            }
        });
    }

    /// Makes a base due. Returns false if this member does not write the backup.
    pub fn ask_for_base(&mut self) -> bool {
        let Some(chain) = &mut self.chain else { return false };
        chain.is_base_wanted = true;
        true
    }

    /// Takes out a finding. A shell does so whenever it takes the outputs.
    pub fn poll_notice(&mut self) -> Option<Notice> {
        if let Some(notice) = self.chain.as_mut().and_then(|chain| chain.tasks.notices.pop()) {
            return Some(notice);
        }
        let (periods, (_, now_ms)) = self.periods.as_mut().zip(self.time_of_day)?;
        periods.notices.pop().or_else(|| {
            let Leadership { timeline, term, .. } = periods.leadership;
            let revision = self.points.back()?.revision;
            let random = mix(self.settings.seed ^ mix(timeline ^ term));
            let origin = Origin::branch(Cause::Copy, timeline, revision, now_ms, random);
            let branch = Notice::Branch(Origin { term, ..origin });
            let notice = periods.successor().map_or(branch, Notice::Superseded);
            periods.poll_branch(self.now).then_some(notice)
        })
    }

    /// Whether the process may end after [`Input::Stop`]. What still [lags](Status::lag) then is
    /// not in the bucket.
    pub fn has_stopped(&self) -> bool {
        self.stop == Some(ShutdownPhase::Done) && self.backlog.is_saved()
    }

    /// The health at `now`.
    pub fn health(&self, now: Time) -> Health {
        let Some(Chain { tasks, base_stored_ms, .. }) = &self.chain else {
            return Health::default();
        };
        let periods = self.periods.as_ref();
        Health {
            faults: tasks.damage.len().max(tasks.losses),
            objects: tasks.objects,
            base_stored_ms: *base_stored_ms,
            bases: tasks.bases,
            heartbeat_age: periods.map(|periods| now.since(periods.written_at)).unwrap_or_default(),
            is_predecessor_missing: periods
                .is_some_and(|periods| periods.is_predecessor_missing(now)),
            has_other_writer: periods.is_some_and(|periods| periods.has_other_writer(now)),
        }
    }

    /// The state at `now`.
    pub fn status(&self, now: Time) -> Status {
        let chain = self.chain.as_ref();
        let uncovered = chain.and_then(Chain::uncovered_since);
        let since = [self.uncut_since(), self.backlog.since(), uncovered];
        let span = chain.and_then(|chain| Some((chain.first?, chain.uploaded.max(chain.first)?)));
        Status {
            lag: since.into_iter().flatten().min().map(|since| now.since(since)),
            backlog_bytes: self.backlog.bytes(),
            span: span.filter(|_| uncovered.is_none()),
            gaps: chain.map_or(0, |chain| chain.spans.saturating_sub(1)),
        }
    }

    fn uncut_since(&self) -> Option<Time> {
        (self.chain.is_some() && !self.recent.is_empty()).then_some(self.recent_since)
    }

    fn handle_change(&mut self, mut change: Change) {
        // The shell drops changes when its queue is full, and a segment must have no hole.
        if self.points.back().is_some_and(|last| last.position != change.after()) {
            self.cut(u64::MAX);
            self.recent.clear();
            self.recent_bytes = 0;
            self.on_gap(change.after().index, "changes came faster than the backup took them");
        }
        change.time_ms = self.time_in_period(change.time_ms);
        if self.recent.is_empty() {
            self.recent_since = self.now;
        }
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(change.point());
        let latest_ms = change.time_ms;
        self.recent_bytes += change.bytes();
        self.recent.push_back(change);
        if self.chain.is_none() {
            return self.forget_old_changes(latest_ms);
        }
        if self.recent_bytes >= self.settings.segment_bytes {
            self.cut(u64::MAX);
        }
    }

    /// As follower: keeps only the changes with which it would begin as leader.
    fn forget_old_changes(&mut self, latest_ms: u64) {
        while self.recent.len() > 1 {
            let fits = self.recent_bytes <= KEPT_SEGMENTS * self.settings.segment_bytes;
            let is_recent = self.recent[0].time_ms.abs_diff(latest_ms) <= KEPT_MS;
            if fits && is_recent {
                return;
            }
            self.recent_bytes -= self.recent.pop_front().map_or(0, |oldest| oldest.bytes());
        }
    }

    /// Returns the time to record for a change, such that the times of one period stay in order.
    /// The clock may have jumped when the change got its time, and have jumped back since.
    fn time_in_period(&self, time_ms: u64) -> u64 {
        let Some((_, now_ms)) = self.time_of_day else { return time_ms };
        let is_near = (now_ms.saturating_sub(PAUSE_MS_MAX)..=now_ms).contains(&time_ms);
        let before = self.points.back().copied().unwrap_or_default();
        let earliest = match self.periods.as_ref().map(|periods| periods.present.last) {
            Some(last) if before.position > last.position => before.time_ms.max(last.time_ms),
            Some(last) => last.time_ms,
            // A period may begin with the change before.
            None if before.time_ms <= now_ms => before.time_ms,
            None => 0,
        };
        earliest.max(if is_near { time_ms } else { now_ms })
    }

    fn on_gap(&mut self, index: u64, why: &str) {
        if let Some(chain) = &mut self.chain {
            chain.on_gap(self.now, index);
            chain.events.push(Event::Gap { why: why.into() });
        }
    }

    fn end_leadership(&mut self, next: Option<Leadership>) {
        self.cut(u64::MAX);
        // A leader that branches in its term leaves the timeline to the copy that shares it.
        if let Some(periods) = self.periods.take()
            && periods.is_shared()
            && next.is_some_and(|next| next.term == periods.present.name.term)
        {
            self.backlog.leave(periods.present.name.timeline);
        }
        self.leadership = None;
        self.chain = None;
        self.leadership_number += 1;
    }

    fn begin_leadership(&mut self, leads: Leadership) {
        let Some(last) = self.points.back().copied() else { return };
        let timeline = Timeline { id: leads.timeline, key: self.settings.key };
        self.leadership = Some(leads);
        self.chain = Some(Chain::new(self.settings, timeline, last.position.index, self.now));
        if let Some((_, now_ms)) = self.time_of_day.filter(|_| leads.term > 0) {
            let own =
                self.points.iter().rev().take_while(|point| point.position.index >= leads.since);
            let is_near = |point: &&Point| point.time_ms.abs_diff(now_ms) <= JUMP_MS;
            let first = own.take_while(is_near).last().copied();
            let first = first.unwrap_or(Point { time_ms: now_ms, ..last });
            self.period_number += 1;
            let term = leads.term;
            let writer = mix(self.settings.seed) as u32;
            let name =
                HeartbeatName { timeline, term, writer, number: self.period_number, index: 0 };
            self.periods = Some(Periods::new(self.now, leads, name, first, self.owner.clone()));
        }
        self.recent_since = self.now;
        self.cut(u64::MAX);
    }

    /// As leader: makes a segment of the recent changes up to entry `until`.
    ///
    /// Those from before the leadership are one segment, whatever their size. It then ends after
    /// all segments of the last leader, so readers prefer those, which have that leader's times.
    fn cut(&mut self, until: u64) {
        let Some(timeline) = self.chain.as_ref().map(|chain| chain.timeline) else { return };
        let count = self.recent.partition_point(|change| change.index <= until);
        let changes: Vec<Change> = self.recent.drain(..count).collect();
        let (Some(first), Some(last)) = (changes.first(), changes.last()) else { return };
        let kind = Kind::Segment { after: first.after() };
        let name = Name { timeline, last: last.point(), kind };
        let bytes = changes.iter().map(Change::bytes).sum();
        self.recent_bytes -= bytes;
        if bytes > BODY_BYTES_MAX as u64 {
            return self.on_gap(name.index(), "a single change is too large for a segment");
        }
        let body = Body { changes, rows: Vec::new() };
        self.backlog.push(self.now, self.recent_since, name, body, bytes);
    }

    fn handle_snapshot(&mut self, view: &View) {
        let snapshot = view.kv().snapshot();
        let Ok(progress) = Progress::load(snapshot.as_ref()) else { return };
        let position = Position::of(&progress);
        // The store may lag behind the changes. The base is named after what the snapshot has.
        let point = self.points.iter().copied().rfind(|point| point.position == position);
        let (Some(chain), Some(point)) = (&mut self.chain, point) else { return };
        self.bases += 1;
        let attempt = mix(self.settings.seed ^ mix(self.bases)) as u32;
        if !view.facts().is_fenced && chain.begin_base(self.now, snapshot, point, attempt) {
            // A segment that ends at the base is joined to it by names alone.
            self.cut(position.index);
        }
    }

    fn handle_done(&mut self, outcome: Outcome) {
        let now = self.now;
        match outcome {
            Outcome::Uploaded(name, result) => {
                self.backlog.on_uploaded(now, name, &result);
                self.on_write_ended(matches!(result, Err(Fault::Unavailable(_))));
                if let (Some(periods), Ok(_)) = (&mut self.periods, &result) {
                    periods.present.on_uploaded(&name);
                }
                if let (Some(chain), Ok(bytes)) = (&mut self.chain, result) {
                    chain.on_uploaded(now, &name, bytes);
                }
            }
            Outcome::Heartbeat { name, written, deleted } => {
                self.on_write_ended(written.is_err());
                if let Some(periods) = self.finish_heartbeat_job(name) {
                    periods.on_written(now, name, written);
                    deleted.into_iter().for_each(|done| periods.on_deleted(done));
                }
                if let Some(periods) =
                    self.periods.as_mut().filter(|periods| periods.is_rename_due(now))
                {
                    self.period_number += 1;
                    periods.rename(now, self.period_number);
                }
            }
            Outcome::WritersSearched(name, found) => {
                let restore = self.restore;
                if let Some(periods) = self.finish_heartbeat_job(name) {
                    periods.on_searched(now, found, restore);
                }
            }
            Outcome::Found(found) => self.backlog.on_found(now, found),
            Outcome::Saved(name, result) => self.backlog.on_saved(name, result),
            Outcome::Discarded => self.backlog.on_discarded(),
            Outcome::Upkeep(leadership, outcome) => {
                self.is_upkeep_busy = false;
                // The job may have been planned in an earlier leadership, for another chain.
                if let Some(chain) =
                    self.chain.as_mut().filter(|_| leadership == self.leadership_number)
                {
                    chain.on_done(now, outcome, self.backlog.is_failing());
                }
            }
        }
    }

    /// Ends a job of the heartbeats. Returns the periods if they are still those of its leadership.
    fn finish_heartbeat_job(&mut self, name: HeartbeatName) -> Option<&mut Periods> {
        self.is_heartbeat_busy = false;
        let key = |name: &HeartbeatName| (name.timeline, name.term);
        self.periods.as_mut().filter(|periods| key(&periods.present.name) == key(&name))
    }

    /// A member that stops does not wait for a bucket that fails.
    fn on_write_ended(&mut self, has_failed: bool) {
        if self.stop.is_some_and(|stop| has_failed || stop == ShutdownPhase::LastHeartbeat) {
            self.stop = Some(ShutdownPhase::Done);
        }
    }

    /// Does `work`, and what must follow any input.
    fn step(&mut self, now: Time, work: impl FnOnce(&mut Self)) {
        self.now = self.now.max(now);
        let since = self.backlog.since().unwrap_or(self.now);
        work(self);
        let is_cut_due = self.uncut_since().is_some_and(|since| since + CUT_AFTER <= self.now);
        if self.stop.is_some() || is_cut_due {
            self.cut(u64::MAX);
        }
        if let (Some(dropped), Some(chain)) = (self.backlog.dropped.take(), &mut self.chain) {
            chain.on_gap(since, dropped.index());
        }
        if self.stop == Some(ShutdownPhase::Uploading) {
            self.stop = Some(self.continue_stop());
        }
    }

    fn continue_stop(&mut self) -> ShutdownPhase {
        // The uploads would wait for a new timeline.
        if self.periods.as_ref().is_some_and(Periods::is_shared) {
            return ShutdownPhase::Done;
        }
        if self.backlog.since().is_some() || self.is_uploader_busy() {
            return ShutdownPhase::Uploading;
        }
        let Some(periods) = self.periods.as_mut().filter(|periods| periods.may_write()) else {
            return ShutdownPhase::Done;
        };
        periods.make_heartbeat_due(self.now);
        ShutdownPhase::LastHeartbeat
    }

    fn is_uploader_busy(&self) -> bool {
        self.is_heartbeat_busy || self.backlog.is_uploading
    }

    /// Whether the timeline is known to be this cluster's alone.
    fn may_write(&self) -> bool {
        self.periods.as_ref().is_none_or(Periods::may_write)
    }

    fn poll_uploader(&mut self) -> Option<Work> {
        if self.is_uploader_busy() {
            return None;
        }
        if let Some(work) = self.poll_heartbeat() {
            self.is_heartbeat_busy = true;
            return Some(work);
        }
        if !self.may_write() {
            return None;
        }
        self.backlog.poll_upload(self.now)
    }

    fn poll_heartbeat(&mut self) -> Option<Work> {
        let idle_at = self.idle_point();
        let (periods, chain) = self.periods.as_mut().zip(self.chain.as_ref())?;
        let uploaded = chain.uploaded.filter(|end| end.position > periods.present.last.position);
        // A heartbeat promises that the bucket has all changes up to its end. So it reaches the
        // present only if nothing waits, and otherwise ends with the last upload.
        if let Some(point) = idle_at.or(uploaded) {
            periods.extend(point);
        }
        let damaged = chain.tasks.damage.iter().rev().filter_map(Fault::object);
        periods.poll(self.now, || damaged.take(NAMED_MAX).copied().collect())
    }

    /// The present state and time, if no change waits for the bucket.
    fn idle_point(&self) -> Option<Point> {
        if self.uncut_since().is_some() || self.backlog.since().is_some() {
            return None;
        }
        let (_, time_ms) = self.time_of_day?;
        Some(Point { time_ms, ..*self.points.back()? })
    }

    fn may_begin_upkeep(&self) -> bool {
        !self.is_upkeep_busy && self.stop.is_none() && self.may_write()
    }

    fn poll_upkeep(&mut self) -> Option<Output> {
        if !self.may_begin_upkeep() {
            return None;
        }
        let chain = self.chain.as_mut()?;
        Some(match chain.poll(self.now, self.backlog.is_failing())? {
            UpkeepStep::TakeSnapshot => Output::TakeSnapshot,
            UpkeepStep::Work(mut upkeep) => {
                if let Upkeep::Survey(survey) = &mut upkeep {
                    survey.heartbeat = self.periods.as_ref().map(|it| it.present.clone());
                }
                self.is_upkeep_busy = true;
                Output::Job(Job(Work::Upkeep(self.leadership_number, upkeep)))
            }
        })
    }

    fn poll_event(&mut self) -> Option<Event> {
        let of_chain =
            self.chain.iter_mut().flat_map(|chain| [&mut chain.events, &mut chain.tasks.events]);
        let of_periods = self.periods.iter_mut().map(|periods| &mut periods.events);
        let mut queues = of_periods.chain([&mut self.backlog.events]).chain(of_chain);
        queues.find(|events| !events.is_empty()).map(|events| events.remove(0))
    }
}

/// Whether a period can go on over the milliseconds that have `passed` between two times of day.
fn is_clock_continuous(then_ms: u64, passed: u64, now_ms: u64) -> bool {
    // Another member may have led meanwhile.
    if passed > PAUSE_MS_MAX {
        return false;
    }
    (then_ms + passed).abs_diff(now_ms) <= JUMP_MS + passed / 10
}

impl Machine for Backup {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Applied { changes, leads } => {
                let leads = leads.map(|timeline| Leadership { timeline, ..Leadership::default() });
                self.handle_news(now, changes, leads);
            }
            Input::Snapshot(view) => self.step(now, |this| this.handle_snapshot(&view)),
            Input::Done(done) => self.step(now, |this| this.handle_done(done.0)),
            Input::NoSpace => self.step(now, |this| {
                this.backlog.give_up("the member needs the space on its disk");
            }),
            Input::Stop => {
                self.step(now, |this| _ = this.stop.get_or_insert(ShutdownPhase::Uploading))
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.step(now, |_| {});
    }

    fn poll_output(&mut self) -> Option<Output> {
        if let Some(event) = self.poll_event() {
            return Some(Output::Event(event));
        }
        let work = self.poll_uploader();
        let work = work.or_else(|| self.backlog.poll_disk(self.now, self.stop.is_some()));
        work.map(|work| Output::Job(Job(work))).or_else(|| self.poll_upkeep())
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let chain = self.chain.as_ref().filter(|_| self.may_begin_upkeep());
        let heartbeat = |periods: &Periods| match self.is_uploader_busy() {
            // A request that hangs must not look like a pause.
            true => self.now + HEARTBEAT_INTERVAL,
            false => periods.poll_timeout(),
        };
        let wakes = [
            (self.uncut_since().map(|since| since + CUT_AFTER), "cut"),
            (self.backlog.poll_timeout(self.may_write() && !self.is_heartbeat_busy), "backlog"),
            (self.periods.as_ref().map(heartbeat), "heartbeat"),
            (chain.and_then(|chain| chain.poll_timeout(self.backlog.is_failing())), "upkeep"),
        ];
        wakes.into_iter().filter_map(|(at, timer)| Some(Wake { at: at?, timer })).min()
    }
}
