//! `quorate-sim run`: runs many seeds.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_core::probes::{PROBES, hits};
use quorate_io_sim::world::{Report, Schedule};

use super::chosen::Sizes;
use super::each_minute::EachMinute;
use super::failures::{Failures, Group};
use super::parallel::{lock, run_until};
use super::reports::{Case, Result as Outcome};
use super::watchdog::{self, Usage, watch};
use super::{invocation, say, say_error, signals, write_file};
use quorate_sim_tests::failure::{Failure, Found, check_schedule, observe_schedule};
use quorate_sim_tests::mutation::{Rarities, WithProbes, mutate};
use quorate_sim_tests::scenario::Scenario;

/// Examples below the flags of `run --help`.
const EXAMPLES: &str = "\
Examples:
  quorate-sim run --seeds 1000 --jobs 4
      Stop at the first failure, and say what led to it.
  quorate-sim run --minutes 10 --keep-going --known known-failures.txt --junit result.xml
      List each distinct failure once. A line of known-failures.txt is the beginning of such a
      failure's text, for example `Correctness, raft`. Such failures do not fail the run.

Exit codes: 0 no failure, or known ones only; 1 a wrong answer; 2 invalid arguments; 3 something did
not happen in time; 4 a crash; 5 two runs of one seed differ. The first failure that is not known
decides. SIGINT and SIGTERM end the run after its present seeds, with 130 or 143 if none failed.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run as many seeds as fit into this many minutes.
    #[arg(long, conflicts_with = "seeds")]
    minutes: Option<u64>,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    start: u64,
    #[command(flatten)]
    sizes: Sizes,
    /// Part of the seeds to run, as I/N: `0/4` to `3/4` split them over four machines.
    #[arg(long, default_value = "0/1", value_parser = parse_shard)]
    shard: (u64, u64),
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Run each seed once; by default each runs twice and the traces must be equal.
    #[arg(long)]
    once: bool,
    /// Run only every Nth seed twice; CI finds more with 10.
    #[arg(long, value_name = "N", default_value = "1", conflicts_with = "once")]
    repeat_every: NonZeroU64,
    /// After each seed that reaches a rare probe, run this many schedules with more faults there.
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "calm")]
    mutations: u64,
    /// Do not stop at a failure, and print one line for each distinct one.
    #[arg(long)]
    keep_going: bool,
    /// File of known failures, which do not fail the run: one a line; `#` begins a comment.
    #[arg(long, value_name = "FILE")]
    known: Option<PathBuf>,
    /// Fail if the exceptions of docs/identity.md excuse an objection in more than this share of
    /// seeds.
    #[arg(long, value_name = "PERCENT")]
    excused_max: Option<u64>,
    /// Write the result as JUnit XML to this file.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the result as JSON to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl RunArgs {
    /// The schedule of a failure, and the command that replays it. A mutation gets a file for that.
    fn keep<S: Scenario>(&self, group: &Group) -> Result<(Schedule, String), std::io::Error> {
        let program = invocation::program();
        let seed = group.first.seed;
        let Some(mutation) = group.mutation.clone() else {
            let command = format!("{program} replay {seed}{}", self.sizes.flags());
            return Ok((self.sizes.draw::<S>(seed), command));
        };
        let file = format!("mutated_{}.schedule", group.first.name());
        write_file(file.as_ref(), &mutation.write())?;
        Ok((mutation, format!("{program} replay --schedule {file}")))
    }
}

pub(super) fn parse_shard(text: &str) -> Result<(u64, u64), String> {
    let parts = text.split_once('/').and_then(|(i, n)| Some((i.parse().ok()?, n.parse().ok()?)));
    match parts {
        Some((i, n)) if i < n => Ok((i, n)),
        _ => Err(String::from("expected I/N with I less than N, for example 0/4")),
    }
}

/// The words by which a run counts its recoveries and restores.
const REMEDIES: [&str; 4] =
    ["recovered", "recovered-by-force", "recovered-stopped", "restored-keys"];

/// Totals over all runs.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    /// The seeds in which an exception has excused an objection.
    excused: u64,
    /// The seeds in which the operator has recovered the cluster, or restored its keys.
    remedied: u64,
    mutations: u64,
    rarities: Rarities,
    simulated_ns: u64,
    answered: u64,
    events: u64,
    /// For each fault: how often it struck, and in how many seeds.
    fired: BTreeMap<&'static str, (u64, u64)>,
    failures: Failures,
}

impl Totals {
    fn add<O>(&mut self, report: &Report<O>, runs: u64) {
        self.seeds += 1;
        self.excused += u64::from(report.limit().is_some());
        self.remedied += u64::from(REMEDIES.iter().any(|word| report.fired.contains_key(word)));
        self.simulated_ns += runs * report.ended_at;
        self.answered += runs * report.answered;
        self.events += runs * report.events;
        let counts = report.network;
        let fault_profile = [
            ("net-lost", counts.lost),
            ("net-duplicated", counts.duplicated),
            ("net-reordered", counts.reordered),
            ("net-slowed", counts.slowed),
            ("net-misdelivered", counts.astray),
            ("net-reset", counts.resets),
        ];
        let struck = report.fired.iter().map(|(word, times)| (*word, *times));
        for (word, times) in struck.chain(fault_profile) {
            let (all, seeds) = self.fired.entry(word).or_default();
            *all += times;
            *seeds += u64::from(times > 0);
        }
    }

    fn say(&self, cpu: Duration) {
        let cpu_us = cpu.as_micros().max(1);
        let parts = |ns: u64, unit: u64| format!("{}.{:02}", ns / unit, ns % unit * 100 / unit);
        let per_cpu_hour = u128::from(self.simulated_ns) / 1_000 / cpu_us;
        let per_cpu_second = |n: u64| u128::from(n) * 1_000_000 / cpu_us;
        say(&format!("seeds                         {}", self.seeds));
        say(&format!("  with an excused objection   {}", self.excused));
        say(&format!("  with a recovery or restore  {}", self.remedied));
        if self.mutations > 0 {
            say(&format!("mutations                     {}", self.mutations));
        }
        say(&format!("simulated hours               {}", parts(self.simulated_ns, HOUR)));
        say(&format!("simulated years               {}", parts(self.simulated_ns, 8_766 * HOUR)));
        say(&format!("simulated hours per CPU hour  {per_cpu_hour}"));
        say(&format!("calls per CPU second          {}", per_cpu_second(self.answered)));
        say(&format!("events per CPU second         {}", per_cpu_second(self.events)));
        self.say_faults();
        if let Some(hits) = hits() {
            say_probes(&hits);
        }
        #[cfg(planted)]
        say(&format!("planted bug hit               {}", quorate_core::planted::struck()));
    }
}

/// Columns of the table of faults.
const COLUMNS: usize = 4;

impl Totals {
    /// Prints how often each fault struck, in a few columns, so that the totals fit on a screen.
    fn say_faults(&self) {
        say("faults (share of seeds)");
        let share = |seeds: u64| 100 * seeds / self.seeds.max(1);
        let fired = self.fired.iter();
        let fired = fired.map(|(word, (n, seeds))| format!("{word} {n} ({} %)", share(*seeds)));
        for row in fired.collect::<Vec<_>>().chunks(COLUMNS) {
            let cells: String = row.iter().map(|cell| format!("  {cell:<27}")).collect();
            say(cells.trim_end());
        }
    }
}

/// Prints how often each probe was hit, in builds that count them.
fn say_probes(hits: &[u64]) {
    let reached = hits.iter().filter(|times| **times > 0).count();
    say(&format!("probes hit                    {reached} of {}", PROBES.len()));
    for (name, times) in PROBES.iter().zip(hits) {
        say(&format!("  {times:>12}    {name}"));
    }
}

const HOUR: u64 = 3_600_000_000_000;

/// Runs the seeds until one fails, or all, then prints the totals and the failures.
pub(super) fn run<S: Scenario>(args: &RunArgs) -> Result<Found, std::io::Error> {
    let count = if args.minutes.is_some() { u64::MAX } else { args.seeds };
    let of_all_shards = args.start..args.start.saturating_add(count);
    if of_all_shards.is_empty() {
        return Err(std::io::Error::other("these flags select no seed, so nothing was run"));
    }
    let seeds = of_all_shards.filter(|seed| seed % args.shard.1 == args.shard.0);
    let total = args.minutes.is_none().then(|| seeds.clone().count() as u64);
    let first = seeds.clone().next();
    if first.is_none() {
        say_error("warning: this shard has no seed, because there are more shards than seeds");
    }
    let failures = Failures::new(args.known.as_deref())?;
    signals::catch()?;
    // A wrong path shows now, and a run that is killed leaves no result of an earlier one.
    args.junit.iter().chain(&args.json).try_for_each(|path| write_file(path, ""))?;
    let bar = progress(total);
    let sum = Mutex::new(Totals { failures, ..Totals::default() });
    let began = Instant::now();
    let began_cpu = cpu_time();
    let each_minute = EachMinute::start();
    // The first seed runs even without time, so that `--minutes 0` checks something.
    let is_in_time = |seed: &u64| {
        Some(*seed) == first || args.minutes.is_none_or(|it| began.elapsed().as_secs() < 60 * it)
    };
    let stuck = |failure, mutation| {
        bar.finish_and_clear();
        let mut sum = lock(&sum);
        sum.seeds += 1;
        sum.failures.add(failure, mutation);
        let _ = report::<S>(args, &sum, began.elapsed()).map_err(|it| say_error(&it.to_string()));
    };
    run_until(args.jobs, seeds.take_while(is_in_time), |seed| {
        let work = || explore::<S>(args, seed, &sum, &stuck);
        let failed = watch(format!("seed {seed}"), work, |failure, _| stuck(failure, None));
        bar.inc(1);
        if bar.is_hidden() {
            each_minute.say(|| progress_line(&lock(&sum), total));
        }
        (failed && !args.keep_going) || signals::received().is_some()
    });
    bar.finish_and_clear();
    let cpu = match (began_cpu, cpu_time()) {
        (Some(before), Some(after)) => after.saturating_sub(before),
        _ => began.elapsed(),
    };
    let sum = lock(&sum);
    sum.say(cpu);
    report::<S>(args, &sum, began.elapsed())
}

/// Prints the failures, and writes the files for other programs.
fn report<S: Scenario>(args: &RunArgs, sum: &Totals, wall: Duration) -> std::io::Result<Found> {
    let outcome = sum.outcome::<S>(args, wall)?;
    say_failures(args, &outcome);
    if sum.is_excused_too_often(args) {
        let Totals { excused, seeds, .. } = sum;
        say(&format!(
            "but an exception has excused an objection in {excused} of {seeds} seeds, which is \
             above --excused-max; the counts limit-* say which one has grown"
        ));
    }
    for (path, text) in [(&args.junit, outcome.junit()), (&args.json, outcome.json())] {
        if let Some(path) = path {
            write_file(path, &text)?;
        }
    }
    Ok(sum.found(args))
}

impl Totals {
    /// An excuse hides whatever else goes wrong until the remedy, so too many are a failure.
    fn is_excused_too_often(&self, args: &RunArgs) -> bool {
        args.excused_max
            .is_some_and(|percent| 100 * self.excused > percent.saturating_mul(self.seeds))
    }

    fn found(&self, args: &RunArgs) -> Found {
        match self.failures.found() {
            Found::Nothing if self.is_excused_too_often(args) => Found::Wrong,
            found => found,
        }
    }

    /// The result for people and other programs. Runs the first seed of each failure once more to
    /// record what led to it.
    fn outcome<S: Scenario>(&self, args: &RunArgs, wall: Duration) -> std::io::Result<Outcome<'_>> {
        let groups = self.failures.in_order();
        // A thread that is stuck may still be filling the memory, so the process must end soon.
        let is_stuck = groups.iter().any(|(_, group)| group.first.oracle == watchdog::ORACLE);
        let cases = groups.into_iter().map(|(signature, group)| {
            let Failure { seed, found, text, .. } = &group.first;
            let (schedule, command) = args.keep::<S>(group)?;
            let summary = match found {
                Found::Difference => String::new(),
                _ if is_stuck => String::new(),
                _ => {
                    let summary = observe_schedule::<S>(&schedule, 0).summary(&schedule.plan);
                    summary.map_or_else(String::new, |it| it.to_string())
                }
            };
            let seed = *seed;
            let seeds = group.seeds;
            let is_known = group.is_known;
            let exit_code = *found as u8;
            Ok(Case { signature, seed, seeds, is_known, exit_code, text, summary, command })
        });
        Ok(Outcome {
            seeds: self.seeds,
            excused_seeds: self.excused,
            remedied_seeds: self.remedied,
            first_seed: args.start,
            wall_seconds: wall.as_secs(),
            simulated_seconds: self.simulated_ns / 1_000_000_000,
            exit_code: signals::exit_code(self.found(args)),
            signal: signals::received(),
            cases: cases.collect::<std::io::Result<_>>()?,
        })
    }
}

/// Prints one line for each distinct failure, or the whole story if the run stopped at it.
fn say_failures(args: &RunArgs, outcome: &Outcome<'_>) {
    for case in &outcome.cases {
        let Case { signature, seed, seeds, is_known, text, summary, command, .. } = case;
        if args.keep_going || *is_known {
            let known = if *is_known { ", known" } else { "" };
            say(&format!("{seeds} seeds, first {seed}{known}: {signature}"));
        } else {
            say(&format!("seed {seed}: {text}\n{summary}\nreproduce with: {command}"));
        }
    }
    if let Some(signal) = outcome.signal {
        say(&format!("{signal} has ended the run early"));
    }
    let new = outcome.cases.iter().find(|case| !case.is_known);
    if new.is_none() {
        let other = if outcome.cases.is_empty() { "" } else { " else" };
        say(&format!("nothing{other} failed in {} seeds", outcome.seeds));
    }
    if let Some(Case { command, .. }) = new {
        say(&format!("see what happened: {}", command.replacen(" replay ", " show ", 1)));
        say(&format!("make it small:     {}", command.replacen(" replay ", " shrink ", 1)));
    }
}

fn progress_line(sum: &Totals, total: Option<u64>) -> String {
    let total = total.map_or_else(String::new, |total| format!(" of {total}"));
    let firsts = sum.failures.in_order().into_iter().map(|(_, group)| group.first.seed);
    let firsts: Vec<String> = firsts.map(|seed| format!(", seed {seed}")).collect();
    format!("{}{total} seeds, {} distinct failures{}", sum.seeds, firsts.len(), firsts.concat())
}

/// Runs a seed and its mutations. Returns whether one has a failure that is not known.
fn explore<S: Scenario>(
    args: &RunArgs,
    seed: u64,
    sum: &Mutex<Totals>,
    stuck: &impl Fn(Failure, Option<Schedule>),
) -> bool {
    // Each shard repeats the same share of its seeds.
    let once = args.once || seed / args.shard.1 % args.repeat_every != 0;
    let schedule = args.sizes.draw::<S>(seed);
    let (report, failure) = check_schedule::<WithProbes<S>>(&schedule, once, 0);
    lock(sum).add(&report, if once || report.violation.is_some() { 1 } else { 2 });
    if let Some(failure) = failure {
        return lock(sum).failures.add(failure, None);
    }
    let Some(moment) = lock(sum).rarities.add(&report.observer.0) else { return false };
    for number in (0..args.mutations).take_while(|_| signals::received().is_none()) {
        let mutation = mutate(&schedule, moment, number);
        let work = || check_schedule::<WithProbes<S>>(&mutation, true, 0).1;
        let name = format!("mutation {number} of seed {seed}");
        let failure = watch(name, work, |failure, _| stuck(failure, Some(mutation.clone())));
        lock(sum).mutations += 1;
        if let Some(failure) = failure {
            return lock(sum).failures.add(failure, Some(mutation));
        }
    }
    false
}

/// A progress bar on a terminal, hidden elsewhere. `seeds` is the total, if it is known.
fn progress(seeds: Option<u64>) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let words = match seeds {
        Some(_) => "{bar:40} {pos}/{len} seeds, {eta} left",
        None => "{spinner} {pos} seeds in {elapsed}",
    };
    let style = ProgressStyle::with_template(words);
    let bar = ProgressBar::with_draw_target(seeds, ProgressDrawTarget::stderr());
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// CPU time of this process.
fn cpu_time() -> Option<Duration> {
    Some(Usage::read(&std::fs::File::open("/proc/self/stat").ok()?)?.time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_i_of_n() {
        assert_eq!(parse_shard("2/3"), Ok((2, 3)));
        for wrong in ["3/3", "1", "a/b", "-1/2", "0/0"] {
            assert!(parse_shard(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn too_many_excused_seeds_fail_the_run() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: RunArgs,
        }
        let Line { args } = clap::Parser::parse_from(["run", "--excused-max=14"]);
        let found = |excused| Totals { seeds: 100, excused, ..Totals::default() }.found(&args);
        assert_eq!([14, 15].map(found), [Found::Nothing, Found::Wrong]);
    }

    #[test]
    fn cpu_time_is_available() {
        let before = cpu_time().unwrap();
        let began = Instant::now();
        while cpu_time().unwrap() < before + Duration::from_millis(20) {
            assert!(began.elapsed() < Duration::from_secs(60), "a busy process uses the processor");
            std::hint::spin_loop();
        }
    }
}
