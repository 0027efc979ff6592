//! Chooses a leader's next step. The first rule that applies wins:
//!
//! 1. Nothing happens while a member runs etcd or an older release, or one in the roster runs
//!    without `--join`.
//! 2. The roster is created, or gets the size or the retirement that a client wants.
//! 3. A member that has moved gets its new URL, once it was reached there.
//! 4. A retired member that is not needed any more leaves.
//! 5. A dead voter is removed for a spare, a spare is promoted, or a surplus voter is removed. A
//!    voter that answers and cannot work counts as dead.
//! 6. A spare that is gone is removed, and a newcomer becomes a spare.
//!
//! The *roster* is a replicated record of the wanted number of voters, and of the *managed*
//! members, which alone the autopilot may change. A *spare* is a managed learner, and a *newcomer*
//! an empty machine that asks to be added. A member is *retired* if an operator wants it taken out.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::Member;

use super::contacts::Contacts;
use super::founders::{are_founders, natural_order};
use super::health::Health;
use super::reason::{PauseReason, ReplacementCause, StepReason};
use super::size::{has_size, voters_wanted};
use super::{Profile, Settings};
use crate::ids::MemberId;
use crate::member::{ApplyRules, Facts, Roster};
use crate::membership::{Change, MemberRecord, keeps_quorum};
use crate::time::{Duration, Time};

/// Election timeouts for which a member must keep up, or be silent, before a step relies on that.
const STABLE_TIMEOUTS: u32 = 5;
/// Election timeouts that a new spare may take to open, however short `--replace-after` is.
const OPENING_TIMEOUTS: u32 = 30;
/// Most spares. The leader sends all entries to each of them.
pub(super) const SPARES_MAX: usize = 8;

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    Change(Change),
    SetRoster(Roster),
}

pub(super) type PlannedStep<'a> = (Action, StepReason<'a>);

/// Chooses a step from all that a leader knows.
pub(super) struct Planner<'a> {
    pub(super) now: Time,
    pub(super) settings: &'a Settings,
    pub(super) facts: &'a Facts,
    pub(super) own: &'a Profile,
    pub(super) contacts: &'a Contacts,
    pub(super) health: &'a BTreeMap<MemberId, Health>,
    /// The spares that stay although they are silent.
    pub(super) kept_spares: &'a [MemberId],
    /// The number of voters that a client wants.
    pub(super) resize: Option<u32>,
}

impl Planner<'_> {
    pub(super) fn next(&self) -> Option<PlannedStep<'_>> {
        // A member that was not asked yet may turn out to be a reason to pause.
        if self.pause().is_some() || !self.has_asked_all() {
            return None;
        }
        self.update_roster()
            .or_else(|| self.follow_request())
            .or_else(|| self.managed().find_map(|member| self.follow_move(member)))
            .or_else(|| self.remove_retired())
            .or_else(|| self.adjust_voters())
            .or_else(|| self.drop_spare())
            .or_else(|| self.newcomers().find_map(|newcomer| self.add(newcomer)))
    }

    pub(super) fn has_asked_all(&self) -> bool {
        self.facts.members.iter().all(|member| self.health.contains_key(&MemberId(member.id)))
    }

    pub(super) fn pause(&self) -> Option<PauseReason<'_>> {
        let mut members = self.facts.members.iter();
        if let Some(old) = members.find(|member| self.health(member).is_unsupported) {
            return Some(PauseReason::Unsupported(old));
        }
        if self.facts.apply_rules == ApplyRules::Etcd {
            return Some(PauseReason::RulesOfEtcd);
        }
        if self.has_roster() {
            let manual = self.managed().find(|member| self.health(member).has_join == Some(false));
            return manual.map(PauseReason::WithoutJoin);
        }
        // The first roster takes all voters. Founders have shown that they run with --join.
        self.facts.voters().find_map(|voter| match self.health(voter).has_join {
            Some(false) => Some(PauseReason::WithoutJoin(voter)),
            None if !are_founders(self.facts) => Some(PauseReason::Unanswered(voter)),
            _ => None,
        })
    }

    fn has_roster(&self) -> bool {
        self.managed().next().is_some()
    }

    fn update_roster(&self) -> Option<PlannedStep<'_>> {
        let roster = &*self.facts.roster;
        // This member may have applied the roster's entry with a release that ignores it.
        let mut earlier = self.answers().filter(|answer| answer.applied <= self.own.applied);
        if let Some(answer) = earlier.find(|answer| answer.roster.version > roster.version) {
            return Some((Action::SetRoster(answer.roster.clone()), StepReason::NewerRoster));
        }
        if !self.has_roster() {
            let voters = self.own.count_voters().max(self.settings.initial_voters) as u32;
            let ids = self.facts.voters().map(|voter| voter.id);
            return Some((self.set_roster(voters, ids), StepReason::FirstRoster { voters }));
        }
        let voters = self.resize.filter(|voters| !has_size(self.facts, *voters))?;
        Some((self.set_size(voters), StepReason::Resize { voters }))
    }

    fn set_size(&self, voters: u32) -> Action {
        let by_hand = self.facts.voters().filter(|voter| !self.is_managed(voter));
        let counted = by_hand.map(|voter| voter.id).collect();
        Action::SetRoster(Roster { voters, counted, ..self.next_roster() })
    }

    fn set_roster(&self, voters: u32, added: impl IntoIterator<Item = u64>) -> Action {
        let mut roster = Roster { voters, ..self.next_roster() };
        roster.members.extend(added);
        Action::SetRoster(roster)
    }

    /// The next version of the roster, without the members that were removed.
    pub(super) fn next_roster(&self) -> Roster {
        let members = self.managed().map(|member| member.id).chain(self.expected()).collect();
        let version = self.facts.roster.version.saturating_add(1);
        Roster { version, members, ..(*self.facts.roster).clone() }
    }

    /// The last newcomers that the roster names. One of them may be added before the next roster
    /// is applied, and would count as added by hand if that lacked it.
    fn expected(&self) -> Vec<u64> {
        let named = self.facts.roster.members.iter().copied();
        let mut expected: Vec<u64> = named.filter(|id| self.is_free(*id)).collect();
        expected.split_off(expected.len().saturating_sub(SPARES_MAX))
    }

    /// Whether no member has or had this ID.
    fn is_free(&self, id: u64) -> bool {
        let Facts { members, removed, .. } = self.facts;
        id != 0 && members.iter().all(|member| member.id != id) && !removed.contains(&MemberId(id))
    }

    fn follow_move<'a>(&'a self, member: &'a Member) -> Option<PlannedStep<'a>> {
        let own = self.is_leader_reached().then_some(self.own);
        let others = self.contacts.reachable().filter(|machine| machine.url != self.own.url);
        let machines = others.chain(own);
        let places = machines.filter(|machine| machine.is_member(self.facts, MemberId(member.id)));
        // If two processes have one ID, the unlisted process stops by itself.
        let is_listed = |place: &Profile| member.peer_ur_ls.contains(&place.url);
        let place = places.max_by_key(|place| (is_listed(place), place.applied))?;
        if is_listed(place) {
            return None;
        }
        let url = &place.url;
        if let Some(holder) = self.own.member_at(url) {
            return self.release_url(holder, url);
        }
        Some((set_urls(member, vec![url.clone()]), StepReason::Moved { member, url }))
    }

    /// Whether this leader is known to be at the URL that it names. An outdated flag would
    /// otherwise send all members to an address at which nobody listens.
    pub(super) fn is_leader_reached(&self) -> bool {
        let own = self.own;
        if own.is_at_listed_url() {
            return true;
        }
        let mut peers =
            self.answers().filter(|answer| answer.member_id() != own.member_id()).peekable();
        if peers.peek().is_some() || own.count_voters() > 1 {
            return peers
                .any(|peer| peer.follows(own.member_id()) && peer.reached_leader_at == own.url);
        }
        // The only voter has nobody to ask but itself.
        let mut found = self.contacts.at(core::slice::from_ref(&own.url));
        found.any(|machine| machine.is_member(self.facts, own.member_id()))
    }

    /// No two members may have the same URL. The member stays, since it may have moved.
    fn release_url<'a>(&self, holder: &'a Member, url: &'a str) -> Option<PlannedStep<'a>> {
        if !self.is_managed(holder) {
            return None;
        }
        Some((set_urls(holder, Vec::new()), StepReason::UrlVacated { holder, url }))
    }

    fn adjust_voters(&self) -> Option<PlannedStep<'_>> {
        let voters = self.own.count_voters();
        let wanted = voters_wanted(self.facts);
        let (change, reason) = if voters > wanted {
            let voter = self.choose_surplus()?;
            (removal(voter), StepReason::Surplus { voter, voters, wanted })
        } else {
            self.replace_or_promote(wanted - voters)?
        };
        if !self.is_safe(&change) {
            return None;
        }
        // The wanted size would follow the change, and so undo it or shrink the cluster.
        if !has_size(self.facts, wanted as u32) {
            let voters = wanted as u32;
            return Some((self.set_size(voters), StepReason::GrownByHand { voters }));
        }
        Some((Action::Change(change), reason))
    }

    /// Whether the voters that keep up are a quorum after this change.
    pub(super) fn is_safe(&self, change: &Change) -> bool {
        let keeps_up = |id: MemberId| self.health.get(&id).is_some_and(|health| health.keeps_up);
        keeps_quorum(&self.facts.members, change, keeps_up)
    }

    /// A dead voter is removed first: as long as it counts, a promotion raises the quorum.
    fn replace_or_promote(&self, missing: usize) -> Option<(Change, StepReason<'_>)> {
        let mut ready: Vec<_> =
            self.promotable_spares().filter(|spare| self.is_stable(spare)).collect();
        ready.sort_by_key(|spare| natural_order(&spare.name));
        let dead =
            self.managed_voters().find_map(|voter| Some((voter, self.replacement_cause(voter)?)));
        // Spares fill the missing seats first. Only a further one can replace a dead voter.
        let has_replacement = ready.len() > missing;
        if has_replacement && let Some((dead, cause)) = dead {
            return Some((removal(dead), StepReason::Dead(dead, cause)));
        }
        let spare = *ready.first()?;
        let promotion = Change::Promote(MemberId(spare.id));
        if missing > 0 {
            return Some((promotion, StepReason::VoterMissing { spare }));
        }
        Some((promotion, StepReason::VoterRetired { spare, voter: self.retired_voter()? }))
    }

    fn replacement_cause(&self, voter: &Member) -> Option<ReplacementCause> {
        let health = self.health(voter);
        if let Some(silence) = health.silence(self.now) {
            // A founder has no name until it has served.
            let is_back =
                voter.name.is_empty() || self.spares().any(|spare| spare.name == voter.name);
            if voter.peer_ur_ls.is_empty() && is_back {
                return Some(ReplacementCause::BackWithoutData);
            }
            if silence >= self.settings.replace_after {
                return Some(ReplacementCause::Silent);
            }
        }
        // A sound member may look bad in a few answers, however short --replace-after is.
        if !self.is_failing(voter) {
            return None;
        }
        if self.is_retired(voter) {
            return Some(ReplacementCause::Retired);
        }
        let is_overdue = health.time_failing(self.now) >= Some(self.settings.replace_after);
        is_overdue.then_some(ReplacementCause::Failing)
    }

    /// A voter that does not work, or else the last by name if all others keep up. A StatefulSet
    /// that shrinks ends the same machines.
    fn choose_surplus(&self) -> Option<&Member> {
        // The cluster would end below its size if another voter went before one that is leaving.
        if self.leaving().is_some_and(|leaving| self.is_safe(&removal(leaving))) {
            return None;
        }
        let voters = self.managed_voters();
        let last =
            voters.max_by_key(|voter| (self.is_failing(voter), natural_order(&voter.name)))?;
        if self.is_failing(last) {
            return Some(last);
        }
        // The retired voter goes instead, once its clients have left.
        if self.retired_voter().is_some() {
            return None;
        }
        let mut others = self.facts.voters().filter(|voter| voter.id != last.id);
        others.all(|voter| self.is_stable(voter)).then_some(last)
    }

    fn drop_spare(&self) -> Option<PlannedStep<'_>> {
        let gone = self.spares().find(|spare| self.is_gone(spare))?;
        Some((Action::Change(removal(gone)), StepReason::SpareGone(gone)))
    }

    /// A spare that answers stays, however long its snapshot takes. It blocks no other.
    fn is_gone(&self, spare: &Member) -> bool {
        // Another machine has its address.
        if spare.peer_ur_ls.is_empty() {
            return self.is_silent_for(spare, self.timeouts(STABLE_TIMEOUTS));
        }
        if self.kept_spares.contains(&MemberId(spare.id)) {
            return false;
        }
        let limit = self.settings.replace_after.max(self.timeouts(OPENING_TIMEOUTS));
        self.is_silent_for(spare, limit)
    }

    fn add<'a>(&'a self, newcomer: &'a Profile) -> Option<PlannedStep<'a>> {
        let Profile { name, url, .. } = newcomer;
        let id = newcomer.member_id();
        if let Some(holder) = self.own.member_at(url) {
            if self.own.is_continued_by(holder, newcomer) {
                return None;
            }
            return self.release_url(holder, url);
        }
        if self.spares().count() >= SPARES_MAX {
            return None;
        }
        let reason = StepReason::Newcomer { name, url };
        // The roster comes first, or the member would count as added by hand.
        if !self.facts.roster.contains(id) {
            return Some((self.set_roster(self.facts.roster.voters, [id.get()]), reason));
        }
        let record = MemberRecord {
            id: id.get(),
            name: name.clone(),
            peer_urls: vec![url.clone()],
            is_learner: true,
            ..MemberRecord::default()
        };
        Some((Action::Change(Change::Add(record)), reason))
    }

    /// The machines that ask to be added, and that this leader reaches.
    pub(super) fn newcomers(&self) -> impl Iterator<Item = &Profile> {
        self.contacts
            .reachable()
            .filter(|machine| machine.asks_to_join(self.facts.cluster))
            .filter(|machine| self.is_free(machine.member_id().get()))
            .filter(|machine| !self.facts.roster.is_retired(&machine.name))
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = &Profile> {
        self.facts.members.iter().filter_map(|member| self.answer_of(member))
    }

    pub(super) fn answer_of(&self, member: &Member) -> Option<&Profile> {
        let mut all = [self.own].into_iter().chain(self.contacts.profiles());
        all.find(|answer| answer.is_member(self.facts, MemberId(member.id)))
    }

    pub(super) fn health(&self, member: &Member) -> Health {
        self.health.get(&MemberId(member.id)).copied().unwrap_or_default()
    }

    pub(super) fn is_managed(&self, member: &Member) -> bool {
        self.facts.roster.contains(MemberId(member.id))
    }

    pub(super) fn managed(&self) -> impl Iterator<Item = &Member> {
        self.facts.members.iter().filter(|member| self.is_managed(member))
    }

    fn managed_voters(&self) -> impl Iterator<Item = &Member> {
        self.managed().filter(|member| !member.is_learner)
    }

    pub(super) fn spares(&self) -> impl Iterator<Item = &Member> {
        self.managed().filter(|member| member.is_learner)
    }

    /// The spares that may get a vote.
    pub(super) fn promotable_spares(&self) -> impl Iterator<Item = &Member> {
        self.spares().filter(|spare| !self.is_retired(spare))
    }

    pub(super) fn retired_voter(&self) -> Option<&Member> {
        self.managed_voters().find(|voter| self.is_retired(voter))
    }

    /// Whether it has been silent or unable to work for so long that a step may rely on that.
    pub(super) fn is_failing(&self, member: &Member) -> bool {
        self.health(member).time_failing(self.now) >= Some(self.timeouts(STABLE_TIMEOUTS))
    }

    pub(super) fn is_stable(&self, member: &Member) -> bool {
        self.health(member).time_in_sync(self.now) >= Some(self.timeouts(STABLE_TIMEOUTS))
    }

    fn is_silent_for(&self, member: &Member, time: Duration) -> bool {
        self.health(member).silence(self.now) >= Some(time)
    }

    fn timeouts(&self, count: u32) -> Duration {
        self.settings.election_timeout * count
    }
}

pub(super) const fn removal(member: &Member) -> Change {
    Change::Remove(MemberId(member.id))
}

fn set_urls(member: &Member, peer_urls: Vec<String>) -> Action {
    Action::Change(Change::Update(MemberRecord { id: member.id, peer_urls, ..<_>::default() }))
}
