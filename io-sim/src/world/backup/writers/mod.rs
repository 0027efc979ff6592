//! Runs each member's state machine `Backup` against a bucket that is slow, fails, is away for a
//! while, is full, loses or damages an object, or stores without saying so.
//!
//! ```text
//!   job begins --delay--> it takes effect, even if its member is dead by now --delay--> answer
//! ```
//!
//! The backup changes no key, so it can run beside any plan. Its faults end with those of the plan;
//! a quota ends later, and wrong clocks stay.

mod at_rest;
mod stops;
mod test_copies;

use std::ops::Range;

use quorate_core::backup::{
    Backup, Cause, Change, Done, Event as Logged, Input, Job, Leadership, Notice, Output, Owner,
    Settings, Timeline, Worker,
};
use quorate_core::time::Time;
use quorate_core::{Machine as _, lifecycle};

use super::bucket::{Access, Answer, BucketObservation, Objects};
use super::forks::Forks;
use super::single::{Directory, branch_request};
use super::times::{Stretch, Times, has_fresh_heartbeat};
use crate::world::checks::spin::BusyLoopDetector;
use crate::world::driver::{Event, MILLISECOND, SECOND};
use crate::world::factory::Factory;
use crate::world::member_config::backup_settings;
use crate::world::node::Node;
use crate::world::operations::actors::{Action, ActorContext};
use crate::world::plan::{Plan, Setup, implied};
use crate::world::queue::Class;
use crate::world::rng::Rng;

/// The time of day at the start of a run.
const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;
/// Time after the last fault in which a leader has listed the bucket, also after a pause.
const SEARCH_FOR_LOSS: u64 = 30 * SECOND;
/// Time in which a leader deletes what has expired, with a retention of seconds.
const EXPIRY_MS: u64 = 12_000;
/// Without a fault, a job and its answer each take a millisecond plus at most this.
const DELAY_MAX: u64 = 10 * MILLISECOND;
/// A member that pauses after each failure of the bucket meets fewer failures in a second.
const FAILURES_PER_SECOND_MAX: u32 = 20;

/// A scheduled step.
pub(crate) enum BackupEvent {
    Timer,
    Run(Job),
    Done(Done),
}

/// The machine of a member that runs.
pub(crate) struct RunningBackup {
    machine: Backup,
    leads: Option<Leadership>,
    /// When that last changed.
    leads_since: u64,
    /// The last entry that it was shown.
    applied: u64,
    /// The time of the earliest timer under way.
    armed: Option<u64>,
    /// The second of the bucket's last failure, and the failures in that second.
    failures: (u64, u32),
    /// Whether its process is about to end.
    is_stopping: bool,
    times: Times,
    spin: BusyLoopDetector,
}

impl RunningBackup {
    fn new(machine: Backup) -> Self {
        Self {
            machine,
            leads: None,
            leads_since: 0,
            applied: 0,
            armed: None,
            failures: (0, 0),
            is_stopping: false,
            times: Times::default(),
            spin: BusyLoopDetector::default(),
        }
    }
}

/// The bucket, and the faults of this run.
pub(crate) struct Backups {
    objects: Objects,
    rng: Rng,
    /// `None` in a run without a backup.
    settings: Option<Settings>,
    has_restore_from: bool,
    /// The error of each machine's time of day.
    skews_ms: Vec<i64>,
    /// The machine, time and distance of each jump.
    jumps_ms: Vec<(usize, u64, i64)>,
    stretches: Vec<Stretch>,
    outages: Vec<Range<u64>>,
    /// The losses and damage that are still to come.
    harms: Vec<Setup>,
    /// When a leader must have noticed those that have come; 0 if none has.
    harm_found_by: u64,
    /// The time in which the bucket has a quota, until that is over.
    quota: Option<Range<u64>>,
    /// The directory and timeline of the member that began a base last while there were faults.
    survivor: Option<(Directory, u64)>,
    /// The timelines that copies for tests have written.
    test_copies: Vec<Timeline>,
    /// The size of the largest store of which a base was begun.
    base_bytes_max: u64,
    /// Chances for each job: to fail, to lose its answer, to take seconds.
    chances: [u32; 3],
    /// When faults end.
    healing: u64,
    /// The actions of the present step.
    actions: Vec<Action>,
}

impl Backups {
    pub(crate) fn new(plan: &Plan, setup: &[Setup]) -> Self {
        let mut this = Self {
            objects: Objects::default(),
            rng: implied::backup(plan).1,
            settings: backup_settings(setup),
            has_restore_from: setup.iter().any(|it| matches!(it, Setup::RestoreFrom { .. })),
            skews_ms: vec![0; plan.machines()],
            jumps_ms: Vec::new(),
            stretches: Vec::new(),
            outages: Vec::new(),
            harms: Vec::new(),
            harm_found_by: 0,
            quota: None,
            survivor: None,
            test_copies: Vec::new(),
            base_bytes_max: 0,
            chances: [0; 3],
            healing: plan.healing(),
            actions: Vec::new(),
        };
        for setup in setup {
            match *setup {
                Setup::BucketFaults { fail, lose, slow } => {
                    this.chances = [fail, lose, slow].map(|chance| chance as u32);
                }
                Setup::BucketOutage { from, rest } => {
                    this.outages.push(from..from.saturating_add(rest));
                }
                Setup::BucketLoss { .. } | Setup::BucketDamage { .. } => this.harms.push(*setup),
                Setup::BucketQuota { from } => {
                    this.quota = Some(from..plan.healing() + SEARCH_FOR_LOSS);
                }
                Setup::TimeJump { node, at, seconds, is_back } => {
                    // A smaller jump cannot be told from a clock's drift.
                    let ms = seconds.clamp(2, 600).cast_signed() * 1_000;
                    this.jumps_ms.push((node as usize, at, if is_back == 1 { -ms } else { ms }));
                }
                Setup::TimeOfDay { node, error_ms, behind } if node < plan.machines() as u64 => {
                    let error = error_ms.min(EPOCH_MS).cast_signed();
                    this.skews_ms[node as usize] = if behind == 1 { -error } else { error };
                }
                _ => {}
            }
        }
        this
    }

    /// The longest that a base takes without faults. With tiny parts this can be minutes.
    pub(crate) fn base_time_max(&self) -> u64 {
        let parts = self.settings.map_or(0, |it| self.base_bytes_max / it.segment_bytes.max(1));
        parts * 2 * (MILLISECOND + DELAY_MAX)
    }

    fn answer(&mut self, now: u64) -> Answer {
        let [fails, loses, _] = self.chances;
        if self.outages.iter().any(|it| it.contains(&now)) || self.rng.hits(fails) {
            return Answer::Failure;
        }
        if self.rng.hits(loses) { Answer::Lost } else { Answer::Honest }
    }

    /// The time of day on a machine.
    pub(crate) fn time_of_day_ms(&self, now: u64, node: usize) -> u64 {
        let Self { jumps_ms, skews_ms, .. } = self;
        let jumps = jumps_ms.iter().filter(|(of, at, _)| *of == node && *at <= now);
        let error = skews_ms[node] + jumps.map(|(_, _, ms)| ms).sum::<i64>();
        (EPOCH_MS + now / MILLISECOND).saturating_add_signed(error)
    }

    /// Passes the changes and the role of a member's state on.
    pub(crate) fn show<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
        mut changes: Vec<Change>,
        leads: Option<(Leadership, Owner)>,
    ) -> Vec<Action> {
        let (leads, owner) = leads.unzip();
        let time_ms = self.time_of_day_ms(site.now, node);
        changes.iter_mut().for_each(|change| change.time_ms = time_ms);
        let now = site.now;
        let member = &mut site.nodes[node];
        let Some(settings) = self.settings else { return Vec::new() };
        let running = member.backup.get_or_insert_with(|| {
            if self.rng.one_in(8) {
                member.backlog.damage(0, |_| true);
            }
            let mut machine = Backup::new(Settings { seed: self.rng.bits(), ..settings });
            if self.has_restore_from {
                machine.set_restoring(None);
            }
            RunningBackup::new(machine)
        });
        // Production has stopped its state by then.
        if running.is_stopping {
            return Vec::new();
        }
        owner.into_iter().for_each(|owner| running.machine.set_owner(owner));
        if std::mem::replace(&mut running.leads, leads) != leads {
            running.leads_since = now;
        }
        if leads.is_some_and(|it| it.origin.cause() == Cause::Copy) {
            let what = format!("member {} has left its timeline without a copy", member.id());
            return vec![Action::Object("restore", what)];
        }
        self.give(site, node, |running, local| {
            running.applied = changes.last().map_or(running.applied, |it| it.index);
            running.machine.handle_news(local, changes, leads);
        });
        std::mem::take(&mut self.actions)
    }

    pub(crate) fn step<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
        boot: u64,
        event: BackupEvent,
    ) -> Vec<Action> {
        let is_alive = site.nodes[node].boot == boot;
        let resumes_at = site.nodes[node].paused_until.min(self.healing);
        let handle = |input| |it: &mut RunningBackup, local| it.machine.handle(local, input);
        match event {
            BackupEvent::Run(job) if is_alive || job.worker() != Worker::Backlog => {
                let done = Box::new(BackupEvent::Done(self.run_job(site, node, job)));
                let at = site.now + self.draw_delay(site.has_faults);
                self.actions.push(Action::Schedule(
                    at,
                    Class::Disk,
                    Event::Backup(node, boot, done),
                ));
            }
            _ if !is_alive => {}
            _ if site.now <= resumes_at => {
                let event = Event::Backup(node, boot, event.into());
                self.actions.push(Action::Schedule(resumes_at + 1, Class::Machine, event));
            }
            BackupEvent::Done(done) => {
                if site.nodes[node].backlog.len() > 0 && site.nodes[node].space.is_low() {
                    self.give(site, node, handle(Input::NoSpace));
                }
                self.give(site, node, handle(Input::Done(done)));
            }
            _ => self.give(site, node, |it, local| it.machine.handle_timeout(local)),
        }
        std::mem::take(&mut self.actions)
    }

    fn draw_delay(&mut self, has_faults: bool) -> u64 {
        let Self { rng, chances: [_, _, is_slow], .. } = self;
        let is_slow = has_faults && rng.hits(*is_slow);
        MILLISECOND + rng.below(if is_slow { 3 * SECOND } else { DELAY_MAX })
    }

    fn run_job<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
        job: Job,
    ) -> Done {
        let now = site.now;
        let worker = job.worker();
        let is_faulty = site.has_faults && worker != Worker::Backlog;
        let answer = if is_faulty { self.answer(now) } else { Answer::Honest };
        match answer {
            Answer::Honest | Answer::NoSpace => {}
            Answer::Failure => self.count_failure(now, node, &mut site.nodes[node]),
            Answer::Lost => self.actions.push(Action::Count("bucket-answer-lost")),
        }
        if is_faulty {
            self.harm_object(now);
        }
        self.follow_quota(site);
        let is_full = worker == Worker::Backlog && site.nodes[node].space.is_low();
        let on_disk = if is_full { Answer::NoSpace } else { Answer::Honest };
        let objects = &self.objects;
        let now_ms = EPOCH_MS + now / MILLISECOND;
        let before = job.deletes_from_bucket().then(|| self.own_objects());
        let backlog = Access { objects: &site.nodes[node].backlog, now_ms, answer: on_disk };
        let bucket = Access { objects, now_ms, answer };
        let done = job.run(&bucket, &backlog, self.time_of_day_ms(site.now, node));
        if let (Some(before), Some(Settings { retention, .. })) = (before, self.settings) {
            let after = self.own_objects();
            if before.is_full() && !after.is_full() {
                self.actions.push(Action::Count("bucket-freed"));
            }
            self.actions.push(Action::TellBucket(BucketObservation::Deleted {
                before,
                after,
                retention,
            }));
        }
        done
    }

    fn count_failure<F: Factory>(&mut self, now: u64, node: usize, member: &mut Node<F>) {
        self.actions.push(Action::Count("bucket-failed"));
        let Some(RunningBackup { failures, .. }) = &mut member.backup else { return };
        let before = if failures.0 == now / SECOND { failures.1 } else { 0 };
        *failures = (now / SECOND, before + 1);
        if before == FAILURES_PER_SECOND_MAX {
            let how = "it makes no pause after failures of the bucket";
            self.actions.push(Action::BusyLoop(node, how.into()));
        }
    }

    /// Loses or damages an object, if that is due.
    fn harm_object(&mut self, now: u64) {
        let Self { objects, rng, harms, harm_found_by, .. } = self;
        let is_due = |it: &mut Setup| match *it {
            Setup::BucketLoss { at } | Setup::BucketDamage { at, .. } => at <= now,
            _ => false,
        };
        let Some(harm) = harms.extract_if(.., is_due).next() else { return };
        let (is_done, word) = match harm {
            Setup::BucketDamage { is_part: 1, .. } => {
                let place = rng.below(2) as usize;
                (objects.damage(place, |name| name.after().is_none()), "bucket-damaged-base")
            }
            Setup::BucketDamage { .. } => {
                let place = rng.below(8) as usize;
                (objects.damage(place, |name| name.after().is_some()), "bucket-damaged-segment")
            }
            _ => (objects.lose(rng.below(4) as usize), "bucket-lost-object"),
        };
        if is_done {
            *harm_found_by = self.healing + SEARCH_FOR_LOSS;
            self.actions.push(Action::Count(word));
        }
    }

    /// Begins or ends the quota, if that is due.
    fn follow_quota<F: Factory>(&mut self, site: &ActorContext<'_, F>) {
        let (now, Some(quota)) = (site.now, &self.quota) else { return };
        self.objects.set_quota(quota.contains(&now));
        if now < quota.end {
            return;
        }
        self.quota = None;
        self.actions.push(Action::Count("bucket-quota"));
        let (Some(node), Some(settings)) = (site.leader, self.settings) else { return };
        let Some(RunningBackup { leads: Some(leads), leads_since, .. }) = &site.nodes[node].backup
        else {
            return;
        };
        // A new leader knows how old the newest object of a full bucket is only from then on.
        let since = self.healing.max(*leads_since);
        let age_ms = settings.retention.as_millis() as u64 + EXPIRY_MS;
        // It allows for its own clock being a tenth too fast.
        if let Some(spare_ms) = ((now - since) / MILLISECOND * 9 / 10).checked_sub(age_ms) {
            let by_leader = self.time_of_day_ms(site.now, node).saturating_sub(age_ms);
            // The time of an entry may be far ahead of all that the bucket shows of its clock.
            let by_bucket = self.objects.last_stored_ms() + 1 + spare_ms;
            let cutoff_ms = by_leader.min(by_bucket).min(EPOCH_MS + since / MILLISECOND);
            let objects = self.own_objects();
            let timeline = leads.timeline;
            self.actions.push(Action::TellBucket(BucketObservation::Full {
                objects,
                timeline,
                cutoff_ms,
            }));
        }
    }

    /// Tells the machine the time, calls it, and executes its outputs.
    fn give<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
        call: impl FnOnce(&mut RunningBackup, Time),
    ) {
        let now = site.now;
        let boot = site.nodes[node].boot;
        let Some(mut running) = site.nodes[node].backup.take() else { return };
        let local = site.nodes[node].clock.local(now);
        let now_ms = self.time_of_day_ms(site.now, node);
        running.machine.set_time_of_day(local, now_ms);
        let is_healthy = running.times.is_healthy(&running.machine, local, now_ms);
        let before = running.applied;
        call(&mut running, local);
        let leads = running.leads.map(|it| (it, is_healthy && running.leads_since < now));
        let entries = [before, running.applied];
        running.times.note(&mut self.stretches, local, now_ms, entries, leads);
        while let Some(output) = running.machine.poll_output()
            && running.spin.count_output()
        {
            self.execute(site, node, &mut running, local, output);
        }
        while let Some(notice) = running.machine.poll_notice()
            && running.spin.count_output()
        {
            match (notice, &site.nodes[node].view) {
                (Notice::Damaged(fault), _) if self.harm_found_by == 0 => {
                    let what = format!("the bucket has harmed no object, but {fault}");
                    self.actions.push(Action::Object("retention", what));
                }
                (Notice::Damaged(_), _) => self.actions.push(Action::Count("backup-found-damage")),
                (Notice::Superseded(successor), _) => {
                    self.actions
                        .push(Action::ToLifecycle(node, lifecycle::Input::Superseded(successor)));
                }
                (Notice::Branch(origin), Some(view)) => {
                    let request = branch_request(&origin, view, site.nodes[node].id());
                    self.actions.extend(request.map(|it| Action::ToState(node, it)));
                    self.actions.push(Action::Count("backup-found-successor"));
                }
                _ => {}
            }
        }
        running.machine.check_invariants();
        let how = running.spin.end_turn(local, running.machine.poll_timeout(), 0);
        self.actions.extend(how.map(|how| Action::BusyLoop(node, how)));
        running.armed = running.armed.filter(|at| *at > now);
        if let Some(wake) = running.machine.poll_timeout() {
            let at = site.nodes[node].clock.world(wake.at).max(now + 1);
            if running.armed.is_none_or(|armed| at < armed) {
                running.armed = Some(at);
                let timer = Event::Backup(node, boot, Box::new(BackupEvent::Timer));
                self.actions.push(Action::Schedule(at, Class::Machine, timer));
            }
        }
        site.nodes[node].backup = Some(running);
    }

    fn execute<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
        it: &mut RunningBackup,
        local: Time,
        output: Output,
    ) {
        match (output, site.nodes[node].view.clone()) {
            (Output::Job(job), _) => {
                let at = site.now + self.draw_delay(site.has_faults);
                let run = BackupEvent::Run(job).into();
                self.actions.push(Action::Schedule(
                    at,
                    Class::Disk,
                    Event::Backup(node, site.nodes[node].boot, run),
                ));
            }
            (Output::TakeSnapshot, Some(view)) => {
                it.machine.handle(local, Input::Snapshot(view));
                let directory = site.nodes[node].directory();
                let bytes = directory.store.bytes();
                self.base_bytes_max = self.base_bytes_max.max(bytes);
                if let Some(leads) = it.leads.filter(|_| site.has_faults) {
                    self.survivor = Some((directory, leads.timeline));
                }
            }
            (Output::Event(Logged::Gap { .. }), _) => {
                self.actions.push(Action::Count("backup-gap"))
            }
            _ => {}
        }
    }

    /// Checks that a member has nothing left to back up.
    pub(crate) fn check_backed_up<F: Factory>(
        &self,
        now: u64,
        member: &Node<F>,
    ) -> Result<(), String> {
        let quota_end = self.quota.as_ref().map_or(0, |it| it.end + SECOND);
        if now < self.harm_found_by.max(quota_end) {
            return Err("the bucket has a fault that a leader may not have met yet".into());
        }
        // Restores check that the bucket has everything when the metrics say so.
        let Some(RunningBackup { machine, leads, .. }) = &member.backup else { return Ok(()) };
        let id = member.id();
        let local = member.clock.local(now);
        if let Some(lag) = machine.status(local).lag {
            return Err(format!("the backup of member {id} lags by {lag:?}"));
        }
        if member.role.is_leader && (leads.is_none() || !has_fresh_heartbeat(machine, local)) {
            return Err(format!("leader {id} writes no heartbeats to the bucket"));
        }
        Ok(())
    }

    /// Shows the bucket at the end of a run, if a member writes backups, and after its forks.
    pub(crate) fn finish<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        factory: &F,
        setup: &[Setup],
        applied: u64,
    ) -> Vec<Action> {
        let Some(settings) = self.settings else { return Vec::new() };
        let objects = self.own_objects();
        objects.set_quota(false);
        // Later than the time of any clock in the run.
        let jumps_ms: u64 = self.jumps_ms.iter().map(|it| it.2.unsigned_abs()).sum();
        let now_ms = EPOCH_MS + site.now / MILLISECOND + 2 * HOUR_MS + jumps_ms;
        let mut forks = Forks::new(factory, settings, objects.clone(), now_ms);
        let mut seen = vec![BucketObservation::Final { objects: objects.clone(), applied }];
        if let Some((directory, timeline)) = self.survivor.take() {
            seen.extend(forks.recover_as_released(directory, timeline, self.harm_found_by > 0));
        }
        if let Some(node) = site.leader
            && let Some(leads) = site.nodes[node].backup.as_ref().and_then(|it| it.leads)
        {
            let stretches = std::mem::take(&mut self.stretches);
            let timeline = leads.timeline;
            let is_harmed = self.harm_found_by > 0;
            seen.push(BucketObservation::Times { objects, timeline, stretches, is_harmed });
            seen.extend(forks.run(site.nodes[node].directory(), applied, setup));
        }
        let has_jumped = self.jumps_ms.iter().any(|(_, at, _)| *at <= site.now);
        let Forks { fired, failure, .. } = forks;
        let fired = fired.into_iter().chain(has_jumped.then_some("time-jump"));
        let failure = failure.map(|what| Action::Object("restore", what));
        fired
            .map(Action::Count)
            .chain(seen.into_iter().map(Action::TellBucket))
            .chain(failure)
            .collect()
    }
}
