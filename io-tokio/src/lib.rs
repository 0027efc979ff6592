//! The production *shell*, which provides I/O to the deterministic core: real sockets, a real disk
//! and a real clock.
//!
//! ```
//! use quorate_io_tokio::cli::settings::Settings;
//! use quorate_io_tokio::cli::{self, Called, Outcome};
//!
//! // A member is set up by etcd's flags and variables.
//! let variables = [("ETCD_NAME".to_owned(), "m1".to_owned())];
//! let Ok(Outcome::Run { flags, .. }) = cli::parse(&["--data-dir=data".to_owned()], variables)
//! else {
//!     panic!("the flags are refused")
//! };
//! let settings = Settings::of(&flags, Called::Quorate).expect("consistent flags");
//! assert_eq!((settings.name.as_str(), settings.data_dir.to_str()), ("m1", Some("data")));
//! ```
//!
//! **To run a member in your program or test, use the crate `quorate`.** This crate is its
//! implementation, so most modules are hidden from this documentation:
//!
//! ```text
//!   transport/  ports, connections, streams between members; tls/ certificates and keys
//!       |  grpc/  gateway/  http/   decode requests; no server behaviour here
//!       v
//!   driver/     the loops: replica, log, state, store
//!       |
//!       v
//!   disk/       the log in etcd's format, the store in fjall, snapshots
//! ```
//!
//! `server` starts these parts and connects them. `cli` declares every flag. `console` is the
//! web page for operators. `backup` writes to a bucket, and reads from it for the tools.
//!
//! `client` talks to other servers, and `srv` finds them in DNS. `bolt` reads and writes
//! etcd's database files. The command-line tools, in `tools/`, use all three.
//!
//! The modules form layers, and each imports only lower ones. `sim-tests/tests/tidy/layers.rs` has
//! the order.

#[cfg(feature = "internal")]
#[doc(hidden)]
pub use background::{catch, keep_task_running, panics};
#[doc(hidden)]
pub use renamed::in_crate::*;

mod accounts;
#[doc(hidden)]
pub mod address;
mod background;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod bolt;
#[doc(hidden)]
pub mod bootstrap;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod console;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod driver;
pub mod embed;
#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod grpc;
#[doc(hidden)]
pub mod http;
mod ids;
mod io_fault;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod member;
mod memory;
#[doc(hidden)]
pub mod metrics;
mod mutex;
#[doc(hidden)]
pub mod overlay;
#[cfg(feature = "internal")]
#[doc(hidden)]
pub mod platform;
#[cfg(not(feature = "internal"))]
#[allow(dead_code, reason = "only the tools use most of it")]
mod platform;
#[doc(hidden)]
pub mod process;
#[doc(hidden)]
pub mod queue_limits;
#[doc(hidden)]
pub mod recording;
mod released;
#[doc(hidden)]
pub mod renamed;
#[cfg(feature = "internal")]
#[doc(hidden)]
pub mod resolver;
#[cfg(not(feature = "internal"))]
mod resolver;
#[doc(hidden)]
pub mod secrets;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod spans;
#[doc(hidden)]
pub mod srv;
#[doc(hidden)]
pub mod status;
mod test_points;
#[doc(hidden)]
pub mod tls;
#[doc(hidden)]
pub mod tokens;
#[doc(hidden)]
pub mod transport;
#[doc(hidden)]
pub mod units;
#[doc(hidden)]
pub mod version;
mod when_woken;
