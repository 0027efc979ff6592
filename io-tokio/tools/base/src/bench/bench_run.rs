//! Schedules the operations of a run, from its start to its end.
//!
//! ```text
//! all connected ──> warm-up ──> start ──turn ──turn ── ... ──> total reached, time up, or stopped
//!                                 └ operations count if they end between start and end
//! ```
//!
//! Each operation takes a turn. Turns are numbered across all clients, so a run has exactly the
//! requested total. With a rate, each turn is due at a fixed time; late clients catch up by at most
//! [`SLACK`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// Delay that may be caught up, so that coarse timers do not lower the rate.
const SLACK: Duration = Duration::from_millis(10);

/// Limits of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunLimits {
    /// Number of turns; unlimited if `None`.
    pub total: Option<u64>,
    /// Duration of the warm-up, whose operations do not count.
    pub warm: Duration,
    /// Duration of the run after the warm-up; unlimited if `None`.
    pub lasts: Option<Duration>,
    /// Turns per second; unlimited if `None`.
    pub rate: Option<u64>,
}

/// One run, shared by its threads.
#[derive(Debug)]
pub struct BenchRun {
    terms: RunLimits,
    begun: OnceLock<Instant>,
    taken: AtomicU64,
    /// When the next turn is due, in nanoseconds since the start.
    due_nanos: AtomicU64,
    /// For each rendezvous, the number of tasks that have arrived.
    arrived: [watch::Sender<usize>; 2],
    stopped: watch::Sender<bool>,
}

/// A point at which tasks wait for each other.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rendezvous {
    /// All are connected.
    Ready = 0,
    /// All requests were sent.
    Sent = 1,
}

impl BenchRun {
    /// Creates a run that starts when all clients are ready.
    pub fn new(terms: RunLimits) -> Self {
        Self {
            terms,
            begun: OnceLock::new(),
            taken: AtomicU64::new(0),
            due_nanos: AtomicU64::new(0),
            arrived: std::array::from_fn(|_| watch::channel(0).0),
            stopped: watch::channel(false).0,
        }
    }

    /// Creates a run that starts now.
    pub(crate) fn started(terms: RunLimits) -> Self {
        Self { begun: Instant::now().into(), ..Self::new(terms) }
    }

    /// The time of the start, or now if it has not started.
    pub fn begun(&self) -> Instant {
        self.begins_at().unwrap_or_else(Instant::now)
    }

    /// The time of the start after the warm-up; `None` until all clients are ready.
    pub fn begins_at(&self) -> Option<Instant> {
        self.begun.get().copied()
    }

    /// Its limits.
    pub const fn terms(&self) -> RunLimits {
        self.terms
    }

    /// The time of the end, if the duration is limited.
    pub fn end(&self) -> Option<Instant> {
        Some(self.begun() + self.terms.lasts?)
    }

    /// The number of turns taken so far.
    pub fn taken(&self) -> u64 {
        let total = self.terms.total.unwrap_or(u64::MAX);
        self.taken.load(Ordering::Relaxed).min(total)
    }

    /// Stops the run and cancels operations in flight.
    pub fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// Waits for `work`; `None` if the run is stopped before.
    pub(super) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            biased;
            // Cannot fail: `self` holds the sender.
            _ = stopped.wait_for(|is_stopped| *is_stopped) => None,
            outcome = work => Some(outcome),
        }
    }

    /// Waits until `threads` tasks have arrived. The first rendezvous starts the run.
    pub(super) async fn meet(&self, at: Rendezvous, threads: usize) {
        let arrived = &self.arrived[at as usize];
        let mut others = arrived.subscribe();
        arrived.send_modify(|count| *count += 1);
        // Cannot fail: `self` holds the sender.
        let _ = others.wait_for(|count| *count >= threads).await;
        self.begun.get_or_init(|| Instant::now() + self.terms.warm);
    }

    /// Waits for the next turn; `None` if there are no more.
    pub(crate) async fn turn(&self) -> Option<u64> {
        let end = self.end();
        if let Some(rate) = self.terms.rate {
            let due = self.begun() + self.reserve(rate);
            if end.is_some_and(|end| due >= end) {
                return None;
            }
            if due > Instant::now() {
                tokio::time::sleep_until(due.into()).await;
            }
        }
        if end.is_some_and(|end| Instant::now() >= end) {
            return None;
        }
        let turn = self.taken.fetch_add(1, Ordering::Relaxed);
        (turn < self.terms.total.unwrap_or(u64::MAX)).then_some(turn)
    }

    /// Reserves a turn, and returns when it is due after the start.
    fn reserve(&self, rate: u64) -> Duration {
        let interval = 1_000_000_000 / rate.max(1);
        let elapsed = self.begun().elapsed().saturating_sub(SLACK).as_nanos() as u64;
        let next = |due: u64| Some(due.max(elapsed) + interval);
        let due = self.due_nanos.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        // Cannot fail: `next` always returns a value.
        Duration::from_nanos(due.unwrap_or(elapsed).max(elapsed))
    }

    /// The time since the start, if operations that end now count.
    pub(super) fn counted(&self, now: Instant) -> Option<Duration> {
        let since_begin = now.checked_duration_since(self.begun())?;
        self.terms.lasts.is_none_or(|lasts| since_begin < lasts).then_some(since_begin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take_all(bench_run: &BenchRun) -> Vec<u64> {
        let mut turns = Vec::new();
        while let Some(turn) = bench_run.turn().await {
            turns.push(turn);
        }
        turns
    }

    #[tokio::test(flavor = "current_thread")]
    async fn there_are_as_many_turns_as_were_asked_for() {
        let bench_run = BenchRun::new(RunLimits { total: Some(3), ..RunLimits::default() });
        bench_run.meet(Rendezvous::Ready, 1).await;
        assert_eq!(take_all(&bench_run).await, [0, 1, 2]);
        assert_eq!(bench_run.taken(), 3);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_rate_spreads_turns_over_time() {
        let terms = RunLimits { total: Some(30), rate: Some(200), ..RunLimits::default() };
        let bench_run = BenchRun::new(terms);
        bench_run.meet(Rendezvous::Ready, 1).await;
        assert_eq!(take_all(&bench_run).await.len(), 30);
        assert!(bench_run.begun().elapsed() >= Duration::from_millis(130));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn operations_outside_the_measured_time_do_not_count() {
        let warm = Duration::from_secs(5);
        let lasts = Duration::from_secs(1);
        let bench_run =
            BenchRun::new(RunLimits { warm, lasts: Some(lasts), ..RunLimits::default() });
        bench_run.meet(Rendezvous::Ready, 1).await;
        let begun = bench_run.begins_at().unwrap();
        assert_eq!(bench_run.counted(Instant::now()), None);
        assert_eq!(bench_run.counted(begun), Some(Duration::ZERO));
        assert_eq!(bench_run.counted(begun + lasts), None);
        assert!(bench_run.turn().await.is_some(), "a warm-up takes turns");
    }

    #[tokio::test(flavor = "current_thread")]
    async fn stop_cancels_operations_in_flight() {
        let bench_run = BenchRun::new(RunLimits::default());
        bench_run.stop();
        assert_eq!(bench_run.unless_stopped(std::future::pending::<()>()).await, None);
    }
}
