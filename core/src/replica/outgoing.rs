//! Passes Raft's outgoing messages to the *shell*, the code that does the member's I/O.

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::MemberId;

impl Replica {
    /// Sends raft's messages, each as soon as the disk allows it.
    pub(super) fn send_when_durable(&mut self, messages: Vec<raftpb::Message>) {
        for mut message in messages {
            if self.paused.withholds(&message) {
                continue;
            }
            self.write_hints(&mut message);
            if let Some(message) = self.unsynced.hold(message) {
                self.send(message);
            }
        }
    }

    pub(super) fn send(&mut self, message: raftpb::Message) {
        if message.r#type() == MessageType::MsgVote {
            self.node.note_votes_asked(message.term);
        }
        if message.r#type() == MessageType::MsgProp && !message.reject {
            self.note_forwarded(message.entries.len());
        }
        let to = MemberId(message.to);
        match self.pinned.output(to, Box::new(message)) {
            Some(output) => self.outputs.push_back(output),
            None => self.node.handle_snapshot_sent(to, false),
        }
    }
}
