//! `quorate-sim replay`: runs one plan, or the recording of a real member, and prints its details.

use std::io;
use std::path::PathBuf;

use clap::Args;
use quorate_io_sim::world::Schedule;
use quorate_io_sim::world::plan::schedule_key;

use super::chosen::Chosen;
use super::recording::RecordingArgs;
use super::{columns, say, write_file};
use quorate_sim_tests::failure::{Failure, Found, check_schedule};
use quorate_sim_tests::scenario::Scenario;
use quorate_sim_tests::timeline::explain;

#[derive(Debug, Args)]
#[command(mut_arg("seed", |seed| seed.required_unless_present("recording")))]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    pub(super) chosen: Chosen,
    #[command(flatten)]
    recording: RecordingArgs,
    /// Print the last lines of the trace up to the failure, one column per member.
    #[arg(long)]
    trace: bool,
    /// Number of trace lines to print with `--trace`.
    #[arg(long, default_value_t = 200)]
    lines: usize,
    /// Write the schedule of faults and calls to this file.
    #[arg(long, conflicts_with = "recording")]
    write: Option<PathBuf>,
    /// Run once; by default the plan runs twice and the traces must be equal.
    #[arg(long)]
    once: bool,
}

/// Runs the plan and prints faults, trace and result.
pub(super) fn replay<S: Scenario>(args: &ReplayArgs) -> Result<Found, io::Error> {
    let lines = if args.trace { args.lines } else { 0 };
    if args.recording.is_given() {
        return args.recording.run(lines, None);
    }
    let schedule = args.chosen.load::<S>()?;
    let plan = &schedule.plan;
    if let Some(path) = &args.write {
        write_file(path, &schedule.write())?;
    }
    say(&swarm(&schedule));
    let (report, failure) = check_schedule::<S>(&schedule, args.once, lines);
    // The run may have gone on for long after the wrong event.
    let failed_at = failure.as_ref().and_then(Failure::at);
    let account =
        failed_at.map(|_| explain::<S>(&schedule, if args.trace { usize::MAX } else { 0 }));
    let trace = account.as_ref().map_or(&report.recording.lines, |account| &account.lines);
    let end = trace.partition_point(|line| failed_at.is_none_or(|at| line.at <= at));
    for line in columns::draw(&trace[end.saturating_sub(lines)..end], plan.shape.nodes as usize) {
        say(&line);
    }
    let recording = &report.recording;
    say(&format!("steps {}, trace hash {:032x}", recording.steps, recording.hash));
    match failure {
        Some(failure) => {
            say(&format!("seed {}: {}", plan.seed, failure.text));
            if let Some(summary) = account.and_then(|account| account.summary(plan)) {
                say(&summary.to_string());
            }
            Ok(failure.found)
        }
        None => {
            if let Some(limit) = report.limit() {
                say(&format!("{limit} has excused an objection: see docs/identity.md#exceptions"));
            }
            say(&format!("seed {}: nothing failed", plan.seed));
            Ok(Found::Nothing)
        }
    }
}

/// Summary of a schedule's sizes and faults.
fn swarm(Schedule { plan, setup, .. }: &Schedule) -> String {
    let mut faults = std::collections::BTreeMap::<_, u64>::new();
    for timed_fault in &plan.faults {
        *faults.entry(timed_fault.fault.word()).or_default() += 1;
    }
    let faults: Vec<_> = faults.iter().map(|(word, n)| format!("{word} {n}")).collect();
    let fault_profile = plan.fault_profile.fields().filter(|(_, value)| *value > 0);
    let fault_profile: Vec<_> =
        fault_profile.map(|(name, value)| format!("{} {value}", schedule_key(name))).collect();
    let seed = plan.seed;
    let quorum = plan.quorum;
    let faults = faults.join(", ");
    let fault_profile = fault_profile.join(", ");
    let mut setup: Vec<_> = setup.iter().map(|setup| setup.word()).collect();
    let mut named = std::collections::BTreeSet::new();
    setup.retain(|word| named.insert(*word));
    let nodes = plan.shape.nodes;
    let seconds = plan.shape.seconds;
    let setup = setup.join(", ");
    format!(
        "seed {seed}, quorum {quorum:#b}\n{nodes} members for {seconds} s, setup: {setup}\n\
         fault profile: {fault_profile}\nfaults: {faults}"
    )
}
