//! Work on leases: renewals and grants.

use bytes::Bytes;
use quorate_io_tokio::client::{CallService, Direct};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::bench::Connection;
use crate::bench::drive::{Step, Work};

/// A client that keeps its leases alive, one after the other on a single stream, and waits for
/// each answer.
pub struct KeepAlive {
    lease: LeaseClient<CallService<Direct>>,
    leases: usize,
    ttl_seconds: i64,
    ids: Vec<i64>,
    stream: Option<(mpsc::Sender<LeaseKeepAliveRequest>, Streaming<LeaseKeepAliveResponse>)>,
}

impl KeepAlive {
    /// Creates a client with a number of leases.
    pub fn new(connection: &Connection, leases: usize, ttl_seconds: i64) -> Self {
        let ids = Vec::new();
        let stream = None;
        Self { lease: connection.lease(), leases: leases.max(1), ttl_seconds, ids, stream }
    }

    async fn keep(&mut self, turn: u64) -> Result<(), Status> {
        let id = self.ids[turn as usize % self.ids.len()];
        let answer = self.renew(id).await.inspect_err(|_| self.stream = None)?;
        if answer.id == id && answer.ttl > 0 {
            return Ok(());
        }
        Err(Status::not_found("a lease has expired"))
    }

    /// Renews a lease. The first request opens the stream, because servers open it with their first
    /// answer.
    async fn renew(&mut self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let lost = || Status::unavailable("the keep-alive stream ended");
        let request = LeaseKeepAliveRequest { id };
        let answers = match &mut self.stream {
            Some((requests, answers)) => {
                requests.send(request).await.map_err(|_| lost())?;
                answers
            }
            None => {
                let (requests, outgoing) = mpsc::channel(1);
                requests.send(request).await.map_err(|_| lost())?;
                let answers = self.lease.lease_keep_alive(ReceiverStream::new(outgoing)).await?;
                &mut self.stream.insert((requests, answers.into_inner())).1
            }
        };
        answers.message().await?.ok_or_else(lost)
    }
}

impl Work for KeepAlive {
    async fn prepare(&mut self) -> Result<(), Status> {
        for _ in 0..self.leases {
            let request = LeaseGrantRequest { id: 0, ttl: self.ttl_seconds };
            self.ids.push(self.lease.lease_grant(request).await?.into_inner().id);
        }
        Ok(())
    }

    async fn step(&mut self, turn: u64) -> Step {
        (0, self.keep(turn).await)
    }
}

/// A client that grants leases, and puts a key attached to each.
pub struct Grant {
    lease: LeaseClient<CallService<Direct>>,
    kv: KvClient<CallService<Direct>>,
    value: Bytes,
    ttl_seconds: i64,
}

impl Grant {
    /// Creates a client for leases with this TTL.
    pub fn new(connection: &Connection, value: Bytes, ttl_seconds: i64) -> Self {
        Self { lease: connection.lease(), kv: connection.kv(), value, ttl_seconds }
    }

    async fn grant(&mut self, turn: u64) -> Result<(), Status> {
        let request = LeaseGrantRequest { id: 0, ttl: self.ttl_seconds };
        let lease = self.lease.lease_grant(request).await?.into_inner().id;
        let key = Bytes::from(format!("granted/{turn:010}"));
        let value = self.value.clone();
        self.kv.put(PutRequest { key, value, lease, ..PutRequest::default() }).await.map(drop)
    }
}

impl Work for Grant {
    async fn step(&mut self, turn: u64) -> Step {
        (0, self.grant(turn).await)
    }
}
