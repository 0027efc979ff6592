//! Leases: keys that exist as long as a client renews their lease.
//!
//! ```text
//!   every member, at apply              the primary (the leader) only
//!   ------------------------            ----------------------------------------------
//!   grant 7, TTL 10                     deadline = now + 10 s
//!   attach "a", "b"                     renew 7: deadline = now + 10 s
//!                                       10 s pass: expired() says [7], once
//!                                         -> a LeaseRevoke entry is proposed
//!   revoke 7 -> keys ["a", "b"]         applied: forgotten
//!                                       not applied in time: expired() says [7] again
//! ```
//!
//! The [`Lessor`] has two halves. The replicated half (leases, their TTLs, their keys, remaining
//! TTLs as checkpointed) changes only by applied entries and is equal on all members. The primary's
//! half (deadlines, revokes in flight, checkpoints to come) exists from [`Lessor::promote`] to
//! [`Lessor::demote`]. Without it there is no clock: leases can neither be renewed nor expire.
//!
//! A new primary gives every lease its whole TTL, or what remained at its last checkpoint, plus an
//! extension that gives clients time to find the new primary. If more than
//! [`EXPIRIES_PER_SECOND_MAX`] deadlines would fall into one second, the later ones are postponed.
//! Expired leases are reported at most every 500 ms, at most
//! [`REVOKES_PER_PASS_MAX`](crate::limits::REVOKES_PER_PASS_MAX) at a time, and never more than
//! that many are in flight: a hundred thousand leases that end together are revoked at a steady
//! rate, which falls if revokes are slow to be applied. Nothing polls: when no lease can expire
//! there is no timeout.
//!
//! A lease that is overdue for renewal gets frequent checkpoints and no extension (`overdue.rs`).
//!
//! A *checkpoint* is a log entry with a lease's remaining TTL, and a *clear* is a checkpoint of 0
//! seconds, which removes it. If a lease has a checkpoint, or one is proposed, a clear must be
//! applied before a renewal is acknowledged. Otherwise the next leader would undo the renewal.
//!
//! Invariants
//! - A lease is never reported expired before its deadline, nor by a member that is not primary.
//! - An expired lease is reported again until its revoke is applied, however often that fails; it
//!   cannot be renewed any more.
//! - A key has at most one lease, and is in exactly that lease's set.
//! - Keys of a lease come out sorted: all members delete them in the same order.
//!
//! Deliberately absent: deleting keys (the caller that applies the revoke does), choosing ids,
//! waiting (a renewal that must wait says what for), forwarding to the primary.
//!
//! See etcd v3.7.1 `server/lease/lessor.go`, `server/lease/lease_queue.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_lease::*;

mod checkpoint;
mod expiry;
mod lessor;
mod overdue;

pub use expiry::{EXPIRIES_PER_SECOND_MAX, Renewal};
pub use lessor::{Grant, Holding, Lessor, Revocation, TimeToLive};
