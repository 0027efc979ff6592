//! The checks that must look inside the world or steer it. All other oracles only observe, and are
//! in the crate `quorate-sim-tests`.

pub(super) mod acknowledged_writes;
pub(super) mod calm;
pub(super) mod excuses;
#[cfg(feature = "internal")]
pub mod first_error;
pub(crate) mod liveness_checks;
pub(super) mod liveness_phase;
pub(super) mod rest;
pub(super) mod spin;
pub(super) mod twin;
