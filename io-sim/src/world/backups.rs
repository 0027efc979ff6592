//! Runs each member's backup machine against a bucket that is slow, fails, is away for a while,
//! loses an object, or stores without saying so.
//!
//! ```text
//!   job begins --delay--> it takes effect, even if its member is dead by now --delay--> answer
//! ```
//!
//! The backup has no effect on the cluster, so it can run beside any plan. Its faults end with
//! those of the plan; wrong clocks stay.

use std::ops::Range;

use quorate_core::Machine as _;
use quorate_core::backup::{
    Backup, Change, Done, Event as Logged, Input, Job, Output, Settings, Worker,
};
use quorate_core::time::{Duration, Time};

use super::bucket::{Access, Answer, BucketObservation, Objects};
use super::driver::{Event, MILLISECOND, Phase, SECOND, World};
use super::node::Build;
use super::observe::Observer;
use super::plan::{Plan, Setup};
use super::queue::Class;
use super::recovery::Survivor;
use super::rng::{Purpose, Rng, per_mille};

/// The time of day at the start of a run.
const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// Time after the last fault in which a leader has listed the bucket, also after a pause.
const SEARCH_FOR_LOSS: u64 = 30 * SECOND;
/// Without a fault, a job and its answer each take a millisecond plus at most this.
const DELAY_MAX: u64 = 10 * MILLISECOND;
/// The bucket counts as one more disk.
const PLACE: u64 = 1 << 32;

/// A scheduled step.
pub(super) enum BackupEvent {
    Timer,
    Run(Job),
    Done(Done),
}

/// The machine of a member that runs.
pub(super) struct RunningBackup {
    machine: Backup,
    leads: Option<u64>,
    /// The time of the earliest timer under way.
    armed: Option<u64>,
}

/// The bucket, and the faults of this run.
pub(super) struct Backups {
    objects: Objects,
    rng: Rng,
    /// `None` in a run without a backup.
    settings: Option<Settings>,
    /// The error of each machine's time of day.
    skews_ms: Vec<i64>,
    outages: Vec<Range<u64>>,
    /// When the bucket loses an object, until it has.
    loss_at: Option<u64>,
    /// When a leader must have noticed that.
    loss_found_by: u64,
    /// The member that began a base last while there were faults, as it was then.
    survivor: Option<Survivor>,
    /// The size of the largest store of which a base was begun.
    base_bytes_max: u64,
    /// Chances for each job: to fail, to lose its answer, to take seconds.
    chances: [u32; 3],
}

/// The backup of a plan's seed, and the random numbers that are left for its run.
pub(super) fn draw(plan: &Plan) -> (Vec<Setup>, Rng) {
    let mut rng = Rng::new(plan.seed, Purpose::Disk, PLACE);
    let retention = *rng.pick(&[4, 12, 7_200]);
    let segment_bytes = *rng.pick(&[1 << 10, 8 << 10, 256 << 10]);
    let mut setup = vec![Setup::Backup { retention, segment_bytes }];
    for node in 0..plan.machines() as u64 {
        let error = match rng.below(20) {
            0 => *rng.pick(&[-HOUR_MS, HOUR_MS]),
            _ => rng.below(6_000).cast_signed() - 3_000,
        };
        let (error_ms, behind) = (error.unsigned_abs(), u64::from(error < 0));
        setup.push(Setup::TimeOfDay { node, error_ms, behind });
    }
    for _ in 0..rng.below(3) {
        let from = rng.below(plan.healing());
        setup.push(Setup::BucketOutage { from, rest: rng.below(20 * SECOND) });
    }
    let [fail, lose, slow] = [(); 3].map(|()| per_mille(*rng.pick(&[0, 0, 10, 200])).into());
    setup.extend((fail + lose + slow > 0).then_some(Setup::BucketFaults { fail, lose, slow }));
    (setup, rng)
}

/// Whether only the backup depends on this.
pub(super) fn is_part(setup: &Setup) -> bool {
    matches!(
        setup,
        Setup::Backup { .. }
            | Setup::BucketFaults { .. }
            | Setup::BucketOutage { .. }
            | Setup::BucketLoss { .. }
            | Setup::TimeOfDay { .. }
    )
}

impl Backups {
    pub(super) fn new(plan: &Plan, setup: &[Setup]) -> Self {
        let (objects, rng, skews_ms) = (Objects::default(), draw(plan).1, vec![0; plan.machines()]);
        let (settings, outages, chances) = (None, Vec::new(), [0; 3]);
        let (loss_at, loss_found_by, survivor) = (None, 0, None);
        let mut this = Self {
            objects,
            rng,
            settings,
            skews_ms,
            outages,
            loss_at,
            loss_found_by,
            survivor,
            base_bytes_max: 0,
            chances,
        };
        for setup in setup {
            match *setup {
                Setup::Backup { retention, segment_bytes } => {
                    let retention = Duration::from_secs(retention);
                    this.settings = Some(Settings { key: 0, retention, segment_bytes, seed: 0 });
                }
                Setup::BucketFaults { fail, lose, slow } => {
                    this.chances = [fail, lose, slow].map(|chance| chance as u32);
                }
                Setup::BucketOutage { from, rest } => {
                    this.outages.push(from..from.saturating_add(rest));
                }
                Setup::BucketLoss { at } => this.loss_at = Some(at),
                Setup::TimeOfDay { node, error_ms, behind } if node < plan.machines() as u64 => {
                    let error = error_ms.min(EPOCH_MS).cast_signed();
                    this.skews_ms[node as usize] = if behind == 1 { -error } else { error };
                }
                _ => {}
            }
        }
        this
    }

    pub(super) fn is_on(&self) -> bool {
        self.settings.is_some()
    }

    /// The longest that a base takes without faults. With tiny parts this can be minutes.
    pub(super) fn base_time_max(&self) -> u64 {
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
}

impl<B: Build, O: Observer> World<B, O> {
    /// The time of day on a machine.
    pub(super) fn time_of_day_ms(&self, node: usize) -> u64 {
        (EPOCH_MS + self.now() / MILLISECOND).saturating_add_signed(self.backups.skews_ms[node])
    }

    /// After a turn of the state: passes its changes and its role on.
    pub(super) fn show_to_backup(&mut self, node: usize, changes: Vec<Change>) {
        let member = &mut self.nodes[node];
        let Some(machines) = &member.machines else { return };
        let Some(settings) = self.backups.settings else { return };
        let leads = self.build.leads_timeline(&machines.state);
        if changes.is_empty() && leads == member.backup.as_ref().and_then(|it| it.leads) {
            return;
        }
        let running = member.backup.get_or_insert_with(|| {
            if self.backups.rng.below(8) == 0 {
                member.backlog.damage_last();
            }
            let settings = Settings { seed: self.backups.rng.bits(), ..settings };
            RunningBackup { machine: Backup::new(settings), leads, armed: None }
        });
        running.leads = leads;
        self.give_backup(node, Some(Input::Applied { changes, leads }));
    }

    pub(super) fn step_backup(&mut self, node: usize, boot: u64, event: BackupEvent) {
        let is_alive = self.nodes[node].boot == boot;
        match event {
            BackupEvent::Run(job) if is_alive || job.worker() != Worker::Backlog => {
                let done = Box::new(BackupEvent::Done(self.run_job(node, job)));
                let at = self.now() + self.draw_delay();
                self.queue.push(at, Class::Disk, Event::Backup(node, boot, done));
            }
            BackupEvent::Done(done) if is_alive => {
                if self.nodes[node].backlog.len() > 0 && self.nodes[node].space.is_low() {
                    self.give_backup(node, Some(Input::NoSpace));
                }
                self.give_backup(node, Some(Input::Done(done)));
            }
            BackupEvent::Timer if is_alive => self.give_backup(node, None),
            _ => {}
        }
    }

    fn draw_delay(&mut self) -> u64 {
        let Backups { rng, chances: [_, _, is_slow], .. } = &mut self.backups;
        let is_slow = self.phase == Phase::Faults && rng.hits(*is_slow);
        MILLISECOND + rng.below(if is_slow { 3 * SECOND } else { DELAY_MAX })
    }

    fn run_job(&mut self, node: usize, job: Job) -> Done {
        let (now, worker) = (self.now(), job.worker());
        let is_faulty = self.phase == Phase::Faults && worker != Worker::Backlog;
        let answer = if is_faulty { self.backups.answer(now) } else { Answer::Honest };
        match answer {
            Answer::Honest => {}
            Answer::Failure => self.count_fired("bucket-failed"),
            Answer::Lost => self.count_fired("bucket-answer-lost"),
        }
        if is_faulty && self.backups.loss_at.take_if(|at| *at <= now).is_some() {
            self.lose_object();
        }
        let is_full = worker == Worker::Backlog && self.nodes[node].space.is_low();
        let on_disk = if is_full { Answer::Failure } else { Answer::Honest };
        let (objects, now_ms) = (&self.backups.objects, EPOCH_MS + now / MILLISECOND);
        let before = job.deletes_from_bucket().then(|| objects.clone());
        let backlog = Access { objects: &self.nodes[node].backlog, now_ms, answer: on_disk };
        let bucket = Access { objects, now_ms, answer };
        let done = job.run(&bucket, &backlog, self.time_of_day_ms(node));
        if let (Some(before), Some(Settings { retention, .. })) = (before, self.backups.settings) {
            let after = objects.clone();
            self.tell_bucket(&BucketObservation::Deleted { before, after, retention });
        }
        done
    }

    fn lose_object(&mut self) {
        let Backups { objects, rng, loss_found_by, .. } = &mut self.backups;
        if objects.lose(rng.below(4) as usize) {
            *loss_found_by = self.plan.healing() + SEARCH_FOR_LOSS;
            self.count_fired("bucket-lost-object");
        }
    }

    /// Gives the machine an input, or else the time, and executes its outputs.
    fn give_backup(&mut self, node: usize, input: Option<Input>) {
        let (now, boot) = (self.now(), self.nodes[node].boot);
        let Some(mut running) = self.nodes[node].backup.take() else { return };
        let local = self.nodes[node].clock.local(now);
        match input {
            Some(input) => running.machine.handle(local, input),
            None => running.machine.handle_timeout(local),
        }
        while let Some(output) = running.machine.poll_output() {
            match (output, self.nodes[node].view.clone()) {
                (Output::Job(job), _) => {
                    let (at, run) = (now + self.draw_delay(), Box::new(BackupEvent::Run(job)));
                    self.queue.push(at, Class::Disk, Event::Backup(node, boot, run));
                }
                (Output::TakeSnapshot, Some(view)) => {
                    running.machine.handle(local, Input::Snapshot(view));
                    let bytes = self.nodes[node].store.snapshot().bytes();
                    self.backups.base_bytes_max = self.backups.base_bytes_max.max(bytes);
                    if let Some(timeline) = running.leads.filter(|_| self.phase == Phase::Faults) {
                        let member = &self.nodes[node];
                        let (config, store) = (member.config.clone(), member.store.snapshot());
                        self.backups.survivor = Some(Survivor { config, store, timeline });
                    }
                }
                (Output::Event(Logged::Gap { .. }), _) => self.count_fired("backup-gap"),
                _ => {}
            }
        }
        running.armed = running.armed.filter(|at| *at > now);
        if let Some(wake) = running.machine.poll_timeout() {
            let at = self.nodes[node].clock.world(wake.at).max(now + 1);
            if running.armed.is_none_or(|armed| at < armed) {
                running.armed = Some(at);
                let timer = Event::Backup(node, boot, Box::new(BackupEvent::Timer));
                self.queue.push(at, Class::Machine, timer);
            }
        }
        self.nodes[node].backup = Some(running);
    }

    /// Checks that a member has nothing left to back up.
    pub(super) fn check_backed_up(&self, node: usize) -> Result<(), String> {
        if self.now() < self.backups.loss_found_by {
            return Err("the bucket has lost an object, which a leader may not know yet".into());
        }
        let member = &self.nodes[node];
        let status = |it: &RunningBackup| it.machine.status(member.clock.local(self.now()));
        match member.backup.as_ref().map(status).and_then(|status| status.lag) {
            Some(lag) => Err(format!("the backup of member {} lags by {lag:?}", member.id())),
            None => Ok(()),
        }
    }

    /// Shows the bucket at the end of a run, if a member writes backups, and after a recovery.
    pub(super) fn tell_final_bucket(&mut self, applied: u64) {
        let leads = |it: &RunningBackup| it.leads.is_some();
        let leader = self.leader().and_then(|node| self.nodes[node].backup.as_ref());
        if leader.is_some_and(leads) {
            let objects = self.backups.objects.clone();
            self.tell_bucket(&BucketObservation::Final { objects, applied });
        }
        // Later than the time of any clock in the run.
        let time_ms = EPOCH_MS + self.now() / MILLISECOND + 2 * HOUR_MS.unsigned_abs();
        let survivor = self.backups.survivor.take().zip(self.backups.settings);
        let recover = |(survivor, settings): (Survivor, Settings)| {
            survivor.recover(&self.build, settings, self.backups.objects.clone(), time_ms)
        };
        if let Some(recovered) = survivor.and_then(recover) {
            self.count_fired("recovered-from-one");
            self.tell_bucket(&recovered);
        }
    }

    fn tell_bucket(&mut self, seen: &BucketObservation) {
        if self.violation.is_none() {
            self.violation = self.observer.observe_bucket(Time(self.now()), seen).err();
        }
    }
}
