//! Makes the calls that a `Registration` asks for.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchResponse,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Streaming;
use tracing::info;

use super::registration::{Call, Outcome, Registration, is_renewed};
use crate::client::watch::Requests;
use crate::client::{CallError, Connection, RENEWALS_PER_TTL, Refusal};
use crate::command_line::Failure;
use crate::registry::link::{Link, is_mistake};

/// Shortest time limit of a call.
const WITHIN_MIN: Duration = Duration::from_secs(1);

/// The two sides of a watch stream.
struct Watch {
    /// Keeps the stream open.
    _requests: Requests,
    answers: Streaming<WatchResponse>,
}

/// Holds one key.
pub(super) struct KeyHolder {
    link: Link,
    key: Bytes,
    value: Bytes,
    ttl: i64,
    registration: Registration,
    started: Instant,
    has_registered: bool,
    /// A watch of the key. Without one, a change is noticed only in the next round.
    changes: Option<Watch>,
}

impl KeyHolder {
    pub(super) fn new(mut link: Link, key: Bytes, value: Bytes, ttl: Duration) -> Self {
        // A member that hangs must leave time to renew the lease at another.
        link.within = link.within.min((ttl / RENEWALS_PER_TTL).max(WITHIN_MIN));
        let registration = Registration::new(ttl);
        let started = Instant::now();
        let ttl = ttl.as_secs().cast_signed();
        Self { link, key, value, ttl, registration, started, has_registered: false, changes: None }
    }

    /// Keeps the key registered while `wanted` is true. Returns only if the flags or permissions
    /// turn out to be wrong before the first registration.
    pub(super) async fn hold(&mut self, mut wanted: watch::Receiver<bool>) -> Failure {
        loop {
            self.registration.set_wanted(*wanted.borrow_and_update());
            let call = tokio::select! {
                biased;
                Ok(()) = wanted.changed() => continue,
                Some(call) = next(&self.registration, self.started) => call,
                Some(is_watching) = changed(&mut self.changes) => {
                    match is_watching {
                        true => self.registration.on_key_changed(),
                        false => self.changes = None,
                    }
                    continue;
                }
                else => return Failure::already_reported(),
            };
            match self.execute(call).await {
                Err(error) if !self.has_registered && is_mistake(&error) => {
                    let key = self.key.escape_ascii();
                    let why = self.link.client.reason(&error);
                    return Failure::new(format!("cannot register {key}: {why}"));
                }
                Ok(()) if self.changes.is_none() && matches!(call, Call::Read(_)) => {
                    self.changes = self.watch().await;
                }
                _ => {}
            }
        }
    }

    /// Watches the key. The first response counts as a change, which covers the time before it.
    async fn watch(&self) -> Option<Watch> {
        let create = WatchCreateRequest { key: self.key.clone(), ..Default::default() };
        let watch = async |connection: Connection| {
            let (requests, outgoing) = Requests::new(vec![create.clone()]);
            Ok(connection
                .watch()
                .watch(outgoing)
                .await?
                .map(|answers| Watch { _requests: requests, answers }))
        };
        self.link.call(watch).await.ok()
    }

    /// Deletes the key. It may be cancelled, and called again.
    pub(super) async fn withdraw(&mut self) {
        self.registration.set_wanted(false);
        while let Some(call) = next(&self.registration, self.started).await {
            if self.execute(call).await.is_err_and(|error| is_mistake(&error)) {
                break;
            }
        }
    }

    async fn execute(&mut self, call: Call) -> Result<(), CallError> {
        // A signal may cancel this future after the server has executed the call. So the call is
        // recorded as failed first, and its real outcome afterwards.
        self.registration.handle(self.started.elapsed(), call, Outcome::Failed);
        let outcome = match self.call(call).await {
            Err(error) if error.refusal() == Some(Refusal::LeaseNotFound) => Outcome::LeaseGone,
            Err(error) => {
                self.changes = None;
                self.link.fail(&error).await;
                return Err(error);
            }
            Ok(outcome) => outcome,
        };
        let was_standby = self.registration.is_standby();
        self.registration.handle(self.started.elapsed(), call, outcome);
        let key = self.key.escape_ascii();
        match (call, outcome) {
            // These need no permission for the key, so they say nothing about an outage.
            (Call::Grant | Call::Renew(_), _) => return Ok(()),
            _ if self.registration.is_standby() && !was_standby => {
                info!(%key, "another process holds the key; waiting until it ends");
            }
            // The user may still lack the permission to write.
            (_, Outcome::KeyDiffers { .. }) if !self.registration.is_standby() => return Ok(()),
            (Call::Put { lease, .. }, Outcome::Done) => {
                let lease = format!("{lease:x}");
                info!(%key, lease, again = self.has_registered, "registered");
                self.has_registered = true;
            }
            (Call::Delete(_), _) => info!(%key, "withdrawn"),
            _ => {}
        }
        self.link.succeed();
        Ok(())
    }

    async fn call(&self, call: Call) -> Result<Outcome, CallError> {
        let link = &self.link;
        let key = self.key.clone();
        Ok(match call {
            Call::Grant => {
                let request = LeaseGrantRequest { ttl: self.ttl, id: 0 };
                Outcome::Granted(link.send(&request).await?.id)
            }
            Call::Renew(lease) => {
                let left = link.send(&LeaseKeepAliveRequest { id: lease }).await?.ttl;
                if left > 0 { Outcome::Done } else { Outcome::LeaseGone }
            }
            Call::Read(lease) => self.read(lease).await?,
            Call::Put { lease, found } => {
                let put =
                    PutRequest { key, value: self.value.clone(), lease, ..Default::default() };
                let is_written = self.write_if_lease(found, Request::RequestPut(put)).await?;
                if is_written { Outcome::Done } else { Outcome::Conflict }
            }
            Call::Delete(lease) => {
                // The comparison of the lease spares a key that another process has taken over.
                let delete = DeleteRangeRequest { key, ..Default::default() };
                self.write_if_lease(lease, Request::RequestDeleteRange(delete)).await?;
                Outcome::Done
            }
        })
    }

    async fn read(&self, lease: i64) -> Result<Outcome, CallError> {
        let request = RangeRequest { key: self.key.clone(), ..Default::default() };
        let kv = self.link.send(&request).await?.kvs.pop().unwrap_or_default();
        let found = kv.lease;
        if found == lease && kv.value == self.value {
            return Ok(Outcome::Done);
        }
        let request = LeaseTimeToLiveRequest { id: found, keys: false };
        let is_renewed = found != 0 && {
            let answer = self.link.send(&request).await?;
            is_renewed(answer.ttl, answer.granted_ttl)
        };
        Ok(Outcome::KeyDiffers { found, is_renewed })
    }

    /// Changes the key if it has this lease, and says whether it had. A missing key has lease 0.
    async fn write_if_lease(&self, lease: i64, change: Request) -> Result<bool, CallError> {
        let request = TxnRequest {
            compare: vec![Compare {
                key: self.key.clone(),
                target: CompareTarget::Lease.into(),
                target_union: Some(TargetUnion::Lease(lease)),
                ..Default::default()
            }],
            success: vec![RequestOp { request: Some(change) }],
            failure: Vec::new(),
        };
        Ok(self.link.send(&request).await?.succeeded)
    }
}

/// Waits until the next call is due.
async fn next(registration: &Registration, started: Instant) -> Option<Call> {
    let (due, call) = registration.poll()?;
    sleep_until(started + due).await;
    Some(call)
}

/// Waits for a response of the watch, if there is one, and says whether the watch goes on.
async fn changed(changes: &mut Option<Watch>) -> Option<bool> {
    let response = changes.as_mut()?.answers.message().await;
    Some(matches!(response, Ok(Some(response)) if !response.canceled))
}
