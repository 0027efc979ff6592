//! One canonical encoding of everything that enters and leaves a state machine.
//!
//! A simulator hashes these bytes: two runs are the same if and only if the bytes are. The
//! form is little-endian, each variant begins with its own number, and each list with its length,
//! so that no two different values share a form.
//!
//! Invariants:
//! - the bytes depend on values only, never on addresses, capacities or hash order;
//! - snapshots and views (immutable copies of the state) are encoded as the log index at which they
//!   were taken. Their content is covered by the *digest*, a running hash over all applied writes,
//!   which is encoded in other messages.
//!
//! Deliberately absent: decoding. This form is never stored.

mod parts;
mod replica;
mod state;

#[cfg(test)]
mod tests;

use alloc::vec::Vec;

/// Has a canonical byte form.
pub trait Canonical {
    /// Appends the form to `out`.
    fn encode(&self, out: &mut Vec<u8>);
}
