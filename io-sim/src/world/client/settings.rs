//! The settings of simulated clients: the library that each uses, and its route to the members.
//!
//! | Client's number | Route |
//! |---|---|
//! | 0, 3, 6, ... | one endpoint for each call |
//! | 1, 7, ... | a gateway, which tells an unfit member that another one serves |
//! | 4, 10, ... | another load balancer |
//! | 2, 5, 8, ... | all endpoints |
//!
//! That needs [`Setup::MixedClients`]. Without it, all clients are etcd's for Go, and those without
//! one endpoint have all.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_core::redirects::{Library, Redirects};
use quorate_core::time::{Duration, Time};

use crate::world::plan::Setup;

/// The address of the gateway. The port of each of its connections is the number of the client.
pub(super) const GATEWAY_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The client on whose host that gateway runs.
pub(super) const GATEWAY_HOST: usize = 1;

/// How a client reaches the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    OneEndpoint,
    /// Only a new connection leads to another member.
    Balancer,
    AllEndpoints,
}

/// One client's library, and its route to the members.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientSettings {
    pub(super) library: Library,
    pub(super) route: Route,
    pub(super) from: Option<SocketAddr>,
    /// Whether members learn when it will give a call up.
    pub(super) tells_deadlines: bool,
}

impl ClientSettings {
    pub(super) fn of(client: usize, setup: &[Setup]) -> Self {
        let route = [Route::OneEndpoint, Route::Balancer, Route::AllEndpoints][client % 3];
        if !setup.contains(&Setup::MixedClients {}) {
            let route = if route == Route::Balancer { Route::AllEndpoints } else { route };
            return Self { library: Library::Go, route, from: None, tells_deadlines: true };
        }
        let others = [Library::Other, Library::Java, Library::Node];
        let library = if client % 5 < 3 { Library::Go } else { others[client / 5 % 3] };
        let from = (client % 6 == 1).then(|| SocketAddr::new(GATEWAY_IP, client as u16));
        Self { library, route, from, tells_deadlines: client % 4 < 2 }
    }
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    number: u64,
    /// On the member's clock.
    opened_at: Time,
    is_told_to_reconnect: bool,
}

/// The connections of clients to one process.
#[derive(Debug, Default)]
pub(super) struct Connections {
    by_client: BTreeMap<usize, Connection>,
    opened: u64,
}

impl Connections {
    /// Returns the number and the age of the connection on which a call arrives now.
    pub(super) fn enter(&mut self, now: Time, client: usize) -> (u64, Duration) {
        if self.number(now, client).is_none() {
            self.opened += 1;
            let new =
                Connection { number: self.opened, opened_at: now, is_told_to_reconnect: false };
            self.by_client.insert(client, new);
        }
        let Connection { number, opened_at, .. } = self.by_client[&client];
        (number, now.since(opened_at))
    }

    /// The connection that takes a client's further calls, unless it has had GOAWAY.
    pub(super) fn number(&self, now: Time, client: usize) -> Option<u64> {
        let connection = self.by_client.get(&client)?;
        let is_due = now >= connection.opened_at + Redirects::CONNECTION_AGE_MIN;
        (!connection.is_told_to_reconnect || !is_due).then_some(connection.number)
    }

    pub(super) fn ask_to_reconnect(&mut self, client: usize) {
        self.by_client.entry(client).and_modify(|it| it.is_told_to_reconnect = true);
    }
}
