//! The beginning of the log: where it is cut, and snapshots for the followers that are behind it.
//!
//! To "cut" the log is to compact it: entries that the store has are removed from its beginning.
//! Some are kept for followers that lag, but fewer if they are "shared": all members have them.
//!
//! Sending a large snapshot takes minutes. The entries after it are kept until its receiver has
//! them. Otherwise the receiver would need another snapshot at once, and so on for as long as
//! clients write.

use alloc::vec::Vec;

use ::raft::{ProgressState, SnapshotStatus, StateRole};

use super::Node;
use crate::error::StorageFault;
use crate::ids::{LogIndex, MemberId, Term};
use crate::raft::message::import_snapshot;
use crate::storage::SnapshotMetadata;

/// For receivers of snapshots, the log may grow to this multiple of its usual maximum.
const HELD_FACTOR: u64 = 8;

/// How much of the log is kept although the store has it durably.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CutRule {
    pub(crate) entries_kept: u64,
    pub(crate) bytes_max: u64,
    /// The most bytes that are kept if all members have the entries to be cut.
    pub(crate) shared_bytes_max: u64,
    /// The last entry that all members have, as the leader has told this follower.
    pub(crate) shared: u64,
}

impl Node {
    /// Reports that messages to `to` are being lost.
    pub(crate) fn handle_unreachable(&mut self, to: MemberId) {
        self.receivers.remove(&to.get());
        self.call(|node| node.report_unreachable(to.get()));
    }

    /// Reports that the transfer of a snapshot to `to` has ended.
    pub(crate) fn handle_snapshot_sent(&mut self, to: MemberId, is_delivered: bool) {
        let status = if is_delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.note_receivers();
        self.receivers.retain(|id, _| is_delivered || *id != to.get());
        self.call(|node| node.report_snapshot(to.get(), status));
        let is_sending = |progress: &::raft::Progress| progress.state == ProgressState::Snapshot;
        debug_assert!(
            !self.node.raft.prs().get(to.get()).is_some_and(is_sending),
            "raft waits for the transfer of a snapshot to {to}, which has ended"
        );
        if !self.node.raft.prs().iter().any(|(_, progress)| is_sending(progress)) {
            self.node.mut_store().offer_snapshot(None);
        }
    }

    /// Whether raft has asked for a snapshot that does not exist yet.
    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.node.store().take_snapshot_request()
    }

    /// Makes a snapshot available, and announces it to followers that need it.
    pub(crate) fn offer_snapshot(
        &mut self,
        metadata: &SnapshotMetadata,
    ) -> Result<(), StorageFault> {
        // A slow store has not written its first batch yet. Followers ask again.
        if metadata.index == LogIndex(0) {
            return Ok(());
        }
        let snapshot = import_snapshot(metadata).ok_or_else(|| {
            StorageFault::new("a snapshot with an invalid raft configuration was taken")
        })?;
        self.node.mut_store().offer_snapshot(Some(snapshot));
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            return Ok(());
        }
        let purged = self.purged().get();
        let is_behind = |progress: &::raft::Progress| progress.next_idx <= purged;
        let mut behind: Vec<u64> = raft
            .prs()
            .iter()
            .filter(|&(&id, progress)| id != raft.id && is_behind(progress))
            .map(|(&id, _)| id)
            .collect();
        behind.sort_unstable();
        self.call(|node| behind.into_iter().for_each(|id| node.raft.send_append(id)));
        // Another one would be the same until the store has advanced: followers that this one does
        // not help ask again with their next answer.
        self.take_snapshot_request();
        Ok(())
    }

    /// From now on, new members begin with a snapshot, not with the first entry.
    pub(crate) fn withhold_first_entry(&mut self) {
        self.node.mut_store().withholds_first = true;
    }

    /// Returns the last entry that all members have acknowledged to this leader, or 0 while the log
    /// is so small that it does not matter.
    pub(crate) fn shared(&self, rule: &CutRule) -> u64 {
        if self.node.store().bytes() <= rule.shared_bytes_max / 2 {
            return 0;
        }
        self.node.raft.prs().iter().map(|(_, progress)| progress.matched).min().unwrap_or(0)
    }

    pub(super) fn cut_point(&self, stored: LogIndex, rule: &CutRule) -> u64 {
        let within = |bytes| self.node.store().cut_point(stored.get(), rule.entries_kept, bytes);
        let shared = if self.role().is_leader { self.shared(rule) } else { rule.shared };
        within(rule.bytes_max).max(shared.min(within(rule.shared_bytes_max)))
    }

    /// Cuts the log at or before `stored`, which the store has durably. Returns its new start, if
    /// that moved.
    pub(crate) fn cut(&mut self, stored: LogIndex, rule: &CutRule) -> Option<SnapshotMetadata> {
        // A snapshot that has arrived will replace the log. Since its arrival, `history` has not
        // recorded membership changes, so it could name the wrong members for the cut.
        if self.node.snap().is_some() {
            return None;
        }
        let wanted = self.cut_point(stored, rule);
        let wanted = self.needed_after(wanted, rule);
        let log = self.node.store();
        let (index, conf_state) = self.history.known_at(wanted)?;
        if index <= log.start().index {
            return None;
        }
        let term = Term(log.term_at(index)?);
        let metadata =
            SnapshotMetadata { index: LogIndex(index), term, conf_state: conf_state.clone() };
        self.node.mut_store().cut(index);
        self.history.cut(index);
        Some(metadata)
    }

    /// Notes the followers to which a snapshot is on its way.
    fn note_receivers(&mut self) {
        let all = self.node.raft.prs().iter();
        let receiving = all.filter(|(_, progress)| progress.state == ProgressState::Snapshot);
        self.receivers.extend(receiving.map(|(id, progress)| (*id, progress.pending_snapshot)));
    }

    /// Returns the index, at most `wanted`, after which receivers of snapshots still need entries.
    fn needed_after(&mut self, wanted: u64, rule: &CutRule) -> u64 {
        self.note_receivers();
        let raft = &self.node.raft;
        let log = self.node.store();
        let may_hold = raft.state == StateRole::Leader
            && log.bytes() <= rule.bytes_max.saturating_mul(HELD_FACTOR);
        self.receivers.retain(|id, last_held| {
            let Some(progress) = raft.prs().get(*id).filter(|_| may_hold) else { return false };
            *last_held = progress.matched.max(*last_held);
            *last_held >= log.start().index && progress.matched < wanted
        });
        self.receivers.values().copied().fold(wanted, u64::min)
    }
}
