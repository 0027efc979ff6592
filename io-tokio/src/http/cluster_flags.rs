//! `/debug/cluster-flags`: the flags in which members must agree while some run etcd.
//! `quorate ctl migrate` compares them.

use serde::{Deserialize, Serialize};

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
