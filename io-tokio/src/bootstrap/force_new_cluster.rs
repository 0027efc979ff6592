//! `--force-new-cluster`: makes a surviving member the only one after the others are lost.
//!
//! ```text
//! log     ... committed | uncommitted entries | new entries
//!                         kept, now committed   each removes another member; the last one
//!                                               begins a timeline of the backup
//! ```
//!
//! The lost quorum may have acknowledged entries that the survivor does not know to be committed.
//! They are therefore kept; etcd discards them.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go` (bootstrapConfigFromWAL)

#[doc(hidden)]
pub use crate::released::in_bootstrap_force_new_cluster::*;

use std::sync::Arc;

use quorate_core::backup::{Cause, Origin};
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::Config;
use quorate_core::membership::force_new_cluster;
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata, StateRead};
use quorate_proto::etcdserverpb as pb;

use super::replay::Replayed;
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
        (stored, snapshot): (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Self, String> {
        let Replayed { last: (index, last_term), view, .. } =
            Replayed::of(config, (stored, snapshot), log)?;
        let members: &[pb::Member] = &view.facts().members;
        let term = last_term.max(log.hard_state.term);
        let own = members.iter().find(|one| one.id == config.member.get());
        let entries = force_new_cluster(config.member, members, (index, term));
        let (own, mut entries) = own.zip(entries).ok_or_else(|| {
            let member = config.member;
            format!(
                "the log of member {member} does not list it as a member: it was removed, or never \
             joined its cluster; use a member that `member list` showed last. If none is left, \
             run `quorate utl snapshot save --data-dir` on this one, and restore the snapshot"
            )
        })?;
        let revision = view.kv().revision().get();
        let origin = Origin::branch(
            Cause::Recovery,
            view.facts().timeline,
            revision,
            now_ms(),
            rand::random(),
        );
        entries.push(origin.entry(own, (entries.last().map_or(index, |it| it.index), term)));
        Ok(Self {
            last: index,
            last_term,
            kept: index.get().saturating_sub(log.hard_state.commit.max(stored.index).get()),
            revision,
            removed: members.iter().filter(|one| one.id != config.member.get()).cloned().collect(),
            hard_state: new_hard_state(log.hard_state, index, term, entries.len() as u64),
            entries,
        })
    }

    /// Writes the changes to disk, and to `log`, with which the replica opens afterwards.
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
        format!(
            "member {member} becomes the only member, at entry {} of term {} (revision {}; keeps \
             {} entries that were not known to be committed); {removed}",
            self.last, self.last_term, self.revision, self.kept
        )
    }
}

/// Commits the whole log without a vote. The old vote only counts in its own term.
fn new_hard_state(old: HardState, index: LogIndex, term: Term, more: u64) -> HardState {
    let vote = if old.term == term { old.vote } else { 0 };
    HardState { term, vote, commit: LogIndex(index.get() + more) }
}
