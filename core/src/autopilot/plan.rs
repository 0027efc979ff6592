//! Chooses a leader's next step. The first rule that applies wins:
//!
//! 1. Nothing happens while a member runs etcd or an older release, or one in the roster runs
//!    without `--join`.
//! 2. The roster is created, or gets the size that a client wants.
//! 3. A member that has moved gets its new URL.
//! 4. A dead voter is removed for a spare, a spare is promoted, or a surplus voter is removed.
//! 5. A spare that is gone is removed, and a newcomer becomes a spare.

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
            .or_else(|| self.follow_move())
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
        let members = self.managed().map(|it| it.id).chain(self.expected()).chain(added).collect();
        let version = self.facts.roster.version.saturating_add(1);
        Action::SetRoster(Roster { version, voters, members })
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
        let keeps_up = |id: MemberId| {
            self.health.get(&id.get()).is_some_and(|it| it.time_in_sync(self.now).is_some())
        };
        keeps_quorum(&self.facts.members, &change, keeps_up)
            .then_some((Action::Change(change), why))
    }

    /// A dead voter is removed first: as long as it counts, a promotion raises the quorum.
    fn replace_or_promote(&self, missing: usize) -> Option<(Change, String)> {
        let mut ready: Vec<&Member> = self.spares().filter(|it| self.is_stable(it)).collect();
        ready.sort_by_key(|spare| natural_order(&spare.name));
        let cause = |voter: &Member| {
            let silence = self.health(voter).silence(self.now)?;
            // A founder has no name until it has served.
            let is_back =
                voter.name.is_empty() || self.spares().any(|spare| spare.name == voter.name);
            if voter.peer_ur_ls.is_empty() && is_back {
                return Some("its machine is back without data");
            }
            (silence >= self.settings.replace_after).then_some("it is silent for --replace-after")
        };
        let dead = self.managed_voters().find_map(|voter| Some((voter, cause(voter)?)));
        if let Some((dead, cause)) = dead.filter(|_| ready.len() > missing) {
            let why = format!("removes {}: {cause}, and a spare is ready", label(dead));
            return Some((Change::Remove(MemberId(dead.id)), why));
        }
        let spare = ready.first().filter(|_| missing > 0)?;
        let why = format!("promotes {}: it has caught up, and a voter is missing", label(spare));
        Some((Change::Promote(MemberId(spare.id)), why))
    }

    /// A silent voter, or else the last by name if all others keep up. A StatefulSet that shrinks
    /// ends the same machines.
    fn choose_surplus(&self) -> Option<&Member> {
        let is_silent = |it: &Member| self.is_silent_for(it, self.timeouts(STABLE_TIMEOUTS));
        let last =
            self.managed_voters().max_by_key(|it| (is_silent(it), natural_order(&it.name)))?;
        let mut others = self.facts.voters().filter(|it| it.id != last.id);
        (is_silent(last) || others.all(|it| self.is_stable(it))).then_some(last)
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
        let all = self.contacts.reachable();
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

    fn managed(&self) -> impl Iterator<Item = &Member> {
        self.facts.members.iter().filter(|member| self.is_managed(member))
    }

    fn managed_voters(&self) -> impl Iterator<Item = &Member> {
        self.managed().filter(|member| !member.is_learner)
    }

    pub(super) fn spares(&self) -> impl Iterator<Item = &Member> {
        self.managed().filter(|member| member.is_learner)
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
