//! Blocking wrappers of a few API calls.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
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
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

use super::history::Changes;
use super::{Cluster, DEADLINE, wait_for, wait_for_some};

/// Time after which an impatient client gives up a call.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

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

/// Awaits a call, and gives it up after this time.
pub(crate) async fn call_within<T>(
    time: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("no answer"));
    tokio::time::timeout(time, call).await.unwrap_or_else(late)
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

    /// Its channel, for calls that `wait` awaits.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Awaits a call, or a message of a stream.
    pub(crate) fn wait<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.runtime.block_on(call_within(self.timeout, call))
    }

    /// Makes any call, with its own timeout.
    pub(crate) fn call<T>(
        &self,
        within: Duration,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.runtime.block_on(call_within(within, call(self.channel()))).map(Response::into_inner)
    }

    /// Awaits a call, and returns its answer.
    pub(crate) fn answer<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        self.wait(call).map(Response::into_inner)
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel()).max_decoding_message_size(1 << 30)
    }

    pub(crate) fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel())
    }

    pub(crate) fn status(&self) -> Result<StatusResponse, Status> {
        self.answer(self.maintenance().status(StatusRequest {}))
    }

    /// Requests a defragmentation.
    pub(crate) fn defragment(&self) -> Result<(), Status> {
        self.answer(self.maintenance().defragment(DefragmentRequest {})).map(drop)
    }

    /// Makes a downgrade call, and returns the cluster version.
    pub(crate) fn downgrade(&self, action: DowngradeAction, to: &str) -> Result<String, Status> {
        let request = DowngradeRequest { action: action as i32, version: to.to_owned() };
        Ok(self.answer(self.maintenance().downgrade(request))?.version)
    }

    /// Puts a key, and returns the revision.
    pub(crate) fn put(&self, key: &str, value: Vec<u8>) -> Result<i64, Status> {
        let answer = self.answer(self.kv().put(put_request((key.to_owned(), value))))?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Repeats a put until it is acknowledged, where an election may come between.
    #[track_caller]
    pub(crate) fn put_until_acked(&self, key: &str, value: &[u8]) {
        wait_for("an acknowledged write", || self.put(key, value.to_vec()).is_ok());
    }

    /// Puts each key at a revision of its own, several at a time.
    pub(crate) fn put_each(&self, pairs: impl Iterator<Item = (String, Vec<u8>)>) {
        let put = async |pair| call_within(self.timeout, self.kv().put(put_request(pair))).await;
        let puts = stream::iter(pairs).map(put).buffer_unordered(16);
        self.runtime.block_on(puts.for_each(async |answer| drop(answer.expect("a put"))));
    }

    /// Puts keys in one transaction.
    pub(crate) fn put_all(
        &self,
        pairs: impl Iterator<Item = (String, Vec<u8>)>,
    ) -> Result<(), Status> {
        let put = |pair| RequestOp { request: Some(Request::RequestPut(put_request(pair))) };
        let request = TxnRequest { success: pairs.map(put).collect(), ..TxnRequest::default() };
        self.answer(self.kv().txn(request)).map(drop)
    }

    /// Compacts the history up to a revision.
    pub(crate) fn compact(&self, revision: i64) -> Result<(), Status> {
        self.answer(self.kv().compact(CompactionRequest { revision, physical: false })).map(drop)
    }

    /// Like `compact`, and returns only when the store has removed the records.
    pub(crate) fn compact_physically(&self, revision: i64) -> Result<(), Status> {
        self.answer(self.kv().compact(CompactionRequest { revision, physical: true })).map(drop)
    }

    /// Downloads a snapshot, and returns its size.
    pub(crate) fn snapshot_bytes(&self) -> Result<u64, Status> {
        let mut pieces = self.answer(self.maintenance().snapshot(SnapshotRequest {}))?;
        let mut bytes = 0;
        while let Some(piece) = self.wait(pieces.message())? {
            bytes += piece.blob.len() as u64;
        }
        Ok(bytes)
    }

    /// Grants a lease, and returns its ID.
    pub(crate) fn grant(&self, ttl: i64) -> Result<i64, Status> {
        Ok(self.answer(self.leases().lease_grant(LeaseGrantRequest { ttl, id: 0 }))?.id)
    }

    /// Renews a lease, and returns its TTL; 0 if it has ended.
    pub(crate) fn renew(&self, id: i64) -> Result<i64, Status> {
        let request = tokio_stream::once(LeaseKeepAliveRequest { id });
        let mut answers = self.answer(self.leases().lease_keep_alive(request))?;
        Ok(self.wait(answers.message())?.map_or(0, |answer| answer.ttl))
    }

    /// Reads a key at a revision.
    pub(crate) fn get_at(&self, key: &str, revision: i64) -> Result<RangeResponse, Status> {
        let request = RangeRequest { key: key.to_owned().into(), revision, ..<_>::default() };
        self.answer(self.kv().range(request))
    }

    /// Reads all keys.
    pub(crate) fn range_all(&self, serializable: bool) -> Result<RangeResponse, Status> {
        let key = "\0".into();
        let range_end = "\0".into();
        self.answer(self.kv().range(RangeRequest {
            key,
            range_end,
            serializable,
            ..<_>::default()
        }))
    }

    /// All changes from revision 2 up to this one.
    pub(crate) fn changes_until(&self, last: i64) -> Result<Changes, Status> {
        self.wait(collect_changes(self.channel.clone(), last))
    }
}

fn put_request((key, value): (String, Vec<u8>)) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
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

/// The responses of a stream with one watch.
pub(crate) struct WatchStream(Streaming<WatchResponse>);

/// Requests that create these watches, and never end: a member would end the stream with them.
pub(crate) fn creating(watches: Vec<WatchCreateRequest>) -> impl Stream<Item = WatchRequest> {
    let request =
        |create| WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    stream::iter(watches).map(request).chain(stream::pending())
}

/// Watches every key from a revision on.
pub(crate) async fn watch_all(
    channel: Channel,
    start_revision: i64,
) -> Result<WatchStream, Status> {
    let key = "\0".into();
    let range_end = "\0".into();
    let create = WatchCreateRequest { key, range_end, start_revision, ..<_>::default() };
    let mut client = WatchClient::new(channel).max_decoding_message_size(1 << 30);
    Ok(WatchStream(client.watch(creating(vec![create])).await?.into_inner()))
}

impl WatchStream {
    /// The events of the next response, which may have none.
    pub(crate) async fn next(&mut self) -> Result<Vec<Event>, Status> {
        let answer = self.0.message().await?;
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

/// Waits until every member has applied all that is committed, also if it made no revision.
pub(crate) fn let_all_catch_up(cluster: &Cluster) {
    for member in &cluster.members {
        wait_for("a linearizable read", || member.api().get_at("any", 0).is_ok());
    }
}

/// Like `agreed_state`, and returns all changes that led to that state.
pub(crate) fn agreed_changes(cluster: &Cluster) -> Changes {
    let (_, revision) = agreed_state(cluster, 0);
    cluster.members[0].api().changes_until(revision).expect("the history can be watched")
}

fn is_leader(api: &Api) -> bool {
    let Ok(status) = api.status() else { return false };
    status.header.is_some_and(|header| header.member_id == status.leader)
}
