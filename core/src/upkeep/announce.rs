//! Announcements to all members: this member's attributes, the cluster's version.
//!
//! An *announcement* is a proposal that is repeated until this member has applied it.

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

/// Schedules the checks for something to announce, and the retries.
#[derive(Debug)]
pub(crate) struct Announcer {
    /// The time of the next check; `None` if there is nothing to announce.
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

    /// Takes the announcement that is needed now, if any, and returns it to be proposed. Returns
    /// `None` if the same one was proposed less than `RETRY` ago.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        needed: Option<InternalRaftRequest>,
    ) -> Option<InternalRaftRequest> {
        let is_same = |(at, made): &(Time, InternalRaftRequest)| {
            now < *at + RETRY && Some(made) == needed.as_ref()
        };
        if let Some((at, _)) = self.made.as_ref().filter(|made| is_same(made)) {
            self.next_at = Some(*at + RETRY);
            return None;
        }
        self.made = needed.clone().map(|needed| (now, needed));
        self.next_at = needed.is_some().then(|| now + RETRY);
        needed
    }

    /// Makes a check due at once under a new leader, because a proposal in flight may be lost.
    pub(crate) fn on_leader(&mut self) {
        *self = Self::new();
    }

    /// Makes a check due at once after the member's status has changed: one announcement may have
    /// been applied, and the next one may be needed.
    pub(crate) fn on_facts(&mut self) {
        self.next_at = Some(Time::ZERO);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        self.next_at.map(|at| Wake { at, timer: "announcement" })
    }

    /// The last argument is the announcement that is needed now; `None` if no leader is known.
    pub(crate) fn check_invariants(&self, timer: Timer, needed: Option<&InternalRaftRequest>) {
        let made = self.made.as_ref().map(|(_, made)| made);
        assert_eq!(made, needed, "the announcement in flight is not the one that is due");
        if let Some((at, _)) = self.made {
            assert_eq!(self.next_at, Some(at + RETRY), "an announcement has no retry in time");
            timer.check_interval("the retry of an announcement", at + RETRY, RETRY);
        }
    }
}

/// Returns this member's attributes, if they are not published yet. Other members assume that a
/// published member has acknowledged entries. So this member waits until it has applied its own
/// addition and an entry written by a leader. `applied` is the term of the last applied entry, and
/// only a cluster's bootstrap entries have term 1.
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
