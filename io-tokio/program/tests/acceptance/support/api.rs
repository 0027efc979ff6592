//! Blocking wrappers of a few API calls.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DowngradeRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, SnapshotRequest,
    StatusRequest, StatusResponse, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

use super::history::Changes;
use super::{Cluster, DEADLINE, wait_for, wait_for_some};

/// Time after which an impatient client gives up a call.
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel that connects at its first use, and reconnects if necessary.
pub(crate) fn channel(addr: SocketAddr) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("an address is a URL");
    endpoint.connect_timeout(Duration::from_millis(500)).tcp_nodelay(true).connect_lazy()
}

/// The client port of a member, with or without TLS.
pub(crate) trait ClientPort {
    /// A channel that connects at its first use, and reconnects if necessary.
    fn channel(&self) -> Channel;
}

impl ClientPort for SocketAddr {
    fn channel(&self) -> Channel {
        channel(*self)
    }
}

/// A thread for clients in the background, with a channel to each member.
pub(crate) fn background(addrs: &[impl ClientPort]) -> (Runtime, Vec<Channel>) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let channels = runtime.block_on(async { addrs.iter().map(ClientPort::channel).collect() });
    (runtime, channels)
}

/// A client of one member, for threads that may block.
pub(crate) struct Api {
    runtime: Runtime,
    channel: Channel,
    timeout: Duration,
}

impl Api {
    /// A client whose calls wait until the [`DEADLINE`].
    pub(crate) fn new(addr: impl ClientPort) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let channel = runtime.block_on(async { addr.channel() });
        Self { runtime, channel, timeout: DEADLINE }
    }

    /// A client whose calls give up soon, for a member that may be frozen or without quorum. On a
    /// slow machine any of its calls may fail, so a test repeats those that must succeed.
    pub(crate) fn impatient(addr: impl ClientPort) -> Self {
        Self { timeout: SHORT_TIMEOUT, ..Self::new(addr) }
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        self.wait_at_most(self.timeout, call)
    }

    fn wait_at_most<T>(
        &self,
        within: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.runtime.block_on(async {
            let late = |_| Err(Status::deadline_exceeded("no answer"));
            tokio::time::timeout(within, call).await.unwrap_or_else(late)
        })
    }

    /// Makes any call, with its own timeout.
    pub(crate) fn call<T>(
        &self,
        within: Duration,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.wait_at_most(within, call(self.channel.clone())).map(Response::into_inner)
    }

    pub(crate) fn status(&self) -> Result<StatusResponse, Status> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        self.wait(async { Ok(client.status(StatusRequest {}).await?.into_inner()) })
    }

    /// Requests a defragmentation.
    pub(crate) fn defragment(&self) -> Result<(), Status> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        self.wait(async { client.defragment(DefragmentRequest {}).await.map(|_| ()) })
    }

    /// Makes a downgrade call, and returns the cluster version.
    pub(crate) fn downgrade(&self, action: DowngradeAction, to: &str) -> Result<String, Status> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        let request = DowngradeRequest { action: action as i32, version: to.to_owned() };
        self.wait(async { Ok(client.downgrade(request).await?.into_inner().version) })
    }

    /// Puts a key, and returns the revision.
    pub(crate) fn put(&self, key: &str, value: Vec<u8>) -> Result<i64, Status> {
        let mut client = KvClient::new(self.channel.clone());
        let key = Bytes::copy_from_slice(key.as_bytes());
        let request = PutRequest { key, value: value.into(), ..PutRequest::default() };
        let answer = self.wait(async { Ok(client.put(request).await?.into_inner()) })?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Puts keys in one transaction.
    pub(crate) fn put_all(
        &self,
        pairs: impl Iterator<Item = (String, Vec<u8>)>,
    ) -> Result<(), Status> {
        let put = |(key, value): (String, Vec<u8>)| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: key.into(),
                value: value.into(),
                ..PutRequest::default()
            })),
        };
        let request = TxnRequest { success: pairs.map(put).collect(), ..TxnRequest::default() };
        let mut client = KvClient::new(self.channel.clone());
        self.wait(async { client.txn(request).await.map(|_| ()) })
    }

    /// Compacts the history up to a revision.
    pub(crate) fn compact(&self, revision: i64) -> Result<(), Status> {
        let mut client = KvClient::new(self.channel.clone());
        let request = CompactionRequest { revision, physical: false };
        self.wait(async { client.compact(request).await.map(|_| ()) })
    }

    /// Downloads a snapshot, and returns its size.
    pub(crate) fn snapshot_bytes(&self) -> Result<u64, Status> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        self.wait(async {
            let mut pieces = client.snapshot(SnapshotRequest {}).await?.into_inner();
            let mut bytes = 0;
            while let Some(piece) = pieces.message().await? {
                bytes += piece.blob.len() as u64;
            }
            Ok(bytes)
        })
    }

    /// Grants a lease, and returns its ID.
    pub(crate) fn grant(&self, ttl: i64) -> Result<i64, Status> {
        let mut client = LeaseClient::new(self.channel.clone());
        let request = LeaseGrantRequest { ttl, id: 0 };
        self.wait(async { Ok(client.lease_grant(request).await?.into_inner().id) })
    }

    /// Renews a lease, and returns its TTL; 0 if it has ended.
    pub(crate) fn renew(&self, id: i64) -> Result<i64, Status> {
        let mut client = LeaseClient::new(self.channel.clone());
        let request = tokio_stream::once(LeaseKeepAliveRequest { id });
        self.wait(async {
            let mut answers = client.lease_keep_alive(request).await?.into_inner();
            Ok(answers.message().await?.map_or(0, |answer| answer.ttl))
        })
    }

    /// Reads a key at a revision.
    pub(crate) fn get_at(&self, key: &str, revision: i64) -> Result<RangeResponse, Status> {
        let mut client = KvClient::new(self.channel.clone());
        let key = Bytes::copy_from_slice(key.as_bytes());
        let request = RangeRequest { key, revision, ..RangeRequest::default() };
        self.wait(async { Ok(client.range(request).await?.into_inner()) })
    }

    /// Reads all keys.
    pub(crate) fn range_all(&self, serializable: bool) -> Result<RangeResponse, Status> {
        let client = KvClient::new(self.channel.clone());
        let mut client = client.max_decoding_message_size(1 << 30);
        let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        let request = RangeRequest { key, range_end, serializable, ..RangeRequest::default() };
        self.wait(async { Ok(client.range(request).await?.into_inner()) })
    }

    /// All changes from revision 2 up to this one.
    pub(crate) fn changes_until(&self, last: i64) -> Result<Changes, Status> {
        self.wait(collect_changes(self.channel.clone(), last))
    }
}

async fn collect_changes(channel: Channel, last: i64) -> Result<Changes, Status> {
    let mut stream = watch_all(channel, 2).await?;
    let mut changes = Changes::new();
    while changes.last_key_value().is_none_or(|(revision, _)| *revision < last) {
        for event in stream.next().await? {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            changes.entry(revision).or_default().push(event);
        }
    }
    Ok(changes)
}

/// A watch of every key.
pub(crate) struct WatchStream {
    answers: Streaming<WatchResponse>,
    /// The member ends the stream when no more requests can come.
    _requests: mpsc::Sender<WatchRequest>,
}

/// Watches every key from a revision on.
pub(crate) async fn watch_all(
    channel: Channel,
    start_revision: i64,
) -> Result<WatchStream, Status> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let (requests, outgoing) = mpsc::channel(1);
    let request_union = Some(RequestUnion::CreateRequest(create));
    let sent = requests.send(WatchRequest { request_union }).await;
    sent.map_err(|_| Status::aborted("the watch ended before it began"))?;
    let mut client = WatchClient::new(channel).max_decoding_message_size(1 << 30);
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let answers = client.watch(outgoing).await?.into_inner();
    Ok(WatchStream { answers, _requests: requests })
}

impl WatchStream {
    /// The events of the next response, which may have none.
    pub(crate) async fn next(&mut self) -> Result<Vec<Event>, Status> {
        let answer = self.answers.message().await?;
        let answer = answer.ok_or_else(|| Status::aborted("the watch ended early"))?;
        if answer.canceled {
            return Err(Status::aborted(format!("the watch was cancelled: {answer:?}")));
        }
        Ok(answer.events)
    }
}

/// Waits until a member reports that it leads, and returns its number.
pub(crate) fn leader_of(cluster: &Cluster) -> usize {
    let apis: Vec<Api> = cluster.clients().into_iter().map(Api::impatient).collect();
    wait_for_some("a leader", || apis.iter().position(is_leader))
}

/// Waits until all members have the same state, and returns it with its revision. Calls that
/// clients have given up may still take effect in the meantime.
pub(crate) fn agreed_state(cluster: &Cluster, first: usize) -> (Vec<KeyValue>, i64) {
    let apis: Vec<Api> = cluster.clients().into_iter().map(Api::new).collect();
    let state_of = |api: &Api, serializable: bool| {
        let answer = api.range_all(serializable).ok()?;
        let revision = answer.header.as_ref()?.revision;
        Some((answer.kvs, revision))
    };
    let mut state = None;
    for (number, api) in apis.iter().enumerate() {
        let what = format!("member {number} to have every change that member {first} has");
        wait_for(&what, || {
            state = state_of(&apis[first], false);
            state.is_some() && state_of(api, true) == state
        });
    }
    state.expect("a cluster has members")
}

fn is_leader(api: &Api) -> bool {
    let Ok(status) = api.status() else { return false };
    status.header.is_some_and(|header| header.member_id == status.leader)
}
