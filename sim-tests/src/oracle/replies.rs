//! A member responds to each call exactly once, and sends no message to itself.
//!
//! A client cannot tell a call that its member has forgotten from one whose response was lost, so
//! this oracle reads the inputs and outputs of the member's state machine. The cluster is "at rest"
//! near the end of a run, when it has no faults and no calls.
//!
//! | Call | Has its response |
//! |---|---|
//! | physical compaction | whenever its history is gone, which `liveness` demands |
//! | lease query, downgrade: they wait for several things in turn | when the cluster is at rest |
//! | any other | within the request timeout, on the member's clock |

use std::collections::BTreeMap;

use quorate_core::Request;
use quorate_core::ids::{MemberId, Token};
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::wrong;

/// The oracle `replies`.
#[derive(Debug, Default)]
pub(super) struct Replies {
    read_timeout: Duration,
    write_timeout: Duration,
    /// The open calls of each running member, with their deadlines. `Time::FAR` means that the
    /// response must come before the cluster is at rest, and `None` that it is not checked here.
    open: BTreeMap<MemberId, Vec<(Token, Option<Time>)>>,
}

impl Replies {
    fn note_input(&mut self, member: MemberId, clock: Time, input: &StateInput) {
        use Request::{Compact, Downgrade, LeaseKeepAlive, LeaseTimeToLive};
        let call = match input {
            StateInput::Request { token, request, .. } => match request {
                Compact(compaction) if compaction.physical => (*token, None),
                LeaseKeepAlive(_) | LeaseTimeToLive(_) | Downgrade(_) => (*token, Some(Time::FAR)),
                _ => (*token, Some(clock + self.write_timeout)),
            },
            StateInput::Read { token } => (*token, Some(clock + self.read_timeout)),
            _ => return,
        };
        self.open.entry(member).or_default().push(call);
    }

    fn check_output(&mut self, member: MemberId, output: &StateOutput) -> Result<(), String> {
        match output {
            StateOutput::Respond { token, .. } | StateOutput::ReadReady { token, .. } => {
                let open = self.open.entry(member).or_default();
                let place = open.iter().position(|(other, _)| other == token);
                let twice = || format!("member {member} responds to call {} again", token.get());
                open.remove(place.ok_or_else(twice)?);
                Ok(())
            }
            StateOutput::Send { to, message } if *to == member => {
                Err(format!("member {member} sends {message:?} to itself"))
            }
            _ => Ok(()),
        }
    }

    fn check_deadlines(&self, member: MemberId, clock: Time) -> Result<(), String> {
        let mut open = self.open.get(&member).into_iter().flatten();
        open.find(|(_, deadline)| deadline.is_some_and(|it| it <= clock)).map_or(
            Ok(()),
            |(token, _)| {
                Err(format!("member {member} has forgotten to respond to call {}", token.get()))
            },
        )
    }
}

impl Observer for Replies {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Stopped { member, .. } = seen {
            self.open.remove(member);
        }
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        let mut checked = Ok(());
        match *seen {
            ShellObservation::Configured(config) => {
                self.read_timeout = config.request_timeout();
                self.write_timeout = config.write_timeout();
            }
            ShellObservation::Fed { member, clock, input } => self.note_input(member, clock, input),
            ShellObservation::Emitted { member, output } => {
                checked = self.check_output(member, output);
            }
            ShellObservation::Drained { member, clock } => {
                checked = self.check_deadlines(member, clock)
            }
            ShellObservation::AtRest(rest) => {
                checked =
                    rest.quorum.iter().try_for_each(|it| self.check_deadlines(*it, Time::FAR));
            }
            _ => {}
        }
        checked.map_err(|what| wrong("replies", what))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::error::Refusal;

    use super::*;

    #[test]
    fn forgotten_and_repeated_responses_are_rejected() {
        let member = MemberId(1);
        let token = Token(7);
        let timeout = Duration::from_secs(5);
        let mut oracle = Replies { read_timeout: timeout, ..Replies::default() };
        oracle.note_input(member, Time::ZERO, &StateInput::Read { token });
        assert_eq!(oracle.check_deadlines(member, Time::ZERO + timeout / 2), Ok(()));
        let forgotten = "member 1 has forgotten to respond to call 7";
        assert_eq!(oracle.check_deadlines(member, Time::ZERO + timeout), Err(forgotten.into()));
        let response = StateOutput::ReadReady { token, result: Err(Refusal::Timeout) };
        assert_eq!(oracle.check_output(member, &response), Ok(()));
        assert_eq!(oracle.check_deadlines(member, Time::FAR), Ok(()));
        let again = "member 1 responds to call 7 again";
        assert_eq!(oracle.check_output(member, &response), Err(again.into()));
    }
}
