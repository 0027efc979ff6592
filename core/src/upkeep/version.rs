//! The cluster's version: its leader decides it from the versions that members report.
//!
//! ```text
//!   undecided --all known--> the lowest        3.7 --a downgrade to 3.6 is on--> 3.6
//!       '--------timeout------> 3.0 --all known--> the lowest        ^--cancelled--'
//! ```
//!
//! See etcd v3.7.1 `server/etcdserver/version/monitor.go`

use crate::member::ApplyRules;
use crate::membership::MinorVersion;

/// What the leader knows about versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    /// The cluster's version, if it was decided.
    pub(crate) cluster: Option<MinorVersion>,
    /// The lowest of all members' versions, if all are known.
    pub(crate) lowest: Option<MinorVersion>,
    /// The target of a downgrade in progress.
    pub(crate) downgrade: Option<MinorVersion>,
    /// Whether the leader has waited long enough for silent members.
    pub(crate) has_timed_out: bool,
}

impl Versions {
    /// Returns the version that should replace the cluster's current one, if any.
    pub(crate) fn decide(self) -> Option<MinorVersion> {
        let Some(cluster) = self.cluster else {
            return self.lowest.or(self.has_timed_out.then_some(MinorVersion::LEAST));
        };
        let lowest = self.lowest?;
        let Some(target) = self.downgrade else {
            return cluster.may_rise_to(lowest).then_some(lowest);
        };
        // Members one version above the target understand it. The cluster's version is lowered
        // before they are replaced, so that members of the target version can join.
        (cluster.previous() == target && lowest.previous() == target).then_some(target)
    }
}

/// Returns the rules for applying entries that should replace the `current` ones, if any. `lowest`
/// is the newest set of rules that all Quorate members know; `None` until all have reported.
pub(crate) fn decide_rules(
    current: ApplyRules,
    lowest: Option<ApplyRules>,
    has_etcd_members: bool,
) -> Option<ApplyRules> {
    let newest_allowed = if has_etcd_members { ApplyRules::Etcd } else { ApplyRules::NEWEST };
    let rules = lowest.unwrap_or(current).max(current).min(newest_allowed);
    (rules != current).then_some(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Option<MinorVersion> {
        MinorVersion::parse_target(text)
    }

    fn decide(cluster: &str, lowest: &str, downgrade: &str) -> Option<alloc::string::String> {
        let versions = Versions {
            cluster: version(cluster),
            lowest: version(lowest),
            downgrade: version(downgrade),
            has_timed_out: false,
        };
        versions.decide().map(MinorVersion::short)
    }

    #[test]
    fn rules_rise_with_the_lowest_member_and_fall_only_for_etcd() {
        use ApplyRules::{Etcd, First, GrantIndexes};
        assert_eq!(decide_rules(First, Some(GrantIndexes), false), Some(GrantIndexes));
        assert_eq!(decide_rules(First, Some(GrantIndexes), true), Some(Etcd));
        assert_eq!(decide_rules(First, None, true), None);
        assert_eq!(decide_rules(Etcd, Some(GrantIndexes), true), None);
        assert_eq!(decide_rules(GrantIndexes, Some(Etcd), false), None);
        assert_eq!(decide_rules(GrantIndexes, None, true), Some(Etcd));
    }

    #[test]
    fn the_first_decision_waits_for_all_but_not_for_ever() {
        assert_eq!(decide("", "3.6", "").as_deref(), Some("3.6"));
        assert_eq!(decide("", "", ""), None);
        let late = Versions { cluster: None, lowest: None, downgrade: None, has_timed_out: true };
        assert_eq!(late.decide(), Some(MinorVersion::LEAST));
        let known = Versions { lowest: version("3.7"), ..late };
        assert_eq!(known.decide(), version("3.7"));
    }

    #[test]
    fn cluster_version_rises_with_the_lowest_member_and_never_falls() {
        assert_eq!(decide("3.0", "3.7", "").as_deref(), Some("3.7"));
        assert_eq!(decide("3.6", "3.7", "").as_deref(), Some("3.7"));
        assert_eq!(decide("3.7", "3.7", ""), None);
        assert_eq!(decide("3.7", "3.6", ""), None);
        assert_eq!(decide("3.7", "4.0", ""), None);
        assert_eq!(decide("3.6", "", ""), None);
    }

    #[test]
    fn downgrade_lowers_and_holds_the_cluster_version() {
        assert_eq!(decide("3.7", "3.7", "3.6").as_deref(), Some("3.6"));
        assert_eq!(decide("3.6", "3.7", "3.6"), None);
        assert_eq!(decide("3.6", "3.6", "3.6"), None);
        assert_eq!(
            decide("3.7", "3.6", "3.6"),
            None,
            "as etcd: no change if a member already runs the target version"
        );
    }
}
