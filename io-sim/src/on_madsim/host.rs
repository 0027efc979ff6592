//! The host of a member: its disk, clock and identity, which survive a power failure. The member
//! itself does not.
//!
//! A "run" of a member lasts from one start to the next stop. Its two state machines are the
//! replica (consensus) and the state (everything that entries mean). The observer holds the oracles
//! that check the simulation.
//!
//! ```text
//!   madsim node --init--> Member --Arc--> Host: log, store, clock
//!        `--kill--> the member's tasks are dropped; the host loses what was not synced
//! ```

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{Config, Note, Replica, ReplicaInput, State};
use quorate_core::storage::{LogContents, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_core::{Role, View};

use crate::world::clock::Clock;
use crate::world::disk::Disk;
use crate::world::observe::{Observation, Observer, Stop, Violation};
use crate::world::shell_observation::ShellObservation;
use crate::world::turns::PlannedCrash;

/// Time since the start of the simulation, in nanoseconds, equal on all hosts.
pub(super) fn now() -> u64 {
    madsim::time::TimeHandle::current().elapsed().as_nanos() as u64
}

/// Both state machines, and the data with which they were opened.
pub(super) struct Opened {
    pub(super) replica: Replica,
    pub(super) state: State,
    pub(super) log: LogContents,
    pub(super) stored: SnapshotMetadata,
    /// Number of this run of the member.
    pub(super) run: u64,
}

/// A member's disk, clock and identity, which survive a power failure.
pub(super) struct Host {
    pub(super) config: Config,
    pub(super) clock: Clock,
    pub(super) disk: Disk,
    pub(super) planned_crash: Option<PlannedCrash>,
    /// A fault that slows applying down: how long each pass of the state over its inputs takes, and
    /// until when this applies.
    pub(super) lag: (u64, u64),
    /// Inputs for the replica from outside, such as a transfer of leadership.
    pub(super) requests: Vec<ReplicaInput>,
    /// How long a member that has stopped by itself stays down, in nanoseconds.
    pub(super) resting: Option<u64>,
    /// Number of starts so far.
    run: u64,
    is_up: bool,
    pub(super) role: Role,
    /// The last applied entry, and the digest of the state after it.
    pub(super) applied: (LogIndex, u64),
    pub(super) view: Option<View>,
    observer: ObserverHandle,
}

/// A host, shared by the cluster and the runs of its member.
#[derive(Clone)]
pub(super) struct SharedHost(Arc<Mutex<Host>>);

impl SharedHost {
    pub(super) fn new(config: Config, clock: Clock, disk: Disk, observer: ObserverHandle) -> Self {
        Self(Arc::new(Mutex::new(Host {
            config,
            clock,
            disk,
            planned_crash: None,

            lag: (0, 0),
            requests: Vec::new(),
            resting: None,
            run: 0,
            is_up: false,

            role: Role::default(),
            applied: (LogIndex(0), 0),
            view: None,
            observer,
        })))
    }

    /// No caller holds the lock across an await. A panic elsewhere does not corrupt the host.
    pub(super) fn lock(&self) -> MutexGuard<'_, Host> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host {
    pub(super) fn id(&self) -> MemberId {
        self.config.member
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up
    }

    /// Number of the current or last run.
    pub(super) fn run(&self) -> u64 {
        self.run
    }

    /// The time that the member's clock shows.
    pub(super) fn local(&self, now: u64) -> Time {
        self.clock.local(now)
    }

    /// Opens both state machines on the disk's data. First ends the previous run, which may have
    /// been killed at this very moment.
    pub(super) fn open(&mut self, now: u64) -> Result<Opened, StorageFault> {
        self.lose_power(self.run, Stop::Crash);
        let local = self.clock.local(now);
        self.config.boot = (self.config.boot + 1).max(now / 1_000_000);
        let state = State::open(&self.config, Arc::new(self.disk.store.snapshot()), local)?;
        let stored = state.snapshot_metadata();
        let log = self.disk.log.load(&stored).map_err(StorageFault::new)?;
        let replica = Replica::open(&self.config, stored.clone(), log.clone(), local)?;
        self.disk.stored = stored.index;
        self.run += 1;
        self.is_up = true;
        let run = self.run;
        Ok(Opened { replica, state, log, stored, run })
    }

    /// A run of the member loses power: the disk may lose unsynced data.
    pub(super) fn lose_power(&mut self, run: u64, why: Stop) {
        if !self.is_up || self.run != run {
            return;
        }
        self.is_up = false;
        self.planned_crash = None;
        self.role = Role::default();
        self.view = None;
        self.requests.clear();
        self.disk.lose_power();
        let member = self.id();
        self.observer.tell(|| Observation::Stopped { member, why });
    }
}

/// The observer of the run, if there is one.
#[derive(Clone, Default)]
pub(super) struct ObserverHandle(Option<Arc<Mutex<ObserverState>>>);

struct ObserverState {
    observer: Box<dyn Observer + Send>,
    violation: Option<Violation>,
    is_closed: bool,
}

impl ObserverHandle {
    /// Creates a handle for this observer.
    pub(super) fn to(observer: Box<dyn Observer + Send>) -> Self {
        Self(Some(Arc::new(Mutex::new(ObserverState {
            observer,
            violation: None,
            is_closed: false,
        }))))
    }

    /// Reports an event that happened now.
    pub(super) fn tell(&self, seen: impl FnOnce() -> Observation) {
        self.check(|observer, at| observer.observe(at, &seen()));
    }

    /// Reports a member's log message for its operator.
    pub(super) fn tell_note(&self, member: MemberId, note: &Note) {
        let seen = ShellObservation::Noted { member, note };
        self.check(|observer, at| observer.observe_shell(at, &seen));
        self.tell_if_any(crate::released::noted(member, note));
    }

    pub(super) fn tell_if_any(&self, seen: Option<Observation>) {
        seen.into_iter().for_each(|seen| self.tell(|| seen));
    }

    fn check(&self, observe: impl FnOnce(&mut dyn Observer, Time) -> Result<(), Violation>) {
        let Some(state) = &self.0 else { return };
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.violation.is_none() && !state.is_closed {
            state.violation = observe(&mut *state.observer, Time(now())).err();
        }
    }

    /// Ends the run with a violation that the simulation itself found.
    pub(super) fn object(&self, violation: Violation) {
        let Some(state) = &self.0 else { panic!("{}: {}", violation.oracle, violation.what) };
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.violation.get_or_insert(violation);
    }

    /// Stops all further reports.
    pub(super) fn close(&self) {
        if let Some(state) = &self.0 {
            state.lock().unwrap_or_else(PoisonError::into_inner).is_closed = true;
        }
    }

    /// The first violation.
    pub(super) fn violation(&self) -> Option<Violation> {
        let state = self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        state.violation.clone()
    }
}
