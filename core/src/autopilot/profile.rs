//! The message in which a machine describes itself.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use quorate_proto::etcdserverpb as pb;

use super::founders::have_founded;
use crate::identity::Identity;
use crate::ids::MemberId;
use crate::member::{Facts, Roster};

/// The defect of a member that is fenced.
pub(super) const DAMAGED: &str = "its data is damaged";
/// The defect of a member that gets entries only while too few others have space.
pub(super) const DISK_LOW: &str = "its disk is nearly full";

/// A machine's description of itself, as a question or an answer. Untrusted.
#[derive(Clone, PartialEq, Message)]
pub struct Profile {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// Its peer URL. It is empty without `--join`, and while the machine may be a member's copy.
    #[prost(string, tag = "2")]
    pub(super) url: String,
    /// Whether it runs with `--join`.
    #[prost(bool, tag = "3")]
    pub(super) has_join: bool,
    /// Whether it runs as a member. If not, it asks to become `member` of `cluster`.
    #[prost(bool, tag = "4")]
    pub(super) is_open: bool,
    #[prost(fixed64, tag = "5")]
    pub(super) cluster: u64,
    #[prost(fixed64, tag = "6")]
    pub(super) member: u64,
    /// The cluster that it agrees to found; 0 if it knows of data, or still waits for an address.
    #[prost(fixed64, tag = "7")]
    pub(super) founds: u64,
    #[prost(message, repeated, tag = "8")]
    pub(super) members: Vec<pb::Member>,
    #[prost(message, required, tag = "9")]
    pub(super) roster: Roster,
    #[prost(uint64, tag = "10")]
    pub(super) applied: u64,
    /// Its leader; 0 for none.
    #[prost(fixed64, tag = "11")]
    pub(super) leader: u64,
    /// Why it cannot serve; empty if it can.
    #[prost(string, tag = "12")]
    pub(super) defect: String,
    /// In an answer: the asker's ID, if that member was removed.
    #[prost(fixed64, tag = "13")]
    pub(super) removed: u64,
    /// In a question to the leader: the number of voters that a client wants.
    #[prost(uint32, optional, tag = "14")]
    pub(super) resize: Option<u32>,
    /// The leader's status.
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<pb::QuorateClusterStatus>,
    /// Tells clusters with one ID apart, as [`HistoryId`](crate::start::HistoryId) does; 0 if it is
    /// not known.
    #[prost(fixed64, tag = "16")]
    pub(super) history: u64,
    /// It changes when a member is recovered.
    #[prost(fixed64, tag = "17")]
    pub(super) timeline: u64,
    /// Its `--join`.
    #[prost(string, repeated, tag = "18")]
    pub(super) addresses: Vec<String>,
    /// The founder that this process has agreed to become; 0 for none.
    #[prost(fixed64, tag = "19")]
    pub(super) founder: u64,
    /// Its share of the random IDs of a new cluster; 0 from an earlier release.
    #[prost(fixed64, tag = "20")]
    pub(super) nonce: u64,
    /// In an answer: the record of its data directory.
    #[prost(message, optional, tag = "21")]
    pub(crate) identity: Option<Identity>,
    /// In a question to the leader: names, each with whether a client wants it retired.
    #[prost(btree_map = "string, bool", tag = "22")]
    pub(super) retirements: BTreeMap<String, bool>,
    /// Whether its release keeps retired names in the roster.
    #[prost(bool, tag = "23")]
    pub(super) knows_retirement: bool,
    /// Whether it is leaving, and its clients have had the time to finish their calls.
    #[prost(bool, tag = "24")]
    pub(super) has_left: bool,
    /// See [`Settings::is_open_to_all`](super::Settings::is_open_to_all).
    #[prost(bool, tag = "25")]
    pub(super) is_open_to_all: bool,
    /// The progress of its restore in words, if it founds the cluster from a backup.
    #[prost(string, tag = "26")]
    pub(super) restoration: String,
}

/// The outcome of a question at one address.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Reply {
    /// The machine's answer.
    Profile(Box<Profile>),
    /// The server does not know the question: it runs etcd or an older release.
    Unsupported,
    /// There is no answer, for this reason.
    Failed(String),
}

impl Reply {
    pub(crate) fn profile(&self) -> Option<&Profile> {
        match self {
            Self::Profile(profile) => Some(profile),
            Self::Unsupported | Self::Failed(_) => None,
        }
    }
}

impl Profile {
    /// Whether it runs as a member of that cluster, and of no other history.
    pub(super) const fn is_in(&self, cluster: u64, history: u64) -> bool {
        let differs = self.history != history && self.history != 0 && history != 0;
        self.is_open && self.cluster == cluster && !differs
    }

    /// Whether it runs as a member of the cluster of these facts.
    pub(super) const fn is_peer(&self, facts: &Facts) -> bool {
        self.is_in(facts.cluster.get(), facts.history.first_entry)
    }

    pub(super) const fn is_member(&self, facts: &Facts, member: u64) -> bool {
        self.is_peer(facts) && self.member == member
    }

    /// Whether its own membership has it at its URL.
    pub(super) fn is_at_listed_url(&self) -> bool {
        self.member_at(&self.url).is_some_and(|listed| listed.id == self.member)
    }

    /// Whether its cluster may have data.
    pub(super) const fn has_begun(&self) -> bool {
        self.is_open && self.founds == 0
    }

    /// Whether a cluster could go on from its data.
    pub(super) fn has_usable_data(&self) -> bool {
        let is_listed = self.members.iter().any(|member| member.id == self.member);
        self.has_begun() && is_listed && self.defect != DAMAGED
    }

    pub(super) const fn is_leader(&self) -> bool {
        self.is_open && self.leader == self.member
    }

    /// The advice for a machine that reaches this member, but not its leader.
    pub(super) fn leader_advice(&self) -> String {
        let leader = self.members.iter().find(|member| member.id == self.leader);
        format!(
            "has a leader at {}, from which this machine has not heard. If that lasts, repair the \
             network between them. If this machine's address has changed, restart it",
            leader
                .and_then(|it| it.peer_ur_ls.first())
                .map_or("an unknown address", String::as_str)
        )
    }

    /// The member that its membership has at that URL.
    pub(super) fn member_at(&self, url: &String) -> Option<&pb::Member> {
        self.members.iter().find(|member| member.peer_ur_ls.contains(url))
    }

    pub(super) fn count_voters(&self) -> usize {
        self.members.iter().filter(|member| !member.is_learner).count()
    }

    /// Whether that empty machine continues the member that is listed at its URL.
    ///
    /// A new ID is safer, because the member may have voted, and its disk may turn up elsewhere.
    /// But a founder that is only late has had no disk, the autopilot cannot replace a member that
    /// was added by hand, and one of two voters cannot add anybody.
    pub(super) fn is_continued_by(&self, member: &pb::Member, machine: &Self) -> bool {
        let (is_voter, is_new) = (!member.is_learner, member.client_ur_ls.is_empty());
        if is_new && machine.founder == member.id {
            return true;
        }
        if !is_new && member.name != machine.name {
            return false;
        }
        if is_voter && self.count_voters() == 2 {
            return true;
        }
        let is_founder = is_voter && have_founded(&self.members, self.cluster);
        !is_founder && !self.roster.contains(MemberId(member.id))
    }
}
