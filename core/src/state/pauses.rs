//! Detects that the leader's process was paused, as by a suspended virtual machine, so that the
//! pause does not expire leases. The *primary* is the leader's lessor, which has their deadlines.

use super::State;
use crate::machine::Machine as _;
use crate::time::{Time, Wake};

impl State {
    /// Advances the clock, never backwards. Restarts all leases if a timer is so late that the
    /// process must have been paused.
    pub(super) fn advance_clock(&mut self, now: Time) {
        let timeout = self.config.election_timeout;
        if self.replicated.leases.is_primary()
            && now.since(self.now) > timeout
            && self.poll_timeout().is_some_and(|wake| now.since(wake.at) > timeout)
        {
            // This process was paused, so no client could renew its lease. Without a restart of all
            // leases, those of healthy clients would expire now.
            self.replicated.leases.promote(now, self.lease_extension());
        }
        self.now = self.now.max(now);
    }

    /// Wakes a primary lessor twice per election timeout. Without that it could not tell an idle
    /// period from one in which it was not running.
    pub(super) fn pause_detection_timer(&self) -> Option<Wake> {
        let is_needed = self.replicated.leases.is_primary() && !self.replicated.leases.is_empty();
        let at = self.now + self.config.election_timeout / 2;
        is_needed.then_some(Wake { at, timer: "lease presence" })
    }
}
