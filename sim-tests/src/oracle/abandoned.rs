//! A member does not propose a put whose caller has gone, neither for the first time nor as a
//! retry.
//!
//! Linearizability does not demand that, because a call without an answer may take effect at any
//! time. But its caller may have written a newer value since.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Request;
use quorate_core::ids::{MemberId, Token};
use quorate_core::member::StateInput;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::wrong;

/// The oracle `abandoned`. It recognises a put in a proposal by the put's value.
#[derive(Debug, Default)]
pub(super) struct Abandoned {
    /// The value of each put that is not yet in `ended`, if no other put has the same value.
    values: BTreeMap<Token, Bytes>,
    /// The values of all puts so far.
    seen: BTreeSet<Bytes>,
    /// Calls that have ended since their member's outputs were last taken (drained). The outputs
    /// that are still waiting may contain proposals of these calls.
    ending: Vec<(MemberId, Token)>,
    /// The calls that must no longer be proposed, by value.
    ended: BTreeMap<Bytes, Token>,
}

impl Abandoned {
    fn note_put(&mut self, token: Token, value: &Bytes) {
        if self.seen.insert(value.clone()) {
            self.values.insert(token, value.clone());
            return;
        }
        // Several puts may have the same value, such as the empty one. Such a value identifies no
        // call.
        self.values.retain(|_, other| other != value);
        self.ended.remove(value);
    }

    fn note_drained(&mut self, member: MemberId) {
        for (_, token) in self.ending.extract_if(.., |(at, _)| *at == member) {
            self.ended.extend(self.values.remove(&token).map(|value| (value, token)));
        }
    }

    fn ended_call_in(&self, data: &Bytes) -> Option<Token> {
        let put = InternalRaftRequest::decode(data.clone()).ok()?.put?;
        self.ended.get(&put.value).copied()
    }
}

impl Observer for Abandoned {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        let Observation::Proposed { member, data, .. } = seen else { return Ok(()) };
        let Some(Token(call)) = self.ended_call_in(data) else { return Ok(()) };
        Err(wrong("abandoned", format!("member {member} proposes call {call}, which has ended")))
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Fed { member, input, .. } => match input {
                StateInput::Request { token, request: Request::Put(put), .. } => {
                    self.note_put(*token, &put.value);
                }
                // A simulated call can end while its request is still on the network.
                StateInput::CallEnded { token } if self.values.contains_key(token) => {
                    self.ending.push((member, *token));
                }
                _ => {}
            },
            ShellObservation::Drained { member, .. } => self.note_drained(member),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn proposal_after_the_end_of_its_call_is_found() {
        let put = PutRequest { value: "v".into(), ..PutRequest::default() };
        let mut oracle = Abandoned::default();
        oracle.note_put(Token(7), &put.value);
        let data = InternalRaftRequest { put: Some(put), ..<_>::default() }.encode_to_vec().into();
        oracle.ending.push((MemberId(1), Token(7)));
        assert_eq!(oracle.ended_call_in(&data), None);
        oracle.note_drained(MemberId(1));
        assert_eq!(oracle.ended_call_in(&data), Some(Token(7)));
    }
}
