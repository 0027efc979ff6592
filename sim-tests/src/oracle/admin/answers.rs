//! Which states of the cluster explain the answer to an administrative call.
//!
//! A state "explains" an answer if a correct member in that state could have given the answer.

use std::collections::BTreeSet;

use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::input::Followers;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::Outcome;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::{self as pb, AlarmType};
use quorate_proto::raftpb::ConfChange;

use super::safety::{self, Rules};
use crate::oracle::cluster::{Cluster, Clusters, parse_version};
use crate::oracle::member_list::change_of;

/// An administrative call that has no outcome yet, and everything that its outcome may depend on.
#[derive(Debug)]
pub(super) struct OpenCall {
    pub(super) request: Request,
    pub(super) member: MemberId,
    rules: Rules,
    /// The index of the newest committed entry at the time of the call.
    committed: u64,
    /// The lowest applied index at which the called member or a leader may have decided the call.
    pub(super) since: u64,
    /// The leaders that its member has known.
    pub(super) leaders: BTreeSet<Option<MemberId>>,
    /// Each status of the followers (active, caught up) that a leader has had during the call.
    pub(super) followers: Vec<Followers>,
    /// Whether its member was low on disk space, and so may have got no entries.
    pub(super) may_be_paused: bool,
}

pub(super) fn is_administrative(request: &Request) -> bool {
    change_of(request).is_some()
        || matches!(request, Request::Alarm(_) | Request::Downgrade(_) | Request::MoveLeader(_))
}

impl OpenCall {
    pub(super) fn new(request: Request, member: MemberId, committed: u64, rules: Rules) -> Self {
        let (leaders, followers, may_be_paused) = Default::default();
        Self {
            request,
            member,
            rules,
            committed,
            since: committed,
            leaders,
            followers,
            may_be_paused,
        }
    }

    pub(super) fn is_explained(&self, outcome: &Outcome, clusters: &Clusters) -> bool {
        // An answer that went through the log or waited for a ReadIndex reflects at least the
        // entries that were committed at the time of the call.
        let current: Vec<&Cluster> = clusters.since(self.committed).collect();
        let mut all = clusters.since(self.since);
        match (&self.request, outcome) {
            (_, Outcome::Unknown) => true,
            (_, Outcome::Refused(Refusal::Unhealthy)) if self.may_be_paused => true,
            (_, Outcome::Refused(Refusal::NotSupportedForLearner)) => {
                all.any(|cluster| cluster.members.list().any(|it| it == (self.member.0, true)))
            }
            (Request::Downgrade(_), Outcome::Refused(Refusal::ClusterVersionUnavailable)) => {
                all.any(|cluster| cluster.version.is_none())
            }
            (Request::Downgrade(ask), _) => explains_downgrade(ask, outcome, &current),
            (_, Outcome::Refused(refusal)) => all.any(|it| self.explains_refusal(*refusal, it)),
            (Request::MoveLeader(ask), Outcome::Response(Response::MoveLeader(_))) => {
                all.any(|cluster| cluster.members.list().any(|it| it == (ask.target_id, false)))
                    && self.leaders.contains(&Some(MemberId(ask.target_id)))
            }
            (Request::Alarm(ask), Outcome::Response(Response::Alarm(answer))) => {
                explains_alarms(ask, &answer.alarms, &current)
            }
            (_, Outcome::Response(response)) => {
                current.iter().any(|cluster| self.explains_change(response, cluster))
            }
            (_, Outcome::Range(_)) => false,
        }
    }

    fn explains_refusal(&self, refusal: Refusal, cluster: &Cluster) -> bool {
        let members = cluster.members.shown();
        if let Request::MoveLeader(ask) = &self.request {
            return match refusal {
                Refusal::NotLeader => self.leaders.iter().any(|it| *it != Some(self.member)),
                Refusal::BadLeaderTransferee => {
                    members.iter().all(|it| it.id != ask.target_id || it.is_learner)
                }
                _ => true,
            };
        }
        let Some((kind, id, urls)) = change_of(&self.request) else { return true };
        let known = members.iter().find(|member| member.id == id);
        let is_addition = matches!(self.request, Request::MemberAdd(_));
        match refusal {
            Refusal::MemberNotFound if is_addition => cluster.members.has_removed(id),
            Refusal::MemberNotFound => known.is_none(),
            Refusal::MemberExist => is_addition && known.is_some(),
            Refusal::MemberNotLearner => known.is_some_and(|member| !member.is_learner),
            Refusal::PeerUrlExist => {
                let others = members.iter().filter(|member| member.id != id);
                others.flat_map(|member| &member.peer_ur_ls).any(|url| urls.contains(url))
            }
            Refusal::TooManyLearners | Refusal::LearnerNotReady | Refusal::Unhealthy => {
                let change = ConfChange { r#type: kind.into(), node_id: id, ..<_>::default() };
                let verdict =
                    |followers| safety::check(&change, &cluster.members, followers, self.rules);
                self.followers.iter().any(|followers| verdict(followers) == Err(refusal))
            }
            _ => true,
        }
    }

    /// Whether the response to a membership change lists the members of `cluster`, and an added or
    /// updated member has the requested URLs.
    fn explains_change(&self, response: &Response, cluster: &Cluster) -> bool {
        let members = cluster.members.shown();
        let change = change_of(&self.request);
        let known = members.iter().find(|it| change.is_some_and(|(_, id, _)| id == it.id));
        let has_urls = known.map(|it| &it.peer_ur_ls[..]) == change.map(|(.., urls)| urls);
        match response {
            Response::MemberAdd(it) => {
                has_urls && it.members == members && it.member.as_ref() == known
            }
            Response::MemberUpdate(it) => has_urls && it.members == members,
            Response::MemberRemove(it) => it.members == members,
            Response::MemberPromote(it) => it.members == members,
            _ => false,
        }
    }
}

fn explains_alarms(ask: &pb::AlarmRequest, told: &[pb::AlarmMember], states: &[&Cluster]) -> bool {
    let named = pb::AlarmMember { member_id: ask.member_id, alarm: ask.alarm };
    let is_raised = |cluster: &&Cluster| cluster.alarms.list().contains(&named);
    let is_any = ask.alarm == AlarmType::None as i32;
    match AlarmAction::try_from(ask.action) {
        Ok(AlarmAction::Get) => states.iter().any(|cluster| {
            cluster.alarms.list().iter().filter(|it| is_any || it.alarm == ask.alarm).eq(told)
        }),
        Ok(AlarmAction::Activate) if !is_any => told == [named] && states.iter().any(is_raised),
        Ok(AlarmAction::Deactivate) if told.is_empty() => !states.iter().all(is_raised),
        Ok(AlarmAction::Deactivate) => {
            told == [named] && states.windows(2).any(|it| is_raised(&it[0]) && !is_raised(&it[1]))
        }
        _ => told.is_empty(),
    }
}

fn explains_downgrade(ask: &pb::DowngradeRequest, outcome: &Outcome, states: &[&Cluster]) -> bool {
    let target = parse_version(&ask.version);
    let verdict = |cluster: &&Cluster| match (ask.action(), cluster.version) {
        (DowngradeAction::Cancel, _) => Ok(()),
        (_, version) if version != target.map(|(major, minor)| (major, minor + 1)) => {
            Err(Refusal::InvalidDowngradeTargetVersion)
        }
        _ => cluster.downgrade.map_or(Ok(()), |_| Err(Refusal::DowngradeInProcess)),
    };
    match outcome {
        Outcome::Refused(
            refusal @ (Refusal::InvalidDowngradeTargetVersion | Refusal::DowngradeInProcess),
        ) => states.iter().any(|cluster| verdict(cluster) == Err(*refusal)),
        Outcome::Response(Response::Downgrade(answer)) => {
            let expected = target.filter(|_| ask.action() == DowngradeAction::Enable);
            let is_after = |cluster: &&Cluster| {
                cluster.downgrade == expected && cluster.version == parse_version(&answer.version)
            };
            let allowed = states.iter().position(|cluster| verdict(cluster).is_ok());
            allowed.is_some_and(|first| states[first..].iter().any(is_after))
        }
        Outcome::Refused(_) => true,
        _ => false,
    }
}
