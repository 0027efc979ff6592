//! Shares the core's [`Lifecycle`] between its task, the streams, the peer port and clients' calls.
//!
//! `Lifecycle` is the state machine that decides which cluster this process belongs to, and which
//! peers it talks to. *Facts* are a read-only copy of the member's status, such as its leader and
//! members. The *record* is the file that identifies the data directories of this member and its
//! peers. The *autopilot* manages the membership of a cluster with `--join`.

use std::sync::{Arc, MutexGuard, OnceLock, Weak};

use quorate_core::Machine as _;
use quorate_core::autopilot::Autopilot;
use quorate_core::ids::MemberId;
use quorate_core::lifecycle::{Input, Lifecycle};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use tokio::sync::Notify;

use super::routes::Routes;
use super::{PeerContext, Peers};
use crate::clock::Clock;
use crate::driver::CoreHandle;
use crate::mutex::Mutex;
use crate::transport::Dialer;

pub(crate) struct SharedLifecycle {
    machine: Mutex<Lifecycle>,
    pub(crate) clock: Clock,
    /// The source of facts, and the streams that follow the address book, once they exist.
    core: OnceLock<CoreHandle>,
    routes: OnceLock<Weak<Routes>>,
    /// Wakes the task that executes the outputs.
    pub(crate) changed: Notify,
    /// Wakes the streams that wait for the record of their sender.
    recorded: Notify,
}

impl SharedLifecycle {
    pub(crate) fn new(machine: Lifecycle) -> Arc<Self> {
        Arc::new(Self {
            machine: Mutex::new(machine),
            clock: Clock::start(),
            core: OnceLock::new(),
            routes: OnceLock::new(),
            changed: Notify::new(),
            recorded: Notify::new(),
        })
    }

    /// From now on, the state machine gets the facts of this core.
    pub(crate) fn follow(&self, core: CoreHandle) {
        let _ = self.core.set(core);
    }

    /// Locks the state machine without updating its facts, for the checks that run on every
    /// message.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Lifecycle> {
        self.machine.lock()
    }

    /// Uses the state machine, with the newest facts and the time.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Lifecycle, Time) -> T) -> T {
        let mut machine = self.lock();
        if let Some(core) = self.core.get() {
            machine.observe(core.newest_facts());
        }
        let outcome = act(&mut machine, self.clock.now());
        if let Some(routes) = self.routes.get().and_then(Weak::upgrade)
            && let Some(newest) = machine.poll_routes()
        {
            routes.update(|book| {
                book.clone_from(newest);
                true
            });
        }
        outcome
    }

    /// Brings the state machine, and the streams, up to date with the facts.
    pub(crate) fn refresh(&self) {
        self.with(|_, _| ());
    }

    /// The cluster as this state machine sees it, in any phase.
    pub(crate) fn status(&self, dialer: &Dialer) -> QuorateClusterStatus {
        self.with(Lifecycle::look_around);
        self.changed.notify_one();
        let mut status = self.with(|lifecycle, now| lifecycle.status(now));
        status.secret_fingerprints = dialer.secret_fingerprints();
        status
    }

    /// Uses the autopilot of a member that is open.
    pub(crate) fn with_autopilot<T>(
        &self,
        act: impl FnOnce(&mut Autopilot, Time) -> T,
    ) -> Option<T> {
        self.with(|lifecycle, now| Some(act(lifecycle.autopilot()?, now)))
    }

    pub(crate) fn handle(&self, input: Input) {
        let is_recorded = matches!(input, Input::Recorded);
        self.with(|lifecycle, now| lifecycle.handle(now, input));
        self.changed.notify_one();
        if is_recorded {
            self.recorded.notify_waiters();
        }
    }
}

impl Peers {
    /// From now on, this state machine decides who is reached where, and whose messages are taken.
    /// Only the first call counts.
    pub(crate) fn set_lifecycle(&self, lifecycle: &Arc<SharedLifecycle>) {
        let _ = self.context.lifecycle.set(Arc::clone(lifecycle));
        let _ = lifecycle.routes.set(Arc::downgrade(&self.routes));
    }

    /// Sets the metric that says whether the autopilot finds another cluster.
    pub(crate) fn note_other_cluster(&self) {
        let finds = |it: &mut Autopilot, now| it.is_on() && it.status(now).has_other_cluster;
        let is_found =
            self.lifecycle().and_then(|lifecycle| lifecycle.with_autopilot(finds)) == Some(true);
        self.context.metrics.other_cluster.set(is_found.into());
    }

    pub(crate) fn lifecycle(&self) -> Option<&Arc<SharedLifecycle>> {
        self.context.lifecycle.get()
    }
}

impl PeerContext {
    /// Whether that peer's messages and snapshots are taken.
    pub(super) fn admits(&self, peer: MemberId) -> bool {
        self.lifecycle.get().is_none_or(|lifecycle| lifecycle.lock().admits(peer))
    }

    /// Whether messages and snapshots may go to that peer.
    pub(super) fn speaks_to(&self, peer: MemberId) -> bool {
        self.lifecycle.get().is_none_or(|lifecycle| lifecycle.lock().speaks_to(peer))
    }

    /// Waits briefly until a new peer's data directory is written to the record. Until then, that
    /// peer's messages would be dropped.
    pub(super) async fn await_record(&self, peer: MemberId) {
        let Some(lifecycle) = self.lifecycle.get() else { return };
        let waiting = async {
            loop {
                let recorded = lifecycle.recorded.notified();
                if !lifecycle.lock().awaits_record(peer) {
                    return;
                }
                recorded.await;
            }
        };
        let _ = tokio::time::timeout(super::member_page::ANSWER_MAX, waiting).await;
    }
}
