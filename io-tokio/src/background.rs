//! Background work: its priority, and what follows when it panics.
//!
//! No thread or long-lived task may die unseen. Each panic is logged and counted. Then:
//!
//! | Work | After a panic | Uses |
//! |---|---|---|
//! | a loop that can begin again | it begins again | [`start_loop`], [`keep_task_running`] |
//! | one job | its owner treats it as failed | [`start`], [`run`], [`catch`], [`catch_task`] |
//! | a loop whose state the member needs | the member ends | [`catch_task`], [`note_panic`] |

// The tools use the public functions.
#![cfg_attr(not(feature = "internal"), allow(unreachable_pub))]

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::task::{JoinError, spawn_blocking};

use crate::test_points;

/// Niceness of CPU-bound work that a client waits for.
const NICENESS: i32 = 5;
/// The pause before a loop begins again. A panic that repeats must not take a whole processor.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_secs(1);

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Raises the niceness of the calling thread, and of the threads it starts. Does nothing where the
/// system forbids that.
pub(crate) fn give_way(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

/// Runs `work` on a new thread with that niceness. Joining the thread reports a panic.
///
/// # Errors
/// The system cannot start a thread.
pub(crate) fn start<T: Send + 'static>(
    name: &str,
    niceness: i32,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let name = name.to_owned();
    Builder::new().name(name.clone()).spawn(move || {
        give_way(niceness);
        count_panic(&name, work).unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Runs CPU-bound work that a client waits for, on a pooled thread of low priority.
///
/// # Errors
/// The work panicked, or the runtime is ending.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    thread_local! {
        static GIVES_WAY: Cell<bool> = const { Cell::new(false) };
    }
    spawn_blocking(|| {
        // The pool reuses its threads, and niceness adds up.
        if !GIVES_WAY.replace(true) {
            give_way(NICENESS);
        }
        count_panic("slow request", work).unwrap_or_else(|panic| resume_unwind(panic))
    })
    .await
}

/// The number of threads and tasks of this process that have panicked.
pub fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// Counts and logs the panic of the thread or task of that name.
pub(crate) fn note_panic(name: &str) {
    PANICS.fetch_add(1, Ordering::Relaxed);
    tracing::error!(
        work = name,
        "background work panicked; this is a bug: report it with the message on standard error"
    );
}

/// Runs one job, and returns `None` if it panics.
pub fn catch<T>(name: &str, work: impl FnOnce() -> T) -> Option<T> {
    count_panic(name, work).ok()
}

fn count_panic<T>(name: &str, work: impl FnOnce() -> T) -> std::thread::Result<T> {
    let work = || {
        test_points::panic_once(name);
        work()
    };
    catch_unwind(AssertUnwindSafe(work)).inspect_err(|_| note_panic(name))
}

/// Like [`catch`], for a task.
pub(crate) async fn catch_task<T>(name: &str, task: impl Future<Output = T>) -> Option<T> {
    let task = async {
        test_points::panic_once(name);
        task.await
    };
    AssertUnwindSafe(task).catch_unwind().await.inspect_err(|_| note_panic(name)).ok()
}

/// Runs the loop of a thread until it returns, and begins it again after each panic.
pub(crate) fn keep_running(name: &str, mut work: impl FnMut()) {
    while catch(name, &mut work).is_none() {
        std::thread::sleep(RESTART_PAUSE);
    }
}

/// Starts a thread whose loop [keeps running](keep_running).
pub(crate) fn start_loop(
    name: &'static str,
    work: impl FnMut() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(move || keep_running(name, work))
}

/// Runs a task until it returns, and makes another one after each panic.
pub async fn keep_task_running<F: Future<Output = ()>>(name: &str, mut task: impl FnMut() -> F) {
    while catch_task(name, task()).await.is_none() {
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}
