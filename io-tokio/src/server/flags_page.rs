//! Fills the page at [`ClusterFlags::PATH`] from the settings.

use serde_json::{Value, json};

use crate::cli::settings::Settings;
use crate::http::ClusterFlags;
use crate::tokens::TokenKind;

/// The whole page: [`ClusterFlags`], and the flags that decide which clients a member serves. The
/// page needs no login, so it leaves out the key files of `--auth-token`.
pub(super) fn page(settings: &Settings) -> Value {
    let mut page = json!(ClusterFlags {
        election_timeout: u64::try_from(settings.election_timeout.as_millis()).ok(),
        max_learners: u64::try_from(settings.learners_max).ok(),
    });
    page["auth-token"] = json!(match &settings.token_kind {
        TokenKind::Simple => "simple".to_owned(),
        TokenKind::Jwt(options) => format!("jwt,sign-method={}", options.method.name()),
        TokenKind::Absent => String::new(),
    });
    page["client-cert-auth"] = json!(settings.client_security.asks_clients);
    page["max-request-bytes"] = json!(settings.request_bytes_max);
    page["max-txn-ops"] = json!(settings.txn_ops_max);
    page["initial-members"] = json!(settings.initial_cluster.len());
    page
}
