//! Answers one gRPC call. Messages stay as they are, except for the URLs of members.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::uri::PathAndQuery;
use http::{Request, Response};
use prost::Message as _;
use quorate_io_tokio::grpc::AsBytes;
use quorate_proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    MemberListRequest, MemberListResponse,
};
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::server::Grpc;
use tonic::{Status, Streaming};

use super::super::record::CALLS_WITH_KEYS;
use super::super::store::{Messages, Store};
use super::{Proxy, REQUEST_BYTES_MAX, leases, watches};
use crate::client::{Refusal, Rpc as _, text_of};

/// The calls that get no faults, but help to understand a report.
const ALSO_RECORDED: [&str; 3] =
    [CompactionRequest::PATH, LeaseGrantRequest::PATH, LeaseRevokeRequest::PATH];

pub(super) fn answer(
    proxy: Arc<Proxy>,
    request: Request<Body>,
) -> BoxFuture<'static, Response<Body>> {
    let path = request.uri().path_and_query().cloned();
    let path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
    let route = tower::service_fn(move |call: tonic::Request<Streaming<Bytes>>| {
        let store = proxy.store.for_caller(call.metadata());
        // A request that cannot be read ends the input, as a closed stream does.
        let requests = call.into_inner().scan((), |(), request| future::ready(request.ok()));
        let responses = route(proxy.clone(), store, path.clone(), requests.boxed());
        async { responses.await.map(tonic::Response::new) }
    });
    Box::pin(async move {
        let server = Grpc::new(AsBytes).accept_compressed(CompressionEncoding::Gzip);
        server.max_decoding_message_size(REQUEST_BYTES_MAX).streaming(route, request).await
    })
}

fn route(
    proxy: Arc<Proxy>,
    store: Store,
    path: PathAndQuery,
    mut requests: BoxStream<'static, Bytes>,
) -> BoxFuture<'static, Result<Messages, Status>> {
    Box::pin(async move {
        let response = match path.path() {
            watches::PATH => return watches::pass(proxy, store, requests).await,
            LeaseKeepAliveRequest::PATH => return leases::pass(proxy, store, requests).await,
            MemberListRequest::PATH => {
                let list = store.exchange(path, only(&mut requests).await?).await?;
                name_only_proxy(list, &proxy.url)?
            }
            name if CALLS_WITH_KEYS.contains(&name) || ALSO_RECORDED.contains(&name) => {
                exchange(&proxy, &store, path, only(&mut requests).await?).await?
            }
            _ => return store.open(path, requests).await,
        };
        Ok(stream::iter([Ok(response)]).boxed())
    })
}

async fn only(requests: &mut BoxStream<'static, Bytes>) -> Result<Bytes, Status> {
    requests.next().await.ok_or_else(|| Status::invalid_argument("the request cannot be read"))
}

async fn exchange(
    proxy: &Arc<Proxy>,
    store: &Store,
    path: PathAndQuery,
    request: Bytes,
) -> Result<Bytes, Status> {
    let answer = store.exchange(path.clone(), request.clone()).await;
    let note =
        |status: &Status| proxy.record().on_refusal(path.path(), status.message(), proxy.now());
    let response = answer.inspect_err(note)?;
    let after = proxy.record().on_call(path.path(), &request, response.clone(), proxy.now());
    for (lease, fault) in after.expiries {
        leases::end(proxy, store, lease, fault).await;
    }
    if after.loses_answer {
        return Err(Status::unavailable(text_of(Refusal::Timeout)));
    }
    Ok(response)
}

/// A client that follows the list of members would otherwise walk around the proxy.
fn name_only_proxy(list: Bytes, url: &str) -> Result<Bytes, Status> {
    let list = MemberListResponse::decode(list);
    let mut list = list.map_err(|error| Status::internal(error.to_string()))?;
    for member in &mut list.members {
        member.client_ur_ls = vec![url.to_owned()];
    }
    Ok(list.encode_to_vec().into())
}
