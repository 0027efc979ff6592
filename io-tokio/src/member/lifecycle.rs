//! An opened member, and the ways in which it ends.

use std::pin::Pin;
use std::sync::Arc;

use crate::driver::CoreHandle;
use crate::transport::peers::{Inbound, Peers};

/// An opened member that does not serve yet.
pub struct Member<E = Ended> {
    /// Consensus and state.
    pub core: CoreHandle,
    /// The streams to the other members.
    pub peers: Arc<Peers>,
    /// Receives the streams of the other members; returned by attaching `peers`.
    pub inbound: Inbound,
    /// Resolves when the member ends by itself.
    pub ended: Pin<Box<dyn Future<Output = E> + Send>>,
    /// Stops the loops and closes the disk.
    pub stop: Box<dyn FnOnce() + Send>,
}

impl<E: 'static> Member<E> {
    /// Converts the reason for its end.
    pub(crate) fn map_end<T: 'static>(self, convert: fn(E) -> T) -> Member<T> {
        let Self { core, peers, inbound, ended, stop } = self;
        Member { core, peers, inbound, ended: Box::pin(async move { convert(ended.await) }), stop }
    }
}

/// How a member is asked to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopMode {
    /// It hands leadership over, and lets calls finish.
    Orderly,
    /// It does neither, like a process that is killed.
    Abrupt,
}

/// The reason why a member ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was removed from the cluster.
    Removed,
    /// It failed, for this reason.
    Fatal(String),
}

impl From<Stopped> for Ended {
    fn from(stopped: Stopped) -> Self {
        match stopped {
            Stopped::Removed => Self::Removed,
            other => Self::Fatal(other.to_string()),
        }
    }
}

/// Why a member has stopped. Each text says what happened, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stopped {
    /// Its owner has stopped it.
    #[error("the member was shut down")]
    Requested,
    /// It was removed from its cluster. Its data directory is of no further use.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// Its disk failed, or it cannot use what is stored there.
    #[error("{0}")]
    Storage(String),
    /// Its data comes from a different founding or restore than the data of its cluster. The data
    /// is kept.
    #[error("{0}")]
    OtherHistory(String),
    /// It failed for another reason.
    #[error("{0}")]
    Failed(String),
}
