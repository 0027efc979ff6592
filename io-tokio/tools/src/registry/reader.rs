//! Keeps a registry equal to ranges of keys in a cluster.
//!
//! ```text
//!   list at one revision --> watch from there --anything goes wrong--> list again
//! ```
//!
//! A watch is never resumed. A new list is right after a compaction, and also after a restore,
//! when the same revision may mean other keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clap::Args;
use futures_util::future::join_all;
use quorate_io_tokio::client::{CallError, Connection, plain};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    LeaseTimeToLiveRequest, RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};
use tracing::{info, warn};

use super::link::{Link, is_mistake};
use super::state::{Change, Lease, Notice, Policy, Registry, Source, shortened};
use super::state_file::StateFile;
use crate::command_line::Failure;
use crate::command_line::flags::duration;
use crate::ctl::past::{Keys, copied, read_pages};
use crate::ctl::prefix_range;

/// A quiet watch is asked for its progress at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Requests for progress without an answer, after which the member counts as lost.
const UNANSWERED_MAX: u32 = 3;
/// Pause after a failure: the first one, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time for which deletions wait for the state of leases.
const LEASES_WITHIN: Duration = Duration::from_millis(500);
const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// The flag that says where services are registered.
#[derive(Args, Debug)]
pub(crate) struct SourceArgs {
    /// keys to read as services, as FORMAT:PREFIX; may be repeated. Formats: skydns, grpc, go-zero,
    /// kratos, patroni
    #[arg(long, value_name = "FORMAT:PREFIX", default_value = "skydns:/skydns/")]
    pub(super) source: Vec<Source>,
}

/// The flags of a reader that keeps running.
#[derive(Args, Debug)]
pub(super) struct ReaderArgs {
    #[command(flatten)]
    pub(super) sources: SourceArgs,
    /// file for the last known services [default: in $STATE_DIRECTORY, or ~/.local/state/quorate]
    #[arg(long, value_name = "FILE")]
    pub(super) state_file: Option<PathBuf>,
    /// longest time for which instances stay when many vanish at once; 0s turns that off
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    preserve_for: Duration,
    /// "many" is more than this share of the leased instances, within 15 s
    #[arg(long, value_name = "PERCENT", default_value_t = 15)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..100))]
    preserve_percent: u8,
    /// "many" is at least so many instances
    #[arg(long, value_name = "N", default_value_t = 3)]
    preserve_min: usize,
}

impl ReaderArgs {
    pub(super) fn policy(&self) -> Policy {
        let (percent, count_min) = (self.preserve_percent, self.preserve_min);
        Policy { percent, count_min, duration: self.preserve_for }
    }
}

/// One key, or all with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRange {
    pub(super) start: Bytes,
    pub(super) is_prefix: bool,
}

impl KeyRange {
    pub(super) fn of_sources(registry: &Registry) -> BTreeSet<Self> {
        let range = |it: &Source| Self { start: it.prefix.clone().into(), is_prefix: true };
        registry.sources().iter().map(range).collect()
    }

    fn has(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(&self.start) } else { key == self.start }
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.has(&other.start) && self.is_prefix >= other.is_prefix
    }

    fn bounds(&self) -> (Bytes, Bytes) {
        let start = self.start.clone();
        if self.is_prefix { prefix_range(start) } else { (start, Bytes::new()) }
    }
}

/// The registry, for the threads that answer from it.
#[derive(Debug)]
pub(super) struct Shared {
    registry: RwLock<Registry>,
    /// Whether changes of the cluster arrive.
    pub(super) is_current: AtomicBool,
}

impl Shared {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Registry> {
        self.registry.read().expect("a panic of the reader ends the process")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Registry> {
        self.registry.write().expect("a panic of the reader ends the process")
    }
}

struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
    ask_at: Instant,
    unanswered: u32,
}

/// Lists and watches.
pub(super) struct Reader {
    pub(super) link: Link,
    pub(super) shared: Arc<Shared>,
    /// None of them covers another, so that no change arrives twice.
    ranges: BTreeSet<KeyRange>,
    watch: Option<Watch>,
    /// The revision of the last list.
    listed: i64,
    file: Option<StateFile>,
    pause: Duration,
    /// The start, and its time since 1970. Later changes of the system's time have no effect.
    started: (Instant, Duration),
}

impl Reader {
    /// Creates a reader of no keys.
    pub(super) fn new(link: Link, registry: Registry) -> Self {
        let is_current = AtomicBool::new(false);
        Self {
            link,
            shared: Arc::new(Shared { registry: RwLock::new(registry), is_current }),
            ranges: BTreeSet::new(),
            watch: None,
            listed: 0,
            file: None,
            pause: PAUSE_MIN,
            started: (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
        }
    }

    /// Loads the last state from a file, and saves it there from now on.
    pub(super) fn keep_in(&mut self, file: StateFile) {
        if let Some(saved) = file.load() {
            self.change(|registry, now| registry.load(now, saved));
        }
        self.file = Some(file);
    }

    pub(super) fn ranges(&self) -> &BTreeSet<KeyRange> {
        &self.ranges
    }

    /// Reads these ranges from now on, and forgets other keys.
    pub(super) fn set_ranges(&mut self, all: &BTreeSet<KeyRange>) {
        let is_covered = |range| all.iter().any(|other| other != range && other.covers(range));
        let ranges: BTreeSet<_> = all.iter().filter(|it| !is_covered(it)).cloned().collect();
        if ranges != self.ranges {
            self.shared.write().retain(|key| ranges.iter().any(|range| range.has(key)));
            (self.ranges, self.watch) = (ranges, None);
        }
    }

    /// Reads all ranges at the newest revision.
    pub(super) async fn list(&mut self) -> Result<(), CallError> {
        self.listed = 0;
        self.read(self.ranges.clone()).await
    }

    /// Reads another range, at the revision of the list that was just made.
    pub(super) async fn add(&mut self, range: KeyRange) -> Result<(), CallError> {
        self.read([range.clone()].into()).await?;
        self.ranges.retain(|old| !range.covers(old));
        self.ranges.insert(range);
        self.watch = None;
        Ok(())
    }

    async fn read(&mut self, ranges: BTreeSet<KeyRange>) -> Result<(), CallError> {
        let (mut keys, mut revision) = (Keys::new(), self.listed);
        let ask = async |request: &RangeRequest| {
            let range = async |serializable| {
                let call = async |line: Connection| {
                    let mut call = Request::new(RangeRequest { serializable, ..request.clone() });
                    // A learner that is cut off would take the copy back in time.
                    call.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
                    line.kv().range(call).await
                };
                self.link.call(call).await
            };
            match range(false).await {
                Err(error) if error.is(LEARNER) => range(true).await,
                answer => answer,
            }
        };
        for range in &ranges {
            revision = read_pages(range.bounds(), revision, &mut keys, |_| true, &ask).await?;
        }
        self.listed = revision;
        let was_read = |key: &[u8]| ranges.iter().any(|range| range.has(key));
        let changes = self.shared.read().differences(was_read, keys);
        self.apply(revision, changes).await;
        Ok(())
    }

    /// Applies the next changes, or returns at the deadline. It connects first if it has to, and
    /// fails only for a mistake in flags or permissions before it has any keys.
    pub(super) async fn step(&mut self, deadline: Option<Instant>) -> Result<(), Failure> {
        let stepped = match self.watch.take() {
            Some(watch) => self.receive(watch, deadline).await,
            None => self.connect().await,
        };
        self.change(Registry::handle_time);
        if let Some(file) = &mut self.file {
            file.save_if_due(&self.shared);
        }
        match stepped {
            Err(error) => self.fail(&error).await,
            Ok(()) => Ok(()),
        }
    }

    /// Gives up the connection after a failed call, and pauses.
    pub(super) async fn fail(&mut self, error: &CallError) -> Result<(), Failure> {
        if is_mistake(error) && self.shared.read().revision == 0 {
            return Err(self.link.failure(error));
        }
        self.watch = None;
        self.shared.is_current.store(false, Ordering::Relaxed);
        self.link.fail(error).await;
        // Readers that lost their member together do not list together.
        sleep(self.pause.mul_f64(rand::random_range(0.5..1.0))).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        Ok(())
    }

    /// Saves the state for the next process.
    pub(super) async fn close(self) {
        if let Some(file) = self.file {
            file.close(&self.shared).await;
        }
    }

    async fn connect(&mut self) -> Result<(), CallError> {
        self.list().await?;
        let create = |range: &KeyRange| {
            let (key, range_end) = range.bounds();
            // Not the next revision: etcd reports no progress of a watch that starts in the future.
            let start_revision = self.listed;
            let create =
                WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
            WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
        };
        let creates = tokio_stream::iter(self.ranges.iter().map(create).collect::<Vec<_>>());
        let (requests, later) = mpsc::channel(1);
        let start = async {
            let line = self.link.client.line_with_leader().await;
            line.watch().watch(creates.chain(ReceiverStream::new(later))).await.map_err(plain)
        };
        let answers = timeout(self.link.within, start).await.map_err(|_| CallError::Late)??;
        let (answers, ask_at) = (answers.into_inner(), Instant::now() + PROGRESS_INTERVAL);
        self.watch = Some(Watch { requests, answers, ask_at, unanswered: 0 });
        Ok(())
    }

    async fn receive(&mut self, mut watch: Watch, until: Option<Instant>) -> Result<(), CallError> {
        let until = until.map_or(watch.ask_at, |until| until.min(watch.ask_at));
        if let Ok(answer) = timeout_at(until, watch.answers.message()).await {
            let answer = answer.map_err(plain)?;
            self.handle(answer.ok_or_else(|| Status::unavailable("the watch ended"))?).await?;
            (watch.ask_at, watch.unanswered) = (Instant::now() + PROGRESS_INTERVAL, 0);
        } else if Instant::now() >= watch.ask_at {
            if watch.unanswered == UNANSWERED_MAX {
                return Err(Status::unavailable("the member has stopped answering").into());
            }
            let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            // A request that is still waiting does as well.
            let _ = watch.requests.try_send(WatchRequest { request_union });
            watch.ask_at = Instant::now() + PROGRESS_INTERVAL;
            watch.unanswered += 1;
        }
        self.watch = Some(watch);
        Ok(())
    }

    async fn handle(&mut self, answer: WatchResponse) -> Result<(), CallError> {
        if answer.canceled {
            let reason =
                if answer.compact_revision > 0 { "compacted" } else { &answer.cancel_reason };
            return Err(Status::aborted(format!("the watch was cancelled: {reason}")).into());
        }
        self.link.succeed();
        self.shared.is_current.store(true, Ordering::Relaxed);
        self.pause = PAUSE_MIN;
        let mut revision = 0;
        let change = |event: &Event| {
            let kv: &KeyValue = event.kv.as_ref().filter(|kv| kv.mod_revision > self.listed)?;
            revision = kv.mod_revision;
            Some(match event.r#type() {
                EventType::Put => Change::Put(copied(kv)),
                EventType::Delete => Change::Delete(copied(kv).key),
            })
        };
        let changes: Vec<_> = answer.events.iter().filter_map(change).collect();
        if !changes.is_empty() {
            self.apply(revision, changes).await;
        }
        Ok(())
    }

    async fn apply(&self, revision: i64, changes: Vec<Change>) {
        let asked = self.shared.read().leases_to_ask(&changes);
        let ask = async |id| {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let call = async |line: Connection| line.lease().lease_time_to_live(request).await;
            match timeout(LEASES_WITHIN, self.link.call(call)).await {
                Ok(Ok(answer)) => (id, Lease::new(answer.ttl, answer.granted_ttl)),
                _ => (id, Lease::Gone),
            }
        };
        let leases: BTreeMap<_, _> =
            join_all(asked.into_iter().map(ask)).await.into_iter().collect();
        self.change(|registry, now| registry.apply(now, revision, changes, &leases));
    }

    fn change(&self, change: impl FnOnce(&mut Registry, Duration)) {
        let mut registry = self.shared.write();
        change(&mut registry, self.started.1 + self.started.0.elapsed());
        let notices = registry.poll_notices();
        drop(registry);
        notices.into_iter().for_each(log);
    }
}

fn log(notice: Notice) {
    match notice {
        Notice::BadValue { key, why } => {
            warn!(
                key = shortened(&String::from_utf8_lossy(&key)),
                error = why,
                "skipped a bad value"
            );
        }
        Notice::PreservationBegan { missing, of } => {
            warn!(missing, of, "self-preservation began: many instances vanished, and are kept");
        }
        Notice::PreservationEnded { dropped } => info!(dropped, "self-preservation ended"),
    }
}
