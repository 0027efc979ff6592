//! The connection of a command that outlives outages of its cluster.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tonic::{Code, Response, Status};
use tracing::{info, warn};

use crate::client::{CallError, Calls as _, Client, Connection, Repeat, Rpc, Session};
use crate::command_line::Failure;

/// Interval at which an outage is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A client that logs in when it can, and tries another endpoint after each failure.
pub(super) struct Link {
    pub(super) client: Client,
    /// The time limit of a call.
    pub(super) within: Duration,
    /// The name of its data centre, for messages.
    pub(super) datacenter: Option<Arc<str>>,
    is_logged_in: Cell<bool>,
    /// When the present outage was last logged.
    logged: Cell<Option<Instant>>,
}

impl Link {
    /// Checks the flags. It does not connect yet.
    pub(super) async fn new(session: &Session) -> Result<Self, Failure> {
        Ok(Self {
            client: session.unconnected().await?.quiet(),
            within: session.within().unwrap_or(Duration::MAX),
            datacenter: None,
            is_logged_in: Cell::new(false),
            logged: Cell::new(None),
        })
    }

    /// Makes a call that may be repeated.
    pub(super) async fn call<R>(
        &self,
        ask: impl AsyncFn(Connection) -> Result<Response<R>, Status>,
    ) -> Result<R, CallError> {
        self.logged_in().await?.call(Some(self.within), Repeat::IfLost, ask).await
    }

    async fn logged_in(&self) -> Result<&Client, CallError> {
        if !self.is_logged_in.get() {
            self.client.introduce().await?;
            self.is_logged_in.set(true);
        }
        Ok(&self.client)
    }

    /// Sends a request, and repeats it after a lost connection even if it writes.
    pub(super) async fn send<R: Rpc>(&self, request: &R) -> Result<R::Response, CallError> {
        self.logged_in().await?.send_as(Repeat::IfLost, Some(self.within), request).await
    }

    /// Logs an outage, and leaves the endpoint.
    pub(super) async fn fail(&self, error: &CallError) {
        if self.logged.get().is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            let datacenter = self.datacenter.as_deref();
            let error = self.client.reason(error);
            warn!(datacenter, error, "cannot use the cluster; trying again");
            self.logged.set(Some(Instant::now()));
        }
        self.client.hang_up().await;
    }

    /// Logs the end of an outage.
    pub(super) fn succeed(&self) {
        if self.logged.take().is_some() {
            info!(datacenter = self.datacenter.as_deref(), "the cluster answers again");
        }
    }

    pub(super) fn failure(&self, error: &CallError) -> Failure {
        let place = self.datacenter.as_ref().map(|name| format!("data centre {name}: "));
        Failure::new(place.unwrap_or_default() + &self.client.reason(error))
    }
}

/// Whether only other flags or permissions would help. That ends a command which is starting.
pub(super) fn is_mistake(error: &CallError) -> bool {
    let codes =
        [Code::InvalidArgument, Code::OutOfRange, Code::PermissionDenied, Code::Unauthenticated];
    matches!(error, CallError::Refused(status) if codes.contains(&status.code()))
}
