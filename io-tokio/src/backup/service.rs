//! Runs the backup's machine on a thread, and its jobs on three more.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_core::Machine as _;
use quorate_core::backup::{Backup, Done, Event, Input, Job, Output, SEGMENT_BYTES, Settings};
use quorate_core::disk_budget::Work;
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::tap::Tap;
use super::{BackupSettings, Key, Location, ObjectBucket, now_ms};
use crate::background;
use crate::cli::show_duration;
use crate::clock::Clock;
use crate::disk::budget::Claim;
use crate::driver::CoreHandle;
use crate::logging::LastLogged;
use crate::metrics::Metrics;

/// The folder of the backlog, in the member's.
const BACKLOG: &str = "backup-backlog";
/// Time for which changes gather, so that a busy state does not wake this thread at each turn.
const GATHER: Duration = Duration::from_millis(40);
/// Interval of the metrics while changes wait.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time that the last upload has when the member stops.
const STOP_MAX: Duration = Duration::from_millis(300);
/// Names and niceness of the workers, in the order of `Worker`.
const WORKERS: [(&str, i32); 3] =
    [("backup-uploads", 5), ("backup-backlog", 0), ("backup-upkeep", 10)];

/// A message to the backup's thread.
pub(super) enum Message {
    News,
    Done(Done),
    Stop,
}

/// A member's backup that does not run yet.
pub(crate) struct Service {
    settings: Settings,
    bucket: ObjectBucket,
    backlog: ObjectBucket,
    folder: PathBuf,
    tap: Tap,
    sender: Sender<Message>,
    inbox: Receiver<Message>,
}

/// A backup that runs. Dropping it saves the last changes, and ends its threads.
pub(crate) struct Running {
    sender: Sender<Message>,
    thread: Option<JoinHandle<()>>,
}

impl Service {
    /// Checks the settings of the member whose folder this is. The bucket may be away.
    pub(crate) fn open(settings: &BackupSettings, member: &Path) -> Result<Self, String> {
        let key = settings.key_file.as_deref().map(Key::read).transpose()?.map(Arc::new);
        let bucket = ObjectBucket::open(settings.location.clone(), key.clone())?;
        let folder = member.canonicalize().map_err(|error| error.to_string())?.join(BACKLOG);
        let backlog = ObjectBucket::open(Location::Folder(folder.clone()), key)?;
        let (key, retention) = (bucket.key_id(), settings.retention);
        info!(
            url = %settings.location, encrypted = key != 0, retention = show_duration(retention),
            "backing up continuously while this member leads"
        );
        let settings =
            Settings { key, retention, segment_bytes: SEGMENT_BYTES, seed: rand::random() };
        let (sender, inbox) = mpsc::channel();
        Ok(Self { settings, bucket, backlog, folder, tap: Tap::new(sender.clone()), sender, inbox })
    }

    /// The queue for the state's changes.
    pub(crate) fn tap(&self) -> Tap {
        self.tap.clone()
    }

    /// Starts the threads.
    pub(crate) fn start(
        self,
        core: CoreHandle,
        metrics: Arc<Metrics>,
        runtime: Handle,
    ) -> io::Result<Running> {
        let workers = WORKERS.into_iter().map(|(name, niceness)| {
            let (jobs, inbox) = mpsc::channel::<Job>();
            let (bucket, backlog) = (self.bucket.clone(), self.backlog.clone());
            let sender = self.sender.clone();
            let work = move || {
                for job in inbox {
                    sender.send(Message::Done(job.run(&bucket, &backlog, now_ms()))).ok();
                }
            };
            Ok((jobs, background::start(name, niceness, work)?))
        });
        let (workers, threads) = workers.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
        let (machine, sender) = (Backup::new(self.settings), self.sender.clone());
        let (clock, logged) = (Clock::start(), LastLogged::default());
        let driver =
            Driver { machine, workers, core, metrics, runtime, clock, logged, service: self };
        let thread = background::start("backup", 0, move || driver.run(&threads))?;
        Ok(Running { sender, thread: Some(thread) })
    }
}

impl Drop for Running {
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
    metrics: Arc<Metrics>,
    runtime: Handle,
    clock: Clock,
    logged: LastLogged<&'static str>,
}

impl Driver {
    fn run(mut self, workers: &[JoinHandle<()>]) {
        let (mut take_at, mut end_at) = (None::<Instant>, None::<Instant>);
        loop {
            self.execute_outputs();
            let status = self.machine.status(self.clock.now());
            self.metrics.backup.set(status);
            if end_at.is_some_and(|at| status.backlog_bytes == 0 || at <= Instant::now()) {
                break;
            }
            let own = [take_at, end_at].map(|at| Some(at? - Instant::now()));
            let timers = [
                self.clock.until(self.machine.poll_timeout()),
                status.lag.and(Some(STATUS_INTERVAL)),
            ];
            let timeout = own.into_iter().chain(timers).flatten().min().unwrap_or(Duration::MAX);
            match self.service.inbox.recv_timeout(timeout) {
                Ok(Message::News) => take_at = Some(Instant::now() + GATHER),
                Ok(Message::Done(done)) => {
                    self.handle(Input::Done(done));
                    self.check_space();
                }
                Ok(Message::Stop) => {
                    end_at = Some(Instant::now() + STOP_MAX);
                    self.handle(self.service.tap.take());
                    self.handle(Input::Stop);
                }
                Err(_) => self.machine.handle_timeout(self.clock.now()),
            }
            if take_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.handle(self.service.tap.take());
            }
        }
        // A worker that writes a base keeps the store open. One that hangs is left behind.
        drop(self);
        while end_at > Some(Instant::now()) && !workers.iter().all(JoinHandle::is_finished) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn handle(&mut self, input: Input) {
        self.machine.handle(self.clock.now(), input);
    }

    fn check_space(&mut self) {
        let has_backlog = self.machine.status(self.clock.now()).backlog_bytes > 0;
        if has_backlog && Claim::begin(Work::KeepingDiagnostics, &self.service.folder, 0).is_err() {
            self.handle(Input::NoSpace);
        }
    }

    fn execute_outputs(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Job(job) => drop(self.workers[job.worker() as usize].send(job)),
                Output::TakeSnapshot => {
                    if let Ok(view) = self.runtime.block_on(self.core.view()) {
                        self.handle(self.service.tap.take());
                        self.handle(Input::Snapshot(view));
                    }
                }
                Output::Event(event) => self.log(event),
            }
        }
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
            Event::ClockBehind(by) => warn!(
                by = show_duration(by),
                "the backup has times ahead of this member's clock; correct the members' clocks"
            ),
        }
    }
}
