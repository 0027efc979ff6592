//! Decides what a machine without entries becomes, if it has `--join`.
//!
//! | The listed addresses | The machine |
//! |---|---|
//! | one has a cluster | asks its leader to add it, and opens once it is listed |
//! | they have different clusters | waits |
//! | all answer, none knows of a cluster, all reach the same founders | founds the cluster |
//! | the same, with `--restore-from` | restores it alone if it is the first, or else joins later |
//! | anything else | waits, and says for what |
//!
//! A machine is *listed* if it answers at an address of `--join`. A *caller* is a member that has
//! connected to this machine. To *found* a cluster is to begin it as one of its first voters.
//!
//! Members outside the list count, too, if they connect. So a machine listens before it founds.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use super::contacts::{Contacts, peer_urls};
use super::leaderless::Diagnosis;
use super::profile::Phase;
use super::restoration::Restoration;
use super::wait::{ClusterKnownFrom, FoundingObstacle, JoinObstacle, SilentAddress, WaitReason};
use super::{Input, LOG_INTERVAL, Output, Profile, Reply, Settings, founders, status};
use crate::address_book::{GREETINGS_MAX, bounded};
use crate::config::Peer;
use crate::evidence::{self, Action, PeerPrecedence, Situation, compare};
use crate::ids::{ClusterId, MemberId};
use crate::machine::Machine;
use crate::rng::mix;
use crate::start::{BlankLog, Decision, LISTENING_MIN};
use crate::time::{Duration, Time, Wake};

/// Time between two questions to an address.
const PAUSE: Duration = Duration::from_millis(100);
/// Time between two questions, once nothing has changed for [`EAGER_MAX`].
const LONG_PAUSE: Duration = Duration::from_secs(1);
const EAGER_MAX: Duration = Duration::from_secs(3);

/// The cluster that has removed this machine's last member. It may have outlived all listed
/// machines, so this one founds no other.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub struct FormerCluster {
    cluster: u64,
    urls: Vec<String>,
}

impl FormerCluster {
    /// Takes it from the last facts of a removed member.
    pub(super) fn of(facts: &crate::member::Facts) -> Self {
        let urls = peer_urls(&facts.members).collect();
        Self { cluster: facts.cluster.get(), urls }
    }
}

/// Founds a cluster with the listed machines, or joins theirs.
#[derive(Debug)]
pub struct Join {
    settings: Settings,
    log: Option<BlankLog>,
    /// Whether the shell replaces a log without entries that has other IDs than the decision.
    may_replace_log: bool,
    former: Option<FormerCluster>,
    own: Profile,
    /// The last cluster whose IDs have this process's random number in them. No earlier directory
    /// can have served in it.
    fresh_cluster: Option<ClusterId>,
    contacts: Contacts,
    /// The URLs of members that have connected, each with its cluster and ID.
    callers: BTreeMap<String, (ClusterId, MemberId)>,
    /// The URLs of the members of the cluster to join.
    member_urls: Vec<String>,
    listens_since: Time,
    restoration: Restoration,
    /// `None` after the decision.
    next_at: Option<Time>,
    /// The reason for waiting, and when it was logged.
    wait: Option<WaitReason>,
    logged_at: Time,
    outputs: VecDeque<Output>,
}

impl Join {
    /// Begins with what the disk has. `seed` must differ at each start.
    pub fn new(
        settings: Settings,
        log: Option<BlankLog>,
        former: Option<FormerCluster>,
        seed: u64,
        now: Time,
    ) -> Self {
        let member = mix(seed).max(1);
        Self {
            own: Profile {
                name: settings.name.clone(),
                url: settings.url.clone(),
                member,
                nonce: member,
                has_join: true,
                ..Profile::default()
            },
            member_urls: former.iter().flat_map(|former| former.urls.clone()).collect(),
            settings,
            log,
            may_replace_log: false,
            fresh_cluster: None,
            former,
            contacts: Contacts::default(),
            callers: BTreeMap::new(),
            listens_since: now,
            restoration: Restoration::new(now),
            next_at: Some(now),
            wait: None,
            logged_at: now,
            outputs: VecDeque::new(),
        }
    }

    /// Lets the machine found or join another cluster than that of its log. A founding that was cut
    /// short gets other IDs the next time, and a log without entries has promised nothing.
    pub(crate) fn replacing_blank_log(self) -> Self {
        Self { may_replace_log: true, ..self }
    }

    /// Answers the question of another machine.
    pub fn answer(&mut self, asker: &Profile) -> Profile {
        if asker.is_open {
            let urls = core::slice::from_ref(&asker.url);
            self.note_caller(asker.cluster_id(), asker.member_id(), urls);
        }
        self.own.clone()
    }

    /// Says which listed machines this one reaches, and what it waits for.
    pub(crate) fn status(&self) -> pb::QuorateClusterStatus {
        let own = &self.own;
        let contacts = &self.contacts;
        let wait = self.wait.as_ref().unwrap_or(&WaitReason::FirstAnswers);
        let mut status = status::before_start(&own.name, &wait.to_string());
        let listed = self.settings.addresses.iter();
        status.members.extend(listed.flat_map(|url| status::listed_at(contacts, url)));
        if let Ok(Some(source)) = self.find_cluster() {
            Diagnosis { own, source, contacts }.complete(&mut status);
            status.retired.clone_from(&source.roster.retired);
        }
        status
    }

    /// The machines that have answered at the addresses of `--join`.
    fn listed(&self) -> impl Iterator<Item = &Profile> {
        self.contacts.at(&self.settings.addresses)
    }

    fn restores(&self) -> bool {
        !self.settings.restore.is_empty()
    }

    fn note_caller(&mut self, cluster: ClusterId, member: MemberId, urls: &[String]) {
        for url in bounded(urls) {
            if self.callers.len() < GREETINGS_MAX {
                self.callers.insert(url.clone(), (cluster, member));
            }
        }
    }

    fn advance(&mut self, now: Time) {
        let Some(due) = self.next_at else { return };
        // A process that did not run has not listened, and its replies are outdated.
        if now.since(due) > LISTENING_MIN {
            self.listens_since = now;
            self.contacts.forget();
        }
        // Each decision renews the agreement to found, so it lapses once a condition fails.
        self.own.founds = 0;
        self.own.restoration.clear();
        match self.decide(now) {
            Ok(decision) => {
                self.next_at = None;
                return self.outputs.push_back(Output::Decided(decision));
            }
            Err(wait) => self.log_wait(now, wait),
        }
        let pause = if now.since(self.logged_at) < EAGER_MAX { PAUSE } else { LONG_PAUSE };
        let empty = self.listed().filter(|machine| !machine.is_open);
        let advertised: Vec<String> = empty.map(|machine| machine.url.clone()).collect();
        let urls = self.settings.addresses.iter().chain(self.callers.keys()).chain(&advertised);
        for url in self.contacts.poll(now, pause, urls.chain(&self.member_urls)) {
            self.outputs.push_back(Output::Ask { url, profile: Box::new(self.own.clone()) });
        }
        self.next_at = Some(now + PAUSE);
    }

    fn log_wait(&mut self, now: Time, wait: WaitReason) {
        if self.wait.as_ref() == Some(&wait) && now.since(self.logged_at) < LOG_INTERVAL {
            return;
        }
        let log = if self.restoration.has_failed() { Output::Warn } else { Output::Log };
        self.outputs.push_back(log(format!("this machine waits: {wait}")));
        self.wait = Some(wait);
        self.logged_at = now;
    }

    fn decide(&mut self, now: Time) -> Result<Decision, WaitReason> {
        if !self.contacts.has_tried(&self.settings.addresses) {
            return Err(WaitReason::FirstAnswers);
        }
        if let Some(newest) = self.find_cluster()?.cloned() {
            self.restoration.on_cluster_found(now);
            return self.join(&newest);
        }
        let decision = self.found(now)?;
        if !self.restores() || self.restoration.is_staged(now) {
            return Ok(decision);
        }
        if self.restoration.poll_attempt(now) {
            self.outputs.push_back(Output::Restore(decision));
        }
        self.own.restoration = self.restoration.describe(&self.settings.restore);
        Err(FoundingObstacle::Restoring { progress: self.own.restoration.clone() }.into())
    }

    /// The member that knows most of the cluster to join. Listed addresses count before others.
    fn find_cluster(&self) -> Result<Option<&Profile>, WaitReason> {
        let must_join = |machine: &&Profile| {
            let relation = compare(&self.own.evidence(), &machine.evidence());
            evidence::decide(Situation::Empty, relation, PeerPrecedence::None) == Action::Join
        };
        let mut running: Vec<_> = self.listed().filter(must_join).collect();
        if running.is_empty() {
            running.extend(self.contacts.profiles().filter(must_join));
        }
        let Some(one) = running.iter().max_by_key(|member| member.history) else { return Ok(None) };
        let is_peer = |machine: &&Profile| machine.is_in(&one.evidence());
        if let Some(other) = running.iter().find(|member| !is_peer(member)) {
            return Err(WaitReason::TwoClusters {
                one: one.name.clone(),
                other: other.name.clone(),
            });
        }
        let members = self.contacts.profiles().filter(is_peer);
        Ok(members.max_by_key(|member| (member.is_leader(), member.applied)))
    }

    fn join(&mut self, newest: &Profile) -> Result<Decision, WaitReason> {
        let cluster = newest.cluster_id();
        let decide = |member: MemberId, has_served: bool| {
            let peers = newest.members.iter().map(peer).collect();
            Ok(Decision { cluster, member, peers, is_founder: false, has_served })
        };
        if let Some(log) = self.log.filter(|log| log.cluster == cluster) {
            return decide(log.member, !log.is_first);
        }
        self.check_log_replaceable()?;
        self.ask_to_join(newest);
        if let Some(listed) = newest.member_at(&self.own.url) {
            let member = MemberId(listed.id);
            // The leader has added the ID that this process has chosen.
            if self.own.has_id_of(listed) {
                return decide(member, false);
            }
            if newest.has_current_members() && newest.is_continued_by(listed, &self.own) {
                let is_late_founder =
                    self.fresh_cluster == Some(cluster) && self.own.has_agreed_to_be(member);
                return decide(member, !is_late_founder);
            }
        }
        Err(WaitReason::Joining(cluster, self.why_not_added(newest)))
    }

    /// Refuses if the disk has a log that must not be replaced.
    const fn check_log_replaceable(&self) -> Result<(), WaitReason> {
        match self.log {
            Some(log) if !self.may_replace_log => Err(WaitReason::LogOfOtherCluster(log.cluster)),
            _ => Ok(()),
        }
    }

    fn ask_to_join(&mut self, newest: &Profile) {
        self.own.cluster = newest.cluster;
        if !newest.members.is_empty() {
            self.member_urls = peer_urls(&newest.members).collect();
        }
        // A cluster never takes a removed ID again.
        if newest.says_removed(self.own.member_id()) {
            self.own.member = mix(self.own.member).max(1);
        }
    }

    fn why_not_added(&self, newest: &Profile) -> JoinObstacle {
        let own = &self.own;
        let has_left = newest.has_leader() && newest.member_at(&own.url).is_none();
        if has_left && newest.roster.is_retired(&own.name) {
            return JoinObstacle::Retired { name: own.name.clone() };
        }
        if let Some(status) = &newest.status {
            return JoinObstacle::LeaderIsBusy { next: status.next.clone() };
        }
        JoinObstacle::NoLeader(Diagnosis { own, source: newest, contacts: &self.contacts }.advice())
    }

    fn found(&mut self, now: Time) -> Result<Decision, WaitReason> {
        self.check_all_answer()?;
        let peers = self.choose_founders()?;
        let cluster = ClusterId(founders::cluster_of(peers.iter().map(|peer| peer.id.get())));
        self.check_no_cluster(cluster, &peers)?;
        if self.listed().all(|machine| !machine.is_open && machine.nonce != 0) {
            self.fresh_cluster = Some(cluster);
        }
        let own = peers.iter().find(|peer| peer.peer_urls.contains(&self.own.url));
        let own = own.map(|peer| peer.id);
        let own_log = self.log.filter(|log| log.cluster == cluster && Some(log.member) == own);
        if own_log.is_none() {
            self.check_log_replaceable()?;
        }
        // A cluster may have outlived all listed machines. Its members need time to connect.
        if now.since(self.listens_since) < LISTENING_MIN.max(self.settings.election_timeout) {
            return Err(FoundingObstacle::Listening.into());
        }
        self.own.founds = cluster.get();
        self.own.founder = own.map_or(0, MemberId::get);
        // Machines that reach different sets of founders would otherwise found a cluster each.
        self.check_all_agree(cluster)?;
        let member = own.ok_or_else(|| self.wait_for_founders())?;
        if let Some(moved) = self.contacts.profiles().find(|other| other.runs_as(cluster, member)) {
            return Err(FoundingObstacle::FounderHasMoved { name: moved.name.clone() }.into());
        }
        let is_first =
            self.fresh_cluster == Some(cluster) || own_log.is_some_and(|log| log.is_first);
        // The others may have begun since they answered.
        let has_served = peers.len() > 1 && !is_first;
        Ok(Decision { cluster, member, peers, is_founder: true, has_served })
    }

    fn check_all_agree(&self, cluster: ClusterId) -> Result<(), FoundingObstacle> {
        for other in self.listed().filter(|machine| machine.member_id() != self.own.member_id()) {
            match other.agreed_cluster() {
                Some(agreed) if agreed == cluster => {}
                Some(_) => return Err(FoundingObstacle::Disagrees { name: other.name.clone() }),
                None => return Err(FoundingObstacle::NotReady { name: other.name.clone() }),
            }
        }
        Ok(())
    }

    fn wait_for_founders(&self) -> FoundingObstacle {
        match self.contacts.profiles().find(|machine| !machine.restoration.is_empty()) {
            Some(Profile { name, restoration, .. }) => FoundingObstacle::OtherRestores {
                name: name.clone(),
                progress: restoration.clone(),
            },
            None => FoundingObstacle::OtherFounders,
        }
    }

    /// A silent machine may be the last one with data.
    fn check_all_answer(&self) -> Result<(), FoundingObstacle> {
        let listed = self.settings.addresses.iter();
        let failures: Vec<SilentAddress> = listed.filter_map(|url| self.silence_at(url)).collect();
        if failures.is_empty() {
            return Ok(());
        }
        Err(FoundingObstacle::Silent(failures))
    }

    fn silence_at(&self, url: &str) -> Option<SilentAddress> {
        let replies = self.contacts.replies(url);
        // The other addresses of a machine's own name, such as that for IPv6, are its own.
        if replies.iter().filter_map(Reply::profile).any(|machine| machine.url == url) {
            return None;
        }
        replies.iter().find_map(|reply| match reply {
            Reply::Profile(_) => None,
            Reply::Unsupported => Some(SilentAddress::Unsupported { url: url.into() }),
            Reply::Failed(why) => Some(SilentAddress::Failed { url: url.into(), why: why.clone() }),
        })
    }

    /// The first of the listed machines, unless one of them has chosen already.
    fn choose_founders(&self) -> Result<Vec<Peer>, FoundingObstacle> {
        if let Some(first) = self.listed().find(|machine| machine.is_open) {
            return self.founders_chosen_by(first);
        }
        let Settings { initial_voters, token, restore, .. } = &self.settings;
        let mut urls: Vec<&String> = self.listed().map(|machine| &machine.url).collect();
        urls.sort_by_key(|url| founders::natural_order(url));
        urls.dedup();
        if urls.len() < *initial_voters {
            return Err(FoundingObstacle::TooFewMachines {
                wanted: *initial_voters,
                found: urls.len(),
            });
        }
        let reached = urls.into_iter().take(*initial_voters).map(|url| self.find_reached(url));
        let mut reached = reached.collect::<Result<Vec<_>, _>>()?;
        // Machines that each read the backup could find different states in it.
        if self.restores() {
            reached.truncate(1);
        }
        // The IDs depend on the backup, so only machines with the same one agree.
        Ok(founders::of(&format!("{token}{restore}"), &reached))
    }

    /// The founders with which `first` has opened, once a machine lists them all.
    fn founders_chosen_by(&self, first: &Profile) -> Result<Vec<Peer>, FoundingObstacle> {
        let name = first.name.clone();
        if self.restores() {
            return Err(FoundingObstacle::BegunWithoutBackup { name });
        }
        let lists_all = |other: &&Profile| founders::have_founded(&other.members, other.cluster);
        let source = self.listed().find(lists_all).ok_or(FoundingObstacle::Begun { name })?;
        let founder = |member: &pb::Member| founders::founder(member.id, member.peer_ur_ls.clone());
        Ok(source.members.iter().map(founder).collect())
    }

    /// The listed machine that advertises this URL, if the URL leads to it. Members use only that.
    fn find_reached(&self, url: &str) -> Result<&Profile, FoundingObstacle> {
        if url == self.own.url {
            return Ok(&self.own);
        }
        let replies = self.contacts.replies(url);
        if replies.is_empty() {
            return Err(FoundingObstacle::Asking { url: url.into() });
        }
        let is_meant = |found: &&Profile| {
            found.url == url
                && self.listed().any(|machine| machine.member_id() == found.member_id())
        };
        replies.iter().filter_map(Reply::profile).find(is_meant).ok_or_else(|| {
            let failure = self.contacts.failure_at(url).map(String::from);
            FoundingObstacle::NotReached { url: url.into(), failure }
        })
    }

    /// Refuses if this machine has met a cluster, apart from these founders of the `new` one.
    fn check_no_cluster(&self, new: ClusterId, founders: &[Peer]) -> Result<(), FoundingObstacle> {
        let restores = self.restores();
        let exists = |cluster, known_from| {
            Err(FoundingObstacle::ClusterExists { cluster, known_from, restores })
        };
        if let Some(former) = &self.former {
            return exists(ClusterId(former.cluster), ClusterKnownFrom::FormerMembership);
        }
        if restores && self.are_known_members_empty() {
            return Ok(());
        }
        for &(cluster, member) in self.callers.values() {
            let is_founder = cluster == new && founders.iter().any(|founder| founder.id == member);
            if !is_founder {
                return exists(cluster, ClusterKnownFrom::Caller);
            }
        }
        if let Phase::Empty { joins: Some(cluster), .. } = self.own.phase() {
            return exists(cluster, ClusterKnownFrom::EarlierAnswer);
        }
        Ok(())
    }

    /// Whether an empty machine answers wherever this one has heard of a member. Disks that are
    /// lost one after the other leave such memories.
    fn are_known_members_empty(&self) -> bool {
        let is_empty =
            |url| self.contacts.at(core::slice::from_ref(url)).any(|machine| !machine.is_open);
        self.callers.keys().chain(&self.member_urls).all(is_empty)
    }
}

fn peer(member: &pb::Member) -> Peer {
    let name = member.name.clone();
    let peer_urls = member.peer_ur_ls.clone();
    Peer { id: MemberId(member.id), name, peer_urls }
}

impl Machine for Join {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Answered { url, replies } => _ = self.contacts.handle_replies(&url, replies),
            Input::Greeted(greeting) => {
                self.note_caller(greeting.cluster, greeting.from, &greeting.peer_urls);
            }
            Input::Restored(outcome) => {
                self.restoration.handle_outcome(now, outcome);
                // A restore takes long, and a cluster may have appeared since the last answers.
                if self.restoration.is_staged(now) {
                    self.contacts.forget();
                }
            }
        }
        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Time) {
        if self.next_at.is_some_and(|at| at <= now) {
            self.advance(now);
        }
    }

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.next_at.map(|at| Wake { at, timer: "join" })
    }
}
