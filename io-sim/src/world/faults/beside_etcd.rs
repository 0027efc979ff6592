//! Clusters with a member that runs etcd: from their beginning, or after it has joined. Members
//! learn at different times that it is gone.
//!
//! ```text
//!   start, or etcd joins ── mixed cluster ── etcd is gone ── m2 learns ── m1 learns
//! ```
//!
//! In a mixed cluster, members apply entries by etcd's rules instead of Quorate's newest, and treat
//! proposals and new members as they must beside etcd. Each does so until it learns that etcd is
//! gone.
//!
//! The member of etcd has no vote. It only proposes entries in forms that Quorate never writes. In
//! some runs a voter stands in for another member of etcd: this *stand-in* speaks as etcd does, and
//! objects to messages that etcd would take for something else. The oracle `etcd` checks the
//! entries.
//!
//! etcd renews leases for as long as raft lets it lead, without asking a quorum. So each heartbeat
//! of the stand-in counts as a renewal of all leases, which the oracle `lease` holds its successors
//! to.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{bytes::encode as encode_field, uint64::encode as encode_number};
use quorate_core::ids::{MemberId, RequestId};
use quorate_core::member::{ApplyRules, ReplicaInput, StateInput, ToReplica};
use quorate_core::storage::EntryKind;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{self, MessageType};

use crate::world::driver::{Event, MILLISECOND, SECOND};
use crate::world::factory::Factory;
use crate::world::member_config::id_base;
use crate::world::node::Node;
use crate::world::observe::{Observation, Sent};
use crate::world::operations::actors::{Action, ActorContext};
use crate::world::plan::{Plan, Setup};
use crate::world::queue::Class;
use crate::world::rng::{Purpose, Rng};
use crate::world::shell_observation::ShellObservation;

/// How long after it has left a member may learn of that.
const LEARNED_WITHIN: u64 = 5 * SECOND;
/// When the stand-in is first cut off. Clients have leases by then.
pub(crate) const FIRST_CUT_AT: u64 = 4 * SECOND;
/// Time between two cuts of the stand-in, in which leases can expire under its successor.
const CUT_INTERVAL: u64 = 7 * SECOND;
/// The member that runs etcd.
const ETCD: MemberId = MemberId(0xe7cd);

/// The part of etcd in a run.
#[derive(Default)]
pub(crate) struct Etcd {
    seed: u64,
    machines: usize,
    /// When faults end.
    healing: u64,
    /// The time at which the member of etcd leaves. It is 0 if none has come yet, and `u64::MAX`
    /// from its joining until the leader has gone back to etcd's apply rules.
    gone_at: u64,
    /// When a member that joins comes, and how long it stays at least.
    joins: Option<(u64, u64)>,
    stand_in: Option<MemberId>,
    /// For how long the stand-in is cut off while it leads, if it is.
    cut_for: Option<u64>,
    next_cut_at: u64,
    /// Whether it is cut off as soon as it leads.
    awaits_cut: bool,
    /// Whether the cluster is founded: a leader has published its attributes through the log.
    is_founded: bool,
    /// The time until which `await_founding` has put off the leaving of etcd.
    kept_until: u64,
    /// Whether it has joined. Each member begins its digest anew then, at an entry of its own.
    pub(crate) has_joined: bool,
}

impl Etcd {
    pub(crate) fn new(plan: &Plan, setup: &[Setup]) -> Self {
        let seed = plan.seed;
        let machines = plan.machines();
        let healing = plan.healing();
        let mut this =
            Self { seed, machines, healing, next_cut_at: FIRST_CUT_AT, ..Self::default() };
        let first_id = id_base(setup) + 1;
        for setup in setup {
            match *setup {
                Setup::FromEtcd { until } => this.gone_at = until,
                Setup::EtcdJoins { at, rest } => this.joins = Some((at, rest)),
                Setup::EtcdStandIn { node } => {
                    this.stand_in = Some(MemberId(node.wrapping_add(first_id)))
                }
                Setup::EtcdCutOff {} => {
                    this.cut_for = Some(3 * plan.shape.election_ms * MILLISECOND)
                }
                _ => {}
            }
        }
        this
    }

    /// Whether a member of etcd is in the cluster at some time.
    pub(crate) const fn takes_part(&self) -> bool {
        self.gone_at > 0 || self.joins.is_some()
    }

    /// Checks that a member of etcd that has joined was served, in the sense that the cluster has
    /// gone back to etcd's apply rules for it. This is not about serving clients.
    pub(crate) fn check_served(&self) -> Result<(), String> {
        match self.gone_at {
            u64::MAX if self.has_joined => Err("etcd has joined, but the rules stay newer".into()),
            _ => Ok(()),
        }
    }

    /// When all machines know that no member runs etcd any more.
    pub(crate) fn forgotten_at(&self) -> u64 {
        (0..self.machines).map(|node| self.learns_at(node)).max().unwrap_or(0)
    }

    /// When a machine learns that no member runs etcd any more.
    fn learns_at(&self, node: usize) -> u64 {
        // Each machine has its own random stream. `plan/implied.rs` uses the streams 0 and 1.
        let mut rng = Rng::new(self.seed, Purpose::Etcd, 2 + node as u64);
        let delay = if self.gone_at == 0 { 0 } else { rng.below(LEARNED_WITHIN) };
        self.gone_at.saturating_add(delay).min(self.latest_end())
    }

    /// A stand-in ends with the faults: a member without data waits for as long as etcd leads.
    fn latest_end(&self) -> u64 {
        if self.stand_in.is_some() { self.healing.max(self.kept_until) } else { u64::MAX }
    }

    /// The members that run etcd, as far as the member `id` on a machine knows.
    pub(crate) fn known_to(&self, now: u64, node: usize, id: MemberId) -> Vec<MemberId> {
        let stand_in = self.stand_in.filter(|stand_in| *stand_in != id && now < self.healing);
        [ETCD].into_iter().chain(stand_in).filter(|_| now < self.learns_at(node)).collect()
    }

    /// The actions at the beginning of a run.
    pub(crate) fn begin(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.gone_at > 0 {
            actions.push(Action::Tell(Observation::BeganAsEtcd));
            actions.extend(self.schedule_end());
        }
        actions.extend(self.takes_part().then_some(Action::Schedule(
            SECOND,
            Class::Machine,
            Event::Etcd,
        )));
        actions
    }

    fn schedule_end(&self) -> impl Iterator<Item = Action> {
        let news =
            |node| Action::Schedule(self.learns_at(node), Class::Machine, Event::EtcdNews(node));
        (0..self.machines).map(news)
    }

    /// Tells a running member who runs etcd.
    pub(crate) fn news<F: Factory>(&self, now: u64, node: usize, member: &Node<F>) -> Vec<Action> {
        let members = self.known_to(now, node, member.id());
        let to_replica =
            Action::ToReplica(node, ReplicaInput::EtcdMembers { members: members.clone() });
        let to_state = Action::ToState(node, StateInput::EtcdMembers { members });
        if member.is_up() { vec![to_replica, to_state] } else { Vec::new() }
    }

    /// Each second the member of etcd joins, proposes an entry or leaves, if that is due.
    pub(crate) fn turn<F: Factory>(&mut self, site: &ActorContext<'_, F>) -> Vec<Action> {
        let ActorContext { now, has_faults, leader, ref nodes } = *site;
        let mut actions = vec![Action::Schedule(now + SECOND, Class::Machine, Event::Etcd)];
        actions.extend(self.await_founding(now, leader.map(|leader| &nodes[leader])));
        let Some(leader) = leader else { return actions };
        actions.extend(self.prepare_cut(now, leader));
        let rules = nodes[leader].view.as_ref().map(|view| view.facts().apply_rules);
        match (self.joins, self.has_joined, rules) {
            (Some((at, _)), false, Some(ApplyRules::NEWEST)) if at <= now && has_faults => {
                self.has_joined = true;
                self.gone_at = u64::MAX;
                actions.push(Action::Count("etcd-joined"));
                actions.extend((0..).zip(&**nodes).flat_map(|(node, it)| self.news(now, node, it)));
            }
            (Some((_, rest)), true, Some(ApplyRules::Etcd)) if self.gone_at == u64::MAX => {
                self.gone_at = now.saturating_add(rest).min(u64::MAX - 1);
                actions.extend(self.schedule_end());
            }
            (_, _, Some(ApplyRules::Etcd)) if now < self.gone_at && has_faults => {
                let id = RequestId((ETCD.get() << 48) + now / SECOND);
                let data = entry_of_etcd(id);
                let kind = EntryKind::Normal;
                let in_term = nodes[leader].role.term;
                let propose = ToReplica::Propose { id, data, kind, in_term, may_forward: false };
                actions.push(Action::ToReplica(leader, ReplicaInput::FromState(propose)));
            }
            _ => {}
        }
        actions
    }

    /// Puts off the leaving of etcd by a second, until the next call of `turn`, if it is due before
    /// the cluster is founded: only a working cluster can remove a member. Schedules anew when the
    /// machines learn that etcd is gone.
    fn await_founding<F: Factory>(&mut self, now: u64, leader: Option<&Node<F>>) -> Vec<Action> {
        let facts = leader.and_then(|leader| leader.view.as_ref()).map(|view| view.facts());
        self.is_founded |= facts.is_some_and(|facts| facts.is_published);
        if self.is_founded || !(1..now + SECOND).contains(&self.gone_at.min(self.latest_end())) {
            return Vec::new();
        }
        self.gone_at = now + SECOND;
        self.kept_until = now + SECOND;
        let ends_stand_in = (now..now + SECOND).contains(&self.healing);
        let news = |node| Action::Schedule(self.healing, Class::Machine, Event::EtcdNews(node));
        (0..self.machines).filter(|_| ends_stand_in).map(news).chain(self.schedule_end()).collect()
    }

    /// The stand-in, while all members know that it runs etcd.
    fn known_stand_in(&self, now: u64) -> Option<MemberId> {
        self.stand_in.filter(|_| now < self.gone_at.min(self.healing))
    }

    /// Asks the leader to hand over to the stand-in, if its next cut is due.
    fn prepare_cut(&mut self, now: u64, leader: usize) -> Option<Action> {
        let is_due = self.cut_for.is_some() && self.next_cut_at <= now;
        let to = Some(self.known_stand_in(now).filter(|_| is_due)?);
        self.awaits_cut = true;
        Some(Action::ToReplica(leader, ReplicaInput::TransferLeader { to, why: "a test" }))
    }

    /// Renews all leases, if the message shows that the stand-in believes that it leads. A cut
    /// comes with the first answers of its term, because raft then takes longest to notice it.
    pub(crate) fn follow_sent(&mut self, now: u64, node: usize, sent: Sent) -> Vec<Action> {
        if sent.kind != MessageType::MsgHeartbeat || Some(sent.from) != self.known_stand_in(now) {
            return Vec::new();
        }
        let mut actions = vec![Action::TellShell(ShellObservation::EtcdRenews { term: sent.term })];
        let is_answered = sent.commit.get() > 0;
        if let Some(rest) = self.cut_for.filter(|_| self.awaits_cut && is_answered) {
            self.awaits_cut = false;
            self.next_cut_at = now + CUT_INTERVAL;
            actions.push(Action::Count("etcd-cut-off"));
            actions.push(Action::CutOff(node, rest.min(self.healing - now)));
        }
        actions
    }

    /// Checks a message of the member `id`, if that knows that the receiver runs etcd.
    pub(crate) fn check(
        &self,
        now: u64,
        node: usize,
        id: MemberId,
        sent: &raftpb::Message,
    ) -> Option<Action> {
        let is_request = sent.request_snapshot != 0 || sent.blank_boot != 0;
        let to = MemberId(sent.to);
        let is_harmful = is_request
            && sent.r#type() == MessageType::MsgAppResp
            && self.known_to(now, node, id).contains(&to);
        let harm = "which etcd takes for a rejection";
        let what = || format!("member {id} asks member {to} for a snapshot, {harm}");
        is_harmful.then(|| Action::Object("etcd", what()))
    }

    /// Makes a proposal of the stand-in look like one of etcd, by erasing its term. `at` is the
    /// receiver's machine. Returns false if the message must be dropped instead.
    ///
    /// Unlike etcd, the stand-in repeats a proposal that an earlier leader has missed, and without
    /// its term the first copy could be accepted as well. So a disguised proposal is delivered only
    /// to the leader of the term that it named.
    pub(crate) fn disguise<F: Factory>(
        &self,
        now: u64,
        at: usize,
        receiver: &Node<F>,
        message: &mut raftpb::Message,
    ) -> bool {
        let from = MemberId(message.from);
        if message.r#type() != MessageType::MsgProp || Some(from) != self.stand_in {
            return true;
        }
        if !self.known_to(now, at, receiver.id()).contains(&from) {
            // The receiver takes the sender for Quorate, so the term stays. News of etcd's members
            // in its inbox could change that view before it handles the proposal.
            let is_news = |input| matches!(input, &ReplicaInput::EtcdMembers { .. });
            return !receiver.replica_inbox.iter().any(is_news);
        }
        let term = std::mem::take(&mut message.term);
        // The receiver must still lead when it handles the proposal. Inputs that `can_wait` only
        // report applied entries; any other input in its inbox might depose it first.
        let can_wait = |input: &_| matches!(input, ReplicaInput::FromState(it) if it.can_wait());
        receiver.role.is_leader
            && receiver.role.term.get() == term
            && receiver.replica_inbox.iter().all(can_wait)
    }
}

/// An entry without an effect that only etcd writes: the attributes of a member in the old API, or
/// a read that the protobuf library refuses, because it is nested too deeply or has odd fields.
///
/// The fields 6, 1202 and 100 are `txn`, `auth_role_get` and `header` of `InternalRaftRequest`.
fn entry_of_etcd(id: RequestId) -> Bytes {
    let field = |number, content: Vec<u8>| {
        let mut field = Vec::new();
        encode_field(number, &content, &mut field);
        field
    };
    let header = pb::RequestHeader { id: id.get(), ..pb::RequestHeader::default() };
    let read = match id.get() % 3 {
        0 => {
            let mut entry = Vec::new();
            encode_number(1, &id.get(), &mut entry);
            let texts = ["PUT", &format!("/0/members/{ETCD}/attributes"), r#"{"name":"etcd"}"#];
            entry.extend((2..).zip(texts).flat_map(|(number, text)| field(number, text.into())));
            return entry.into();
        }
        1 => {
            let compare = pb::Compare { key: "k".into(), ..pb::Compare::default() }.encode_to_vec();
            let nest = |inner| [field(1, compare.clone()), field(2, field(4, inner))].concat();
            field(6, (0..60).fold(Vec::new(), |inner, _| nest(inner)))
        }
        // A role's name that is no UTF-8, and its field again as two numbers and as a group.
        _ => field(1202, [&field(1, vec![0xff])[..], b"\x08\x01\x0dabcd\x0b\x0c"].concat()),
    };
    [read, field(100, header.encode_to_vec())].concat().into()
}
