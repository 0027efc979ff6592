//! Unfit members send clients away, and these react as their [libraries](super::settings) do.
//!
//! ```text
//!   call --> unfit member --refused--> pause --> the same request, at the next endpoint
//! ```
//!
//! This holds for workers, watchers and renewals, with [`Setup::EtcdClients`]. Oracles see each
//! attempt as a call, and a refused one must have no effect.

use std::collections::BTreeMap;

use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_core::ids::{StreamId, Token};
use quorate_core::member::{Note, StateInput};
use quorate_core::redirects::{self, Attempt, Kind, Redirects};
use quorate_core::time::{Duration, Time};

use super::gateway::GatewayState;
use super::settings::{ClientSettings, Connections, Route};
use super::{CallPurpose, OpenCall, ToClient, ToMember};
use crate::world::driver::{Event, MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observer, Operation, Outcome, Verdict};
use crate::world::plan::Setup;
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;

/// The pause of etcd's client between two attempts, and the most attempts that it makes.
const PAUSE: u64 = 25 * MILLISECOND;
const ATTEMPTS_MAX: u32 = 100;

/// The attempts of one call, which share its deadline.
#[derive(Clone, Copy)]
pub(crate) struct Attempts {
    pub(super) first: CallId,
    pub(super) count: u32,
    pub(super) gives_up_at: u64,
    /// The connection on which the last one has arrived.
    pub(super) connection: u64,
}

/// One process's record of the clients that it may send away.
#[derive(Default)]
pub(super) struct RedirectState {
    pub(super) redirects: Redirects,
    pub(super) gateway: GatewayState,
    connections: Connections,
    /// Calls that wait for this member to be fit, and the time on its clock at which they give up.
    held: BTreeMap<CallId, (Time, Operation)>,
}

/// The kind of a call that needs the cluster.
fn kind_of(operation: &Operation) -> Option<Kind> {
    match (operation.is_serializable(), operation) {
        (Some(true), _) => None,
        (Some(false), _) => Some(Kind::Read),
        (None, Operation::Request(request)) => match request {
            Request::LeaseKeepAlive(_) => Some(Kind::Renewals),
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) => Some(Kind::Write),
            Request::LeaseGrant(_) | Request::LeaseRevoke(_) => Some(Kind::Write),
            Request::Auth(auth) if auth.authenticate.is_some() => Some(Kind::Login),
            _ => None,
        },
        (None, Operation::Range(_)) => None,
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    fn has_etcd_clients(&self) -> bool {
        self.setup.contains(&Setup::EtcdClients {})
    }

    pub(super) fn has_mixed_clients(&self) -> bool {
        self.setup.contains(&Setup::MixedClients {})
    }

    pub(super) fn is_unfit(&self, node: usize) -> bool {
        let screen = self.clients.screens.get(&node);
        screen.is_some_and(|screen| screen.redirects.unfit_since(Kind::Watch).is_some())
    }

    pub(super) fn screen_at(&mut self, node: usize) -> &mut RedirectState {
        self.clients.screens.entry(node).or_default()
    }

    pub(crate) fn follow_fitness(&mut self, node: usize, note: &Note) {
        let Note::Fitness { unfit, .. } = *note else { return };
        let clock = self.nodes[node].clock.local(self.now());
        self.screen_at(node).redirects.handle_fitness(clock, unfit);
    }

    /// Returns a client's message, unless its member sends it away or holds it.
    pub(super) fn screen(
        &mut self,
        client: usize,
        node: usize,
        message: ToMember,
    ) -> Option<ToMember> {
        let Some((kind, attempts)) = self.screened_kind(client, node, &message) else {
            return Some(message);
        };
        let (attempt, age) = self.attempt_of(client, node, kind, attempts);
        let is_mixed = self.has_mixed_clients();
        let RedirectState { redirects, connections, .. } = self.screen_at(node);
        let verdict = redirects.handle_attempt(attempt, attempts.map_or(0, |it| it.first.0));
        let hold = redirects.hold(attempt);
        use redirects::Verdict::{Admit, AdmitAsLast, Reconnect};
        if is_mixed && matches!(verdict, AdmitAsLast | Reconnect) {
            connections.ask_to_reconnect(client);
        }
        let is_admitted = matches!(verdict, Admit | AdmitAsLast);
        match message {
            ToMember::Call(call, operation) => {
                self.tell_screened(call, attempt, age, is_admitted);
                if !is_admitted {
                    self.send_call_away(call, operation);
                    return None;
                }
                if let Some(hold) = hold {
                    self.count_fired("call-held");
                    self.screen_at(node).held.insert(call, (attempt.at + hold, operation));
                    return None;
                }
                self.clients.calls.get_mut(&call)?.admitted = Some(attempt);
                Some(ToMember::Call(call, operation))
            }
            ToMember::Open(stream, _) if is_admitted => {
                self.clients.streams.get_mut(&stream)?.admitted = Some(attempt);
                let member = self.nodes[node].id();
                let library = attempt.library;
                let resumes = library.repeats() && kind == Kind::Watch;
                self.tell_shell(&ShellObservation::WatchesAdmitted { member, stream, resumes });
                Some(message)
            }
            other => {
                self.count_fired("sent-away");
                self.turn_down(node, client, &other, Outcome::Unknown);
                None
            }
        }
    }

    /// The kind of what this message begins, if a member may send that away.
    fn screened_kind(
        &self,
        client: usize,
        node: usize,
        message: &ToMember,
    ) -> Option<(Kind, Option<Attempts>)> {
        match message {
            _ if !self.has_etcd_clients() => None,
            // A paused process refuses nothing, and must not read a clock that is set back later.
            _ if self.resumes_at(node).is_some() => None,
            ToMember::Call(call, operation) => {
                let OpenCall { purpose, attempts, .. } = self.clients.calls.get(call)?;
                let is_screened = matches!(purpose, CallPurpose::Planned(..) | CallPurpose::Lease)
                    || (*purpose == CallPurpose::LogIn && self.has_mixed_clients());
                Some((kind_of(operation).filter(|_| is_screened)?, Some(*attempts)))
            }
            ToMember::Open(..) => {
                let has_users = self.plan.shape.users > 0 && self.has_mixed_clients();
                let logs_in = self.clients.watcher_of(client)?.is_multiple_of(2) && has_users;
                Some((if logs_in { Kind::WatchWithLogin } else { Kind::Watch }, None))
            }
            ToMember::Watch(..) | ToMember::Close(_) => None,
        }
    }

    /// Returns an attempt as its member sees it, and the age of its connection.
    fn attempt_of(
        &mut self,
        client: usize,
        node: usize,
        kind: Kind,
        attempts: Option<Attempts>,
    ) -> (Attempt, Duration) {
        let ClientSettings { library, from, tells_deadlines, .. } =
            ClientSettings::of(client, &self.setup);
        let left = |it: Attempts| Duration::from_nanos(it.gives_up_at.saturating_sub(self.now()));
        let timeout = attempts.map(left).filter(|_| tells_deadlines);
        let at = self.nodes[node].clock.local(self.now());
        let applied = self.nodes[node].view.as_ref().map(|view| view.facts().applied);
        let screen = self.screen_at(node);
        screen.redirects.handle_applied(at, applied.unwrap_or_default());
        let (connection, age) = screen.connections.enter(at, client);
        (Attempt { connection, from, library, checks_health: false, kind, at, timeout }, age)
    }

    fn tell_screened(&mut self, call: CallId, attempt: Attempt, age: Duration, is_admitted: bool) {
        let Some(open) = self.clients.calls.get_mut(&call) else { return };
        open.attempts.connection = attempt.connection;
        let OpenCall { client, node, attempts: Attempts { first, .. }, .. } = *open;
        let has_choice = match ClientSettings::of(client, &self.setup).route {
            Route::OneEndpoint => false,
            // Renewals have only one round in which they can be told to reconnect.
            Route::Balancer => age >= Redirects::CONNECTION_AGE_MIN && !attempt.kind.is_stream(),
            Route::AllEndpoints => true,
        };
        self.tell_shell(&ShellObservation::Screened {
            member: self.nodes[node].id(),
            call,
            first,
            repeats: attempt.library.repeats(),
            has_choice: has_choice && self.next_node(node) != node,
            has_deadline: attempt.timeout.is_some(),
            is_admitted,
        });
    }

    fn send_call_away(&mut self, call: CallId, operation: Operation) {
        let Some(&OpenCall { client, node, .. }) = self.clients.calls.get(&call) else { return };
        self.count_fired("sent-away");
        self.send_down(node, client, ToClient::SentAway(call, Box::new(operation)));
    }

    pub(super) fn pause_before_repeat(&mut self, call: CallId, operation: Box<Operation>) {
        self.queue.push(self.now() + PAUSE, Class::Client, Event::Repeat(call, operation));
    }

    pub(crate) fn repeat(&mut self, call: CallId, operation: Operation) {
        let refused = Outcome::Refused(Refusal::Unhealthy);
        let Some(&OpenCall { client, attempts, .. }) = self.clients.calls.get(&call) else {
            return;
        };
        let ClientSettings { library, route, .. } = ClientSettings::of(client, &self.setup);
        // gRPC for Java repeats a call once.
        if !library.repeats() && attempts.count > 1 {
            return self.conclude(call, refused);
        }
        let Some(OpenCall { node, purpose, .. }) = self.close_call(call, &refused) else { return };
        if route == Route::OneEndpoint && attempts.count == ATTEMPTS_MAX {
            let what = format!("call {} has one endpoint, which never admits it", attempts.first.0);
            self.object(Verdict::Liveness, "fitness", what);
        }
        let stays = match route {
            Route::OneEndpoint => true,
            Route::Balancer => self.connection_at(node, client) == Some(attempts.connection),
            Route::AllEndpoints => false,
        };
        let node = if stays { node } else { self.next_node(node) };
        self.next_call();
        let attempts = Attempts { count: attempts.count + 1, ..attempts };
        self.attempt(client, node, purpose, operation, attempts);
    }

    fn connection_at(&self, node: usize, client: usize) -> Option<u64> {
        let screen = self.clients.screens.get(&node)?;
        screen.connections.number(self.nodes[node].clock.local(self.now()), client)
    }

    /// After a turn, a member decides on the calls that it holds or has admitted.
    pub(crate) fn review_clients(&mut self, node: usize) {
        let Some(screen) = self.clients.screens.get(&node) else { return };
        let is_unfit = self.is_unfit(node);
        let clock = self.nodes[node].clock.local(self.now());
        if !screen.held.is_empty() {
            self.end_holds(node, clock, is_unfit);
        }
        self.follow_gateway(node, clock);
        if is_unfit {
            self.end_admitted(node, clock);
        }
    }

    fn end_holds(&mut self, node: usize, clock: Time, is_unfit: bool) {
        let is_over = |_: &CallId, held: &mut (Time, Operation)| !is_unfit || held.0 <= clock;
        let over: Vec<_> = self.screen_at(node).held.extract_if(.., is_over).collect();
        for (call, (_, operation)) in over {
            match self.clients.calls.get(&call) {
                Some(_) if is_unfit => self.send_call_away(call, operation),
                Some(open) => self.let_in(open.client, node, ToMember::Call(call, operation)),
                None => {}
            }
        }
    }

    fn end_admitted(&mut self, node: usize, clock: Time) {
        let clients = &mut self.clients;
        let redirects = &clients.screens[&node].redirects;
        let ends = |at: usize, admitted: &mut Option<Attempt>| {
            let ends = |attempt: &mut Attempt| match attempt.kind {
                Kind::Renewals => redirects.ends_renewals(clock, *attempt, attempt.at),
                _ => redirects.ends(clock, *attempt),
            };
            at == node && admitted.take_if(ends).is_some()
        };
        let calls = clients.calls.iter_mut();
        let streams = clients.streams.iter_mut();
        let calls: Vec<_> =
            calls.filter_map(|(id, it)| ends(it.node, &mut it.admitted).then_some(*id)).collect();
        let streams: Vec<_> =
            streams.filter_map(|(id, it)| ends(it.node, &mut it.admitted).then_some(*id)).collect();
        for call in calls {
            self.end_at_member(call);
            self.answer(node, call, Outcome::Unknown);
        }
        for stream in streams {
            let library =
                ClientSettings::of(self.clients.streams[&stream].client, &self.setup).library;
            let member = self.nodes[node].id();
            let repeats = library.repeats();
            self.tell_shell(&ShellObservation::WatchesSentAway { member, stream, repeats });
            self.give_state(node, StateInput::StreamSentAway { stream });
        }
    }

    /// Ends a stream with an error, after the frames that are on their way.
    pub(crate) fn end_stream(&mut self, node: usize, stream: StreamId) {
        self.pass_on(node, stream, ToClient::Broken(stream));
        self.close_at_member(node, stream);
    }

    /// The time of the world at which a call's client gives up, if the call says so.
    pub(super) fn told_deadline(&self, call: CallId) -> Option<u64> {
        let open = self.clients.calls.get(&call)?;
        let knows_of_loss = matches!(open.purpose, CallPurpose::Planned(..))
            && ClientSettings::of(open.client, &self.setup).tells_deadlines;
        (knows_of_loss && self.has_etcd_clients()).then_some(open.attempts.gives_up_at)
    }

    /// Tells a member's state the deadline that a call carries.
    pub(super) fn tell_deadline(&mut self, node: usize, call: CallId) {
        let Some(deadline) = self.told_deadline(call) else { return };
        if !self.nodes[node].config.expires_proposals {
            return;
        }
        let at = self.nodes[node].clock.local(deadline);
        self.give_state(node, StateInput::Deadline { token: Token(call.0), at });
    }

    /// Tells a member's state that a call has ended. The shell needs no message for that, because
    /// each call carries its deadline.
    pub(super) fn end_at_member(&mut self, call: CallId) {
        let Some(&OpenCall { node, .. }) = self.clients.calls.get(&call) else { return };
        self.finish_call(node, call, &Outcome::Unknown);
        if self.has_etcd_clients() && self.nodes[node].is_up() {
            self.give_state(node, StateInput::CallEnded { token: Token(call.0) });
        }
    }
}
