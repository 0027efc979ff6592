//! Calls that are repeated in the background while a test does something else.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Makes a call before some work, repeatedly during it, and once after it. Returns all results.
pub(crate) fn repeat_during<T: Send>(
    pause: Duration,
    mut call: impl FnMut() -> T + Send,
    work: impl FnOnce(),
) -> Vec<T> {
    let mut results = vec![call()];
    thread::scope(|scope| {
        // A panic of the work drops the sender, too.
        let (working, ended) = mpsc::channel::<()>();
        let calls = scope.spawn(move || {
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                results.push(call());
            }
            results.push(call());
            results
        });
        work();
        drop(working);
        calls.join().expect("no call in the background panics")
    })
}
