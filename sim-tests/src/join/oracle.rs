//! Checks foundings, automatic steps and the end of a run against what really happened.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{Facts, StateOutput, ToReplica};
use quorate_core::storage::EntryKind;
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use super::World;
use super::host::Host;
use crate::failure::Found;

/// Greatest age of what a step or a founding rests on: the time between questions, their timeout,
/// and the way of a step to the state.
const AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Oracle {
    /// The facts with the most applied entries.
    pub(super) newest: Arc<Facts>,
    pub(super) begun_at: Option<Time>,
    pub(super) acknowledged: Vec<String>,
    pub(super) by_hand: Option<MemberId>,
    /// When the process of each member has last ended.
    pub(super) stopped: BTreeMap<MemberId, Time>,
    /// The first time at which each entry was applied, the digest, and the wanted size.
    applied: BTreeMap<LogIndex, (Time, u64, usize)>,
    leaders: BTreeMap<Term, (MemberId, Time)>,
    /// Since when the cluster has had its size, after the faults.
    healthy_since: Option<Time>,
}

/// A host's knowledge at the time when it emitted a step.
pub(super) struct Basis {
    pub(super) host: usize,
    /// When it logged the step.
    pub(super) announced_at: Time,
    pub(super) heard: BTreeMap<MemberId, Time>,
}

type Checked = Result<(), &'static str>;

impl World {
    pub(super) fn check_view(&mut self, facts: &Arc<Facts>, digest: u64) {
        let (oracle, own) = (&mut self.oracle, (self.now, digest, facts.roster.voters()));
        let first = *oracle.applied.entry(facts.applied).or_insert(own);
        let leader = facts
            .role
            .leader
            .map(|leader| oracle.leaders.entry(facts.role.term).or_insert((leader, self.now)).0);
        if facts.history.first_entry != 0 {
            oracle.begun_at.get_or_insert(self.now);
        }
        if facts.history.differs(oracle.newest.history) || leader != facts.role.leader {
            self.fail(Found::Wrong, "there are two clusters, or two leaders of one term");
        } else if (first.1, first.2) != (own.1, own.2) {
            self.fail(Found::Wrong, &format!("members differ after entry {}", facts.applied));
        } else if facts.applied > oracle.newest.applied {
            oracle.newest = Arc::clone(facts);
        }
    }

    pub(super) fn check_founding(&mut self) {
        let is_old = |at: Time| self.now.since(at) > AGE_MAX;
        let listed = self.names.concat().into_iter().map(|host| &self.hosts[host]);
        let begun: Vec<Time> = listed.filter_map(|it| it.data.as_ref()?.begun_at).collect();
        if begun.iter().copied().any(is_old) {
            self.fail(Found::Wrong, "a cluster is founded while a listed machine has data");
        } else if self.oracle.begun_at.is_some() && begun.is_empty() {
            self.end("end: no listed machine had data, so they founded a cluster");
        }
    }

    /// A member has stopped because it takes itself for a copy.
    pub(super) fn check_copy(&mut self, host: usize) {
        let id = |it: &Host| it.data.as_ref().map(|data| data.owner.member);
        if self.hosts.iter().filter(|it| id(it) == id(&self.hosts[host])).count() < 2 {
            self.fail(Found::Wrong, "a member takes itself for a copy, but is the only one");
        }
    }

    /// Checks the output with which a state has answered a step.
    pub(super) fn check_step(&mut self, basis: &Basis, output: &StateOutput) {
        let host = basis.host;
        let StateOutput::ToReplica(ToReplica::Propose {
            data, kind: EntryKind::ConfChange, ..
        }) = output
        else {
            return;
        };
        let change = ConfChange::decode(data.clone()).expect("the state has encoded it");
        let facts = &Arc::clone(&self.hosts[host].member().expect("it has proposed").facts);
        let member = facts.members.iter().find(|it| it.id == change.node_id);
        let (name, checked) = match (change.r#type(), member) {
            (ConfChangeType::ConfChangeAddNode, Some(spare)) => {
                ("step: a spare is promoted", self.check_promotion(basis, facts, spare))
            }
            (ConfChangeType::ConfChangeRemoveNode, Some(it)) if it.is_learner => {
                ("step: a spare is removed", self.check_silence(basis, facts, it))
            }
            (ConfChangeType::ConfChangeRemoveNode, Some(voter)) => {
                ("step: a voter is removed", self.check_removal(basis, facts, voter))
            }
            (_, Some(_)) => ("step: a member's URL is changed", Ok(())),
            (_, None) => ("step: a spare is added", Ok(())),
        };
        self.count(name);
        if let Err(why) = checked.and(self.check_permitted(host, facts, change.node_id)) {
            self.fail(Found::Wrong, &format!("{name} ({:x}), but {why}", change.node_id));
        }
    }

    /// Whether the host has run without a pause for as long as its knowledge may be old.
    fn is_current(&self, host: usize) -> bool {
        let Host { frozen_until, cut_until, .. } = self.hosts[host];
        self.now.since(frozen_until.max(cut_until)) > AGE_MAX
    }

    fn check_permitted(&self, host: usize, facts: &Facts, id: u64) -> Checked {
        let runs_old_release = |(other, it): (usize, &Host)| {
            let is_it =
                |member: &pb::Member| it.has_data_of(member.id) && member.peer_ur_ls == [&*it.url];
            other != host
                && self.is_current(other)
                && it.member().is_some_and(|member| member.facts.role.leader.is_some())
                && [self.now - AGE_MAX, self.now].iter().all(|at| it.old_release.contains(at))
                && self.now.since(it.opened_at) > AGE_MAX
                && facts.members.iter().any(is_it)
        };
        let is_mixed = self.is_current(host) && self.hosts.iter().enumerate().any(runs_old_release);
        require(!is_mixed, "a member runs an older release")?;
        require(self.oracle.by_hand != Some(MemberId(id)), "it was added by hand")
    }

    fn check_promotion(&self, basis: &Basis, facts: &Facts, spare: &pb::Member) -> Checked {
        require(facts.voters().count() < facts.roster.voters(), "no voter is missing")?;
        let data = self.hosts.iter().filter_map(|it| it.data.as_ref());
        let applied =
            data.filter(|it| it.owner.member.get() == spare.id).map(|it| it.facts.applied);
        let lacked = applied.max().and_then(|it| self.oracle.applied.range(it.next()..).next());
        let is_behind = lacked.is_some_and(|(_, (at, ..))| self.now.since(*at) > AGE_MAX);
        require(!is_behind || !self.is_current(basis.host), "it has not caught up")?;
        self.check_quorum(basis, facts.voters().chain([spare]).collect())
    }

    fn check_removal(&self, basis: &Basis, facts: &Facts, voter: &pb::Member) -> Checked {
        let (voters, wanted) = (facts.voters().count(), facts.roster.voters());
        if voters <= wanted {
            let is_spare =
                |it: &&pb::Member| it.is_learner && facts.roster.contains(MemberId(it.id));
            let spares = facts.members.iter().filter(is_spare).filter(|it| self.has_run(basis, it));
            require(voters + spares.count() > wanted, "no spare replaces it")?;
            self.check_silence(basis, facts, voter)?;
        }
        self.check_quorum(basis, facts.voters().filter(|it| it.id != voter.id).collect())
    }

    /// The leader itself must have missed the member, unless another machine has its address.
    fn check_silence(&self, basis: &Basis, facts: &Facts, member: &pb::Member) -> Checked {
        let elected_at = self.oracle.leaders[&facts.role.term].1;
        let heard_at = basis.heard.get(&MemberId(member.id)).copied();
        let silence = self.now.since(heard_at.unwrap_or_default().max(elected_at));
        require(silence >= self.replace_after || member.peer_ur_ls.is_empty(), "it was not silent")
    }

    fn check_quorum(&self, basis: &Basis, voters: Vec<&pb::Member>) -> Checked {
        let running = voters.iter().filter(|voter| self.has_run(basis, voter)).count();
        require(2 * running > voters.len(), "the running voters are then no quorum")
    }

    /// Whether the member still ran when the step was announced. No step is safe from a
    /// fault that strikes during it.
    fn has_run(&self, basis: &Basis, member: &pb::Member) -> bool {
        let id = MemberId(member.id);
        self.hosts.iter().filter_map(Host::member).any(|it| it.facts.member == id)
            || self.oracle.stopped.get(&id) >= Some(&basis.announced_at)
    }

    /// Whether the disks, without that of this host, are a quorum of the voters that each knows.
    pub(super) fn has_quorum_of_disks(&self, without: Option<usize>) -> bool {
        let others = self.hosts.iter().enumerate().filter(|(host, _)| Some(*host) != without);
        let others: Vec<&Host> = others.map(|(_, it)| it).collect();
        let is_quorum = |facts: &Facts| {
            let kept =
                facts.voters().filter(|voter| others.iter().any(|it| it.has_data_of(voter.id)));
            2 * kept.count() > facts.voters().count()
        };
        let newest = &self.oracle.newest;
        let voters =
            others.iter().filter(|it| newest.voters().any(|voter| it.has_data_of(voter.id)));
        is_quorum(newest) && voters.filter_map(|it| it.data.as_ref()).all(|it| is_quorum(&it.facts))
    }

    /// Ends the run once the wanted number of voters has kept up for a while, at their addresses.
    pub(super) fn check_healed(&mut self) {
        let newest = Arc::clone(&self.oracle.newest);
        let keeps_up = |voter: &pb::Member| {
            let host = self.hosts.iter().find(|it| voter.peer_ur_ls == [&*it.url]);
            host.and_then(Host::member).is_some_and(|it| {
                it.facts.member.get() == voter.id
                    && it.facts.applied.get() + 3 >= newest.applied.get()
            })
        };
        let is_healthy = self.resize.is_none()
            && newest.voters().count() == newest.roster.voters()
            && newest.voters().all(keeps_up);
        let leader = self.leader().and_then(|it| self.hosts[it].member()).filter(|_| is_healthy);
        self.oracle.healthy_since = leader.map(|_| self.oracle.healthy_since.unwrap_or(self.now));
        let has_lasted = self.oracle.healthy_since.is_some_and(|at| self.now.since(at) > AGE_MAX);
        let Some(leader) = leader.filter(|_| has_lasted) else { return };
        let is_lost =
            |key: &&String| !matches!(leader.shell.view().kv().get(key.as_bytes()), Ok(Some(_)));
        match self.oracle.acknowledged.iter().find(is_lost) {
            Some(key) => self.fail(Found::Wrong, &format!("the put at {key} is lost")),
            None => self.end("end: the wanted size is reached"),
        }
    }

    /// A cluster may stay without its size only if faults have destroyed the disks of a quorum.
    pub(super) fn check_beyond_help(&mut self) {
        if self.oracle.begun_at.is_some() && !self.has_quorum_of_disks(None) {
            return self.end("end: most disks are lost, and the rest waits");
        }
        for host in 0..self.hosts.len() {
            if let Some(member) = self.hosts[host].member() {
                let (Facts { member, applied, role, .. }, status) =
                    (&*member.facts, member.autopilot.status(self.now));
                self.log(host, &format!("{member} has applied {applied}, {role:?}, {status:x?}"));
            }
        }
        self.fail(Found::Stuck, "the cluster has not reached its size after the faults");
    }
}

const fn require(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}
