//! The four event loops around the two state machines: `Replica`, which runs Raft, and `State`,
//! which applies entries and serves requests. Three of the loops are threads.
//!
//! ```text
//!   clients, peers            peers, transport
//!        |                        |
//!        v         ToState        v        Persist
//!   [ state ] <------------- [ replica ] ----------> [ log ]
//!        | ---- ToReplica ------> ^  <--- Persisted ---  |
//!        v Store                                         | install
//!   [ store ] <------------------------------------------+
//! ```
//!
//! Each loop works in turns: it waits for a message or the state machine's next timer, takes all
//! other waiting messages, feeds them to the state machine, runs the timer if it is due, and
//! executes the outputs, with one message per receiver. So proposals that arrive during a sync of
//! the log leave in one batch (group commit), and a busy loop is woken once per turn. The replica's
//! loop is a task on the thread of the peer streams, so heartbeats need no thread switch.
//!
//! Invariants:
//! - Elections and heartbeats never wait for a sync, the store or an apply: nothing on the
//!   replica's thread blocks.
//! - The loops do not wait for each other. One exception: the log's loop waits for the store's
//!   while a snapshot is installed. The store's loop never waits.
//! - `State` learns of an installed snapshot before `Replica` learns that it is persisted.
//! - The first fault or panic in any loop is reported through [`Running::fatal`], and the process
//!   ends.
//!
//! Deliberately absent: rules of the protocol; sockets.
//!
//! See etcd v3.7.1 `server/etcdserver/raft.go`, `server/etcdserver/server.go`

#[doc(hidden)]
pub use crate::released::driver::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_driver::*;

mod call_batches;
mod defragmenter;
mod driver_log;
mod event_loop;
mod fitness;
mod handle;
mod history_reader;
mod messages;
mod published;
mod raft_log;
mod replica;
mod scrub;
mod state;
mod store;
mod stream;
mod waits;

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::Machine;
use quorate_core::backup::{Change, Leadership};
use quorate_core::error::{Misbehaviour, StorageFault};
use quorate_core::ids::MemberId;
use quorate_core::member::{Note, ReplicaInput, ReplicaOutput, StateInput, StateOutput};
use quorate_core::peer::PeerMessage;
use quorate_core::storage::StateRead;
use quorate_proto::raftpb;
use tokio::runtime::Handle;
use tokio::sync::watch;

pub use driver_log::{DriverLog, Loss};
pub use event_loop::{EventLoop, Next};
pub use handle::CoreHandle;
pub use stream::{StreamEntry, WatchStream};

use crate::clock::Clock;
use crate::disk::{AppendCost, LogWrite, Size, SnapshotWrite, StateWrite};
use crate::metrics::Op;
use event_loop::{Loop, Started};
use messages::{LogWork, QueueLimits, ToReplica, ToState, ToStore};

/// Sends messages to other members. Never blocks: messages that cannot be queued are dropped.
pub trait Transport: Send + Sync {
    /// Sends a message.
    fn send(&self, to: MemberId, message: PeerMessage);

    /// Sends a snapshot and then its announcement. Reports the result with
    /// [`CoreHandle::snapshot_sent`].
    fn send_snapshot(&self, to: MemberId, announce: raftpb::Message, snapshot: Arc<dyn StateRead>);
}

/// Receives events of the loops, for the log file and the metrics. The loops call it, so it must
/// return quickly.
pub trait Observer: Send + Sync {
    /// An event that operators should know.
    fn on_note(&self, note: &Note) {
        crate::released::pass_note(self, note);
    }
    #[doc(hidden)]
    #[deprecated(note = "implement `on_note`, which also gets the notes of later releases")]
    #[allow(deprecated)]
    fn note(&self, _note: &quorate_core::released::Note) {}
    /// A peer sent an invalid message.
    fn misbehaved(&self, _from: MemberId, _how: Misbehaviour) {}
    /// Entries were written to the log and synced.
    fn log_appended(&self, _cost: AppendCost) {}
    /// The store's size and the free disk space were measured.
    fn store_measured(&self, _size: &Size) {}
    /// See [`StateWrite::compression_ratio`].
    fn store_compressed(&self, _ratio: f64) {}
    /// The store took a turn's batches.
    fn store_written(&self, _took: Duration) {}
    /// The store was synced.
    fn store_synced(&self, _took: Duration) {}
    /// A defragmentation begins (`None`), or has ended after that time.
    fn defragmenting(&self, _took: Option<Duration>) {}
    /// An entry proposed for a client of this member was applied. `_took` is the time since the
    /// turn began to apply entries.
    fn applied(&self, _op: Op, _is_success: bool, _took: Duration) {}
    /// All entries of a turn were applied.
    fn turn_applied(&self, _took: Duration) {}
    /// A loop's turn fed that many messages to a state machine.
    fn turned(&self, _thread: &'static str, _messages: usize) {}
}

/// An observer that ignores all events.
#[derive(Clone, Copy, Debug)]
pub struct Unobserved;

impl Observer for Unobserved {}

/// The parts that the loops connect.
pub struct Parts<R, S> {
    /// Consensus.
    pub replica: R,
    /// The replicated state.
    pub state: S,
    /// The log.
    pub log: Box<dyn LogWrite>,
    /// The store.
    pub store: Box<dyn StateWrite>,
    /// Receives snapshots for that store.
    pub incoming: Arc<dyn SnapshotWrite>,
    /// Sends messages to other members.
    pub transport: Arc<dyn Transport>,
    /// Receives events of the loops.
    pub observer: Arc<dyn Observer>,
    /// Interval of scrubs, which read the whole store.
    pub scrub_interval: Duration,
    /// The clock the state machines were opened with.
    pub clock: Clock,
}

impl<R, S> Parts<R, S> {
    /// Wraps each of the two state machines in another.
    pub(crate) fn map<Q, T>(
        self,
        replica: impl FnOnce(R) -> Q,
        state: impl FnOnce(S) -> T,
    ) -> Parts<Q, T> {
        let Self { log, store, incoming, transport, observer, scrub_interval, clock, .. } = self;
        let replica = replica(self.replica);
        let state = state(self.state);
        Parts { replica, state, log, store, incoming, transport, observer, scrub_interval, clock }
    }
}

/// Takes the content of each [`StateOutput::Backup`], on the state's thread.
pub(crate) type BackupFeed = Box<dyn Fn(Vec<Change>, Option<Leadership>) + Send>;

/// The reason why the process must end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fatal {
    /// A state machine or a disk failed.
    Halted(StorageFault),
    /// This member was removed from the cluster.
    Removed,
    /// A loop panicked.
    Panicked(&'static str),
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Halted(fault) => fault.fmt(f),
            Self::Removed => {
                f.write_str("the member has been permanently removed from the cluster")
            }
            Self::Panicked(thread) => {
                write!(f, "the {thread} loop panicked; standard error has its message")
            }
        }
    }
}

/// Shared by all loops.
#[derive(Clone)]
struct LoopContext {
    clock: Clock,
    transport: Arc<dyn Transport>,
    observer: Arc<dyn Observer>,
    queue_limits: Arc<QueueLimits>,
    fitness: Arc<fitness::SharedFitness>,
    fatal: watch::Sender<Option<Fatal>>,
}

impl LoopContext {
    /// Reports a fatal error. Only the first one counts.
    fn report(&self, fatal: Fatal) {
        self.fatal.send_if_modified(|reported| {
            let is_first = reported.is_none();
            reported.get_or_insert(fatal);
            is_first
        });
    }
}

/// The running loops.
pub struct Running {
    /// The handle for requests; clone it freely.
    pub core: CoreHandle,
    fatal: watch::Receiver<Option<Fatal>>,
    loops: Vec<RunningLoop>,
}

impl<R, S> Parts<R, S>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput> + Send + 'static,
    S: Machine<Input = StateInput, Output = StateOutput> + Send + 'static,
{
    /// Creates the loops around the two opened state machines, without starting them.
    pub fn prepare(self) -> Result<Prepared, StorageFault> {
        self.prepare_with(None)
    }

    /// Like `prepare`, for a member that may have a backup.
    pub(crate) fn prepare_with(self, backup: Option<BackupFeed>) -> Result<Prepared, StorageFault> {
        let (to_replica, replica_inbox) = tokio::sync::mpsc::unbounded_channel();
        let (to_state, state_inbox) = mpsc::channel();
        let (to_log, log_inbox) = mpsc::channel();
        let (to_store, store_inbox) = mpsc::channel();
        let (fatal_sender, fatal) = watch::channel(None);
        let common = LoopContext {
            clock: self.clock,
            transport: self.transport,
            observer: self.observer,
            queue_limits: Arc::default(),
            fitness: Arc::default(),
            fatal: fatal_sender,
        };
        let queues = Queues { to_replica, to_state, to_log, to_store };

        let state = state::StateLoop::new(self.state, backup, &queues, &common)?;
        let replica = replica::ReplicaLoop::new(self.replica, &queues, &common);
        let log = raft_log::LogLoop::new(self.log, &queues, &common);
        let scrub = scrub::Scrub::new(self.scrub_interval);
        let store = store::StoreLoop::new(self.store, scrub, &queues, &common);
        let core = CoreHandle::new(&queues, &common, self.incoming, state.published());
        let loops: [Box<dyn EventLoop>; 4] = [
            Box::new(Loop::new("replica", replica, replica_inbox)),
            Box::new(Loop::new("log", log, log_inbox)),
            Box::new(Loop::new("state", state, state_inbox)),
            Box::new(Loop::new("store", store, store_inbox)),
        ];
        Ok(Prepared { core, fatal, loops, queues, common })
    }
}

/// Loops that do not run yet.
pub struct Prepared {
    core: CoreHandle,
    fatal: watch::Receiver<Option<Fatal>>,
    /// In the order in which they are stopped.
    loops: [Box<dyn EventLoop>; 4],
    queues: Queues,
    common: LoopContext,
}

impl Prepared {
    /// Starts the loops. The replica's loop becomes a task of `streams`, which should be the
    /// single-threaded runtime of the peer streams. The others get threads.
    pub fn start(self, streams: &Handle) -> Result<Running, StorageFault> {
        let stops = self.stops();
        let started = self.loops.into_iter().zip(stops).map(|(looped, stop)| {
            let name = looped.name();
            let guard = Box::new(PanicGuard { name, common: self.common.clone() });
            let started = looped.start(streams, guard);
            let fault = |e| StorageFault::new(format!("cannot start the {name} thread: {e}"));
            Ok(RunningLoop { name, started: started.map_err(fault)?, stop })
        });
        let loops = started.collect::<Result<_, StorageFault>>()?;
        Ok(Running { core: self.core, fatal: self.fatal, loops })
    }

    /// Returns a function that ends the member because an additional loop, called `name`, has
    /// panicked.
    pub(crate) fn panic_reporter(&self, name: &'static str) -> impl FnOnce() + Send + use<> {
        let fatal = self.common.fatal.clone();
        move || fatal.send_modify(|first| _ = first.get_or_insert(Fatal::Panicked(name)))
    }

    /// Returns one function per loop, in stopping order, that asks the loop to finish its work and
    /// end. A server calls each function only after the previous loop has ended.
    pub fn stops(&self) -> [Box<dyn Fn() + Send>; 4] {
        let Queues { to_replica, to_state, to_log, to_store } = self.queues.clone();
        [
            Box::new(move || drop(to_replica.send(ToReplica::Stop))),
            Box::new(move || drop(to_log.send(vec![LogWork::Stop]))),
            Box::new(move || drop(to_state.send(ToState::Stop))),
            Box::new(move || drop(to_store.send(ToStore::Stop))),
        ]
    }

    /// Lets the caller run the loops turn by turn, in any order, even on one thread. Returns the
    /// handle for requests, the loops, and a future that resolves when the process must end.
    /// Snapshots cannot be installed this way: the log's loop would wait for the store's.
    pub fn step_by_step(
        self,
    ) -> (CoreHandle, [Box<dyn EventLoop>; 4], impl Future<Output = Fatal> + Send) {
        (self.core, self.loops, wait_for_fatal(self.fatal))
    }
}

/// The sending ends of all queues.
#[derive(Clone)]
struct Queues {
    to_replica: tokio::sync::mpsc::UnboundedSender<ToReplica>,
    to_state: mpsc::Sender<ToState>,
    to_log: mpsc::Sender<Vec<LogWork>>,
    to_store: mpsc::Sender<ToStore>,
}

/// A running loop, and the message that stops it.
struct RunningLoop {
    name: &'static str,
    started: Started,
    stop: Box<dyn Fn() + Send>,
}

/// Reports a panic on its thread.
struct PanicGuard {
    name: &'static str,
    common: LoopContext,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            crate::background::note_panic(self.name);
            self.common.report(Fatal::Panicked(self.name));
        }
    }
}

impl Running {
    /// Waits until the process must end, and returns the reason.
    pub fn fatal(&self) -> impl Future<Output = Fatal> + Send + use<> {
        wait_for_fatal(self.fatal.clone())
    }

    /// Stops the loops one after the other, upstream first. Accepted entries are synced in the log,
    /// applied ones in the store, and waiting calls fail because the server is stopping. Blocking.
    /// If a loop does not end in time, because its disk hangs, returns the name of that loop.
    pub fn stop(mut self, timeout: Duration) -> Result<(), &'static str> {
        self.stop_remaining(timeout)
    }

    /// Like [`stop`](Self::stop). After an error, another call goes on with the loops that remain.
    pub(crate) fn stop_remaining(&mut self, timeout: Duration) -> Result<(), &'static str> {
        let begun = Instant::now();
        while let Some(&RunningLoop { name, ref started, ref stop }) = self.loops.first() {
            stop();
            while !started.is_finished() {
                if begun.elapsed() >= timeout {
                    return Err(name);
                }
                thread::sleep(Duration::from_millis(1));
            }
            // The next loop is stopped only now, so that its `Stop` is queued after all messages
            // that this loop sent.
            self.loops.remove(0).started.join().ok_or(name)?;
        }
        Ok(())
    }
}

/// Waits until a fatal error is reported.
async fn wait_for_fatal(mut fatal: watch::Receiver<Option<Fatal>>) -> Fatal {
    match fatal.wait_for(Option::is_some).await.map(|reported| reported.clone()) {
        Ok(Some(reported)) => reported,
        _ => std::future::pending().await,
    }
}
