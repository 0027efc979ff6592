//! Makes the calls that a `Registration` asks for.

use std::time::Duration;

use bytes::Bytes;
use quorate_io_tokio::client::{CallError, Connection};
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};

use super::registration::{Call, Outcome, ROUNDS_PER_TTL, Registration};
use crate::command_line::Failure;
use crate::ctl::renew;
use crate::registry::link::{Link, is_mistake};

/// Shortest time limit of a call.
const WITHIN_MIN: Duration = Duration::from_secs(1);

/// Holds one key.
pub(super) struct Holder {
    link: Link,
    key: Bytes,
    value: Bytes,
    ttl: i64,
    registration: Registration,
    started: Instant,
    has_registered: bool,
}

impl Holder {
    pub(super) fn new(mut link: Link, key: Bytes, value: Bytes, ttl: Duration) -> Self {
        // A member that hangs must leave time to renew the lease at another.
        link.within = link.within.min((ttl / ROUNDS_PER_TTL).max(WITHIN_MIN));
        let (registration, started) = (Registration::new(ttl), Instant::now());
        let ttl = ttl.as_secs().cast_signed();
        Self { link, key, value, ttl, registration, started, has_registered: false }
    }

    /// Holds the key while it is wanted. Returns only for a mistake before the first registration.
    pub(super) async fn hold(&mut self, mut wanted: watch::Receiver<bool>) -> Failure {
        loop {
            self.registration.set_wanted(*wanted.borrow_and_update());
            let call = tokio::select! {
                biased;
                Ok(()) = wanted.changed() => continue,
                Some(call) = self.next() => call,
                else => return Failure::told(),
            };
            match self.execute(call).await {
                Err(error) if !self.has_registered && is_mistake(&error) => {
                    let (key, why) = (self.key.escape_ascii(), self.link.client.reason(&error));
                    return Failure::new(format!("cannot register {key}: {why}"));
                }
                _ => {}
            }
        }
    }

    /// Deletes the key. If that takes too long, its lease does it.
    pub(super) async fn withdraw(&mut self, within: Option<Duration>) {
        self.registration.set_wanted(false);
        let withdraw = async {
            while let Some(call) = self.next().await {
                if self.execute(call).await.is_err_and(|error| is_mistake(&error)) {
                    break;
                }
            }
        };
        if timeout(within.unwrap_or(Duration::MAX), withdraw).await.is_err() {
            warn!("could not withdraw the instance; it vanishes when its lease expires");
        }
    }

    async fn next(&self) -> Option<Call> {
        let (due, call) = self.registration.poll()?;
        sleep_until(self.started + due).await;
        Some(call)
    }

    async fn execute(&mut self, call: Call) -> Result<(), CallError> {
        // This holds if a signal interrupts the call.
        self.registration.handle(self.started.elapsed(), call, Outcome::Failed);
        let outcome = match self.call(call).await {
            Err(error) if error.is("etcdserver: requested lease not found") => Outcome::LeaseGone,
            Err(error) => {
                self.link.fail(&error).await;
                return Err(error);
            }
            Ok(outcome) => outcome,
        };
        self.registration.handle(self.started.elapsed(), call, outcome);
        let key = self.key.escape_ascii();
        match (call, outcome) {
            // These need no permission for the key, so they say nothing about an outage.
            (Call::Grant | Call::Renew(_), _) | (_, Outcome::KeyDiffers) => return Ok(()),
            (Call::Put(lease), Outcome::Done) => {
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
        let (link, key) = (&self.link, self.key.clone());
        Ok(match call {
            Call::Grant => {
                let request = LeaseGrantRequest { ttl: self.ttl, id: 0 };
                let grant = async |line: Connection| line.lease().lease_grant(request).await;
                Outcome::Granted(link.call(grant).await?.id)
            }
            Call::Renew(lease) => {
                let left = link.call(async |line: Connection| renew(&line, lease).await).await?.ttl;
                if left > 0 { Outcome::Done } else { Outcome::LeaseGone }
            }
            Call::Read(lease) => {
                let request = RangeRequest { key, ..Default::default() };
                let read = async |line: Connection| line.kv().range(request.clone()).await;
                let found = link.call(read).await?.kvs;
                let is_own = found.iter().any(|kv| kv.lease == lease && kv.value == self.value);
                if is_own { Outcome::Done } else { Outcome::KeyDiffers }
            }
            Call::Put(lease) => {
                let request =
                    PutRequest { key, value: self.value.clone(), lease, ..Default::default() };
                link.call(async |line: Connection| line.kv().put(request.clone()).await).await?;
                Outcome::Done
            }
            Call::Delete(lease) => {
                let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
                let request = TxnRequest {
                    compare: vec![Compare {
                        key,
                        target: CompareTarget::Lease.into(),
                        target_union: Some(TargetUnion::Lease(lease)),
                        ..Default::default()
                    }],
                    success: vec![RequestOp { request: Some(Request::RequestDeleteRange(delete)) }],
                    failure: Vec::new(),
                };
                link.call(async |line: Connection| line.kv().txn(request.clone()).await).await?;
                Outcome::Done
            }
        })
    }
}
