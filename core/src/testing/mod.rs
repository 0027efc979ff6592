//! Switches and counters through which the simulator tests the core.

#[cfg(planted)]
#[doc(hidden)]
pub mod mutants;
#[cfg(planted)]
#[doc(hidden)]
pub mod planted;
#[doc(hidden)]
pub mod probes;
#[doc(hidden)]
pub mod tight_limits;
