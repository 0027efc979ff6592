//! The snapshot that the replica, a member's consensus state machine, keeps for members that fell
//! behind.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;

use quorate_proto::raftpb::{Message, MessageType};

use super::ReplicaOutput;
use crate::ids::{LogIndex, MemberId};
use crate::storage::StateRead;

/// The content of a store. Two are equal if one is a clone of the other.
#[derive(Clone)]
pub struct Snapshot(Arc<dyn StateRead>);

impl Snapshot {
    /// Its rows.
    pub fn into_rows(self) -> Arc<dyn StateRead> {
        self.0
    }
}

impl From<Arc<dyn StateRead>> for Snapshot {
    fn from(rows: Arc<dyn StateRead>) -> Self {
        Self(rows)
    }
}

impl PartialEq for Snapshot {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Snapshot")
    }
}

/// The newest snapshot, which is kept until the log is compacted past its index. It holds disk
/// space meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Pinned(Option<(LogIndex, Snapshot)>);

impl Pinned {
    pub(crate) fn replace(&mut self, index: LogIndex, snapshot: Snapshot) {
        self.0 = Some((index, snapshot));
    }

    /// Handles a compaction, which has cut off the log's entries up to and including `start`. Drops
    /// the snapshot if it is older than `start`, because the log no longer continues it.
    pub(crate) fn handle_cut(&mut self, start: LogIndex) {
        self.0.take_if(|(index, _)| *index < start);
    }

    /// The log begins after `start`, and raft may announce the snapshot `offered`.
    pub(crate) fn check_invariants(&self, start: LogIndex, offered: Option<LogIndex>) {
        let pinned = self.0.as_ref().map(|(index, _)| *index);
        assert!(
            pinned.is_none_or(|index| index >= start),
            "the snapshot {pinned:?} is kept, but the log begins after {start}"
        );
        assert!(
            offered.is_none() || offered == pinned,
            "raft may announce the snapshot {offered:?}, but {pinned:?} is kept"
        );
    }

    /// The output that sends this message; `None` for a `MsgSnap` that announces a snapshot that is
    /// gone.
    pub(crate) fn output(&self, to: MemberId, message: Box<Message>) -> Option<ReplicaOutput> {
        if message.r#type() != MessageType::MsgSnap {
            return Some(ReplicaOutput::Send { to, message });
        }
        let announced = message.snapshot.as_ref()?.metadata.as_ref()?.index;
        let (_, snapshot) = self.0.clone().filter(|(index, _)| index.get() == announced)?;
        Some(ReplicaOutput::SendSnapshot { to, announcement: message, snapshot })
    }
}
