//! The cluster's version falls only by a downgrade, and does not rise while one is enabled.
//!
//! Features depend on this version: if it fell because of one member that is too old, all clients
//! would lose them.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::MemberId;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::cluster::{Clusters, Version, parse_version as parse};
use super::wrong;

const NAME: &str = "version";

/// The cluster's version, and the target of a downgrade that is enabled.
type VersionAndDowngrade = (Option<Version>, Option<Version>);

/// Checks that the cluster version falls only by a downgrade.
#[derive(Debug, Default)]
pub struct Versions {
    clusters: Clusters,
    applied: BTreeMap<MemberId, u64>,
}

impl Observer for Versions {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Started { member, stored, .. } => {
                self.applied.insert(*member, stored.index.0);
            }
            Observation::Applied { member, index, .. } => {
                self.applied.insert(*member, index.0);
            }
            Observation::Committed { entries, .. } => self.clusters.commit(entries),
            Observation::Proposed { member, data, call: None, .. } => {
                return self.check(*member, data).map_err(|what| wrong(NAME, what));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Versions {
    /// Checks a proposed version against the state that its member had applied, and all later ones.
    fn check(&self, member: MemberId, data: &Bytes) -> Result<(), String> {
        let request = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
        let Some(next) = request.cluster_version_set.and_then(|set| parse(&set.ver)) else {
            return Ok(());
        };
        let applied = self.applied.get(&member).copied().unwrap_or(0);
        if self.clusters.since(applied).any(|it| is_right((it.version, it.downgrade), next)) {
            return Ok(());
        }
        let known = self.clusters.at(applied).1;
        Err(format!(
            "member {member} proposes version {next:?} for the cluster, which has {:?} and is to \
             have {:?}",
            known.version, known.downgrade
        ))
    }
}

fn is_right((version, downgrade): VersionAndDowngrade, next: Version) -> bool {
    match version {
        Some(version) if next < version => downgrade == Some(next),
        Some(version) if next > version => downgrade.is_none(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_rise_and_downgrades_hold() {
        let six = (3, 6);
        let seven = (3, 7);
        assert!(is_right((None, None), six));
        assert!(is_right((Some(six), None), seven));
        assert!(is_right((Some(seven), Some(six)), six));
        assert!(is_right((Some(six), Some(six)), six));
        assert!(!is_right((Some(seven), None), six), "a member that is too old");
        assert!(!is_right((Some(six), Some(six)), seven), "a downgrade is enabled");
        assert_eq!(parse("3.6.0"), Some(six));
    }
}
