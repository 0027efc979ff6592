//! The settings of what Quorate adds to raft.

use std::time::Duration;

use super::table::Flags;

/// The longest delay of `--batch-appends`.
const APPEND_DELAY: Duration = Duration::from_millis(5);

/// The settings of the same names in the core's configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Consensus {
    pub(crate) has_fast_failover: bool,
    pub(crate) sends_clients_away: bool,
    pub(crate) leader_priority: i32,
    pub(crate) append_delay: Duration,
}

impl Consensus {
    pub(super) fn of(flags: &Flags) -> Self {
        // The delay must stay far below all timers of consensus.
        let delay = APPEND_DELAY.min(Duration::from_millis(flags.election_timeout) / 100);
        Self {
            has_fast_failover: flags.fast_failover,
            sends_clients_away: flags.send_clients_away,
            leader_priority: flags.leader_priority,
            append_delay: if flags.batch_appends { delay } else { Duration::ZERO },
        }
    }
}
