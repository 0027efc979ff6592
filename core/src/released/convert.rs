//! Converts inputs, outputs and notes. Each released one has a current form, but not the reverse.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Note, ReplicaInput, ReplicaOutput, StateInput, StateOutput};
use crate::canonical::Canonical;
use crate::member::{self, Snapshot, ToReplica, ToState};
use crate::storage::{Rows, StateRead};

/// Converts variants that are the same, those that have moved into a message between the machines,
/// and by the arms in `up` and `down` all others.
macro_rules! both_ways {
    (
        $name:ident
        same: $($same:ident $({ $($field:ident),* })? $(($one:ident))?),*;
        $(
            in $outer:ident($inner:ident):
            $($relayed:ident $({ $($its:ident),* })? $(($only:ident))?),*;
        )?
        up: { $($up:tt)* }
        down: { $($down:tt)* }
    ) => {
        impl From<$name> for member::$name {
            fn from(released: $name) -> Self {
                match released {
                    $($name::$same $({ $($field),* })? $(($one))? => {
                        Self::$same $({ $($field),* })? $(($one))?
                    })*
                    $($($name::$relayed $({ $($its),* })? $(($only))? => {
                        Self::$outer($inner::$relayed $({ $($its),* })? $(($only))?)
                    })*)?
                    $($up)*
                }
            }
        }

        impl TryFrom<member::$name> for $name {
            type Error = ();

            fn try_from(current: member::$name) -> Result<Self, ()> {
                #[allow(unreachable_patterns, reason = "for variants of later releases")]
                Ok(match current {
                    $(member::$name::$same $({ $($field),* })? $(($one))? => {
                        Self::$same $({ $($field),* })? $(($one))?
                    })*
                    $($(member::$name::$outer($inner::$relayed $({ $($its),* })? $(($only))?) => {
                        Self::$relayed $({ $($its),* })? $(($only))?
                    })*)?
                    $($down)*
                    _ => return Err(()),
                })
            }
        }

        impl Canonical for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                member::$name::from(self.clone()).encode(out);
            }
        }
    };
}

/// A released shell keeps the snapshot itself, so its replica pins an empty one.
fn no_rows() -> Snapshot {
    Snapshot::from(Arc::new(Rows::default()) as Arc<dyn StateRead>)
}

both_ways! {
    ReplicaInput
    same:
        Peer { from, message },
        Persisted { number },
        SnapshotSent { to, delivered },
        Unreachable { to },
        Removed,
        NeverServed,
        EtcdMembers { members },
        TransferLeader { to, why };
    in FromState(ToReplica):
        Propose { id, data, kind, in_term, may_forward },
        Barrier { context },
        Changed { index, is_accepted },
        Synced { metadata },
        WantSnapshot,
        Published { members },
        PauseReplication { to, in_term };
    up: {
        ReplicaInput::Applied { index } => Self::FromState(ToReplica::Applied { index, digest: 0 }),
        ReplicaInput::SnapshotTaken { metadata } => {
            Self::FromState(ToReplica::SnapshotTaken { metadata, snapshot: no_rows() })
        }
    }
    down: {
        member::ReplicaInput::FromState(ToReplica::Applied { index, .. }) => {
            Self::Applied { index }
        }
        member::ReplicaInput::FromState(ToReplica::SnapshotTaken { metadata, .. }) => {
            Self::SnapshotTaken { metadata }
        }
        member::ReplicaInput::FromState(ToReplica::TransferLeader { to, why }) => {
            Self::TransferLeader { to, why }
        }
    }
}

both_ways! {
    StateInput
    same:
        Request { token, who, request },
        Read { token },
        StreamOpened { stream, frame_bytes_max },
        StreamMessage { stream, who, message },
        TokenUsed { token },
        StreamReady { stream, frames },
        StreamClosed { stream },
        Stored { number, snapshot },
        FilesRewritten { snapshot },
        Synced { number },
        Installed { snapshot },
        Ask { from, ask },
        Answer { from, answer },
        ChangeRequest { from, change_request },
        ChangeRefusal { from, refusal },
        Report { from, report },
        Correction { from, correction },
        Damaged { fault },
        DbSize { allocated, in_use, is_disk_low },
        Memory(it),
        EtcdMembers { members };
    in FromReplica(ToState):
        Committed { entries },
        BarrierReached { context, index },
        BarrierLost { context },
        ProposalDropped { id, in_term },
        Role(it),
        Followers(it),
        CommitIndex { index },
        TakeSnapshot;
    up: {}
    down: {}
}

both_ways! {
    ReplicaOutput
    same:
        Send { to, message },
        Persist(it),
        Cut { metadata },
        Misbehaved { from, how },
        Removed,
        Halt(it);
    in ToState(ToState):
        Committed { entries },
        CommitIndex { index },
        BarrierReached { context, index },
        BarrierLost { context },
        ProposalDropped { id, in_term },
        Role(it),
        Followers(it),
        TakeSnapshot;
    up: {
        ReplicaOutput::Note(note) => Self::Note(note.into()),
    }
    down: {
        member::ReplicaOutput::Note(note) => Self::Note(note.try_into()?),
        member::ReplicaOutput::SendSnapshot { to, announcement, .. } => {
            Self::Send { to, message: announcement }
        }
    }
}

both_ways! {
    StateOutput
    same:
        Respond { token, result },
        ReadReady { token, result },
        Stream { stream, frame },
        Publish(it),
        Store(it),
        Send { to, message },
        Halt(it);
    in ToReplica(ToReplica):
        Propose { id, data, kind, in_term, may_forward },
        Changed { index, is_accepted },
        Published { members },
        PauseReplication { to, in_term },
        TransferLeader { to, why },
        WantSnapshot,
        Barrier { context },
        Applied { index, digest },
        Synced { metadata };
    up: {
        StateOutput::Note(note) => Self::Note(note.into()),
        StateOutput::SnapshotTaken { metadata, snapshot } => {
            Self::ToReplica(ToReplica::SnapshotTaken { metadata, snapshot: snapshot.into() })
        }
    }
    down: {
        member::StateOutput::Note(note) => Self::Note(note.try_into()?),
        member::StateOutput::ToReplica(ToReplica::SnapshotTaken { metadata, snapshot }) => {
            Self::SnapshotTaken { metadata, snapshot: snapshot.into_rows() }
        }
    }
}

both_ways! {
    Note
    same:
        BecameLeader { term },
        SteppedDown { term, to, why },
        NoLeader { silent, has_quorum },
        LeaderFound { after },
        Follows { leader, term },
        LogStalled { number },
        LogLags { by },
        DataLost { leader },
        PeerWithoutData { member },
        DiskLow { is_low },
        NoSnapshot { leader },
        MemberOutdated { member, is_outdated },
        DisksFull { members },
        Published,
        ClusterVersion { before, version },
        MemberAdded { member },
        MemberRemoved { member },
        MemberPromoted { member },
        MemberUpdated { member },
        CompactionFinished { revision },
        SnapshotApplied { index },
        Fenced { why },
        Repaired,
        Alarm { member, kind, raised };
    up: {
        Note::RulesChanged { rules } => Self::RulesChanged { rules: rules.into() },
    }
    down: {
        member::Note::RulesChanged { rules } => Self::RulesChanged { rules: rules.into() },
    }
}
