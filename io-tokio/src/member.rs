//! Opening a member: a directory and settings become two machines and their running loops.
//!
//! ```text
//! data directory --lock--> identity --recover--> log, store --open--> Replica, State --> loops
//! ```
//!
//! The first start writes the identity the settings give; every later start takes the identity
//! from the log, whatever `--initial-cluster` says, as etcd does.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::MemberId;
use quorate_core::membership::MemberRecord;
use quorate_core::schema::{is_adopted, stored_metadata};
use quorate_core::storage::{LogContents, LogRead, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Config, Replica, State, rows_awaiting_snapshot};
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use quorate_proto::raftpb;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::runtime::Handle;
use tracing::{debug, info, warn};

use crate::bootstrap::lost::Others;
use crate::bootstrap::{self, Bootstrap, BootstrapError, force_new_cluster};
use crate::cli::{Settings, Url};
use crate::clock::Clock;
use crate::disk::read_ahead::ReadAhead;
use crate::disk::recovery::Recovered;
use crate::disk::snapshot::SnapshotChunks;
use crate::disk::{DataDir, MemberIdentity, faults, recovery, wal};
use crate::driver::{self, CoreHandle, Fatal, Parts, Running};
use crate::logging::{DriverLog, repeat_interval};
use crate::memory;
use crate::metrics::Metrics;
use crate::recording::{Recorder, record};
use crate::server::{Ended, Member};
use crate::transport::peers::{self, Chunks, Peers, Snapshots};
use crate::transport::{Dialer, IoThreads};

/// How long the loops may take to stop.
const STOP_MAX: Duration = Duration::from_millis(900);

/// Opens the disk and the two machines and starts their loops.
///
/// # Errors
/// The reason, and what to do about it, in one sentence.
pub fn open(
    settings: &Settings,
    metrics: &Arc<Metrics>,
    peer_threads: &IoThreads,
    dialer: &Dialer,
) -> Result<Member, String> {
    let fault = |fault: StorageFault| fault.what;
    let faults = faults::parse(std::env::var(faults::FAULT_LOG_ENV).ok().as_deref())?;
    let log_settings = wal::Settings { faults, ..wal::Settings::default() };
    let dir = interruptible(|| lock(settings))?;
    let runtime = peer_threads.next();
    let asked = NetworkContext { runtime, dialer };
    let bootstrap = identify(settings, &dir, &asked)?;
    let identity = MemberIdentity { member: bootstrap.member, cluster: bootstrap.cluster };
    let clock = Clock::start();
    let mut known = bootstrap.peers.clone();
    let mut config = configure(settings, &dir, bootstrap);
    let opened = open_disk(settings, (&dir, log_settings), (&config, clock.now()));
    let (mut found, state, recorder) = opened.map_err(fault)?;
    config.newcomers_need_snapshot = is_adopted(found.snapshot.as_ref()).map_err(fault)?;
    let mut log = load_log(identity, &found).map_err(fault)?;
    if is_blank(&log) && known.is_empty() {
        known = begin_again(settings, identity, &asked)?;
        config.bootstrap.clone_from(&known);
    }
    if settings.is_forced_alone && !is_blank(&log) {
        force_alone(&config, &mut found, &mut log)?;
    }
    let may_be_first = config.has_served && !log.has_data();
    let replica = Replica::open(&config, found.stored, log, clock.now()).map_err(fault)?;

    let own = peers::MemberIdentity { cluster: identity.cluster, member: identity.member };
    let peers = Arc::new(Peers::new(own, Arc::clone(metrics), dialer.clone(), runtime.clone()));
    peers.keep_etcd_members(dir.etcd_members(), &config.etcd_members);
    let others =
        Others::new(settings, &known, (own, dialer.clone()), Arc::clone(&peers), dir.first_log());
    introduce(&peers, known);
    let listener = DriverLog::new(&config, peers.names(), metrics, settings.timeout.apply);
    let losses = listener.losses();
    let parts = Parts {
        replica,
        state,
        incoming: found.store.incoming(),
        log: Box::new(found.log_writer),
        store: Box::new(found.store),
        transport: peers.clone(),
        observer: Arc::new(listener),
        scrub_interval: settings.scrub_interval,
        clock,
    };
    let running = start_loops(parts, recorder, runtime).map_err(fault)?;
    let core = running.core.clone();
    let inbound = peers.attach(Arc::new(core.clone()), Arc::new(CoreSnapshots(core.clone())));
    runtime.spawn(others.follow(may_be_first, losses, core.clone()));
    let fatal = running.fatal();
    let ended = Box::pin(async move {
        match fatal.await {
            Fatal::Removed => Ended::Removed,
            other => Ended::Fatal(other.to_string()),
        }
    });
    let stop = Box::new(move || {
        if let Err(name) = running.stop(STOP_MAX) {
            warn!(thread = name, "a loop did not stop in time");
        }
        // The lock is let go of last.
        drop(dir);
    });
    Ok(Member { core, peers, inbound, ended, stop })
}

/// Starts the loops. Only a recorded state has the recorder's code around it.
fn start_loops(
    parts: Parts<Replica, State>,
    recorder: Option<Recorder>,
    runtime: &Handle,
) -> Result<Running, StorageFault> {
    match recorder {
        None => driver::start(parts, runtime),
        Some(recorder) => driver::start(record(parts, recorder), runtime),
    }
}

/// Makes this member the whole cluster.
fn force_alone(
    config: &Config,
    found: &mut Recovered,
    log: &mut LogContents,
) -> Result<(), String> {
    let stored = (&found.stored, Arc::clone(&found.snapshot));
    let plan = force_new_cluster::plan(config, stored, log)?;
    warn!(plan = plan.describe(config.member), "forcing a new cluster");
    plan.carry_out(&mut found.log_writer, log).map_err(|fault| fault.what)
}

/// Tells the transport, and the log, of these members.
fn introduce(peers: &Peers, members: Vec<Peer>) {
    peers.names().learn(members.iter().map(|peer| (peer.id, &*peer.name, &*peer.peer_urls)));
    peers.set_members(members.into_iter().map(|peer| (peer.id, peer.peer_urls)));
}

/// The means to ask other members before this one runs.
struct NetworkContext<'a> {
    dialer: &'a Dialer,
    runtime: &'a Handle,
}

impl NetworkContext<'_> {
    fn bootstrap(&self, settings: &Settings) -> Result<Bootstrap, BootstrapError> {
        self.runtime.block_on(bootstrap::bootstrap(settings, self.dialer))
    }
}

/// Locks the data directory; waits as long as another process uses it.
fn lock(settings: &Settings) -> Result<DataDir, String> {
    let opened = DataDir::open_with_wal(&settings.data_dir, &settings.wal_dir);
    opened.map_err(|fault| fault.what)
}

/// Identifies this member: by its log if it has one, otherwise by the settings.
fn identify(
    settings: &Settings,
    dir: &DataDir,
    asked: &NetworkContext<'_>,
) -> Result<Bootstrap, String> {
    if dir.is_initialised() {
        let MemberIdentity { member, cluster } =
            recovery::read_identity(dir).map_err(|fault| fault.what)?;
        let (peers, is_new, has_served) = (Vec::new(), false, !dir.first_log().exists());
        let etcd_members = dir.etcd_members().read().map_err(|fault| fault.what)?;
        return Ok(Bootstrap { member, cluster, peers, is_new, has_served, etcd_members });
    }
    let bootstrap = interruptible(|| asked.bootstrap(settings).map_err(|error| error.to_string()))?;
    let identity = MemberIdentity { member: bootstrap.member, cluster: bootstrap.cluster };
    dir.etcd_members().begin(&bootstrap.etcd_members).map_err(|fault| fault.what)?;
    recovery::create(dir, identity).map_err(|fault| fault.what)?;
    if !bootstrap.has_served {
        dir.first_log().create().map_err(|fault| fault.what)?;
    }
    Ok(bootstrap)
}

/// Opens the disk, and the state on it. A store that is damaged is set aside and filled again, by
/// the log or by the leader; not where this member shall go on alone, with what it has.
fn open_disk(
    settings: &Settings,
    (dir, log_settings): (&DataDir, wal::Settings),
    (config, now): (&Config, Time),
) -> Result<(Recovered, State, Option<Recorder>), StorageFault> {
    let identity = MemberIdentity { member: config.member, cluster: config.cluster };
    let metadata_of = |snapshot: &dyn StateRead| stored_metadata(snapshot);
    let open = || {
        let found = recovery::open(dir, Some(identity), &metadata_of, log_settings.clone())?;
        let ahead = ReadAhead::new(Arc::clone(&found.snapshot));
        let state = State::open(config, Arc::new(ahead), now);
        // Nothing but the store is read for it.
        let state =
            state.map_err(|fault| found.store.place(StorageFault { is_damage: true, ..fault }))?;
        Ok::<_, StorageFault>((found, state))
    };
    let (found, state) = match open() {
        Err(fault) if fault.is_damage && !settings.is_forced_alone => {
            let rows = |metadata: &SnapshotMetadata| {
                rows_awaiting_snapshot(metadata, &initial_members(settings))
            };
            recovery::replace_store(dir, fault, &rows).and_then(|()| open())
        }
        opened => opened,
    }?;
    let recorder = Recorder::start(settings.recording.as_ref(), (config, now), &found.snapshot);
    Ok((found, state, recorder))
}

/// Reads the Raft log, and writes to the server's log which member this is and whether it starts
/// for the first time.
fn load_log(identity: MemberIdentity, found: &Recovered) -> Result<LogContents, StorageFault> {
    let MemberIdentity { member, cluster } = identity;
    let log = found.log.load(&found.stored)?;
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

/// Whether a log holds nothing yet, not even how the group began.
fn is_blank(log: &LogContents) -> bool {
    *log == LogContents::default()
}

/// A first start that was cut short before its first entry is made good, if the settings are still
/// those it was made with: the group's first members. A member that was to join needs nothing: it
/// waits to be spoken to.
fn begin_again(
    settings: &Settings,
    identity: MemberIdentity,
    asked: &NetworkContext<'_>,
) -> Result<Vec<Peer>, String> {
    if !settings.is_new_cluster {
        return Ok(Vec::new());
    }
    let again = asked.bootstrap(settings).map_err(|error| error.to_string())?;
    let is_same = (again.member, again.cluster) == (identity.member, identity.cluster);
    Ok(if is_same { again.peers } else { Vec::new() })
}

/// The members the flags name, by the ids they had if the cluster began with them.
fn initial_members(settings: &Settings) -> Vec<MemberRecord> {
    let record = |(_, urls): &(String, Vec<Url>)| {
        let peer_urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let id = bootstrap::member_id(&peer_urls, &settings.token).get();
        MemberRecord { id, peer_urls, ..MemberRecord::default() }
    };
    settings.initial_cluster.iter().map(record).collect()
}

/// Does something that may wait for ever: until it is done, a signal ends the process, which holds
/// nothing yet.
fn interruptible<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let is_waiting = Arc::new(AtomicBool::new(true));
    for signal in [SIGTERM, SIGINT] {
        let condition = Arc::clone(&is_waiting);
        // The first process of a container has no default action.
        let registered = match std::process::id() {
            1 => flag::register_conditional_shutdown(signal, 0, condition),
            _ => flag::register_conditional_default(signal, condition),
        };
        registered.map_err(|error| format!("cannot start the signal handlers: {error}"))?;
    }
    let done = work();
    is_waiting.store(false, Ordering::SeqCst);
    done
}

fn configure(settings: &Settings, dir: &DataDir, bootstrap: Bootstrap) -> Config {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seed = rand::random();
    debug!(seed, "random seed of this run");
    let plain = Config::default();
    Config {
        member: bootstrap.member,
        cluster: bootstrap.cluster,
        name: settings.name.clone(),
        has_served: bootstrap.has_served,
        etcd_members: bootstrap.etcd_members,
        log_is_from_etcd: dir.etcd_members().is_log_from_etcd(),
        client_urls: settings.advertise_client.iter().map(ToString::to_string).collect(),
        bootstrap: if bootstrap.is_new { bootstrap.peers } else { Vec::new() },
        seed,
        boot: u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX),
        heartbeat_interval: settings.heartbeat_interval,
        election_timeout: settings.election_timeout,
        note_interval: repeat_interval(),
        snapshot_count: settings.snapshot_count,
        snapshot_catchup_entries: settings.snapshot_catchup_entries,
        request_bytes_max: settings.request_bytes_max,
        txn_ops_max: settings.txn_ops_max,
        answer_bytes_max: memory::budget(settings.memory_limit, 8, plain.answer_bytes_max as u64)
            as usize,
        quota_backend_bytes: settings.quota_backend_bytes,
        auto_compaction: settings.auto_compaction,
        watch_progress_interval: settings.watch_progress_interval,
        learners_max: settings.learners_max,
        token_ttl: settings.token_ttl,
        is_reconfig_strict: settings.is_reconfig_strict,
        log_bytes_max: memory::budget(settings.memory_limit, 16, plain.log_bytes_max),
        ..plain
    }
}

/// Snapshots taken apart and put together by the disk.
struct CoreSnapshots(CoreHandle);

impl Snapshots for CoreSnapshots {
    fn chunks(&self, header: SnapshotHeader, snapshot: Arc<dyn StateRead>) -> Chunks {
        Box::new(SnapshotChunks::new(header, snapshot))
    }

    fn receive(
        &self,
        from: MemberId,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String> {
        self.0.receive_snapshot(from, chunks).map_err(|error| error.to_string())
    }

    fn receive_database(
        &self,
        from: MemberId,
        announce: raftpb::Message,
        pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<(), String> {
        let taken = self.0.receive_database(from, announce, pieces);
        taken.map_err(|error| error.to_string())
    }
}
