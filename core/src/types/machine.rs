//! The interface of the core's state machines.
//!
//! The *shell* is the program that drives a state machine and does its I/O. To *drain* a state
//! machine is to call `poll_output` until it returns `None`.

use crate::time::{Time, Wake};

/// A deterministic machine: the same inputs at the same times give the same outputs.
///
/// *Contract.* Feed any bounded number of inputs, then drain the outputs, then execute them.
/// Executing them in the order given is always correct: an output that must wait for durable data
/// is emitted only afterwards. Different kinds may run in parallel; within a kind the order is
/// kept. Time never runs backwards; a state machine treats an earlier `now` as the latest it has
/// seen.
///
/// The inputs of one source keep their order; those of different sources may overtake each other.
/// `handle_timeout` may come before, between or after the inputs of a drain, and the time may
/// advance between them. The module of a state machine names the exceptions to these rules.
pub trait Machine {
    /// An event for the state machine.
    type Input;
    /// An action for the shell.
    type Output;

    /// Handles one input. Never fails: a bad request or a misbehaving peer yields an output.
    fn handle(&mut self, now: Time, input: Self::Input);

    /// Handles the instant named by [`poll_timeout`](Self::poll_timeout). Calling it early is
    /// harmless.
    fn handle_timeout(&mut self, now: Time);

    /// Takes out the next output.
    #[must_use]
    fn poll_output(&mut self) -> Option<Self::Output>;

    /// Returns the next instant at which the state machine must be woken, and the timer that needs
    /// it.
    #[must_use]
    fn poll_timeout(&self) -> Option<Wake>;
}
