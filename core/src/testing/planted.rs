//! The switch for planted bugs, which prove that the tests find mistakes.
//!
//! The bugs are not in this crate, but in `sim-tests/planted/`. They are applied to a copy of the
//! source, each as a branch on the macro `planted!` with its name. That copy is built with
//! `--cfg planted`, and a process enables at most one bug. Other builds do not have this module.
//!
//! A run that never hits the branch of a bug is the same with and without that bug.
//! [`count_all`] enables none, and counts the hits of each.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

/// The number of the enabled bug; 0 is none.
static CHOSEN: AtomicU64 = AtomicU64::new(0);
/// How often the enabled bug was hit.
static HITS: AtomicU64 = AtomicU64::new(0);
/// Stands for [`CHOSEN`] while all bugs are counted. No name has this number.
const COUNTING: u64 = 1;
/// Maximum number of bugs that can be counted.
const BUGS_MAX: usize = 512;
/// Number and hits of each bug that was hit, in the order of their first hits.
static COUNTS: [(AtomicU64, AtomicU64); BUGS_MAX] =
    [const { (AtomicU64::new(0), AtomicU64::new(0)) }; BUGS_MAX];

/// Enables the bug of this name and disables any other.
pub fn choose(name: &str) {
    CHOSEN.store(number(name), Ordering::Relaxed);
}

/// Whether the bug of this number is enabled. Each call that says so counts as one hit: a
/// condition that makes the bug matter stands before `planted!`.
#[must_use]
pub fn is_chosen(number: u64) -> bool {
    let chosen = CHOSEN.load(Ordering::Relaxed);
    if chosen == number {
        HITS.fetch_add(1, Ordering::Relaxed);
    } else if chosen == COUNTING {
        count(number);
    }
    chosen == number
}

/// Enables no bug. From now on [`take_counts`] tells how often each was hit.
pub fn count_all() {
    CHOSEN.store(COUNTING, Ordering::Relaxed);
}

fn count(number: u64) {
    for (counted, times) in &COUNTS {
        let taken = counted.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed);
        if taken.is_ok() || taken == Err(number) {
            times.fetch_add(1, Ordering::Relaxed);
            return;
        }
    }
}

/// Returns number and hits of each bug that was hit since the last call.
pub fn take_counts() -> Vec<(u64, u64)> {
    let take = |(counted, times): &(AtomicU64, AtomicU64)| {
        (counted.swap(0, Ordering::Relaxed), times.swap(0, Ordering::Relaxed))
    };
    COUNTS.iter().map(take).filter(|(number, _)| *number != 0).collect()
}

/// How often the enabled bug was hit: never, if the simulator does not generate what it needs.
#[must_use]
pub fn struck() -> u64 {
    HITS.load(Ordering::Relaxed)
}

/// A name's number (FNV-1a).
#[must_use]
pub const fn number(name: &str) -> u64 {
    let bytes = name.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut n = 0;
    while n < bytes.len() {
        hash = (hash ^ bytes[n] as u64).wrapping_mul(0x0100_0000_01b3);
        n += 1;
    }
    hash
}
