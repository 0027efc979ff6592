//! Turns the inputs and outputs of a replayed state into the observations that oracles know.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::member::{StateInput, StateOutput, ToReplica};

use crate::world::observe::{CallId, ClientId, Observation, Operation, Outcome};
use crate::world::proposals::Proposals;

/// The calls and streams of one member.
#[derive(Default)]
pub(super) struct Observations {
    member: MemberId,
    /// Whether the state repeats the recorded answers. If not, no call and no stream is observed.
    is_exact: bool,
    proposals: Proposals,
    calls: BTreeMap<Token, (ClientId, CallId)>,
    calls_made: u64,
    /// A recording does not name clients. A call gets the lowest number that has no other one.
    idle_clients: BTreeSet<ClientId>,
    /// Streams have other IDs here, which are short.
    streams: BTreeMap<StreamId, StreamId>,
    streams_opened: u64,
}

/// The client of all streams.
const WATCHER: ClientId = ClientId(0);

impl Observations {
    pub(super) fn new(member: MemberId, is_exact: bool) -> Self {
        Self { member, is_exact, ..Self::default() }
    }

    /// Forgets the calls and streams that are open.
    pub(super) fn start_over(&mut self) {
        *self = Self::new(self.member, self.is_exact);
    }

    pub(super) fn of_input(&mut self, input: &StateInput) -> Option<Observation> {
        let member = self.member;
        Some(match input {
            StateInput::FromReplica(message) => Observation::of_message(member, message)?,
            StateInput::Request { token, request, .. } if self.is_exact => {
                self.calls_made += 1;
                let call = CallId(self.calls_made);
                let new_client = ClientId(self.calls.len() as u32 + 1);
                let client = self.idle_clients.pop_first().unwrap_or(new_client);
                self.calls.insert(*token, (client, call));
                self.proposals.note(call, request.clone());
                let operation = Operation::Request(request.clone());
                Observation::Called { client, call, member, operation }
            }
            StateInput::StreamOpened { stream: real, .. } if self.is_exact => {
                self.streams_opened += 1;
                let stream = StreamId(self.streams_opened);
                self.streams.insert(*real, stream);
                Observation::StreamOpened { client: WATCHER, stream, member, user: None }
            }
            StateInput::StreamMessage { stream, message, .. } => {
                let stream = *self.streams.get(stream)?;
                let message = message.clone();
                Observation::StreamSent { client: WATCHER, stream, message }
            }
            StateInput::StreamClosed { stream } => {
                Observation::StreamEnded { client: WATCHER, stream: self.streams.remove(stream)? }
            }
            _ => return None,
        })
    }

    pub(super) fn of_output(&mut self, output: StateOutput) -> Option<Observation> {
        let member = self.member;
        Some(match output {
            StateOutput::Respond { token, result } => {
                let (client, call) = self.calls.remove(&token)?;
                self.idle_clients.insert(client);
                self.proposals.forget(call);
                let outcome = Outcome::of(result).unwrap_or(Outcome::Unknown);
                Observation::Returned { client, call, outcome }
            }
            StateOutput::Stream { stream, frame } => {
                Observation::Frame { client: WATCHER, stream: *self.streams.get(&stream)?, frame }
            }
            StateOutput::ToReplica(ToReplica::Applied { index, digest }) => {
                Observation::Applied { member, index, digest }
            }
            StateOutput::ToReplica(message) => {
                let has_call = |it: &_| matches!(it, Observation::Proposed { call: Some(_), .. });
                self.proposals.observe(member, &message).filter(has_call)?
            }
            _ => return None,
        })
    }
}
