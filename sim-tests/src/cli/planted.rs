//! `quorate-sim planted` and `--planted`: builds in known bugs, which the simulator must find.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use clap::Args;
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::planted::{self, Bug, Checkout, Hunt, SEEDS_MAX};

use super::say;

static ENABLED: OnceLock<&Bug> = OnceLock::new();

#[derive(Debug, Args)]
pub(super) struct PlantedArgs {
    /// Names of the bugs to build in; all if none is given.
    names: Vec<String>,
    /// Maximum number of seeds to run for each bug. Seeds that do not hit it are skipped.
    #[arg(long, default_value_t = SEEDS_MAX)]
    seeds: u64,
    /// Number of seeds in a round, in which each bug is looked for that is not found yet.
    #[arg(long, default_value_t = 300)]
    first: usize,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Do not shrink the failures.
    #[arg(long)]
    no_shrink: bool,
    /// Only write docs/planted-bugs.md and the copy with all bugs, target/planted/source.
    #[arg(long)]
    no_run: bool,
    /// Root folder of the Cargo workspace.
    #[arg(long, default_value = ".")]
    root: PathBuf,
}

/// Turns on the bug of `--planted`, if there is one. An ordinary build has no bugs: it makes the
/// planted build, which replaces this process.
pub(super) fn enable(name: Option<String>) -> Result<(), io::Error> {
    let variable = std::env::var("QUORATE_PLANTED").ok();
    let variable = variable.filter(|name| cfg!(planted) && !name.is_empty());
    let Some(name) = name.or(variable) else { return Ok(()) };
    let bug = Bug::named(&name)?;
    if !cfg!(planted) {
        let binary = Checkout::open(Path::new("."))?.build()?;
        let mut words = std::env::args_os();
        let program = words.next().unwrap_or_default();
        return Err(Command::new(binary).arg0(program).args(words).exec());
    }
    #[cfg(planted)]
    quorate_core::planted::choose(bug.name);
    ENABLED.get_or_init(|| bug);
    Ok(())
}

/// The bug that is on.
pub(super) fn enabled() -> Option<&'static Bug> {
    ENABLED.get().copied()
}

/// Looks for each bug and prints the result. A bug that is not found is a failure, unless it is
/// known to be out of reach and was not asked for by name.
pub(super) fn find_all(args: &PlantedArgs) -> Result<Found, io::Error> {
    let checkout = Checkout::open(&args.root)?;
    if args.no_run {
        checkout.write_page()?;
        say(&checkout.write_copy()?.display().to_string());
        return Ok(Found::Nothing);
    }
    let hunt = Hunt {
        root: checkout.root().to_owned(),
        seeds_max: args.seeds,
        first_seeds: args.first,
        jobs: args.jobs.max(1),
        shrinks: !args.no_shrink,
    };
    let mut is_all_found = true;
    hunt.run(&args.names, &mut |bug, found| {
        is_all_found &= found.seed.is_some() || (args.names.is_empty() && bug.is_out_of_reach());
        say(&format!("{}: {}", bug.name, describe(found)));
    })?;
    Ok(if is_all_found { Found::Nothing } else { Found::Wrong })
}

fn describe(found: &planted::Found) -> String {
    let cpu = |centis: u64| format!("{}.{:02} CPU s", centis / 100, centis % 100);
    let Some(seed) = found.seed else {
        return format!("not found in {} seeds ({})", found.seeds_covered, cpu(found.cpu_centis));
    };
    let mut text = format!("found by seed {seed}, {} ({})", found.signature, cpu(found.cpu_centis));
    if !found.shrunk.is_empty() {
        text += &format!("\n  shrunk to {} ({})", found.shrunk, cpu(found.shrink_centis));
    }
    text
}
