//! Finds out who sends a call, for counters, limits and logs. Permissions do not depend on it.

use std::sync::Arc;

use http::HeaderMap;
use http::header::USER_AGENT;
use tonic::Extensions;
use tonic::metadata::MetadataMap;

use super::{Credentials, ServiceContext};
pub(super) use crate::accounts::Origin;
use crate::transport::ConnectionNumber;

/// The sender of the call that the current task answers.
pub(super) fn here(headers: &HeaderMap, user: Arc<str>) -> Origin {
    let user_agent = headers.get(USER_AGENT).cloned();
    Origin { address: ConnectionNumber::here().address(), user, user_agent }
}

impl ServiceContext {
    /// The sender of a call, once its token is known.
    pub(super) async fn origin(&self, metadata: &MetadataMap, extensions: &Extensions) -> Origin {
        let credentials = Credentials::by(metadata, extensions);
        let who = self.identify(&credentials).await;
        here(metadata.as_ref(), credentials.sender(who.unwrap_or_default()))
    }
}
