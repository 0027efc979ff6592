//! Whether this member can serve, shared between the replica's loop and the threads of clients.
//!
//! A member that cannot serve is *unfit*. The state's loop publishes the rest of the member's
//! status, but not this, because the state's thread may be the one that hangs.

use std::collections::BTreeMap;

use quorate_core::member::Unfit;
use quorate_core::redirects::{Redirects, Resets};
use quorate_core::time::{Duration, Time};
use tokio::sync::watch;

use crate::mutex::Mutex;

/// A timer that is this late shows that the process was paused. For equally long after a pause,
/// requests may be ones that arrived during it.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// Detects pauses of the whole process from how late the replica's timer fires.
#[derive(Default)]
pub(super) struct PauseDetector {
    due: Option<Time>,
    recent_until: Time,
}

impl PauseDetector {
    pub(super) fn note_turn(&mut self, now: Time, next_due: Option<Time>) {
        if self.is_late(now) {
            self.recent_until = now + PAUSE_MIN;
        }
        self.due = next_due;
    }

    fn is_late(&self, now: Time) -> bool {
        self.due.is_some_and(|due| now >= due + PAUSE_MIN)
    }
}

#[derive(Default)]
pub(crate) struct SharedFitness {
    pub(crate) unfit: watch::Sender<Option<Unfit>>,
    /// Locked only while the member is unfit.
    pub(crate) redirects: Mutex<Redirects>,
    /// When gateways may reset their connections, because they no longer reach this member.
    pub(crate) resets: Mutex<Resets>,
    /// The watches of the health service, counted by connection.
    pub(crate) health_watches: Mutex<BTreeMap<u64, usize>>,
    /// Signalled by the replica's loop about once per heartbeat interval.
    pub(super) pulse: watch::Sender<()>,
    pub(super) pauses: Mutex<PauseDetector>,
}

impl SharedFitness {
    pub(super) fn set(&self, now: Time, unfit: Option<Unfit>) {
        self.redirects.lock().handle_fitness(now, unfit);
        self.unfit.send_replace(unfit);
    }

    /// Whether a request that is read now may have waited for a frozen process.
    pub(crate) fn was_paused(&self, now: Time) -> bool {
        let pauses = self.pauses.lock();
        pauses.is_late(now) || now < pauses.recent_until
    }

    pub(crate) fn is_unfit(&self) -> bool {
        self.unfit.borrow().is_some()
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        *self.unfit.borrow() == Some(Unfit::DiskFull)
    }

    pub(crate) async fn until_unfit(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self.unfit.subscribe().wait_for(Option::is_some).await;
    }

    pub(crate) async fn until_fit(&self) {
        let _ = self.unfit.subscribe().wait_for(Option::is_none).await;
    }

    /// Resolves within about a heartbeat interval. Most calls are over by then, and so need no
    /// timer of their own, which would cost a system call.
    pub(crate) async fn next_pulse(&self) {
        let _ = self.pulse.subscribe().changed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_known_before_the_replica_runs_and_for_a_while_after() {
        let fitness = SharedFitness::default();
        let at = |ms| Time::ZERO + Duration::from_millis(ms);
        fitness.pauses.lock().note_turn(at(0), Some(at(100)));
        assert_eq!([599, 600].map(|ms| fitness.was_paused(at(ms))), [false, true]);
        fitness.pauses.lock().note_turn(at(3_000), Some(at(3_100)));
        assert_eq!([3_499, 3_500].map(|ms| fitness.was_paused(at(ms))), [true, false]);
    }
}
