//! `/debug/cluster-flags`: the flags that must be equal on all members while some run etcd.
//! `quorate ctl migrate` compares them.

use serde::{Deserialize, Serialize};

use crate::cli::Settings;

/// The values of these flags; `None` if one is not known.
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

    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            election_timeout: u64::try_from(settings.election_timeout.as_millis()).ok(),
            max_learners: u64::try_from(settings.learners_max).ok(),
        }
    }
}
