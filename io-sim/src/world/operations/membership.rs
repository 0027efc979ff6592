//! The membership as the simulator knows it: which machine runs which member, and which machines
//! may be lost without losing the quorum.
//!
//! ```text
//!   newest member list of any member --+--> possible memberships: with and without each
//!   unconfirmed changes              --'    unconfirmed change --majority left in each?--> spare
//! ```
//!
//! A change whose answer was lost may be applied at any later time, so a machine may be lost for
//! good only if the quorum survives either way. A change takes effect on each member when that
//! member applies it: until then, it uses the previous membership and finds its leader there.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::View;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{Facts, MemberKind};
use quorate_proto::etcdserverpb as pb;

use super::operator::machine_at;
use crate::world::driver::{Event, Phase, World};
use crate::world::factory::Factory;
use crate::world::members::lifecycle::RESTART;
use crate::world::network::Place;
use crate::world::node::Node;
use crate::world::observe::{Observation, Observer, Stop};
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;

/// Maximum number of unconfirmed changes; with more, no machine may be lost.
const UNCONFIRMED_MAX: usize = 6;
/// Number of earlier memberships that some member may still use.
const FORMER_MAX: usize = 2;

/// What a member has done so far. Unlike its disk, this record outlasts every loss of data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberHistory {
    /// The newest entry that it has applied.
    pub(crate) applied: LogIndex,
    /// When its process has last ended.
    pub(crate) stopped_at: u64,
}

/// The newest member list that any member has shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberList {
    applied: LogIndex,
    pub(crate) members: Vec<pb::Member>,
    pub(crate) removed: Vec<MemberId>,
    /// Earlier sets of voters, newest last.
    former_voters: Vec<BTreeSet<MemberId>>,
}

impl MemberList {
    /// The initial members of a cluster.
    pub(crate) fn of(ids: impl Iterator<Item = MemberId>) -> Self {
        let member = |id: MemberId| pb::Member { id: id.get(), ..pb::Member::default() };
        Self { members: ids.map(member).collect(), ..Self::default() }
    }

    /// The member list in a member's view.
    pub(crate) fn shown(view: &View) -> Self {
        let facts = view.facts();
        Self {
            applied: facts.applied,
            members: facts.members.to_vec(),
            removed: facts.removed.to_vec(),
            former_voters: Vec::new(),
        }
    }

    /// The list of a member with these facts, once it has applied its recovery up to that entry.
    pub(crate) fn recovered(facts: &Facts, applied: LogIndex) -> Self {
        let is_own = |member: &pb::Member| member.id == facts.member.get();
        let (own, others): (Vec<_>, Vec<_>) = facts.members.iter().cloned().partition(is_own);
        let members = own.into_iter().map(|own| pb::Member { is_learner: false, ..own }).collect();
        let removed = others.iter().map(|other| MemberId(other.id));
        let removed = removed.chain(facts.removed.iter().copied()).collect();
        Self { applied, members, removed, former_voters: Vec::new() }
    }

    /// Replaces this list by a newer one.
    fn renew(&mut self, newer: Self) {
        let mut former = std::mem::take(&mut self.former_voters);
        let voters = self.voters();
        *self = newer;
        if voters != self.voters() {
            former.push(voters);
            former.drain(..former.len().saturating_sub(FORMER_MAX));
        }
        self.former_voters = former;
    }

    pub(crate) fn contains(&self, id: MemberId) -> bool {
        self.members.iter().any(|member| member.id == id.get())
    }

    pub(crate) fn has_url(&self, url: &String) -> bool {
        self.members.iter().any(|member| member.peer_ur_ls.contains(url))
    }

    pub(crate) fn voters(&self) -> BTreeSet<MemberId> {
        let voters = self.members.iter().filter(|member| MemberKind::of(member).votes());
        voters.map(|member| MemberId(member.id)).collect()
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Publishes a member's view, and updates the newest member list.
    pub(crate) fn publish(&mut self, node: usize, view: View) {
        self.check_fenced(node, &view);
        let facts = view.facts();
        let before = self.nodes[node].view.replace(view.clone());
        let before = before.as_ref();
        let is_new = before.is_none_or(|before| before.facts().members != facts.members);
        if is_new || before.is_some_and(|before| before.facts().history != facts.history) {
            self.follow_view(node);
        }
        if !self.nodes[node].is_member() {
            return;
        }
        self.commits.revision_max = self.commits.revision_max.max(view.kv().revision().get());
        // A member that starts on a snapshot has come so far without applying an entry.
        let past = self.past.entry(facts.member).or_default();
        past.applied = past.applied.max(facts.applied);
        if facts.role.leader.is_some() {
            self.nodes[node].host.elections.forget_shown();
        }
        if facts.history.first_entry != 0 {
            self.has_begun = true;
            self.nodes[node].begun_at.get_or_insert(self.queue.now());
        }
        // A member that waits for a snapshot knows only where to request it.
        if is_new && !facts.members.is_empty() && !facts.is_fenced {
            self.nodes[node].known = Arc::clone(&facts.members);
            self.nodes[node].known_since = self.now();
            self.tell(&Observation::of_members(self.nodes[node].id(), facts));
            if facts.applied >= self.member_list.applied {
                self.member_list.renew(MemberList::shown(&view));
                let member_list = &self.member_list;
                self.clients.operator.unconfirmed.retain(|unsure| !unsure.is_done(member_list));
                self.expect_newcomers();
            }
        }
        // A member that was restored by mistake serves no client.
        if self.nodes[node].restored_at.is_none() {
            self.tell_shell(&ShellObservation::Published(&view));
        }
    }

    /// Prepares machines of added members for their start, even if the addition took effect after
    /// the operator had stopped waiting and had planned the machine for another member.
    fn expect_newcomers(&mut self) {
        for member in &self.member_list.members {
            // Further URLs come from wrong requests, and have no process of this member.
            if let Some(url) = member.peer_ur_ls.first()
                && let Some(node) = machine_at(url).and_then(|machine| self.nodes.get_mut(machine))
            {
                node.expect(MemberId(member.id), url);
            }
        }
    }

    /// Reports a member's `ConfState` to the observer, if it may have changed.
    pub(crate) fn tell_conf_state(&mut self, node: usize) {
        let Some(index) = self.nodes[node].conf_state_index.take_news() else { return };
        let Some(state_machines) = &self.nodes[node].state_machines else { return };
        let conf_state = self.factory.conf_state(&state_machines.replica);
        let member = self.nodes[node].id();
        self.tell(&Observation::ConfState { member, index, conf_state });
    }

    /// The machine that runs, or will run, this member.
    pub(crate) fn machine_of(&self, id: MemberId) -> Option<usize> {
        self.clients.operator.machine_of(&self.nodes, id)
    }

    /// Whether the quorum survives the loss of these machines (a bit mask) in every possible
    /// membership.
    pub(crate) fn quorum_survives(&self, lost: u64) -> bool {
        let unconfirmed = &self.clients.operator.unconfirmed;
        let gone = lost | self.lacking() | self.unsure_of_their_past();
        let can_vote = |id: &&MemberId| self.machine_of(**id).is_some_and(|at| gone >> at & 1 == 0);
        let has_majority =
            |voters: &BTreeSet<MemberId>| 2 * voters.iter().filter(can_vote).count() > voters.len();
        // Any subset of the unconfirmed changes may still be applied.
        let subsets = 0..1_u64 << unconfirmed.len().min(UNCONFIRMED_MAX);
        let mut memberships = subsets.map(|subset| {
            let mut voters = self.member_list.voters();
            let chosen = unconfirmed.iter().enumerate().filter(|(n, _)| subset >> n & 1 == 1);
            chosen.for_each(|(_, unsure)| unsure.change(&mut voters));
            voters
        });
        // A member that has not applied the newest change still counts votes by an earlier one.
        let is_settled = self.all_know_members(lost);
        unconfirmed.len() <= UNCONFIRMED_MAX
            && self.altered_in.is_empty()
            && memberships.all(|voters| has_majority(&voters))
            && (is_settled || self.member_list.former_voters.iter().all(has_majority))
    }

    /// Machines without data whose log is not known to be their first, as a bit mask. A silent
    /// peer may know that such a member has served, so it votes only after a snapshot.
    fn unsure_of_their_past(&self) -> u64 {
        let founders = LogIndex(self.plan.shape.nodes);
        let is_unsure = |it: &Node<F>| {
            let may_have_lost_log = !it.host.files.is_first_log && it.disk.log.last() <= founders;
            may_have_lost_log || self.is_unsure_of_refill(it)
        };
        self.nodes.iter().enumerate().map(|(at, node)| u64::from(is_unsure(node)) << at).sum()
    }

    /// Whether every remaining member has applied the newest membership.
    fn all_know_members(&self, lost: u64) -> bool {
        let left = self.nodes.iter().enumerate().filter(|(at, _)| lost >> at & 1 == 0);
        left.map(|(_, node)| node).filter(|node| self.member_list.contains(node.id())).all(|node| {
            let applied = node.view.as_ref().map(|view| view.facts().applied);
            node.is_up() && applied >= Some(self.member_list.applied)
        })
    }

    /// Stops a removed member for good, and frees its machine.
    pub(crate) fn retire(&mut self, node: usize) {
        self.crash(node, u64::MAX, Stop::Removed);
        self.wipe(node);
    }

    /// Erases a machine's disk; it runs no member any more.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.crash(node, u64::MAX, Stop::Crash);
        self.reset_links(node);
        if self.join.is_none() {
            self.nodes[node].config.cluster = self.cluster;
            return self.nodes[node].wipe();
        }
        // The machine joins again.
        self.lose_disk(node);
        self.start_after(node, RESTART);
    }

    /// Members tell a removed member of its removal, and ignore its messages. Returns true if it
    /// was removed, even if it cannot be told.
    pub(crate) fn rejects_as_removed(&mut self, at: usize, from: usize, id: MemberId) -> bool {
        let view = self.nodes[at].view.as_ref();
        let is_removed = view.is_some_and(|view| view.facts().removed.contains(&id));
        let now = self.queue.now();
        let is_cut = self.network.is_cut(now, Place::Member(at), Place::Member(from));
        if is_removed && !is_cut && self.nodes[at].host.speaks_to(id) && self.nodes[from].is_up() {
            let event = Event::Removed(from, self.nodes[from].boot);
            self.queue.push(now + 1_000_000, Class::Network, event);
        }
        is_removed
    }

    /// Members keep connections to all in their address book, even when idle. So a removed member
    /// learns of its removal from any of those.
    pub(crate) fn announce_removals(&mut self) {
        let count = self.nodes.len();
        for (from, at) in (0..count).flat_map(|from| (0..count).map(move |at| (from, at))) {
            if self.nodes[at].is_up() && self.dials(from, at) {
                self.accepts(at, from, self.nodes[from].config.member);
            }
        }
        // If no member can tell it, only its operator can stop it.
        for node in 0..count {
            if self.phase != Phase::Faults
                && self.join.is_none()
                && self.is_surviving(node)
                && self.nodes[node].is_up()
                && self.member_list.removed.contains(&self.nodes[node].id())
                && !self.surviving_members().any(|other| self.can_tell_of_removal(other, node))
            {
                self.retire(node);
            }
        }
    }

    fn can_tell_of_removal(&self, other: usize, removed: usize) -> bool {
        // A restored member may replace the other's history, which must then not stop it.
        let member = &self.nodes[removed];
        if member.restored_at.is_some() && !self.nodes[other].host.speaks_to(member.id()) {
            return false;
        }
        self.dials(removed, other) || self.lists(removed, other)
    }

    /// Whether a member's own list has another machine's member, at a URL that reaches it.
    fn lists(&self, node: usize, other: usize) -> bool {
        let view = self.nodes[node].view.as_ref();
        let other = &self.nodes[other];
        let members = view.filter(|view| !view.facts().is_fenced).map(|view| &view.facts().members);
        let mut listed = members.into_iter().flat_map(|members| members.iter());
        listed.any(|it| {
            it.id == other.id().get()
                && it.peer_ur_ls.first().is_some_and(|url| other.host.urls.contains(url))
        })
    }

    /// Starts machines whose new member is in the list that some member shows. Gives up a member
    /// that was removed before it could start.
    pub(crate) fn start_newcomers(&mut self) {
        let Some(view) = self.random_reachable_view().filter(|_| self.join.is_none()) else {
            return;
        };
        for node in 0..self.nodes.len() {
            let is_late =
                !self.nodes[node].is_up() && self.nodes[node].applied.index == LogIndex(0);
            if is_late && view.facts().removed.contains(&self.nodes[node].id()) {
                self.retire(node);
            }
            let machine = &self.nodes[node];
            let Some(url) = &machine.awaits else { continue };
            // An old list may show the member that the machine ran before it lost its disk.
            let is_new = |it: &&pb::Member| !machine.has_been(MemberId(it.id));
            let at_url = |it: &&pb::Member| it.peer_ur_ls.first() == Some(url);
            let listed = view.facts().members.iter().filter(is_new).find(at_url);
            if let Some(member) = listed
                && self.lost >> node & 1 == 0
            {
                let id = MemberId(member.id);
                self.nodes[node].become_member(id, &view.facts().members);
                self.queue.push(self.queue.now(), Class::Machine, Event::Start(node));
            }
        }
    }

    /// The view of a random member that clients can reach; not always the newest.
    pub(crate) fn random_reachable_view(&mut self) -> Option<View> {
        let operator = self.clients.operator_number();
        let now = self.queue.now();
        let reaches = |node: &usize| {
            let client = Place::Client(operator);
            let member = Place::Member(*node);
            let shown = self.nodes[*node].view.as_ref();
            shown.is_none_or(|view| !view.facts().is_fenced)
                && self.nodes[*node].is_up()
                && self.nodes[*node].is_member()
                && !self.network.is_cut(now, client, member)
        };
        let there: Vec<usize> = (0..self.nodes.len()).filter(reaches).collect();
        let rng = &mut self.clients.rng[operator];
        let chosen = there.get(rng.below(there.len() as u64) as usize)?;
        self.nodes[*chosen].view.clone()
    }
}
