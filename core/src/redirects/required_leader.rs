//! Decides when a call with the metadata `hasleader` fails for lack of a leader.

use crate::member::Facts;

/// The purpose for which a call needs a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderNeed {
    /// The leader answers these also for a member that gets no entries. The clients for Go and Java
    /// require a leader for them.
    Renewals,
    /// Any other call.
    Entries,
}

impl LeaderNeed {
    /// Whether a member with these facts has that leader.
    pub fn is_met(self, facts: &Facts) -> bool {
        match self {
            Self::Renewals => facts.role.leader.is_some() || facts.is_electing,
            Self::Entries => facts.hears_leader(),
        }
    }

    /// A stream ends after so many checks in a row without a leader, one in each election timeout.
    pub const fn checks_max(self) -> u32 {
        match self {
            // As in etcd. Only this moves jetcd to another member, before a short lease ends.
            Self::Renewals => 3,
            // etcd's members keep a silent leader for up to two election timeouts longer.
            Self::Entries => 5,
        }
    }
}
