//! Runs the tool, from the command line to the report.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use quorate_io_tokio::cli::Called;

use super::bench_run::BenchRun;
use super::cli::{Arguments, Command, GROUPS};
use super::job::Plan;
use super::kubernetes::Trials;
use super::report::{self, Report};
use super::stats::Stats;
use super::target::Target;
use super::{Load, failover, named_cluster, progress};
use crate::command_line::help::{Manual, Reply};
use crate::command_line::mistakes::match_words;
use crate::command_line::{self, Failure, signals};

/// The tool's name.
const QUORATE_BENCH: &str = "quorate bench";

/// Returns the words for this tool, if it was called; the first is its name.
pub fn called(words: &[OsString]) -> Option<Vec<OsString>> {
    let (first, rest) = words.split_first()?;
    (first == "bench").then(|| [&[QUORATE_BENCH.into()], rest].concat())
}

/// The declared commands and flags.
pub(crate) fn declared(name: &'static str) -> clap::Command {
    command_line::flags::as_go(Arguments::command().name(name))
}

/// Runs the tool; the first word is its name.
pub fn main(words: &[OsString]) -> ExitCode {
    let root = declared(QUORATE_BENCH);
    let parse = |words: &[OsString]| match_words(&root, words, Called::Quorate);
    let complain = |error| Ok(manual(&root).complain(&words[1..], &error));
    let replied = parse(words).map_or_else(complain, |matches| {
        let variables = std::env::vars_os();
        let all = named_cluster::with_environment(&root, &matches, words, variables)?;
        parse(&all).map_or_else(complain, |matches| run(&root, &matches, words))
    });
    replied.map_or_else(|failure| failure.end(), |reply| reply.print())
}

/// Asks a question on the terminal.
fn ask(question: &str) -> String {
    eprint!("{question}");
    let mut answer = String::new();
    // An unreadable answer is none.
    let _ = io::stdin().read_line(&mut answer);
    answer
}

fn manual(root: &clap::Command) -> Manual<'_> {
    let footer = format!(
        "Use \"{} options\" for a list of command-line options that all commands have.",
        root.get_name()
    );
    Manual { root, groups: GROUPS, footer }
}

/// The runs that a command consists of.
enum RunMode {
    Single(Load, Plan),
    Trials(Trials),
}

/// Runs a command. Returns the text of commands that only print help.
fn run(root: &clap::Command, matches: &ArgMatches, words: &[OsString]) -> Result<Reply, Failure> {
    let manual = manual(root);
    let reply = |out| Ok(Reply { out, ..Reply::default() });
    let args =
        Arguments::from_arg_matches(matches).map_err(|error| Failure::new(error.to_string()))?;
    let is_help = args.help;
    let command = match &args.command {
        Some(Command::Help(topic)) => return reply(manual.help(&manual.locate(topic))),
        Some(Command::Options(_)) if !is_help => {
            let what = "The following options can be passed to any command:";
            return reply(format!("{what}\n\n{}", manual.options()));
        }
        Some(command) if !is_help => command,
        _ => return reply(manual.help(&manual.locate(&words[1..]))),
    };
    let mode = match command {
        Command::Failover(flags) => {
            failover::check(flags, root, words)?;
            let json = create(&args.output.json)?;
            let results = command_line::runtime()?.block_on(failover::run(flags))?;
            write(json, &args.output.json, || Ok(results.to_json()))?;
            return reply(results.to_string());
        }
        Command::Kubernetes(flags) => RunMode::Trials(Trials::of(flags, &args.size)?),
        _ => Plan::of(command, &args.size)
            .and_then(|plan| Ok(RunMode::Single(plan.load(&args.size)?, plan)))?,
    };
    let has_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    named_cluster::check(matches, &args, has_terminal.then_some(ask))?;
    let json = create(&args.output.json)?;
    let svg = create(&args.output.svg)?;
    let runtime = command_line::runtime()?;
    let opening = Target::open(&args.reach, args.size.target_leader);
    let target = Arc::new(runtime.block_on(opening)?);
    let benchmark = matches.subcommand_name().unwrap_or_default();
    let report_of = |plan: &Plan, load: Load| {
        let (stats, is_interrupted, seconds) =
            runtime.block_on(run_with_progress(plan, &target, &load))?;
        let tracks = plan.tracks.iter().copied().zip(stats).collect();
        Ok(Report { benchmark, target: &target, load, seconds, is_interrupted, tracks })
    };
    let (report, verdict) = match mode {
        RunMode::Single(load, plan) => (report_of(&plan, load)?, None),
        RunMode::Trials(trials) => {
            let (report, verdict) = trials.run(&runtime, &target, report_of)?;
            (report, Some(verdict))
        }
    };
    let last_line = verdict.as_ref().map(|verdict| format!("\n{verdict}\n")).unwrap_or_default();
    command_line::print((report::text::render(&report, &args.output) + &last_line).as_bytes())?;
    write(json, &args.output.json, || Ok(report::json::render(&report)))?;
    write(svg, &args.output.svg, || report::picture::draw(&report))?;
    let is_sound = verdict.is_none_or(|verdict| verdict.violation.is_none());
    (report.has_succeeded() && is_sound).then(Reply::default).ok_or_else(Failure::already_reported)
}

/// Runs the load on other threads, shows progress, and stops on a signal.
async fn run_with_progress(
    plan: &Plan,
    target: &Arc<Target>,
    load: &Load,
) -> Result<(Vec<Stats>, bool, f64), Failure> {
    let bench_run = Arc::new(BenchRun::new(plan.terms));
    let mut ended = signals::ended()?;
    let mut is_interrupted = false;
    let (done, mut finished) = tokio::sync::oneshot::channel();
    let job = plan.job.clone();
    let running = bench_run.clone();
    let target = target.clone();
    let load = *load;
    std::thread::spawn(move || {
        let stats = job.run(&target, &load, &running);
        // Cannot fail: the receiver waits for this result.
        let _ = done.send((stats, running.begun().elapsed()));
    });
    let mut showing = Box::pin(progress::show(&bench_run));
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = &mut finished => break outcome,
            () = ended.wait(), if !is_interrupted => {
                is_interrupted = true;
                bench_run.stop();
            }
            () = &mut showing => {}
        }
    };
    drop(showing);
    let (stats, took) = outcome.map_err(|_| Failure::new("the load generator panicked"))?;
    Ok((stats.map_err(Failure::connection)?, is_interrupted, took.as_secs_f64()))
}

/// Creates an output file before the run, so that errors show at once.
fn create(path: &str) -> Result<Option<File>, Failure> {
    if path.is_empty() {
        return Ok(None);
    }
    let created = File::create(path);
    created.map(Some).map_err(|error| Failure::new(format!("cannot write {path}: {error}")))
}

fn write(
    file: Option<File>,
    path: &str,
    render: impl FnOnce() -> Result<String, String>,
) -> Result<(), Failure> {
    let Some(mut file) = file else { return Ok(()) };
    let text = render().map_err(Failure::new)?;
    let written = file.write_all(text.as_bytes());
    written.map_err(|error| Failure::new(format!("cannot write {path}: {error}")))
}
