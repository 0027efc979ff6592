//! The simulated hosts, and the shell that drives the state machines of the member on each.

#[doc(hidden)]
pub mod clock;
pub(super) mod conditions;
pub(super) mod host;
pub(super) mod inbox;
pub(super) mod lifecycle;
#[doc(hidden)]
pub mod member_config;
pub(super) mod member_loop;
#[doc(hidden)]
pub mod node;
pub(super) mod order;
pub(super) mod outputs;
pub(crate) mod proposals;
pub(super) mod recorded;
pub(super) mod releases;
pub(crate) mod turns;
