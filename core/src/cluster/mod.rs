//! A member's place in its cluster: how it starts, whom it reaches, whose data counts, and how the
//! members are replaced or recovered.

pub mod address_book;
pub mod autopilot;
pub(crate) mod evidence;
pub(crate) mod identity;
#[cfg(feature = "internal")]
pub mod lifecycle;
#[cfg(feature = "internal")]
pub mod recovery;
pub mod start;
