//! Runs the backup's state machine on a thread, and its jobs on three more.
//!
//! A *timeline* holds the objects of one cluster's history. A *base* is a full copy of the store. A
//! *heartbeat* is an object by which the leader confirms that the backup is complete up to some
//! time. The *backlog* is a local folder for changes that wait for the bucket.
//!
//! A job that panics has failed, and is tried again. A panic of the state machine ends the member:
//! a new state machine in the same term would take the old one's heartbeats for those of a copied
//! cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_core::auth::AuthInfo;
use quorate_core::backup::{
    Backup, Done, Event, Input, Job, Notice, Origin, Output, SEGMENT_BYTES, Settings, Status,
};
use quorate_core::disk_budget::Work;
use quorate_core::time::Time;
use quorate_core::{Machine as _, Request, lifecycle};
use tokio::runtime::Handle;
use tracing::{error, info, warn};

use super::change_queue::ChangeQueue;
use super::{BackupSettings, Control, Host, Key, Location, ObjectBucket, now_ms};
use crate::background;
use crate::clock::Clock;
use crate::disk::budget::SpaceClaim;
use crate::driver::{BackupFeed, CoreHandle};
use crate::logging::LastLogged;
use crate::metrics::Metrics;
use crate::units::show_duration;

/// The name of the backlog's folder, within the member's folder.
const BACKLOG: &str = "backup-backlog";
/// How long changes are collected before they are taken, so that a busy state machine does not wake
/// this thread for each batch.
const GATHER: Duration = Duration::from_millis(40);
/// Interval of the metrics while changes wait.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// When the member stops: how long the last uploads may take, and then how long the workers have to
/// end.
const STOP_MAX: Duration = Duration::from_secs(5);
const WORKERS_END_MAX: Duration = Duration::from_millis(300);
/// Names and niceness of the workers, in the order of `Worker`.
const WORKERS: [(&str, i32); 3] =
    [("backup-uploads", 5), ("backup-backlog", 0), ("backup-upkeep", 10)];

/// A message to the backup's thread.
pub(super) enum Message {
    ChangesQueued,
    Done(Box<Done>),
    Stop,
}

/// A member's backup that does not run yet.
pub(crate) struct Service {
    settings: Settings,
    bucket: ObjectBucket,
    backlog: ObjectBucket,
    folder: PathBuf,
    queue: ChangeQueue,
    control: Control,
    sender: Sender<Message>,
    inbox: Receiver<Message>,
}

/// A backup that runs. Dropping it uploads or saves the last changes, and ends its threads.
pub(crate) struct RunningBackup {
    sender: Sender<Message>,
    thread: Option<JoinHandle<()>>,
}

impl Service {
    /// Checks the settings of the member whose folder this is. The bucket need not be reachable.
    pub(crate) fn open(
        settings: &BackupSettings,
        control: &Control,
        member: &Path,
    ) -> Result<Self, String> {
        let key = settings.key_file.as_deref().map(Key::read).transpose()?.map(Arc::new);
        let bucket = ObjectBucket::open(settings.location.clone(), key.clone())?;
        let folder = member.canonicalize().map_err(|error| error.to_string())?.join(BACKLOG);
        let backlog = ObjectBucket::open(Location::Folder(folder.clone()), key)?;
        let key = bucket.key_id();
        let retention = settings.retention;
        info!(
            url = %settings.location, encrypted = key != 0, retention = show_duration(retention),
            "backing up continuously while this member leads"
        );
        let settings =
            Settings { key, retention, segment_bytes: SEGMENT_BYTES, seed: rand::random() };
        let (sender, inbox) = mpsc::channel();
        let queue = ChangeQueue::new(sender.clone());
        let control = control.clone();
        Ok(Self { settings, bucket, backlog, folder, queue, control, sender, inbox })
    }

    /// The queue for the state's changes.
    pub(crate) fn feed(&self) -> BackupFeed {
        let queue = self.queue.clone();
        Box::new(move |changes, leads| queue.push(changes, leads))
    }

    /// Starts the threads.
    pub(crate) fn start(
        self,
        core: CoreHandle,
        host: Host,
        metrics: Arc<Metrics>,
        runtime: &Handle,
        end_member: impl FnOnce() + Send + 'static,
    ) -> io::Result<RunningBackup> {
        let workers = WORKERS.into_iter().map(|(name, niceness)| {
            let (jobs, inbox) = mpsc::channel::<Job>();
            let bucket = self.bucket.clone();
            let backlog = self.backlog.clone();
            let sender = self.sender.clone();
            let work = move || {
                for job in inbox {
                    let failure = job.failure("its job has panicked");
                    let done = background::catch(name, || job.run(&bucket, &backlog, now_ms()));
                    if done.is_none() {
                        std::thread::sleep(background::RESTART_PAUSE);
                    }
                    sender.send(Message::Done(Box::new(done.unwrap_or(failure)))).ok();
                }
            };
            Ok((jobs, background::start(name, niceness, work)?))
        });
        let (workers, threads) = workers.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
        let mut machine = Backup::new(self.settings);
        let sender = self.sender.clone();
        host.restore.inspect(|request| machine.set_restoring(request.given_up));
        let clock = Clock::start();
        let logged = LastLogged::default();
        let driver = Driver {
            machine,
            workers,
            core,
            host,
            metrics,
            runtime: runtime.clone(),
            clock,
            logged,
            leads: false,
            service: self,
        };
        let thread = background::start("backup", 0, move || {
            if background::catch("backup-machine", || driver.run(&threads)).is_none() {
                end_member();
            }
        })?;
        Ok(RunningBackup { sender, thread: Some(thread) })
    }
}

impl Drop for RunningBackup {
    fn drop(&mut self) {
        self.sender.send(Message::Stop).ok();
        self.thread.take().map(JoinHandle::join);
    }
}

struct Driver {
    service: Service,
    machine: Backup,
    workers: Vec<Sender<Job>>,
    core: CoreHandle,
    host: Host,
    metrics: Arc<Metrics>,
    runtime: Handle,
    clock: Clock,
    logged: LastLogged<&'static str>,
    leads: bool,
}

impl Driver {
    fn run(mut self, workers: &[JoinHandle<()>]) {
        let mut take_at = None::<Instant>;
        let mut end_at = None::<Instant>;
        let status = loop {
            let status = self.settle();
            if end_at.is_some_and(|at| self.machine.has_stopped() || at <= Instant::now()) {
                break status;
            }
            let own = [take_at, end_at].map(|at| Some(at? - Instant::now()));
            let timers = [
                self.clock.until(self.machine.poll_timeout()),
                status.lag.and(Some(STATUS_INTERVAL)),
            ];
            let timeout = own.into_iter().chain(timers).flatten().min().unwrap_or(Duration::MAX);
            match self.service.inbox.recv_timeout(timeout) {
                Ok(Message::ChangesQueued) => take_at = Some(Instant::now() + GATHER),
                Ok(Message::Done(done)) => {
                    self.handle(Input::Done(*done));
                    self.check_space();
                }
                Ok(Message::Stop) => {
                    end_at = Some(Instant::now() + STOP_MAX);
                    self.handle(Input::Stop);
                }
                Err(_) => {
                    take_at = None;
                    let now = self.take_news();
                    self.machine.handle_timeout(now);
                }
            }
        };
        if let Some(lag) = status.lag {
            warn!(
                lag = show_duration(lag),
                "the member stops although the backup lacks its last changes; start it again with \
                 this data directory, or let another member lead"
            );
        }
        // A worker that writes a base keeps the store open. One that hangs is left behind.
        drop(self);
        let end_at = Instant::now() + WORKERS_END_MAX;
        while Instant::now() < end_at && !workers.iter().all(JoinHandle::is_finished) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Executes all outputs, and publishes the status.
    fn settle(&mut self) -> Status {
        loop {
            self.execute_outputs();
            let now = self.clock.now();
            let status = self.machine.status(now);
            let health = self.machine.health(now);
            self.metrics.backup.set(status, health);
            if !self.service.control.exchange(self.leads.then_some(health)) {
                return status;
            }
            self.machine.ask_for_base();
        }
    }

    /// Passes the time of day and the queued changes to the state machine. Returns the monotonic
    /// time.
    fn take_news(&mut self) -> Time {
        // The clock is read after the queue is taken, so that no change has a later time.
        let (changes, leads) = self.service.queue.take();
        let now = self.clock.now();
        self.leads = leads.is_some();
        if self.leads {
            self.machine.set_owner(self.host.owner(&self.core.newest_facts()));
        }
        self.machine.set_time_of_day(now, now_ms());
        self.machine.handle_news(now, changes, leads);
        now
    }

    fn handle(&mut self, input: Input) {
        let now = self.take_news();
        self.machine.handle(now, input);
    }

    fn check_space(&mut self) {
        let has_backlog = self.machine.status(self.clock.now()).backlog_bytes > 0;
        if has_backlog
            && SpaceClaim::begin(Work::KeepingDiagnostics, &self.service.folder, 0).is_err()
        {
            self.handle(Input::NoSpace);
        }
    }

    fn execute_outputs(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Job(job) => drop(self.workers[job.worker() as usize].send(job)),
                Output::TakeSnapshot => {
                    if let Ok(view) = self.runtime.block_on(self.core.view()) {
                        self.handle(Input::Snapshot(view));
                    }
                }
                Output::Event(event) => self.log(event),
            }
        }
        while let Some(notice) = self.machine.poll_notice() {
            self.act_on(notice);
        }
    }

    fn act_on(&mut self, notice: Notice) {
        match notice {
            Notice::Damaged(fault) if self.logged.is_due("damage") => error!(
                error = %fault,
                "the backup has a damaged object; a new base follows if the newest state needs it"
            ),
            Notice::PredecessorMissing { other: Some(other) } => warn!(
                timeline = %other,
                "the backup has this cluster's timeline under another key, or under none; give all \
                 members the same --backup-key-file"
            ),
            Notice::PredecessorMissing { .. } => warn!(
                "the backup lacks the objects of the last leader; unless it was just turned on or \
                 the bucket was away, give all members the same --backup-url, on storage that \
                 they share"
            ),
            Notice::OtherWriter { timeline, .. } if self.logged.is_due("other writer") => warn!(
                %timeline,
                "another cluster has written to this cluster's --backup-url. If that is a copy, \
                 give it its own --backup-url, and remove its timeline; `quorate backup status` \
                 shows where it began"
            ),
            Notice::Superseded(successor) => {
                self.host.lifecycle.handle(lifecycle::Input::Superseded(successor));
            }
            Notice::Branch(origin) => self.begin_timeline(&origin),
            _ => {}
        }
    }

    fn begin_timeline(&mut self, origin: &Origin) {
        if self.logged.is_due("branch") {
            warn!(
                timeline = format!("{:016x}", origin.parent),
                "another leader has written to the backup's timeline, or one with another secret \
                 or other addresses; if this member still leads, one of both may be a copy, so \
                 this cluster begins a timeline of its own"
            );
        }
        let facts = self.core.newest_facts();
        let core = self.core.clone();
        let Some(own) = facts.members.iter().find(|it| it.id == facts.member.get()) else { return };
        let mut request = origin.request(own);
        let user = request.header.take().unwrap_or_default().username.into();
        let who = AuthInfo { user, revision: 0 };
        let request = Request::Auth(request.into());
        // The state machine asks again if this fails.
        self.runtime.spawn(async move { core.request(Ok(who), request).await });
    }

    fn log(&mut self, event: Event) {
        match event {
            Event::Failed { what, fault } => {
                self.metrics.backup.failures.add(1);
                if self.logged.is_due(what) {
                    warn!(error = %fault, "the backup cannot {what}; it tries again");
                }
            }
            Event::Resumed => info!("the backup uploads changes again"),
            Event::Gap { why } if self.logged.is_due("gap") => {
                warn!(reason = why, "the backup has a gap; a new base will close it");
            }
            Event::Gap { .. } => {}
            Event::BaseWritten { revision, bytes } => {
                info!(revision, bytes, "the backup has a new base");
            }
            Event::ClockBehind(by) if self.logged.is_due("clock") => warn!(
                by = show_duration(by),
                "the backup has times ahead of this member's clock; correct the members' clocks"
            ),
            Event::ClockBehind(_) => {}
        }
    }
}
