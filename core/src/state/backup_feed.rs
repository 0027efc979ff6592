//! Passes the changes of applied entries to the [backup](crate::backup), which is a separate state
//! machine, and tells it whether this member is the one that uploads them.
//!
//! A *timeline* is the backup of one history of the cluster, and its *origin* says how it began.

use alloc::vec::Vec;

use super::State;
use crate::apply::{Outcome, ReplicatedState};
use crate::backup::{Change, Leadership, Origin, Position, Row};
use crate::member::StateOutput;

/// The changes that the backup has not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct BackupFeed {
    pub(crate) changes: Vec<Change>,
    /// The leadership that the backup was last told of.
    leads: Option<Leadership>,
}

impl BackupFeed {
    /// Adds the change of the entry that has just been applied. `before` is the position before
    /// that entry.
    pub(super) fn push(
        &mut self,
        before: Position,
        state: &ReplicatedState,
        outcome: &mut Outcome,
    ) {
        let Position { index, digest } = Position::of(&state.progress);
        self.changes.push(Change {
            index,
            digest_before: before.digest,
            digest,
            revision: state.kv.revision().get(),
            time_ms: 0,
            user: core::mem::take(&mut outcome.user),
            rows: outcome.writes.iter().chain(&outcome.setting).map(Row::of).collect(),
        });
    }

    pub(super) fn check_invariants(&self, leads: Option<Leadership>) {
        assert!(self.changes.is_empty(), "the backup is owed {} changes", self.changes.len());
        assert_eq!(self.leads, leads, "the backup knows of another leadership");
    }
}

impl State {
    /// Emits the changes collected since the last call, and any change of leadership.
    pub(super) fn feed_backup(&mut self) {
        let leads = self.backup_feed.as_ref().and_then(|_| self.leadership());
        if let Some(feed) = &mut self.backup_feed
            && (core::mem::replace(&mut feed.leads, leads) != leads || !feed.changes.is_empty())
        {
            let changes = core::mem::take(&mut feed.changes);
            self.outputs.push_back(StateOutput::Backup { changes, leads });
        }
    }

    /// The beginning of the present timeline.
    pub(crate) fn origin(&self) -> Origin {
        self.replicated.origin()
    }

    /// `Some` if this member is to write the backup: it leads, has applied all entries of earlier
    /// leaders, and knows how the cluster began.
    pub(crate) fn leadership(&self) -> Option<Leadership> {
        let state = &self.replicated;
        let is_current = state.progress.metadata.term == self.role.term;
        let is_sound = self.facts.is_published && !self.integrity.is_fenced();
        (self.role.is_leader && is_current && is_sound).then(|| Leadership {
            timeline: state.timeline(self.config.cluster),
            origin: state.origin(),
            term: self.role.term.get(),
            term_before: state.timeline_position.term_before.get(),
            since: state.timeline_position.since.get(),
        })
    }
}
