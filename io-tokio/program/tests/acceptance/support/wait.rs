//! All ways in which a test may wait or measure time. None depends on the speed of the machine.

use std::fmt;
use std::time::{Duration, Instant};

use super::DEADLINE;

/// The pause before a condition is checked again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats a call until it returns the expected answer. After the [`DEADLINE`], it shows the last.
#[track_caller]
pub(crate) fn assert_eventually<T>(expected: &T, mut ask: impl FnMut() -> T)
where
    T: PartialEq + fmt::Debug,
{
    let mut answer = None;
    holds_in_time(|| answer.insert(ask()) == expected);
    assert_eq!(answer.as_ref(), Some(expected));
}

/// Waits until a condition holds. Panics with `what` after the [`DEADLINE`].
#[track_caller]
pub(crate) fn wait_for(what: &str, claim: impl FnMut() -> bool) {
    assert!(holds_in_time(claim), "{what}: not within {DEADLINE:?}");
}

/// Like `wait_for`, until `find` returns a value.
#[track_caller]
pub(crate) fn wait_for_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let mut found = None;
    wait_for(what, || {
        found = find();
        found.is_some()
    });
    found.expect("waited for")
}

/// Like `wait_for`, in an async test.
pub(crate) async fn wait_for_async(what: &str, mut claim: impl AsyncFnMut() -> bool) {
    in_time(what, async {
        while !claim().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
    .await;
}

/// Awaits a future. Panics with `what` after the [`DEADLINE`].
pub(crate) async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(DEADLINE, future).await;
    outcome.unwrap_or_else(|_| panic!("{what}: not within {DEADLINE:?}"))
}

pub(super) fn holds_in_time(mut claim: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + DEADLINE;
    while !claim() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Lets time pass where that is the subject: a lease must outlive its TTL, or nothing may happen.
/// Whatever the test asserts afterwards must also hold if this takes much longer.
pub(crate) fn let_pass(time: Duration) {
    std::thread::sleep(time);
}

/// Like `let_pass`, in an async test.
pub(crate) async fn let_pass_async(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Checks lower bounds on time, which a slow machine cannot break. Start it before the call that
/// starts the server's timer. It prints as the time since its start.
#[derive(Clone, Copy)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Whether at least this much time has passed since the start.
    pub(crate) fn has_reached(self, time: Duration) -> bool {
        self.0.elapsed() >= time
    }

    /// Asserts that `what` has not happened earlier than this long after the start.
    #[track_caller]
    pub(crate) fn assert_at_least(self, time: Duration, what: &str) {
        assert!(self.has_reached(time), "{what}: after {self}, which is less than {time:?}");
    }
}

impl fmt::Display for Stopwatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.1?}", self.0.elapsed())
    }
}
