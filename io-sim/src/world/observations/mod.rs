//! Everything that the world tells its observers.

pub mod observe;
pub mod shell_observation;
pub(super) mod troubles;
