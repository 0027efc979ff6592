//! The state that all clients of a run share: its plan, its log, and its progress.
//!
//! The plan lists the faults that the seed has chosen. The run is "healed" from the fixed time at
//! which all faults have ended.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_core::time::Time;
use quorate_io_tokio::transport::Dialer;
use tokio::time::sleep;

use super::client_log::{ClientLog, now};
use super::plan::{HEALS_AT_MS, Plan};

/// Timeout of each task that a client must complete after the faults.
pub(super) const DUE: Duration = Duration::from_secs(20);
/// Interval at which `RunState::until` checks its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shared state of a run.
pub(super) struct RunState {
    pub(super) plan: Rc<Plan>,
    pub(super) client_log: ClientLog,
    pub(super) dialer: Dialer,
    /// Number of clients that have not completed their task after the faults.
    pub(super) at_work: Cell<u32>,
    /// Number of watchers that have not received all changes.
    pub(super) watching: Cell<u32>,
    /// The revision that watchers must reach.
    pub(super) last_revision: Cell<Option<i64>>,
    /// All changes, as a watch of every key reports them at the end.
    pub(super) changes: RefCell<Vec<Changes>>,
}

/// All changes of one revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// The revision.
    pub revision: i64,
    /// Its events, in order.
    pub events: Vec<quorate_proto::mvccpb::Event>,
}

impl RunState {
    pub(super) fn heals_at() -> Time {
        Time::ZERO + Duration::from_millis(HEALS_AT_MS)
    }

    pub(super) fn is_healed(&self) -> bool {
        now() >= Self::heals_at()
    }

    /// Repeats a check until it succeeds.
    pub(super) async fn until(&self, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Counts a finished client out of `at_work` or `watching`.
pub(super) fn leave(count: &Cell<u32>) {
    count.set(count.get().saturating_sub(1));
}
