//! Decides whether a member may exchange messages with members that run etcd.

use core::sync::atomic::{AtomicBool, Ordering};

use quorate_proto::raftpb::{Message, MessageType};

/// Stays closed until all members apply entries as etcd does. The threads of a transport share it.
#[derive(Debug, Default)]
pub struct EtcdGate {
    has_later_leader: AtomicBool,
}

impl EtcdGate {
    /// Notes a message from an etcd member, and opens the gate if the sender is a leader that this
    /// member does not know. Such a leader joined after this member's last applied entry, and got
    /// its log and its votes from members that already apply entries as etcd does. Only that leader
    /// can send this member the entry that changes the rules.
    pub fn note_message(&self, message: &Message, is_sender_known: bool) {
        let leads = matches!(message.r#type(), MessageType::MsgHeartbeat | MessageType::MsgApp);
        if leads && !is_sender_known {
            self.has_later_leader.store(true, Ordering::Relaxed);
        }
    }

    /// Whether messages may pass, given [`knows_etcd_rules`](super::Facts::knows_etcd_rules) of the
    /// newest view.
    pub fn is_open(&self, knows_etcd_rules: bool) -> bool {
        knows_etcd_rules || self.has_later_leader.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_leader_opens_the_gate_of_a_member_with_older_rules() {
        let message = |kind: MessageType| Message { r#type: kind as i32, ..Message::default() };
        let gate = EtcdGate::default();
        gate.note_message(&message(MessageType::MsgHeartbeat), true);
        gate.note_message(&message(MessageType::MsgVote), false);
        assert!(gate.is_open(true) && !gate.is_open(false));
        gate.note_message(&message(MessageType::MsgHeartbeat), false);
        assert!(gate.is_open(false));
    }
}
