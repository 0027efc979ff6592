//! Keeps a registry equal to ranges of keys in a cluster.
//!
//! ```text
//!   list at one revision --> watch from there --anything goes wrong--> list again
//! ```
//!
//! A watch is never resumed. A new list is right after a compaction, and also after a restore,
//! when the same revision may mean other keys.

mod permissions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_proto::etcdserverpb::{
    LeaseTimeToLiveRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};
use tracing::{info, warn};

use super::link::{Link, is_mistake};
use super::state::{Change, Detection, Lease, Maintenance, Notice, Registry, Update, shortened};
use super::state_file::StateFile;
use crate::client::watch::Requests;
use crate::client::{CallError, Connection, Keys, Refusal, copied, plain, prefix_range};
use crate::command_line::Failure;

/// A quiet watch is asked for its progress at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Requests for progress without an answer, after which the member counts as lost.
const UNANSWERED_MAX: u32 = 3;
/// Pause after a failure: the first one, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time without a sign of the cluster, after which changes do not count as seen when they happened.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval at which some leases are asked about.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which changes wait for a question about leases or permissions. Without an answer,
/// the last instance of a service would be preserved although it has withdrawn.
const QUESTION_WITHIN: Duration = Duration::from_secs(2);

/// One key, or all with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRange {
    pub(super) start: Bytes,
    pub(super) is_prefix: bool,
}

impl KeyRange {
    fn prefix(prefix: &str) -> Self {
        Self { start: prefix.to_owned().into(), is_prefix: true }
    }

    /// The keys of services, and of their maintenance.
    pub(super) fn of_sources(registry: &Registry) -> BTreeSet<Self> {
        let prefixes = registry.sources().iter().map(|it| &it.prefix[..]);
        prefixes.chain([Maintenance::PREFIX]).map(Self::prefix).collect()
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
pub(super) struct Shared(RwLock<Registry>);

impl Shared {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Registry> {
        self.0.read().expect("a panic of the reader ends the process")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Registry> {
        self.0.write().expect("a panic of the reader ends the process")
    }
}

struct Watch {
    requests: Requests,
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
    /// The ranges that the user may not read, and those that are read in their place.
    denied: BTreeMap<KeyRange, Vec<KeyRange>>,
    watch: Option<Watch>,
    /// How soon the deletions that the next list reveals were noticed.
    detection: Detection,
    /// When the last list or watch response arrived.
    heard_at: Instant,
    /// When leases and denied ranges were last asked about.
    checked_at: Instant,
    retried_at: Instant,
    /// Whether the command goes on even if this cluster refuses its user.
    is_remote: bool,
    /// The revision of the last list.
    listed: i64,
    file: Option<StateFile>,
    pause: Duration,
    started_at: Instant,
    /// The time since 1970 at the start. Later changes of the system's time have no effect.
    started_since_epoch: Duration,
}

impl Reader {
    /// Creates a reader of no keys.
    pub(super) fn new(link: Link, registry: Registry) -> Self {
        let now = Instant::now();
        Self {
            link,
            shared: Arc::new(Shared(RwLock::new(registry))),
            ranges: BTreeSet::new(),
            denied: BTreeMap::new(),
            watch: None,
            detection: Detection::AfterRestart,
            heard_at: now,
            checked_at: now,
            retried_at: now,
            is_remote: false,
            listed: 0,
            file: None,
            pause: PAUSE_MIN,
            started_at: now,
            started_since_epoch: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }

    pub(super) fn named(mut self, datacenter: Option<Arc<str>>) -> Self {
        self.shared.write().datacenter.clone_from(&datacenter);
        self.link.datacenter = datacenter;
        self
    }

    pub(super) fn remote(self) -> Self {
        Self { is_remote: true, ..self }
    }

    pub(super) fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// Reads the keys of services from now on, and no others.
    pub(super) fn read_services(&mut self) {
        let ranges = KeyRange::of_sources(&self.shared.read());
        self.set_ranges(&ranges);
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
            self.ranges = ranges;
            self.watch = None;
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

    async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, CallError> {
        let range = async |serializable| {
            let call = async |connection: Connection| {
                let mut call = Request::new(RangeRequest { serializable, ..request.clone() });
                // A learner that is cut off would take the copy back in time.
                call.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
                connection.kv().range(call).await
            };
            self.link.call(call).await
        };
        match range(false).await {
            Err(error) if error.refusal() == Some(Refusal::NotSupportedForLearner) => {
                range(true).await
            }
            answer => answer,
        }
    }

    async fn read(&mut self, ranges: BTreeSet<KeyRange>) -> Result<(), CallError> {
        let mut keys = Keys::new();
        let mut revision = self.listed;
        for range in &ranges {
            let substitutes = self.read_permitted(range, &mut revision, &mut keys).await?;
            self.note_permission(range, substitutes);
        }
        if revision == 0 {
            return Ok(());
        }
        self.listed = revision;
        self.note_silence();
        let was_read = |key: &[u8]| ranges.iter().any(|range| range.has(key));
        let (update, has_services) = {
            let registry = self.shared.read();
            // A revision that has gone back means that the cluster was restored.
            let detection =
                if revision < registry.revision { Detection::AfterRestart } else { self.detection };
            let has_services = registry.sources().iter().all(|it| was_read(it.prefix.as_bytes()));
            (
                Update { revision, changes: registry.differences(was_read, keys), detection },
                has_services,
            )
        };
        self.apply(update).await;
        if has_services {
            self.detection = Detection::Prompt;
        }
        self.heard_at = Instant::now();
        Ok(())
    }

    /// Drops the watch after a long silence, as when this process was paused, so that the next step
    /// lists again. Otherwise old changes that wait in the watch would count as prompt.
    fn note_silence(&mut self) {
        if self.detection == Detection::Prompt && self.heard_at.elapsed() > SILENCE_MAX {
            self.detection = Detection::Late;
            self.watch = None;
        }
    }

    /// Applies the next changes, or returns at the deadline. It connects first if it has to, and
    /// fails only for a mistake in flags or permissions before it has any keys.
    pub(super) async fn step(&mut self, deadline: Option<Instant>) -> Result<(), Failure> {
        self.note_silence();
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
            Ok(()) => {
                self.check().await;
                Ok(())
            }
        }
    }

    /// Asks what no watch tells: how long leases live, and whether a permission was granted.
    async fn check(&mut self) {
        if self.checked_at.elapsed() < CHECK_INTERVAL
            || self.heard_at.elapsed() > 2 * PROGRESS_INTERVAL
        {
            return;
        }
        self.checked_at = Instant::now();
        let keys = self.shared.write().leases_to_check(self.now());
        let leases = self.ask_leases(keys.iter().map(|(_, lease)| *lease).collect()).await;
        self.change(|registry, now| {
            keys.iter().for_each(|(key, lease)| registry.handle_check(now, key, leases[lease]));
        });
        self.retry_denied().await;
    }

    /// Gives up the connection after a failed call, and pauses.
    pub(super) async fn fail(&mut self, error: &CallError) -> Result<(), Failure> {
        if is_mistake(error) && !self.is_remote && self.shared.read().revision == 0 {
            return Err(self.link.failure(error));
        }
        self.watch = None;
        self.detection = Detection::Late;
        self.shared.write().is_current = false;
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
            WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
        };
        let read =
            |range| self.denied.get(range).map_or(std::slice::from_ref(range), Vec::as_slice);
        let creates = self.ranges.iter().flat_map(read).map(create).collect();
        let (requests, outgoing) = Requests::new(creates);
        let start = async {
            let connection = self.link.client.line_with_leader().await;
            connection.watch().watch(outgoing).await.map_err(plain)
        };
        let answers = timeout(self.link.within, start).await.map_err(|_| CallError::Late)??;
        let answers = answers.into_inner();
        let ask_at = Instant::now() + PROGRESS_INTERVAL;
        self.watch = Some(Watch { requests, answers, ask_at, unanswered: 0 });
        Ok(())
    }

    async fn receive(&mut self, mut watch: Watch, until: Option<Instant>) -> Result<(), CallError> {
        let until = until.map_or(watch.ask_at, |until| until.min(watch.ask_at));
        if let Ok(answer) = timeout_at(until, watch.answers.message()).await {
            let answer = answer.map_err(plain)?;
            if self.heard_at.elapsed() > SILENCE_MAX {
                // The next step lists.
                return Ok(());
            }
            self.handle(answer.ok_or_else(|| Status::unavailable("the watch ended"))?).await?;
            watch.ask_at = Instant::now() + PROGRESS_INTERVAL;
            watch.unanswered = 0;
        } else if Instant::now() >= watch.ask_at {
            if watch.unanswered == UNANSWERED_MAX {
                return Err(Status::unavailable("the member has stopped answering").into());
            }
            watch.requests.try_progress();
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
        self.shared.write().is_current = true;
        self.pause = PAUSE_MIN;
        self.heard_at = Instant::now();
        // The watches of several ranges are not in step, so an event may be older than the
        // registry. Its revision must not go back for that.
        let mut revision = self.shared.read().revision;
        // The watch starts at the revision of the list, whose events the list already reflects.
        let change = |event: &Event| {
            let kv: &KeyValue = event.kv.as_ref().filter(|kv| kv.mod_revision > self.listed)?;
            revision = revision.max(kv.mod_revision);
            Some(match event.r#type() {
                EventType::Put => Change::Put(copied(kv)),
                EventType::Delete => Change::Delete(copied(kv).key),
            })
        };
        let changes: Vec<_> = answer.events.iter().filter_map(change).collect();
        if !changes.is_empty() {
            self.apply(Update { revision, changes, detection: Detection::Prompt }).await;
        }
        Ok(())
    }

    async fn apply(&self, update: Update) {
        let ids = self.shared.read().leases_to_ask(&update);
        let leases = self.ask_leases(ids).await;
        self.change(|registry, now| registry.apply(now, update, &leases));
    }

    async fn ask_leases(&self, ids: BTreeSet<i64>) -> BTreeMap<i64, Lease> {
        let asked_at = self.now();
        let ask = async |id| {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            match timeout(QUESTION_WITHIN, self.link.send(&request)).await {
                Ok(Ok(answer)) => (id, Lease::new(asked_at, answer.ttl)),
                _ => (id, Lease::Unknown),
            }
        };
        join_all(ids.into_iter().map(ask)).await.into_iter().collect()
    }

    fn now(&self) -> Duration {
        self.started_since_epoch + self.started_at.elapsed()
    }

    fn change(&self, change: impl FnOnce(&mut Registry, Duration)) {
        let mut registry = self.shared.write();
        change(&mut registry, self.now());
        let notices = registry.poll_notices();
        drop(registry);
        notices.into_iter().for_each(|notice| log(self.link.datacenter.as_deref(), notice));
    }
}

fn log(datacenter: Option<&str>, notice: Notice) {
    match notice {
        Notice::BadValue { key, why } => {
            let key = String::from_utf8_lossy(&key);
            warn!(datacenter, key = shortened(&key), error = why, "skipped a bad value");
        }
        Notice::PreservationBegan { service, missing } => warn!(
            datacenter, %service, missing,
            "self-preservation began: most instances of the service have expired, and are kept"
        ),
        Notice::PreservationEnded { service, dropped } => {
            info!(datacenter, %service, dropped, "self-preservation ended");
        }
    }
}
