//! A calm cluster (one whose faults have ended and that has recovered) answers each call in the
//! time that its messages and syncs take.
//!
//! A member that drops a message or forgets a step still answers when a timer makes it try again.
//! While faults go on, that delay cannot be told from one that a fault has caused.

use std::collections::BTreeMap;

use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, Verdict, Violation,
};
use quorate_io_sim::world::shell_observation::ShellObservation;

use crate::history;

/// The oracle `prompt`.
#[derive(Debug, Default)]
pub(super) struct Prompt {
    /// The members that work; none until the cluster is calm.
    quorum: Vec<MemberId>,
    /// The longest time that a call may take.
    within: Duration,
    calls: BTreeMap<CallId, (Time, MemberId)>,
    /// Whether the last call was a `MoveLeader`.
    is_moving: bool,
    /// Calls before this time are not checked, because that transfer of leadership may delay them.
    transfer_ends_at: Time,
}

/// Whether a refusal tells the client to try again, or to try another member.
fn is_transient(refusal: Refusal) -> bool {
    use Refusal::{Corrupt, NoSpace, NotCapable, RequestTooManyRequests, Unhealthy};
    matches!(refusal, Corrupt | NotCapable | RequestTooManyRequests | Unhealthy)
        || refusal != NoSpace
            && history::Outcome::from_refusal(refusal) == history::Outcome::Unknown
}

impl Prompt {
    fn check(&mut self, at: Time, seen: &Observation) -> Result<(), String> {
        match seen {
            Observation::Called { operation: Operation::Request(Request::Compact(it)), .. }
                if it.physical => {}
            Observation::Called { .. } if at < self.transfer_ends_at => {}
            Observation::Called { call, member, operation, .. } if self.quorum.contains(member) => {
                self.is_moving = matches!(operation, Operation::Request(Request::MoveLeader(_)));
                if self.is_moving {
                    self.transfer_ends_at = at + self.within;
                }
                self.calls.insert(*call, (at, *member));
            }
            Observation::Returned { call, outcome, .. } => {
                let Some((called, member)) = self.calls.remove(call) else { return Ok(()) };
                let call = call.0;
                let took = at.since(called);
                let most = self.within;
                if let Outcome::Refused(refusal) = outcome
                    && is_transient(*refusal)
                {
                    return Err(format!("calm member {member} refuses call {call}: {refusal:?}"));
                }
                if took > most {
                    let took = took.as_millis();
                    let most = most.as_millis();
                    return Err(format!(
                        "call {call} waits {took} ms for calm member {member}, but its messages \
                         and syncs take at most {most} ms"
                    ));
                }
            }
            Observation::Role { member, role }
                if self.quorum.contains(member) && !self.is_moving =>
            {
                return Err(format!("calm member {member} changes to {role:?}"));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Observer for Prompt {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let late = |what| Violation { verdict: Verdict::Liveness, oracle: "prompt", what };
        self.check(at, seen).map_err(late)
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::Calm { quorum, within } = *seen {
            *self = Self { quorum: quorum.to_vec(), within, ..Self::default() };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_io_sim::world::observe::ClientId;

    use super::*;
    use crate::oracle::tests::{described, leads, verdict};

    const MEMBER: MemberId = MemberId(1);

    fn calm() -> Prompt {
        Prompt { quorum: vec![MEMBER], within: Duration::from_millis(200), ..Prompt::default() }
    }

    #[test]
    fn late_response_and_transient_refusal_are_rejected() {
        let said = |ms, refusal| {
            let mut oracle = calm();
            let client = ClientId(0);
            let call = CallId(7);
            let operation = Operation::Range(<_>::default());
            let called = Observation::Called { client, call, member: MEMBER, operation };
            assert_eq!(oracle.observe(Time::ZERO, &called), Ok(()));
            let returned =
                Observation::Returned { client, call, outcome: Outcome::Refused(refusal) };
            described(oracle.observe(Time::ZERO + Duration::from_millis(ms), &returned))
        };
        assert_eq!(said(200, Refusal::EmptyKey), "fine");
        let late =
            "call 7 waits 501 ms for calm member 1, but its messages and syncs take at most 200 ms";
        assert_eq!(said(501, Refusal::EmptyKey), late);
        assert_eq!(said(1, Refusal::NoLeader), "calm member 1 refuses call 7: NoLeader");
    }

    #[test]
    fn call_of_another_client_does_not_end_a_move() {
        let called = |number, operation| {
            let client = ClientId(0);
            let call = CallId(number);
            Observation::Called { client, call, member: MEMBER, operation }
        };
        for (ms, is_fine) in [(199, true), (200, false)] {
            let mut oracle = calm();
            let at = Time::ZERO + Duration::from_millis(ms);
            let request = Operation::Request(Request::MoveLeader(<_>::default()));
            assert_eq!(oracle.check(Time::ZERO, &called(1, request)), Ok(()));
            assert_eq!(oracle.check(at, &called(2, Operation::Range(<_>::default()))), Ok(()));
            assert_eq!(oracle.check(at, &leads(MEMBER, 3)).is_ok(), is_fine);
        }
    }

    #[test]
    fn election_is_rejected_only_in_a_calm_cluster() {
        assert_eq!(verdict(Prompt::default(), [leads(MEMBER, 3)]), "fine");
        assert!(verdict(calm(), [leads(MEMBER, 3)]).starts_with("calm member 1 changes to"));
    }
}
