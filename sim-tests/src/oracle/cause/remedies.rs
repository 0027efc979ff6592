//! A leader that has failed is replaced in time, however long its fault lasts.
//!
//! The other checks accept a delay until its cause has ended. The deadlines here count from the
//! start of the fault, as in `docs/failover.md` under "When the leader fails":
//!
//! | The leader | By the deadline |
//! |---|---|
//! | is silent towards all other voters, which are sound | one of them has asked for votes |
//! | has a hung disk, while a majority has the entry | it leads no longer |

use std::collections::{BTreeMap, VecDeque};

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Sent};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::raftpb::MessageType::{MsgApp, MsgHeartbeat, MsgPreVote, MsgSnap};

use super::CheckResult;
use super::table::{AGREEMENT_MAX, Effect, HUNG_LEADER_MAX, Span};
use super::truth::GroundTruth;

#[derive(Debug, Default)]
struct Member {
    /// When it last heard each peer, and whether that one was its leader.
    heard: BTreeMap<MemberId, (Time, bool)>,
    /// The longest silence of a leader that was then heard again. The member tolerates twice that.
    silence_max: Duration,
    /// The number and the first entry of each batch that its log has not synced.
    unsynced: VecDeque<(u64, LogIndex)>,
}

#[derive(Debug, Default)]
pub(super) struct Remedies {
    members: BTreeMap<MemberId, Member>,
    votes_asked_at: Time,
    /// The leader, a committed entry that its disk lacks, and since when.
    hung: Option<(MemberId, LogIndex, Time)>,
}

impl Remedies {
    pub(super) fn follow(&mut self, now: Time, seen: &Observation) {
        match seen {
            Observation::Sent(Sent { kind: MsgPreVote, .. }) => {
                self.votes_asked_at = now;
            }
            Observation::Stopped { member, .. } => _ = self.members.remove(member),
            Observation::Role { .. } => self.hung = None,
            Observation::Persisting { member, number, entries, .. } => {
                let first = entries.first().map(|entry| (*number, entry.index));
                self.members.entry(*member).or_default().unsynced.extend(first);
            }
            Observation::Persisted { member, number } => {
                let unsynced = &mut self.members.entry(*member).or_default().unsynced;
                unsynced.retain(|(other, _)| other > number);
            }
            _ => {}
        }
    }

    pub(super) fn follow_shell(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        seen: &ShellObservation<'_>,
    ) {
        let ShellObservation::Took(Sent { from, to, kind, .. }) = *seen else { return };
        let member = self.members.entry(to).or_default();
        let is_leaders = matches!(kind, MsgApp | MsgHeartbeat | MsgSnap)
            || truth.members.get(&to).is_some_and(|it| it.role.leader == Some(from));
        let Some((then, true)) = member.heard.insert(from, (now, is_leaders)) else { return };
        // After a longer silence, etcd would have replaced that leader as well. A member that has
        // paused may not know how long the silence was.
        let has_paused = truth.at(to, Effect::Candidacy) > then;
        if has_paused || now.since(then) < truth.timers.longest(Span::Elections(2)) {
            member.silence_max = member.silence_max.max(now.since(then));
        }
    }

    pub(super) fn check(&mut self, truth: &GroundTruth, now: Time) -> CheckResult {
        if let Some((leader, since)) = self.overdue_election(truth, now) {
            let ms = now.since(since).as_millis();
            return Err(format!("member {leader} is silent for {ms} ms, but nobody stands"));
        }
        self.check_disk(truth, now)
    }

    /// If the other voters should have started an election by now, returns their leader and the
    /// time at which it was last heard.
    fn overdue_election(&self, truth: &GroundTruth, now: Time) -> Option<(MemberId, Time)> {
        let role = truth.leadership.0;
        let leader = role.leader.filter(|_| truth.config.has_fast_failover)?;
        let voters = &truth.members.values().find(|it| it.role.leader == Some(leader))?.voters;
        let others = || voters.iter().copied().filter(|voter| *voter != leader);
        let heartbeat = truth.config.heartbeat_interval;
        let election = truth.config.election_timeout;
        let mut tolerance = truth.timers.pace.longest(3 * heartbeat.max(election / 10));
        let mut earliest_heard = Time::FAR;
        let mut latest_heard = Time::ZERO;
        for id in others() {
            let known = truth.members.get(&id)?;
            let member = self.members.get(&id)?;
            if (known.role.term, known.role.leader, &known.voters)
                != (role.term, Some(leader), voters)
            {
                return None;
            }
            let (heard_at, _) = *member.heard.get(&leader)?;
            earliest_heard = earliest_heard.min(heard_at);
            latest_heard = latest_heard.max(heard_at);
            tolerance = tolerance.max(2 * member.silence_max);
        }
        let deadline = latest_heard + tolerance + truth.timers.longest(AGREEMENT_MAX);
        // Raft's own timeouts take over after an election timeout.
        if now <= deadline || deadline >= earliest_heard + truth.timers.shortest(Span::Elections(1))
        {
            return None;
        }
        if voters.len() < 3 || self.votes_asked_at + election >= earliest_heard {
            return None;
        }
        let is_fault_free = |one| {
            truth.at(one, Effect::NotCapable) < earliest_heard
                && others().all(|other| truth.between(one, other, Effect::Absence) < earliest_heard)
        };
        others().all(is_fault_free).then_some((leader, latest_heard))
    }

    fn check_disk(&mut self, truth: &GroundTruth, now: Time) -> CheckResult {
        let unsynced_commit = truth.leading().and_then(|(id, leader)| {
            let (_, index) = *self.members.get(&id)?.unsynced.front()?;
            (index <= leader.committed).then_some((id, index))
        });
        let Some((id, index)) = unsynced_commit else { return Ok(()) };
        let known = self.hung.filter(|hung| (hung.0, hung.1) == (id, index));
        let (.., since) = *self.hung.insert(known.unwrap_or((id, index, now)));
        // A leader that does not run cannot hand over.
        let runs_since = since.max(truth.at(id, Effect::Candidacy));
        if now <= runs_since + truth.timers.longest(HUNG_LEADER_MAX) {
            return Ok(());
        }
        let ms = now.since(since).as_millis();
        Err(format!(
            "member {id} still leads, although its disk has lacked entry {index} for {ms} ms"
        ))
    }
}
