//! Whether this member can serve, shared between the replica's loop and the threads of clients.
//!
//! It does not travel with the views, because the state's thread may be the one that hangs.

use std::collections::BTreeMap;

use quorate_core::member::Unfit;
use quorate_core::redirects::Redirects;
use quorate_core::time::Time;
use tokio::sync::watch;

use crate::mutex::Mutex;

#[derive(Default)]
pub(crate) struct Fitness {
    pub(crate) unfit: watch::Sender<Option<Unfit>>,
    /// Locked only while the member is unfit.
    pub(crate) redirects: Mutex<Redirects>,
    /// The watches of the health service, counted by connection.
    pub(crate) health_watches: Mutex<BTreeMap<u64, usize>>,
    /// Changes about once in a heartbeat interval.
    pub(super) pulse: watch::Sender<()>,
}

impl Fitness {
    pub(super) fn set(&self, now: Time, unfit: Option<Unfit>) {
        self.redirects.lock().handle_fitness(now, unfit);
        self.unfit.send_replace(unfit);
    }

    pub(crate) fn is_unfit(&self) -> bool {
        self.unfit.borrow().is_some()
    }

    pub(crate) async fn until_unfit(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self.unfit.subscribe().wait_for(Option::is_some).await;
    }

    /// Resolves in a moment. Most calls are over by then, and need no timer of their own, which
    /// would cost a system call.
    pub(crate) async fn next_pulse(&self) {
        let _ = self.pulse.subscribe().changed().await;
    }
}
