//! Continuous backup: the threads and the I/O around [`quorate_core::backup`]. The *backlog* is a
//! local folder for changes that wait for the bucket.
//!
//! ```text
//!   state's thread             backup's thread          three workers
//!    State --changes--> queue --> Backup --jobs--> ObjectBucket --envelope--> S3, or a folder
//! ```
//!
//! Invariants:
//! - The state's thread never waits for the bucket or the backlog's disk.
//! - Only the bucket or its proxy is contacted, unless the URL asks for the machine's role.
//! - Every write to a folder asks the disk budget.

mod bucket;
mod change_queue;
mod control;
mod envelope;
mod host;
mod http;
mod location;
#[cfg(feature = "internal")]
pub mod restore;
#[cfg(not(feature = "internal"))]
#[allow(dead_code, unreachable_pub)]
pub(crate) mod restore;
mod service;
mod store;

use std::path::PathBuf;
use std::time::Duration;

pub use crate::clock::now_ms;
pub use bucket::{Listing, ObjectBucket};
pub(crate) use control::Control;
pub use envelope::{Key, open, seal};
pub(crate) use host::{Addresses, Host};
pub use location::Location;
pub(crate) use service::{RunningBackup, Service};

/// The values of `--backup-url` and the flags beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackupSettings {
    pub(crate) location: Location,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) retention: Duration,
}
