//! The autopilot of a running member.
//!
//! | The member | It asks | In order to |
//! |---|---|---|
//! | leads | all members, the listed addresses, and who has asked it | take the steps of `plan` |
//! | has no leader | the listed addresses, and all members | find members that have moved |
//! | is not at its URL in the membership | the same | find its original, or be followed |
//! | follows | its leader, if that names a new URL | confirm that URL |
//!
//! A *machine* is a host, which is *listed* if `--join` has its address. A member is *located* once
//! it has found no other process with its ID, and only then tells others its URL.
//!
//! A listed machine that a leader asks founds no cluster, and one of another cluster is noticed.

mod leading;
mod removal;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::{Member, QuorateClusterMember, QuorateClusterStatus};

use self::leading::DueStep;
use super::contacts::{Contacts, peer_urls};
use super::health::Health;
use super::leaderless::Diagnosis;
use super::overview::Overview;
use super::profile::Defect;
use super::retirement::RetirementRequests;
use super::size::has_size;
use super::{
    Force, Input, LOG_INTERVAL, Output, Profile, Reply, Settings, VOTERS_MAX, copies, status,
};
use crate::address_book::{GREETINGS_MAX, bounded};
use crate::evidence::LogState;
use crate::ids::{LogIndex, MemberId};
use crate::machine::Machine;
use crate::member::Facts;
use crate::start::Opened;
use crate::time::{Duration, Time, Wake};

/// Times in each election timeout at which the autopilot looks at its facts.
const TICKS: u32 = 5;
/// Shortest time for which a question of another machine, or a client's request, stays in force.
const FRESH_MIN: Duration = Duration::from_secs(5);
/// Longest time after an operator's last question for which its answers are shown again.
const OVERVIEW_AGE_MAX: Duration = Duration::from_millis(1_500);
/// Shortest time that the clients of a leaving member get for their last calls.
const LAST_CALLS_MIN: Duration = Duration::from_secs(1);

/// Answers other machines, and manages the members while its own leads.
#[derive(Debug)]
pub struct Autopilot {
    settings: Settings,
    facts: Arc<Facts>,
    /// `None` if the shell does not tell the log.
    log: Option<LogState>,
    /// The number of entries that add the founders, until a leader is seen.
    founding_index: Option<LogIndex>,
    opened_at: Time,
    /// Whether this member tells others its URL: no other process was found with its ID.
    is_located: bool,
    /// If members have said that this one was removed: whether one of them is on its timeline.
    is_removal_agreed: Option<bool>,
    contacts: Contacts,
    /// The URLs of machines that have asked this leader, each with its name and last question.
    callers: BTreeMap<String, (String, Time)>,
    /// The URL that the leader has named last, if the membership has another one.
    new_leader_url: Option<String>,
    health: BTreeMap<MemberId, Health>,
    overview: Overview,
    /// The spares that stay although they are silent.
    kept_spares: Vec<MemberId>,
    /// The reason why this member votes for none of the others, if it has one.
    missing_writes: Option<String>,
    /// The number of voters that a client wants, and when it said so.
    resize: Option<(u32, Time)>,
    retirements: RetirementRequests,
    /// Since when this member has sent its clients away, because it is retired.
    leaving_since: Option<Time>,
    /// When a member without `--join` has last asked the others for an operator.
    looked_at: Time,
    due: Option<DueStep>,
    /// The leader's status, and when it came.
    status: Option<(QuorateClusterStatus, Time)>,
    /// When to log why there is no leader.
    explains_at: Time,
    /// `None` without `--join`, and after a stop.
    next_at: Option<Time>,
    outputs: VecDeque<Output>,
}

impl Autopilot {
    /// Begins with a member that was just opened.
    pub fn new(settings: Settings, opened: &Opened, now: Time) -> Self {
        let Opened { cluster, member, initial_index, history, .. } = *opened;
        Self {
            next_at: (!settings.addresses.is_empty()).then_some(now),
            settings,
            facts: Arc::new(Facts { cluster, member, ..Facts::default() }),
            founding_index: initial_index
                .filter(|last| *last > LogIndex(0) && !history.is_restored()),
            opened_at: now,
            is_located: false,
            is_removal_agreed: None,
            contacts: Contacts::default(),
            callers: BTreeMap::new(),
            new_leader_url: None,
            health: BTreeMap::new(),
            overview: Overview::default(),
            kept_spares: Vec::new(),
            missing_writes: None,
            log: None,
            resize: None,
            retirements: RetirementRequests::default(),
            leaving_since: None,
            looked_at: now,
            due: None,
            status: None,
            explains_at: now + FRESH_MIN,
            outputs: VecDeque::new(),
        }
    }

    /// Adds the member's log as it was opened, so that a recovery can compare it.
    pub(crate) fn with_log(self, log: LogState) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Whether the member runs with `--join`.
    pub fn is_on(&self) -> bool {
        !self.settings.addresses.is_empty()
    }

    /// Whether the member still looks for another process with its ID.
    pub(crate) fn may_be_copy(&self) -> bool {
        self.is_on() && !self.is_located
    }

    /// Takes the results of the history check. The `unchecked` spares must not be removed for
    /// their silence: if this member is an old copy, they may be voters by now.
    pub(crate) fn note_history_check(
        &mut self,
        unchecked: impl Iterator<Item = MemberId>,
        missing_writes: Option<String>,
    ) {
        self.kept_spares = unchecked.collect();
        self.missing_writes = missing_writes;
    }

    /// Takes the facts of the member's newest view. Call it before each other method.
    pub fn observe(&mut self, facts: Arc<Facts>) {
        // A shell may have no view yet.
        if facts.member != self.facts.member {
            return;
        }
        let role = facts.role;
        let before = self.facts.role;
        if role != before {
            self.status = None;
            self.resize = None;
            self.new_leader_url = None;
            // Only a leader keeps track of health, and it must not act on silence of earlier terms.
            if role.is_leader || before.is_leader {
                self.forget_answers();
            }
        }
        self.founding_index =
            self.founding_index.filter(|last| role.leader.is_none() && facts.committed <= *last);
        self.resize = self.resize.filter(|(voters, _)| !has_size(&facts, *voters));
        self.retirements.drop_fulfilled(&facts.roster);
        self.log.iter_mut().for_each(|log| facts.update(log));
        self.facts = facts;
    }

    /// Answers the question of another machine.
    pub fn answer(&mut self, now: Time, asker: &Profile) -> Profile {
        let role = self.facts.role;
        let from = asker.member_id();
        let is_of_other_cluster = asker.is_open && !asker.is_peer(&self.facts);
        let is_removed = self.facts.removed.contains(&from) && !is_of_other_cluster;
        // The status names a member of another cluster, but not a machine that wants to join one.
        let is_concerned = is_of_other_cluster || asker.cluster_id() == self.facts.cluster;
        if role.is_leader && is_concerned && !is_removed {
            self.note_caller(now, asker);
        } else if role.leader == Some(from) && !is_of_other_cluster {
            self.status = asker.status.clone().map(|status| (status, now));
            let named = bounded(core::slice::from_ref(&asker.url)).next();
            self.new_leader_url = named.filter(|url| !self.urls_of(from).contains(url)).cloned();
        } else if role.leader.is_none() && asker.is_peer(&self.facts) {
            // It may have joined after this member's last entry, so a recovery must compare it.
            self.ask_back(now, asker);
        }
        Profile { removed: if is_removed { from.get() } else { 0 }, ..self.profile(now) }
    }

    /// Returns the status that the leader has sent last, or says why there is none.
    pub fn status(&self, now: Time) -> QuorateClusterStatus {
        let facts = &*self.facts;
        let contacts = &self.contacts;
        if let Some((status, at)) = &self.status
            && now.since(*at) < self.freshness()
        {
            return status.clone();
        }
        let own = &self.describe(now);
        if !own.has_leader() {
            let diagnosis = Diagnosis { own, source: own, contacts };
            return status::without_leader(facts, &diagnosis, self.missing_writes.as_ref());
        }
        let next = if self.is_on() {
            "has no status from the leader, which is new or runs without --join"
        } else {
            "changes nothing without --join"
        };
        let peers = contacts
            .profiles()
            .filter(|peer| peer.is_peer(facts) && peer.member_id() != facts.member);
        let answers: Vec<&Profile> = [own].into_iter().chain(peers).collect();
        let exposure = status::exposure(facts, answers.iter().copied());
        let condition = |member: &Member| match self.is_on() {
            true => "unknown".into(),
            false => self.overview.condition(facts, own, contacts, member),
        };
        let mut status = status::of(facts, format!("{next}{exposure}"), condition);
        status::note_ports(&mut status, facts, answers.into_iter());
        status
    }

    /// Lets a member without `--join` ask the others, for a later status.
    pub(crate) fn ask_for_status(&mut self, now: Time) {
        if self.is_on() {
            return;
        }
        let has_leader = self.facts.role.leader.is_some();
        let pause_max = if has_leader { OVERVIEW_AGE_MAX } else { self.freshness() };
        if now.since(core::mem::replace(&mut self.looked_at, now)) > pause_max {
            self.contacts.forget();
        }
        for url in self.contacts.poll(now, self.settings.election_timeout, &self.targets()) {
            self.outputs.push_back(Output::Ask { url, profile: Box::new(self.profile(now)) });
        }
    }

    /// Checks that this member may become the only voter.
    pub(crate) fn check_recovery(&self, now: Time, force: Force) -> Result<(), String> {
        let own = &self.describe(now);
        if !own.has_leader() && !self.contacts.has_tried(&self.targets()) {
            return Err("this member is still asking the others".into());
        }
        Diagnosis { own, source: own, contacts: &self.contacts }.check_recovery(force)
    }

    /// Asks the leader for that number of voters. The facts show when it is in force; until then,
    /// the caller repeats the request.
    ///
    /// # Errors
    /// Says why the size cannot be changed now.
    pub fn resize(&mut self, now: Time, voters: u32) -> Result<(), String> {
        if !(1..=VOTERS_MAX).contains(&(voters as usize)) {
            return Err(format!("a cluster has 1 to {VOTERS_MAX} voters"));
        }
        self.check_active(now)?;
        self.resize = Some((voters, now));
        Ok(())
    }

    /// Asks the leader to retire the machine of that name, or to admit it again. A member's ID in
    /// hex retires only that member. The caller repeats the request until the roster shows it.
    ///
    /// # Errors
    /// Says why that cannot be done now.
    pub fn set_retired(&mut self, now: Time, name: &str, is_retired: bool) -> Result<(), String> {
        self.check_active(now)?;
        self.retirements.add(now, &self.facts, name, is_retired)
    }

    fn check_active(&self, now: Time) -> Result<(), String> {
        if !self.is_on() {
            return Err("this member runs without --join".into());
        }
        let status = self.status(now);
        if !status.is_active {
            return Err(format!("the cluster {}", status.next));
        }
        Ok(())
    }

    fn note_caller(&mut self, now: Time, asker: &Profile) {
        if asker.is_peer(&self.facts) {
            // The asker has the same status, and tells its client of a refusal.
            let _ = asker.resize.map(|voters| self.resize(now, voters));
            for (name, is_retired) in asker.retirements.iter().take(GREETINGS_MAX) {
                let _ = self.set_retired(now, name, *is_retired);
            }
        }
        if !asker.is_open && self.facts.roster.is_retired(&asker.name) {
            return;
        }
        self.ask_back(now, asker);
    }

    fn ask_back(&mut self, now: Time, asker: &Profile) {
        // A listed member is asked anyway, and this one may get its own question.
        let is_own = asker.member_id() == self.facts.member && asker.url == self.settings.url;
        if asker.is_open && (is_own || self.urls_of(asker.member_id()).contains(&asker.url)) {
            return;
        }
        for url in bounded(core::slice::from_ref(&asker.url)) {
            if self.callers.len() < GREETINGS_MAX || self.callers.contains_key(url) {
                self.callers.insert(url.clone(), (asker.name.clone(), now));
            }
        }
    }

    fn freshness(&self) -> Duration {
        FRESH_MIN.max(3 * self.settings.election_timeout)
    }

    fn forget_answers(&mut self) {
        self.contacts.forget();
        self.health.clear();
    }

    fn profile(&self, now: Time) -> Profile {
        let status = self.facts.role.is_leader.then(|| self.status(now));
        Profile { status, ..self.describe(now) }
    }

    /// This member's profile, without a status.
    fn describe(&self, now: Time) -> Profile {
        let facts = &*self.facts;
        let last_calls = LAST_CALLS_MIN.max(self.settings.election_timeout);
        Profile {
            name: self.settings.name.clone(),
            url: if self.is_located { self.settings.url.clone() } else { String::new() },
            has_join: self.is_on(),
            is_open: true,
            cluster: facts.cluster.get(),
            member: facts.member.get(),
            founds: self.founding_index.map_or(0, |_| facts.cluster.get()),
            members: facts.members.to_vec(),
            roster: (*facts.roster).clone(),
            applied: facts.applied.get(),
            leader: facts.role.leader.map_or(0, MemberId::get),
            defect: Defect::of(facts).map_or("", Defect::as_str).into(),
            resize: self.resize.map(|(voters, _)| voters),
            retirements: self.retirements.by_name(),
            knows_retirement: true,
            has_left: self.leaving_since.is_some_and(|since| now.since(since) >= last_calls),
            is_open_to_all: self.settings.is_open_to_all,
            history: facts.history.first_entry,
            timeline: facts.timeline,
            log: self.log,
            addresses: self.settings.addresses.clone(),
            reached_leader_at: self.find_leader_at_new_url().cloned().unwrap_or_default(),
            urls_without_tls: self.settings.urls_without_tls.clone(),
            ..Profile::default()
        }
    }

    fn find_leader_at_new_url(&self) -> Option<&String> {
        let url = self.new_leader_url.as_ref()?;
        let leader = self.facts.role.leader?;
        let mut found = self.contacts.at(core::slice::from_ref(url));
        found.any(|machine| machine.is_member(&self.facts, leader)).then_some(url)
    }

    /// A member's URLs in the membership.
    fn urls_of(&self, member: MemberId) -> &[String] {
        let listed = self.facts.members.iter().find(|listed| listed.id == member.get());
        listed.map_or(&[], |listed| &listed.peer_ur_ls)
    }

    /// The URLs to ask.
    fn targets(&self) -> Vec<String> {
        let facts = &*self.facts;
        let settings = &self.settings;
        let has_moved = !self.urls_of(facts.member).contains(&settings.url);
        let is_searching = facts.role.leader.is_none() || has_moved;
        let asks_all = is_searching || facts.role.is_leader;
        let has_request = self.resize.is_some() || !self.retirements.is_empty();
        if !asks_all && !has_request {
            return Vec::from_iter(self.new_leader_url.clone());
        }
        let mut urls: Vec<String> = peer_urls(&facts.members).collect();
        urls.extend(self.callers.keys().chain(&self.new_leader_url).cloned());
        if facts.role.is_leader && self.is_on() {
            urls.push(settings.url.clone());
        }
        if asks_all {
            urls.extend_from_slice(&settings.addresses);
        }
        let peers = self.contacts.profiles().filter(|machine| machine.is_peer(facts));
        if is_searching && let Some(newest) = peers.max_by_key(|peer| peer.applied) {
            urls.extend(peer_urls(&newest.members));
        }
        urls.retain(|url| has_moved || *url != settings.url);
        urls
    }

    /// Tells others where this member is, unless its data is a copy.
    fn locate_self(&mut self, now: Time) {
        let member = self.facts.member;
        let url = &self.settings.url;
        let Self { settings, facts, contacts, is_located, .. } = &*self;
        if let Some(copy) = copies::find(settings, facts, contacts, *is_located) {
            let advice = copy.to_string();
            self.next_at = None;
            return self.outputs.push_back(Output::Stop(advice));
        }
        if self.is_located {
            return;
        }
        self.is_located = match self.urls_of(member) {
            listed if listed.contains(url) => true,
            // The log that lists this member may not be applied yet.
            [] if now.since(self.opened_at) < self.settings.election_timeout => false,
            _ => self.contacts.has_tried(&self.targets()),
        };
        if self.is_located {
            self.outputs.push_back(Output::Locate { member, url: url.clone() });
        }
    }

    /// Logs why there is no leader.
    fn explain_wait(&mut self, now: Time) {
        if self.facts.role.leader.is_some() {
            self.explains_at = now + self.freshness();
        } else if self.explains_at <= now {
            self.explains_at = now + LOG_INTERVAL;
            let QuorateClusterStatus { next, members, .. } = self.status(now);
            let line = |member: &QuorateClusterMember| {
                format!(". {}: {}", status::label_of(&member.name, member.id), member.condition)
            };
            let members: String = members.iter().map(line).collect();
            // Founders never open at the same moment.
            let is_early =
                self.founding_index.is_some() && now.since(self.opened_at) < LOG_INTERVAL;
            let log = if is_early { Output::Log } else { Output::Warn };
            self.outputs.push_back(log(format!("the cluster {next}{members}")));
        }
    }

    fn handle_answers(&mut self, now: Time, asked_at: Time, url: &String) {
        let Facts { member: own, role, committed, timeline, .. } = *self.facts;
        // A member that has lost its store knows no timeline, and has no data that could count.
        let has_no_store = self.facts.is_fenced && self.facts.history.first_entry == 0;
        let answers = self.contacts.replies(url).iter().filter_map(Reply::profile);
        for answer in answers.filter(|answer| answer.is_peer(&self.facts)) {
            if answer.says_removed(own) {
                *self.is_removal_agreed.get_or_insert(false) |=
                    has_no_store || answer.timeline == timeline;
            }
            let member = answer.member_id();
            // A second answer in one interval would be measured against a newer commit.
            let place = self.urls_of(member).iter().chain([&answer.url]).find(|url| {
                let mut answers = self.contacts.at(core::slice::from_ref(url));
                answers.any(|other| other.is_member(&self.facts, member))
            });
            if role.is_leader && place == Some(url) {
                let health = self.health.entry(member).or_default();
                health.on_answer(now, asked_at, answer, own, committed.get());
            } else if role.leader.is_none() && member != own && !answer.url.is_empty() {
                self.outputs.push_back(Output::Locate { member, url: answer.url.clone() });
            }
        }
    }
}

impl Machine for Autopilot {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        let Input::Answered { url, replies } = input else { return };
        let Some(asked_at) = self.contacts.handle_replies(&url, replies) else { return };
        if self.is_on() {
            return self.handle_answers(now, asked_at, &url);
        }
        self.overview.note_answers(&self.facts, self.contacts.at(core::slice::from_ref(&url)));
    }

    fn handle_timeout(&mut self, now: Time) {
        let Some(due) = self.next_at.filter(|at| *at <= now) else { return };
        let interval = self.settings.election_timeout;
        let freshness = self.freshness();
        self.next_at = Some(now + interval / TICKS);
        // A process that was suspended has heard nobody, which must not count as their silence.
        if now.since(due) > freshness {
            self.forget_answers();
        }
        self.callers.retain(|_, (_, at)| now.since(*at) < freshness);
        // A client repeats its request for as long as it waits, so an old one is abandoned.
        self.resize = self.resize.filter(|(_, at)| now.since(*at) < 2 * interval);
        self.retirements.drop_older(now, 2 * interval);
        self.leaving_since = self.facts.is_leaving().then(|| self.leaving_since.unwrap_or(now));
        self.locate_self(now);
        self.explain_wait(now);
        let urls = self.contacts.poll(now, interval, &self.targets());
        if self.facts.role.is_leader && self.is_located {
            self.lead(now);
        }
        for url in urls {
            self.outputs.push_back(Output::Ask { url, profile: Box::new(self.profile(now)) });
        }
    }

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.next_at.map(|at| Wake { at, timer: "autopilot" })
    }
}
