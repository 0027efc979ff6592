//! Processes that are not the member of the cluster under test that they may claim to be.
//!
//! An impostor meets the others as any process does. But no client calls it, and the oracles see
//! only what it does to the cluster.

use quorate_core::ids::{LogIndex, MemberId};

use crate::world::observe::{Observation, Sent};
use crate::world::shell_observation::ShellObservation;

/// The ID by which the simulator knows each impostor.
pub(crate) const IMPOSTOR: MemberId = MemberId(0);

/// The kinds of impostors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impostor {
    /// Another machine has the original of its directory.
    Copy,
    /// It is the only voter of a history that forks from the cluster's after this entry.
    Fork(LogIndex),
    /// It belongs to a cluster that was founded by mistake.
    Mistaken,
    /// It belongs to a cluster that was founded at the former addresses of the first one.
    Successor,
    /// A recovery or a restore has gone on without it.
    LeftOut,
}

/// Whether this concerns an impostor, and so is hidden from the oracles.
pub(crate) const fn is_about_impostor(seen: &Observation) -> bool {
    matches!(
        seen,
        Observation::Sent(Sent { from: IMPOSTOR, .. })
            | Observation::Started { member: IMPOSTOR, .. }
            | Observation::Stopped { member: IMPOSTOR, .. }
            | Observation::DiskReplaced { member: IMPOSTOR, .. }
            | Observation::RowsLost { member: IMPOSTOR, .. }
            | Observation::Paused { member: IMPOSTOR, .. }
            | Observation::Resumed { member: IMPOSTOR, .. }
            | Observation::Role { member: IMPOSTOR, .. }
            | Observation::Proposed { member: IMPOSTOR, .. }
            | Observation::Persisting { member: IMPOSTOR, .. }
            | Observation::Persisted { member: IMPOSTOR, .. }
            | Observation::Committed { member: IMPOSTOR, .. }
            | Observation::CommitIndex { member: IMPOSTOR, .. }
            | Observation::ConfState { member: IMPOSTOR, .. }
            | Observation::Members { member: IMPOSTOR, .. }
            | Observation::Applied { member: IMPOSTOR, .. }
            | Observation::Synced { member: IMPOSTOR, .. }
            | Observation::Installed { member: IMPOSTOR, .. }
            | Observation::Cut { member: IMPOSTOR, .. }
            | Observation::Misbehaved { member: IMPOSTOR, .. }
            | Observation::Hashed { member: IMPOSTOR, .. }
            | Observation::HashRefused { member: IMPOSTOR, .. }
    )
}

/// Whether this happens inside an impostor, and so is hidden from the oracles.
pub(crate) const fn is_inside_impostor(seen: &ShellObservation<'_>) -> bool {
    matches!(
        seen,
        ShellObservation::Noted { member: IMPOSTOR, .. }
            | ShellObservation::Heard { member: IMPOSTOR, .. }
            | ShellObservation::Took(Sent { to: IMPOSTOR, .. })
            | ShellObservation::FollowersFound { member: IMPOSTOR, .. }
            | ShellObservation::LeaderKnown { member: IMPOSTOR, .. }
            | ShellObservation::FollowersKnown { member: IMPOSTOR, .. }
            | ShellObservation::ChangeAllowed { member: IMPOSTOR, .. }
            | ShellObservation::EtcdKnown { member: IMPOSTOR, .. }
            | ShellObservation::Fed { member: IMPOSTOR, .. }
            | ShellObservation::Emitted { member: IMPOSTOR, .. }
            | ShellObservation::Drained { member: IMPOSTOR, .. }
            | ShellObservation::BatchesLost { member: IMPOSTOR, .. }
    )
}
