//! Finding the other members at a discovery service, which is any running etcd cluster.
//!
//! ```text
//!   /_etcd/registry/<token>/_config/size      "3"            written by the operator
//!   /_etcd/registry/<token>/members/<id>      name=URL,...   written by each member
//! ```
//!
//! Each member writes its own key, then waits until there are `size` keys. The `size` members
//! whose keys were created first form the cluster.
//!
//! Invariants
//! - A member that finds the cluster full writes nothing. One that registers too late gets an
//!   error.
//! - Failed requests are repeated without end, with growing pauses: the service may start later
//!   than the members. Only permanent conditions are errors.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3discovery/discovery.go`

use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::MemberId;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
};
use tokio_stream::StreamExt as _;
use tonic::{Response, Status};
use tracing::{info, warn};

use super::BootstrapError;
use crate::address::{Url, parse_members};
use crate::cli::Discovery;
use crate::client::connector::Connector;
use crate::client::{CallError, Client, ClientIdentity, Connection, Limits, Repeat};
use crate::transport::DialTimeouts;

/// The longest pause between two attempts is 2 to the power of this, in seconds.
const RETRIES_DOUBLED_MAX: u32 = 8;

/// Members, each with its URLs.
type Members = Vec<(String, Vec<Url>)>;

/// Registers this member as `name=URL,...` and waits for the others.
pub(super) async fn meet(
    service: &Discovery,
    own: MemberId,
    own_entry: &str,
) -> Result<Members, BootstrapError> {
    info!(token = service.token, "bootstrapping cluster using v3 discovery");
    let mut registry = Registry::open(service, own).await?;
    // This read fails if the cluster is full, so that a member that comes too late does not
    // register.
    registry.read().await?;
    registry.register(own_entry).await;
    loop {
        let found = registry.read().await?;
        if found.members.len() >= found.size {
            let all = found.members[..found.size].join(",");
            return parse_members(&all)
                .map_err(|_| refused(format!("invalid peer URL among {all}")));
        }
        info!(size = found.size, found = found.members.len(), "waiting for peers from discovery");
        registry.wait_for_change(found.revision).await;
    }
}

fn refused(why: impl Into<String>) -> BootstrapError {
    BootstrapError::Discovery(why.into())
}

/// The content of the registry.
struct RegistryContent {
    size: usize,
    /// The values that members wrote, in order of registration.
    members: Vec<String>,
    revision: i64,
}

/// The registry of one cluster, as one member sees it.
struct Registry {
    client: Client,
    prefix: String,
    own_key: String,
    request_timeout: Duration,
    retries: u32,
}

impl Registry {
    /// Connects to the service and authenticates, retrying until it answers.
    async fn open(service: &Discovery, own: MemberId) -> Result<Self, BootstrapError> {
        let timeout = DialTimeouts::of_client(
            service.dial_timeout,
            service.keepalive_time,
            service.keepalive_timeout,
        );
        let connector = Connector::new(&service.secure, timeout).map_err(refused)?;
        let identity = service
            .user
            .clone()
            .map(|(name, password)| ClientIdentity::Password { name, password });
        let limits = Limits::new(service.request_timeout);
        let client = Client::new(connector, &service.endpoints, identity, limits);
        let client = client.map_err(|error| refused(error.to_string()))?.quiet();
        let prefix = format!("/_etcd/registry/{}", service.token);
        let mut registry = Self {
            client,
            own_key: format!("{prefix}/members/{own}"),
            prefix,
            request_timeout: service.request_timeout,
            retries: 0,
        };
        while let Err(call_error) = registry.client.introduce().await {
            if !matches!(call_error, CallError::Late) && !call_error.is_lost() {
                return Err(refused(call_error.to_string()));
            }
            registry.back_off("authentication", &call_error).await;
        }
        Ok(registry)
    }

    /// Reads the size and the members, retrying until that succeeds.
    async fn read(&mut self) -> Result<RegistryContent, BootstrapError> {
        let size = loop {
            let key = format!("{}/_config/size", self.prefix);
            match self.range(key, false).await {
                Ok(found) => break parse_size(&found)?,
                Err(call_error) => self.back_off("cluster status check", &call_error).await,
            }
        };
        let found = loop {
            match self.range(format!("{}/members", self.prefix), true).await {
                Ok(found) => break found,
                Err(call_error) => self.back_off("cluster status check", &call_error).await,
            }
        };
        self.retries = 0;
        place(&self.own_key, size, found)
    }

    async fn register(&mut self, own_entry: &str) {
        let key = self.own_key.clone().into();
        let value = Bytes::copy_from_slice(own_entry.as_bytes());
        let put = PutRequest { key, value, ..PutRequest::default() };
        while let Err(call_error) =
            self.ask(async |connection: Connection| connection.kv().put(put.clone()).await).await
        {
            self.back_off("register member itself", &call_error).await;
        }
        self.retries = 0;
    }

    async fn ask<R>(
        &self,
        ask: impl AsyncFn(Connection) -> Result<Response<R>, Status>,
    ) -> Result<R, CallError> {
        self.client.call(Some(self.request_timeout), Repeat::Never, ask).await
    }

    async fn range(&self, key: String, is_prefix: bool) -> Result<RangeResponse, CallError> {
        let range_end = if is_prefix { prefix_end(&key) } else { Bytes::new() };
        let request = RangeRequest { key: key.into(), range_end, ..RangeRequest::default() };
        self.ask(async |connection: Connection| connection.kv().range(request.clone()).await).await
    }

    /// Returns when a member has registered after this revision, or after an error.
    async fn wait_for_change(&mut self, revision: i64) {
        match self.watch(revision + 1).await {
            Ok(()) => self.retries = 0,
            Err(call_error) => self.back_off("waiting for peers", &call_error).await,
        }
    }

    async fn watch(&self, start_revision: i64) -> Result<(), CallError> {
        let key = format!("{}/members", self.prefix);
        let range_end = prefix_end(&key);
        let create =
            WatchCreateRequest { key: key.into(), range_end, start_revision, ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let call = async |connection: Connection| {
            // The request stream stays open while answers are expected.
            let requests = tokio_stream::once(create.clone()).chain(tokio_stream::pending());
            connection.watch().watch(requests).await
        };
        let mut answers = self.ask(call).await?;
        while let Some(answer) = answers.message().await? {
            if answer.canceled {
                return Err(Status::aborted(answer.cancel_reason).into());
            }
            if !answer.events.is_empty() {
                return Ok(());
            }
        }
        Err(Status::unavailable("the watch ended").into())
    }

    /// Logs the error and waits before the next attempt, which goes to another endpoint.
    async fn back_off(&mut self, step: &str, call_error: &CallError) {
        self.client.hang_up().await;
        self.retries = (self.retries + 1).min(RETRIES_DOUBLED_MAX);
        let rest = Duration::from_secs(1 << self.retries);
        let reason = self.client.reason(call_error);
        warn!(step, reason, ?rest, "retry connecting to discovery service");
        tokio::time::sleep(rest).await;
    }
}

/// Sorts the members by registration. Fails if the cluster is full without this member.
fn place(
    own_key: &str,
    size: usize,
    mut found: RangeResponse,
) -> Result<RegistryContent, BootstrapError> {
    found.kvs.sort_by_key(|kv| kv.create_revision);
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    let members = found.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value)));
    let members: Vec<_> = members.filter(|(_, value)| value.contains('=')).collect();
    let is_full = members.len() >= size;
    if is_full && !members[..size].iter().any(|(key, _)| *key == own_key) {
        return Err(refused("cluster is full"));
    }
    let members = members.into_iter().map(|(_, value)| value).collect();
    Ok(RegistryContent {
        size,
        members,
        revision: found.header.map_or(0, |header| header.revision),
    })
}

fn parse_size(found: &RangeResponse) -> Result<usize, BootstrapError> {
    let kv = found.kvs.first().ok_or_else(|| refused("size key not found"))?;
    let size = std::str::from_utf8(&kv.value).ok().and_then(|text| text.parse().ok());
    size.filter(|size| *size > 0).ok_or_else(|| refused("size key is bad"))
}

/// Returns the end of the range of keys with this prefix.
fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    // The last byte of these prefixes is a letter, so it cannot overflow.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

#[cfg(test)]
mod tests;
