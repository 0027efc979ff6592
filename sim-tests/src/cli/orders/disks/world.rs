//! The simulated world of the search for disk losses: three hosts, their network and their clock.
//! It also checks the invariants of the cluster.
//!
//! Messages arrive in the order in which they were sent. When none is left, the next timer fires.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost::Message as _;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::in_memory::Packet;
use quorate_core::lifecycle::Input;
use quorate_core::member::{Facts, ReplicaInput};
use quorate_core::peer::Message;
use quorate_core::storage::{Entry, HardState};
use quorate_core::time::{Duration, Time};
use quorate_core::{Machine, Request};
use quorate_proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use quorate_proto::raftpb::MessageType;
use quorate_sim_tests::failure::Found;

use super::excuse::{Excuse, LostPromises, end_of};
use super::host::{Directory, Host};
use crate::cli::orders::ids::{MEMBERS, id_of, number_of, slot};
use crate::cli::orders::member::describe;
use crate::cli::orders::search::{Violation, require};

/// A run with more steps than this counts as endless.
const STEPS_MAX: usize = 10_000;

enum Content {
    /// A message, and the greeting (the sender's IDs, URLs and history) that opens its connection.
    Packet(Box<Packet>, Box<Input>),
    /// The outcome of a question that the receiver has asked about the sender's cluster.
    Answer(Box<Input>),
    /// Whether a snapshot that the receiver has sent was delivered.
    SnapshotSent { delivered: bool },
}

struct Delivery {
    from: u64,
    to: u64,
    /// Whether the sender had an entry of a leader.
    has_data: bool,
    content: Content,
}

#[derive(Default)]
pub(super) struct World {
    now: Time,
    hosts: [Host; 3],
    network: VecDeque<Delivery>,
    broken: Vec<[u64; 2]>,
    /// The states of each directory after the empty one, up to the present one.
    copies: [Vec<Directory>; 3],
    /// For each member that has lost its disk: what that disk had promised.
    forgotten: [Option<LostPromises>; 3],
    led_terms: BTreeSet<Term>,
    committed: BTreeMap<LogIndex, Entry>,
    /// For each step: its member, and the number of earlier states that its directory had.
    pub(super) turns: Vec<(u64, usize)>,
    /// The step before which time and messages stop.
    pub(super) pauses_at: Option<usize>,
    /// Whether a disk has lost a committed write.
    pub(super) has_lost_write: bool,
    trace: Option<Vec<String>>,
}

/// What a directory promises to other members. Two states with the same promises count as one.
fn promises(directory: &Directory) -> impl PartialEq + use<> {
    let HardState { term, vote, .. } = directory.disk.log.hard_state;
    (term, vote, end_of(&directory.disk.log), directory.is_first_log)
}

impl World {
    pub(super) fn traced() -> Self {
        Self { trace: Some(Vec::new()), ..Self::default() }
    }

    pub(super) fn into_trace(self) -> Vec<String> {
        self.trace.unwrap_or_default()
    }

    fn note(&mut self, sign: char, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!(
                "{:>6} ms {sign} {}",
                self.now.since(Time::ZERO).as_millis(),
                text()
            ));
        }
    }

    /// The documented reason, if there is one, why a broken invariant in this run is no violation.
    pub(super) fn excuse(&self) -> Option<Excuse> {
        self.forgotten.iter().flatten().find_map(|it| it.excuse)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pauses_at == Some(self.turns.len())
    }

    /// The member that leads in the newest term.
    pub(super) fn leader(&self) -> Option<&Facts> {
        let leaders = self.hosts.iter().filter_map(Host::facts).filter(|it| it.role.is_leader);
        leaders.max_by_key(|it| it.role.term)
    }

    /// Whether all members serve under one leader, and have applied all that was ever committed.
    pub(super) fn has_converged(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let follows = |it: &Facts| {
            (it.role.term, it.role.leader) == (leader.role.term, leader.role.leader)
                && Some(&it.applied) == self.committed.keys().next_back()
                && it.is_published
                && !it.is_fenced
        };
        self.hosts.iter().all(|host| host.facts().is_some_and(follows))
    }

    /// Breaks these links, and mends all others.
    pub(super) fn break_links(&mut self, links: Vec<[u64; 2]>) {
        self.note(' ', || format!("-- broken links: {links:?}"));
        self.broken = links;
    }

    pub(super) fn cut_off(&mut self, member: u64) {
        let others = MEMBERS.into_iter().filter(|other| *other != member);
        self.break_links(others.map(|other| [member, other]).collect());
    }

    fn is_linked(&self, one: u64, other: u64) -> bool {
        !self.broken.contains(&[one, other]) && !self.broken.contains(&[other, one])
    }

    pub(super) fn start(&mut self, member: u64) -> Result<(), Violation> {
        self.note(' ', || format!("member {member} starts"));
        self.hosts[slot(member)].start(self.now, member)?;
        self.drain(member)
    }

    /// Ends a process, and puts an earlier state on its disk. Its messages still arrive.
    pub(super) fn lose_disk(&mut self, member: u64, copy: usize) {
        let copy = copy.checked_sub(1).map(|at| self.copies[slot(member)][at].clone());
        let kept = copy.as_ref().map(|it| &it.disk.log);
        self.note('*', || match kept.map(|log| (log.hard_state.term, end_of(log).1)) {
            Some((term, index)) => {
                format!("member {member} is rolled back to term {term} and entry {index}")
            }
            None => format!("member {member} is emptied"),
        });
        let lost = &self.hosts[slot(member)].directory.disk.log;
        self.has_lost_write = lost.entries.iter().any(|entry| {
            self.committed.contains_key(&entry.index)
                && kept.is_none_or(|log| !log.entries.contains(entry))
                && InternalRaftRequest::decode(entry.data.clone()).is_ok_and(|it| it.put.is_some())
        });
        self.forgotten[slot(member)] = Some(LostPromises::new(lost, kept));
        self.hosts[slot(member)].replace(copy.unwrap_or_default());
        self.hosts.iter_mut().for_each(|host| _ = host.greeted_by.remove(&member));
        for delivery in std::mem::take(&mut self.network) {
            match delivery.content {
                _ if delivery.to != member => self.network.push_back(delivery),
                Content::Packet(packet, _) => self.report_snapshot(&packet, false),
                Content::Answer(_) | Content::SnapshotSent { .. } => {}
            }
        }
    }

    /// A client puts a key at each member that leads.
    pub(super) fn write(&mut self) -> Result<(), Violation> {
        self.note(' ', || "-- each leader gets a write".into());
        for member in MEMBERS {
            let shell = self.hosts[slot(member)].shell(self.now);
            if let Some(shell) = shell.filter(|it| it.view().facts().role.is_leader) {
                shell
                    .request(Request::Put(PutRequest { key: "k".into(), ..PutRequest::default() }));
                self.drain(member)?;
            }
        }
        Ok(())
    }

    /// The leader transfers its leadership, as it does before a shutdown.
    pub(super) fn hand_over(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.leader().map(|it| number_of(it.member.get())) else {
            return Err(Violation {
                found: Found::Stuck,
                text: "the founders elect nobody".into(),
            });
        };
        self.note(' ', || format!("-- member {leader} hands over"));
        self.tell_replica(leader, ReplicaInput::TransferLeader { to: None, why: "a test" });
        self.drain(leader)
    }

    fn tell_replica(&mut self, member: u64, input: ReplicaInput) {
        if let Some(shell) = self.hosts[slot(member)].shell(self.now) {
            shell.replica.handle(self.now, input);
        }
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Result<(), Violation> {
        self.run_until(time, |_| false)
    }

    /// Takes steps for that time, or until the network is empty and the goal is reached.
    pub(super) fn run_until(
        &mut self,
        time: Duration,
        is_reached: fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end = self.now + time;
        while !self.is_paused() {
            let member = if let Some(delivery) = self.network.pop_front() {
                let to = delivery.to;
                self.greet(&delivery)?;
                self.deliver(delivery);
                to
            } else if is_reached(self) {
                break;
            } else if let Some((at, member)) = self.next_timer().filter(|(at, _)| *at <= end) {
                self.now = self.now.max(at);
                self.hosts[slot(member)].handle_timeout(self.now);
                member
            } else {
                self.now = end;
                break;
            };
            self.turns.push((member, self.copies[slot(member)].len()));
            self.drain(member)?;
            if self.turns.len() > STEPS_MAX {
                return Err(Violation { found: Found::Stuck, text: "the run never ends".into() });
            }
        }
        Ok(())
    }

    fn next_timer(&self) -> Option<(Time, u64)> {
        self.hosts.iter().zip(MEMBERS).filter_map(|(host, it)| Some((host.timer()?, it))).min()
    }

    /// A connection's greeting comes before its first message.
    fn greet(&mut self, delivery: &Delivery) -> Result<(), Violation> {
        if let Content::Packet(_, greeting) = &delivery.content
            && let host = &mut self.hosts[slot(delivery.to)]
            && host.greeted_by.insert(delivery.from)
        {
            host.handle(self.now, Input::clone(greeting));
            self.drain(delivery.to)?;
        }
        Ok(())
    }

    fn deliver(&mut self, Delivery { from, to, has_data, content }: Delivery) {
        let is_heard = match content {
            Content::Packet(packet, _) => self.deliver_packet(from, to, *packet),
            Content::Answer(answer) => {
                let is_answered = matches!(*answer, Input::Answered { outcome: Ok(_), .. });
                let what = if is_answered { "an answer" } else { "no answer" };
                self.note(' ', || format!("member {to} gets {what} from {from}"));
                self.hosts[slot(to)].handle(self.now, *answer);
                is_answered
            }
            Content::SnapshotSent { delivered } => {
                self.tell_replica(to, ReplicaInput::SnapshotSent { to: id_of(from), delivered });
                false
            }
        };
        if is_heard && has_data {
            self.forgotten[slot(to)].iter_mut().for_each(LostPromises::note_peer_with_data);
        }
    }

    /// Returns whether the receiver takes the message.
    fn deliver_packet(&mut self, from: u64, to: u64, packet: Packet) -> bool {
        let is_admitted = self.hosts[slot(to)].admits(from);
        self.report_snapshot(&packet, is_admitted);
        if !is_admitted {
            return false;
        }
        if let Message::Raft(message) = &packet.message {
            self.note(' ', || format!("member {to} hears from {from}: {}", describe(message)));
            self.forgotten[slot(to)].iter_mut().for_each(|it| it.note_received(message));
        }
        if let Some(shell) = self.hosts[slot(to)].shell(self.now) {
            shell.deliver(packet.from, packet.message, packet.snapshot);
        }
        true
    }

    fn report_snapshot(&mut self, packet: &Packet, delivered: bool) {
        if packet.snapshot.is_some() {
            let [sender, receiver] = [packet.from, packet.to].map(|id| number_of(id.get()));
            self.send(receiver, sender, Content::SnapshotSent { delivered });
        }
    }

    fn send(&mut self, from: u64, to: u64, content: Content) {
        let has_data = self.hosts[slot(from)].directory.disk.log.has_data();
        self.network.push_back(Delivery { from, to, has_data, content });
    }

    /// Ends a member's step: sends its messages, copies its directory, and checks the invariants.
    fn drain(&mut self, member: u64) -> Result<(), Violation> {
        let effects = self.hosts[slot(member)].drain(self.now)?;
        for peer in effects.asked {
            let host = self.is_linked(member, peer).then(|| &self.hosts[slot(peer)]);
            let answer = Host::ask(host, peer, member);
            self.send(peer, member, Content::Answer(answer.into()));
        }
        effects.packets.into_iter().for_each(|packet| self.send_packet(member, packet));
        let host = &self.hosts[slot(member)];
        let copies = &mut self.copies[slot(member)];
        let Some(facts) = host.facts() else { return Ok(()) };
        if copies.last().is_none_or(|last| promises(last) != promises(&host.directory)) {
            copies.push(host.directory.clone());
        }
        for term in effects.elected_in {
            require(self.led_terms.insert(term), || {
                format!("member {member} is a second leader in term {term}")
            })?;
        }
        for entry in host.directory.disk.log.entries.iter().filter(|it| it.index <= facts.applied) {
            let committed = self.committed.entry(entry.index).or_insert_with(|| entry.clone());
            require(committed == entry, || {
                format!("member {member} has another entry {} than was committed", entry.index)
            })?;
        }
        Ok(())
    }

    fn send_packet(&mut self, from: u64, packet: Packet) {
        let to = number_of(packet.to.get());
        if !self.is_linked(from, to) || !self.hosts[slot(from)].speaks_to(to) {
            return self.report_snapshot(&packet, false);
        }
        if let (Message::Raft(message), Some(forgotten)) =
            (&packet.message, &mut self.forgotten[slot(from)])
        {
            let candidate = if message.r#type() == MessageType::MsgVote { from } else { to };
            forgotten.note_sent(message, end_of(&self.hosts[slot(candidate)].directory.disk.log));
        }
        let greeting = self.hosts[slot(from)].greeting().expect("the sender is open");
        self.send(from, to, Content::Packet(packet.into(), greeting.into()));
    }
}
