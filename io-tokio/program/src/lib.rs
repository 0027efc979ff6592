//! Quorate as a library: a real member, or a cluster that fails on request, inside your program.
//! Both speak etcd's API, so use any client of it, such as the crate `etcd-client`.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), quorate::Error> {
//! // A temporary folder, and a port that the kernel chooses.
//! let server = quorate::Server::builder().start().await?;
//! assert!(server.endpoints()[0].starts_with("http://127.0.0.1:"));
//! assert_eq!(server.shutdown().await, quorate::Stopped::Requested);
//!
//! let mut cluster = quorate::Cluster::start(3).await?;
//! let first = cluster.leader().await?;
//! cluster.kill(first).await;
//! assert_ne!(cluster.leader().await?, first);
//! # Ok(())
//! # }
//! ```
//!
//! | Type | Use |
//! |---|---|
//! | [`Builder`] | sets a member's flags, one by one, from etcd's command line or from its file |
//! | [`Server`] | a running member: its endpoints, why it stopped, its shutdown |
//! | [`Cluster`] | members for a test: kill, restart, isolate and heal them, move the leader |
//!
//! The library installs no signal handler, allocator or logger, changes no resource limit, and
//! never ends the process. Its log lines are events of the `tracing` crate.
//!
//! The default feature `program` builds the `quorate` program, with its command-line tools. A
//! library's user turns it off: `default-features = false`.

#[doc(inline)]
pub use quorate_io_tokio::embed::{Builder, Cluster, Error, Server, Stopped};
