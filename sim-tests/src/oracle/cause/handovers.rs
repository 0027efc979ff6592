//! The target and the rate of handovers, as in `docs/internals/member.md` under "A slow leader".
//!
//! A handover is a transfer of leadership.
//!
//! - A leader that chooses its successor takes no voter that is silent, or stuck behind, if it
//!   hears a better one. A voter that awaits a snapshot is no better: it cannot take over.
//! - Two of its handovers for a slow disk are at least [`REST_MIN`] apart.

use std::collections::BTreeMap;

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::Note;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Sent};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::raftpb::MessageType::{MsgAppResp, MsgHeartbeatResp};

use super::CheckResult;
use super::table::{Effect, REST_MIN, Span};
use super::truth::GroundTruth;

/// A follower's answers to its leader in the present term.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    heard_at: Time,
    /// The last index that it has acknowledged; `None` while the leader probes for the end of the
    /// follower's log.
    acknowledged: Option<LogIndex>,
    /// Since when it has acknowledged nothing new, although another follower is ahead.
    stuck_since: Option<Time>,
}

#[derive(Debug, Default)]
struct Leader {
    followers: BTreeMap<MemberId, Follower>,
    /// When this process last handed over for a slow disk.
    lagged_at: Option<Time>,
}

#[derive(Debug, Default)]
pub(super) struct Handovers(BTreeMap<MemberId, Leader>);

impl Handovers {
    pub(super) fn follow(&mut self, seen: &Observation) {
        match seen {
            Observation::Stopped { member, .. } => _ = self.0.remove(member),
            Observation::Role { member, .. } | Observation::ConfState { member, .. } => {
                self.0.entry(*member).or_default().followers.clear();
            }
            _ => {}
        }
    }

    pub(super) fn check(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        seen: &ShellObservation<'_>,
    ) -> CheckResult {
        match *seen {
            ShellObservation::Took(message) if message.term == truth.term_of(message.to) => {
                self.follow_message(now, message);
                Ok(())
            }
            ShellObservation::Noted { member, note: Note::LogLags { .. } } => {
                self.check_handover_interval(truth, now, member)
            }
            ShellObservation::Noted {
                member,
                note: Note::HandsOver { to, is_chosen: true, .. },
            } => self.check_successor(truth, now, member, *to),
            _ => Ok(()),
        }
    }

    fn follow_message(&mut self, now: Time, Sent { from, to, kind, index, reject, .. }: Sent) {
        if !matches!(kind, MsgAppResp | MsgHeartbeatResp) {
            return;
        }
        let followers = &mut self.0.entry(to).or_default().followers;
        let follower = followers.entry(from).or_default();
        follower.heard_at = now;
        let is_repeated_ack = !reject && Some(index) <= follower.acknowledged;
        if kind != MsgAppResp || is_repeated_ack {
            return;
        }
        follower.acknowledged = (!reject).then_some(index);
        follower.stuck_since = None;
        for other in
            followers.values_mut().filter(|it| it.acknowledged.is_some_and(|at| at < index))
        {
            other.stuck_since = other.stuck_since.or((!reject).then_some(now));
        }
    }

    fn check_handover_interval(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        id: MemberId,
    ) -> CheckResult {
        let before = self.0.entry(id).or_default().lagged_at.replace(now);
        let Some(rest) = before.map(|then| now.since(then)) else { return Ok(()) };
        if rest >= truth.timers.shortest(REST_MIN) {
            return Ok(());
        }
        Err(format!("member {id} hands over for its disk again after {} ms", rest.as_millis()))
    }

    fn check_successor(
        &self,
        truth: &GroundTruth,
        now: Time,
        id: MemberId,
        to: MemberId,
    ) -> CheckResult {
        let (Some(leader), Some(member)) = (self.0.get(&id), truth.members.get(&id)) else {
            return Ok(());
        };
        let Some(chosen) = leader.followers.get(&to) else { return Ok(()) };
        // A leader that has paused has not seen that time pass.
        let is_long_ago = |since: Time| {
            let since = since.max(truth.at(id, Effect::Candidacy));
            now.since(since) > truth.timers.longest(Span::Elections(2))
        };
        let is_silent = is_long_ago(chosen.heard_at);
        let is_stuck = chosen.stuck_since.is_some_and(is_long_ago);
        let is_better = |(other, follower): &(&MemberId, &Follower)| {
            let is_heard =
                now.since(follower.heard_at) < truth.timers.shortest(Span::Heartbeats(2));
            let is_ahead =
                follower.heard_at >= chosen.heard_at && follower.acknowledged > chosen.acknowledged;
            let awaits_snapshot =
                truth.members.get(other).is_some_and(|it| it.awaits_snapshot_since.is_some());
            let can_lead = member.voters.contains(other) && !awaits_snapshot;
            can_lead && (is_silent && is_heard || is_stuck && is_ahead)
        };
        let Some((better, _)) = leader.followers.iter().find(is_better) else { return Ok(()) };
        Err(format!("member {id} hands over to member {to}, although member {better} is fitter"))
    }
}
