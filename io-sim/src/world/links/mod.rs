//! The links between hosts, and everything that travels on them.

pub(super) mod delivery;
pub(super) mod exchanges;
#[doc(hidden)]
pub mod network;
