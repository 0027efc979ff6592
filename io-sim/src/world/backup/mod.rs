//! The backup of the simulated cluster: its bucket, its writers, and the clusters that are restored
//! from it.

pub mod bucket;
pub(super) mod forks;
#[doc(hidden)]
pub mod restores;
pub(super) mod single;
#[doc(hidden)]
pub mod times;
pub(super) mod writers;
