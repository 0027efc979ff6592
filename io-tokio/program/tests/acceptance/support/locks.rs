//! Clients that take one lock in turns while members die or change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::v3lockpb::lock_client::LockClient;
use quorate_proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::transport::Channel;

use super::api::{background, call_within};
use super::history::{Call, Changes, Recorder};
use super::wait_for;

/// Name of the lock.
const NAME: &str = "lock";
/// Time after which the lock of a client that is gone is free again.
const TTL: Duration = Duration::from_secs(5);
/// Time after which a client gives up a call. A lock that comes later could end with its lease.
const CALL_MAX: Duration = Duration::from_secs(2);
/// How long a client holds the lock.
const HELD: Duration = Duration::from_millis(5);

/// Running clients.
pub(crate) struct Locks {
    runtime: Runtime,
    tasks: Vec<JoinHandle<()>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    /// The client that holds the lock; 0 if it is free.
    holder: AtomicU64,
    taken: AtomicU64,
    /// How often two clients held the lock at once.
    collisions: AtomicU64,
}

impl Locks {
    pub(crate) fn start(addrs: &[SocketAddr], clients: u64) -> Self {
        let (runtime, channels) = background(addrs);
        let shared = Arc::new(Shared::default());
        let spawn = |number| {
            let channels = channels.clone();
            let shared = shared.clone();
            runtime.spawn(async move {
                let mut at = number as usize;
                while !shared.is_over.load(Ordering::Relaxed) {
                    let channel = &channels[at % channels.len()];
                    if take_turn(channel, number, &shared).await.is_err() {
                        at += 1;
                        tokio::time::sleep(HELD).await;
                    }
                }
            })
        };
        let tasks = (1..=clients).map(spawn).collect();
        Self { runtime, tasks, shared }
    }

    /// Ends all clients when they have taken the lock this often.
    pub(crate) fn stop_after(self, turns: u64) {
        wait_for("turns at the lock", || self.shared.taken.load(Ordering::Relaxed) >= turns);
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.runtime.block_on(async {
            for task in self.tasks {
                task.await.expect("a client does not panic");
            }
        });
        assert_eq!(self.shared.collisions.load(Ordering::Relaxed), 0, "two held the lock at once");
    }
}

/// Adds the calls behind the lock's changes to a history: members make them for these clients.
pub(crate) fn record_calls(recorder: &Recorder, changes: &Changes) {
    let events = changes.values().flatten();
    let locks = events.filter_map(|event| Some((event.r#type(), event.kv.as_ref()?)));
    for (kind, kv) in locks.filter(|(_, kv)| kv.key.starts_with(NAME.as_bytes())) {
        let key = kv.key.clone();
        let lease = kv.lease;
        let calls = match kind {
            EventType::Put => vec![
                Call::Grant(LeaseGrantRequest { ttl: TTL.as_secs() as i64, id: lease }),
                Call::Put(PutRequest { key, lease, ..PutRequest::default() }, None),
            ],
            EventType::Delete => {
                vec![Call::Delete(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })]
            }
        };
        calls.into_iter().for_each(|call| recorder.push(0, 0, 0, call));
    }
}

/// Takes the lock with a lease of its own, holds it for a moment, and releases it.
async fn take_turn(channel: &Channel, number: u64, shared: &Shared) -> Result<(), Status> {
    let began = Instant::now();
    let mut leases = LeaseClient::new(channel.clone());
    let grant = LeaseGrantRequest { ttl: TTL.as_secs() as i64, id: 0 };
    let lease = within(leases.lease_grant(grant)).await?.id;
    let mut locks = LockClient::new(channel.clone());
    let request = LockRequest { name: Bytes::from_static(NAME.as_bytes()), lease };
    let outcome = match within(locks.lock(request)).await {
        Ok(lock) => {
            let before = shared.holder.swap(number, Ordering::SeqCst);
            tokio::time::sleep(HELD).await;
            let after = shared.holder.swap(0, Ordering::SeqCst);
            // A client that the machine has stopped for long may lose its lease.
            if began.elapsed() < TTL && (before, after) != (0, number) {
                shared.collisions.fetch_add(1, Ordering::Relaxed);
            }
            shared.taken.fetch_add(1, Ordering::Relaxed);
            within(locks.unlock(UnlockRequest { key: lock.key })).await.map(|_| ())
        }
        Err(status) => Err(status),
    };
    within(leases.lease_revoke(LeaseRevokeRequest { id: lease })).await?;
    outcome
}

async fn within<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    call_within(CALL_MAX, call).await.map(tonic::Response::into_inner)
}
