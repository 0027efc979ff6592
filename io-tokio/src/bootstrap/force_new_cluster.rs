//! `--force-new-cluster` and `recover`: writes the entries by which a surviving member becomes the
//! only member. The core computes those entries from the stored data.

#[doc(hidden)]
pub use crate::released::in_bootstrap_force_new_cluster::*;

use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::Config;
use quorate_core::output::Persist;
use quorate_core::recovery::{Additions, Replay, Revisions};
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata, StateRead};
use quorate_proto::etcdserverpb as pb;

use crate::clock::now_ms;
use crate::disk::LogWrite;

/// The changes that `--force-new-cluster` will make.
#[derive(Debug)]
pub struct Plan {
    /// The last entry of the log.
    pub last: LogIndex,
    /// The term of that entry.
    pub last_term: Term,
    /// Number of entries that are kept although they were not known to be committed.
    pub kept: u64,
    /// The revision of the keys after that entry.
    pub revision: i64,
    /// The members that will be removed.
    pub removed: Vec<pb::Member>,
    raises_revision: bool,
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl Plan {
    /// Computes the state after the whole log is applied, and the members to remove.
    ///
    /// # Errors
    /// The store or the log cannot be used, or the member was removed from its cluster.
    pub fn of(
        config: &Config,
        stored: (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Self, String> {
        Self::new(config, stored, log, Revisions::RaisedUnlessAlone)
    }

    /// Like [`of`](Self::of), but the caller chooses whether the store's revision is raised.
    ///
    /// # Errors
    /// As for `of`.
    #[cfg(feature = "internal")]
    pub fn with_revisions(
        config: &Config,
        stored: (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
        revisions: Revisions,
    ) -> Result<Self, String> {
        Self::new(config, stored, log, revisions)
    }

    pub(crate) fn new(
        config: &Config,
        (stored, snapshot): (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
        revisions: Revisions,
    ) -> Result<Self, String> {
        let replay = Replay::of(config, snapshot, log)?;
        let Additions { entries, hard_state, removed, revision: raised } =
            replay.plan_recovery(log.hard_state, revisions, now_ms(), rand::random())?;
        let (last, last_term) = replay.last;
        let revision = replay.view.kv().revision().get();
        Ok(Self {
            last,
            last_term,
            kept: last.get().saturating_sub(log.hard_state.commit.max(stored.index).get()),
            revision,
            removed,
            raises_revision: raised > revision,
            entries,
            hard_state,
        })
    }

    /// Appends the new entries and hard state to the log on disk, and to `log`, the copy in memory
    /// from which Raft starts afterwards.
    pub fn carry_out(
        self,
        writer: &mut dyn LogWrite,
        log: &mut LogContents,
    ) -> Result<(), StorageFault> {
        let batch = Persist {
            number: 0,
            hard_state: Some(self.hard_state),
            entries: self.entries.clone(),
            snapshot: None,
        };
        writer.append(&[batch])?;
        log.hard_state = self.hard_state;
        log.entries.extend(self.entries);
        Ok(())
    }

    /// Describes the plan to an operator.
    pub fn describe(&self, member: MemberId) -> String {
        let names: Vec<String> = self
            .removed
            .iter()
            .map(|one| format!("{:x} ({})", one.id, one.peer_ur_ls.join(",")))
            .collect();
        let removed = match names.as_slice() {
            [] => "there is no other member to remove".to_owned(),
            names => format!("permanently removes {}", names.join(", ")),
        };
        let raised = match self.raises_revision {
            true => "; raises the revision, so all older ones count as compacted",
            false => "",
        };
        format!(
            "member {member} becomes the only member, at entry {} of term {} (revision {}; keeps \
             {} entries that were not known to be committed); {removed}{raised}",
            self.last, self.last_term, self.revision, self.kept
        )
    }
}
