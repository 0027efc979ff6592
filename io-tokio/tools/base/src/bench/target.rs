//! The servers that receive the load.

use std::net::SocketAddr;

use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::client::{Client, Limits};
use quorate_io_tokio::transport::DialTimeouts;
use quorate_proto::etcdserverpb::StatusRequest;

use super::{Connection, Outcome};
use crate::client::format_status;
use crate::command_line::Failure;
use crate::command_line::connection_args::ConnectionArgs;

/// Servers of one cluster.
pub struct Target {
    client: Client,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.client.endpoints()).finish()
    }
}

impl Target {
    /// Servers at these addresses, without TLS.
    ///
    /// # Errors
    /// The list is empty.
    pub fn of_ports(ports: &[SocketAddr]) -> Outcome<Self> {
        Self::secured(ports, &Secure::default())
    }

    /// Servers at these addresses, with these settings of TLS.
    ///
    /// # Errors
    /// The list is empty, or a certificate cannot be read.
    pub fn secured(ports: &[SocketAddr], secure: &Secure) -> Outcome<Self> {
        let connector = Connector::new(secure, DialTimeouts::default())?;
        let endpoints: Vec<String> = ports.iter().map(ToString::to_string).collect();
        let limits = Limits::new(DialTimeouts::default().connect);
        let client = Client::new(connector, &endpoints, None, limits);
        Ok(Self { client: client.map_err(|error| error.to_string())? })
    }

    /// The servers that the flags name, or only their leader. All of them must answer.
    pub(super) async fn open(
        reach: &ConnectionArgs,
        is_leader_only: bool,
    ) -> Result<Self, Failure> {
        let endpoints = reach.endpoints().await?;
        let client =
            Client::new(reach.connector()?, &endpoints, reach.identity()?, reach.limits())?;
        let mut target = Self { client };
        // With authentication on, a status needs a user too.
        let introduced = target.client.introduce().await;
        introduced.map_err(|call_error| Failure::connection(call_error.to_string()))?;
        let mut leader = None;
        for number in 0..target.count() {
            let answer = tokio::time::timeout(reach.dial_timeout, target.leads(number)).await;
            let late = || format!("no answer within {:?}", reach.dial_timeout);
            let leads = answer.map_err(|_| late()).flatten();
            let endpoint = || target.client.endpoints().nth(number).unwrap_or_default().to_owned();
            match leads {
                Ok(true) => leader = Some(endpoint()),
                Ok(false) => {}
                Err(why) => return Err(Failure::connection(format!("{}: {why}", endpoint()))),
            }
        }
        if is_leader_only {
            let leader = leader.ok_or_else(|| Failure::new("no endpoint is the leader"))?;
            target = Self { client: target.client.at(&leader) };
        }
        Ok(target)
    }

    /// The number of servers.
    pub(super) fn count(&self) -> usize {
        self.client.endpoints().count()
    }

    /// The endpoints, as the user wrote them.
    pub(super) fn endpoints(&self) -> Vec<&str> {
        self.client.endpoints().collect()
    }

    /// Opens a connection to one of the servers, round robin, on the current runtime.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn line(&self, number: usize) -> Outcome<Connection> {
        self.client.direct(number).await
    }

    /// Opens a connection whose calls fail while that server has no leader, as Kubernetes' do.
    pub(super) async fn line_with_leader(&self, number: usize) -> crate::client::Connection {
        self.client.at(self.endpoints()[number]).line_with_leader().await
    }

    /// Whether a server is the leader.
    ///
    /// # Errors
    /// It cannot be reached, or does not answer.
    pub async fn leads(&self, number: usize) -> Outcome<bool> {
        let answer = self.line(number).await?.maintenance().status(StatusRequest {}).await;
        let status = answer.map_err(|status| format_status(&status))?.into_inner();
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }
}
