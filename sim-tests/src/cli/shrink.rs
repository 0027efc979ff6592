//! `quorate-sim shrink`: reduces a failing plan and saves it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_io_sim::world::Schedule;
use quorate_sim_tests::failure::{Failure, Found};
use quorate_sim_tests::scenario::Scenario;
use quorate_sim_tests::shrink::shrink_schedule;
use quorate_sim_tests::timeline::explain;

use super::checker::{Checker, ends_process};
use super::chosen::Chosen;
use super::each_minute::EachMinute;
use super::watchdog::watch;
use super::{about, invocation, planted, say, say_error, signals, write_file};

#[derive(Debug, Args)]
pub(super) struct ShrinkArgs {
    #[command(flatten)]
    chosen: Chosen,
    /// Maximum number of runs. If they end before nothing is left to remove, the output says so.
    #[arg(long, default_value_t = 4_000)]
    runs: u64,
    /// Folder in which to save the small schedule; if not given, `sim-tests/regressions`, or the
    /// current one with `--planted`.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// File name of the schedule, without extension; if not given, `seed_N_ORACLE`, with a number
    /// if that file has another schedule.
    #[arg(long)]
    name: Option<String>,
}

/// Shrinks the plan, saves the schedule and prints a test. Returns the original kind of failure.
pub(super) fn shrink<S: Scenario>(args: &ShrinkArgs) -> Result<Found, io::Error> {
    let schedule = args.chosen.load::<S>()?;
    let mut checker = Checker::default();
    let Some((first, _)) = checker.check(&schedule, false)? else {
        say(&format!("seed {} does not fail: nothing to shrink", schedule.plan.seed));
        return Ok(Found::Nothing);
    };
    signals::catch()?;
    say(&format!("before  {}", sizes(&schedule)));
    let differs = first.found == Found::Difference;
    let bar = progress(args.runs);
    let began = Instant::now();
    let each_minute = EachMinute::start();
    let mut smallest = schedule.clone();
    let mut last = first.clone();
    let mut error = Ok(());
    let mut fails = |smaller: &Schedule| {
        bar.inc(1);
        if bar.is_hidden() {
            each_minute
                .say(|| format!("{} of {} runs: {}", bar.position(), args.runs, bar.message()));
        }
        let checked = checker.check(smaller, !differs);
        // The signal may have ended the checker, too, so its last verdict does not count.
        if let Some(signal) = signals::received() {
            bar.finish_and_clear();
            say(&format!("after   {}", sizes(&smallest)));
            say(&format!("seed {}: {}", smallest.plan.seed, last.text));
            exit_early(args, &smallest, &last, signal);
        }
        let checked = checked.map_err(|it| error = Err(it)).ok()?;
        let (failure, ended_at) = checked.filter(|(failure, _)| failure.resembles(&first))?;
        bar.set_message(sizes(smaller));
        smallest = smaller.clone();
        last = Failure { seed: first.seed, ..failure };
        Some(last.at().unwrap_or(ended_at))
    };
    let shrunk = shrink_schedule(schedule, args.runs, &mut fails);
    bar.finish_and_clear();
    error?;
    let Some((shrunk, setup)) = shrunk else {
        say_error(
            "the failure did not recur; `replay` runs the plan twice and compares the traces",
        );
        return Ok(first.found);
    };
    let small = Schedule::new(shrunk.plan, setup);
    let seconds = began.elapsed().as_secs();
    say(&format!("after   {}", sizes(&small)));
    say(&format!("runs    {}, {seconds} s", shrunk.runs));
    say(&format!("seed {}: {}", small.plan.seed, last.text));
    if !ends_process(&last) {
        let work = || explain::<S>(&small, 0).summary(&small.plan);
        // An earlier check of a faulty member may never end.
        let stuck = |_, _| exit_early(args, &small, &last, "The watchdog");
        watch("summary".into(), work, stuck).inspect(|summary| say(&summary.to_string()));
    }
    let path = keep(args, &small, &last)?;
    if shrunk.is_cut_short {
        say_how_to_go_on(args, &path, &format!("The limit of {} runs", args.runs));
    }
    Ok(last.found)
}

/// Saves the smallest schedule so far, and ends the process.
fn exit_early(args: &ShrinkArgs, schedule: &Schedule, failure: &Failure, reason: &str) -> ! {
    let path = keep(args, schedule, failure).unwrap_or_else(|error| {
        say_error(&error.to_string());
        std::process::exit(Found::BadUsage as i32)
    });
    say_how_to_go_on(args, &path, reason);
    std::process::exit(failure.found as i32)
}

fn say_how_to_go_on(args: &ShrinkArgs, path: &Path, reason: &str) {
    let quoted = |part: Option<&std::ffi::OsStr>| {
        let part = part.filter(|part| !part.is_empty()).unwrap_or(".".as_ref());
        invocation::quote(&part.to_string_lossy())
    };
    say(&format!(
        "\n{reason} ended this; the schedule may become smaller. To go on:\n\
         {} shrink --schedule {} --folder {} --name {} --runs {}",
        invocation::program(),
        quoted(Some(path.as_os_str())),
        quoted(path.parent().map(Path::as_os_str)),
        quoted(path.file_stem()),
        args.runs.max(1).saturating_mul(2),
    ));
}

/// Saves the schedule and prints the test. Returns the schedule's path.
fn keep(args: &ShrinkArgs, schedule: &Schedule, failure: &Failure) -> Result<PathBuf, io::Error> {
    // A planted bug is not in the source, so there is nothing to fix and to keep a test for.
    let is_regression = planted::enabled().is_none();
    let default = if is_regression { "sim-tests/regressions" } else { "" };
    let folder = args.folder.clone().unwrap_or_else(|| PathBuf::from(default));
    std::fs::create_dir_all(&folder).map_err(|error| about(&folder, error))?;
    let objection = failure.text.lines().next().unwrap_or_default();
    let text = format!("# {objection}\n{}", schedule.write());
    let path = match &args.name {
        Some(name) => folder.join(format!("{name}.schedule")),
        None => free_path(&folder, &failure.name(), &text),
    };
    write_file(&path, &text)?;
    let quoted = invocation::quote(&path.to_string_lossy());
    say(&format!("schedule saved to {quoted}"));
    say(&format!("see what happened: {} show --schedule {quoted}", invocation::program()));
    if is_regression {
        say(&format!("\n{}", test_of(schedule, failure)));
    }
    Ok(path)
}

/// The first of `NAME.schedule`, `NAME_2.schedule` and so on that has no other text.
fn free_path(folder: &Path, name: &str, text: &str) -> PathBuf {
    let names =
        std::iter::once(name.to_owned()).chain((2..u64::MAX).map(|n| format!("{name}_{n}")));
    let mut paths = names.map(|name| folder.join(format!("{name}.schedule")));
    let is_taken = |path: &PathBuf| std::fs::read(path).is_ok_and(|it| it != text.as_bytes());
    paths.find(|path| !is_taken(path)).expect("a folder has fewer files than there are numbers")
}

/// A test that fails until the bug is fixed.
fn test_of(schedule: &Schedule, failure: &Failure) -> String {
    let text = schedule.write();
    let name = failure.name().replace('-', "_");
    format!("#[test]\nfn {name}() {{\n    quorate_sim_tests::failure::replay(r\"{text}\");\n}}")
}

/// The size of a schedule, in one line.
fn sizes(Schedule { plan, setup, .. }: &Schedule) -> String {
    let random_fault = plan.fault_profile.fields().filter(|(_, value)| *value > 0).count();
    let count = |count: usize, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    [
        count(plan.faults.len(), "fault"),
        count(plan.client_calls.len(), "call"),
        count(plan.member_changes.len(), "membership change"),
        count(plan.auth_changes.len(), "auth change"),
        format!("{} s", plan.shape.seconds),
        count(random_fault, "fault profile setting"),
        count(setup.len(), "line") + " of setup",
    ]
    .join(", ")
}

fn progress(runs: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{pos}/{len} runs {elapsed}  {msg}");
    let bar = ProgressBar::new(runs);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_schedule_keeps_its_file() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
        let taken = folder.join("torn_first_write.schedule");
        let same = std::fs::read_to_string(&taken).unwrap();
        assert_eq!(free_path(&folder, "torn_first_write", &same), taken);
        let next = folder.join("torn_first_write_2.schedule");
        assert_eq!(free_path(&folder, "torn_first_write", "another"), next);
    }
}
