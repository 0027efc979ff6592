//! The state that the gRPC service and the backup's thread share.

use std::sync::Arc;

use quorate_core::backup::Health;

use crate::mutex::Mutex;

/// A handle that clones share. A member without a backup has one, too.
#[derive(Clone, Debug, Default)]
pub(crate) struct Control(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    health: Option<Health>,
    is_base_wanted: bool,
}

impl Control {
    /// The health of the backup, if this member writes it.
    pub(crate) fn health(&self) -> Option<Health> {
        self.0.lock().health
    }

    /// Asks for a new *base*, a full copy of the store. The backup's thread notices the request at
    /// its next heartbeat at the latest.
    pub(crate) fn ask_for_base(&self) {
        let mut shared = self.0.lock();
        shared.is_base_wanted |= shared.health.is_some();
    }

    /// Publishes the health. Returns whether a base was asked for since the last call.
    pub(super) fn exchange(&self, health: Option<Health>) -> bool {
        std::mem::replace(&mut *self.0.lock(), Shared { health, is_base_wanted: false })
            .is_base_wanted
    }
}
