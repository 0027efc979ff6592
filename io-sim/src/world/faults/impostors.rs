//! Processes that are not the member of the cluster under test that they may claim to be.
//!
//! A stray meets the others as any process does. But no client calls it, and the oracles see only
//! what it does to the cluster.

use quorate_core::ids::{LogIndex, MemberId};

use crate::world::observe::{Observation, Sent};
use crate::world::shell_observation::ShellObservation;

/// The ID by which the simulator knows each stray.
pub(crate) const STRAY: MemberId = MemberId(0);

/// The kinds of strays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stray {
    /// Another machine has the original of its directory.
    Copy,
    /// It is the only voter of a history that parts from the cluster's after this entry.
    Fork(LogIndex),
    /// It belongs to a cluster that was founded by mistake.
    Mistaken,
    /// It belongs to a cluster that was founded at the former addresses of the first one.
    Successor,
    /// A recovery or a restore has gone on without it.
    LeftOut,
}

pub(crate) const fn is_about_stray(seen: &Observation) -> bool {
    matches!(
        seen,
        Observation::Sent(Sent { from: STRAY, .. })
            | Observation::Started { member: STRAY, .. }
            | Observation::Stopped { member: STRAY, .. }
            | Observation::DiskReplaced { member: STRAY, .. }
            | Observation::RowsLost { member: STRAY, .. }
            | Observation::Paused { member: STRAY, .. }
            | Observation::Resumed { member: STRAY, .. }
            | Observation::Role { member: STRAY, .. }
            | Observation::Proposed { member: STRAY, .. }
            | Observation::Persisting { member: STRAY, .. }
            | Observation::Persisted { member: STRAY, .. }
            | Observation::Committed { member: STRAY, .. }
            | Observation::CommitIndex { member: STRAY, .. }
            | Observation::ConfState { member: STRAY, .. }
            | Observation::Members { member: STRAY, .. }
            | Observation::Applied { member: STRAY, .. }
            | Observation::Synced { member: STRAY, .. }
            | Observation::Installed { member: STRAY, .. }
            | Observation::Cut { member: STRAY, .. }
            | Observation::Misbehaved { member: STRAY, .. }
            | Observation::Hashed { member: STRAY, .. }
            | Observation::HashRefused { member: STRAY, .. }
    )
}

pub(crate) const fn is_in_stray(seen: &ShellObservation<'_>) -> bool {
    matches!(
        seen,
        ShellObservation::Noted { member: STRAY, .. }
            | ShellObservation::Heard { member: STRAY, .. }
            | ShellObservation::Took(Sent { to: STRAY, .. })
            | ShellObservation::FollowersFound { member: STRAY, .. }
            | ShellObservation::LeaderKnown { member: STRAY, .. }
            | ShellObservation::FollowersKnown { member: STRAY, .. }
            | ShellObservation::ChangeAllowed { member: STRAY, .. }
            | ShellObservation::EtcdKnown { member: STRAY, .. }
            | ShellObservation::Fed { member: STRAY, .. }
            | ShellObservation::Emitted { member: STRAY, .. }
            | ShellObservation::Drained { member: STRAY, .. }
            | ShellObservation::BatchesLost { member: STRAY, .. }
    )
}
