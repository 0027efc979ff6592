//! Runs seeds on several threads.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Runs the items in their order until `run` returns true; those that have begun are finished.
pub(super) fn run_until<T>(
    jobs: u64,
    items: impl Iterator<Item = T> + Send,
    run: impl Fn(T) -> bool + Sync,
) {
    let items = Mutex::new(Some(items));
    let work = || {
        if std::iter::from_fn(|| lock(&items).as_mut()?.next()).any(&run) {
            *lock(&items) = None;
        }
    };
    std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| _ = scope.spawn(work)));
}

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
