//! Knows for each request its method, and whether it may be sent twice.
#![allow(async_fn_in_trait, reason = "the tools make these calls on one thread")]

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_io_tokio::grpc::AsBytes;
use quorate_proto::etcdserverpb::*;
use quorate_proto::usage::{
    ClientsRequest, ClientsResponse, Level, LimitsRequest, LimitsResponse, PrefixesRequest,
    PrefixesResponse,
};
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, ResignRequest, ResignResponse,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Code, Request, Response, Status};

use super::{CallError, Client, Connection, Repeat};

/// Pause before a long-running tool repeats a call, or resumes a stream.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Whether a member has failed or stopped, so that a later attempt may succeed.
pub fn is_transient(error: &CallError) -> bool {
    let CallError::Refused(status) = error else { return true };
    [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded].contains(&status.code())
}

/// A request that has one answer.
pub trait Rpc: Message + Sized {
    type Response: Message + Default;
    const PATH: &str;
    const REPEAT: Repeat;

    /// Makes one attempt.
    async fn call(&self, connection: Connection) -> Result<Self::Response, Status> {
        decode(attempt(connection, Self::PATH, encode(self)).await?.into_inner())
    }
}

/// Sends requests through a client, each with a time limit or without.
pub trait Calls {
    /// Sends a request, and repeats it after a lost connection if `repeat` allows that.
    async fn send_as<R: Rpc>(
        &self,
        repeat: Repeat,
        within: Option<Duration>,
        request: &R,
    ) -> Answer<R>;

    /// Sends a request, and repeats it after a lost connection if its kind allows that.
    async fn send<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R> {
        self.send_as(R::REPEAT, within, request).await
    }

    /// Sends a request, and reports a lost connection.
    async fn send_once<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R> {
        self.send_as(Repeat::Never, within, request).await
    }

    /// Repeats a request through any outage. It may be executed more than once.
    async fn send_until_answered<R: Rpc>(&self, request: &R) -> Answer<R> {
        loop {
            match self.send_once(None, request).await {
                Err(error) if is_transient(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                answer => return answer,
            }
        }
    }
}

type Answer<R> = Result<<R as Rpc>::Response, CallError>;

impl Calls for Client {
    async fn send_as<R: Rpc>(
        &self,
        repeat: Repeat,
        within: Option<Duration>,
        request: &R,
    ) -> Answer<R> {
        Ok(decode(send_encoded(self, within, repeat, R::PATH, encode(request)).await?)?)
    }
}

fn encode(request: &impl Message) -> Bytes {
    request.encode_to_vec().into()
}

fn decode<M: Message + Default>(answer: Bytes) -> Result<M, Status> {
    M::decode(answer).map_err(|error| Status::internal(error.to_string()))
}

/// Knows no types of messages, so that the compiler builds the client once for all methods.
fn send_encoded<'a>(
    client: &'a Client,
    within: Option<Duration>,
    repeat: Repeat,
    path: &'static str,
    request: Bytes,
) -> LocalBoxFuture<'a, Result<Bytes, CallError>> {
    Box::pin(client.call(within, repeat, async move |to| attempt(to, path, request.clone()).await))
}

async fn attempt(
    connection: Connection,
    path: &'static str,
    request: Bytes,
) -> Result<Response<Bytes>, Status> {
    let mut stub = connection.untyped_stub();
    let request = Request::new(request);
    let is_ready = stub.ready().await;
    is_ready.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    if path != LeaseKeepAliveRequest::PATH {
        return stub.unary(request, PathAndQuery::from_static(path), AsBytes).await;
    }
    // A renewal has a stream of its own, whose end does not matter.
    let answers = stub.server_streaming(request, PathAndQuery::from_static(path), AsBytes).await?;
    let answer = answers.into_inner().message().await?;
    answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
}

macro_rules! rpcs {
    ($($repeat:ident { $($path:literal $request:ty: $response:ty;)+ })+) => {$($(
        impl Rpc for $request {
            type Response = $response;
            const PATH: &str = $path;
            const REPEAT: Repeat = Repeat::$repeat;
        }
    )+)+
        #[test]
        fn each_path_names_a_method_of_the_server() {
            for path in [$($($path),+),+] {
                assert!(quorate_io_tokio::metrics::Calls::find(path).is_some(), "{path}");
            }
        }
    };
}

rpcs! {
    IfLost {
        "/etcdserverpb.Auth/RoleGet" AuthRoleGetRequest: AuthRoleGetResponse;
        "/etcdserverpb.Auth/RoleList" AuthRoleListRequest: AuthRoleListResponse;
        "/etcdserverpb.Auth/UserGet" AuthUserGetRequest: AuthUserGetResponse;
        "/etcdserverpb.Auth/UserList" AuthUserListRequest: AuthUserListResponse;
        "/etcdserverpb.QuorateCluster/Resize" QuorateClusterResize: QuorateClusterStatus;
        "/etcdserverpb.QuorateCluster/Status" QuorateClusterRequest: QuorateClusterStatus;
        "/etcdserverpb.Cluster/MemberList" MemberListRequest: MemberListResponse;
        "/v3electionpb.Election/Resign" ResignRequest: ResignResponse;
        "/etcdserverpb.KV/Range" RangeRequest: RangeResponse;
        "/etcdserverpb.Lease/LeaseGrant" LeaseGrantRequest: LeaseGrantResponse;
        "/etcdserverpb.Lease/LeaseKeepAlive" LeaseKeepAliveRequest: LeaseKeepAliveResponse;
        "/etcdserverpb.Lease/LeaseLeases" LeaseLeasesRequest: LeaseLeasesResponse;
        "/etcdserverpb.Lease/LeaseRevoke" LeaseRevokeRequest: LeaseRevokeResponse;
        "/etcdserverpb.Lease/LeaseTimeToLive" LeaseTimeToLiveRequest: LeaseTimeToLiveResponse;
        "/v3lockpb.Lock/Unlock" UnlockRequest: UnlockResponse;
        "/etcdserverpb.QuorateMachines/Retire" QuorateClusterRetirement: QuorateClusterStatus;
        "/etcdserverpb.Maintenance/Alarm" AlarmRequest: AlarmResponse;
        "/etcdserverpb.Maintenance/HashKV" HashKvRequest: HashKvResponse;
        "/etcdserverpb.Maintenance/MoveLeader" MoveLeaderRequest: MoveLeaderResponse;
        "/etcdserverpb.Maintenance/Status" StatusRequest: StatusResponse;
        "/quorateusage.QuorateUsage/Clients" ClientsRequest: ClientsResponse;
        "/quorateusage.QuorateUsage/LogLevel" Level: Level;
        "/quorateusage.QuorateUsage/Prefixes" PrefixesRequest: PrefixesResponse;
    }

    Never {
        "/etcdserverpb.Auth/Authenticate" AuthenticateRequest: AuthenticateResponse;
        "/etcdserverpb.Auth/AuthDisable" AuthDisableRequest: AuthDisableResponse;
        "/etcdserverpb.Auth/AuthEnable" AuthEnableRequest: AuthEnableResponse;
        "/etcdserverpb.Auth/AuthStatus" AuthStatusRequest: AuthStatusResponse;
        "/etcdserverpb.Auth/RoleAdd" AuthRoleAddRequest: AuthRoleAddResponse;
        "/etcdserverpb.Auth/RoleDelete" AuthRoleDeleteRequest: AuthRoleDeleteResponse;
        "/etcdserverpb.Auth/RoleGrantPermission"
            AuthRoleGrantPermissionRequest: AuthRoleGrantPermissionResponse;
        "/etcdserverpb.Auth/RoleRevokePermission"
            AuthRoleRevokePermissionRequest: AuthRoleRevokePermissionResponse;
        "/etcdserverpb.Auth/UserAdd" AuthUserAddRequest: AuthUserAddResponse;
        "/etcdserverpb.Auth/UserChangePassword"
            AuthUserChangePasswordRequest: AuthUserChangePasswordResponse;
        "/etcdserverpb.Auth/UserDelete" AuthUserDeleteRequest: AuthUserDeleteResponse;
        "/etcdserverpb.Auth/UserGrantRole" AuthUserGrantRoleRequest: AuthUserGrantRoleResponse;
        "/etcdserverpb.Auth/UserRevokeRole" AuthUserRevokeRoleRequest: AuthUserRevokeRoleResponse;
        "/etcdserverpb.Cluster/MemberAdd" MemberAddRequest: MemberAddResponse;
        "/etcdserverpb.Cluster/MemberPromote" MemberPromoteRequest: MemberPromoteResponse;
        "/etcdserverpb.Cluster/MemberRemove" MemberRemoveRequest: MemberRemoveResponse;
        "/etcdserverpb.Cluster/MemberUpdate" MemberUpdateRequest: MemberUpdateResponse;
        "/v3electionpb.Election/Campaign" CampaignRequest: CampaignResponse;
        "/etcdserverpb.KV/Compact" CompactionRequest: CompactionResponse;
        "/etcdserverpb.KV/DeleteRange" DeleteRangeRequest: DeleteRangeResponse;
        "/etcdserverpb.KV/Put" PutRequest: PutResponse;
        "/etcdserverpb.KV/Txn" TxnRequest: TxnResponse;
        "/v3lockpb.Lock/Lock" LockRequest: LockResponse;
        "/etcdserverpb.Maintenance/Defragment" DefragmentRequest: DefragmentResponse;
        "/etcdserverpb.Maintenance/Downgrade" DowngradeRequest: DowngradeResponse;
        "/quorateusage.QuorateUsage/Limits" LimitsRequest: LimitsResponse;
    }
}
