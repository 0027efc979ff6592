//! Opening a member: a directory and settings become two state machines and their running loops.
//!
//! `Replica` is the state machine for Raft, and `State` the one that applies entries. Each runs in
//! its own event loop.
//!
//! ```text
//! data directory --lock--> identity --recover--> log, store --open--> Replica, State --> loops
//! ```
//!
//! The first start writes the identity that the core decides on; every later start takes the
//! identity from the log, whatever `--initial-cluster` says, as etcd does.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`

#[doc(hidden)]
pub use crate::released::in_member::*;

mod lifecycle;
mod sick_disk;
mod starting;

pub(crate) use lifecycle::StopMode;
pub use lifecycle::{Ended, Member, Stopped};
use starting::{LoadedMember, StartingMember};

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Machine as _;
use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{Config, Replica, State};
use quorate_core::membership::MemberRecord;
use quorate_core::memory_budget::MemoryBudget;
use quorate_core::recovery::Revisions;
use quorate_core::rows_awaiting_snapshot;
use quorate_core::schema::layout::allows_segments;
use quorate_core::schema::stored_metadata;
use quorate_core::start::{Opened, check_layout, check_records, check_rules_followed, revision_in};
use quorate_core::storage::{LogContents, LogRead, SnapshotMetadata, StateRead, Table};
use quorate_core::time::Time;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader, SnapshotRows};
use quorate_proto::raftpb;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{debug, info, warn};

use crate::background;
use crate::backup;
use crate::bootstrap::lifecycle_runner::{LifecycleRunner, ShutdownReason};
use crate::bootstrap::{self, Bootstrap, Network, force_new_cluster};
use crate::cli::settings::Settings;
use crate::clock::now_ms;
use crate::disk::compression::Compression;
use crate::disk::other_history::OtherHistory;
use crate::disk::read_ahead::ReadAhead;
use crate::disk::recovery::Recovered;
use crate::disk::snapshot::{SnapshotChunks, pack, unpack};
use crate::disk::store::Store;
use crate::disk::{DataDir, MemberIdentity, recovery, set_aside, staged, wal};
use crate::driver::{CoreHandle, DriverLog, Fatal, Parts, Prepared, Running};
use crate::http::Progress;
use crate::logging::{AuditLog, repeat_interval};
use crate::memory;
use crate::metrics::Metrics;
use crate::recording::{Recorder, record};
use crate::test_points;
use crate::transport::peers::{self, Chunks, Peers, SharedLifecycle, Snapshots};
use crate::transport::{Dialer, IoThreads};

/// How long the loops may take to stop, if the process ends with them.
const STOP_MAX: Duration = Duration::from_millis(900);

/// How a member is opened, beyond its settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberOptions {
    /// Time for which to wait for a data directory that is in use; `None` for no limit.
    pub(crate) lock_timeout: Option<Duration>,
    /// Whether the process outlives the member. A loop that did not stop in time would then keep
    /// writing to a directory that is no longer locked.
    pub(crate) is_embedded: bool,
    /// Size of the log's files, if not the usual one.
    pub(crate) segment_bytes: Option<u64>,
    /// See [`Config::stands_first`].
    pub(crate) stands_first: bool,
    /// How the store's revision is raised, if `cluster recover` has asked for a recovery in this
    /// run.
    pub(crate) recovery: Option<Revisions>,
    /// Connects the backup's thread with its gRPC service.
    pub(crate) backup_control: backup::Control,
    /// Connects the member with the pages that answer before it serves.
    pub(crate) progress: Arc<Progress>,
    /// Gets the keys that entries delete, from the first entry on.
    pub(crate) audit_log: Option<Arc<AuditLog>>,
    /// Ends the waits for the data directory and for other members.
    pub(crate) stop: watch::Sender<Option<StopMode>>,
}

impl MemberOptions {
    fn log_settings(&self) -> wal::Settings {
        let usual = if test_points::is_set("short-start") { 4 << 20 } else { wal::SEGMENT_BYTES };
        let segment_bytes = self.segment_bytes.unwrap_or(usual);
        wal::Settings { segment_bytes, ..wal::Settings::default() }
    }

    /// The time that the loops may take to stop. None may still write during a recovery.
    fn stop_timeout(&self) -> Duration {
        let process_continues = self.is_embedded || self.progress.recovery.accepted.initialized();
        if process_continues { Duration::MAX } else { STOP_MAX }
    }

    /// Resolves when the member is asked to stop.
    pub(crate) async fn stop_requested(&self) -> StopMode {
        let mut requests = self.stop.subscribe();
        let request = requests.wait_for(Option::is_some).await.ok().and_then(|it| *it);
        request.expect("the sender lives, and has sent a request")
    }
}

impl Member {
    /// Opens the disk and the two state machines and starts their loops.
    ///
    /// # Errors
    /// The reason, and what to do about it, in one sentence.
    pub fn open(
        settings: &Settings,
        metrics: &Arc<Metrics>,
        peer_threads: &IoThreads,
        dialer: &Dialer,
    ) -> Result<Self, String> {
        let network = Network { dialer, ports: &[], threads: peer_threads, has_new_urls: false };
        Ok(open_at(settings, metrics, network, &MemberOptions::default())?.map_end(Ended::from))
    }
}

/// Like [`Member::open`]. A member without data first listens at the peer ports for a running
/// cluster.
pub(crate) fn open_at(
    settings: &Settings,
    metrics: &Arc<Metrics>,
    network: Network<'_>,
    options: &MemberOptions,
) -> Result<Member<Stopped>, String> {
    let fault = |fault: StorageFault| fault.what;
    let dir = sick_disk::lock(settings, options).map_err(fault)?;
    let read_errors = sick_disk::ReadErrors::from_now(&dir);
    let backup = &settings.backup;
    let control = &options.backup_control;
    let backup = backup.as_ref().map(|it| backup::Service::open(it, control, dir.member()));
    let backup = backup.transpose()?;
    let runtime = network.threads.next();
    let dialer = network.dialer;
    let stored = dir.first_log().identity().read().map_err(fault)?.filter(|_| dir.is_initialised());
    let lifecycle = bootstrap::new_lifecycle(settings, stored);
    options.progress.show(&lifecycle);
    let starting = StartingMember { settings, dir: &dir, lifecycle: &lifecycle, network, options };
    let LoadedMember { config, known, clock, found, state, recorder, log } = starting.load()?;
    let opened = Opened::of(&config, &log, state.history(), Vec::new());
    let own = peers::MemberIdentity { cluster: config.cluster, member: config.member };
    let peers = Arc::new(Peers::new(own, Arc::clone(metrics), dialer.clone(), runtime.clone()));
    peers.limit_memory(settings.memory_limit, settings.request_bytes_max);
    peers.keep_etcd_members(dir.etcd_members(), &config.etcd_members);
    let runner = LifecycleRunner::of(
        settings,
        &known,
        (own, dialer.clone()),
        Arc::clone(&peers),
        dir.first_log(),
    );
    let (task, inputs) = runner.open(&lifecycle, opened, &log);
    let mut replica = Replica::open(&config, found.stored, log, clock.now()).map_err(fault)?;
    inputs.into_iter().for_each(|input| replica.handle(clock.now(), input));
    let observer = DriverLog::of(&config, peers.names(), metrics, settings.timeout.apply);
    let observer = Arc::new(observer.with_audit_log(options.audit_log.clone()));
    let losses = observer.losses();
    task.stop_when_outvoted(Arc::clone(&observer));
    let parts = Parts {
        replica,
        state,
        incoming: found.store.incoming(),
        log: Box::new(found.log_writer),
        store: Box::new(found.store),
        transport: peers.clone(),
        observer,
        scrub_interval: settings.scrub_interval,
        clock,
    };
    let prepared = prepare_loops(parts, recorder, backup.as_ref()).map_err(fault)?;
    let end = prepared.panic_reporter("backup");
    let running = prepared.start(runtime).map_err(fault)?;
    let core = running.core.clone();
    let host = backup_host(settings, dialer, &lifecycle);
    let start =
        |it: backup::Service| it.start(core.clone(), host, Arc::clone(metrics), runtime, end);
    let backup = backup.map(start);
    let snapshots = CoreSnapshots { core: core.clone(), lifecycle: Arc::clone(&lifecycle) };
    let inbound = peers.attach(Arc::new(core.clone()), Arc::new(snapshots));
    let rejoins = settings.has_join().then_some(lifecycle);
    let checks = runner.run(task, losses, core.clone());
    let stopped = runtime.spawn(background::catch_task("life", checks));
    let ended = until_end(running.fatal(), stopped, core.clone(), dir.member().to_owned(), rejoins);
    let ended = Box::pin(read_errors.passed_or(core.clone(), ended));
    let backup = backup.transpose().map_err(|error| format!("cannot start a thread: {error}"))?;
    let options = options.clone();
    let stop = Box::new(move || close(running, backup, dir, options.stop_timeout()));
    Ok(Member { core, peers, inbound, ended, stop })
}

/// Stops the loops, then the backup of their last changes. The lock is released last.
fn close(
    mut running: Running,
    backup: Option<backup::RunningBackup>,
    dir: DataDir,
    within: Duration,
) {
    let Err(name) = running.stop_remaining(within) else { return drop((running, backup, dir)) };
    warn!(thread = name, "a loop did not stop in time");
    drop(backup);
    // A loop whose disk hangs may wake up, and would then write to the files of the next member.
    let unlock = move || {
        while running.stop_remaining(Duration::MAX).is_err() {}
        drop((running, dir));
    };
    if let Err(error) = background::start("closing", 0, unlock) {
        warn!(%error, "cannot start the thread that waits for that loop");
    }
}

/// Waits until a loop fails, or a check stops the member. Notes in its `folder` what the next start
/// must know. `rejoins` is the state machine of a member with `--join`.
async fn until_end(
    fatal: impl Future<Output = Fatal>,
    stopped: JoinHandle<Option<ShutdownReason>>,
    core: CoreHandle,
    folder: PathBuf,
    rejoins: Option<Arc<SharedLifecycle>>,
) -> Stopped {
    let leave = || rejoins?.with_autopilot(|it, _| (it.leave(), it.is_removed_by_recovery()));
    let ShutdownReason { advice, is_lasting } = tokio::select! {
        biased;
        fatal = fatal => match &fatal {
            Fatal::Removed => match leave() {
                None => return Stopped::Removed,
                Some((Err(advice), is_lasting)) => ShutdownReason { advice, is_lasting },
                Some((Ok(former), _)) => return sick_disk::note_removal(&folder, &former).await,
            },
            Fatal::Halted(fault) => return Stopped::Storage(fault.to_string()),
            Fatal::Panicked(_) => return Stopped::Failed(fatal.to_string()),
        },
        Ok(diverged) = stopped => match diverged {
            Some(diverged) => diverged,
            None => return Stopped::Failed(Fatal::Panicked("life").to_string()),
        },
    };
    if !is_lasting {
        return Stopped::OtherHistory(advice);
    }
    core.close_clients();
    let file = OtherHistory::within(&folder);
    sick_disk::note_other_history(&file, &advice).await;
    Stopped::OtherHistory(file.with_way_back(&advice))
}

/// Creates the loops. `State` is wrapped in the recorder only with `--record`.
fn prepare_loops(
    parts: Parts<Replica, State>,
    recorder: Option<Recorder>,
    backup: Option<&backup::Service>,
) -> Result<Prepared, StorageFault> {
    let feed = backup.map(backup::Service::feed);
    match recorder {
        None => parts.prepare_with(feed),
        Some(recorder) => record(parts, recorder).prepare_with(feed),
    }
}

fn backup_host(
    settings: &Settings,
    dialer: &Dialer,
    lifecycle: &Arc<SharedLifecycle>,
) -> backup::Host {
    backup::Host {
        addresses: settings.addresses(),
        dialer: dialer.clone(),
        lifecycle: Arc::clone(lifecycle),
        restore: settings.restore.as_ref().map(|restore| restore.request),
    }
}

/// Makes this member the whole cluster.
fn force_alone(
    config: &Config,
    found: &mut Recovered,
    log: &mut LogContents,
    revisions: Revisions,
) -> Result<(), String> {
    let stored = (&found.stored, Arc::clone(&found.snapshot));
    let plan = force_new_cluster::Plan::new(config, stored, log, revisions)?;
    warn!(plan = plan.describe(config.member), "forcing a new cluster");
    plan.carry_out(&mut found.log_writer, log).map_err(|fault| fault.what)
}

/// Locks the data directory; waits while another process uses it.
fn lock(settings: &Settings, options: &MemberOptions) -> Result<DataDir, StorageFault> {
    let should_give_up = |waited: Duration| {
        options.stop.borrow().is_some() || options.lock_timeout.is_some_and(|it| waited >= it)
    };
    let dir = DataDir::open_unless(&settings.data_dir, &settings.wal_dir, &should_give_up)?;
    staged::discard_remains(&dir)?;
    if settings.has_join()
        && let Some(path) = set_aside::move_if_removed(&settings.data_dir, &dir)?
    {
        warn!(
            path = %path.display(),
            "this member was removed: its data is set aside, and the machine joins again; that \
             folder stays until the next removal"
        );
        drop(dir);
        return lock(settings, options);
    }
    Ok(dir)
}

/// Opens the disk, and the state on it. A store that is damaged is set aside and filled again, from
/// the log or by the leader. That is not done with `--force-new-cluster`, where this member's data
/// is all that is left.
fn open_disk(
    settings: &Settings,
    dir: &DataDir,
    log_settings: &wal::Settings,
    config: &Config,
    now: Time,
) -> Result<(Recovered, State, Option<Recorder>), StorageFault> {
    let identity = MemberIdentity { member: config.member, cluster: config.cluster };
    Store::retry_damaged(&dir.store())?;
    let metadata_of = |snapshot: &dyn StateRead| stored_metadata(snapshot);
    let open = || {
        let mut found = recovery::open(dir, Some(identity), &metadata_of, log_settings.clone())?;
        found.store.limit_memory(settings.memory_limit);
        check_layout(found.snapshot.as_ref(), config.rules_known)?;
        let log = found.log.load(&found.stored)?;
        // From here on only the store is read, so any fault that is not the operating system's
        // counts as damage to the store.
        let place = |fault: StorageFault| {
            found.store.place(StorageFault { is_damage: !fault.is_of_system(), ..fault })
        };
        if !settings.is_forced_alone {
            check_records(found.snapshot.as_ref(), &log).map_err(place)?;
        }
        let ahead = ReadAhead::new(Arc::clone(&found.snapshot));
        let state = State::open(config, Arc::new(ahead), now).map_err(place)?;
        Ok::<_, StorageFault>((found, state, log))
    };
    let rows =
        |metadata: &SnapshotMetadata| rows_awaiting_snapshot(metadata, &initial_members(settings));
    let (mut found, mut state, log) = match open() {
        Err(fault) if fault.is_damage && !settings.is_forced_alone => {
            recovery::replace_store(dir, fault, &rows).and_then(|()| open())
        }
        opened => opened,
    }?;
    if !settings.is_forced_alone
        && let Err(fault) = check_rules_followed(found.snapshot.as_ref(), &log, config.rules_known)
    {
        drop((found, state));
        // An error is ignored: if no other member can fill a new store, then there is also no
        // member from which this store could differ.
        recovery::replace_store(dir, fault, &rows).ok();
        (found, state, _) = open()?;
    }
    let recorder = Recorder::start(settings.recording.as_ref(), (config, now), &found.snapshot);
    Ok((found, state, recorder))
}

/// Reads the Raft log, and writes to the server's log which member this is and whether it starts
/// for the first time.
fn load_log(config: &Config, found: &Recovered) -> Result<LogContents, StorageFault> {
    let Config { member, cluster, .. } = *config;
    let log = found.log.load(&found.stored)?.without_torn_beginning();
    if is_blank(&log) {
        info!("local-member-id" = %member, "cluster-id" = %cluster, "starting local member");
    } else {
        let commit = log.hard_state.commit.get();
        info!(
            "cluster-id" = %cluster, "local-member-id" = %member, "commit-index" = commit,
            "restarting local member"
        );
    }
    Ok(log)
}

/// Whether a log holds nothing yet, not even the cluster's initial membership.
fn is_blank(log: &LogContents) -> bool {
    *log == LogContents::default()
}

/// The members the flags name, by the ids they had if the cluster began with them.
fn initial_members(settings: &Settings) -> Vec<MemberRecord> {
    let record = |Peer { id, peer_urls, .. }| MemberRecord {
        id: id.get(),
        peer_urls,
        ..MemberRecord::default()
    };
    bootstrap::peers_of(settings, &settings.initial_cluster).into_iter().map(record).collect()
}

fn configure(
    settings: &Settings,
    options: &MemberOptions,
    dir: &DataDir,
    bootstrap: Bootstrap,
) -> Config {
    let seed = rand::random();
    debug!(seed, "random seed of this run");
    let mut config = Config::shipped();
    config.reads_history_apart = true;
    config.member = bootstrap.member;
    config.cluster = bootstrap.cluster;
    config.name = settings.name.clone();
    config.has_served = bootstrap.has_served;
    config.etcd_members = bootstrap.etcd_members;
    config.log_is_from_etcd = dir.etcd_members().is_log_from_etcd();
    config.client_urls = settings.advertise_client.iter().map(ToString::to_string).collect();
    config.bootstrap = if bootstrap.is_new { bootstrap.peers } else { Vec::new() };
    config.seed = seed;
    // The IDs of proposals count up from a multiple of this number, and must not repeat those of an
    // earlier run.
    config.boot = now_ms();
    config.heartbeat_interval = settings.heartbeat_interval;
    config.election_timeout = settings.election_timeout;
    config.note_interval = repeat_interval();
    config.snapshot_count = settings.snapshot_count;
    config.snapshot_catchup_entries = settings.snapshot_catchup_entries;
    config.request_bytes_max = settings.request_bytes_max;
    config.txn_ops_max = settings.txn_ops_max;
    config.answer_bytes_max =
        memory::budget(settings.memory_limit, 8, config.answer_bytes_max as u64) as usize;
    config.quota_backend_bytes = settings.quota_backend_bytes;
    config.auto_compaction = settings.auto_compaction;
    config.watch_progress_interval = settings.watch_progress_interval;
    config.learners_max = settings.learners_max;
    config.token_ttl = settings.token_ttl;
    config.is_reconfig_strict = settings.is_reconfig_strict;
    config.log_bytes_max = MemoryBudget::new(settings.memory_limit, 0).log;
    config.shared_log_bytes_max = config.log_bytes_max / 16;
    // With `--join`, all founders run already.
    let is_first = config.bootstrap.first().is_some_and(|first| first.id == config.member);
    config.stands_first = options.stands_first
        || (settings.has_join() && is_first)
        || test_points::is_set("stand-first");
    config.has_backup = settings.backup.is_some();
    config.notes_deletions = settings.audit.iter().any(|it| !it.write_prefixes.is_empty());
    config.learner_serves_watches = settings.learner_serves_watches;
    config.has_fast_failover = settings.consensus.has_fast_failover;
    config.sends_clients_away = settings.consensus.sends_clients_away;
    config.leader_priority = Some(settings.consensus.leader_priority);
    config.append_delay = settings.consensus.append_delay;
    config
}

/// Splits the store's snapshots into chunks for sending, and passes received chunks to the core.
struct CoreSnapshots {
    core: CoreHandle,
    lifecycle: Arc<SharedLifecycle>,
}

impl CoreSnapshots {
    /// Whether the core takes a complete snapshot at that index and revision.
    fn admits(&self, index: LogIndex, revision: i64) -> bool {
        let Ok(view) = Handle::current().block_on(self.core.view()) else { return false };
        let is_admitted = self.lifecycle.lock().admits_snapshot(&view, index, revision);
        self.lifecycle.changed.notify_one();
        is_admitted
    }
}

impl Snapshots for CoreSnapshots {
    fn chunks(&self, header: SnapshotHeader, snapshot: Arc<dyn StateRead>) -> Chunks {
        // Until the cluster allows segment files, it may have members of older releases, which
        // cannot read compressed chunks.
        let mut compression = (allows_segments(&*snapshot) == Ok(true)).then(Compression::default);
        Box::new(SnapshotChunks::new(header, snapshot).map(move |chunk| match &mut compression {
            Some(compression) => Ok(pack(chunk?, compression)),
            None => chunk,
        }))
    }

    fn receive(
        &self,
        from: MemberId,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String> {
        let mut index = 0;
        let mut revision = 1;
        // If the core does not admit the snapshot, the end mark is withheld, which discards the
        // snapshot.
        let chunks = chunks.map(unpack).take_while(|chunk| {
            match &chunk.chunk {
                Some(Chunk::Header(header)) => {
                    let snapshot = header.announce.as_ref().and_then(|it| it.snapshot.as_ref());
                    index = snapshot.and_then(|it| it.metadata.as_ref()).map_or(0, |it| it.index);
                }
                Some(Chunk::Rows(SnapshotRows { table, rows })) => {
                    let table = Table::from_number(*table);
                    let each = rows.iter().map(|it| Some(revision_in(table?, &it.key, &it.value)));
                    revision = each.flatten().fold(revision, i64::max);
                }
                Some(Chunk::End(_)) => return self.admits(LogIndex(index), revision),
                None => {}
            }
            true
        });
        self.core.receive_snapshot(from, chunks).map_err(|error| error.to_string())
    }

    fn receive_database(
        &self,
        from: MemberId,
        announce: raftpb::Message,
        pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<(), String> {
        let taken = self.core.receive_database(from, announce, pieces);
        taken.map_err(|error| error.to_string())
    }
}
