//! Measures the effect of difficult clients on others, and on memory: one server at a time, with
//! the same puts with and without them.
//!
//! ```text
//! behind   a watcher catches up from revision 1     put p99 with and without
//! stuck    many watchers never read                   the same, and resident memory
//! exposed  untrusted clients hold connections, flood, list    put p99, and resident memory
//! ```
//!
//! Puts come at a constant rate. Windows with and without the difficult clients alternate; their
//! medians count. The difficult clients run at the lowest priority, because on their own machine
//! they would not use the server's processor.

mod behind;
mod exposed;
mod stuck;

use std::io::Write as _;
use std::time::Duration;

use clap::ValueEnum;

use crate::cli::{Args, StrainArgs};
use crate::measure::{mib, peak_rss};
use crate::paced::{Waits, paced};
use crate::servers::{self, Cluster, Setup};
use crate::{Outcome, block_on};

/// Time for which difficult clients run before puts are measured.
const SETTLING: Duration = Duration::from_secs(2);

/// A kind of difficult clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Strain {
    Behind,
    Stuck,
    Exposed,
}

/// Runs the requested kinds against every server that stores keys, and prints a line for each.
pub(crate) fn run(args: &Args, strain: &StrainArgs) -> Outcome<()> {
    let mut out = std::io::stdout();
    std::fs::create_dir_all(args.out_dir())?;
    for program in servers::find_programs(args)?.iter().filter(|it| !it.flavour.is_floor()) {
        writeln!(out, "{:8} {}", program.flavour.name(), program.version)?;
        for &members in &args.members {
            for which in &strain.only {
                let start = |setup| Cluster::start(program, members, &args.out_dir(), setup);
                let lines = match which {
                    Strain::Behind => behind::run(&start(Setup::Usual)?, strain),
                    Strain::Stuck => stuck::run(&start(Setup::Usual)?, strain),
                    Strain::Exposed => exposed::run(&start(Setup::TlsPort)?, strain),
                };
                lines?.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
            }
        }
    }
    Ok(())
}

/// The effect of difficult clients.
struct Effect {
    /// The latencies of puts without and with them, as text.
    latencies: String,
    /// The least memory without them and its growth with them, as text.
    memory: String,
    growth_mib: f64,
}

/// Measures puts without and with `clients`, in turns. The clients run until they are dropped, and
/// the puts beside them begin when `settle` returns.
fn measure(
    cluster: &Cluster,
    args: &StrainArgs,
    what: &str,
    clients: impl AsyncFn() -> Outcome<()> + Sync,
    settle: impl Fn() + Sync,
) -> Outcome<Effect> {
    let puts = || paced(cluster, args.seconds);
    let settled_puts = || {
        settle();
        puts()
    };
    let mut without = Vec::new();
    let mut with = Vec::new();
    let mut least = u64::MAX;
    let mut most = 0;
    for _ in 0..args.rounds {
        let (calm, calm_kib) = peak_rss(cluster, puts)?;
        let (strained, strained_kib) = peak_rss(cluster, || beside(&clients, settled_puts))?;
        without.push(calm);
        with.push(strained);
        least = least.min(calm_kib);
        most = most.max(strained_kib);
    }
    let without = Waits::middle(&without);
    let with = Waits::middle(&with);
    let latencies = format!(
        "{what:28} put p50 {:7.0} -> {:7.0} us   p99 {:7.0} -> {:7.0} us   {:.2}x",
        without.p50,
        with.p50,
        without.p99,
        with.p99,
        with.p99 / without.p99
    );
    let growth_mib = mib(most.saturating_sub(least));
    let memory = format!("memory {:.0} MiB and {growth_mib:.0} more", mib(least));
    Ok(Effect { latencies, memory, growth_mib })
}

/// Runs `clients` on a thread of the lowest priority while `work` runs.
fn beside<T>(
    clients: impl AsyncFnOnce() -> Outcome<()> + Send,
    work: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    std::thread::scope(|scope| {
        let (working, over) = tokio::sync::oneshot::channel::<()>();
        let difficult = scope.spawn(|| {
            rustix::process::nice(19)?;
            block_on(async {
                tokio::select! {
                    biased;
                    _ = over => Ok(()),
                    ended = clients() => ended,
                }
            })
        });
        let result = work();
        drop(working);
        difficult.join().map_err(|_| "the difficult client panicked")??;
        result
    })
}
