//! Each member's shell asks the core's [`Limiter`] before a call or a new watch.
//!
//! ```text
//!   call, or creation of a watch --admit--> served --charge: response--> finish
//!                                 ^ |  '--> refused, without an effect
//!                                 '-' waits, and so do the later messages of its stream
//! ```
//!
//! Only runs in which the operator changes limits have limiters. Clients share four addresses.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

use prost::Message as _;
use quorate_core::Response;
use quorate_core::auth::{Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::ids::{LeaseId, StreamId};
use quorate_core::member::{Facts, StateInput};
use quorate_core::time::{Duration, Time};
use quorate_core::usage::{Client, Decision, Demand, Ending, Limiter, Part, Refused, Ticket};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::ToMember;
use crate::world::driver::{Event, World};
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observer, Operation, Outcome, ShownCredential};
use crate::world::plan::Setup;
use crate::world::queue::Class;
use crate::world::shell_observation::{Admission, Asked, ShellObservation};

/// Stands for the error that names the limit: both are final, and have the same code.
const REFUSAL: Refusal = Refusal::RequestTooManyRequests;
const ADDRESSES: usize = 4;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Something that waits for a rate.
pub(crate) enum Waiter {
    Call(CallId, Box<Operation>),
    Stream(StreamId),
}

/// A call or a creation of a watch, as a shell with a limiter holds it.
struct CallContext {
    /// The number by which observers know it.
    number: u64,
    client: usize,
    user: String,
    timeout: Option<Duration>,
    demand: Demand,
    /// `None` if no limit can concern it.
    ticket: Option<Ticket>,
}

/// The limiter of one process, and its open tickets.
#[derive(Default)]
pub(super) struct Admissions {
    limiter: Limiter,
    clock: Time,
    swept_at: Time,
    swept_version: u64,
    last_number: u64,
    calls: BTreeMap<CallId, CallContext>,
    streams: BTreeMap<StreamId, Watches>,
}

#[derive(Default)]
struct Watches {
    /// The messages that the state has not got yet. The first is the creation that waits.
    unread: VecDeque<pb::WatchRequest>,
    waiting: Option<CallContext>,
    /// The creations without a response, in order.
    asked: VecDeque<Result<Option<CallContext>, Refused>>,
    open: BTreeMap<i64, CallContext>,
}

impl Admissions {
    /// Panics if the limiter reports a watch that has ended, which would use up a limit for good.
    fn check_watches(&self, facts: &Facts) {
        let count = |watches: &Watches| (watches.asked.len() + watches.open.len()) as u64;
        let open: u64 = self.streams.values().map(count).sum();
        let held: u64 = self.limiter.held().values().map(|held| held.watches).sum();
        assert!(held <= open, "clients are said to hold {held} of {open} watches");
        for status in self.limiter.status(facts) {
            assert!(status.watches <= held, "a limit counts more than {held} watches: {status:?}");
        }
    }
}

fn address_of(client: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, (client % ADDRESSES) as u8)
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Gives a process that starts its limiter, if it needs one.
    pub(crate) fn open_limiter(&mut self, node: usize) {
        if self.nodes[node].config.knows_limits && self.setup.iter().any(Setup::changes_limits) {
            self.clients.admissions.insert(node, Admissions::default());
        }
    }

    /// A simulated shell also works during a pause, at whose end a frozen clock is set back. The
    /// clock of a real one never goes back.
    fn admissions_of(&mut self, node: usize) -> Option<&mut Admissions> {
        let clock = self.nodes[node].clock.local(self.queue.now());
        let own = self.clients.admissions.get_mut(&node)?;
        own.clock = own.clock.max(clock);
        Some(own)
    }

    /// A member without a limiter or a view admits everything, without a `CallContext`.
    fn begin_visit(
        &mut self,
        client: usize,
        node: usize,
        user: String,
        timeout: Option<Duration>,
        asked: Asked<'_>,
    ) -> Option<CallContext> {
        let view = self.nodes[node].view.clone()?;
        let own = self.admissions_of(node)?;
        let mut demand = match asked {
            Asked::Call(Operation::Range(range)) => Demand::of_range(range),
            Asked::Call(Operation::Request(request)) => Demand::of_request(request),
            Asked::Watch(create) => Demand::of_watch(create),
        };
        demand.size(view.kv());
        let address = Some(address_of(client).into());
        let who = Client { address, user: user.as_str().into(), ..Client::default() };
        let is_concerned = Limiter::is_concerned(view.facts(), &user, &demand);
        let ticket = is_concerned.then(|| Ticket::new(own.clock, who, &demand, timeout, 0));
        own.last_number += 1;
        Some(CallContext { number: own.last_number, client, user, timeout, demand, ticket })
    }

    fn decide(&mut self, node: usize, context: &mut CallContext, asked: Asked<'_>) -> Decision {
        let admitted = Decision::Admit { reported: None };
        let Some(view) = self.nodes[node].view.clone() else { return admitted };
        let Some(own) = self.admissions_of(node) else { return admitted };
        let facts = view.facts();
        let clock = own.clock;
        // A server may sweep at any time. With this one, the limiter sees the same versions of the
        // limits as the oracles do.
        if own.swept_at + SWEEP_INTERVAL <= clock || own.swept_version != facts.limits().version() {
            own.swept_at = clock;
            own.swept_version = facts.limits().version();
            own.limiter.sweep(facts);
            own.check_watches(facts);
        }
        let CallContext { number, client, ref user, timeout, ref demand, ref mut ticket } =
            *context;
        let admit = |ticket| own.limiter.admit(clock, facts, ticket, demand);
        let decision = ticket.as_mut().map_or(admitted, admit);
        let mut refused_by = None;
        let mut waits_for = None;
        match &decision {
            Decision::Admit { reported: None } => {}
            Decision::Admit { .. } => self.count_fired("reported-by-limit"),
            Decision::Wait { limit, .. } => {
                self.count_fired("delayed-by-limit");
                waits_for = Some(&**limit);
            }
            Decision::Refuse(refused) => {
                self.note(Some(node), || format!("c{client}: {}", refused.text));
                self.count_fired("refused-by-limit");
                refused_by = Some(&*refused.limit);
            }
        }
        let kept = demand.key_accesses.iter().filter(|key_access| key_access.keeps_value);
        let kept_bytes =
            &Vec::from_iter(kept.map(|key_access| (key_access.key.clone(), key_access.bytes)));
        let address = address_of(client);
        let seen = Admission {
            facts,
            clock,
            number,
            user,
            address,
            asked,
            refused_by,
            waits_for,
            timeout,
            kept_bytes,
        };
        self.tell_shell(&ShellObservation::Admission(&seen));
        decision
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

    fn readmit_after(&mut self, node: usize, pause: Duration, waiter: Waiter) {
        let event = Event::Readmit(node, self.nodes[node].boot, waiter);
        self.queue.push(self.now() + pause.as_nanos() as u64, Class::Client, event);
    }

    pub(crate) fn readmit(&mut self, node: usize, waiter: Waiter) {
        match waiter {
            Waiter::Call(call, operation) => {
                // Its client may have left.
                let context = self.admissions_of(node).and_then(|own| own.calls.remove(&call));
                context.into_iter().for_each(|it| self.decide_on_call(node, call, it, &operation));
            }
            Waiter::Stream(stream) => {
                let context = self.watches_of(node, stream).and_then(|it| it.waiting.take());
                context
                    .into_iter()
                    .for_each(|it| self.read_messages(it.client, node, stream, Some(it)));
            }
        }
    }

    /// Serves a call when the limits admit it.
    pub(super) fn admit_call(
        &mut self,
        client: usize,
        node: usize,
        call: CallId,
        operation: Operation,
    ) {
        if !self.clients.admissions.contains_key(&node) {
            return self.serve(client, node, ToMember::Call(call, operation));
        }
        let user = self.user_of(node, call).unwrap_or_default();
        let left = |at: u64| Duration::from_nanos(at.saturating_sub(self.now()));
        let timeout = self.told_deadline(call).map(left);
        match self.begin_visit(client, node, user, timeout, Asked::Call(&operation)) {
            Some(context) => self.decide_on_call(node, call, context, &operation),
            None => self.serve(client, node, ToMember::Call(call, operation)),
        }
    }

    fn decide_on_call(
        &mut self,
        node: usize,
        call: CallId,
        mut context: CallContext,
        asked: &Operation,
    ) {
        let decision = self.decide(node, &mut context, Asked::Call(asked));
        let client = context.client;
        self.clients.admissions.entry(node).or_default().calls.insert(call, context);
        match decision {
            Decision::Admit { .. } => self.serve(client, node, ToMember::Call(call, asked.clone())),
            // A member does not hear of a client that has left before its call arrives.
            Decision::Wait { .. } if !self.clients.calls.contains_key(&call) => {
                self.finish_call(node, call, &Outcome::Unknown);
            }
            Decision::Wait { pause, .. } => {
                self.readmit_after(node, pause, Waiter::Call(call, Box::new(asked.clone())));
            }
            Decision::Refuse(_) => self.answer(node, call, Outcome::Refused(REFUSAL)),
        }
    }

    /// Gives the state a stream's message, after those before it.
    pub(super) fn admit_message(
        &mut self,
        client: usize,
        node: usize,
        stream: StreamId,
        message: pb::WatchRequest,
    ) {
        // The watch of a lock or an election is the server's own.
        let is_limited = self.clients.watcher_of(client).is_some();
        let Some(own) = self.admissions_of(node).filter(|_| is_limited) else {
            let who = self.identify_watcher(client, node);
            return self.give_state(node, StateInput::StreamMessage { stream, who, message });
        };
        let watches = own.streams.entry(stream).or_default();
        watches.unread.push_back(message);
        if watches.waiting.is_none() {
            self.read_messages(client, node, stream, None);
        }
    }

    /// The state sends a refusal, so that the responses to creations keep their order.
    fn read_messages(
        &mut self,
        client: usize,
        node: usize,
        stream: StreamId,
        mut waiting: Option<CallContext>,
    ) {
        while let Some(message) = self.watches_of(node, stream).and_then(|it| it.unread.pop_front())
        {
            let mut who = self.identify_watcher(client, node);
            if let Some(RequestUnion::CreateRequest(create)) = &message.request_union {
                let user = who.clone().unwrap_or_default().user;
                let asked = Asked::Watch(create);
                let begin = || self.begin_visit(client, node, user.to_string(), None, asked);
                let mut context = waiting.take().or_else(begin);
                let decision = context.as_mut().map(|context| self.decide(node, context, asked));
                let Some(watches) = self.watches_of(node, stream) else { return };
                match decision {
                    Some(Decision::Wait { pause, .. }) => {
                        watches.unread.push_front(message);
                        watches.waiting = context;
                        return self.readmit_after(node, pause, Waiter::Stream(stream));
                    }
                    Some(Decision::Refuse(refused)) => {
                        watches.asked.push_back(Err(refused));
                        who = Err(REFUSAL);
                    }
                    Some(Decision::Admit { .. }) | None => watches.asked.push_back(Ok(context)),
                }
            }
            self.give_state(node, StateInput::StreamMessage { stream, who, message });
        }
    }

    pub(super) fn finish_call(&mut self, node: usize, call: CallId, outcome: &Outcome) {
        let context = self.admissions_of(node).and_then(|own| own.calls.remove(&call));
        let Some(mut context) = context else { return };
        let bytes = match outcome {
            Outcome::Range(range) => range.encoded_len(),
            Outcome::Response(Response::Put(put)) => put.encoded_len(),
            Outcome::Response(Response::Txn(txn)) => {
                context.demand.follow(txn.succeeded, &Part::all_of(txn));
                txn.encoded_len()
            }
            _ => 0,
        };
        self.charge(node, &mut context, bytes as u64);
        self.finish_context(node, context, Some(outcome));
    }

    /// Follows the frames that begin and end watches. A refusal gets the limit's text.
    pub(crate) fn follow_frame(
        &mut self,
        node: usize,
        stream: StreamId,
        frame: &mut pb::WatchResponse,
    ) {
        let Some(watches) = self.watches_of(node, stream) else { return };
        if !frame.created {
            let ended = frame.canceled.then(|| watches.open.remove(&frame.watch_id)).flatten();
            return ended.into_iter().for_each(|context| self.finish_context(node, context, None));
        }
        match watches.asked.pop_front() {
            Some(Err(refused)) => frame.cancel_reason = refused.text,
            Some(Ok(Some(context))) if frame.canceled => {
                self.finish_context(node, context, Some(&Outcome::Refused(Refusal::WatchCanceled)));
            }
            Some(Ok(Some(mut context))) => {
                let Some(own) = self.admissions_of(node) else { return };
                let settle = |ticket| own.limiter.settle(own.clock, ticket, Ending::Unknown);
                context.ticket.iter_mut().for_each(settle);
                own.streams.entry(stream).or_default().open.insert(frame.watch_id, context);
            }
            Some(Ok(None)) | None => {}
        }
    }

    pub(super) fn finish_watches(&mut self, node: usize, stream: StreamId) {
        let watches = self.admissions_of(node).and_then(|own| own.streams.remove(&stream));
        let Some(Watches { waiting, asked, open, .. }) = watches else { return };
        let asked = asked.into_iter().filter_map(|decision| decision.ok()?);
        for context in asked.chain(waiting).chain(open.into_values()) {
            self.finish_context(node, context, None);
        }
    }

    fn watches_of(&mut self, node: usize, stream: StreamId) -> Option<&mut Watches> {
        self.clients.admissions.get_mut(&node)?.streams.get_mut(&stream)
    }

    fn charge(&mut self, node: usize, context: &mut CallContext, bytes: u64) {
        let member = self.nodes[node].id();
        let number = context.number;
        let ticket = context.ticket.as_mut().filter(|_| bytes > 0);
        let Some((own, ticket)) = self.admissions_of(node).zip(ticket) else { return };
        let clock = own.clock;
        own.limiter.charge(clock, ticket, &context.demand, bytes);
        self.tell_shell(&ShellObservation::Charged { member, clock, number, bytes });
    }

    /// A watch that was open has no outcome.
    fn finish_context(&mut self, node: usize, context: CallContext, outcome: Option<&Outcome>) {
        let member = self.nodes[node].id();
        let number = context.number;
        let Some(own) = self.admissions_of(node) else { return };
        let granted = match outcome {
            Some(Outcome::Response(Response::LeaseGrant(grant))) => Some(grant.id),
            _ => None,
        };
        let ending = match (granted, outcome) {
            (Some(lease), _) => Ending::Granted(LeaseId(lease)),
            (_, None | Some(Outcome::Unknown)) => Ending::Unknown,
            (_, Some(Outcome::Refused(refusal))) => Ending::of(*refusal),
            (_, Some(_)) => Ending::Done(&context.demand),
        };
        let clock = own.clock;
        context.ticket.into_iter().for_each(|ticket| own.limiter.finish(clock, ticket, ending));
        if let Some(outcome) = outcome {
            self.tell_shell(&ShellObservation::Served { member, clock, number, outcome });
        }
        self.tell_shell(&ShellObservation::AdmissionEnded { member, number, granted });
    }
}
