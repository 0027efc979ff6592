//! The store behind the proxy, which is called as by any client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::uri::PathAndQuery;
use prost::Message as _;
use quorate_io_tokio::client::Limits;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::grpc::AsBytes;
use quorate_io_tokio::transport::DialTimeouts;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Status};

use crate::client::{Client, Rpc};

/// Time in which the store must accept a connection, or answer a call of the tool's own.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Largest page that is passed on, such as `/metrics`.
const PAGE_BYTES_MAX: usize = 16 << 20;
/// The key that is put and deleted, so that the history can be compacted beyond the last change.
const FILLER_KEY: &str = "~quorate-chaos";
/// As a key and as the end of a range, this names all keys.
const ALL: Bytes = Bytes::from_static(&[0]);

/// The responses of a call.
pub(super) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// A connection, and the metadata of one caller, which may have its token.
#[derive(Clone)]
pub(super) struct Store {
    channel: Channel,
    connector: Connector,
    endpoint: String,
    metadata: MetadataMap,
}

impl Store {
    pub(super) async fn connect(endpoints: &[String]) -> Result<Self, String> {
        let connector = Connector::new(&Secure::default(), DialTimeouts::default())?;
        let client = Client::new(connector.clone(), endpoints, None, Limits::new(ANSWER_MAX));
        let client = client.map_err(|error| error.to_string())?.quiet();
        let channel = tokio::time::timeout(ANSWER_MAX, client.channel()).await;
        let channel = channel.map_err(|_| "it accepts no connection without TLS; start it")?;
        let endpoint = client.endpoints().next().unwrap_or_default().to_owned();
        Ok(Self { channel, connector, endpoint, metadata: MetadataMap::new() })
    }

    /// The same store, with the rights and wishes of the client that has sent this metadata.
    pub(super) fn for_caller(&self, sent: &MetadataMap) -> Self {
        let mut metadata = MetadataMap::new();
        for name in ["token", "authorization", "hasleader", "client-api-version"] {
            if let Some(value) = sent.get(name) {
                metadata.insert(name, value.clone());
            }
        }
        Self { metadata, ..self.clone() }
    }

    /// Begins a call of any kind.
    pub(super) async fn open(
        &self,
        path: PathAndQuery,
        requests: BoxStream<'static, Bytes>,
    ) -> Result<Messages, Status> {
        // The metadata of an error would be sent twice.
        let bare = |status: Status| Status::new(status.code(), status.message());
        let mut stub = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        stub.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = Request::from_parts(self.metadata.clone(), Extensions::new(), requests);
        let responses = stub.streaming(request, path, AsBytes).await.map_err(bare)?;
        Ok(responses.into_inner().map(move |response| response.map_err(bare)).boxed())
    }

    /// Makes a call that has one request and one response.
    pub(super) async fn exchange(
        &self,
        path: PathAndQuery,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let mut responses = self.open(path, stream::iter([request]).boxed()).await?;
        responses.next().await.unwrap_or_else(|| Err(Status::internal("there is no response")))
    }

    async fn call<R: Rpc>(&self, request: R) -> Result<R::Response, Status> {
        let call =
            self.exchange(PathAndQuery::from_static(R::PATH), request.encode_to_vec().into());
        let late = |_| Status::deadline_exceeded("the store does not answer");
        let response = tokio::time::timeout(ANSWER_MAX, call).await.map_err(late)??;
        R::Response::decode(response).map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) async fn page(&self, path: &str) -> Result<String, String> {
        self.connector.page(&self.endpoint, path, PAGE_BYTES_MAX).await
    }

    /// Compacts beyond every change so far. A watch can still begin at the revision of a
    /// compaction, so that must be a newer one.
    pub(super) async fn compact(&self) -> Result<(), Status> {
        self.call(PutRequest { key: FILLER_KEY.into(), ..PutRequest::default() }).await?;
        let delete = DeleteRangeRequest { key: FILLER_KEY.into(), ..DeleteRangeRequest::default() };
        let revision = self.call(delete).await?.header.map_or(0, |header| header.revision);
        self.call(CompactionRequest { revision, physical: false }).await.map(drop)
    }

    pub(super) async fn revoke(&self, id: i64) -> Result<(), Status> {
        match self.call(LeaseRevokeRequest { id }).await {
            Err(status) if status.code() != Code::NotFound => Err(status),
            _ => Ok(()),
        }
    }

    /// The time that a lease was granted for, or `None` if it has ended.
    pub(super) async fn granted_time(&self, id: i64) -> Result<Option<Duration>, Status> {
        let lease = self.call(LeaseTimeToLiveRequest { id, keys: false }).await?;
        let seconds = u64::try_from(lease.granted_ttl).ok().filter(|seconds| *seconds > 0);
        Ok(seconds.map(Duration::from_secs))
    }

    /// Whether the store has neither keys nor leases.
    pub(super) async fn is_empty(&self) -> Result<bool, Status> {
        let all = RangeRequest { key: ALL, range_end: ALL, count_only: true, ..Default::default() };
        let keys = self.call(all).await?.count;
        Ok(keys == 0 && self.call(LeaseLeasesRequest {}).await?.leases.is_empty())
    }

    /// Removes all leases and keys.
    pub(super) async fn empty(&self) -> Result<(), Status> {
        for lease in self.call(LeaseLeasesRequest {}).await?.leases {
            self.revoke(lease.id).await?;
        }
        self.call(DeleteRangeRequest { key: ALL, range_end: ALL, prev_kv: false }).await.map(drop)
    }
}
