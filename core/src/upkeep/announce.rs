//! Announcements to all members: this member's attributes, the cluster's version.

use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use crate::ids::Term;
use crate::invariants::Timer;
use crate::member::Config;
use crate::membership::Members;
use crate::time::{Duration, Time, Wake};

/// The cluster version of this release: the etcd minor version it is compatible with, as X.Y.0.
pub const CLUSTER_VERSION: &str = "3.7.0";
/// Time before an announcement is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// When to check next for something to announce; never, if everything is known.
#[derive(Debug)]
pub(crate) struct Announcer {
    next_at: Option<Time>,
    /// The last announcement, and when it was made.
    made: Option<(Time, InternalRaftRequest)>,
}

impl Announcer {
    /// Makes the first check due at once.
    pub(crate) fn new() -> Self {
        Self { next_at: Some(Time::ZERO), made: None }
    }

    /// Whether a check is due.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.next_at.is_some_and(|at| at <= now)
    }

    /// Returns `due`, unless it was announced a moment ago and is still on its way.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        due: Option<InternalRaftRequest>,
    ) -> Option<InternalRaftRequest> {
        let is_same = |(at, made): &(Time, InternalRaftRequest)| {
            now < *at + RETRY && Some(made) == due.as_ref()
        };
        if let Some((at, _)) = self.made.as_ref().filter(|made| is_same(made)) {
            self.next_at = Some(*at + RETRY);
            return None;
        }
        self.made = due.clone().map(|due| (now, due));
        self.next_at = due.is_some().then(|| now + RETRY);
        due
    }

    /// Checks anew under a new leader: an announcement on its way may be lost.
    pub(crate) fn on_leader(&mut self) {
        *self = Self::new();
    }

    /// Checks anew after facts changed: one announcement may have arrived, the next be due.
    pub(crate) fn on_facts(&mut self) {
        self.next_at = Some(Time::ZERO);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        self.next_at.map(|at| Wake { at, timer: "announcement" })
    }

    /// `due` is what this member owes its leader; nothing if it knows no leader.
    pub(crate) fn check_invariants(&self, timer: Timer, due: Option<&InternalRaftRequest>) {
        let made = self.made.as_ref().map(|(_, made)| made);
        assert_eq!(made, due, "the announcement in flight is not the one that is due");
        if let Some((at, _)) = self.made {
            assert_eq!(self.next_at, Some(at + RETRY), "an announcement has no retry in time");
            timer.check_interval("the retry of an announcement", at + RETRY, RETRY);
        }
    }
}

/// Returns this member's attributes, if they are not published yet. Others assume that a published
/// member has acknowledged entries. So it waits until it has applied its own addition and an entry
/// of a leader: `applied` is the term of the last one, and only a cluster's first entries have
/// term 1.
pub(crate) fn attributes_due(
    config: &Config,
    members: &Members,
    applied: Term,
) -> Option<InternalRaftRequest> {
    let is_published = members.has_published(config.member, &config.name, &config.client_urls);
    if is_published || applied <= Term(1) || !members.contains(config.member) {
        return None;
    }
    Some(attributes(config))
}

/// The request that sets this member's attributes.
pub(crate) fn attributes(config: &Config) -> InternalRaftRequest {
    let set = ClusterMemberAttrSetRequest {
        member_id: config.member.get(),
        member_attributes: Some(Attributes {
            name: config.name.clone(),
            client_urls: config.client_urls.clone(),
        }),
    };
    let cluster_member_attr_set = Some(set.into());
    InternalRaftRequest { cluster_member_attr_set, ..InternalRaftRequest::default() }
}
