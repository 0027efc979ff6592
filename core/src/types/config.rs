//! Parts of a member's [configuration](crate::member::Config).

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::Config;

use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::MemberId;
use crate::time::Duration;

/// An initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub id: MemberId,
    /// Its name in `--initial-cluster`.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
}

/// Automatic compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Never.
    #[default]
    Off,
    /// Keep revisions younger than this.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}
