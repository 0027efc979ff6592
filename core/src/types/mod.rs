//! The shared types, which every other module may import.

pub mod config;
pub mod counters;
pub mod error;
pub mod history;
pub mod ids;
pub mod input;
pub(crate) mod invariants;
pub(crate) mod lease_ids;
pub mod limits;
pub mod machine;
pub mod output;
pub mod peer;
#[doc(hidden)]
pub mod rng;
pub mod stage;
pub mod storage;
pub mod time;
pub mod view;
