//! A member that cannot serve declares itself "unfit" in time, and then sends its clients away. No
//! member is unfit in a cluster at rest, which has no faults and no calls.
//!
//! | Among three voters or more, a member | Must be unfit after |
//! |---|---|
//! | hears no other member | two election timeouts; three and a half without fast failover |
//! | applies none of its committed entries | five election timeouts, and the delay of an input |
//!
//! A member is checked when it sends a message, which shows that it runs. [`clients`] checks what
//! it does while it is unfit.

mod clients;

use std::collections::BTreeMap;

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{Config, Note, Unfit};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Verdict, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::liveness::Pace;

/// The longest time by which the simulator delays the state machine's progress report to Raft.
const INPUT_DELAY_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct Member {
    unfit: Option<Unfit>,
    voters: usize,
    silent_since: Time,
    committed: LogIndex,
    applied: LogIndex,
    stuck_since: Time,
}

/// The oracle `fitness`.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    pace: Pace,
    /// The longest that a fit member may hear nobody; `None` if members do not send clients away.
    silence_max: Option<Duration>,
    members: BTreeMap<MemberId, Member>,
    clients: clients::Clients,
}

impl Fitness {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, clients: clients::Clients::new(pace), ..Self::default() }
    }

    fn configure(&mut self, config: &Config) {
        let halves = if config.has_fast_failover { 4 } else { 7 };
        let silence_max = self.pace.longest(config.election_timeout * halves / 2);
        self.silence_max = config.sends_clients_away.then_some(silence_max);
    }

    fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.entry(id).or_default()
    }

    fn restart_timers(&mut self, at: Time, id: MemberId) {
        let member = self.member(id);
        member.silent_since = at;
        member.stuck_since = at;
    }

    fn check_running(&self, at: Time, id: MemberId) -> Result<(), Violation> {
        let member = self.members.get(&id).filter(|it| it.unfit.is_none() && it.voters >= 3);
        let (Some(member), Some(silence_max)) = (member, self.silence_max) else { return Ok(()) };
        let silence = at.since(member.silent_since);
        let stuck = at.since(member.stuck_since);
        if silence > silence_max {
            let ms = silence.as_millis();
            return liveness_violation(format!(
                "member {id} has heard nobody for {ms} ms, and keeps its clients"
            ));
        }
        let stuck_max = self.pace.longest(5 * self.pace.election_timeout) + INPUT_DELAY_MAX;
        if member.applied < member.committed && stuck > stuck_max {
            let ms = stuck.as_millis();
            return liveness_violation(format!(
                "member {id} has not applied for {ms} ms, and keeps its clients"
            ));
        }
        Ok(())
    }

    fn check_at_rest(&mut self, id: MemberId) -> Result<(), Violation> {
        let Some(unfit) = self.member(id).unfit else { return Ok(()) };
        liveness_violation(format!("member {id} sends its clients away at rest: {unfit:?}"))
    }
}

const fn liveness_violation(what: String) -> Result<(), Violation> {
    Err(Violation { verdict: Verdict::Liveness, oracle: "fitness", what })
}

impl Observer for Fitness {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.clients.observe(at, seen).or_else(liveness_violation)?;
        match seen {
            Observation::Sent(sent) => return self.check_running(at, sent.from),
            Observation::Started { member, stored, .. } => {
                *self.member(*member) = Member { applied: stored.index, ..Member::default() };
                self.restart_timers(at, *member);
            }
            Observation::Resumed { member } => self.restart_timers(at, *member),
            Observation::ConfState { member, conf_state, .. } => {
                self.member(*member).voters = conf_state.voters.len();
                self.restart_timers(at, *member);
            }
            Observation::CommitIndex { member, index } => {
                let member = self.member(*member);
                if member.applied >= std::mem::replace(&mut member.committed, *index) {
                    member.stuck_since = at;
                }
            }
            Observation::Applied { member, index, .. } => {
                let member = self.member(*member);
                member.applied = *index;
                member.stuck_since = at;
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        self.clients.observe_shell(at, seen).or_else(liveness_violation)?;
        match *seen {
            ShellObservation::Configured(config) => self.configure(config),
            ShellObservation::Heard { member, .. } => self.member(member).silent_since = at,
            ShellObservation::Noted { member, note: Note::Fitness { unfit, .. } } => {
                self.member(member).unfit = *unfit;
                self.member(member).stuck_since = at;
            }
            ShellObservation::AtRest(rest) => {
                return rest.quorum.iter().try_for_each(|id| self.check_at_rest(*id));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::tests::described;

    #[test]
    fn late_and_needless_unfitness_are_rejected() {
        let id = MemberId(1);
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let mut oracle = Fitness::default();
        oracle.configure(&Config::shipped());
        *oracle.member(id) = Member { voters: 3, committed: LogIndex(1), ..Member::default() };
        assert_eq!(
            described(oracle.check_running(at(1), id).and(oracle.check_at_rest(id))),
            "fine"
        );
        assert!(described(oracle.check_running(at(3), id)).contains("heard nobody for 3000 ms"));
        oracle.member(id).silent_since = at(20);
        assert!(described(oracle.check_running(at(20), id)).contains("not applied for 20000 ms"));
        oracle.member(id).unfit = Some(Unfit::CutOff);
        assert_eq!(described(oracle.check_running(at(30), id)), "fine");
        assert!(described(oracle.check_at_rest(id)).ends_with("at rest: CutOff"));
    }
}
