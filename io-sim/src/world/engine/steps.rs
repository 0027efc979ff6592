//! A counter of a run's steps, which another thread can read.
//!
//! A step is an event of the simulator, or an input or output of a state machine. A run cannot
//! notice that it is stuck in a function that never returns. A watchdog thread can: the counter
//! stands still while the thread of the run uses the processor.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_core::ids::MemberId;

thread_local! {
    static OF_THREAD: RefCell<Steps> = RefCell::default();
}

/// Counts the steps of the runs on one thread. Its clones show the same numbers.
#[derive(Clone, Debug, Default)]
pub struct Steps(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Number of simulations that exist: a run's own, and possibly one of a copy of its cluster.
    worlds: AtomicU64,
    number: AtomicU64,
    seed: AtomicU64,
    at: AtomicU64,
    member: AtomicU64,
}

/// An event, an input or an output of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// A counter that rises with each step, also from one run to the next.
    pub number: u64,
    /// The seed of the run.
    pub seed: u64,
    /// The simulator's time, in nanoseconds.
    pub at: u64,
    /// The member whose state machine is running, if any.
    pub member: Option<MemberId>,
}

impl Steps {
    /// Counts the runs that the calling thread begins from now on.
    pub fn follow_this_thread(&self) {
        OF_THREAD.set(self.clone());
    }

    /// The step under way; `None` between runs.
    pub fn present(&self) -> Option<Step> {
        let Shared { worlds, number, seed, at, member } = &*self.0;
        let [number, seed, at, member] = [number, seed, at, member].map(|it| it.load(Relaxed));
        let member = (member > 0).then_some(MemberId(member));
        (worlds.load(Relaxed) > 0).then_some(Step { number, seed, at, member })
    }
}

/// The writing end of `Steps`. A run counts as under way until its counter is dropped.
pub(crate) struct Counter(Arc<Shared>);

impl Counter {
    pub(crate) fn new(seed: u64) -> Self {
        let counter = Self(OF_THREAD.with_borrow(|steps| Arc::clone(&steps.0)));
        counter.0.seed.store(seed, Relaxed);
        counter.begin(0, MemberId(0));
        counter.0.worlds.fetch_add(1, Relaxed);
        counter
    }

    /// Counts the start of an event (`member` is 0), or of a turn of a member's state machine.
    pub(crate) fn begin(&self, at: u64, member: MemberId) {
        self.0.at.store(at, Relaxed);
        self.0.member.store(member.get(), Relaxed);
        self.count();
    }

    /// Counts a step within a turn. Only this thread writes, so it needs no atomic addition.
    pub(crate) fn count(&self) {
        self.0.number.store(self.0.number.load(Relaxed) + 1, Relaxed);
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        self.0.worlds.fetch_sub(1, Relaxed);
    }
}
