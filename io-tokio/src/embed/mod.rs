//! Runs members inside another program. The crate `quorate` exports these items, with examples.
//!
//! ```text
//!   Builder --settings, reserved ports--> Launch --thread--> the member, at its ports
//!                                            '--> Server: its status, and the request to stop
//!   Cluster: several of those, and the links between them
//! ```
//!
//! Invariants
//! - Nothing here touches signals, the global logger or resource limits, or ends the process.
//! - If a port cannot be bound, the start fails before anything is written to disk.
//! - A member's threads have ended before its temporary folder is removed.
//!
//! See etcd v3.7.1 `server/embed/etcd.go`

mod builder;
mod cluster;
mod launch;
mod links;
mod reserved_port;
mod server;
#[doc(hidden)]
pub mod temporary;

pub use builder::Builder;
pub use cluster::Cluster;
pub use server::Server;

#[doc(inline)]
pub use crate::member::Stopped;

/// Why a member or a cluster did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A flag is unknown, has a wrong value, or contradicts another one.
    #[error("{0}")]
    Settings(String),
    /// The member cannot start: for example, a port or its data directory is in use.
    #[error("{0}")]
    Start(String),
    /// The member stopped before it served clients.
    #[error(transparent)]
    Stopped(Stopped),
    /// A [`Cluster`] did not get the wanted leader in time.
    #[error("the wanted leader was not elected; it and a majority must run and be connected")]
    NoLeader,
}

impl Error {
    /// The failure of something that a start needs from the system.
    fn cannot(what: &str) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::Start(format!("cannot {what}: {error}"))
    }
}
