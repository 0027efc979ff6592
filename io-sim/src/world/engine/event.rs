//! The events of the simulator's queue, and the phases of a run.
//!
//! In most variants, the first `usize` is the index of a machine, and a `u64` after it is that
//! machine's `boot` count, by which events from before a restart are recognized. A turn is one pass
//! of a state machine over its waiting inputs. The plan and the setup are what the seed has chosen
//! before the run.

use quorate_core::ids::MemberId;
use quorate_core::member::ReplicaInput;
use quorate_core::watch::HistoryRead;

use crate::world::backup::writers::BackupEvent;
use crate::world::client::{ToClient, ToMember, Waiter};
use crate::world::disk::DiskOperation;
use crate::world::faults::host_mistakes::FollowUp;
use crate::world::links::delivery::MessageInFlight;
use crate::world::links::exchanges::Exchange;
use crate::world::node::Part;
use crate::world::observe::{CallId, Operation};
use crate::world::table::Content;

/// A scheduled event.
pub(crate) enum Event {
    /// The fault with this index in the plan is injected.
    Strike(usize),
    /// The client call with this index in the plan begins.
    Planned(usize),
    /// A pause, a disk fault or similar ends.
    Ends(usize, u64, FaultEnd),
    /// A member is started.
    Start(usize),
    /// An operation of a disk is complete.
    Disk(usize, u64, DiskOperation),
    /// A read of history for late watchers is complete.
    HistoryRead(usize, u64, HistoryRead),
    /// A message between members arrives.
    Arrive(MessageInFlight),
    /// A complete snapshot arrives.
    ArriveSnapshot(Box<(MessageInFlight, Content)>),
    /// A member learns that messages are being lost, or how sending a snapshot ended.
    Learn(usize, u64, ReplicaInput),
    /// A client's message arrives at a member.
    Up(usize, usize, MemberId, u32, ToMember),
    /// A member's message arrives at a client.
    Down(usize, usize, u32, ToClient),
    /// A state machine's turn.
    Turn(usize, u64, Part),
    /// A state machine's timer.
    Timer(usize, u64, Part),
    /// The delay of a state machine's inputs ends.
    Release(usize, u64, Part),
    /// The state learns that its watch streams can take more responses.
    Credit(usize, u64, bool),
    /// A client acts on its own.
    Wake(usize),
    /// The plan's next membership change.
    MemberChange(usize),
    /// The plan's next auth change.
    AuthChange(usize),
    /// A member learns that it was removed.
    Removed(usize, u64),
    /// A member learns who runs etcd.
    EtcdNews(usize),
    /// A turn of the member that runs etcd.
    Etcd,
    /// The digest in a member's store is changed.
    AlterDigest(usize),
    /// A turn of a process's `Lifecycle`.
    Lifecycle(usize),
    /// A question, an answer or a greeting arrives, for that run of a process's `Lifecycle`.
    Exchange(usize, u64, Box<Exchange>),
    /// The operator executes the item of the setup that has this index.
    Operate(usize),
    /// The operator takes the next step of an operation on a machine.
    FollowUp(usize, FollowUp),
    /// Members connect again, and the operator looks after the machines.
    Tend,
    /// A step of a member's backup.
    Backup(usize, u64, Box<BackupEvent>),
    /// The machines' and the operator's regular work.
    Upkeep,
    /// A client gives up a call.
    GiveUp(u64),
    /// A client repeats a call that was sent away.
    Repeat(CallId, Box<Operation>),
    /// A member checks again whether its client limits admit a waiting request.
    Readmit(usize, u64, Waiter),
    /// Faults end within the quorum.
    Heal,
    /// Check whether everything due has happened.
    CheckLiveness,
}

impl Event {
    /// Whether the event is the direct result of a state machine's output.
    pub(crate) const fn follows_output(&self) -> bool {
        matches!(self, Self::Disk(..) | Self::Arrive(_) | Self::ArriveSnapshot(_) | Self::Learn(..))
    }
}

/// The end of a lasting fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultEnd {
    /// A pause, and for how long the clock stood still.
    Pause(u64),
    /// Slowness of a disk.
    SlowDisk,
    /// A hung disk: the member is killed, and restarts after this time.
    HungDisk(u64),
    /// Nearly full disk.
    FullDisk,
    /// Lack of memory.
    LowMemory,
}

/// The phase of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Faults are being injected.
    Faults,
    /// Faults are over; a cluster with `--join` must reach its size.
    Resizing,
    /// Faults are over; a leader must exist by this time.
    Electing(u64),
    /// All clients must be served by this time.
    Serving(u64),
    /// All members must be equal, and watchers up to date, by this time.
    Settling(u64),
    /// Clients and the operator have left the cluster alone since this time.
    Idling(u64),
    /// All clients are idle; every lease must end by this time.
    ExpiringLeases(u64),
    /// The run is over.
    Done,
}

impl Phase {
    /// Whether clients have nothing left to do.
    pub(crate) fn is_last_wait(self) -> bool {
        matches!(self, Self::Idling(_) | Self::ExpiringLeases(_) | Self::Done)
    }
}
