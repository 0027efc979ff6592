//! Puts at a constant rate, well below a server's limit, to measure latency instead of throughput.

use std::time::{Duration, Instant};

use quorate_tools::bench::{Keys, Load, RunLimits};

use crate::Outcome;
use crate::data;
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
