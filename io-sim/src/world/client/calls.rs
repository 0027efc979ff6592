//! The beginning and the end of a client's call.
//!
//! `client` and `node` are the indexes of a client and of a machine. Each call and its outcome are
//! reported to the oracles with `tell`.

use quorate_core::Request;

use super::redirects::Attempts;
use super::{CallPurpose, OpenCall, ToMember};
use crate::world::driver::{Event, SECOND, World};
use crate::world::engine::describe::Describe;
use crate::world::factory::Factory;
use crate::world::observe::{CallId, ClientId, Observation, Observer, Operation, Outcome};
use crate::world::queue::Class;

impl<F: Factory, O: Observer> World<F, O> {
    /// Sends a call to a member.
    pub(crate) fn call(
        &mut self,
        client: usize,
        node: usize,
        purpose: CallPurpose,
        operation: Operation,
    ) {
        let timeout = *self.clients.rng[client].pick(&[SECOND, 3 * SECOND, 8 * SECOND]);
        let first = CallId(self.clients.last_call);
        let gives_up_at = self.now() + timeout;
        let attempts = Attempts { first, count: 1, gives_up_at, connection: 0 };
        self.attempt(client, node, purpose, operation, attempts);
    }

    /// Sends one attempt of a call, under the number that `next_call` returned last.
    pub(super) fn attempt(
        &mut self,
        client: usize,
        node: usize,
        purpose: CallPurpose,
        operation: Operation,
        attempts: Attempts,
    ) {
        let call = CallId(self.clients.last_call);
        let read = operation.is_serializable().map(|_| operation.clone());
        let shown = self.shown(client, purpose, &operation);
        let compacts = match &operation {
            Operation::Request(Request::Compact(compact)) => {
                compact.physical.then_some(compact.revision)
            }
            _ => None,
        };
        self.note_for_operator(&operation);
        let open =
            OpenCall { client, node, purpose, read, compacts, shown, attempts, admitted: None };
        self.clients.calls.insert(call, open);
        self.note(None, || format!("c{client} #{} {}", call.0, operation.describe()));
        let seen = Observation::Called {
            client: ClientId(client as u32),
            call,
            member: self.nodes[node].id(),
            operation: operation.clone(),
        };
        self.tell(&seen);
        self.queue.push(attempts.gives_up_at, Class::Client, Event::GiveUp(call.0));
        self.send_up(client, node, ToMember::Call(call, operation));
    }

    /// Allocates the number of the next call.
    pub(crate) fn next_call(&mut self) -> u64 {
        self.clients.last_call += 1;
        self.clients.last_call
    }

    /// Ends a call whose timeout has passed. Its outcome is unknown.
    pub(crate) fn give_up(&mut self, call: u64) {
        self.end_at_member(CallId(call));
        self.conclude(CallId(call), Outcome::Unknown);
    }

    /// Reports the outcome of a call and returns the call, unless it already has one.
    pub(super) fn close_call(&mut self, call: CallId, outcome: &Outcome) -> Option<OpenCall> {
        let open = self.clients.calls.remove(&call)?;
        let client = open.client;
        self.note(None, || format!("c{client} #{} = {}", call.0, outcome.describe()));
        let seen = Observation::Returned {
            client: ClientId(client as u32),
            call,
            outcome: outcome.clone(),
        };
        self.tell(&seen);
        Some(open)
    }

    /// Ends a call with an outcome, unless it already has one, and passes the outcome to the client
    /// that made the call.
    pub(crate) fn conclude(&mut self, call: CallId, outcome: Outcome) {
        let Some(open) = self.close_call(call, &outcome) else { return };
        let client = open.client;
        self.clients.answered += u64::from(outcome != Outcome::Unknown);
        match open.purpose {
            CallPurpose::Lease => self.lease_concluded(client, &outcome),
            CallPurpose::Lock => self.lock_concluded(client, outcome),
            CallPurpose::MemberChange => {
                let next = self.next_node(self.clients.operator.node);
                let action = self.clients.operator.conclude(&outcome, next);
                self.perform(action);
            }
            CallPurpose::AuthChange => self.order_concluded(client, &outcome),
            CallPurpose::LogIn => self.log_in_concluded(client, &outcome),
            CallPurpose::Last(number) => self.last_request_concluded(number, &outcome),
            CallPurpose::Calm => self.calm_call_concluded(),
            CallPurpose::Upkeep => {}
            purpose => self.worker_concluded(client, open.node, purpose, &outcome),
        }
    }
}
