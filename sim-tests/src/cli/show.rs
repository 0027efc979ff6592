//! `quorate-sim show`: draws one run as an HTML timeline, and summarizes its failure.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::scenario::Scenario;
use quorate_sim_tests::timeline::{draw, explain};

use super::chosen::Chosen;
use super::recording::RecordingArgs;
use super::{about, say, write_file};

#[derive(Debug, Args)]
#[command(mut_arg("seed", |seed| seed.required_unless_present("recording")))]
pub(super) struct ShowArgs {
    #[command(flatten)]
    pub(super) chosen: Chosen,
    #[command(flatten)]
    recording: RecordingArgs,
    /// HTML file to write; if not given, `seed_N.html`, the schedule's name with `.html`, or
    /// `recording.html`.
    #[arg(long)]
    write: Option<PathBuf>,
}

/// Runs a plan or a recording once, and writes its timeline.
pub(super) fn show<S: Scenario>(args: &ShowArgs) -> Result<Found, io::Error> {
    if args.recording.is_given() {
        let page = args.write.as_deref().unwrap_or(Path::new("recording.html"));
        return args.recording.run(0, Some(page));
    }
    let path = args.write.clone().unwrap_or_else(|| args.chosen.page_name());
    if args.chosen.is_in(&path) {
        return Err(about(&path, "the page would replace the schedule: give --write another name"));
    }
    let schedule = args.chosen.load::<S>()?;
    let account = explain::<S>(&schedule, usize::MAX);
    let plan = schedule.plan;
    write_file(&path, &draw(&plan, &account))?;
    if let Some(failure) = &account.failure {
        say(&format!("seed {}: {}", plan.seed, failure.text));
    }
    if let Some(summary) = account.summary(&plan) {
        say(&summary.to_string());
    }
    say(&format!("open {} in a browser", path.display()));
    Ok(account.failure.map_or(Found::Nothing, |failure| failure.found))
}
