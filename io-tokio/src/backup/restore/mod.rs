//! Reads a past state from a backup, for `quorate backup` and for `--restore-from`.
//!
//! A *timeline* holds the objects of one cluster's history.
//!
//! ```text
//!   Archive --timeline, state--> PastRows --raised revision, new members--> rows of a new member
//! ```
//!
//! Invariants:
//! - Nothing is written to the bucket.
//! - Advice names the flags that its [`Caller`] has.

mod archive;
mod caller;
pub mod explain;
pub mod new_cluster;
mod offers;
mod rows;
pub mod time;
mod unattended;

use quorate_core::backup::Fault;
use quorate_core::error::StorageFault;

#[cfg(feature = "internal")]
pub use archive::{Archive, POLL_INTERVAL};
pub use caller::Caller;
pub(crate) use unattended::RestoreSettings;

/// The reason why a state cannot be read or restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The fault and its remedy. Further lines are indented.
    pub text: String,
}

impl Failure {
    fn new(text: impl Into<String>) -> Self {
        Self { text: text.into() }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::new(fault.to_string())
    }
}

impl From<StorageFault> for Failure {
    fn from(fault: StorageFault) -> Self {
        Self::new(fault.what)
    }
}
