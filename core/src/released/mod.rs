//! The interface of release 0.1.0, on top of [`member`](crate::member). Its types are exhaustive,
//! so they never change. A shell that uses them misses whatever later releases add.
#![allow(deprecated, missing_docs)]

mod adapters;
mod convert;
mod inputs;
mod machines;
pub mod recording;
#[cfg(test)]
mod tests;
mod values;

pub use adapters::{AsReplica, AsState};
pub use inputs::{Note, ReplicaInput, ReplicaOutput, StateInput, StateOutput};
pub use machines::{Replica, State};
pub(crate) use values::ViewCache;
pub use values::{ApplyRules, Config, Facts, ViewData};

pub mod apply_rules {
    pub use super::ApplyRules;
}
