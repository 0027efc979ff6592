//! `/debug/cluster-flags`: the flags in which members must agree while some run etcd.
//! `quorate ctl migrate` compares them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::settings::Settings;
use crate::tokens::TokenKind;

/// The flags by which members apply entries; `None` if one is not known.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterFlags {
    /// In milliseconds. The shortest lease follows from it.
    pub election_timeout: Option<u64>,
    /// Members apply the addition of a learner only up to this number.
    pub max_learners: Option<u64>,
}

impl ClusterFlags {
    /// The path of the page.
    pub const PATH: &str = "/debug/cluster-flags";
}

/// The whole page: [`ClusterFlags`], and the flags that decide which clients a member serves. It
/// needs no login, so it names no key of tokens.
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
