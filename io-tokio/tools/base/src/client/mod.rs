//! The client with which all tools call a cluster. It uses the connections of the server's library.
//!
//! Invariants
//! - Nothing here depends on a tool.
//! - The tools decide by a server's [`Refusal`], and know its text only through [`text_of`].

pub(crate) mod connections;
pub(crate) mod fitness;
mod keys;
mod lease;
pub mod metrics;
mod monitor;
pub(crate) mod probe;
mod rpc;
mod session;
pub mod watch;

pub use keys::{Keys, PAGE_KEYS, Pages, copied, insert, key_after, prefix_range};
pub use lease::{LeaseRenewer, RENEWALS_PER_TTL};
pub(crate) use monitor::monitored;
pub use quorate_core::error::Refusal;
pub(crate) use quorate_io_tokio::client::internal::refusal_in;
pub use quorate_io_tokio::client::{
    CallError, Client, Connection, Repeat, plain, told as format_status,
};
pub use rpc::{Calls, RETRY_PAUSE, Rpc, is_transient};
pub use session::{ClusterArgs, Globals, Session};

/// The text by which clients recognise a refusal.
pub const fn text_of(refusal: Refusal) -> &'static str {
    quorate_io_tokio::status::code_and_text(refusal).1
}

/// Whether a smaller transaction might be accepted. gRPC has a limit and a text of its own.
pub fn is_too_large(error: &CallError) -> bool {
    let texts =
        [text_of(Refusal::TooManyOps), text_of(Refusal::RequestTooLarge), "larger than max"];
    texts.iter().any(|text| error.to_string().contains(text))
}
