//! Identifies the caller of a request by its token or its certificate.
//!
//! ```text
//! metadata: token, authorization ──┐
//! certificate: common name ────────┴─> Credentials ──view──> AuthInfo ──> checked by the core
//! ```
//!
//! A token may name the log entry that issued it. A member that has not applied that entry yet
//!
//! A *view* is an immutable snapshot of the applied state. Its *facts* are all of it but the keys,
//! and include users and roles.
//! waits for it, so a token is valid on every member as soon as its user has it.
//!
//! See etcd v3.7.1 `server/auth/store.go` (AuthInfoFromCtx, AuthInfoFromTLS)

use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName};
use quorate_core::View;
use quorate_core::auth::{AuthInfo, AuthStore, Credential, Identified};
use quorate_core::error::Refusal;
use quorate_core::member::Facts;
use quorate_core::time::Time;
use tokio::sync::Semaphore;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use super::ServiceContext;
use crate::metrics::Waits;
use crate::status::status;
use crate::tokens::Tokens;
use crate::transport::CertifiedName;

/// How long a call may wait for its token's entry, and the interval of checks.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Limits the calls that wait for their token's entry. Further calls are refused as having an
/// invalid token, and their clients log in again.
static WAITING: Semaphore = Semaphore::const_new(1_024);

/// The header that etcd's clients use for their token.
static TOKEN: HeaderName = HeaderName::from_static("token");
/// The header by which etcd knows the calls of its JSON gateway.
pub(crate) static FROM_GATEWAY: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// The time at which a write's client gives up, in the extensions of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(pub(super) Time);

/// Whether the client of a call has logged in.
pub(super) fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key(&TOKEN) || headers.contains_key(AUTHORIZATION)
}

/// The token and the certificate name of a call, and its deadline if it is a write.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    token: Option<String>,
    name: Option<CertifiedName>,
    /// As in etcd, the certificate of a call through the JSON gateway gives no permissions.
    is_from_gateway: bool,
    /// The content of a signed token, if it was verified for this one call already.
    claims: Option<Result<AuthInfo, Refusal>>,
    pub(super) deadline: Option<Time>,
}

impl Credentials {
    pub(super) const NOTHING: Self =
        Self { token: None, name: None, is_from_gateway: false, claims: None, deadline: None };

    pub(super) fn by(metadata: &MetadataMap, extensions: &Extensions) -> Self {
        Self::in_headers(metadata.as_ref(), extensions)
    }

    pub(super) fn in_headers(headers: &HeaderMap, extensions: &Extensions) -> Self {
        let name = extensions.get::<CertifiedName>().cloned();
        let is_from_gateway = name.is_some() && headers.contains_key(&FROM_GATEWAY);
        let value = headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION));
        let token = value.map(|value| {
            // A token that is not text counts as empty, and is refused like any wrong one.
            let token = value.to_str().unwrap_or_default();
            token.strip_prefix("Bearer ").unwrap_or(token).to_owned()
        });
        let deadline = extensions.get().map(|Deadline(at)| *at);
        Self { token, name, is_from_gateway, claims: None, deadline }
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    pub(super) fn of<T>(call: &tonic::Request<T>) -> Self {
        Self::by(call.metadata(), call.extensions())
    }

    /// Adds the name in the certificate to an identity without a name. Callers are not identified
    /// while authentication is off, but a stream that is still open when it is turned on is checked
    /// by this name.
    pub(super) fn complete(&self, who: AuthInfo) -> AuthInfo {
        match self.permitted_name() {
            Some(name) if who.user.is_empty() && self.token.is_none() => {
                AuthInfo { user: name.clone(), ..who }
            }
            _ => who,
        }
    }

    /// The name in the certificate, if permissions may depend on it.
    fn permitted_name(&self) -> Option<&Arc<str>> {
        self.name.as_ref().filter(|_| !self.is_from_gateway).map(|CertifiedName(name)| name)
    }

    /// Names the sender of a call for counters, limits and logs, however the call has come: it is
    /// the user that was identified, or else the name in the certificate.
    pub(super) fn sender(&self, who: AuthInfo) -> Arc<str> {
        match &self.name {
            Some(CertifiedName(name)) if who.user.is_empty() => name.clone(),
            _ => who.user,
        }
    }
}

impl ServiceContext {
    /// Returns the caller with these credentials.
    pub(super) async fn identify(&self, credentials: &Credentials) -> Result<AuthInfo, Refusal> {
        let identify = || self.core.with_facts(|facts| self.identify_by(facts, credentials));
        if let Some(who) = identify()? {
            return Ok(who);
        }
        let _place = WAITING.try_acquire().map_err(|_| Refusal::InvalidAuthToken)?;
        let known = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if let Some(who) = identify()? {
                    return Ok(who);
                }
            }
        };
        let late = |_| Err(Refusal::InvalidAuthToken);
        tokio::time::timeout(WAIT_MAX, known).await.unwrap_or_else(late)
    }

    /// Returns the user of a call's token without waiting: an empty user if the token is missing or
    /// invalid, and `None` if its entry is not applied yet. Caches the check of the signature in
    /// `credentials`.
    pub(super) fn identify_once(&self, credentials: &mut Credentials) -> Option<AuthInfo> {
        let Some(token) = &credentials.token else { return Some(AuthInfo::default()) };
        if let Tokens::Signed(signed) = &self.tokens {
            credentials.claims = Some(signed.read(token));
        }
        let found = self.core.with_facts(|facts| self.identify_by(facts, credentials));
        found.unwrap_or_else(|_| Some(AuthInfo::default()))
    }

    /// Identifies the sender of a message on a stream.
    pub(super) async fn identify_stream(
        &self,
        credentials: &Credentials,
    ) -> Result<AuthInfo, Refusal> {
        self.identify(credentials).await.map(|who| credentials.complete(who))
    }

    /// Identifies the reader of a long response, for [`check_still`](Self::check_still).
    pub(super) async fn reader(&self, credentials: &Credentials) -> Result<AuthInfo, Status> {
        self.identify_stream(credentials).await.map_err(status)
    }

    /// Checks that a user still has the permission that a long response began with. Its token was
    /// valid then, and may have expired since.
    pub(super) fn check_still(
        &self,
        who: &AuthInfo,
        check: impl FnOnce(&AuthStore, &AuthInfo) -> Result<(), Refusal>,
    ) -> Result<(), Status> {
        let checked = self.core.with_facts(|facts| {
            let auth_store = &facts.auth.auth_store;
            let revision = if who.user.is_empty() { 0 } else { auth_store.revision() };
            check(auth_store, &AuthInfo { user: who.user.clone(), revision })
        });
        checked.map_err(status)
    }

    /// Returns a view to read from, and the caller as known to that view.
    pub(super) async fn authenticated_view(
        &self,
        is_serializable: bool,
        credentials: &Credentials,
        waits: &mut Waits,
    ) -> Result<(View, AuthInfo), Status> {
        loop {
            let view = self.timed_view(is_serializable, waits).await?;
            if let Some(who) = self.identify_by(view.facts(), credentials).map_err(status)? {
                return Ok((view, who));
            }
            self.identify(credentials).await.map_err(status)?;
        }
    }

    /// Checks the caller's permission against this member's local state, which may be stale.
    pub(super) async fn check_call<T>(
        &self,
        call: &tonic::Request<T>,
        check: impl FnOnce(&AuthStore, &AuthInfo) -> Result<(), Refusal>,
    ) -> Result<View, Status> {
        self.admit(true, call, check).await
    }

    /// Returns a view to read from, if the caller has the permission in that view.
    pub(super) async fn admit<T>(
        &self,
        is_serializable: bool,
        call: &tonic::Request<T>,
        check: impl FnOnce(&AuthStore, &AuthInfo) -> Result<(), Refusal>,
    ) -> Result<View, Status> {
        let credentials = Credentials::of(call);
        let (view, who) =
            self.authenticated_view(is_serializable, &credentials, &mut Waits::default()).await?;
        check(&view.facts().auth.auth_store, &who).map_err(status)?;
        Ok(view)
    }

    /// Returns `None` if the entry that issued the token is not applied yet.
    fn identify_by(
        &self,
        facts: &Facts,
        credentials: &Credentials,
    ) -> Result<Option<AuthInfo>, Refusal> {
        let claims;
        let credential = match (credentials, &self.tokens) {
            // Authentication is off, so verifying a signature would be wasted.
            _ if !facts.auth.auth_store.is_enabled() => Credential::Nothing,
            (Credentials { token: Some(token), .. }, Tokens::Simple) => Credential::Token(token),
            (Credentials { token: Some(token), .. }, Tokens::Signed(signed)) => {
                claims = credentials.claims.clone().unwrap_or_else(|| signed.read(token))?;
                Credential::Claims(&claims)
            }
            (Credentials { token: Some(_), .. }, Tokens::Absent) => {
                return Err(Refusal::InvalidAuthToken);
            }
            _ => credentials
                .permitted_name()
                .map_or(Credential::Nothing, |it| Credential::CommonName(it)),
        };
        Ok(match self.core.identify_user(facts, credential)? {
            Identified::As { who, .. } => Some(who),
            Identified::NotYet(_) => None,
        })
    }
}
