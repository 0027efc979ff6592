//! Chooses a leader's next step. The first rule that applies wins:
//!
//! 1. Nothing happens while a member runs etcd or an older release, or one in the roster runs
//!    without `--join`.
//! 2. The roster is created, or gets the size or the retirement that a client wants.
//! 3. A member that has moved gets its new URL.
//! 4. A retired member that is not needed any more leaves.
//! 5. A dead voter is removed for a spare, a spare is promoted, or a surplus voter is removed. A
//!    voter that answers and cannot work counts as dead.
//! 6. A spare that is gone is removed, and a newcomer becomes a spare.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use quorate_proto::etcdserverpb::Member;

use super::contacts::Contacts;
use super::founders::{are_founders, natural_order};
use super::health::Health;
use super::status::label;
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

/// An action, and a sentence that says what it does and why.
pub(super) type Planned = (Action, String);

/// All that a leader knows.
pub(super) struct Plan<'a> {
    pub(super) now: Time,
    pub(super) settings: &'a Settings,
    pub(super) facts: &'a Facts,
    pub(super) own: &'a Profile,
    pub(super) contacts: &'a Contacts,
    pub(super) health: &'a BTreeMap<u64, Health>,
    /// The spares that stay although they are silent.
    pub(super) kept_spares: &'a [MemberId],
    /// The number of voters that a client wants.
    pub(super) resize: Option<u32>,
}

impl Plan<'_> {
    pub(super) fn next(&self) -> Option<Planned> {
        if self.pause().is_some() || !self.has_asked_all() {
            return None;
        }
        self.keep_roster()
            .or_else(|| self.follow_request())
            .or_else(|| self.follow_move())
            .or_else(|| self.dismiss_retired())
            .or_else(|| self.keep_size())
            .or_else(|| self.drop_spare())
            .or_else(|| self.add_newcomer())
    }

    pub(super) fn has_asked_all(&self) -> bool {
        self.facts.members.iter().all(|member| self.health.contains_key(&member.id))
    }

    /// Why no step may be taken.
    pub(super) fn pause(&self) -> Option<String> {
        let members = &*self.facts.members;
        if let Some(old) = members.iter().find(|it| self.health(it).is_unsupported) {
            return Some(format!("{} runs etcd or an older release", label(old)));
        }
        if self.facts.apply_rules == ApplyRules::Etcd {
            return Some("a member may still run etcd or an older release".into());
        }
        let is_new = self.managed().next().is_none();
        let concerned = |it: &&Member| if is_new { !it.is_learner } else { self.is_managed(it) };
        let must_answer = is_new && !are_founders(self.facts);
        members.iter().filter(concerned).find_map(|it| match self.health(it).has_join {
            Some(false) => Some(format!("{} runs without --join", label(it))),
            None if must_answer => Some(format!("{} has not answered with --join", label(it))),
            _ => None,
        })
    }

    fn keep_roster(&self) -> Option<Planned> {
        let roster = &*self.facts.roster;
        // This member may have applied the roster's entry with a release that ignores it.
        let answers = self.facts.members.iter().filter_map(|it| self.answer_of(it));
        let earlier = answers.filter(|it| it.applied <= self.own.applied);
        if let Some(newer) = earlier.map(|it| &it.roster).find(|it| it.version > roster.version) {
            let why = "takes the wanted size from a member that knows a newer one";
            return Some((Action::SetRoster(newer.clone()), why.into()));
        }
        if self.managed().next().is_none() {
            let voters = self.own.count_voters().max(self.settings.initial_voters);
            let why = format!("keeps {voters} voters from now on: all voters run with --join");
            return Some((
                self.set_roster(voters as u32, self.facts.voters().map(|it| it.id)),
                why,
            ));
        }
        let voters = self.resize.filter(|voters| *voters != roster.voters)?;
        let why = format!("keeps {voters} voters from now on: a client asked for it");
        Some((self.set_roster(voters, []), why))
    }

    fn set_roster(&self, voters: u32, added: impl IntoIterator<Item = u64>) -> Action {
        let mut roster = Roster { voters, ..self.next_roster() };
        roster.members.extend(added);
        Action::SetRoster(roster)
    }

    /// The next version of the roster, without the members that were removed.
    pub(super) fn next_roster(&self) -> Roster {
        let members = self.managed().map(|it| it.id).chain(self.expected()).collect();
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
        id != 0 && members.iter().all(|it| it.id != id) && !removed.contains(&MemberId(id))
    }

    fn follow_move(&self) -> Option<Planned> {
        self.managed().find_map(|member| {
            let is_it = |it: &&Profile| it.is_member(self.facts, member.id);
            let places = self.contacts.reachable().chain([self.own]).filter(is_it);
            // If two processes have one ID, the unlisted process stops by itself.
            let is_listed = |it: &Profile| member.peer_ur_ls.contains(&it.url);
            let place @ Profile { url, .. } =
                places.max_by_key(|it| (is_listed(it), it.applied))?;
            if is_listed(place) {
                return None;
            }
            if let Some(holder) = self.own.member_at(url) {
                return self.release_url(holder, url);
            }
            let why = format!("follows {} to {url}: it answers there now", label(member));
            Some((set_urls(member, vec![url.clone()]), why))
        })
    }

    /// No two members may have the same URL. The member stays, since it may have moved.
    fn release_url(&self, holder: &Member, url: &str) -> Option<Planned> {
        let why = format!("takes {url} from {}: its data is not there any more", label(holder));
        self.is_managed(holder).then(|| (set_urls(holder, Vec::new()), why))
    }

    fn keep_size(&self) -> Option<Planned> {
        let (voters, wanted) = (self.own.count_voters(), self.facts.roster.voters());
        let (change, why) = if voters > wanted {
            let surplus = self.choose_surplus()?;
            let why = format!("removes {}: {wanted} of {voters} voters are wanted", label(surplus));
            (Change::Remove(MemberId(surplus.id)), why)
        } else {
            self.replace_or_promote(wanted - voters)?
        };
        self.is_safe(&change).then_some((Action::Change(change), why))
    }

    /// Whether the voters that keep up are a quorum after this change.
    pub(super) fn is_safe(&self, change: &Change) -> bool {
        let keeps_up = |id: MemberId| self.health.get(&id.get()).is_some_and(|it| it.keeps_up);
        keeps_quorum(&self.facts.members, change, keeps_up)
    }

    /// A dead voter is removed first: as long as it counts, a promotion raises the quorum.
    fn replace_or_promote(&self, missing: usize) -> Option<(Change, String)> {
        let mut ready: Vec<&Member> = self.successors().filter(|it| self.is_stable(it)).collect();
        ready.sort_by_key(|spare| natural_order(&spare.name));
        let dead = self.managed_voters().find_map(|it| Some((it, self.cause_of_death(it)?)));
        if let Some((dead, cause)) = dead.filter(|_| ready.len() > missing) {
            let why = format!("removes {}: {cause}, and a spare is ready", label(dead));
            return Some((Change::Remove(MemberId(dead.id)), why));
        }
        let spare = ready.first()?;
        let need = match missing {
            0 => format!("{} is retired", label(self.retired_voter()?)),
            _ => "a voter is missing".into(),
        };
        let why = format!("promotes {}: it has caught up, and {need}", label(spare));
        Some((Change::Promote(MemberId(spare.id)), why))
    }

    fn cause_of_death(&self, voter: &Member) -> Option<&'static str> {
        let health = self.health(voter);
        if let Some(silence) = health.silence(self.now) {
            // A founder has no name until it has served.
            let is_back =
                voter.name.is_empty() || self.spares().any(|spare| spare.name == voter.name);
            if voter.peer_ur_ls.is_empty() && is_back {
                return Some("its machine is back without data");
            }
            if silence >= self.settings.replace_after {
                return Some("it is silent for --replace-after");
            }
        }
        // A sound member may look bad in a few answers, however short --replace-after is.
        if !self.is_failing(voter) {
            return None;
        }
        if self.is_retired(voter) {
            return Some("it is retired");
        }
        let is_overdue = health.time_failing(self.now) >= Some(self.settings.replace_after);
        is_overdue.then_some("it has not worked for --replace-after")
    }

    /// A voter that does not work, or else the last by name if all others keep up. A StatefulSet
    /// that shrinks ends the same machines.
    fn choose_surplus(&self) -> Option<&Member> {
        // The cluster would end below its size if another voter went before one that is leaving.
        if self.leaving().is_some_and(|it| self.is_safe(&Change::Remove(MemberId(it.id)))) {
            return None;
        }
        let voters = self.managed_voters();
        let last = voters.max_by_key(|it| (self.is_failing(it), natural_order(&it.name)))?;
        if self.is_failing(last) {
            return Some(last);
        }
        let mut others = self.facts.voters().filter(|it| it.id != last.id);
        (self.retired_voter().is_none() && others.all(|it| self.is_stable(it))).then_some(last)
    }

    /// A spare that answers stays, however long its snapshot takes. It blocks no other.
    fn drop_spare(&self) -> Option<Planned> {
        let limit = self.settings.replace_after.max(self.timeouts(OPENING_TIMEOUTS));
        let is_gone = |it: &&Member| match it.peer_ur_ls.is_empty() {
            true => self.is_silent_for(it, self.timeouts(STABLE_TIMEOUTS)),
            false if self.kept_spares.contains(&MemberId(it.id)) => false,
            false => self.is_silent_for(it, limit),
        };
        let gone = self.spares().find(is_gone)?;
        let why = format!("removes the spare {}: it does not answer any more", label(gone));
        Some((Action::Change(Change::Remove(MemberId(gone.id))), why))
    }

    fn add_newcomer(&self) -> Option<Planned> {
        let roster = &*self.facts.roster;
        self.newcomers().find_map(|newcomer @ Profile { member: id, name, url, .. }| {
            if let Some(holder) = self.own.member_at(url) {
                let is_continued = self.own.is_continued_by(holder, newcomer);
                return self.release_url(holder, url).filter(|_| !is_continued);
            }
            if self.spares().count() >= SPARES_MAX {
                return None;
            }
            let why = format!("adds {name} at {url} as a spare: it has asked to join");
            if !roster.contains(MemberId(*id)) {
                return Some((self.set_roster(roster.voters, [*id]), why));
            }
            let (id, name, peer_urls) = (*id, name.clone(), vec![url.clone()]);
            let record = MemberRecord { id, name, peer_urls, is_learner: true, ..<_>::default() };
            Some((Action::Change(Change::Add(record)), why))
        })
    }

    /// The machines that ask to be added, and that this leader reaches.
    pub(super) fn newcomers(&self) -> impl Iterator<Item = &Profile> {
        let all = self.contacts.reachable().filter(|it| !self.facts.roster.is_retired(&it.name));
        all.filter(|it| !it.is_open && it.cluster == self.own.cluster && self.is_free(it.member))
    }

    pub(super) fn answer_of(&self, member: &Member) -> Option<&Profile> {
        let mut all = [self.own].into_iter().chain(self.contacts.profiles());
        all.find(|it| it.is_member(self.facts, member.id))
    }

    pub(super) fn health(&self, member: &Member) -> Health {
        self.health.get(&member.id).copied().unwrap_or_default()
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
    pub(super) fn successors(&self) -> impl Iterator<Item = &Member> {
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

    pub(super) fn is_silent_for(&self, member: &Member, time: Duration) -> bool {
        self.health(member).silence(self.now) >= Some(time)
    }

    fn timeouts(&self, count: u32) -> Duration {
        self.settings.election_timeout * count
    }
}

fn set_urls(member: &Member, peer_urls: Vec<String>) -> Action {
    Action::Change(Change::Update(MemberRecord { id: member.id, peer_urls, ..<_>::default() }))
}
