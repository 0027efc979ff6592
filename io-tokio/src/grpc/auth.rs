//! `etcdserverpb.Auth`: changes go through the log, and queries are answered from a *view*, an
//! immutable snapshot of the applied state.
//!
//! Plain passwords never leave the gRPC layer: log entries contain a hash instead.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3rpc/auth.go`, `server/etcdserver/v3_server.go`

use futures_util::future::BoxFuture;
use quorate_core::View;
use quorate_core::auth::{AuthInfo, AuthStore};
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_server::Auth;
use tonic::{Request, Response, Status};

use super::audit::record_with_revision;
use super::{Answer, Credentials, ServiceContext, ask, reads};
use crate::status::status;
use crate::tokens::Tokens;

/// Attempts to compare a password while users are being changed.
const COMPARISONS_MAX: usize = 8;

/// Declares methods that pass their change to the core. They are written in the form to which
/// `async_trait` expands the other methods. Each has a name and a description for the audit log,
/// and may have a step that prepares its request.
macro_rules! changes {
    ($(
        $method:ident($request:ident) -> $response:ident as $field:ident $(after $prepare:ident)?,
        $call:literal: $describe:expr;
    )*) => {$(
        fn $method<'a: 'call, 'call>(
            &'a self,
            request: Request<pb::$request>,
        ) -> BoxFuture<'call, Answer<pb::$response>>
        where
            Self: 'call,
        {
            Box::pin(async move {
                let audited = self.audit_request($call, &request, $describe).await;
                let changed = async {
                    $(let request = self.$prepare(request).await?;)?
                    let credentials = Credentials::of(&request);
                    let change = pb::InternalRaftRequest {
                        $field: Some(request.into_inner().into()),
                        ..pb::InternalRaftRequest::default()
                    };
                    self.change(change, &credentials).await
                };
                let header = record_with_revision(audited, changed, revision_of).await?.header;
                Ok(Response::new(pb::$response { header }))
            })
        }
    )*};
}

fn revision_of(answer: &pb::AuthenticateResponse) -> i64 {
    answer.header.as_ref().map_or(0, |header| header.revision)
}

fn describe_grant(grant: &pb::AuthRoleGrantPermissionRequest) -> String {
    let Some(permission) = &grant.perm else { return format!("role {}", grant.name) };
    let access = permission.perm_type().as_str_name().to_ascii_lowercase();
    let keys = describe_keys(&permission.key, &permission.range_end);
    format!("role {}, {access} {keys}", grant.name)
}

fn describe_keys(key: &[u8], range_end: &[u8]) -> String {
    let key = String::from_utf8_lossy(key);
    let end = String::from_utf8_lossy(range_end);
    if end.is_empty() { format!("key {key}") } else { format!("range [{key}, {end})") }
}

#[tonic::async_trait]
impl Auth for ServiceContext {
    changes! {
        auth_enable(AuthEnableRequest) -> AuthEnableResponse as auth_enable,
            "AuthEnable": |_| String::new();
        auth_disable(AuthDisableRequest) -> AuthDisableResponse as auth_disable,
            "AuthDisable": |_| String::new();
        user_add(AuthUserAddRequest) -> AuthUserAddResponse
            as auth_user_add after hash_first_password,
            "UserAdd": |it| format!("user {}", it.name);
        user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse
            as auth_user_change_password after hash_next_password,
            "UserChangePassword": |it| format!("user {}", it.name);
        user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse as auth_user_delete,
            "UserDelete": |it| format!("user {}", it.name);
        user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse
            as auth_user_grant_role,
            "UserGrantRole": |it| format!("user {}, role {}", it.user, it.role);
        user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse
            as auth_user_revoke_role,
            "UserRevokeRole": |it| format!("user {}, role {}", it.name, it.role);
        role_add(AuthRoleAddRequest) -> AuthRoleAddResponse as auth_role_add,
            "RoleAdd": |it| format!("role {}", it.name);
        role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse as auth_role_delete,
            "RoleDelete": |it| format!("role {}", it.role);
        role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse
            as auth_role_grant_permission,
            "RoleGrantPermission": describe_grant;
        role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse
            as auth_role_revoke_permission,
            "RoleRevokePermission":
                |it| format!("role {}, {}", it.role, describe_keys(&it.key, &it.range_end));
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        let (view, header) = self.authorized_view(&request, |_, _| Ok(())).await?;
        let status = view.facts().auth.auth_store.status();
        Ok(Response::new(pb::AuthStatusResponse { header, ..status }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let call = self.begin_login(&request);
        let answer = self.log_in(request.into_inner()).await;
        call.end_login(&answer);
        answer
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Answer<pb::AuthUserGetResponse> {
        let name = &request.get_ref().name;
        let check = |auth_store: &AuthStore, who: &AuthInfo| auth_store.check_user_seen(who, name);
        let (view, header) = self.authorized_view(&request, check).await?;
        let roles = view.facts().auth.auth_store.roles_of(name).map_err(status)?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Answer<pb::AuthUserListResponse> {
        let (view, header) = self.authorized_view(&request, AuthStore::check_root).await?;
        let users = view.facts().auth.auth_store.user_names();
        Ok(Response::new(pb::AuthUserListResponse { header, users }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Answer<pb::AuthRoleGetResponse> {
        let name = &request.get_ref().role;
        let check = |auth_store: &AuthStore, who: &AuthInfo| auth_store.check_role_seen(who, name);
        let (view, header) = self.authorized_view(&request, check).await?;
        let perm = view.facts().auth.auth_store.permissions_of(name).map_err(status)?;
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Answer<pb::AuthRoleListResponse> {
        let (view, header) = self.authorized_view(&request, AuthStore::check_root).await?;
        let roles = view.facts().auth.auth_store.role_names();
        Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
    }
}

impl ServiceContext {
    async fn log_in(&self, login: pb::AuthenticateRequest) -> Answer<pb::AuthenticateResponse> {
        let pb::AuthenticateRequest { name, password } = login;
        for _ in 0..COMPARISONS_MAX {
            let view = match self.core.with_facts(|facts| facts.kind().votes()) {
                true => self.view(false).await,
                // A learner lags, and must not accept a password that has been changed.
                false => self.core.read().await.map_err(status),
            };
            let auth_store = view?.facts().auth.auth_store.clone();
            let hash = auth_store.password_hash(&name).map_err(status)?;
            if !self.passwords.is_right(&name, password.clone(), hash).await? {
                return Err(status(Refusal::AuthFailed));
            }
            let issued = self.issue(&name, auth_store.revision()).await?;
            // The password may have been changed during the comparison.
            if self.core.with_facts(|facts| facts.auth.auth_store.revision())
                == auth_store.revision()
            {
                return Ok(Response::new(issued));
            }
        }
        Err(status(Refusal::AuthOldRevision))
    }

    /// Replaces the password of a new user by its hash.
    async fn hash_first_password(
        &self,
        mut request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Request<pb::AuthUserAddRequest>, Status> {
        self.check_call(&request, AuthStore::check_root).await?;
        let add = request.get_mut();
        let has_password = add.options.as_ref().is_none_or(|options| !options.no_password);
        let password = std::mem::take(&mut add.password);
        add.hashed_password = match has_password {
            true => self.passwords.hash(password).await?,
            false => String::new(),
        };
        Ok(request)
    }

    /// Replaces a changed password by its hash.
    async fn hash_next_password(
        &self,
        mut request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Request<pb::AuthUserChangePasswordRequest>, Status> {
        self.check_call(&request, AuthStore::check_root).await?;
        let change = request.get_mut();
        let password = std::mem::take(&mut change.password);
        // Without a password, the hash in the request is used, as in etcd.
        if !password.is_empty() {
            change.hashed_password = self.passwords.hash(password).await?;
        }
        Ok(request)
    }

    async fn change(
        &self,
        change: pb::InternalRaftRequest,
        credentials: &Credentials,
    ) -> Result<pb::AuthenticateResponse, Status> {
        ask!(self, Auth, Box::new(change), credentials).map(Response::into_inner)
    }

    /// Issues a token to a user whose password was right.
    async fn issue(&self, user: &str, revision: u64) -> Result<pb::AuthenticateResponse, Status> {
        self.tokens.check_issuing().map_err(status)?;
        let name = user.to_owned();
        let simple_token = self.tokens.prefix();
        let ask = pb::InternalAuthenticateRequest { name, simple_token, ..Default::default() };
        let envelope = pb::InternalRaftRequest {
            authenticate: Some(ask.into()),
            ..pb::InternalRaftRequest::default()
        };
        let mut issued = self.change(envelope, &Credentials::NOTHING).await?;
        if let Tokens::Signed(signed) = &self.tokens {
            issued.token = signed.sign(user, revision).map_err(status)?;
        }
        Ok(issued)
    }

    /// Returns a current view and its header, if the caller may read what it asks for.
    async fn authorized_view<T>(
        &self,
        request: &Request<T>,
        check: impl FnOnce(&AuthStore, &AuthInfo) -> Result<(), Refusal>,
    ) -> Result<(View, Option<pb::ResponseHeader>), Status> {
        let view = self.admit(false, request, check).await?;
        let header = Some(view.header(reads::revision(&view)));
        Ok((view, header))
    }
}
