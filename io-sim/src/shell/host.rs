//! A member's host: runs a whole server with the production shell's code, until it loses power or
//! is asked to stop.
//!
//! ```text
//!   Host (survives a crash): disk, boots       Server::run: services, peers, HTTP
//!        |                                        |
//!        `---> State, Replica ---> four loops, each a task that pauses between its turns
//! ```
//!
//! The four loops run the replica, the state, the log and the store. A turn is one pass of a loop.
//! The pauses of the log's and the store's loops are random and sometimes long, as with real disks.
//! A member's `place` is its position in the cluster, from 0, and `boots` counts its starts.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::member::{Config, Replica, State};
use quorate_core::schema::stored_metadata;
use quorate_core::storage::StateRead;
use quorate_io_tokio::cli::settings::Settings;
use quorate_io_tokio::cli::{self, Called, Outcome};
use quorate_io_tokio::clock::Clock;
use quorate_io_tokio::disk::StateWrite as _;
use quorate_io_tokio::driver::{DriverLog, EventLoop, Fatal, Next, Parts};
use quorate_io_tokio::metrics::Metrics;
use quorate_io_tokio::server::{End, Ended, Member, MemberServer, Ports};
use quorate_io_tokio::tls::Keyring;
use quorate_io_tokio::transport::peers::{Chunks, MemberIdentity, Peers, Snapshots};
use quorate_io_tokio::transport::{ConnectionKind, ConnectionPolicy, Dialer, IoThreads};
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::disk::Disk;
use super::network::{CLIENT_PORT, PEER_PORT, TurmoilSockets, listen, url};
use super::plan::{MEMBERS, Plan};
use crate::world::rng::{Purpose, Rng};

/// Time in which a member stops after a signal, also if it first hands over its leadership.
const STOP_MAX: Duration = Duration::from_millis(1_500);
/// Time in which a loop ends when it is asked to, also if its disk stalls.
const LOOP_STOP_MAX: Duration = Duration::from_secs(5);
/// The signal that stops a server: SIGTERM.
const TERMINATE: i32 = 15;
/// Pause of a state machine's loop between two turns, in milliseconds.
const STATE_MACHINE_PAUSE_MS: u64 = 2;
/// Pause of a disk's loop between two turns, in milliseconds. Each value is equally likely.
const DISK_PAUSES_MS: [u64; 8] = [2, 2, 2, 2, 3, 3, 5, 12];
/// One of this many pauses is a stall.
const STALL_ODDS: u64 = 3_000;
/// Minimum and maximum duration of a stall, in milliseconds.
const STALL_MS: (u64, u64) = (200, 1_500);

/// Cluster ID of all members.
pub(super) const CLUSTER: ClusterId = ClusterId(0xc);

/// ID of the member at this place.
pub(super) const fn member_id(place: u64) -> MemberId {
    MemberId(0xa + place)
}

/// The part of a member that survives a crash.
pub(super) struct Host {
    place: u64,
    plan: Rc<Plan>,
    keyring: Arc<Keyring>,
    disk: Disk,
    boots: Cell<u64>,
    rng: RefCell<Rng>,
    /// Asks the current run to stop.
    end: RefCell<watch::Sender<bool>>,
}

impl Host {
    pub(super) fn new(place: u64, plan: &Rc<Plan>, keyring: &Arc<Keyring>) -> Self {
        Self {
            place,
            plan: Rc::clone(plan),
            keyring: Arc::clone(keyring),
            disk: Disk::default(),
            boots: Cell::new(0),
            rng: RefCell::new(Rng::new(plan.seed, Purpose::Disk, place)),
            end: RefCell::new(watch::channel(false).0),
        }
    }

    /// Asks the running server to stop, as by a signal.
    pub(super) fn ask_to_end(&self) {
        self.end.borrow().send_replace(true);
    }

    fn settings(&self) -> Result<Settings, String> {
        let own = |port| url(self.plan.is_secure, self.place, port);
        let mut arguments = vec![
            format!("--name=m{}", self.place),
            format!("--listen-client-urls={}", own(CLIENT_PORT)),
            format!("--advertise-client-urls={}", own(CLIENT_PORT)),
            format!("--listen-peer-urls={}", own(PEER_PORT)),
            // Lost clients are noticed soon.
            "--grpc-keepalive-interval=2s".to_owned(),
            "--grpc-keepalive-timeout=2s".to_owned(),
        ];
        if self.plan.is_secure {
            let flags = ["cert-file", "key-file", "peer-cert-file", "peer-key-file"];
            // The keyring already exists, so these files are not read.
            arguments.extend(flags.map(|flag| format!("--{flag}=unread")));
        }
        let Ok(Outcome::Run { flags, .. }) = cli::parse(&arguments, []) else {
            return Err("the flags are invalid".to_owned());
        };
        Settings::of(&flags, Called::Etcd).map_err(|error| error.text)
    }

    fn config(&self, settings: &Settings) -> Config {
        let peer = |place| Peer {
            id: member_id(place),
            name: format!("m{place}"),
            peer_urls: vec![url(self.plan.is_secure, place, PEER_PORT)],
        };
        let mut config = Config::shipped();
        config.reads_history_apart = true;
        config.member = member_id(self.place);
        config.cluster = CLUSTER;
        config.name.clone_from(&settings.name);
        config.client_urls = settings.advertise_client.iter().map(ToString::to_string).collect();
        config.bootstrap = (0..MEMBERS).map(peer).collect();
        config.seed = self.plan.seed;
        config.boot = self.boots.replace(self.boots.get() + 1);
        config
    }
}

/// Runs the server until it loses power, is asked to stop, or fails.
pub(super) async fn serve(host: Rc<Host>) -> turmoil::Result {
    host.disk.lose_power(&mut host.rng.borrow_mut());
    let (end, mut stop_requests) = watch::channel(false);
    host.end.replace(end);
    let settings = host.settings()?;
    let keyring = host.plan.is_secure.then(|| Arc::clone(&host.keyring));
    let bind = async |kind, port| {
        let policy = ConnectionPolicy::new(kind, keyring.is_none(), keyring.clone());
        listen(port).await.map(|bound| bound.with_policy(policy))
    };
    let client = bind(ConnectionKind::Client, CLIENT_PORT).await?;
    let ports = Ports::of(vec![client], vec![bind(ConnectionKind::Peer, PEER_PORT).await?]);
    let metrics = Arc::new(Metrics::new(settings.quota_backend_bytes));
    let dialer = Dialer::new(Arc::clone(&host.keyring)).by(Arc::new(TurmoilSockets));
    let (member, loops) = open(&host, &settings, &metrics, &dialer).map_err(|fault| fault.what)?;
    let threads = IoThreads::here();
    let server = MemberServer::new(&settings, metrics, dialer, &threads, &threads);
    let asked_at = Cell::new(None);
    let signal = async {
        // The sender lives as long as the host.
        let _ = stop_requests.wait_for(|is_over| *is_over).await;
        asked_at.set(Some(Instant::now()));
        TERMINATE
    };
    match server.run(member, ports, signal).await {
        End::Signal(_) if asked_at.get().is_some_and(|at| at.elapsed() <= STOP_MAX) => {
            stop_loops(loops).await
        }
        End::Signal(_) => Err(format!("a member took more than {STOP_MAX:?} to stop").into()),
        End::Member(Ended::Removed) => Err("a member was removed".into()),
        End::Member(Ended::Fatal(why)) => Err(why.into()),
    }
}

/// A loop that runs as a task.
struct LoopTask {
    name: &'static str,
    stop: Box<dyn Fn() + Send>,
    task: JoinHandle<()>,
}

/// Stops one loop after the other, which is the last step of a server's shutdown. This happens here
/// because `Member::stop` cannot wait for tasks.
async fn stop_loops(loops: Vec<LoopTask>) -> turmoil::Result {
    for LoopTask { name, stop, task } in loops {
        stop();
        if !matches!(timeout(LOOP_STOP_MAX, task).await, Ok(Ok(()))) {
            return Err(format!("the {name} loop did not stop within {LOOP_STOP_MAX:?}").into());
        }
    }
    Ok(())
}

/// Opens the state machines on the disk's data, and starts the loops.
fn open(
    host: &Host,
    settings: &Settings,
    metrics: &Arc<Metrics>,
    dialer: &Dialer,
) -> Result<(Member, Vec<LoopTask>), StorageFault> {
    let clock = Clock::start();
    let config = host.config(settings);
    let snapshot = host.disk.snapshot();
    let stored = stored_metadata(snapshot.as_ref())?;
    let state = State::open(&config, snapshot, clock.now())?;
    let log = host.disk.load(&stored)?;
    let replica = Replica::open(&config, stored, log, clock.now())?;

    let own = MemberIdentity { cluster: CLUSTER, member: config.member };
    let peers = Peers::new(own, Arc::clone(metrics), dialer.clone(), Handle::current());
    let peers = Arc::new(peers);
    peers.set_members(config.bootstrap.iter().map(|peer| (peer.id, peer.peer_urls.clone())));
    let observer = DriverLog::of(&config, peers.names(), metrics, settings.timeout.apply);
    let parts = Parts {
        replica,
        state,
        log: Box::new(host.disk.clone()),
        store: Box::new(host.disk.clone()),
        incoming: Arc::new(host.disk.clone()),
        transport: peers.clone(),
        observer: Arc::new(observer),
        scrub_interval: settings.scrub_interval,
        clock,
    };
    let prepared = parts.prepare()?;
    let stops = prepared.stops();
    let mut tasks = Vec::new();
    let (core, loops, fatal) = prepared.step_by_step();
    for ((number, event_loop), stop) in (0..).zip(loops).zip(stops) {
        // Each of the four loops of each start of each member has its own random numbers.
        let place = (config.boot * MEMBERS + host.place) * 4 + number;
        let name = event_loop.name();
        let task =
            tokio::spawn(take_turns(event_loop, Rng::new(config.seed, Purpose::Step, place)));
        tasks.push(LoopTask { name, stop, task });
    }
    let inbound = peers.attach(Arc::new(core.clone()), Arc::new(NoSnapshots));
    let ended = Box::pin(async move {
        match fatal.await {
            Fatal::Removed => Ended::Removed,
            other => Ended::Fatal(other.to_string()),
        }
    });
    Ok((Member { core, peers, inbound, ended, stop: Box::new(|| {}) }, tasks))
}

/// Runs the turns of a loop until it ends.
async fn take_turns(mut event_loop: Box<dyn EventLoop>, mut rng: Rng) {
    let is_on_disk = ["log", "store"].contains(&event_loop.name());
    loop {
        let delay = match event_loop.step() {
            Next::Turn => Duration::ZERO,
            Next::Rest(rest) => rest,
            Next::End => return,
        };
        let pause_ms = match is_on_disk {
            true if rng.below(STALL_ODDS) == 0 => rng.between(STALL_MS.0, STALL_MS.1),
            true => *rng.pick(&DISK_PAUSES_MS),
            false => STATE_MACHINE_PAUSE_MS,
        };
        sleep(delay + Duration::from_millis(pause_ms)).await;
    }
}

/// No member falls so far behind here that it needs a snapshot.
struct NoSnapshots;

impl Snapshots for NoSnapshots {
    fn chunks(&self, _: SnapshotHeader, _: Arc<dyn StateRead>) -> Chunks {
        Box::new(std::iter::empty())
    }

    fn receive(
        &self,
        _: MemberId,
        _: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String> {
        Err("snapshots are not supported here".to_owned())
    }
}
