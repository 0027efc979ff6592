//! Carries what processes exchange besides messages of consensus: greetings, questions, profiles.
//!
//! ```text
//!   Ask --latency--> the process at that URL, as it is then --latency--> Answered
//! ```
//!
//! A question over a link that is cut, or to a paused process, fails at once or by a timeout.

use quorate_core::autopilot::{Profile, Reply};
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::lifecycle::{Identity, Input};
use quorate_core::membership::MemberRecord;
use quorate_core::start::{Answer, Greeting, HistoryId};
use quorate_proto::etcdserverpb as pb;

use super::network::Place;
use crate::world::checks::acknowledged_writes::ReportedProgress;
use crate::world::driver::{Event, MILLISECOND, SECOND, World};
use crate::world::factory::Factory;
use crate::world::observe::Observer;
use crate::world::queue::Class;

/// Time after which production gives a question up.
pub(crate) const ANSWER_MAX: u64 = 2 * SECOND;
/// Time after which production connects again.
pub(crate) const DIAL_INTERVAL: u64 = 500 * MILLISECOND;
const NO_CONNECTION: &str = "no connection";

/// A message that a member's `Lifecycle` sends or gets.
pub(crate) enum Exchange {
    /// Its question, or its profile, arrives at this URL. When it asked, its status called these
    /// members healthy.
    Question(String, Option<Box<Profile>>, Vec<MemberId>),
    /// The outcome of that question returns.
    Answer(Input, Box<AnswerFacts>),
    /// The machine of this number connects to it.
    Greeting(usize),
    /// This record is on its disk.
    Recorded(Identity),
}

/// The facts about an answer that only the simulator knows.
#[derive(Default)]
pub(crate) struct AnswerFacts {
    /// The members that have answered.
    pub(crate) from: Vec<MemberId>,
    /// Those of them that follow the asker and have no defect, each with its last applied entry.
    pub(crate) sound: Vec<(MemberId, LogIndex)>,
    /// The IDs in the answers, which differ from `from` for impostors.
    claimed: Vec<MemberId>,
    /// The members that those who answered have known with another disk than the asker's.
    known: Vec<MemberId>,
    shown: Option<ReportedProgress>,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Whether the link between two machines works both ways.
    pub(crate) fn is_linked(&self, a: usize, b: usize) -> bool {
        let now = self.now();
        let a = Place::Member(a);
        let b = Place::Member(b);
        a != b && !self.network.is_cut(now, a, b) && !self.network.is_cut(now, b, a)
    }

    /// Whether a running member keeps connecting to the member on that machine, and gets through.
    pub(crate) fn dials(&self, from: usize, at: usize) -> bool {
        let sender = &self.nodes[from];
        let receiver = &self.nodes[at];
        let mut routes = sender.host.routes_to(receiver.config.member);
        sender.is_up()
            && sender.config.cluster == receiver.config.cluster
            && self.is_linked(from, at)
            && routes.any(|url| receiver.host.urls.contains(url))
    }

    /// Whether a member that knows the one on `at` has dialed it for longer than a start listens.
    pub(crate) fn has_long_dialed(&self, from: usize, at: usize) -> bool {
        let sender = &self.nodes[from];
        let id = self.nodes[at].id();
        let since = self.now().saturating_sub(2 * ANSWER_MAX);
        let a = Place::Member(from);
        let b = Place::Member(at);
        let mut members = sender.view.iter().flat_map(|view| view.facts().members.iter());
        sender.is_member()
            && self.dials(from, at)
            && members.any(|it| it.id == id.get() && !it.client_ur_ls.is_empty())
            && sender.known_since.max(sender.paused_until) <= since
            && !self.network.is_cut(since, a, b)
            && !self.network.is_cut(since, b, a)
            && !(since..=self.now()).contains(&self.plan.healing())
    }

    /// Whether a running member gets through to that machine, and has not greeted it yet.
    fn is_greeting_due(&self, from: usize, at: usize) -> bool {
        let sender = &self.nodes[from];
        let receiver = &self.nodes[at].host;
        sender.is_up()
            && receiver.lifecycle.is_some()
            && !receiver.greeted.contains(&from)
            && self.is_linked(from, at)
            && sender.host.connects_to(receiver)
    }

    /// The members that dial a machine get through, each with its next attempt.
    pub(crate) fn await_greetings(&mut self, node: usize) {
        for from in 0..self.nodes.len() {
            if self.is_greeting_due(from, node) {
                let at = self.arrival_time(node, Some(from), DIAL_INTERVAL);
                self.schedule_exchange(node, at, Exchange::Greeting(from));
            }
        }
    }

    /// The time at which a message between a member and a machine arrives. Now and then it is up
    /// to `longest` late.
    fn arrival_time(&mut self, node: usize, other: Option<usize>, longest: u64) -> u64 {
        let a = Place::Member(node);
        let b = Place::Member(other.unwrap_or(node));
        let latency = self.network.latency(a, b);
        let order = &mut self.orders[node];
        let at = self.queue.now() + order.rng.between(latency, 2 * latency);
        order.delay(at, longest)
    }

    pub(crate) fn schedule_exchange(&mut self, node: usize, at: u64, exchange: Exchange) {
        let event = Event::Exchange(node, self.nodes[node].host.run, Box::new(exchange));
        self.queue.push(at, Class::Network, event);
    }

    /// The machine to which a URL leads.
    pub(crate) fn machine_with(&self, url: &String) -> Option<usize> {
        self.nodes.iter().position(|it| it.host.urls.contains(url))
    }

    pub(crate) fn ask(&mut self, node: usize, url: String, profile: Option<Box<Profile>>) {
        let at = self.arrival_time(node, self.resolve(&url).first().copied(), ANSWER_MAX / 2);
        let healthy = self.nodes[node].host.news.healthy.clone();
        self.schedule_exchange(node, at, Exchange::Question(url, profile, healthy));
    }

    /// A message of a member's `Lifecycle` arrives, or one for it.
    pub(crate) fn exchange(&mut self, node: usize, run: u64, exchange: Exchange) {
        // The process that this belongs to has ended, or has closed its connections since.
        if run != self.nodes[node].host.run {
            return;
        }
        if let Some(at) = self.resumes_at(node) {
            return self.schedule_exchange(node, at, exchange);
        }
        match exchange {
            Exchange::Question(url, profile, healthy) => {
                self.answer_at(node, url, profile.as_deref(), &healthy);
            }
            Exchange::Answer(input, answer_facts) => {
                self.note_replies(node, &input, &answer_facts);
                self.note_shown(node, answer_facts.shown);
                self.note_news(node, &answer_facts.claimed);
                self.nodes[node].host.told_of.extend(answer_facts.known);
                self.turn_lifecycle(node, Some(input));
            }
            Exchange::Greeting(from) if self.is_greeting_due(from, node) => self.greet(node, from),
            Exchange::Greeting(_) => {}
            Exchange::Recorded(identity) => {
                self.nodes[node].host.files.identity = Some(identity);
                self.turn_lifecycle(node, Some(Input::Recorded));
            }
        }
    }

    /// A member opens new connections: it greets with its first message on each.
    pub(crate) fn connect_anew(&mut self, node: usize) {
        for other in &mut self.nodes {
            other.host.greeted.remove(&node);
        }
    }

    /// A running member greets a machine, unless its connection has done so.
    pub(crate) fn greet(&mut self, at: usize, from: usize) {
        let sender = &self.nodes[from];
        if !sender.is_up() || self.nodes[at].host.greeted.contains(&from) {
            return;
        }
        let cluster = sender.config.cluster;
        let member = sender.config.member;
        let Some(lifecycle) = self.lifecycle_of(from) else { return };
        let peer_urls = lifecycle.book().own_urls().to_vec();
        let greeting = Greeting { cluster, from: member, peer_urls, history: lifecycle.history() };
        let input = Input::Greeted { greeting, identity: lifecycle.identity() };
        self.note_shown(at, self.shown_by(from));
        let known = self.other_disks_known(from, at);
        let receiver = &mut self.nodes[at].host;
        receiver.told_of.extend(known);
        // A process that starts refuses the connection, so the sender tries again.
        if !receiver.is_starting() {
            receiver.greeted.insert(from);
        }
        self.turn_lifecycle(at, Some(input));
    }

    /// The members whose messages machine `by` has taken from another disk than that of `asker`.
    fn other_disks_known(&self, by: usize, asker: usize) -> Vec<MemberId> {
        let knower = &self.nodes[by];
        let own = self.nodes[asker].host.files.created_at;
        let senders = knower.host.files.senders.iter().filter(|_| knower.is_up());
        senders.filter(|(_, created_at)| **created_at != own).map(|(id, _)| *id).collect()
    }

    fn progress_if_sound(&self, node: usize, leader: MemberId) -> Option<(MemberId, LogIndex)> {
        let facts = self.nodes[node].view.as_ref()?.facts();
        let has_defect = facts.is_fenced || facts.is_disk_low || !facts.is_published;
        let is_sound = !has_defect && facts.role.leader == Some(leader);
        is_sound.then(|| (self.nodes[node].id(), facts.applied))
    }

    /// Lets the processes at that URL answer. The profile has news of the `healthy` members.
    fn answer_at(
        &mut self,
        node: usize,
        url: String,
        profile: Option<&Profile>,
        healthy: &[MemberId],
    ) {
        let machines = self.resolve(&url);
        let hangs = |at: &usize| {
            let is_cut_off = *at != node && !self.is_linked(node, *at);
            is_cut_off || self.resumes_at(*at).is_some()
        };
        let may_time_out = machines.iter().any(hangs);
        let answers = |at: &usize| !hangs(at) && self.nodes[*at].host.lifecycle.is_some();
        let reached: Vec<usize> = machines.iter().copied().filter(answers).collect();
        let mut answer_facts = AnswerFacts::default();
        for &at in reached.iter().filter(|at| profile.is_none() || self.knows_profiles(**at)) {
            if self.nodes[at].is_up() {
                answer_facts.from.push(self.nodes[at].id());
                answer_facts.claimed.push(self.nodes[at].config.member);
            }
            answer_facts.sound.extend(self.progress_if_sound(at, self.nodes[node].id()));
            answer_facts.known.extend(self.other_disks_known(at, node));
        }
        let input = match profile {
            Some(profile) => {
                reached.iter().for_each(|at| self.note_news(*at, healthy));
                let mut replies: Vec<_> =
                    reached.iter().map(|at| self.reply(*at, profile)).collect();
                replies.resize(machines.len().max(1), Reply::Failed(NO_CONNECTION.into()));
                Input::Replied { url, replies }
            }
            None => {
                let outcome = reached.first().map(|at| self.members_page(*at, node));
                answer_facts.shown = reached.first().and_then(|at| self.shown_by(*at));
                let identity = reached.first().and_then(|at| self.lifecycle_of(*at)?.identity());
                Input::Answered { url, outcome: outcome.ok_or(NO_CONNECTION.into()), identity }
            }
        };
        let mut at = self.arrival_time(node, machines.first().copied(), ANSWER_MAX / 2);
        if may_time_out && self.orders[node].rng.below(2) == 0 {
            at = self.orders[node].end_of(at, ANSWER_MAX);
        }
        self.schedule_exchange(node, at, Exchange::Answer(input, answer_facts.into()));
    }

    fn reply(&mut self, at: usize, asker: &Profile) -> Reply {
        if !self.knows_profiles(at) {
            return Reply::Unsupported;
        }
        let now = self.nodes[at].clock.local(self.now());
        match self.lifecycle_of(at).and_then(|lifecycle| lifecycle.answer(now, asker)) {
            Some(profile) => Reply::Profile(profile.into()),
            None => Reply::Failed(NO_CONNECTION.into()),
        }
    }

    /// The answer of the process on machine `at`.
    fn members_page(&self, at: usize, asker: usize) -> Answer {
        let Some(view) = &self.nodes[at].view else {
            return Answer { history: Some(HistoryId::default()), ..Answer::default() };
        };
        let record = |member: &pb::Member| MemberRecord {
            id: member.id,
            peer_urls: member.peer_ur_ls.clone(),
            is_learner: member.is_learner,
            name: member.name.clone(),
            client_urls: member.client_ur_ls.clone(),
        };
        Answer {
            cluster: view.facts().cluster,
            members: view.facts().members.iter().map(record).collect(),
            own_urls: self.nodes[asker].host.urls.clone(),
            applied: view.facts().applied,
            history: Some(view.facts().history),
            revision: None,
        }
    }
}
