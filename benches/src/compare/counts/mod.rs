//! Counts what single calls cost a member, and compares that with an earlier program.
//!
//! Counts do not depend on the machine's speed, but a member's batches and timers do. So the calls
//! keep a slow pace at which each is alone, and the counts of an idle member are subtracted.

mod callgrind;

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use indicatif::ProgressBar;
use quorate_tools::bench::watch::{Watching, watch_of};
use quorate_tools::bench::{Connection, Target, noise};
use tokio::time::{sleep, sleep_until};

use crate::cli::Args;
use crate::lean_client::{Call, LeanClient};
use crate::servers::find_quorate;
use crate::sizes::VALUE_BYTES;
use crate::{Flavour, Outcome, block_on, progress};
use callgrind::{CountedMember, Counts};

const FIGURES: [&str; 3] = ["instructions", "allocations", "system calls"];
/// A count may be at most this multiple of the earlier program's.
const RATIO_MAX: f64 = 1.03;
/// The time from one call to the next. The store's thread rests for 20 ms after a write.
const PACE: Duration = Duration::from_millis(50);
/// A member syncs its store 2 s after its last write, and is idle only then.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// The calls of one kind take 5 s, which is the longest period of a member's regular work.
const CALLS: u32 = 100;
/// The result is the median of the rounds. One more comes first, in which Valgrind translates code.
const ROUNDS: usize = 3;
/// Each has a stream of its own.
const WATCHERS: usize = 20;
const KEY: Bytes = Bytes::from_static(b"/registry/leases/a");
const OTHER_KEY: Bytes = Bytes::from_static(b"/registry/leases/b");
const WATCHED_KEY: Bytes = Bytes::from_static(b"/registry/leases/c");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Idle,
    Put,
    Get,
    Transaction,
    /// A put with watchers. Its cost is shown without that of the put, for one watcher.
    Event,
    Watch,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Idle, "idle"),
    (Kind::Get, "get"),
    (Kind::Watch, "watch"),
    (Kind::Put, "put"),
    (Kind::Transaction, "transaction"),
    (Kind::Event, "event"),
];

/// The costs of each kind of call, by its name.
type Costs = Vec<(&'static str, Counts)>;

pub(crate) fn run(args: &Args, before: &Path) -> Outcome<()> {
    let now = find_quorate(args)?;
    let out = args.out_dir();
    fs::create_dir_all(&out)?;
    let bar = progress((2 * (ROUNDS + 1) * KINDS.len()) as u64);
    let (costs_before, costs_now) = thread::scope(|scope| {
        let earlier = scope.spawn(|| block_on(measure(before, &out.join("before"), &bar)));
        let costs_now = block_on(measure(&now, &out.join("now"), &bar));
        (earlier.join().unwrap_or_else(|_| Err("a measurement panicked".into())), costs_now)
    });
    bar.finish_and_clear();
    let (table, is_dearer) = compare(&costs_before?, &costs_now?);
    let dumps = out.join("{before,now}");
    writeln!(io::stdout(), "{table}\n`callgrind_annotate` reads the dumps in {}", dumps.display())?;
    match is_dearer {
        true => Err("a count has grown by more than 3 %; compare the dumps of that call".into()),
        false => Ok(()),
    }
}

/// Returns a table, and whether any count has grown too much.
fn compare(before: &Costs, now: &Costs) -> (String, bool) {
    let mut table = format!("{:26}{:>12}{:>12}{:>8}\n", "", "before", "now", "ratio");
    let mut is_any_dearer = false;
    for ((name, before), (_, now)) in before.iter().zip(now) {
        for ((figure, before), now) in FIGURES.iter().zip(before).zip(now) {
            // A count near zero is the difference of two larger ones, and has their noise.
            let is_dearer = *now > (before * RATIO_MAX).max(before + 0.5);
            let verdict = if is_dearer { "  <-- dearer" } else { "" };
            let ratio = now / before;
            table += &format!("{name:12}{figure:14}{before:12.1}{now:12.1}{ratio:8.3}{verdict}\n");
            is_any_dearer |= is_dearer;
        }
    }
    (table, is_any_dearer)
}

/// Measures one program, and keeps the dumps of its last round in `dumps`.
async fn measure(program: &Path, dumps: &Path, bar: &ProgressBar) -> Outcome<Costs> {
    fs::create_dir_all(dumps)?;
    let mut member = CountedMember::start(program, dumps)?;
    let mut clients = Clients::connect(&member).await?;
    let mut rounds = Vec::new();
    for _ in 0..=ROUNDS {
        sleep(SETTLED_AFTER).await;
        let mut windows = Vec::new();
        for (kind, name) in KINDS {
            bar.set_message(name);
            windows.push(clients.run_window(kind, &mut member).await?);
            fs::rename(member.last_dump(), dumps.join(name))?;
            bar.inc(1);
        }
        rounds.push(costs_of(&windows));
    }
    let median = |kind: usize, figure: usize| {
        let mut counts: Vec<f64> =
            rounds[1..].iter().map(|it: &Costs| it[kind].1[figure]).collect();
        counts.sort_by(f64::total_cmp);
        counts[counts.len() / 2]
    };
    let names = rounds[0].iter().map(|(name, _)| *name).enumerate();
    let costs: Costs =
        names.map(|(kind, name)| (name, std::array::from_fn(|it| median(kind, it)))).collect();
    if costs.iter().any(|(_, [_, allocations, _])| *allocations < 1.0) {
        return Err(format!("{} shows no allocations; keep its symbols", program.display()).into());
    }
    Ok(costs)
}

/// The counts of a member during one span of time.
struct Window {
    counts: Counts,
    seconds: f64,
}

/// The costs of single calls in one round, whose windows are in the order of [`KINDS`].
fn costs_of(windows: &[Window]) -> Costs {
    let idle = &windows[0];
    let each_call = |window: &Window| -> Counts {
        let idle_share = window.seconds / idle.seconds;
        let own = |figure: usize| window.counts[figure] - idle_share * idle.counts[figure];
        std::array::from_fn(|figure| own(figure) / f64::from(CALLS))
    };
    let mut put = Counts::default();
    let mut costs = Costs::new();
    for ((kind, name), window) in KINDS.into_iter().zip(windows).skip(1) {
        let mut counts = each_call(window);
        match kind {
            Kind::Put => put = counts,
            Kind::Event => {
                counts = std::array::from_fn(|it| (counts[it] - put[it]) / WATCHERS as f64)
            }
            _ => {}
        }
        costs.push((name, counts));
    }
    costs
}

struct Clients {
    /// It sends each call in one write, so that the member never reads half of one.
    caller: LeanClient,
    watchers: Vec<Watching>,
    /// The stream on which watches are created.
    creator: Watching,
    calls: u64,
    _connection: Connection,
}

impl Clients {
    async fn connect(member: &CountedMember) -> Outcome<Self> {
        let caller = LeanClient::connect(Flavour::Quorate, member.address).await?;
        let connection = Target::of_ports(&[member.address])?.line(0).await?;
        let mut watchers = Vec::new();
        for _ in 0..WATCHERS {
            watchers.push(Watching::open(&connection, watch_of(WATCHED_KEY, Bytes::new())).await?);
        }
        let creator = Watching::open(&connection, watch_of("/quiet".into(), Bytes::new())).await?;
        let mut this = Self { caller, watchers, creator, calls: 0, _connection: connection };
        this.put(&[KEY]).await?;
        Ok(this)
    }

    async fn run_window(&mut self, kind: Kind, member: &mut CountedMember) -> Outcome<Window> {
        member.take_counts()?;
        let begun = Instant::now();
        for _ in 0..CALLS {
            let next_at = Instant::now() + PACE;
            self.call(kind).await?;
            sleep_until(next_at.into()).await;
        }
        let seconds = begun.elapsed().as_secs_f64();
        Ok(Window { counts: member.take_counts()?, seconds })
    }

    async fn call(&mut self, kind: Kind) -> Outcome<()> {
        self.calls += 1;
        match kind {
            Kind::Idle => {}
            Kind::Put => self.put(&[KEY]).await?,
            Kind::Transaction => self.put(&[KEY, OTHER_KEY]).await?,
            Kind::Get => {
                let get = Call::Get { key: KEY, is_fresh: true, value_bytes: VALUE_BYTES };
                self.caller.call(&get).await?;
            }
            Kind::Event => {
                self.put(&[WATCHED_KEY]).await?;
                for watcher in &mut self.watchers {
                    watcher.next().await?;
                }
            }
            Kind::Watch => {
                let key = format!("/quiet/{:06}", self.calls);
                self.creator.add(watch_of(key.into(), Bytes::new())).await?;
            }
        }
        Ok(())
    }

    async fn put(&mut self, keys: &[Bytes]) -> Outcome<()> {
        let pairs = keys.iter().map(|key| (key.clone(), noise(self.calls, VALUE_BYTES))).collect();
        self.caller.call(&Call::Put { pairs, are_new: false }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_more_allocation_in_a_get_is_too_much() {
        let get = |instructions, allocations| vec![("get", [instructions, allocations, 3.0])];
        let is_dearer = |now| compare(&get(60_000.0, 18.0), &now).1;
        assert!(!is_dearer(get(61_700.0, 18.2)));
        assert!(is_dearer(get(61_900.0, 18.0)));
        assert!(is_dearer(get(60_000.0, 19.0)));
    }
}
