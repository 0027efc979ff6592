//! Members to which a leader sends no entries, because their disks are nearly full.
//!
//! The raft crate is not told: to it, the messages for such a member seem sent and lost. That
//! includes snapshots, whose transfer is reported as failed when the member has space again.

use alloc::vec::Vec;

use quorate_proto::raftpb::{self, MessageType as Kind};

use crate::ids::MemberId;

/// The members to which replication is paused.
#[derive(Debug, Default)]
pub(crate) struct PausedFollowers {
    members: Vec<MemberId>,
}

impl PausedFollowers {
    /// Replaces the paused members. Returns those that are no longer paused.
    pub(crate) fn replace(&mut self, members: Vec<MemberId>) -> Vec<MemberId> {
        let mut before = core::mem::replace(&mut self.members, members);
        before.retain(|member| !self.members.contains(member));
        before
    }

    /// Whether that member gets no entries.
    pub(crate) fn contains(&self, member: MemberId) -> bool {
        self.members.contains(&member)
    }

    /// Whether a message is not sent, because its receiver would need space for it.
    pub(crate) fn withholds(&self, message: &raftpb::Message) -> bool {
        let takes_space = match message.r#type() {
            Kind::MsgApp => !message.entries.is_empty(),
            // A snapshot with `blank_boot` is for a member that has lost its data, and is always
            // sent: that member's disk was replaced, and it cannot report the free space of the new
            // one.
            Kind::MsgSnap => message.blank_boot == 0,
            _ => false,
        };
        takes_space && self.contains(MemberId(message.to))
    }

    /// Resumes all members, because leadership changed: the next leader decides anew.
    pub(crate) fn forget(&mut self) {
        self.members.clear();
    }

    pub(crate) fn check_invariants(&self, is_leader: bool) {
        assert!(is_leader || self.members.is_empty(), "a follower has paused {:?}", self.members);
    }
}
