//! Knows for each request its method, and whether it may be sent twice.

use std::time::Duration;

use quorate_io_tokio::client::CallService;
use quorate_proto::etcdserverpb::*;
use quorate_proto::usage::quorate_usage_client::QuorateUsageClient;
use quorate_proto::usage::{
    ClientsRequest, ClientsResponse, Level, LimitsRequest, LimitsResponse, PrefixesRequest,
    PrefixesResponse,
};
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, ResignRequest, ResignResponse,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Code, Response, Status};

use super::{CallError, Client, Connection, Repeat};

/// Pause before a long-running tool repeats a call, or resumes a stream.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Largest answer about usage. Its rows may be whole keys, which can exceed gRPC's default.
const USAGE_BYTES_MAX: usize = 256 << 20;

/// Whether a member has failed or stopped, so that a later attempt may succeed.
pub(crate) fn is_transient(error: &CallError) -> bool {
    let CallError::Refused(status) = error else { return true };
    [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded].contains(&status.code())
}

/// A request that has one answer.
pub(crate) trait Rpc: Clone {
    type Response;
    const REPEAT: Repeat;

    /// Makes one attempt.
    async fn call(self, connection: Connection) -> Result<Response<Self::Response>, Status>;
}

/// Sends requests through a client, each with a time limit or without.
pub(crate) trait Calls {
    /// Sends a request, and repeats it after a lost connection if its kind allows that.
    async fn send<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R>;

    /// Sends a request, and reports a lost connection.
    async fn send_once<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R>;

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
    async fn send<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R> {
        self.call(within, R::REPEAT, async |to| request.clone().call(to).await).await
    }

    async fn send_once<R: Rpc>(&self, within: Option<Duration>, request: &R) -> Answer<R> {
        self.call(within, Repeat::Never, async |to| request.clone().call(to).await).await
    }
}

/// The stub that is no part of the library's public interface.
trait UsageStub {
    fn usage(&self) -> QuorateUsageClient<CallService>;
}

impl UsageStub for Connection {
    fn usage(&self) -> QuorateUsageClient<CallService> {
        QuorateUsageClient::new(self.service()).max_decoding_message_size(USAGE_BYTES_MAX)
    }
}

macro_rules! rpcs {
    ($repeat:ident: $($service:ident.$method:ident($request:ty): $response:ty;)+) => {$(
        impl Rpc for $request {
            type Response = $response;
            const REPEAT: Repeat = Repeat::$repeat;

            async fn call(self, connection: Connection) -> Result<Response<$response>, Status> {
                connection.$service().$method(self).await
            }
        }
    )+};
}

rpcs! { IfLost:
    auth.role_get(AuthRoleGetRequest): AuthRoleGetResponse;
    auth.role_list(AuthRoleListRequest): AuthRoleListResponse;
    auth.user_get(AuthUserGetRequest): AuthUserGetResponse;
    auth.user_list(AuthUserListRequest): AuthUserListResponse;
    autopilot.resize(QuorateClusterResize): QuorateClusterStatus;
    autopilot.status(QuorateClusterRequest): QuorateClusterStatus;
    cluster.member_list(MemberListRequest): MemberListResponse;
    election.resign(ResignRequest): ResignResponse;
    kv.range(RangeRequest): RangeResponse;
    lease.lease_grant(LeaseGrantRequest): LeaseGrantResponse;
    lease.lease_leases(LeaseLeasesRequest): LeaseLeasesResponse;
    lease.lease_revoke(LeaseRevokeRequest): LeaseRevokeResponse;
    lease.lease_time_to_live(LeaseTimeToLiveRequest): LeaseTimeToLiveResponse;
    lock.unlock(UnlockRequest): UnlockResponse;
    maintenance.alarm(AlarmRequest): AlarmResponse;
    maintenance.hash_kv(HashKvRequest): HashKvResponse;
    maintenance.move_leader(MoveLeaderRequest): MoveLeaderResponse;
    maintenance.status(StatusRequest): StatusResponse;
    usage.clients(ClientsRequest): ClientsResponse;
    usage.log_level(Level): Level;
    usage.prefixes(PrefixesRequest): PrefixesResponse;
}

rpcs! { Never:
    auth.auth_disable(AuthDisableRequest): AuthDisableResponse;
    auth.auth_enable(AuthEnableRequest): AuthEnableResponse;
    auth.auth_status(AuthStatusRequest): AuthStatusResponse;
    auth.role_add(AuthRoleAddRequest): AuthRoleAddResponse;
    auth.role_delete(AuthRoleDeleteRequest): AuthRoleDeleteResponse;
    auth.role_grant_permission(AuthRoleGrantPermissionRequest): AuthRoleGrantPermissionResponse;
    auth.role_revoke_permission(AuthRoleRevokePermissionRequest): AuthRoleRevokePermissionResponse;
    auth.user_add(AuthUserAddRequest): AuthUserAddResponse;
    auth.user_change_password(AuthUserChangePasswordRequest): AuthUserChangePasswordResponse;
    auth.user_delete(AuthUserDeleteRequest): AuthUserDeleteResponse;
    auth.user_grant_role(AuthUserGrantRoleRequest): AuthUserGrantRoleResponse;
    auth.user_revoke_role(AuthUserRevokeRoleRequest): AuthUserRevokeRoleResponse;
    cluster.member_add(MemberAddRequest): MemberAddResponse;
    cluster.member_promote(MemberPromoteRequest): MemberPromoteResponse;
    cluster.member_remove(MemberRemoveRequest): MemberRemoveResponse;
    cluster.member_update(MemberUpdateRequest): MemberUpdateResponse;
    election.campaign(CampaignRequest): CampaignResponse;
    kv.compact(CompactionRequest): CompactionResponse;
    kv.delete_range(DeleteRangeRequest): DeleteRangeResponse;
    kv.put(PutRequest): PutResponse;
    kv.txn(TxnRequest): TxnResponse;
    lock.lock(LockRequest): LockResponse;
    maintenance.defragment(DefragmentRequest): DefragmentResponse;
    maintenance.downgrade(DowngradeRequest): DowngradeResponse;
    usage.limits(LimitsRequest): LimitsResponse;
}

/// A renewal has a stream of its own.
impl Rpc for LeaseKeepAliveRequest {
    type Response = LeaseKeepAliveResponse;
    const REPEAT: Repeat = Repeat::IfLost;

    async fn call(self, connection: Connection) -> Result<Response<Self::Response>, Status> {
        let answers = connection.lease().lease_keep_alive(tokio_stream::once(self)).await?;
        let answer = answers.into_inner().message().await?;
        answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
    }
}
