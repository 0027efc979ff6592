//! A complete cluster in one thread: logs and stores are in memory, the network is a queue, and
//! the clock is virtual. It serves tests, and shows how to write a *shell*: the program around the
//! core that does the I/O.
//!
//! ```
//! use quorate_core::{ids::MemberId, in_memory::Cluster};
//!
//! let mut cluster = Cluster::new(3, |_| ());
//! cluster.put(MemberId(1), "color", "red")?;
//! cluster.crash(MemberId(1));
//! cluster.advance(std::time::Duration::from_secs(5));
//! assert_eq!(cluster.get(MemberId(2), "color")?, Some("red".into()));
//! # Ok::<(), quorate_core::error::Refusal>(())
//! ```
//!
//! [`Shell`] runs one member on a [`Disk`], and leaves its results in an [`Outbox`]. [`Cluster`]
//! connects several shells. All of them use only the public interface of [`member`](crate::member).

mod client;
mod cluster;
mod disk;
mod executor;
mod outbox;
mod shell;

pub use cluster::{Cluster, Open};
pub use disk::Disk;
#[cfg(feature = "internal")]
pub use executor::{Executor, InstantStore};
pub use outbox::{Outbox, Packet};
pub use shell::Shell;
