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
//! Members outside the list count, too, if they connect. So a machine listens before it founds.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use super::contacts::Contacts;
use super::leaderless::Findings;
use super::restoration::Restoration;
use super::{Input, LOG_INTERVAL, Output, Profile, Reply, Settings, founders, status};
use crate::address_book::{GREETINGS_MAX, bounded};
use crate::config::Peer;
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
        let urls = facts.members.iter().flat_map(|it| it.peer_ur_ls.clone()).collect();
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
    fresh_cluster: Option<u64>,
    contacts: Contacts,
    /// The URLs of members that have connected, each with its cluster and ID.
    callers: BTreeMap<String, (u64, u64)>,
    /// The URLs of the members of the cluster to join.
    member_urls: Vec<String>,
    listens_since: Time,
    restoration: Restoration,
    /// `None` after the decision.
    next_at: Option<Time>,
    /// The reason for waiting, and when it was logged.
    wait: (String, Time),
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
        let (name, url, member) = (settings.name.clone(), settings.url.clone(), mix(seed).max(1));
        Self {
            own: Profile { name, url, member, nonce: member, has_join: true, ..Profile::default() },
            member_urls: former.iter().flat_map(|it| it.urls.clone()).collect(),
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
            wait: (String::new(), now),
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
            self.note_caller(asker.cluster, asker.member, core::slice::from_ref(&asker.url));
        }
        self.own.clone()
    }

    /// Says which listed machines this one reaches, and what it waits for.
    pub(crate) fn status(&self) -> pb::QuorateClusterStatus {
        let (own, contacts) = (&self.own, &self.contacts);
        let mut status = status::before_start(&own.name, &self.wait.0);
        let listed = self.settings.addresses.iter();
        status.members.extend(listed.flat_map(|url| status::listed_at(contacts, url)));
        if let Ok(Some(source)) = self.find_cluster() {
            Findings { own, source, contacts }.complete(&mut status);
            status.retired.clone_from(&source.roster.retired);
        }
        status
    }

    fn restores(&self) -> bool {
        !self.settings.restore.is_empty()
    }

    fn note_caller(&mut self, cluster: u64, member: u64, urls: &[String]) {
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
        self.own.founds = 0;
        self.own.restoration.clear();
        match self.decide(now) {
            Ok(decision) => {
                self.next_at = None;
                return self.outputs.push_back(Output::Decided(decision));
            }
            Err(why) if why != self.wait.0 || now.since(self.wait.1) >= LOG_INTERVAL => {
                let log = if self.restoration.has_failed() { Output::Warn } else { Output::Log };
                self.outputs.push_back(log(format!("this machine waits: {why}")));
                self.wait = (why, now);
            }
            Err(_) => {}
        }
        let pause = if now.since(self.wait.1) < EAGER_MAX { PAUSE } else { LONG_PAUSE };
        let listed = self.contacts.at(&self.settings.addresses).filter(|it| !it.is_open);
        let advertised: Vec<String> = listed.map(|machine| machine.url.clone()).collect();
        let urls = self.settings.addresses.iter().chain(self.callers.keys()).chain(&advertised);
        for url in self.contacts.poll(now, pause, urls.chain(&self.member_urls)) {
            self.outputs.push_back(Output::Ask { url, profile: Box::new(self.own.clone()) });
        }
        self.next_at = Some(now + PAUSE);
    }

    /// The error says what the machine waits for.
    fn decide(&mut self, now: Time) -> Result<Decision, String> {
        if !self.contacts.has_tried(&self.settings.addresses) {
            return Err("it has no data, and asks the addresses of --join".into());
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
        Err(format!("it {}", self.own.restoration))
    }

    /// The member that knows most of the cluster to join. Listed addresses count before others.
    fn find_cluster(&self) -> Result<Option<&Profile>, String> {
        let listed = self.contacts.at(&self.settings.addresses);
        let mut running: Vec<&Profile> = listed.filter(|it| it.has_begun()).collect();
        if running.is_empty() {
            running.extend(self.contacts.profiles().filter(|it| it.has_begun()));
        }
        let Some(one) = running.iter().max_by_key(|it| it.history) else { return Ok(None) };
        if let Some(other) = running.iter().find(|it| !it.is_in(one.cluster, one.history)) {
            return Err(format!(
                "{} and {} belong to different clusters. List the machines of only one in --join",
                one.name, other.name
            ));
        }
        let members = self.contacts.profiles().filter(|it| it.is_in(one.cluster, one.history));
        Ok(members.max_by_key(|it| (it.is_leader(), it.applied)))
    }

    fn join(&mut self, newest: &Profile) -> Result<Decision, String> {
        let cluster = ClusterId(newest.cluster);
        let decide = |member: u64, has_served: bool| {
            let (member, peers) = (MemberId(member), newest.members.iter().map(peer).collect());
            Ok(Decision { cluster, member, peers, is_founder: false, has_served })
        };
        match self.log {
            Some(log) if log.cluster == cluster => return decide(log.member.get(), !log.is_first),
            Some(log) if !self.may_replace_log => return Err(other_log(log)),
            _ => self.own.cluster = newest.cluster,
        }
        if !newest.members.is_empty() {
            self.member_urls = newest.members.iter().flat_map(|it| it.peer_ur_ls.clone()).collect();
        }
        if newest.removed == self.own.member {
            self.own.member = mix(self.own.member).max(1);
        }
        // A follower's list may be outdated. But one of two voters leads only with the other.
        let is_current = newest.is_leader() || newest.count_voters() == 2 && newest.leader == 0;
        match (newest.member_at(&self.own.url), &newest.status) {
            (Some(member), _) if member.id == self.own.member => decide(member.id, false),
            (Some(member), _) if is_current && newest.is_continued_by(member, &self.own) => decide(
                member.id,
                self.fresh_cluster != Some(newest.cluster) || member.id != self.own.founder,
            ),
            (None, _) if newest.leader != 0 && newest.roster.is_retired(&self.own.name) => {
                Err(format!(
                    "it is retired from cluster {cluster}, and can be stopped. `quorate ctl \
                     cluster retire --undo {}` lets it join again",
                    self.own.name
                ))
            }
            (_, Some(status)) => {
                Err(format!("cluster {cluster} has not added it yet. Its leader: {}", status.next))
            }
            _ => {
                let findings =
                    Findings { own: &self.own, source: newest, contacts: &self.contacts };
                Err(format!("cluster {cluster} {}", findings.advice()))
            }
        }
    }

    fn found(&mut self, now: Time) -> Result<Decision, String> {
        self.check_all_answer()?;
        let peers = self.choose_founders()?;
        let cluster = founders::cluster_of(peers.iter().map(|it| it.id.get()));
        self.check_no_cluster(cluster, &peers)?;
        if self.contacts.at(&self.settings.addresses).all(|it| !it.is_open && it.nonce != 0) {
            self.fresh_cluster = Some(cluster);
        }
        let own = peers.iter().find(|it| it.peer_urls.contains(&self.own.url)).map(|it| it.id);
        let is_other = |log: &BlankLog| (log.cluster.get(), Some(log.member)) != (cluster, own);
        if let Some(log) = self.log.filter(is_other).filter(|_| !self.may_replace_log) {
            return Err(other_log(log));
        }
        if now.since(self.listens_since) < LISTENING_MIN.max(self.settings.election_timeout) {
            return Err("no listed machine has data, and it listens for other members".into());
        }
        (self.own.founds, self.own.founder) = (cluster, own.map_or(0, MemberId::get));
        let listed = self.contacts.at(&self.settings.addresses);
        let mut others = listed.filter(|it| it.member != self.own.member);
        if let Some(other) = others.find(|it| it.founds != cluster) {
            let advice = match other.founds {
                0 => "is not ready to found a cluster. If that lasts, read its log",
                _ => {
                    "would found another cluster. If that lasts, give all machines the same \
                     --join, --initial-voters, --initial-cluster-token and flags of --restore-from"
                }
            };
            return Err(format!("{} {advice}", other.name));
        }
        let member = own.ok_or_else(|| self.describe_founders())?;
        let is_it =
            |it: &&Profile| it.is_open && (it.cluster, it.member) == (cluster, member.get());
        if let Some(moved) = self.contacts.profiles().find(is_it) {
            return Err(format!("{} has had this address, and founds the cluster", moved.name));
        }
        let is_first = self.fresh_cluster == Some(cluster)
            || self.log.is_some_and(|log| log.is_first && !is_other(&log));
        // The others may have begun since they answered.
        let has_served = peers.len() > 1 && !is_first;
        Ok(Decision { cluster: ClusterId(cluster), member, peers, is_founder: true, has_served })
    }

    fn describe_founders(&self) -> String {
        match self.contacts.profiles().find(|machine| !machine.restoration.is_empty()) {
            Some(first) => format!("{} {}", first.name, first.restoration),
            None => "other machines found the cluster".into(),
        }
    }

    /// A silent machine may be the last one with data.
    fn check_all_answer(&self) -> Result<(), String> {
        let failure = |url: &String| {
            let replies = self.contacts.replies(url);
            // The other addresses of a machine's own name, such as that for IPv6, are its own.
            if replies.iter().filter_map(Reply::profile).any(|it| it.url == *url) {
                return None;
            }
            replies.iter().find_map(|reply| match reply {
                Reply::Profile(_) => None,
                Reply::Unsupported => Some(format!("{url} runs etcd or an older release")),
                Reply::Failed(why) => Some(format!("{url}: {why}")),
            })
        };
        let failures: Vec<String> = self.settings.addresses.iter().filter_map(failure).collect();
        if failures.is_empty() {
            return Ok(());
        }
        Err(format!(
            "it finds no cluster, and founds one only if all addresses of --join answer. {}",
            failures.join(". ")
        ))
    }

    /// The first of the listed machines, unless one of them has chosen already.
    fn choose_founders(&self) -> Result<Vec<Peer>, String> {
        let Settings { addresses, initial_voters, token, restore, .. } = &self.settings;
        let listed = || self.contacts.at(addresses);
        if let Some(first) = listed().find(|it| it.is_open && self.restores()) {
            return Err(format!(
                "{} has begun to found an empty cluster. Empty its data directory, and start it \
                 with --restore-from, too",
                first.name
            ));
        }
        if let Some(first) = listed().find(|it| founders::have_founded(&it.members, it.cluster)) {
            let founder = |it: &pb::Member| founders::founder(it.id, it.peer_ur_ls.clone());
            return Ok(first.members.iter().map(founder).collect());
        }
        if let Some(first) = listed().find(|it| it.is_open) {
            return Err(format!("{} is founding the cluster", first.name));
        }
        let mut urls: Vec<&String> = listed().map(|it| &it.url).collect();
        urls.sort_by_key(|url| founders::natural_order(url));
        urls.dedup();
        if urls.len() < *initial_voters {
            return Err(format!(
                "a new cluster needs {initial_voters} machines, and --join leads to {}. Start the \
                 others, give each its own --initial-advertise-peer-urls, or set --initial-voters",
                urls.len()
            ));
        }
        let reached = urls.into_iter().take(*initial_voters).map(|url| self.reach(url));
        let mut reached = reached.collect::<Result<Vec<_>, _>>()?;
        // Machines that each read the backup could find different states in it.
        if self.restores() {
            reached.truncate(1);
        }
        // The IDs depend on the backup, so only machines with the same one agree.
        Ok(founders::of(&format!("{token}{restore}"), &reached))
    }

    /// The listed machine that advertises this URL, if the URL leads to it. Members use only that.
    fn reach(&self, url: &String) -> Result<&Profile, String> {
        if *url == self.own.url {
            return Ok(&self.own);
        }
        let listed = || self.contacts.at(&self.settings.addresses);
        let is_it = |found: &&Profile| {
            found.url == *url && listed().any(|machine| machine.member == found.member)
        };
        let replies = self.contacts.replies(url);
        if replies.is_empty() {
            return Err(format!("it asks {url}"));
        }
        replies.iter().filter_map(Reply::profile).find(is_it).ok_or_else(|| {
            format!(
                "a machine of --join advertises {url}, and is not reached there: {}. If that \
                 lasts, set its --initial-advertise-peer-urls to an address that the others reach",
                self.contacts.failure_at(url).unwrap_or("another process answers")
            )
        })
    }

    /// Refuses if this machine has met a cluster, apart from these founders of `cluster`.
    fn check_no_cluster(&self, cluster: u64, founders: &[Peer]) -> Result<(), String> {
        let is_founder = |id: u64| founders.iter().any(|it| it.id.get() == id);
        let caller = self.callers.values().find(|(of, id)| *of != cluster || !is_founder(*id));
        let (known, remedy) = match (&self.former, caller) {
            (Some(former), _) => (former.cluster, "start it with another --data-dir"),
            (None, _) if self.restores() && self.are_known_members_empty() => return Ok(()),
            (None, Some((of, _))) => (*of, "stop that cluster, and restart this machine"),
            (None, None) if self.own.cluster != 0 => (self.own.cluster, "restart this machine"),
            (None, None) => return Ok(()),
        };
        let goal = if self.restores() { "restore the backup" } else { "found an empty cluster" };
        Err(format!(
            "cluster {} exists, but none of its members with data answers. Start one, and list it \
             in --join. To {goal} instead, {remedy}",
            ClusterId(known)
        ))
    }

    /// Whether an empty machine answers wherever this one has heard of a member. Disks that are
    /// lost one after the other leave such memories.
    fn are_known_members_empty(&self) -> bool {
        let is_empty = |url| self.contacts.at(core::slice::from_ref(url)).any(|it| !it.is_open);
        self.callers.keys().chain(&self.member_urls).all(is_empty)
    }
}

fn other_log(log: BlankLog) -> String {
    format!(
        "its data directory has no entries, but was made for cluster {}, to which --join does not \
         lead. Correct --join, or start it with another --data-dir",
        log.cluster
    )
}

fn peer(member: &pb::Member) -> Peer {
    let (name, peer_urls) = (member.name.clone(), member.peer_ur_ls.clone());
    Peer { id: MemberId(member.id), name, peer_urls }
}

impl Machine for Join {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Answered { url, replies } => _ = self.contacts.handle_replies(&url, replies),
            Input::Greeted(it) => self.note_caller(it.cluster.get(), it.from.get(), &it.peer_urls),
            Input::Restored(outcome) => {
                self.restoration.handle_outcome(now, outcome);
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
