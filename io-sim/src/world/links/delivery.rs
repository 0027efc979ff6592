//! Delivers messages between members, and the snapshots that follow `MsgSnap` messages.
//!
//! A message reaches only a URL that its sender's address book has.
//!
//! A snapshot is copied when it is sent. Its transfer takes time and may fail; then it waits at the
//! receiver until the replica installs it. The sender learns the result.

use quorate_core::disk_budget::Work;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::peer::{Class as MessageClass, Message};
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb;

use super::network::{Fate, Place};
use crate::world::driver::{Event, MILLISECOND, Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::node::Node;
use crate::world::observations::troubles::Trouble;
use crate::world::observe::Observer;
use crate::world::queue::Class;
use crate::world::table::Content;

/// A message on its way; members are given by number.
#[derive(Clone)]
pub(crate) struct MessageInFlight {
    from: usize,
    to: usize,
    /// The member at which it arrives: `to`, unless it is misdelivered.
    at: usize,
    /// The sender's ID, and when its log was created. Its machine may have another disk by now.
    sender: (MemberId, u64),
    connection: u32,
    message: PeerMessage,
    /// A duplicate, of which the sender does not know.
    is_copy: bool,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Sends a message to another member. A `MsgSnap` is sent only with its snapshot.
    pub(crate) fn send(
        &mut self,
        from: usize,
        to: MemberId,
        message: PeerMessage,
        snapshot: Option<Content>,
    ) {
        let receiver = to;
        let Some(to) = self.route(from, to) else {
            self.note_lost(from, to, &message);
            if message.message.as_ref().map(MessageClass::of) == Some(MessageClass::Snapshot) {
                self.learn(from, MILLISECOND, ReplicaInput::SnapshotSent { to, delivered: false });
            }
            return self.learn(from, 10 * MILLISECOND, ReplicaInput::Unreachable { to });
        };
        let Some(body) = &message.message else { return };
        let class = MessageClass::of(body);
        let now = self.queue.now();
        let places = (Place::Member(from), Place::Member(to));
        if class == MessageClass::Snapshot && snapshot.is_none() {
            return self.fail_snapshot(from, &message);
        }
        let reordered = self.network.counts.reordered;
        let fate = self.network.send(now, places.0, places.1, class as usize);
        match fate {
            Fate::Lost | Fate::Arrives { astray: Some(_), .. } => {
                self.note_lost(from, receiver, &message);
            }
            Fate::Arrives { at, .. } if self.network.counts.reordered > reordered => {
                self.trouble(from, Trouble::LostMessage(receiver), at);
            }
            Fate::Arrives { at, .. } => self.note_message(from, to, at),
        }
        match fate {
            Fate::Lost if class == MessageClass::Snapshot => self.fail_snapshot(from, &message),
            Fate::Lost => {
                let to = self.nodes[to].config.member;
                self.learn(from, 10 * MILLISECOND, ReplicaInput::Unreachable { to });
            }
            Fate::Arrives { at, again, connection, astray } => {
                let at_node = astray.filter(|_| snapshot.is_none()).unwrap_or(to);
                let is_copy = false;
                let Node { config, host, .. } = &self.nodes[from];
                let sender = (config.member, host.files.created_at);
                let transit = |message| MessageInFlight {
                    sender,
                    from,
                    to,
                    at: at_node,
                    connection,
                    message,
                    is_copy,
                };
                if let Some(content) = snapshot {
                    return self.send_snapshot(at, transit(message), content);
                }
                if let Some(again) = again.filter(|_| !is_proposal(&message)) {
                    let event = Event::Arrive(transit(message.clone()));
                    self.queue.push(again, Class::Network, event);
                }
                self.queue.push(at, Class::Network, Event::Arrive(transit(message)));
            }
        }
    }

    fn note_lost(&mut self, from: usize, to: MemberId, message: &PeerMessage) {
        self.trouble(from, Trouble::LostMessage(to), 0);
        let waiter = match message.message {
            Some(Message::ChangeRefusal(_)) => self.machine_of(to),
            _ => is_proposal(message).then_some(from),
        };
        waiter.inspect(|node| self.trouble(*node, Trouble::LostProposal, 0));
    }

    /// The machine at which a connection to that member ends. The sender tries each URL in turn.
    fn route(&self, from: usize, to: MemberId) -> Option<usize> {
        let sender = &self.nodes[from];
        let is_it = |at: &usize| {
            let config = &self.nodes[*at].config;
            (config.cluster, config.member) == (sender.config.cluster, to)
        };
        let all = sender.host.routes_to(to).filter_map(|url| self.machine_with(url)).filter(is_it);
        let first = all.min_by_key(|at| !self.nodes[*at].is_up() || !self.is_linked(from, *at));
        first.filter(|_| sender.host.speaks_to(to))
    }

    pub(crate) fn learn(&mut self, node: usize, rest: u64, input: ReplicaInput) {
        let event = Event::Learn(node, self.nodes[node].boot, input);
        self.queue.push(self.queue.now() + rest, Class::Network, event);
    }

    fn fail_snapshot(&mut self, from: usize, message: &PeerMessage) {
        let to = receiver_of(message);
        let input = ReplicaInput::SnapshotSent { to, delivered: false };
        self.trouble(from, Trouble::LostMessage(to), self.now() + 50 * MILLISECOND);
        self.learn(from, 50 * MILLISECOND, input);
    }

    /// Sends a snapshot. It takes a millisecond per hundred rows, and may fail, arrive late, or
    /// twice.
    fn send_snapshot(&mut self, at: u64, transit: MessageInFlight, content: Content) {
        let fault_profile = self.plan.fault_profile;
        let rng = &mut self.nodes[transit.from].rng;
        let transfer = content.rows() as u64 * 10_000 + rng.below(200 * MILLISECOND);
        if rng.hits(fault_profile.image_cut as u32) {
            self.count_fired("snapshot-cut");
            return self.fail_snapshot(transit.from, &transit.message);
        }
        let mut ends_at = at + transfer;
        if self.phase == Phase::Faults {
            let healing = self.plan.healing();
            let left = healing.saturating_sub(self.queue.now());
            let rng = &mut self.nodes[transit.from].rng;
            let is_late = rng.hits(fault_profile.image_late as u32);
            let is_double = rng.hits(fault_profile.image_twice as u32);
            if is_late {
                // A longer delay would lose the snapshot, and its receiver would never see it late.
                ends_at += rng.below(left.clamp(1, 20 * SECOND));
                self.count_fired("snapshot-late");
            }
            if is_double {
                self.send_copy(ends_at - at, &transit, &content);
            }
            // The network may hold a snapshot beyond the healing, which breaks its connection. The
            // sender must learn that soon, because it sends no other snapshot until then.
            ends_at = ends_at.min(healing + transfer);
        }
        self.trouble(transit.to, Trouble::Snapshot, ends_at);
        let event = Event::ArriveSnapshot(Box::new((transit, content)));
        self.queue.push(ends_at, Class::Network, event);
    }

    /// Sends a duplicate of a snapshot, slightly earlier or later, without the sender's knowledge.
    fn send_copy(&mut self, rest: u64, transit: &MessageInFlight, content: &Content) {
        let a = Place::Member(transit.from);
        let b = Place::Member(transit.to);
        let fate = self.network.send(self.queue.now(), a, b, MessageClass::Snapshot as usize);
        let Fate::Arrives { at, connection, .. } = fate else { return };
        let rest = rest / 2 + self.nodes[transit.from].rng.below(rest.max(SECOND));
        let copy = MessageInFlight { connection, is_copy: true, ..transit.clone() };
        let event = Event::ArriveSnapshot(Box::new((copy, content.clone())));
        self.queue.push(at + rest, Class::Network, event);
        self.count_fired("snapshot-twice");
    }

    pub(crate) fn arrive(&mut self, transit: MessageInFlight, snapshot: Option<Content>) {
        let MessageInFlight { from, to, at, sender, connection, message, is_copy } = transit;
        let a = Place::Member(from);
        let b = Place::Member(to);
        let arrives = self.network.arrive(a, b, connection) && self.nodes[at].is_up();
        let kind = match &message.message {
            Some(Message::Raft(raft)) => Some(raft.r#type()),
            _ => None,
        };
        let is_whole = arrives && self.accepts(at, from, sender.0) && !self.withholds(at, kind);
        if let Some(content) = snapshot {
            let delivered = is_whole && self.stage(at, &message, content);
            if !is_copy && delivered {
                let to = receiver_of(&message);
                self.learn(from, MILLISECOND, ReplicaInput::SnapshotSent { to, delivered });
            } else if !is_copy {
                self.fail_snapshot(from, &message);
            }
            if !delivered {
                return;
            }
        }
        if !is_whole {
            return self.note_lost(from, self.nodes[to].config.member, &message);
        }
        self.refuse_falsely(at, from);
        self.note_taken(at, from, kind);
        let origin = from;
        let (from, created_at) = sender;
        self.nodes[at].host.files.senders.entry(from).or_insert(created_at);
        let Some(message) = message.message else { return };
        match StateInput::from_peer(from, message) {
            // The transport refuses a member's own messages.
            Ok(_) if from == self.nodes[at].config.member => {}
            Ok(input) => self.give_state(at, input),
            Err(mut message) => {
                if self.etcd.disguise(self.now(), at, &self.nodes[at], &mut message) {
                    self.give_replica(at, ReplicaInput::Peer { from, message });
                } else {
                    let message = PeerMessage { message: Some(Message::Raft(message)) };
                    self.note_lost(origin, self.nodes[at].id(), &message);
                }
            }
        }
    }

    /// Whether the member on `at` takes messages of `sender` on its connection from `from`.
    pub(crate) fn accepts(&mut self, at: usize, from: usize, sender: MemberId) -> bool {
        self.greet(at, from);
        self.nodes[at].host.greeted.contains(&from)
            && self.nodes[at].config.cluster == self.nodes[from].config.cluster
            && !self.rejects_as_removed(at, from, sender)
            && self.nodes[at].host.admits(sender)
    }

    /// Keeps a received snapshot until the replica installs it. Returns false if there are too
    /// many, or if it does not fit on the disk.
    fn stage(&mut self, node: usize, message: &PeerMessage, content: Content) -> bool {
        let Some(Message::Raft(raft)) = &message.message else { return false };
        let snapshot = raft.snapshot.as_ref();
        let Some(meta) = snapshot.and_then(|s| s.metadata.as_ref()) else { return false };
        if !self.write_work(node, Work::IncomingSnapshot, content.bytes())
            || !self.admits_snapshot(node, LogIndex(meta.index), content.revision())
        {
            return false;
        }
        let Node { disk, applied, .. } = &mut self.nodes[node];
        disk.stage(applied.index, LogIndex(meta.index), content)
    }
}

/// The member that a message of raft names as its receiver.
fn receiver_of(message: &PeerMessage) -> MemberId {
    let Some(Message::Raft(raft)) = &message.message else { return MemberId(0) };
    MemberId(raft.to)
}

/// Whether the message is a proposal or a membership request. A duplicate would be proposed twice.
/// Real streams never duplicate a message, and no other message needs that guarantee.
fn is_proposal(message: &PeerMessage) -> bool {
    match &message.message {
        Some(Message::Raft(raft)) => raft.r#type() == raftpb::MessageType::MsgProp,
        Some(Message::ChangeRequest(_)) => true,
        _ => false,
    }
}
