//! Each member's shell asks the core's [`Limiter`] before a call or a new watch.
//!
//! ```text
//!   call, or creation of a watch --admit--> ticket --charge: response, frames--> finish
//!                                   '--> refused, without an effect
//! ```
//!
//! Only runs in which the operator changes limits have limiters. Clients share four addresses.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

use prost::Message as _;
use quorate_core::Response;
use quorate_core::auth::{AuthInfo, Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::ids::{LeaseId, StreamId};
use quorate_core::time::{Duration, Time};
use quorate_core::usage::{Client, Demand, Limiter, Refused, Ticket};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observer, Operation, Outcome, ShownCredential};
use crate::world::plan::Setup;
use crate::world::shell_observation::{Admission, Asked, ShellObservation};

/// Stands for the error that names the limit: both are final, and have the same code.
const REFUSAL: Refusal = Refusal::RequestTooManyRequests;
const ADDRESSES: usize = 4;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A ticket, and the number by which observers know it.
type Numbered = (u64, Ticket);
/// A member without a limiter or a view admits everything, without a ticket.
type Decision = Result<Option<Numbered>, Refused>;

/// The limiter of one process, and its open tickets.
#[derive(Default)]
pub(super) struct Admissions {
    limiter: Limiter,
    clock: Time,
    swept_at: Time,
    last_number: u64,
    calls: BTreeMap<CallId, Numbered>,
    streams: BTreeMap<StreamId, Watches>,
}

impl Admissions {
    /// A simulated shell also works during a pause, at whose end a frozen clock is set back. The
    /// clock of a real one never goes back.
    fn advance(&mut self, clock: Time) -> Time {
        self.clock = self.clock.max(clock);
        self.clock
    }
}

#[derive(Default)]
struct Watches {
    /// The creations without a response, in order.
    asked: VecDeque<Decision>,
    open: BTreeMap<i64, Numbered>,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Gives a process that starts its limiter, if it needs one.
    pub(in crate::world) fn open_limiter(&mut self, node: usize) {
        if self.nodes[node].config.knows_limits && self.setup.iter().any(Setup::changes_limits) {
            self.clients.admissions.insert(node, Admissions::default());
        }
    }

    fn admit(&mut self, client: usize, node: usize, user: &str, asked: Asked<'_>) -> Decision {
        let clock = self.nodes[node].clock.local(self.now());
        let Some(own) = self.clients.admissions.get_mut(&node) else { return Ok(None) };
        let Some(view) = self.nodes[node].view.clone() else { return Ok(None) };
        let (facts, address) = (view.facts(), Ipv4Addr::new(10, 0, 0, (client % ADDRESSES) as u8));
        let demand = match asked {
            Asked::Call(Operation::Range(range)) => Demand::of_range(range),
            Asked::Call(Operation::Request(request)) => Demand::of_request(request),
            Asked::Watch(create) => Demand::of_watch(create),
        };
        let clock = own.advance(clock);
        if own.swept_at + SWEEP_INTERVAL <= clock {
            own.swept_at = clock;
            own.limiter.sweep(facts);
        }
        let who = Client { address: Some(address.into()), user: user.into(), ..Client::default() };
        let admitted = own.limiter.admit(clock, facts, &who, &demand);
        own.last_number += 1;
        let (number, refused_by) = (own.last_number, admitted.as_ref().err().map(|it| &*it.limit));
        let seen = Admission { facts, clock, number, user, address, asked, refused_by };
        self.tell_shell(&ShellObservation::Admission(&seen));
        match admitted {
            Ok(ticket) => {
                ticket.reported.iter().for_each(|_| self.count_fired("reported-by-limit"));
                Ok(Some((number, ticket)))
            }
            Err(refused) => {
                self.note(Some(node), || format!("c{client}: {}", refused.text));
                self.count_fired("refused-by-limit");
                Err(refused)
            }
        }
    }

    /// The name in a call's certificate, or the user of its token.
    fn user_of(&self, node: usize, call: CallId) -> Option<String> {
        let token = match &self.clients.calls.get(&call)?.shown {
            ShownCredential::Nothing => return None,
            ShownCredential::CommonName(name) => return Some(name.clone()),
            ShownCredential::Token(token) => Credential::Token(token),
        };
        let facts = self.nodes[node].view.as_ref()?.facts();
        match facts.auth.identify(token, facts.applied, self.nodes[node].clock.local(self.now())) {
            Ok(Identified::As { who, .. }) => Some(who.user.to_string()),
            _ => None,
        }
    }

    pub(super) fn admit_call(
        &mut self,
        client: usize,
        node: usize,
        call: CallId,
        operation: &Operation,
    ) -> Result<(), Refusal> {
        let user = self.user_of(node, call).unwrap_or_default();
        let decision = self.admit(client, node, &user, Asked::Call(operation));
        if let Some(ticket) = decision.or(Err(REFUSAL))? {
            self.clients.admissions.entry(node).or_default().calls.insert(call, ticket);
        }
        Ok(())
    }

    /// Returns the user of a stream's message. The state sends a refusal, so that the responses to
    /// creations keep their order.
    pub(super) fn admit_watch(
        &mut self,
        client: usize,
        node: usize,
        stream: StreamId,
        message: &pb::WatchRequest,
    ) -> Result<AuthInfo, Refusal> {
        let who = self.identify_watcher(client, node);
        let Some(RequestUnion::CreateRequest(create)) = &message.request_union else { return who };
        // The watch of a lock or an election is the server's own.
        if self.clients.watcher_of(client).is_none() {
            return who;
        }
        let user = who.as_ref().map_or("", |who| &who.user);
        let decision = self.admit(client, node, user, Asked::Watch(create));
        let who = if decision.is_ok() { who } else { Err(REFUSAL) };
        if let Some(own) = self.clients.admissions.get_mut(&node) {
            own.streams.entry(stream).or_default().asked.push_back(decision);
        }
        who
    }

    pub(super) fn finish_call(&mut self, node: usize, call: CallId, outcome: &Outcome) {
        let own = self.clients.admissions.get_mut(&node);
        let Some(ticket) = own.and_then(|own| own.calls.remove(&call)) else { return };
        let (bytes, granted) = match outcome {
            Outcome::Range(range) => (range.encoded_len(), None),
            Outcome::Response(Response::Txn(txn)) => (txn.encoded_len(), None),
            Outcome::Response(Response::LeaseGrant(grant)) => (0, Some(grant.id)),
            _ => (0, None),
        };
        self.charge(node, &ticket, bytes);
        self.finish_ticket(node, ticket, granted);
    }

    /// Charges a frame to its watch, which it may begin or end. A refusal gets the limit's text.
    pub(in crate::world) fn charge_frame(
        &mut self,
        node: usize,
        stream: StreamId,
        frame: &mut pb::WatchResponse,
    ) {
        let ticket = self.watches_of(node, stream).and_then(|watches| match frame.created {
            true => watches.asked.pop_front()?.unwrap_or_else(|refused| {
                frame.cancel_reason = refused.text;
                None
            }),
            false => watches.open.remove(&frame.watch_id),
        });
        let Some(ticket) = ticket else { return };
        self.charge(node, &ticket, frame.encoded_len());
        if frame.canceled {
            self.finish_ticket(node, ticket, None);
        } else if let Some(watches) = self.watches_of(node, stream) {
            watches.open.insert(frame.watch_id, ticket);
        }
    }

    pub(super) fn finish_watches(&mut self, node: usize, stream: StreamId) {
        let own = self.clients.admissions.get_mut(&node);
        let watches = own.and_then(|own| own.streams.remove(&stream)).unwrap_or_default();
        let asked = watches.asked.into_iter().filter_map(|decision| decision.ok()?);
        for ticket in asked.chain(watches.open.into_values()) {
            self.finish_ticket(node, ticket, None);
        }
    }

    fn watches_of(&mut self, node: usize, stream: StreamId) -> Option<&mut Watches> {
        self.clients.admissions.get_mut(&node)?.streams.get_mut(&stream)
    }

    fn charge(&mut self, node: usize, ticket: &Numbered, bytes: usize) {
        let (member, clock) = (self.nodes[node].id(), self.nodes[node].clock.local(self.now()));
        let Some(own) = self.clients.admissions.get_mut(&node) else { return };
        let (clock, number, bytes) = (own.advance(clock), ticket.0, bytes as u64);
        own.limiter.charge(clock, &ticket.1, bytes);
        self.tell_shell(&ShellObservation::Charged { member, clock, number, bytes });
    }

    fn finish_ticket(&mut self, node: usize, ticket: Numbered, granted: Option<i64>) {
        let Some(own) = self.clients.admissions.get_mut(&node) else { return };
        let (member, number) = (self.nodes[node].id(), ticket.0);
        own.limiter.finish(ticket.1, granted.map(LeaseId));
        self.tell_shell(&ShellObservation::AdmissionEnded { member, number, granted });
    }
}
