//! Compares Quorate with a real etcd, with ZooKeeper, and with two servers that answer from
//! constants, on this machine and under the same load.
//!
//! ```text
//!                   round 1                 round 2
//! quorate -> etcd -> floor -> baseline    the same    ...   medians, CSV, SVG
//!    |
//!    +-- empty directory, start, fill, measure, kill
//! ```
//!
//! - Each server is its own process, and only one runs at a time. The load comes from this process,
//!   with the modules of `quorate bench`.
//! - Server CPU time per operation is the main figure: with server and load generator on one
//!   machine, throughput measures both.
//! - No server gets a flag that weakens its durability.
//! - Not included: checks of correctness; the tests do that.

mod cli;
mod counts;
mod data;
mod figure;
mod floor;
mod lean_client;
mod measure;
mod paced;
mod page;
mod plot;
mod row;
mod rows;
mod servers;
mod sizes;
mod strain;
mod table;
mod zookeeper;

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use cli::{Args, Command, Flavour};
use figure::Figure;
use rows::{GROUPS, Group, Run};
use servers::Program;

/// Quorate's allocator, so that the lower bound is comparable.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NOTHING_TO_MEASURE: &str = "these --rows need other --servers or --members. For example, \
    the row zookeeper needs --members 3, and is the only row of that server";

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> Outcome<()> {
    let args = Args::parse();
    raise_descriptors()?;
    match args.command {
        Some(Command::EchoServer { ref listen_client_urls, ref baseline }) => {
            floor::serve(listen_client_urls, baseline.as_deref())
        }
        Some(Command::Strain(ref strain)) => strain::run(&args, strain),
        Some(Command::Table { ref figures }) => join(&args, figures),
        Some(Command::Counts { ref before }) => counts::run(&args, before),
        Some(Command::Page) => page::run(args),
        None => compare(&args, |_, _, _| true).map(drop),
    }
}

/// Runs `work` on a new runtime. Its tasks end with it.
fn block_on<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Raises the limit of open files to the maximum, also for the servers.
fn raise_descriptors() -> Outcome<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    Ok(())
}

/// All runs, as group, server, members and round. Within each round every server has a turn.
fn plan<'a>(args: &Args, programs: &'a [Program]) -> Vec<(&'a Group, &'a Program, u8, u32)> {
    let mut runs = Vec::new();
    for &members in &args.members {
        for group in GROUPS.iter().filter(|group| group.is_wanted(args, members)) {
            for round in 1..=args.rounds(group.is_long) {
                let able = programs.iter().filter(|program| (group.is_for)(program.flavour));
                runs.extend(able.map(|program| (group, program, members, round)));
            }
        }
    }
    runs
}

/// Measures those of the requested runs that are needed, by group, server and members.
fn compare(args: &Args, is_needed: fn(&Group, Flavour, u8) -> bool) -> Outcome<Vec<Figure>> {
    let programs = servers::find_programs(args)?;
    fs::create_dir_all(args.out_dir())?;
    let mut runs = plan(args, &programs);
    runs.retain(|(group, program, members, _)| is_needed(group, program.flavour, *members));
    if runs.is_empty() {
        return Err(NOTHING_TO_MEASURE.into());
    }
    for row in &args.rows {
        if !runs.iter().any(|(group, ..)| group.rows.contains(row)) {
            eprintln!("{} is left out: it needs other --servers or --members", row.label());
        }
    }
    let bar = progress(runs.len() as u64);
    let mut figures = Vec::new();
    let mut failures = Vec::new();
    for (group, program, members, round) in runs {
        let mut run = Run { args, program, members, round, figures: &mut figures, bar: &bar };
        // Earlier figures are kept if a group fails.
        if let Err(error) = (group.run)(&mut run) {
            let failure = format!("{} failed in {}: {error}", program.flavour.name(), group.name);
            bar.println(&failure);
            failures.push(failure);
        }
        bar.inc(1);
        write_results(args, &heading(args, &programs, &failures), &figures)?;
    }
    bar.finish_and_clear();
    show(args)?;
    if failures.is_empty() {
        Ok(figures)
    } else {
        Err("some measurements failed; see above".into())
    }
}

/// Combines the figures of several runs.
fn join(args: &Args, files: &[PathBuf]) -> Outcome<()> {
    fs::create_dir_all(args.out_dir())?;
    let mut heading = String::new();
    let mut figures = Vec::new();
    for file in files {
        let in_file = |error: String| format!("{}: {error}", file.display());
        let csv = fs::read_to_string(file).map_err(|error| in_file(error.to_string()))?;
        figures.extend(table::from_csv(&csv).map_err(in_file)?);
        heading.push_str(&format!("{}\n", file.display()));
    }
    write_results(args, &heading, &figures)?;
    show(args)
}

fn show(args: &Args) -> Outcome<()> {
    let text = fs::read_to_string(args.out_dir().join("summary.txt"))?;
    std::io::stdout().write_all(text.as_bytes())?;
    writeln!(std::io::stdout(), "\nwritten to {}", args.out_dir().display())?;
    Ok(())
}

/// Writes the results after each group: a run takes hours, and may be interrupted.
fn write_results(args: &Args, heading: &str, figures: &[Figure]) -> Outcome<()> {
    let out = args.out_dir();
    let lines = table::summarize(figures);
    fs::write(out.join("summary.txt"), table::to_text(&lines, heading))?;
    fs::write(out.join("figures.csv"), table::to_csv(figures))?;
    plot::draw_all(&lines, figures, &out)?;
    Ok(())
}

fn progress(steps: u64) -> ProgressBar {
    let bar = ProgressBar::new(steps);
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos}/{len} {eta} left  {msg}") {
        bar.set_style(style);
    }
    bar
}

fn heading(args: &Args, programs: &[Program], failures: &[String]) -> String {
    let sizes = args.sizes();
    let mut text = format!(
        "{:.1} s per workload, {} keys of {} B, {} load threads\n",
        sizes.measured.as_secs_f64(),
        sizes.keys,
        sizes::VALUE_BYTES,
        args.threads,
    );
    if args.quick {
        text.push_str(
            "Quick run: the workloads are smaller than those of the bounds, so a bound met or \
             missed here is only a hint.\n",
        );
    }
    for program in programs {
        text.push_str(&format!("{:8} {}\n", program.flavour.name(), program.version));
    }
    failures.iter().for_each(|failure| text.push_str(&format!("{failure}\n")));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_selection_fails_instead_of_showing_an_earlier_run() {
        let out = tempfile::tempdir().unwrap();
        fs::write(out.path().join("summary.txt"), "an earlier run").unwrap();
        let common = ["compare", "--servers=floor", "--out", out.path().to_str().unwrap()];
        for flags in [["--rows=tls-puts", "--members=1"], ["--rows=zookeeper", "--members=3"]] {
            let args = Args::parse_from(common.iter().chain(&flags));
            let error = compare(&args, |_, _, _| true).err().map(|error| error.to_string());
            assert_eq!(error.as_deref(), Some(NOTHING_TO_MEASURE));
        }
    }
}
