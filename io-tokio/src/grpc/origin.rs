//! Finds out who sends a call, for counters, limits and logs. Permissions do not depend on it.

use http::HeaderMap;
use http::header::USER_AGENT;
use quorate_core::auth::AuthInfo;
use tonic::Extensions;
use tonic::metadata::MetadataMap;

use super::{Credentials, ServiceContext};
pub(super) use crate::accounts::Origin;
use crate::transport::ConnectionNumber;

/// The sender of the call that the current task answers.
pub(super) fn here(headers: &HeaderMap, who: AuthInfo) -> Origin {
    let user_agent = headers.get(USER_AGENT).cloned();
    Origin { address: ConnectionNumber::here().address(), user: who.user, user_agent }
}

impl ServiceContext {
    /// The sender of a call. Its user is empty if its token is invalid.
    pub(super) async fn origin(&self, metadata: &MetadataMap, extensions: &Extensions) -> Origin {
        let who = self.reader(&Credentials::by(metadata, extensions)).await;
        here(metadata.as_ref(), who.unwrap_or_default())
    }
}
