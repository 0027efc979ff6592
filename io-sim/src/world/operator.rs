//! The operator: makes one membership change at a time, and knows only what members report.
//!
//! ```text
//!   planned change --> request --> answered: done
//!                       ^  '--refused, or no answer--.
//!                       '-- not in the list <-- checks a member list --> in the list: done
//! ```
//!
//! An unanswered change may take effect at any later time: it stays unconfirmed until the member
//! list shows it. An addition is always repeated with the same URL; the machine is started when the
//! list contains it.

use std::collections::{BTreeSet, VecDeque};

use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::input::MemberAddition;
use quorate_core::member::MemberKind;
use quorate_core::{Request, View};
use quorate_proto::etcdserverpb as pb;

use super::client::CallPurpose;
use super::driver::{Event, MILLISECOND, Phase, World};
use super::factory::Factory;
use super::membership::MemberList;
use super::observe::{Observer, Operation, Outcome};
use super::plan::{MemberChange, Setup};
use super::queue::Class;
use super::wrong_requests;

/// Maximum number of attempts for a change.
const TRIES_MAX: u32 = 8;
/// Minimum number of members that removals leave.
const MEMBERS_MIN: usize = 1;

/// The URL of a machine that joins. `given` counts all URLs, so that each is new.
fn url_of(machine: usize, given: u64) -> String {
    format!("http://s{machine}-{given}:2380")
}

/// The machine that this URL was made for.
pub(super) fn machine_at(url: &str) -> Option<usize> {
    if let Some(id) = url.strip_prefix("http://m").and_then(|it| it.strip_suffix(":2380")) {
        return id.parse::<usize>().ok()?.checked_sub(1);
    }
    url.strip_prefix("http://s")?.split_once('-')?.0.parse().ok()
}

/// A requested change.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Wanted {
    /// A machine joins.
    Add { id: MemberId, machine: usize, url: String, is_learner: bool },
    /// Promote a learner.
    Promote(MemberId),
    /// Remove a member.
    Remove(MemberId),
    /// Change a member's URL.
    Update(MemberId, String),
    /// Move leadership to a member.
    MoveLeader(MemberId),
}

impl Wanted {
    /// Whether the member list shows the change.
    pub(super) fn is_done(&self, member_list: &MemberList) -> bool {
        let find = |id: &MemberId| member_list.members.iter().find(|member| member.id == id.get());
        match self {
            Self::Add { id, url, .. } => {
                member_list.has_url(url) || member_list.removed.contains(id)
            }
            Self::Promote(id) => find(id).is_none_or(|it| MemberKind::of(it).votes()),
            Self::Remove(id) => find(id).is_none(),
            Self::Update(id, url) => find(id).is_none_or(|it| it.peer_ur_ls.contains(url)),
            Self::MoveLeader(_) => true,
        }
    }

    /// Applies the change to a set of voters.
    pub(super) fn change(&self, voters: &mut BTreeSet<MemberId>) {
        match self {
            Self::Add { id, is_learner: false, .. } | Self::Promote(id) => {
                voters.insert(*id);
            }
            Self::Remove(id) => {
                voters.remove(id);
            }
            Self::Add { .. } | Self::Update(..) | Self::MoveLeader(_) => {}
        }
    }

    /// Name of the completed change, for the counters.
    fn word(&self) -> &'static str {
        match self {
            Self::Add { .. } => "member-added",
            Self::Promote(_) => "member-promoted",
            Self::Remove(_) => "member-removed",
            Self::Update(..) => "member-updated",
            Self::MoveLeader(_) => "leader-moved",
        }
    }

    fn request(&self) -> Request {
        match self.clone() {
            Self::Add { id, url, is_learner, .. } => {
                let peer_ur_ls = vec![url];
                let request = pb::MemberAddRequest { peer_ur_ls, is_learner };
                Request::MemberAdd(MemberAddition { id, request })
            }
            Self::Promote(id) => Request::MemberPromote(pb::MemberPromoteRequest { id: id.get() }),
            Self::Remove(id) => Request::MemberRemove(pb::MemberRemoveRequest { id: id.get() }),
            Self::Update(id, url) => {
                let (id, peer_ur_ls) = (id.get(), vec![url]);
                Request::MemberUpdate(pb::MemberUpdateRequest { id, peer_ur_ls })
            }
            Self::MoveLeader(to) => {
                Request::MoveLeader(pb::MoveLeaderRequest { target_id: to.get() })
            }
        }
    }
}

/// The client that makes membership changes.
#[derive(Default)]
pub(super) struct Operator {
    queued_changes: VecDeque<MemberChange>,
    wanted_change: Option<Wanted>,
    tries: u32,
    is_waiting: bool,
    /// Whether an earlier request for the wanted change may still take effect.
    is_repetition: bool,
    node: usize,
    /// Number of IDs and URLs assigned so far.
    given: u64,
    /// Requested changes that are in no member list yet, and may still take effect.
    pub(super) unconfirmed: Vec<Wanted>,
}

impl Operator {
    fn drop_change(&mut self) {
        (self.wanted_change, self.tries) = (None, 0);
    }
}

/// Whether the change may still take effect after this outcome.
pub(super) fn is_unconfirmed(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Unknown => true,
        Outcome::Refused(refusal) => matches!(
            refusal,
            Refusal::NoLeader
                | Refusal::NotLeader
                | Refusal::LeaderChanged
                | Refusal::Stopped
                | Refusal::Timeout
                | Refusal::TimeoutDueToLeaderFail
                | Refusal::TimeoutDueToConnectionLost
        ),
        Outcome::Range(_) | Outcome::Response(_) => true,
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The plan's next membership change is due.
    pub(super) fn begin_member_change(&mut self, number: usize) {
        if let Some(next) = self.plan.member_changes.get(number + 1) {
            self.queue.push(next.at, Class::Client, Event::MemberChange(number + 1));
        }
        let member_change = self.plan.member_changes[number].member_change;
        self.clients.operator.queued_changes.push_back(member_change);
    }

    /// Reads the member list, and requests the next change.
    pub(super) fn wake_operator(&mut self) {
        let errs = self.setup.contains(&Setup::WrongRequests {});
        if self.phase != Phase::Faults || self.plan.member_changes.is_empty() && !errs {
            return;
        }
        let client = self.clients.operator_number();
        let rest = self.clients.rng[client].between(100, 1_500) * MILLISECOND;
        self.queue.push(self.now() + rest, Class::Client, Event::Wake(client));
        self.start_newcomers();
        self.dial_around();
        if self.clients.operator.is_waiting {
            return;
        }
        let Some(view) = self.ask_around() else { return };
        self.settle_change(&view);
        if self.clients.operator.wanted_change.is_none()
            && let Some(member_change) = self.clients.operator.queued_changes.pop_front()
        {
            self.clients.operator.wanted_change = self.resolve(member_change, &view);
        }
        if errs && self.clients.operator.wanted_change.is_none() {
            return self.ask_wrongly(client, &view);
        }
        self.ask_for_change(client);
    }

    fn ask_wrongly(&mut self, client: usize, view: &View) {
        let call = self.next_call();
        let Some(request) = wrong_requests::draw(view, call, &mut self.clients.rng[client]) else {
            return;
        };
        self.clients.operator.is_waiting = true;
        let node = self.clients.operator.node;
        self.call(client, node, CallPurpose::MemberChange, Operation::Request(request));
    }

    /// Ends a change that the list shows, or that failed too often.
    fn settle_change(&mut self, view: &View) {
        let operator = &mut self.clients.operator;
        let Some(wanted_change) = &operator.wanted_change else { return };
        let is_shown = match wanted_change {
            Wanted::MoveLeader(to) => view.facts().role.leader == Some(*to),
            other => other.is_done(&MemberList::shown(view)),
        };
        if is_shown || operator.tries >= TRIES_MAX {
            operator.drop_change();
        }
    }

    fn ask_for_change(&mut self, client: usize) {
        let operator = &mut self.clients.operator;
        let Some(wanted_change) = &mut operator.wanted_change else { return };
        operator.tries += 1;
        if let Wanted::Add { id, .. } = wanted_change {
            operator.given += 1;
            *id = MemberId(self.plan.shape.nodes + 10 + operator.given);
        }
        let wanted_change = wanted_change.clone();
        let changes_voters = !matches!(wanted_change, Wanted::MoveLeader(_) | Wanted::Update(..));
        operator.is_repetition = operator.unconfirmed.contains(&wanted_change);
        if changes_voters && !operator.is_repetition {
            operator.unconfirmed.push(wanted_change.clone());
        }
        operator.is_waiting = true;
        let node = operator.node;
        self.next_call();
        let operation = Operation::Request(wanted_change.request());
        self.call(client, node, CallPurpose::MemberChange, operation);
    }

    pub(super) fn member_change_concluded(&mut self, outcome: &Outcome) {
        let node = self.next_node(self.clients.operator.node);
        let operator = &mut self.clients.operator;
        operator.is_waiting = false;
        let is_answered = matches!(outcome, Outcome::Response(_));
        if !is_answered {
            operator.node = node;
        }
        // A learner's refusal says nothing about earlier requests.
        let is_by_learner = *outcome == Outcome::Refused(Refusal::NotSupportedForLearner);
        let may_happen = is_unconfirmed(outcome) || is_by_learner && operator.is_repetition;
        if !may_happen && let Some(wanted_change) = &operator.wanted_change {
            operator.unconfirmed.retain(|unsure| unsure != wanted_change);
        }
        if is_answered {
            let word = operator.wanted_change.as_ref().map_or("no-member-change", Wanted::word);
            operator.drop_change();
            self.count_fired(word);
        }
    }

    /// Converts a planned change to a request, if it is possible.
    fn resolve(&mut self, member_change: MemberChange, view: &View) -> Option<Wanted> {
        let members = &view.facts().members;
        let pick = |place: u64| {
            let count = members.len().max(1) as u64;
            members.get((place % count) as usize).map(|member| MemberId(member.id))
        };
        let may_shrink = members.len() > MEMBERS_MIN;
        match member_change {
            MemberChange::Add { learner } => self.resolve_addition(learner == 1),
            MemberChange::Promote {} => {
                let learner =
                    members.iter().find(|it| MemberKind::of(it) == MemberKind::Learner)?;
                Some(Wanted::Promote(MemberId(learner.id)))
            }
            MemberChange::Remove { place } if may_shrink => pick(place).map(Wanted::Remove),
            MemberChange::RemoveLeader {} if may_shrink => {
                view.facts().role.leader.map(Wanted::Remove)
            }
            MemberChange::RemoveSilent {} if may_shrink => {
                let is_down = |id: &MemberId| {
                    self.machine_of(*id).is_none_or(|node| !self.nodes[node].is_up())
                };
                let mut ids = members.iter().map(|member| MemberId(member.id));
                ids.find(is_down).map(Wanted::Remove)
            }
            MemberChange::Replace { place } => pick(place).and_then(|id| self.replace(id)),
            MemberChange::Update { place } => {
                self.clients.operator.given += 1;
                let url = format!("http://moved-{}:2380", self.clients.operator.given);
                // The machine is reached at its old URL, too.
                let id = pick(place)?;
                let node = self.nodes.iter_mut().find(|node| node.id() == id)?;
                node.identity.urls.push(url.clone());
                Some(Wanted::Update(id, url))
            }
            MemberChange::MoveLeader { place } => pick(place).map(Wanted::MoveLeader),
            MemberChange::Remove { .. }
            | MemberChange::RemoveLeader {}
            | MemberChange::RemoveSilent {} => None,
        }
    }

    fn resolve_addition(&mut self, is_learner: bool) -> Option<Wanted> {
        let (member_list, unconfirmed) = (&self.member_list, &self.clients.operator.unconfirmed);
        let may_come = |url: &String| {
            let is_it =
                |unsure: &Wanted| matches!(unsure, Wanted::Add { url: it, .. } if it == url);
            member_list.has_url(url) || unconfirmed.iter().any(is_it)
        };
        for node in &mut self.nodes {
            node.awaits = node.awaits.take().filter(&may_come);
        }
        let machine = self.nodes.iter().position(|node| node.is_free())?;
        // Half of all members that replace another one get its URL.
        let former = self.nodes[machine].former_url.take().filter(|url| !may_come(url));
        let operator = &mut self.clients.operator;
        operator.given += 1;
        let former = former.filter(|_| operator.given.is_multiple_of(2));
        let url = former.unwrap_or_else(|| url_of(machine, operator.given));
        self.nodes[machine].awaits = Some(url.clone());
        Some(Wanted::Add { id: MemberId(0), machine, url, is_learner })
    }

    /// Loses a machine with its disk, if the quorum survives. Its member is removed, and a new one
    /// is added.
    fn replace(&mut self, id: MemberId) -> Option<Wanted> {
        let node = self.nodes.iter().position(|node| node.id() == id)?;
        if !self.quorum_survives(1 << node) {
            return None;
        }
        self.note(None, || format!("! {id} is lost with its disk"));
        self.count_fired("replaced");
        self.wipe(node);
        self.clients.operator.queued_changes.push_front(MemberChange::Add { learner: 0 });
        Some(Wanted::Remove(id))
    }
}
