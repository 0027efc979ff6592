//! A client's connection, and unary calls on it.
//!
//! A member's `place` is its position in the cluster, from 0. Every call and its outcome are
//! recorded in the client log, which passes them to the observer with the oracles.

use std::rc::Rc;
use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_core::{Request, Response};
use quorate_io_tokio::transport::{DialTimeouts, Dialer};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use tonic::Status;
use tonic::transport::Channel;

use crate::shell::host::member_id;
use crate::shell::network::{CLIENT_PORT, url};
use crate::shell::plan::MEMBERS;
use crate::shell::run_state::RunState;
use crate::world::observe::{ClientId, Operation, Outcome};
use crate::world::rng::{Purpose, Rng};

/// Normal timeout of a call.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(4);
/// Timeout of a new connection, including the handshake.
const DIAL_MAX: Duration = Duration::from_secs(2);
/// Idle time before a keep-alive ping; the shortest that etcd allows.
const KEEPALIVE_TIME: Duration = Duration::from_secs(6);
/// Timeout of a keep-alive ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Larger than any message here.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A client with one connection.
pub(super) struct Caller {
    pub(super) id: ClientId,
    pub(super) run_state: Rc<RunState>,
    pub(super) rng: Rng,
    dialer: Dialer,
    /// The current connection, and the number of its member.
    connection: Option<(u64, Channel)>,
}

impl Caller {
    pub(super) fn new(run_state: &Rc<RunState>, number: u32) -> Self {
        let timeout = DialTimeouts::of_client(DIAL_MAX, KEEPALIVE_TIME, KEEPALIVE_TIMEOUT);
        Self {
            id: ClientId(number),
            run_state: Rc::clone(run_state),
            rng: Rng::new(run_state.plan.seed, Purpose::Client, number.into()),
            dialer: run_state.dialer.clone().with_timeout(timeout),
            connection: None,
        }
    }

    /// Returns the current connection, or opens one to any member.
    pub(super) async fn connect(&mut self) -> Option<(MemberId, Channel)> {
        let place = match &self.connection {
            Some((place, _)) => *place,
            None => self.rng.below(MEMBERS),
        };
        self.connect_to(place).await
    }

    /// Returns a connection to this member.
    pub(super) async fn connect_to(&mut self, place: u64) -> Option<(MemberId, Channel)> {
        if self.connection.as_ref().is_none_or(|(at, _)| *at != place) {
            self.hang_up();
            let url = url(self.run_state.plan.is_secure, place, CLIENT_PORT);
            let channel = self.dialer.channel(&url).await.ok()?;
            self.connection = Some((place, channel));
        }
        self.connection.as_ref().map(|(place, channel)| (member_id(*place), channel.clone()))
    }

    /// Closes the connection with everything on it.
    pub(super) fn hang_up(&mut self) {
        self.connection = None;
    }

    /// Makes a call with a timeout. Every failure, also an error status, gives `Outcome::Unknown`.
    pub(super) async fn call(&mut self, what: Operation, timeout: Duration) -> Outcome {
        let Some((member, channel)) = self.connect().await else { return Outcome::Unknown };
        let client_log = self.run_state.client_log.clone();
        let call = client_log.begin(self.id, member, &what);
        let answered = tokio::time::timeout(timeout, send(channel, what)).await;
        let outcome = match answered {
            Ok(Ok(outcome)) => outcome,
            // The observer finds out whether the call had an effect.
            Ok(Err(_)) | Err(_) => Outcome::Unknown,
        };
        client_log.end(self.id, call, &outcome);
        outcome
    }
}

async fn send(channel: Channel, what: Operation) -> Result<Outcome, Status> {
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut lease = LeaseClient::new(channel);
    let response = match what {
        Operation::Range(range) => {
            return Ok(Outcome::Range(kv.range(range).await?.into_inner()));
        }
        Operation::Request(request) => match request {
            Request::Put(put) => Response::Put(kv.put(put).await?.into_inner()),
            Request::DeleteRange(delete) => {
                Response::DeleteRange(kv.delete_range(delete).await?.into_inner())
            }
            Request::Txn(txn) => Response::Txn(kv.txn(txn).await?.into_inner()),
            Request::LeaseGrant(grant) => {
                Response::LeaseGrant(lease.lease_grant(grant).await?.into_inner())
            }
            Request::LeaseRevoke(revoke) => {
                Response::LeaseRevoke(lease.lease_revoke(revoke).await?.into_inner())
            }
            _ => return Err(Status::unimplemented("no client here asks that")),
        },
    };
    Ok(Outcome::Response(response))
}

/// A linearizable read of one key.
pub(super) fn get(key: bytes::Bytes) -> Operation {
    Operation::Range(pb::RangeRequest { key, ..Default::default() })
}

/// A put.
pub(super) fn put(key: bytes::Bytes, value: impl Into<bytes::Bytes>, lease: i64) -> Operation {
    let value = value.into();
    Operation::Request(Request::Put(pb::PutRequest { key, value, lease, ..Default::default() }))
}
