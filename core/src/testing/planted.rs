//! The switch for planted bugs, which prove that the tests find mistakes.
//!
//! The bugs are not in this crate, but in `sim-tests/planted/`. They are applied to a copy of the
//! source, each as a branch on the macro `planted!` with its name. That copy is built with
//! `--cfg planted`, and a process enables at most one bug. Other builds do not have this module.
//!
//! A bug is identified by its *number*, which is the hash of its name. A *hit* is one evaluation of
//! the bug's `planted!`. A run that never hits a bug is the same with and without that bug.
//! [`count_all`] enables none, and counts the hits of each.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

/// The number of the enabled bug; 0 is none.
static CHOSEN: AtomicU64 = AtomicU64::new(0);
/// How often the enabled bug was hit.
static HITS: AtomicU64 = AtomicU64::new(0);
/// The value of [`CHOSEN`] while the hits of all bugs are counted. No bug's name hashes to it.
const COUNTING: u64 = 1;
/// Maximum number of bugs that can be counted.
const BUGS_MAX: usize = 512;
/// Pairs of a bug's number and its hit count, in the order of first hits. The number 0 marks a free
/// pair.
static COUNTS: [(AtomicU64, AtomicU64); BUGS_MAX] =
    [const { (AtomicU64::new(0), AtomicU64::new(0)) }; BUGS_MAX];

/// Enables the bug of this name and disables any other.
pub fn choose(name: &str) {
    CHOSEN.store(number(name), Ordering::Relaxed);
}

/// Whether the bug of this number is enabled. Each call that returns true counts as one hit. So a
/// bug that matters only under some condition is written `condition && planted!(..)`: in this
/// order, it is hit only when the condition holds.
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
    for (bug_number, hit_count) in &COUNTS {
        let claim = bug_number.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed);
        if claim.is_ok() || claim == Err(number) {
            hit_count.fetch_add(1, Ordering::Relaxed);
            return;
        }
    }
}

/// Returns the number and the hit count of each bug that was hit since the last call.
pub fn take_counts() -> Vec<(u64, u64)> {
    let take = |(bug_number, hit_count): &(AtomicU64, AtomicU64)| {
        (bug_number.swap(0, Ordering::Relaxed), hit_count.swap(0, Ordering::Relaxed))
    };
    COUNTS.iter().map(take).filter(|(number, _)| *number != 0).collect()
}

/// The hit count of the enabled bug. 0 means that no run has reached the situation in which the bug
/// matters.
#[must_use]
pub fn struck() -> u64 {
    HITS.load(Ordering::Relaxed)
}

/// The number that identifies the bug of this name: the name's 64-bit FNV-1a hash.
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
