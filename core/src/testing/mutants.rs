//! The switches of mutants: small changes that `quorate-sim mutants` makes in a copy of this crate.
//!
//! ```text
//!   if a && b { .. }      becomes      if a && crate::mutants::force(7, true, b) { .. }
//! ```
//!
//! Each function has the original result until its mutant is turned on. It also notes whether the
//! mutant would have had another result: if not, the run is the same with and without the mutant.

use core::cmp::Ordering;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU8};

/// Mutants have numbers below this one.
pub const MUTANTS_MAX: usize = 4_096;
const REACHED: u8 = 1;
const HIT: u8 = 2;

static IS_ON: [AtomicBool; MUTANTS_MAX] = [const { AtomicBool::new(false) }; MUTANTS_MAX];
static SEEN: [AtomicU8; MUTANTS_MAX] = [const { AtomicU8::new(0) }; MUTANTS_MAX];

/// Turns a mutant on for the whole process.
pub fn turn_on(mutant: usize) {
    IS_ON[mutant].store(true, Relaxed);
}

/// Whether the mutant's code has run.
pub fn is_reached(mutant: usize) -> bool {
    SEEN[mutant].load(Relaxed) >= REACHED
}

/// Whether the mutant's result has differed from the original one.
pub fn is_hit(mutant: usize) -> bool {
    SEEN[mutant].load(Relaxed) == HIT
}

/// Records that the mutant's code has run. Returns whether to use the mutated result.
fn record_visit(mutant: usize, is_different: bool) -> bool {
    let seen = if is_different { HIT } else { REACHED };
    if SEEN[mutant].load(Relaxed) < seen {
        SEEN[mutant].store(seen, Relaxed);
    }
    is_different && IS_ON[mutant].load(Relaxed)
}

/// Whether to run a statement that the mutant deletes.
pub fn keep(mutant: usize) -> bool {
    !record_visit(mutant, true)
}

/// Returns `condition`, which the mutant replaces with the constant `value`.
pub fn force(mutant: usize, value: bool, condition: bool) -> bool {
    if record_visit(mutant, condition != value) { value } else { condition }
}

/// Compares `a` with `b`. The mutant inverts the result for equal values, so that `<=` becomes `<`,
/// for example.
pub fn compare<A, B>(mutant: usize, holds: fn(Ordering) -> bool, a: &A, b: &B) -> bool
where
    A: PartialOrd<B> + ?Sized,
    B: ?Sized,
{
    a.partial_cmp(b).is_some_and(holds) != record_visit(mutant, a == b)
}

/// Returns a term of a sum or a difference, which the mutant replaces with zero.
pub fn term<T: Default + PartialEq>(mutant: usize, term: T) -> T {
    if record_visit(mutant, term != T::default()) { T::default() } else { term }
}

/// Applies `choose`, which is `min` or `max`. The mutant ignores `bound` and returns `value`.
pub fn bound<T: Copy + PartialEq>(mutant: usize, choose: fn(T, T) -> T, value: T, bound: T) -> T {
    let bounded = choose(value, bound);
    if record_visit(mutant, bounded != value) { value } else { bounded }
}
