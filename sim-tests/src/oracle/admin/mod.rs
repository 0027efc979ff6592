//! Administrative calls get the right answers, and members show the right cluster.
//!
//! ```text
//!   log:      add 4 @17     alarm @20     downgrade @31
//!   cluster:     C17           C20            C31          replayed here
//!   a call:           |--------------------|               C17 or C20 must explain its answer
//! ```
//!
//! - Each answer and each refusal of a membership change, a transfer, an alarm or a downgrade is
//!   right in some state between the call and its answer.
//! - Each view (the immutable state that a member publishes for reads) has the members, names,
//!   URLs, alarms, version and downgrade that the log defines at the view's applied index.
//! - A leader proposes only changes that are [safe](safety) by what it knows of its followers, and
//!   that knowledge agrees with the messages that it has received.
//! - At each time, the cluster could have been recovered from any one of its members.
//!
//! A turn is one pass of a member's event loop. The autopilot is the part of a member that changes
//! the membership automatically.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::MemberId;
use quorate_core::input::Followers;
use quorate_core::member::StateInput;
use quorate_core::membership::force_new_cluster;
use quorate_core::time::{Duration, Time};
use quorate_core::{Request, View};
use quorate_io_sim::world::observe::{CallId, Observation, Observer, Operation, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::raftpb::ConfChange;

use super::cluster::{Cluster, Clusters};
use super::member_list::parse_change;
use super::wrong;
use answers::OpenCall;

mod answers;
mod safety;

const NAME: &str = "admin";

/// The progress of a running member, and the messages that it has heard.
#[derive(Debug, Default)]
struct RunningMember {
    applied: u64,
    committed: u64,
    /// The leader, as far as the member's state machine has been told.
    leader: Option<MemberId>,
    /// For each peer: this member's clock at its last message, and the last entry it acknowledged.
    heard: BTreeMap<MemberId, (Time, u64)>,
    /// The time of the last turn in which the state machine was told the status of the followers,
    /// and each status that it may have used in that turn.
    followers: (Time, Vec<Followers>),
    is_disk_low: bool,
    /// The kind and member of each change that its autopilot has asked for in this turn.
    steps: Vec<(i32, u64)>,
    /// The index at which the cluster state began that a view was last compared with.
    shown: Option<u64>,
}

/// The oracle `admin`.
#[derive(Debug, Default)]
pub(super) struct Admin {
    election_timeout: Duration,
    rules: safety::Rules,
    clusters: Clusters,
    members: BTreeMap<MemberId, RunningMember>,
    calls: BTreeMap<CallId, OpenCall>,
}

impl Observer for Admin {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Committed { entries, .. } => self.clusters.commit(entries),
            Observation::Started { member, stored, .. } => {
                let applied = stored.index.0;
                self.members.insert(*member, RunningMember { applied, ..RunningMember::default() });
                self.widen_calls(*member);
            }
            Observation::Finished { .. } => {
                let mut clusters = self.clusters.since(0);
                return clusters.try_for_each(check_recovery).map_err(|what| wrong(NAME, what));
            }
            Observation::Stopped { member, .. } => drop(self.members.remove(member)),
            Observation::Installed { member, .. } => self.member(*member).shown = None,
            Observation::Applied { member, index, .. } => self.member(*member).applied = index.0,
            Observation::CommitIndex { member, index } => self.member(*member).committed = index.0,
            Observation::Called {
                call, member, operation: Operation::Request(request), ..
            } if answers::is_administrative(request) => {
                self.open(*call, *member, request);
            }
            Observation::Returned { call, outcome, .. } => {
                let Some(open) = self.calls.remove(call) else { return Ok(()) };
                if !open.is_explained(outcome, &self.clusters) {
                    let request = open.request;
                    let what = format!(
                        "call {}: {request:?} got {outcome:?}, which was never correct",
                        call.0
                    );
                    return Err(wrong(NAME, what));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        let checked = match *seen {
            ShellObservation::Configured(config) => {
                self.rules.learners_max = config.learners_max;
                self.rules.is_strict = config.is_reconfig_strict;
                Ok(())
            }
            ShellObservation::Published(view) => self.check_view(view),
            ShellObservation::Fed {
                member, input: StateInput::DbSize { is_disk_low, .. }, ..
            } => {
                self.member(member).is_disk_low = *is_disk_low;
                self.widen_calls(member);
                Ok(())
            }
            ShellObservation::Fed { member, input: StateInput::Autopilot(step), .. } => {
                self.member(member).steps.extend(step.change().map(|it| (it.r#type, it.node_id)));
                Ok(())
            }
            ShellObservation::Drained { member, .. } => {
                self.member(member).steps.clear();
                Ok(())
            }
            ShellObservation::Heard { member, from, clock, acknowledged } => {
                let heard = self.member(member).heard.entry(from).or_default();
                *heard = (heard.0.max(clock), heard.1.max(acknowledged.0));
                Ok(())
            }
            ShellObservation::FollowersFound { member, clock, followers } => {
                self.check_followers(member, clock, followers)
            }
            ShellObservation::FollowersKnown { member, followers } => {
                let (turn, known) = &mut self.member(member).followers;
                if std::mem::replace(turn, at) < at {
                    // A new turn begins with the last status of the previous one.
                    known.drain(..known.len().saturating_sub(1));
                }
                known.push(followers.clone());
                self.widen_calls(member);
                Ok(())
            }
            ShellObservation::LeaderKnown { member, leader } => {
                self.member(member).leader = leader;
                self.widen_calls(member);
                Ok(())
            }
            ShellObservation::ChangeAllowed { member, change } => self.check_change(member, change),
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }
}

/// Checks that each member would be the only one, and a voter, after `--force-new-cluster`.
fn check_recovery(cluster: &Cluster) -> Result<(), String> {
    let members = cluster.members.shown();
    members.iter().try_for_each(|own| {
        let entries = force_new_cluster(MemberId(own.id), &members, Default::default());
        let mut after = cluster.members.clone();
        let changes = entries.iter().flatten().filter_map(parse_change);
        changes.for_each(|change| _ = after.apply(&change));
        let list: Vec<_> = after.list().collect();
        let what = || format!("a new cluster from member {} has (ID, learner) {list:?}", own.id);
        (list == [(own.id, false)]).then_some(()).ok_or_else(what)
    })
}

impl Admin {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self { election_timeout, ..Self::default() }
    }

    fn member(&mut self, member: MemberId) -> &mut RunningMember {
        self.members.entry(member).or_default()
    }

    fn open(&mut self, call: CallId, member: MemberId, request: &Request) {
        self.calls.insert(
            call,
            OpenCall::new(request.clone(), member, self.clusters.committed(), self.rules),
        );
        let running: BTreeSet<_> = self.members.keys().copied().collect();
        running.into_iter().for_each(|member| self.widen_calls(member));
    }

    /// Adds what this member knows now to the possible explanations of the open calls that it may
    /// decide: its own calls, and all calls if it is the leader.
    fn widen_calls(&mut self, member: MemberId) {
        let Some(running) = self.members.get(&member) else { return };
        for call in self.calls.values_mut() {
            if call.member == member {
                call.leaders.insert(running.leader);
                call.may_be_paused |= running.is_disk_low;
            }
            if running.leader == Some(member) {
                call.followers.extend_from_slice(&running.followers.1);
            }
            if call.member == member || running.leader == Some(member) {
                call.since = call.since.min(running.applied);
            }
        }
    }

    fn check_view(&mut self, view: &View) -> Result<(), String> {
        let facts = view.facts();
        let (since, cluster) = self.clusters.at(facts.applied.0);
        let running = self.members.entry(facts.member).or_default();
        if facts.is_fenced || running.shown.replace(since) == Some(since) {
            return Ok(());
        }
        cluster.difference(facts).map_or(Ok(()), |difference| {
            Err(format!("at entry {} member {} shows {difference}", facts.applied, facts.member))
        })
    }

    fn check_followers(&self, leader: MemberId, clock: Time, of: &Followers) -> Result<(), String> {
        let Some(running) = self.members.get(&leader) else { return Ok(()) };
        let heard = |member: &MemberId| running.heard.get(member);
        let is_silent = |member: &&MemberId| {
            heard(member).is_none_or(|(at, _)| clock.since(*at) >= self.election_timeout)
        };
        if let Some(silent) = of.active.iter().filter(|it| **it != leader).find(is_silent) {
            return Err(format!(
                "leader {leader} counts member {silent} as active, which is silent"
            ));
        }
        // As in etcd, nine tenths of the log are enough.
        let is_behind = |member: &&MemberId| {
            10 * heard(member).map_or(0, |(_, acknowledged)| *acknowledged) < 9 * running.committed
        };
        match of.in_sync.iter().filter(|it| **it != leader).find(is_behind) {
            Some(behind) => Err(format!("leader {leader} counts member {behind} as caught up")),
            None => Ok(()),
        }
    }

    fn check_change(&self, leader: MemberId, change: &ConfChange) -> Result<(), String> {
        let Some(running) = self.members.get(&leader) else { return Ok(()) };
        let is_step = running.steps.contains(&(change.r#type, change.node_id));
        let mut verdicts = self.clusters.since(running.applied).flat_map(|cluster| {
            running.followers.1.iter().map(move |followers| match is_step {
                true => safety::check_step(change, &cluster.members, followers),
                false => safety::check(change, &cluster.members, followers, self.rules),
            })
        });
        match verdicts.next() {
            Some(Err(why)) if verdicts.all(|verdict| verdict.is_err()) => Err(format!(
                "leader {leader} proposes {:?} of member {:x}, which it must refuse as {}",
                change.r#type(),
                change.node_id,
                why.name()
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
