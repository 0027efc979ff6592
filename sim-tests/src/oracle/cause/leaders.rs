//! Checks that each loss of a leader, and each long time without a leader, has a cause.
//!
//! ```text
//!   trouble --> silence --> a voter asks for a pre-vote or grants one, a leader steps down
//!   a request, a sick disk, a priority --> a leader hands over
//! ```
//!
//! Raft replaces a working leader only after a majority of pre-votes or a handover (a transfer of
//! leadership), so these are the events to check. A cause, such as a fault, excuses an event for a
//! limited time: until then, the event is no violation. `GroundTruth` knows these times.

use std::collections::{BTreeMap, VecDeque};

use prost::Message as _;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{StateInput, StateOutput, ToReplica};
use quorate_core::time::{Duration, Time};
use quorate_core::{Request, Role};
use quorate_io_sim::world::observe::{Observation, Sent};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, MessageType};

use super::CheckResult;
use super::excuses::Place;
use super::table::{Cause, ELECTION_MAX, Effect, PROBATION_MIN, Span};
use super::truth::{GroundTruth, Member, follow_since};
use super::waits::Elapsed;

/// A leader's disk may lag behind a majority's by the election timeout divided by this number.
const LOG_LAG_PART: u32 = 40;

/// The messages that a member has had from one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    heard_at: Time,
    /// The end of the last silence that was longer than the tolerance.
    missed_until: Time,
    acknowledged: LogIndex,
}

#[derive(Debug, Default)]
struct Voter {
    contacts: BTreeMap<MemberId, Contact>,
    /// The last role in which it had a leader.
    followed: Role,
    /// The number and the first entry of each batch that its log has not synced.
    unsynced: VecDeque<(u64, LogIndex)>,
    /// Since when a quorum of the others has had an entry that this voter has not synced.
    behind_since: Option<Time>,
    /// Whether its removal was requested.
    is_removal_requested: bool,
    /// Whether its state machine has a `MoveLeader` request that it has not yet passed on to Raft.
    is_asked_to_move: bool,
}

#[derive(Debug, Default)]
pub(super) struct Leaders {
    voters: BTreeMap<MemberId, Voter>,
    /// The shortest silence after which a leader counts as lost.
    tolerance: Duration,
}

impl Leaders {
    pub(super) fn new(truth: &GroundTruth) -> Self {
        let heartbeat = truth.config.heartbeat_interval;
        let election = truth.config.election_timeout;
        let tolerance = match truth.config.has_fast_failover {
            true => 3 * heartbeat.max(election / 10),
            // Raft counts whole ticks, and the first one may come at once.
            false => election.saturating_sub(2 * heartbeat),
        };
        let tolerance = truth.timers.pace.shortest(tolerance) * 19 / 20;
        Self { voters: BTreeMap::new(), tolerance }
    }

    fn voter(&mut self, id: MemberId) -> &mut Voter {
        self.voters.entry(id).or_default()
    }

    pub(super) fn observe(
        &mut self,
        truth: &mut GroundTruth,
        now: Time,
        seen: &Observation,
    ) -> CheckResult {
        match seen {
            Observation::Sent(sent) => return self.check_message(truth, now, sent),
            Observation::Role { member, role } => {
                if role.leader.is_some() {
                    self.voter(*member).followed = *role;
                }
                let is_same_term = role.term == truth.leadership.0.term;
                if truth.leader == Some(*member) && is_same_term && !role.is_leader {
                    return self.check_step_down(truth, now, *member);
                }
                if is_same_term && role.leader.is_none() {
                    return self.check_candidacy(truth, now, *member);
                }
            }
            Observation::Stopped { member, .. } => {
                let voter = self.voter(*member);
                *voter =
                    Voter { is_removal_requested: voter.is_removal_requested, ..Voter::default() };
            }
            Observation::Persisting { member, number, entries, .. } => {
                let first = entries.first().map(|entry| (*number, entry.index));
                self.voter(*member).unsynced.extend(first);
            }
            Observation::Persisted { member, number } => {
                self.voter(*member).unsynced.retain(|(other, _)| other > number);
                self.compare_logs(truth, now, *member);
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn follow_shell(
        &mut self,
        truth: &mut GroundTruth,
        now: Time,
        seen: &ShellObservation<'_>,
    ) {
        match *seen {
            ShellObservation::Took(message) => self.follow_message(truth, now, message),
            ShellObservation::Fed {
                member,
                input: StateInput::Request { request: Request::MoveLeader(_), .. },
                ..
            } => self.voter(member).is_asked_to_move = true,
            ShellObservation::Fed { input, .. } => {
                if let Some(asked) = member_to_remove(input) {
                    self.voter(asked).is_removal_requested = true;
                }
            }
            // The request may have waited for another change, or for a leader.
            ShellObservation::Emitted {
                member,
                output: StateOutput::ToReplica(ToReplica::TransferLeader { .. }),
            } => {
                let voter = self.voter(member);
                let is_asked =
                    std::mem::take(&mut voter.is_asked_to_move) || voter.is_removal_requested;
                if !is_asked && truth.at(member, Effect::StepDown) < now {
                    return;
                }
                let until = truth.at(member, Effect::LateEvents).max(now);
                truth.note(
                    member,
                    Cause::HandoverRequest,
                    if until == Time::FAR { now } else { until },
                );
            }
            _ => {}
        }
    }

    /// Notes a message by which a leader and a follower know of each other.
    fn follow_message(&mut self, truth: &mut GroundTruth, now: Time, message: Sent) {
        use MessageType::{MsgApp, MsgAppResp, MsgHeartbeat, MsgHeartbeatResp};
        let is_sign_of_life =
            match truth.members.get(&message.to).is_some_and(|it| it.role.is_leader) {
                true => {
                    matches!(message.kind, MsgApp | MsgAppResp | MsgHeartbeat | MsgHeartbeatResp)
                }
                false => matches!(message.kind, MsgApp | MsgHeartbeat),
            };
        // A member without data does not count for a quorum.
        let is_blank = message.reject && message.index == LogIndex(0);
        if !is_sign_of_life || is_blank || message.term < truth.term_of(message.to) {
            return;
        }
        let tolerance = self.tolerance;
        let contact = self.voter(message.to).contacts.entry(message.from).or_default();
        if now.since(contact.heard_at) >= tolerance {
            contact.missed_until = now;
        }
        contact.heard_at = now;
        if message.kind == MsgAppResp && !message.reject {
            contact.acknowledged = message.index.max(contact.acknowledged);
        }
        self.compare_logs(truth, now, message.to);
        // No message shows a handover that waits for its successor.
        if truth.leader == Some(message.to)
            && is_preferred(truth, now, message.from) == Some(true)
            && truth.leading().is_some_and(|(_, leader)| leader.voters.contains(&message.from))
        {
            let begins_by = now + truth.timers.longest(Span::Heartbeats(2));
            truth.note(message.to, Cause::Handover, begins_by);
        }
    }

    /// Notes a cause if the leader's disk has long lacked an entry that a quorum of the others has.
    /// A stall of all disks is no reason to change the leader.
    fn compare_logs(&mut self, truth: &mut GroundTruth, now: Time, id: MemberId) {
        let Some((_, leader)) = truth.leading().filter(|(leader, _)| *leader == id) else { return };
        let voter = self.voter(id);
        let is_behind = voter.unsynced.front().is_some_and(|(_, index)| {
            let others = leader.voters.iter().filter_map(|other| voter.contacts.get(other));
            others.filter(|other| other.acknowledged >= *index).count() > leader.voters.len() / 2
        });
        let lag_max = truth.config.election_timeout / LOG_LAG_PART;
        if voter.behind_since.is_some_and(|since| now.since(since) >= lag_max) {
            truth.note(id, Cause::LogBehindQuorum, now);
        }
        follow_since(&mut voter.behind_since, now, is_behind);
    }

    /// Whether a member has recently not heard a peer, and a fault explains that silence.
    fn has_excused_silence(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        id: MemberId,
        peer: MemberId,
    ) -> bool {
        if truth.members.get(&peer).is_some_and(|peer| peer.awaits_snapshot_since.is_some()) {
            return true;
        }
        let contact = self.voter(id).contacts.get(&peer).copied().unwrap_or_default();
        let is_silent = now.since(contact.heard_at) >= self.tolerance;
        let until = if is_silent { now } else { contact.missed_until };
        let recently = truth.timers.longest(Span::Heartbeats(2));
        now <= until + recently && until <= truth.between(id, peer, Effect::Silence) + recently
    }

    fn check_message(&mut self, truth: &mut GroundTruth, now: Time, sent: &Sent) -> CheckResult {
        let (Some(leader), id) = (truth.leader, sent.from) else { return Ok(()) };
        match sent.kind {
            MessageType::MsgTimeoutNow if id == leader => self.check_handover(truth, now, sent),
            MessageType::MsgPreVote | MessageType::MsgPreVoteResp
                if !sent.reject && sent.term > truth.leadership.0.term =>
            {
                self.check_candidacy(truth, now, id)
            }
            _ => Ok(()),
        }
    }

    fn check_candidacy(&mut self, truth: &mut GroundTruth, now: Time, id: MemberId) -> CheckResult {
        let Some((leader, Member { voters, role, .. })) = truth.leading() else { return Ok(()) };
        let is_follower =
            self.voter(id).followed.term == role.term && truth.term_of(id) == role.term;
        let on_link = truth.excuses.until(Place::link(id, leader), Effect::Candidacy);
        // Another member may tell it of its removal before the leader's replica knows.
        let is_unlisted = |other: &Member| {
            !other.list.is_empty() && other.list.iter().all(|member| member.id != id.get())
        };
        let is_removed =
            self.voter(id).is_removal_requested && truth.members.values().any(is_unlisted);
        let is_excused = !is_follower
            || is_removed
            || !voters.contains(&id)
            || now <= truth.at(id, Effect::Candidacy).max(on_link)
            || (id != leader && self.has_excused_silence(truth, now, id, leader));
        if !is_excused && now <= truth.excuses.until(Place::link(id, leader), Effect::NextTurn) {
            return Ok(());
        }
        if !is_excused {
            return Err(format!("member {id} gives up its leader, member {leader}"));
        }
        // The member ignores its leader while the candidate that it supports tries to get elected.
        truth.excuses.note(Place::link(id, leader), Cause::PromisedVote, now);
        Ok(())
    }

    fn check_handover(&mut self, truth: &mut GroundTruth, now: Time, sent: &Sent) -> CheckResult {
        let Sent { from, to, .. } = *sent;
        self.compare_logs(truth, now, from);
        // The leader cannot know that its successor has just stopped.
        let has_priorities = truth.config.leader_priority.is_some();
        let is_preferred = is_preferred(truth, now, to).unwrap_or(has_priorities);
        if !is_preferred && truth.at(from, Effect::StepDown) < now {
            return Err(format!(
                "member {from} hands leadership over to {to}, although no majority without it has \
                 faster disks"
            ));
        }
        truth.note(from, Cause::Handover, now);
        Ok(())
    }

    fn check_step_down(&mut self, truth: &mut GroundTruth, now: Time, id: MemberId) -> CheckResult {
        self.compare_logs(truth, now, id);
        let voters = truth.leading().map_or(&[][..], |(_, leader)| &leader.voters);
        let heard = voters
            .iter()
            .filter(|peer| **peer == id || !self.has_excused_silence(truth, now, id, **peer));
        let lacks_quorum = heard.count() <= voters.len() / 2;
        if lacks_quorum
            || self.voter(id).is_removal_requested
            || truth.at(id, Effect::StepDown) >= now
        {
            return Ok(());
        }
        Err(format!("member {id} steps down as the leader"))
    }
}

/// Whether the leader may hand over to this member because of its priority; `None` if the member is
/// not running or there is no leader.
fn is_preferred(truth: &GroundTruth, now: Time, id: MemberId) -> Option<bool> {
    let is_higher = truth.members.get(&id)?.priority > truth.leading()?.1.priority;
    Some(is_higher && now.since(truth.leadership.1) >= truth.timers.shortest(PROBATION_MIN))
}

/// The member that is to be removed, if the input asks for that.
fn member_to_remove(input: &StateInput) -> Option<MemberId> {
    let removed = |change: &ConfChange| {
        (change.r#type() == ConfChangeType::ConfChangeRemoveNode)
            .then_some(MemberId(change.node_id))
    };
    match input {
        StateInput::Request { request: Request::MemberRemove(removal), .. } => {
            Some(MemberId(removal.id))
        }
        StateInput::ChangeRequest { change_request, .. } => {
            removed(&ConfChange::decode(change_request.change.clone()).ok()?)
        }
        StateInput::Autopilot(step) => removed(step.change()?),
        _ => None,
    }
}

/// Checks that voters which work and reach each other have a leader, if they are a majority.
pub(super) fn check_elected(truth: &GroundTruth, elapsed: Elapsed) -> CheckResult {
    let window_start = elapsed.now - truth.timers.longest(ELECTION_MAX);
    if truth.leader.is_some() || truth.leadership.1 >= window_start {
        return Ok(());
    }
    let newest = truth.members.values().max_by_key(|member| member.applied);
    let voters = newest.map_or(&[][..], |member| &member.voters);
    let works = |id: &&MemberId| {
        truth.members.get(id).is_some_and(|member| member.voters == voters)
            && truth.at(**id, Effect::Absence) < window_start
    };
    let working: Vec<_> = voters.iter().filter(works).collect();
    let reaches_all = |one: &&MemberId| {
        working.iter().all(|other| truth.between(**one, **other, Effect::Absence) < window_start)
    };
    if working.len() <= voters.len() / 2 || !working.iter().all(reaches_all) {
        return Ok(());
    }
    Err(format!("the cluster has had no leader for {} ms", elapsed.ms_since(truth.leadership.1)))
}
