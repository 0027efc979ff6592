//! A membership change is refused for lack of started members only if too few have started.
//!
//! A member has started once it has published its name. The leader decides by the state that it has
//! applied, so some state that a leader can have had during the call must justify the refusal.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, Violation,
};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::member_list::{MemberList, parse_change};
use super::wrong;

const NAME: &str = "membership";

/// The voters, and whether each has started.
type Voters = Vec<(u64, bool)>;

/// Checks the refusals of membership changes for lack of started members.
#[derive(Debug, Default)]
pub struct Reconfig {
    /// Whether members make changes that may cost the quorum. They still keep the last voter.
    is_unchecked: bool,
    committed: u64,
    member_list: MemberList,
    started: BTreeSet<u64>,
    /// The voters, by the index of each entry that changed them.
    voters: BTreeMap<u64, Voters>,
    applied: BTreeMap<MemberId, u64>,
    leaders: BTreeSet<MemberId>,
    /// Open changes, each with the oldest entry by which a leader may have decided it.
    asked: BTreeMap<CallId, (Request, u64)>,
}

impl Observer for Reconfig {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Started { member, stored, .. } => {
                if self.committed == 0 && self.member_list == MemberList::default() {
                    self.member_list = MemberList::of(&stored.conf_state);
                }
                self.applied.insert(*member, stored.index.0);
            }
            Observation::Committed { entries, .. } => {
                entries.iter().for_each(|entry| self.commit(entry));
            }
            Observation::Applied { member, index, .. } => {
                self.applied.insert(*member, index.0);
            }
            Observation::Role { member, role } if role.is_leader => {
                self.leaders.insert(*member);
                let applied = self.applied_by(*member);
                self.asked.values_mut().for_each(|(_, since)| *since = applied.min(*since));
            }
            Observation::Role { member, .. } | Observation::Stopped { member, .. } => {
                self.leaders.remove(member);
            }
            Observation::Called { call, operation: Operation::Request(request), .. }
                if is_change(request) =>
            {
                let since = self.leaders.iter().map(|leader| self.applied_by(*leader)).min();
                let since = since.unwrap_or(self.committed);
                self.asked.insert(*call, (request.clone(), since));
            }
            Observation::Returned { call, outcome, .. } => {
                let asked = self.asked.remove(call);
                if let Some((request, since)) = asked
                    && *outcome == Outcome::Refused(Refusal::MemberNotEnoughStarted)
                {
                    return self.check(&request, since).map_err(|what| wrong(NAME, what));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::Configured(config) = seen {
            self.is_unchecked = !config.is_reconfig_strict;
        }
        Ok(())
    }
}

fn is_change(request: &Request) -> bool {
    matches!(request, Request::MemberAdd(_) | Request::MemberRemove(_) | Request::MemberPromote(_))
}

impl Reconfig {
    fn applied_by(&self, member: MemberId) -> u64 {
        self.applied.get(&member).copied().unwrap_or(0)
    }

    fn commit(&mut self, entry: &Entry) {
        if entry.index.0 <= self.committed {
            return;
        }
        self.committed = entry.index.0;
        if let Some(change) = parse_change(entry) {
            self.member_list.apply(&change);
        } else if entry.kind == EntryKind::Normal
            && let Ok(request) = InternalRaftRequest::decode(entry.data.clone())
            && let Some(set) = request.cluster_member_attr_set
        {
            self.started.insert(set.member_id);
        }
        let voters = self.member_list.list().filter(|(_, is_learner)| !is_learner);
        let voters: Voters = voters.map(|(id, _)| (id, self.started.contains(&id))).collect();
        if self.voters.values().next_back() != Some(&voters) {
            self.voters.insert(self.committed, voters);
        }
    }

    fn check(&self, request: &Request, since: u64) -> Result<(), String> {
        let is_reason = |voters: &Voters| match (self.is_unchecked, request) {
            (false, _) => lacks_started(request, voters),
            (true, Request::MemberRemove(remove)) => voters.iter().all(|(id, _)| *id == remove.id),
            (true, _) => false,
        };
        let first = self.voters.range(..=since).next_back();
        let mut all = first.into_iter().chain(self.voters.range(since + 1..));
        // Before the first entry nobody has started.
        if first.is_none() || all.any(|(_, voters)| is_reason(voters)) {
            return Ok(());
        }
        let voters = self.voters.values().next_back();
        Err(format!(
            "{request:?} was refused for lack of started members, but these voters have: {voters:?}"
        ))
    }
}

/// Whether a change leaves a cluster in which too few voters have started.
fn lacks_started(request: &Request, voters: &[(u64, bool)]) -> bool {
    let started = voters.iter().filter(|(_, has_started)| *has_started).count();
    let quorum = |voters: usize| voters / 2 + 1;
    match request {
        // The second member of a cluster may be added before it starts.
        Request::MemberAdd(add) if !add.request.is_learner => {
            started < quorum(voters.len() + 1) && (started, voters.len()) != (1, 1)
        }
        Request::MemberPromote(_) => started + 1 < quorum(voters.len() + 1),
        Request::MemberRemove(remove) => {
            let others: Vec<_> = voters.iter().filter(|(id, _)| *id != remove.id).collect();
            let started = others.iter().filter(|(_, has_started)| *has_started).count();
            started < quorum(others.len())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;

    use super::*;

    #[test]
    fn started_members_are_counted_as_by_etcd() {
        let promote = Request::MemberPromote(pb::MemberPromoteRequest { id: 9 });
        let remove = Request::MemberRemove(pb::MemberRemoveRequest { id: 1 });
        let lacks = |request, voters: &[(u64, bool)]| lacks_started(request, voters);
        assert!(!lacks(&promote, &[(1, true)]), "the learner counts");
        assert!(lacks(&promote, &[(1, true), (2, false), (3, false)]));
        assert!(lacks(&remove, &[(1, true), (2, false), (3, true)]));
        assert!(!lacks(&remove, &[(1, false), (2, true), (3, true)]));
    }

    #[test]
    fn a_refusal_without_a_reason_is_found() {
        let request = Request::MemberPromote(pb::MemberPromoteRequest { id: 9 });
        let voters = BTreeMap::from([(3, vec![(1, false), (2, false)]), (7, vec![(1, true)])]);
        let oracle = Reconfig { voters, ..Reconfig::default() };
        assert_eq!(oracle.check(&request, 5), Ok(()));
        assert!(oracle.check(&request, 8).is_err());
    }
}
