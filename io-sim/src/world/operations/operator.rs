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

use super::actors::Action;
use super::membership::MemberList;
use super::wrong_requests;
use crate::world::factory::Factory;
use crate::world::member_config::id_base;
use crate::world::node::Node;
use crate::world::observe::Outcome;
use crate::world::plan::{MemberChange, Plan, Setup};
use crate::world::rng::Rng;

/// Maximum number of attempts for a change.
const TRIES_MAX: u32 = 8;
/// Minimum number of members that removals leave.
const MEMBERS_MIN: usize = 1;

/// The URL of a machine that joins. `given` counts all URLs, so that each is new.
fn url_of(machine: usize, given: u64) -> String {
    format!("http://s{machine}-{given}:2380")
}

/// The machine that this URL was made for.
pub(crate) fn machine_at(url: &str) -> Option<usize> {
    if let Some(id) = url.strip_prefix("http://m").and_then(|it| it.strip_suffix(":2380")) {
        return id.parse::<usize>().ok()?.checked_sub(1);
    }
    url.strip_prefix("http://s")?.split_once('-')?.0.parse().ok()
}

/// A requested change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RequestedChange {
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

impl RequestedChange {
    /// Whether the member list shows the change.
    pub(crate) fn is_done(&self, member_list: &MemberList) -> bool {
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
    pub(crate) fn change(&self, voters: &mut BTreeSet<MemberId>) {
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
                let id = id.get();
                let peer_ur_ls = vec![url];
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
pub(crate) struct Operator {
    /// Whether it also makes requests that must be refused.
    pub(crate) errs: bool,
    /// The IDs of new members follow this one.
    ids_after: u64,
    queued_changes: VecDeque<MemberChange>,
    wanted_change: Option<RequestedChange>,
    tries: u32,
    pub(crate) is_waiting: bool,
    /// Whether an earlier request for the wanted change may still take effect.
    is_repetition: bool,
    /// The machine that it calls.
    pub(crate) node: usize,
    /// Number of IDs and URLs assigned so far.
    given: u64,
    /// Requested changes that are in no member list yet, and may still take effect.
    pub(crate) unconfirmed: Vec<RequestedChange>,
}

/// Whether the change may still take effect after this outcome.
pub(crate) fn is_unconfirmed(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Unknown => true,
        Outcome::Refused(refusal) => matches!(
            refusal,
            Refusal::NoLeader
                | Refusal::NoRoomForAnswer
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

impl Operator {
    pub(crate) fn new(plan: &Plan, setup: &[Setup]) -> Self {
        let errs = setup.contains(&Setup::WrongRequests {});
        Self { errs, ids_after: id_base(setup) + plan.shape.nodes + 10, ..Self::default() }
    }

    /// Takes a planned change, which it makes after the earlier ones.
    pub(crate) fn queue(&mut self, change: MemberChange) {
        self.queued_changes.push_back(change);
    }

    /// Ends a change that the view shows or that failed too often, and chooses the next one. The
    /// quorum survives the loss of any one machine in the bit mask `dispensable`.
    pub(crate) fn choose<F: Factory>(
        &mut self,
        view: &View,
        nodes: &mut [Node<F>],
        newest: &MemberList,
        dispensable: u64,
    ) -> Option<Action> {
        let is_shown = self.wanted_change.as_ref().map(|wanted| match wanted {
            RequestedChange::MoveLeader(to) => view.facts().role.leader == Some(*to),
            other => other.is_done(&MemberList::shown(view)),
        });
        if is_shown == Some(false) && self.tries < TRIES_MAX {
            return None;
        }
        self.drop_change();
        let change = self.queued_changes.pop_front()?;
        self.wanted_change = self.resolve(change, view, nodes, newest);
        let (MemberChange::Replace { .. }, Some(RequestedChange::Remove(id))) =
            (change, &self.wanted_change)
        else {
            return None;
        };
        // The machine is lost with its disk. Its member is removed, and a new one is added.
        let lost = nodes.iter().position(|node| node.id() == *id);
        let lost = lost.filter(|node| dispensable >> node & 1 == 1);
        match lost {
            Some(_) => self.queued_changes.push_front(MemberChange::Add { learner: 0 }),
            None => self.drop_change(),
        }
        lost.map(Action::Lose)
    }

    /// Requests the wanted change, or else something wrong. Takes a number for the call.
    pub(crate) fn request(
        &mut self,
        view: &View,
        last_call: &mut u64,
        rng: &mut Rng,
    ) -> Option<Action> {
        *last_call += u64::from(self.wanted_change.is_some() || self.errs);
        let request = match &mut self.wanted_change {
            None if self.errs => wrong_requests::draw(view, *last_call, rng)?,
            None => return None,
            Some(wanted) => {
                self.tries += 1;
                if let RequestedChange::Add { id, .. } = wanted {
                    self.given += 1;
                    *id = MemberId(self.ids_after + self.given);
                }
                let changes_voters =
                    !matches!(wanted, RequestedChange::MoveLeader(_) | RequestedChange::Update(..));
                self.is_repetition = self.unconfirmed.contains(wanted);
                if changes_voters && !self.is_repetition {
                    self.unconfirmed.push(wanted.clone());
                }
                wanted.request()
            }
        };
        self.is_waiting = true;
        Some(Action::Call(self.node, request))
    }

    /// Takes the outcome of its call. Without an answer, it goes on with the machine `next`.
    pub(crate) fn conclude(&mut self, outcome: &Outcome, next: usize) -> Option<Action> {
        self.is_waiting = false;
        // A learner's refusal says nothing about earlier requests.
        let is_by_learner = *outcome == Outcome::Refused(Refusal::NotSupportedForLearner);
        let may_happen = is_unconfirmed(outcome) || (is_by_learner && self.is_repetition);
        if !may_happen && let Some(wanted) = &self.wanted_change {
            self.unconfirmed.retain(|other| other != wanted);
        }
        if !matches!(outcome, Outcome::Response(_)) {
            self.node = next;
            return None;
        }
        let word = self.wanted_change.as_ref().map_or("no-member-change", RequestedChange::word);
        self.drop_change();
        Some(Action::Count(word))
    }

    /// The machine that runs, or will run, this member.
    pub(crate) fn machine_of<F: Factory>(&self, nodes: &[Node<F>], id: MemberId) -> Option<usize> {
        let awaits = |unconfirmed: &RequestedChange| match unconfirmed {
            RequestedChange::Add { id: wanted, machine, .. } if *wanted == id => Some(*machine),
            _ => None,
        };
        let living = nodes.iter().position(|node| node.id() == id);
        living.or_else(|| self.unconfirmed.iter().find_map(awaits))
    }

    fn drop_change(&mut self) {
        self.wanted_change = None;
        self.tries = 0;
    }

    /// Converts a planned change to a request, if it is possible.
    fn resolve<F: Factory>(
        &mut self,
        change: MemberChange,
        view: &View,
        nodes: &mut [Node<F>],
        newest: &MemberList,
    ) -> Option<RequestedChange> {
        let members = &view.facts().members;
        let mut ids = members.iter().map(|member| MemberId(member.id));
        let pick = |place: u64| ids.clone().nth(place as usize % members.len().max(1));
        let remove =
            |id: Option<_>| id.filter(|_| members.len() > MEMBERS_MIN).map(RequestedChange::Remove);
        match change {
            MemberChange::Add { learner } => self.resolve_addition(learner == 1, nodes, newest),
            MemberChange::Promote {} => {
                let learner =
                    members.iter().find(|it| MemberKind::of(it) == MemberKind::Learner)?;
                Some(RequestedChange::Promote(MemberId(learner.id)))
            }
            MemberChange::Remove { place } => remove(pick(place)),
            MemberChange::RemoveLeader {} => remove(view.facts().role.leader),
            MemberChange::RemoveSilent {} => remove(
                ids.find(|id| self.machine_of(nodes, *id).is_none_or(|at| !nodes[at].is_up())),
            ),
            MemberChange::Replace { place } => pick(place).map(RequestedChange::Remove),
            MemberChange::Update { place } => {
                self.given += 1;
                let id = pick(place)?;
                let url = format!("http://moved-{}:2380", self.given);
                // The machine is reached at its old URL, too.
                nodes.iter_mut().find(|node| node.id() == id)?.host.urls.push(url.clone());
                Some(RequestedChange::Update(id, url))
            }
            MemberChange::MoveLeader { place } => pick(place).map(RequestedChange::MoveLeader),
        }
    }

    fn resolve_addition<F: Factory>(
        &mut self,
        is_learner: bool,
        nodes: &mut [Node<F>],
        newest: &MemberList,
    ) -> Option<RequestedChange> {
        let may_come = |url: &String| {
            let adds_url = |wanted: &RequestedChange| match wanted {
                RequestedChange::Add { url: added, .. } => added == url,
                _ => false,
            };
            newest.has_url(url) || self.unconfirmed.iter().any(adds_url)
        };
        for node in &mut *nodes {
            node.awaits = node.awaits.take().filter(&may_come);
        }
        let machine = nodes.iter().position(|node| node.is_free())?;
        // Half of all members that replace another one get its URL.
        let former = nodes[machine].former_url.take().filter(|url| !may_come(url));
        self.given += 1;
        let former = former.filter(|_| self.given.is_multiple_of(2));
        let url = former.unwrap_or_else(|| url_of(machine, self.given));
        nodes[machine].awaits = Some(url.clone());
        Some(RequestedChange::Add { id: MemberId(0), machine, url, is_learner })
    }
}
