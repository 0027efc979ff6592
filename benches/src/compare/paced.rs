//! Puts at a constant rate, well below a server's limit, to measure latency instead of throughput.

use std::time::{Duration, Instant};

use quorate_tools::bench::{Keys, Load, RunLimits};

use crate::Outcome;
use crate::data;
use crate::measure::{mib, peak_rss};
use crate::servers::Cluster;
use crate::sizes::VALUE_BYTES;
use crate::table::median;

const CLIENTS: usize = 16;
const CONNECTIONS: usize = 4;
/// Puts per second.
const RATE: u64 = 2_000;
/// Number of keys.
const KEYS: u64 = 10_000;

/// Latencies of puts, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) longest: f64,
}

impl Waits {
    /// The medians of all percentiles, and the greatest maximum.
    pub(crate) fn middle(all: &[Self]) -> Self {
        let of =
            |pick: fn(&Self) -> f64| median(all.iter().map(pick).collect()).unwrap_or(f64::NAN);
        let longest = all.iter().map(|waits| waits.longest).fold(0.0, f64::max);
        Self { p50: of(|waits| waits.p50), p99: of(|waits| waits.p99), longest }
    }
}

/// Puts at a constant rate for this long.
pub(crate) fn paced(cluster: &Cluster, lasts: Duration) -> Outcome<Waits> {
    let limits = RunLimits { lasts: Some(lasts), rate: Some(RATE), ..RunLimits::default() };
    let puts = data::puts(Keys::numbered("paced/", KEYS), VALUE_BYTES);
    let stats = data::run_calls(cluster, &Load::new(CLIENTS, CONNECTIONS, 1), limits, puts)?;
    let [p50, p99, longest] = [0.5, 0.99, 1.0].map(|quantile| stats.micros_at(quantile));
    Ok(Waits { p50, p99, longest })
}

/// Measures several windows of undisturbed puts.
pub(crate) fn calm(cluster: &Cluster, windows: u32, each: Duration) -> Outcome<Waits> {
    let waits: Vec<Waits> = (0..windows).map(|_| paced(cluster, each)).collect::<Outcome<_>>()?;
    Ok(Waits::middle(&waits))
}

/// Measures windows of puts until the concurrent work is done, at least one. Also returns the
/// duration of the work.
pub(crate) fn during(
    cluster: &Cluster,
    each: Duration,
    work: impl FnOnce() -> Outcome<()> + Send,
) -> Outcome<(Waits, Duration)> {
    std::thread::scope(|scope| {
        let begun = Instant::now();
        let working = scope.spawn(move || work().map(|()| begun.elapsed()));
        let mut waits = vec![paced(cluster, each)?];
        while !working.is_finished() {
            waits.push(paced(cluster, each)?);
        }
        let took = working.join().map_err(|_| "the work panicked")??;
        Ok((Waits::middle(&waits), took))
    })
}

/// Latencies with and without a disturbance, measured in turns.
pub(crate) struct Turns(Vec<(Waits, Waits)>);

impl Turns {
    pub(crate) fn take(
        rounds: u32,
        mut without: impl FnMut() -> Outcome<Waits>,
        mut with: impl FnMut() -> Outcome<Waits>,
    ) -> Outcome<Self> {
        (0..rounds).map(|_| Ok((without()?, with()?))).collect::<Outcome<_>>().map(Self)
    }

    /// Like `take`, and also measures the cluster's memory in MiB: the minimum without the
    /// disturbance, and how much higher the maximum with it is.
    pub(crate) fn take_with_memory(
        cluster: &Cluster,
        rounds: u32,
        without: impl Fn() -> Outcome<Waits> + Sync,
        with: impl Fn() -> Outcome<Waits> + Sync,
    ) -> Outcome<(Self, f64, f64)> {
        let (mut least, mut most) = (u64::MAX, 0);
        let turns = Self::take(
            rounds,
            || {
                let (waits, peak) = peak_rss(cluster, &without)?;
                least = least.min(peak);
                Ok(waits)
            },
            || {
                let (waits, peak) = peak_rss(cluster, &with)?;
                most = most.max(peak);
                Ok(waits)
            },
        )?;
        Ok((turns, mib(least), mib(most.saturating_sub(least))))
    }

    pub(crate) fn describe(&self, what: &str) -> String {
        let (without, with): (Vec<_>, Vec<_>) = self.0.iter().copied().unzip();
        let (without, with) = (Waits::middle(&without), Waits::middle(&with));
        format!(
            "{what:28} put p50 {:7.0} -> {:7.0} us   p99 {:7.0} -> {:7.0} us   {:.2}x",
            without.p50,
            with.p50,
            without.p99,
            with.p99,
            with.p99 / without.p99
        )
    }
}
