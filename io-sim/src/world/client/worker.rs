//! Workers, which make planned calls, and lease clients, which renew a lease.

use std::collections::VecDeque;

use quorate_core::error::Refusal;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;

use super::locker::Locker;
use super::request::{RequestContext, final_write};
use super::{
    CallPurpose, Class, Event, MILLISECOND, Observer, Operation, Outcome, Rng, Shape, World,
};
use crate::world::driver::Phase;
use crate::world::factory::Factory;
use crate::world::operations::auth_admin::user_name;
use crate::world::plan::{ClientCall, Setup};

/// Maximum number of retries of a refused call.
pub(crate) const TRIES_MAX: u32 = 3;

/// A client that makes planned calls.
pub(crate) struct Worker {
    queue: VecDeque<CallPurpose>,
    /// Keys that it must put before the run may end.
    pub(crate) owes: VecDeque<u64>,
    in_flight: usize,
    pub(crate) in_flight_max: usize,
    pub(crate) node: usize,
    revision: i64,
    /// Lease and mod revision of each key, as last seen.
    keys: Vec<(i64, i64)>,
    lease: i64,
    /// The user of its calls on keys; 0 is root.
    pub(crate) user: u64,
    /// Whether it authenticates with a token instead of a name.
    pub(crate) shows_token: bool,
    pub(crate) token: Option<String>,
    is_logging_in: bool,
    /// Longest TTL of a lease that ends by itself during the run.
    ttl_max: i64,
    /// Whether a member may run etcd.
    is_beside_etcd: bool,
}

impl Worker {
    pub(crate) fn new(number: usize, shape: &Shape) -> Self {
        // One third of the workers is root, one third sends a name, and one third a token.
        let part = number % 3;
        let user = if part == 0 { 0 } else { 1 + (number / 3) as u64 % shape.users.max(1) };
        let is_open_loop = number + 1 == shape.workers as usize;
        Self {
            queue: VecDeque::new(),
            owes: VecDeque::new(),
            in_flight: 0,
            in_flight_max: if is_open_loop { 8 } else { 1 },
            node: number % shape.nodes as usize,
            revision: 0,
            keys: vec![(0, 0); shape.keys as usize],
            lease: 0,
            user,
            shows_token: shape.users > 0 && part == 2,
            token: None,
            is_logging_in: false,
            ttl_max: shape.lease_ttl as i64,
            is_beside_etcd: false,
        }
    }

    /// The same worker of a cluster that may have a member that runs etcd.
    pub(crate) fn beside_etcd(self, is_beside_etcd: bool) -> Self {
        Self { is_beside_etcd, ..self }
    }

    /// Whether it has still to begin calls.
    pub(crate) fn has_planned_calls(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Gives up the calls that it has not begun.
    pub(crate) fn drop_planned_calls(&mut self) {
        self.queue.clear();
    }

    /// Converts a planned call to a request, if it is possible.
    pub(crate) fn resolve(
        &mut self,
        call: u64,
        leases: &[i64],
        client_call: ClientCall,
    ) -> Option<Operation> {
        let Self { revision, lease, ttl_max, is_beside_etcd, .. } = *self;
        let keys = &self.keys;
        let known = RequestContext { call, revision, keys, leases, lease, ttl_max, is_beside_etcd };
        let operation = known.resolve(client_call)?;
        if let Operation::Request(Request::LeaseRevoke(revoke)) = &operation
            && revoke.id == self.lease
        {
            self.lease = 0;
        }
        Some(operation)
    }

    /// Learns from the header and keys of an answer.
    pub(crate) fn learn(&mut self, outcome: &Outcome) {
        let header = match outcome {
            Outcome::Range(range) => range.header.as_ref(),
            Outcome::Response(response) => header(response),
            _ => None,
        };
        if let Some(header) = header {
            self.revision = self.revision.max(header.revision);
        }
        if let Outcome::Response(Response::LeaseGrant(grant)) = outcome {
            self.lease = grant.id;
        }
        let Outcome::Range(range) = outcome else { return };
        for kv in &range.kvs {
            let known = super::request::number_of(&kv.key).and_then(|n| self.keys.get_mut(n));
            if let Some(known) = known.filter(|known| known.1 < kv.mod_revision) {
                *known = (kv.lease, kv.mod_revision);
            }
        }
    }
}

/// A client that renews one lease.
pub(crate) struct LeaseClient {
    pub(crate) lease: i64,
    ttl: i64,
    pub(crate) node: usize,
    granted: i64,
    is_waiting: bool,
    /// Time until which it does not renew its lease.
    idle_until: u64,
    /// In some runs it takes locks.
    pub(crate) locker: Option<Locker>,
}

impl LeaseClient {
    pub(crate) fn new(rng: &mut Rng, number: usize, shape: &Shape) -> Self {
        let node = number % shape.nodes as usize;
        let granted = 1_000 * (number as i64 + 1);
        let ttls = [shape.lease_ttl, shape.lease_ttl, shape.lease_ttl / 2, 2, 3];
        let ttl = (*rng.pick(&ttls)).clamp(1, shape.lease_ttl) as i64;
        Self { lease: 0, ttl, node, granted, is_waiting: false, idle_until: 0, locker: None }
    }

    /// Makes this lease client take locks too, if a locker is given.
    pub(super) fn with_locker(self, locker: Option<Locker>) -> Self {
        Self { locker, ..self }
    }

    /// Time until its next action, and its current request, if any.
    pub(crate) fn choose(&mut self, now: u64, rng: &mut Rng) -> (u64, Option<Request>) {
        let third = self.ttl as u64 * 1_000 / 3;
        let rest = rng.between(third / 2, third) * MILLISECOND;
        if rng.one_in(40) {
            self.idle_until = now + rng.below(3 * self.ttl as u64 * 1_000) * MILLISECOND;
        }
        if now < self.idle_until || std::mem::replace(&mut self.is_waiting, true) {
            return (rest, None);
        }
        let request = if self.lease == 0 {
            self.granted += 1;
            let ttl = self.ttl;
            let id = self.granted;
            Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id })
        } else {
            Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: self.lease })
        };
        (rest, Some(request))
    }

    /// Processes an outcome. Returns false if it should call another member next.
    pub(crate) fn learn(&mut self, outcome: &Outcome) -> bool {
        self.is_waiting = false;
        match outcome {
            Outcome::Response(Response::LeaseGrant(grant)) => self.lease = grant.id,
            Outcome::Response(Response::LeaseKeepAlive(alive)) if alive.ttl <= 0 => {
                self.lease = 0;
            }
            Outcome::Response(_) => {}
            Outcome::Refused(Refusal::LeaseNotFound) => self.lease = 0,
            _ => return false,
        }
        true
    }
}

fn header(response: &Response) -> Option<&pb::ResponseHeader> {
    match response {
        Response::Put(r) => r.header.as_ref(),
        Response::DeleteRange(r) => r.header.as_ref(),
        Response::Txn(r) => r.header.as_ref(),
        Response::Compact(r) => r.header.as_ref(),
        Response::LeaseGrant(r) => r.header.as_ref(),
        Response::LeaseRevoke(r) => r.header.as_ref(),
        Response::LeaseKeepAlive(r) => r.header.as_ref(),
        Response::LeaseTimeToLive(r) => r.header.as_ref(),
        Response::LeaseLeases(r) => r.header.as_ref(),
        Response::Alarm(r) => r.header.as_ref(),
        Response::MoveLeader(r) => r.header.as_ref(),
        Response::Downgrade(r) => r.header.as_ref(),
        Response::Auth(r) => r.header.as_ref(),
        Response::MemberAdd(r) => r.header.as_ref(),
        Response::MemberRemove(r) => r.header.as_ref(),
        Response::MemberUpdate(r) => r.header.as_ref(),
        Response::MemberPromote(r) => r.header.as_ref(),
        // The member completes these answers before it sends them.
        Response::Deferred(_) => None,
    }
}

/// Whether a retry may help, and cannot execute the call twice.
pub(crate) fn is_worth_a_retry(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::NoLeader | Refusal::NotLeader | Refusal::RequestTooManyRequests)
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The plan's next call is due.
    pub(crate) fn begin_call(&mut self, number: usize) {
        if let Some(next) = self.plan.client_calls.get(number + 1) {
            self.queue.push(next.at, Class::Client, Event::Planned(number + 1));
        }
        let client = (self.plan.client_calls[number].worker % self.plan.shape.workers) as usize;
        self.clients.workers[client].queue.push_back(CallPurpose::Planned(number, 0));
        self.go_on(client);
    }

    /// A worker makes as many concurrent calls as allowed.
    pub(crate) fn go_on(&mut self, client: usize) {
        loop {
            let worker = &mut self.clients.workers[client];
            if worker.in_flight >= worker.in_flight_max || worker.is_logging_in {
                return;
            }
            if worker.shows_token && worker.token.is_none() && worker.owes.is_empty() {
                return self.log_in(client);
            }
            let owed = worker.owes.front().map(|&key| CallPurpose::FinalWrite(key));
            let Some(next) = owed.or_else(|| worker.queue.pop_front()) else { return };
            if matches!(next, CallPurpose::FinalWrite(_)) {
                if worker.in_flight > 0 {
                    return;
                }
                worker.owes.pop_front();
            }
            self.make_call(client, next);
        }
    }

    fn make_call(&mut self, client: usize, purpose: CallPurpose) {
        let call = self.next_call();
        let operation = match purpose {
            CallPurpose::Planned(number, _) => {
                let leases: Vec<_> = self.clients.lease_clients.iter().map(|k| k.lease).collect();
                let client_call = self.plan.client_calls[number].client_call;
                self.clients.workers[client].resolve(call, &leases, client_call)
            }
            CallPurpose::FinalWrite(key) => Some(final_write(key, call)),
            CallPurpose::Lease
            | CallPurpose::Lock
            | CallPurpose::MemberChange
            | CallPurpose::AuthChange
            | CallPurpose::LogIn
            | CallPurpose::Upkeep
            | CallPurpose::Calm
            | CallPurpose::Last(_) => None,
        };
        let Some(operation) = operation else { return };
        let worker = &mut self.clients.workers[client];
        worker.in_flight += 1;
        let node = worker.node;
        self.call(client, node, purpose, operation);
    }

    /// The production shell would have compared the password.
    fn log_in(&mut self, client: usize) {
        let call = self.next_call();
        let worker = &mut self.clients.workers[client];
        worker.is_logging_in = true;
        let name = user_name(worker.user);
        let simple_token = format!("t{call}");
        let ask = pb::InternalAuthenticateRequest { name, simple_token, ..<_>::default() };
        let request = pb::InternalRaftRequest { authenticate: Some(ask.into()), ..<_>::default() };
        let node = worker.node;
        self.call(
            client,
            node,
            CallPurpose::LogIn,
            Operation::Request(Request::Auth(Box::new(request))),
        );
    }

    pub(super) fn log_in_concluded(&mut self, client: usize, outcome: &Outcome) {
        let next = self.next_node(self.clients.workers[client].node);
        let worker = &mut self.clients.workers[client];
        worker.is_logging_in = false;
        // A worker without a token sends an invalid one.
        worker.token = match outcome {
            Outcome::Response(Response::Auth(answer)) => Some(answer.token.clone()),
            Outcome::Refused(_) => Some(String::from("none.1")),
            _ => None,
        };
        match &worker.token {
            None => worker.node = next,
            Some(_) => self.count_fired("logged-in"),
        }
        let rest = self.clients.rng[client].between(1, 300) * MILLISECOND;
        self.queue.push(self.now() + rest, Class::Client, Event::Wake(client));
    }

    pub(super) fn worker_concluded(
        &mut self,
        client: usize,
        node: usize,
        purpose: CallPurpose,
        outcome: &Outcome,
    ) {
        let next = self.next_node(node);
        let rest = self.clients.rng[client].between(1, 300) * MILLISECOND;
        let is_repeated = self.repeats_failed_put(purpose, outcome);
        let worker = &mut self.clients.workers[client];
        worker.in_flight -= 1;
        worker.learn(outcome);
        if matches!(outcome, Outcome::Refused(Refusal::InvalidAuthToken)) {
            worker.token = None;
        }
        let is_served = matches!(outcome, Outcome::Range(_) | Outcome::Response(_));
        if !is_served && worker.node == node {
            worker.node = next;
        }
        match (purpose, outcome) {
            (CallPurpose::FinalWrite(key), Outcome::Response(Response::Put(put))) => {
                let revision = put.header.as_ref().map_or(0, |header| header.revision);
                self.clients.final_writes.insert(key, revision);
            }
            (CallPurpose::FinalWrite(key), _) => worker.owes.push_back(key),
            (CallPurpose::Planned(number, tries), _) if is_repeated => {
                worker.queue.push_front(CallPurpose::Planned(number, tries + 1));
            }
            (CallPurpose::Planned(number, tries), Outcome::Refused(refusal))
                if is_worth_a_retry(*refusal) && tries < TRIES_MAX =>
            {
                worker.queue.push_front(CallPurpose::Planned(number, tries + 1));
            }
            _ => {}
        }
        let rest = if is_served { 0 } else { rest };
        self.queue.push(self.now() + rest, Class::Client, Event::Wake(client));
    }

    /// An application puts a key again after a timeout, although the first put may still arrive.
    fn repeats_failed_put(&self, purpose: CallPurpose, outcome: &Outcome) -> bool {
        let CallPurpose::Planned(number, 0) = purpose else { return false };
        matches!(outcome, Outcome::Unknown | Outcome::Refused(Refusal::Timeout))
            && matches!(self.plan.client_calls[number].client_call, ClientCall::Put { .. })
            && self.has_mixed_clients()
    }

    pub(super) fn wake_lease_client(&mut self, client: usize, number: usize) {
        if self.phase.is_last_wait() {
            return;
        }
        self.go_on_locking(client, number);
        let now = self.now();
        let rng = &mut self.clients.rng[client];
        let lease_client = &mut self.clients.lease_clients[number];
        let (rest, request) = lease_client.choose(now, rng);
        self.queue.push(now + rest, Class::Client, Event::Wake(client));
        let Some(request) = request else { return };
        let node = lease_client.node;
        self.next_call();
        self.call(client, node, CallPurpose::Lease, Operation::Request(request));
    }

    pub(super) fn lease_concluded(&mut self, client: usize, outcome: &Outcome) {
        let Some(number) = self.clients.lease_client_of(client) else { return };
        let next = self.next_node(self.clients.lease_clients[number].node);
        let moves_on = self.phase == Phase::Faults && self.setup.contains(&Setup::RoundRobin {});
        let lease_client = &mut self.clients.lease_clients[number];
        if !lease_client.learn(outcome) || moves_on {
            lease_client.node = next;
        }
    }
}
