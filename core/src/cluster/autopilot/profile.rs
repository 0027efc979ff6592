//! The one message that machines exchange beside Raft: the sender's description of itself.
//!
//! ```text
//!   asker -- its profile, with the commands of its clients ----------------> answerer
//!   asker <-- the answerer's profile, with news of the asker's removal ------'
//! ```
//!
//! A *machine* is a host with a Quorate process. It is *open* if it runs as a member, and *empty*
//! if it has no data yet. A *founder* is one of the members with which a cluster begins.
//!
//! Invariant: releases exchange profiles with each other, so a field's tag and encoding never
//! change. That is why IDs are bare numbers here, with 0 for none. Read them by the typed methods.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use quorate_proto::etcdserverpb as pb;

use super::founders::have_founded;
use crate::evidence::{Evidence, LogState, Relation, compare, legacy};
use crate::identity::Identity;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::member::{Facts, Roster};
use crate::start::HistoryId;

/// How far a machine has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It has no entries, and runs no member.
    Empty {
        /// The cluster that it asks to add it.
        joins: Option<ClusterId>,
        /// The cluster that it agrees to found.
        founds: Option<ClusterId>,
        /// The founder that this process has last agreed to become.
        founder: Option<MemberId>,
    },
    /// It runs as a founder, and has not seen a leader yet.
    Founding(ClusterId),
    /// It runs as a member of a cluster that may have data.
    Running,
}

/// The reason why a member cannot serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    /// It is fenced: its data differs from the others', or cannot be read.
    Damaged,
    /// It gets entries only while too few others have space.
    DiskLow,
    /// It has not published its client URLs yet.
    AwaitsData,
    /// One that only a later release knows.
    Unknown,
}

impl Defect {
    pub(super) fn of(facts: &Facts) -> Option<Self> {
        if facts.is_fenced {
            return Some(Self::Damaged);
        }
        if facts.is_disk_low {
            return Some(Self::DiskLow);
        }
        (!facts.is_published).then_some(Self::AwaitsData)
    }

    /// Profiles carry a defect as these words, so they must not change.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Damaged => "its data is damaged",
            Self::DiskLow => "its disk is nearly full",
            Self::AwaitsData => "it waits for the cluster's data",
            Self::Unknown => "it cannot serve",
        }
    }
}

/// A machine's description of itself, as a question or an answer. Untrusted.
#[derive(Clone, PartialEq, Message)]
pub struct Profile {
    // These fields identify the sender.
    /// Its `--name`.
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// Its peer URL. It is empty without `--join`, and while the machine may be a member's copy.
    #[prost(string, tag = "2")]
    pub(super) url: String,
    /// Whether it runs as a member. If not, it has no data, and asks to become `member` of
    /// `cluster`.
    #[prost(bool, tag = "4")]
    pub(super) is_open: bool,
    /// Read as [`cluster_id`](Self::cluster_id).
    #[prost(fixed64, tag = "5")]
    pub(super) cluster: u64,
    /// Read as [`member_id`](Self::member_id).
    #[prost(fixed64, tag = "6")]
    pub(super) member: u64,

    // Its settings and its release.
    /// Whether it runs with `--join`.
    #[prost(bool, tag = "3")]
    pub(super) has_join: bool,
    /// The addresses of its `--join`.
    #[prost(string, repeated, tag = "18")]
    pub(super) addresses: Vec<String>,
    /// See [`Settings::is_open_to_all`](super::Settings::is_open_to_all).
    #[prost(bool, tag = "25")]
    pub(super) is_open_to_all: bool,
    /// See [`Settings::urls_without_tls`](super::Settings::urls_without_tls).
    #[prost(string, repeated, tag = "29")]
    pub(super) urls_without_tls: Vec<String>,
    /// Whether its release keeps retired names in the roster.
    #[prost(bool, tag = "23")]
    pub(super) knows_retirement: bool,

    // Its part in founding a cluster. `phase` reads the two IDs.
    /// The cluster that it agrees to found; 0 if it knows of data, or still waits for an address.
    #[prost(fixed64, tag = "7")]
    pub(super) founds: u64,
    /// The founder that this process has agreed to become; 0 for none.
    #[prost(fixed64, tag = "19")]
    pub(super) founder: u64,
    /// Its random contribution to the IDs of a new cluster; 0 from an earlier release.
    #[prost(fixed64, tag = "20")]
    pub(super) nonce: u64,
    /// The progress of its restore in words, if it founds the cluster from a backup.
    #[prost(string, tag = "26")]
    pub(super) restoration: String,

    // Its data, which `evidence` makes comparable.
    /// The `first_entry` of its [`HistoryId`], which tells clusters with one ID apart; 0 if it is
    /// not known.
    #[prost(fixed64, tag = "16")]
    pub(super) history: u64,
    /// The ID of its backup's timeline, which changes when a member is recovered.
    #[prost(fixed64, tag = "17")]
    pub(super) timeline: u64,
    /// Its applied index.
    #[prost(uint64, tag = "10")]
    pub(super) applied: u64,
    /// Its log. Earlier releases tell only `applied`.
    #[prost(message, optional, tag = "27")]
    pub(super) log: Option<LogState>,

    // The cluster as a running member sees it, and that member's condition.
    /// The membership that it has applied.
    #[prost(message, repeated, tag = "8")]
    pub(super) members: Vec<pb::Member>,
    /// The members that the autopilot manages, and the wanted number of voters.
    #[prost(message, required, tag = "9")]
    pub(super) roster: Roster,
    /// Its leader; 0 for none. Read by [`follows`](Self::follows).
    #[prost(fixed64, tag = "11")]
    pub(super) leader: u64,
    /// The URL at which it has reached its leader, if the membership has another one.
    #[prost(string, tag = "28")]
    pub(super) reached_leader_at: String,
    /// Why it cannot serve, as the words of a [`Defect`]; empty if it can.
    #[prost(string, tag = "12")]
    pub(super) defect: String,
    /// Whether it is leaving, and its clients have had the time to finish their calls.
    #[prost(bool, tag = "24")]
    pub(super) has_left: bool,
    /// From the leader: the cluster's status, which followers show to their clients.
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<pb::QuorateClusterStatus>,

    // Commands of clients. Only a leader follows them, and only in a question.
    /// The number of voters that a client wants.
    #[prost(uint32, optional, tag = "14")]
    pub(super) resize: Option<u32>,
    /// Names of machines, each with whether a client wants it retired or admitted again.
    #[prost(btree_map = "string, bool", tag = "22")]
    pub(super) retirements: BTreeMap<String, bool>,

    // Only in an answer.
    /// The asker's ID if that member was removed, and else 0. Read by
    /// [`says_removed`](Self::says_removed).
    #[prost(fixed64, tag = "13")]
    pub(super) removed: u64,
    /// The identity of the sender's data directory.
    #[prost(message, optional, tag = "21")]
    pub(crate) identity: Option<Identity>,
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
    /// Its cluster. For an empty machine, that is the one that it asks to join, or else 0.
    pub(super) const fn cluster_id(&self) -> ClusterId {
        ClusterId(self.cluster)
    }

    /// Its member ID. For an empty machine, that is the one with which it asks to be added.
    pub(super) const fn member_id(&self) -> MemberId {
        MemberId(self.member)
    }

    /// Whether it has the ID of that entry of a membership, in whichever cluster.
    pub(super) const fn has_id_of(&self, member: &pb::Member) -> bool {
        self.member == member.id
    }

    /// Whether that member is its leader. A leader follows itself.
    pub(super) const fn follows(&self, leader: MemberId) -> bool {
        self.leader == leader.get()
    }

    /// Whether this answer tells the asker that its member was removed.
    pub(super) const fn says_removed(&self, asker: MemberId) -> bool {
        self.removed == asker.get()
    }

    pub(super) fn phase(&self) -> Phase {
        let known = |id: u64| (id != 0).then_some(id);
        let founds = known(self.founds).map(ClusterId);
        if self.is_open {
            return founds.map_or(Phase::Running, Phase::Founding);
        }
        Phase::Empty {
            joins: known(self.cluster).map(ClusterId),
            founds,
            founder: known(self.founder).map(MemberId),
        }
    }

    pub(super) fn defect(&self) -> Option<Defect> {
        if self.defect.is_empty() {
            return None;
        }
        let mut known = [Defect::Damaged, Defect::DiskLow, Defect::AwaitsData].into_iter();
        Some(known.find(|defect| defect.as_str() == self.defect).unwrap_or(Defect::Unknown))
    }

    /// The cluster that it agrees to found, or is founding.
    pub(super) fn agreed_cluster(&self) -> Option<ClusterId> {
        match self.phase() {
            Phase::Empty { founds, .. } => founds,
            Phase::Founding(cluster) => Some(cluster),
            Phase::Running => None,
        }
    }

    pub(super) fn has_agreed_to_be(&self, member: MemberId) -> bool {
        matches!(self.phase(), Phase::Empty { founder, .. } if founder == Some(member))
    }

    pub(super) fn asks_to_join(&self, cluster: ClusterId) -> bool {
        matches!(self.phase(), Phase::Empty { joins, .. } if joins == Some(cluster))
    }

    /// Whether it runs with these IDs, in any history.
    pub(super) const fn runs_as(&self, cluster: ClusterId, member: MemberId) -> bool {
        self.is_open && self.cluster == cluster.get() && self.member == member.get()
    }

    /// The description of its data. It omits the members, which only a history check compares.
    pub(super) fn evidence(&self) -> Evidence<'static> {
        if !self.is_open {
            return Evidence::default();
        }
        let of_earlier_release = || legacy::log(LogIndex(self.applied), self.identity.as_ref());
        Evidence {
            cluster: self.cluster_id(),
            member: self.member_id(),
            origin: HistoryId { first_revision: 0, first_entry: self.history },
            has_begun: self.has_begun(),
            log: self.log.unwrap_or_else(of_earlier_release),
            ..Evidence::default()
        }
    }

    /// Whether it runs as a member of the cluster of that evidence, and began alike.
    pub(super) fn is_in(&self, cluster: &Evidence<'_>) -> bool {
        self.is_open && compare(cluster, &self.evidence()) != Relation::Foreign
    }

    /// Whether it runs as a member of the cluster of these facts.
    pub(super) fn is_peer(&self, facts: &Facts) -> bool {
        let Facts { cluster, history: origin, .. } = *facts;
        self.is_in(&Evidence { cluster, origin, ..Evidence::default() })
    }

    /// Whether it runs as that member of the cluster of these facts.
    pub(super) fn is_member(&self, facts: &Facts, member: MemberId) -> bool {
        self.member_id() == member && self.is_peer(facts)
    }

    /// Whether its own membership has it at its URL.
    pub(super) fn is_at_listed_url(&self) -> bool {
        self.member_at(&self.url).is_some_and(|listed| self.has_id_of(listed))
    }

    /// Whether its cluster may have data.
    pub(super) fn has_begun(&self) -> bool {
        self.phase() == Phase::Running
    }

    /// Whether a cluster could go on from its data.
    pub(super) fn has_usable_data(&self) -> bool {
        let is_listed = self.members.iter().any(|member| self.has_id_of(member));
        self.has_begun() && is_listed && self.defect() != Some(Defect::Damaged)
    }

    pub(super) const fn is_leader(&self) -> bool {
        self.is_open && self.leader == self.member
    }

    pub(super) const fn has_leader(&self) -> bool {
        self.leader != 0
    }

    pub(super) fn leader_url(&self) -> Option<&String> {
        self.members.iter().find(|member| member.id == self.leader)?.peer_ur_ls.first()
    }

    /// Whether its list of members is the cluster's newest.
    pub(super) fn has_current_members(&self) -> bool {
        if self.has_leader() {
            return self.is_leader();
        }
        // One of two voters leads only with the other, so nobody has changed the list.
        self.count_voters() == 2
    }

    /// The member that its membership has at that URL.
    pub(super) fn member_at(&self, url: &String) -> Option<&pb::Member> {
        self.members.iter().find(|member| member.peer_ur_ls.contains(url))
    }

    pub(super) fn count_voters(&self) -> usize {
        self.members.iter().filter(|member| !member.is_learner).count()
    }

    /// Whether that empty machine takes over the ID of the member that is listed at its URL.
    ///
    /// A new ID is safer, because the member may have voted, and its disk may turn up elsewhere.
    pub(super) fn is_continued_by(&self, member: &pb::Member, machine: &Self) -> bool {
        let id = MemberId(member.id);
        let is_voter = !member.is_learner;
        let has_served = !member.client_ur_ls.is_empty();
        // A founder that is only late has had no disk.
        if !has_served && machine.has_agreed_to_be(id) {
            return true;
        }
        // Another machine has got the member's address.
        if has_served && member.name != machine.name {
            return false;
        }
        // The other one of two voters cannot add anybody.
        if is_voter && self.count_voters() == 2 {
            return true;
        }
        // The first roster will have all founders.
        if is_voter && have_founded(&self.members, self.cluster) {
            return false;
        }
        // The autopilot cannot replace a member that was added by hand.
        !self.roster.contains(id)
    }
}
