//! Reports of members to their leader, and what it derives from them.
//!
//! ```text
//!   follower --Report, each second--> leader --all known?--> the cluster's version and rules
//!                                        '-----digests-----> which members are corrupt
//! ```
//!
//! The *rules* are the version of the logic that applies entries ([`ApplyRules`]). A *digest* is a
//! running hash of the rows that they wrote. `repair` handles corrupt states.
//!
//! Invariants: a leader uses only reports of its current term; it keeps the newest one of each
//! member, and none of others.
//!
//! See etcd v3.7.1 `server/etcdserver/cluster_util.go` (getMembersVersions)

use alloc::collections::BTreeMap;
use alloc::string::ToString;

use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::membershippb::ClusterVersionSetRequest;
use quorate_proto::peer::{Digest, PeerMessage, Report, peer_message::Message};

use super::{State, limits};
use crate::ids::MemberId;
use crate::invariants::Timer;
use crate::member::{ApplyRules, StateOutput};
use crate::membership::MinorVersion;
use crate::time::{Duration, Time, Wake};
use crate::upkeep::announce::CLUSTER_VERSION;
use crate::upkeep::version::{Versions, decide_rules};

/// Time between two reports.
const INTERVAL: Duration = Duration::from_secs(1);

/// The version and the rules that a member's release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Capabilities {
    version: MinorVersion,
    /// The newest rules for applying entries that it knows.
    rules: ApplyRules,
    /// `None` if its release does not know the operator's limits.
    limits: Option<ReportedLimits>,
}

/// The version of a member's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReportedLimits {
    version: u64,
    /// Whether it was newer than this leader's. With this, the same report counts as a change once
    /// the leader has caught up with it.
    is_newer: bool,
}

/// Reports, sent and received.
#[derive(Debug, Default)]
pub(super) struct MemberReports {
    /// When the next report is due.
    next_at: Time,
    /// The capabilities of the other members, from their reports to this leader.
    capabilities: BTreeMap<MemberId, Capabilities>,
    /// When this leader stops waiting for missing reports.
    deadline: Option<Time>,
}

impl MemberReports {
    /// Forgets all reports, because leader or term changed.
    pub(super) fn on_leader(&mut self, now: Time, timeout: Option<Duration>) {
        *self = Self {
            next_at: now,
            deadline: timeout.map(|timeout| now + timeout),
            ..Self::default()
        };
    }

    /// Makes the next report due now, because something changed.
    pub(super) fn make_due(&mut self, now: Time) {
        self.next_at = now;
    }

    pub(super) fn poll_timeout(&self, is_leader: bool) -> Option<Wake> {
        let at = if is_leader { self.deadline? } else { self.next_at };
        Some(Wake { at, timer: "report" })
    }

    pub(super) fn check_invariants(&self, state: &State, timer: Timer) {
        for id in self.capabilities.keys() {
            assert!(
                state.may_hold_report_of(*id),
                "a report is kept of {id}, which is no follower"
            );
        }
        if let Some(deadline) = self.deadline {
            assert!(state.role.is_leader, "a follower waits for reports until {deadline}");
            timer.check_deadline("the wait for reports", deadline, state.config.election_timeout);
        }
        if state.role.leader.is_some() && !state.role.is_leader {
            timer.check_interval("a report to the leader", self.next_at, INTERVAL);
        }
    }
}

impl State {
    /// Sends a report to the leader, if one is due.
    pub(super) fn send_report(&mut self) {
        let Some(leader) = self.role.leader else { return };
        if self.role.is_leader || self.now < self.reports.next_at {
            return;
        }
        self.reports.next_at = self.now + INTERVAL;
        let history =
            self.integrity.digest_history.newest().filter(|_| !self.integrity.is_fenced());
        let history = history.filter(|_| !self.has_etcd_members());
        let digests = history.map(|(index, digest)| Digest { index: index.get(), digest });
        let report = Report {
            version: self.reported_version(),
            digests: digests.collect(),
            is_disk_low: self.disks.is_low,
            rules_known: self.config.rules_known.number(),
        };
        let message = PeerMessage { message: Some(Message::Report(report)) };
        self.outputs.push_back(StateOutput::Send { to: leader, message });
    }

    pub(super) fn handle_report(&mut self, from: MemberId, report: &Report) {
        if !self.role.is_leader || !self.replicated.members.contains(from) {
            return;
        }
        self.handle_disk_of(from, report.is_disk_low);
        let Some(version) = MinorVersion::parse(&report.version) else { return };
        let runs_etcd = self.config.etcd_members.contains(&from);
        // An unknown number is that of a newer release, which also knows all rules of this one.
        let rules = match report.rules_known {
            _ if runs_etcd => ApplyRules::Etcd,
            0 => ApplyRules::First,
            number => ApplyRules::from_number(number).unwrap_or(ApplyRules::NEWEST),
        };
        let limits = limits::parse_reported(&report.version);
        let own_version = self.replicated.limits.version;
        let limits =
            limits.map(|version| ReportedLimits { version, is_newer: version > own_version });
        let capabilities = Capabilities { version, rules, limits };
        let has_changed =
            self.reports.capabilities.insert(from, capabilities) != Some(capabilities);
        if has_changed {
            self.announcer.on_facts();
        }
        if let Some(reported) = limits {
            self.compare_limits(reported.version, has_changed);
        }
        let is_outdated = rules < self.replicated.rules && !runs_etcd;
        self.note_outdated(from, is_outdated);
        // A member that applies entries by older rules has other digests without being corrupt.
        if !is_outdated {
            self.compare_digests(from, report);
        }
    }

    /// Forgets the reports of members that have left: they send none that could replace these.
    pub(super) fn forget_removed_members(&mut self) {
        for &id in self.replicated.members.removed().iter() {
            self.reports.capabilities.remove(&id);
            self.integrity.comparison.forget(id);
            self.handle_disk_of(id, false);
            if self.outdated.remove(&id) {
                self.disks.make_due(self.now);
            }
        }
    }

    /// Stops waiting for missing reports after the deadline.
    pub(super) fn on_late_reports(&mut self) {
        if self.reports.deadline.is_some_and(|at| at <= self.now) {
            self.reports.deadline = None;
            self.announcer.on_facts();
        }
    }

    /// Returns the version and the rules this leader should give the cluster now, if one of them
    /// should change.
    pub(super) fn version_due(&self) -> Option<InternalRaftRequest> {
        // Until all entries of earlier terms are applied, the list of members may be outdated.
        if !self.replicated.leases.is_primary() {
            return None;
        }
        let members = &self.replicated.members;
        let versions = Versions {
            cluster: members.version(),
            lowest: self.lowest_version(),
            downgrade: members.downgrade(),
            has_timed_out: self.reports.deadline.is_none(),
        };
        let rules =
            decide_rules(self.replicated.rules, self.lowest_rules(), self.has_etcd_members());
        let version = versions.decide().or_else(|| rules.and(members.version()))?;
        let apply_rules = rules.map_or(0, ApplyRules::number);
        let set = ClusterVersionSetRequest { ver: version.to_string(), apply_rules };
        let cluster_version_set = Some(set.into());
        Some(InternalRaftRequest { cluster_version_set, ..InternalRaftRequest::default() })
    }

    fn lowest_version(&self) -> Option<MinorVersion> {
        let own = MinorVersion::parse(CLUSTER_VERSION)?;
        self.capabilities().try_fold(own, |lowest, other| Some(lowest.min(other?.version)))
    }

    /// The newest rules that all members know. A member that stopped may come back with an older
    /// release, so all must be there.
    fn lowest_rules(&self) -> Option<ApplyRules> {
        let own = self.config.rules_known;
        let others = self.replicated.members.ids().filter(|id| {
            // etcd knows only its own rules, and `decide_rules` caps the cluster's at those.
            *id != self.config.member && !self.config.etcd_members.contains(id)
        });
        others.into_iter().try_fold(own, |lowest, id| {
            let reported = self.reports.capabilities.get(&id)?;
            self.followers.active.contains(&id).then(|| lowest.min(reported.rules))
        })
    }

    /// The capabilities of all other members, as far as they have reported.
    fn capabilities(&self) -> impl Iterator<Item = Option<Capabilities>> {
        let others = self.replicated.members.ids().filter(|id| *id != self.config.member);
        others.map(|id| self.reports.capabilities.get(&id).copied())
    }
}
