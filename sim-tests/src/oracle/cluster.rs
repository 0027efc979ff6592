//! The cluster after each entry, replayed from the log independently of `core`: its members,
//! alarms, version and downgrade.

use std::collections::BTreeMap;

use prost::Message;
use quorate_core::member::Facts;
use quorate_core::storage::{Entry, EntryKind};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::member_list::{MemberList, parse_change};
use crate::model::alarms::Alarms;

/// Major and minor version.
pub(super) type Version = (u32, u32);

pub(super) fn parse_version(version: &str) -> Option<Version> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// The cluster at one entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    pub(super) members: MemberList,
    pub(super) alarms: Alarms,
    pub(super) version: Option<Version>,
    /// The target of a downgrade that is enabled.
    pub(super) downgrade: Option<Version>,
}

impl Cluster {
    /// The cluster after an entry; `None` if the entry does not concern the cluster.
    fn after(&self, entry: &Entry) -> Option<Self> {
        if entry.kind != EntryKind::Normal {
            let mut next = self.clone();
            return next.members.apply(&parse_change(entry)?).then_some(next);
        }
        let request = InternalRaftRequest::decode(entry.data.clone()).ok()?;
        let mut next = match &request {
            InternalRaftRequest { cluster_version_set: Some(set), .. } => {
                Self { version: parse_version(&set.ver), ..self.clone() }
            }
            InternalRaftRequest { downgrade_info_set: Some(set), .. } => {
                Self { downgrade: parse_version(&set.ver).filter(|_| set.enabled), ..self.clone() }
            }
            InternalRaftRequest { alarm: None, cluster_member_attr_set: None, .. } => return None,
            _ => self.clone(),
        };
        next.alarms.apply(&request);
        request.cluster_member_attr_set.into_iter().for_each(|set| next.members.publish(*set));
        Some(next)
    }

    /// Describes the first difference between this cluster and a member's published status.
    pub(super) fn difference(&self, facts: &Facts) -> Option<String> {
        fn compare<T: PartialEq + std::fmt::Debug>(
            name: &str,
            shown: T,
            expected: T,
        ) -> Option<String> {
            (shown != expected).then(|| format!("{name} {shown:?}, should be {expected:?}"))
        }
        let removed = facts.removed.iter().map(|id| id.0).collect();
        let downgrade = facts.downgrade.as_deref().and_then(parse_version);
        compare("members", &facts.members[..], &self.members.shown())
            .or_else(|| compare("removed members", &removed, self.members.removed()))
            .or_else(|| compare("alarms", &facts.alarms[..], &self.alarms.list()))
            .or_else(|| compare("version", parse_version(&facts.cluster_version), self.version))
            .or_else(|| compare("a downgrade to", downgrade, self.downgrade))
    }
}

/// All states of the cluster, each by the index of the entry that produced it.
#[derive(Debug)]
pub(super) struct Clusters {
    committed: u64,
    since: BTreeMap<u64, Cluster>,
}

impl Default for Clusters {
    fn default() -> Self {
        Self { committed: 0, since: BTreeMap::from([(0, Cluster::default())]) }
    }
}

impl Clusters {
    /// Processes each entry once; another oracle checks that all members agree.
    pub(super) fn commit(&mut self, entries: &[Entry]) {
        for entry in entries {
            if entry.index.0 > self.committed {
                self.committed = entry.index.0;
                let next = self.at(u64::MAX).1.after(entry);
                self.since.extend(next.map(|next| (entry.index.0, next)));
            }
        }
    }

    /// The index of the newest committed entry.
    pub(super) const fn committed(&self) -> u64 {
        self.committed
    }

    /// The index of the entry that produced the state at `index`, and that state.
    pub(super) fn at(&self, index: u64) -> (u64, &Cluster) {
        let (since, cluster) = self.since.range(..=index).next_back().expect("one begins at 0");
        (*since, cluster)
    }

    /// The cluster at an entry, and at all later ones.
    pub(super) fn since(&self, index: u64) -> impl Iterator<Item = &Cluster> {
        self.since.range(self.at(index).0..).map(|(_, cluster)| cluster)
    }
}
