//! Clusters with a member that runs etcd: from their beginning, or after it has joined. Members
//! learn at different times that it is gone.
//!
//! ```text
//!   start, or etcd joins ── rules, proposals, newcomers as beside etcd ── m2 learns ── m1 learns
//! ```
//!
//! That member has no vote. It only proposes entries in forms that Quorate never writes. In some
//! runs a voter stands in for another member of etcd: it speaks as etcd does, and objects to
//! messages that etcd would take for something else. The oracle `etcd` checks the entries.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{bytes::encode as encode_field, uint64::encode as encode_number};
use quorate_core::ids::{MemberId, RequestId};
use quorate_core::member::{ApplyRules, ReplicaInput, StateInput, ToReplica};
use quorate_core::storage::EntryKind;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{self, MessageType};

use super::driver::{Event, Phase, SECOND, World};
use super::factory::Factory;
use super::observe::{Observation, Observer, Verdict};
use super::plan::Setup;
use super::queue::Class;
use super::rng::{Purpose, Rng, per_mille};

const RUNS: u32 = per_mille(120);
/// When it leaves, and how much later a member may learn of it.
const GONE_AT: (u64, u64) = (SECOND, 40 * SECOND);
const LEARNED_WITHIN: u64 = 5 * SECOND;
/// The member that runs etcd.
const ETCD: MemberId = MemberId(0xe7cd);

/// The member of etcd in the cluster of a seed, if there is one.
pub(super) fn draw(seed: u64) -> Option<Setup> {
    let until = Rng::new(seed, Purpose::Etcd, 1).between(GONE_AT.0, GONE_AT.1);
    Rng::new(seed, Purpose::Etcd, 0).hits(RUNS).then_some(Setup::FromEtcd { until })
}

/// The part of etcd in a run.
#[derive(Default)]
pub(super) struct Etcd {
    /// When its member is gone; 0 before it has come, and no end while it waits for its rules.
    gone_at: u64,
    /// When a member that joins comes, and how long it stays at least.
    joins: Option<(u64, u64)>,
    stand_in: Option<MemberId>,
    /// Whether it has joined. Each member begins its digest anew then, at an entry of its own.
    pub(super) has_joined: bool,
}

impl Etcd {
    pub(super) fn new(setup: &[Setup]) -> Self {
        let mut this = Self::default();
        for setup in setup {
            match *setup {
                Setup::FromEtcd { until } => this.gone_at = until,
                Setup::EtcdJoins { at, rest } => this.joins = Some((at, rest)),
                Setup::EtcdStandIn { node } => this.stand_in = Some(MemberId(node.wrapping_add(1))),
                _ => {}
            }
        }
        this
    }

    /// Whether a member of etcd is in the cluster at some time.
    pub(super) const fn takes_part(&self) -> bool {
        self.gone_at > 0 || self.joins.is_some()
    }

    /// Checks that no member that has joined still waits for the cluster to go back to its rules.
    pub(super) fn check_served(&self) -> Result<(), String> {
        match self.gone_at {
            u64::MAX if self.has_joined => Err("etcd has joined, but the rules stay newer".into()),
            _ => Ok(()),
        }
    }
}

/// An entry without an effect that only etcd writes: the attributes of a member in the old API, or
/// a read that the protobuf library refuses, because it is nested too deeply or has odd fields.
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

impl<F: Factory, O: Observer> World<F, O> {
    /// When a machine learns that no member runs etcd any more.
    fn learns_at(&self, node: usize) -> u64 {
        let mut rng = Rng::new(self.plan.seed, Purpose::Etcd, 2 + node as u64);
        let delay = if self.etcd.gone_at == 0 { 0 } else { rng.below(LEARNED_WITHIN) };
        // A member without data waits for as long as etcd leads.
        let end = if self.etcd.stand_in.is_some() { self.plan.healing() } else { u64::MAX };
        self.etcd.gone_at.saturating_add(delay).min(end)
    }

    /// The members that run etcd, as far as a machine knows.
    pub(super) fn etcd_known(&self, node: usize) -> Vec<MemberId> {
        let stand_in = self.etcd.stand_in.filter(|id| *id != self.nodes[node].id());
        let is_there = self.now() < self.learns_at(node);
        [ETCD].into_iter().chain(stand_in).filter(|_| is_there).collect()
    }

    pub(super) fn schedule_etcd(&mut self) {
        if self.etcd.gone_at > 0 {
            self.tell(&Observation::BeganAsEtcd);
            self.schedule_end_of_etcd();
        }
        if self.etcd.takes_part() {
            self.queue.push(SECOND, Class::Machine, Event::Etcd);
        }
    }

    fn schedule_end_of_etcd(&mut self) {
        for node in 0..self.nodes.len() {
            self.queue.push(self.learns_at(node), Class::Machine, Event::EtcdNews(node));
        }
    }

    pub(super) fn learn_of_etcd(&mut self, node: usize) {
        if self.nodes[node].is_up() {
            let members = self.etcd_known(node);
            self.give_replica(node, ReplicaInput::EtcdMembers { members: members.clone() });
            self.give_state(node, StateInput::EtcdMembers { members });
        }
    }

    /// Each second the member of etcd joins, proposes an entry or leaves, if that is due.
    pub(super) fn turn_etcd(&mut self) {
        let now = self.now();
        self.queue.push(now + SECOND, Class::Machine, Event::Etcd);
        let Some(leader) = self.leader() else { return };
        let rules = self.nodes[leader].view.as_ref().map(|view| view.facts().apply_rules);
        let is_faulty = self.phase == Phase::Faults;
        match (self.etcd.joins, self.etcd.has_joined, rules) {
            (Some((at, _)), false, Some(ApplyRules::NEWEST)) if at <= now && is_faulty => {
                (self.etcd.has_joined, self.etcd.gone_at) = (true, u64::MAX);
                self.count_fired("etcd-joined");
                (0..self.nodes.len()).for_each(|node| self.learn_of_etcd(node));
            }
            (Some((_, rest)), true, Some(ApplyRules::Etcd)) if self.etcd.gone_at == u64::MAX => {
                self.etcd.gone_at = now.saturating_add(rest).min(u64::MAX - 1);
                self.schedule_end_of_etcd();
            }
            (_, _, Some(ApplyRules::Etcd)) if now < self.etcd.gone_at && is_faulty => {
                let id = RequestId((ETCD.get() << 48) + now / SECOND);
                let data = entry_of_etcd(id);
                let (kind, in_term) = (EntryKind::Normal, self.nodes[leader].role.term);
                let propose = ReplicaInput::FromState(ToReplica::Propose {
                    id,
                    data,
                    kind,
                    in_term,
                    may_forward: false,
                });
                self.give_replica(leader, propose);
            }
            _ => {}
        }
    }

    /// Checks a message that a member's replica sends, if it knows that its receiver runs etcd.
    pub(super) fn check_for_etcd(&mut self, node: usize, message: &raftpb::Message) {
        let is_request = message.request_snapshot != 0 || message.blank_boot != 0;
        if is_request
            && message.r#type() == MessageType::MsgAppResp
            && self.etcd_known(node).contains(&MemberId(message.to))
        {
            let what = format!(
                "member {} asks member {:x} for a snapshot, which etcd takes for a rejection",
                self.nodes[node].id(),
                message.to
            );
            self.object(Verdict::Correctness, "etcd", what);
        }
    }

    /// Makes a proposal of the stand-in look like one of etcd, which names no term. Returns false
    /// if it is lost instead: unlike etcd, the stand-in repeats what an earlier leader has missed.
    pub(super) fn speak_as_etcd(&self, at: usize, message: &mut raftpb::Message) -> bool {
        let (receiver, from) = (&self.nodes[at], MemberId(message.from));
        if message.r#type() != MessageType::MsgProp || Some(from) != self.etcd.stand_in {
            return true;
        }
        if !self.etcd_known(at).contains(&from) {
            let is_news = |input| matches!(input, &ReplicaInput::EtcdMembers { .. });
            return !receiver.replica_inbox.iter().any(is_news);
        }
        let term = std::mem::take(&mut message.term);
        receiver.role.is_leader
            && receiver.role.term.get() == term
            && receiver.replica_inbox.is_empty()
    }
}
