//! Runs a plan: the event queue, its loop, random numbers, and the trace.

pub(super) mod describe;
#[doc(hidden)]
pub mod driver;
pub(super) mod erased;
pub(super) mod event;
pub mod factory;
pub(super) mod plain_text;
#[doc(hidden)]
pub mod queue;
#[doc(hidden)]
pub mod rng;
pub mod run;
pub mod steps;
pub mod trace;
