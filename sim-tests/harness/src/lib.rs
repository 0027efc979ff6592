//! Runs tests that can find out at run time that they must be ignored, for example because a
//! program is missing. With Rust's own harness such a test could only report "ok".
//!
//! A test target sets `harness = false` in its manifest, and begins like this:
//!
//! ```text
//! #[macro_use]
//! extern crate quorate_test_harness;
//!
//! fn main() {
//!     quorate_test_harness::run();
//! }
//! ```
//!
//! That replaces `#[test]`, `println!` and `eprintln!` in all its modules. Write `#[test]` on
//! `async` functions, too: the compiler drops a function with tokio's attribute from such a target.

mod capture;
mod filters;
mod signals;
mod tiers;

use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, panic, thread};

use clap::Parser;
use libtest_mimic::{Arguments, Completion, Failed, Trial};

#[doc(hidden)]
pub use capture::is_captured;
#[doc(hidden)]
pub use inventory::submit;
pub use quorate_test_macros::test;
pub use tiers::is_release_tier;

/// A test that runs longer is named, so that one that hangs can be found.
const SLOW: Duration = Duration::from_secs(60);

/// The time after which a test gives up waiting. It only ends hangs: no machine is that slow, so a
/// test that waits for this long asks whether something happens, and not when.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// Tests of processes mostly wait, so this many run on each processor.
const TESTS_PER_PROCESSOR: usize = 5;

/// The time that each test has taken.
static TIMES: Mutex<Vec<(Duration, &str)>> = Mutex::new(Vec::new());

/// What `#[test]` registers.
#[doc(hidden)]
pub struct Test {
    /// The function's path, beginning with the crate.
    pub path: &'static str,
    /// The reason that the test gives for being ignored.
    pub ignored: Option<&'static str>,
    /// The check in `#[release_tier]`, which the default run has in place of this test.
    pub covered_by: Option<&'static str>,
    pub function: fn(),
}

inventory::collect!(Test);

/// Set in the process that [`require_own_process`] starts.
const OWN_PROCESS: &str = "QUORATE_TEST_HAS_OWN_PROCESS";

/// The payload with which a test unwinds that ends early, and has not failed.
struct Ended(Completion);

/// Ends the running test, which is reported as ignored. Call it on the test's own thread.
pub fn ignore(reason: impl Display) -> ! {
    panic::resume_unwind(Box::new(Ended(Completion::ignored_with(reason.to_string()))))
}

/// Like [`ignore`], for something that CI must have: with `QUORATE_REQUIRE_CLIENTS=1` the test
/// fails.
#[track_caller]
pub fn missing(reason: impl Display) -> ! {
    let is_required = env::var_os("QUORATE_REQUIRE_CLIENTS").is_some_and(|value| value == "1");
    assert!(!is_required, "{reason}, and QUORATE_REQUIRE_CLIENTS=1");
    ignore(reason)
}

/// Runs the test again in a process of its own, and ends it here with that result. Call it first
/// in a test that sends signals to its process, inspects it, or expects that a closed socket or
/// file is free: a process that another test starts holds a copy of each for a moment.
pub fn require_own_process() {
    require_own_process_with(&[]);
}

/// Like [`require_own_process`], and that process has these environment variables.
pub fn require_own_process_with(variables: &[(&str, &OsStr)]) {
    if env::var_os(OWN_PROCESS).is_some() {
        return;
    }
    let mut command = Command::new(env::current_exe().expect("this program has a path"));
    // Idle workers of the harness would be ending while the test looks at its process.
    command.args(["--test-threads=1", "--exact", "--color=never", current_test()]);
    // This test has been selected already, whatever its tier.
    command.arg("--include-ignored");
    command.env(OWN_PROCESS, "1").envs(variables.iter().copied());
    let output = command.output().expect("this program can be started");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains(" 1 passed;"), "{}: {text}", output.status);
    panic::resume_unwind(Box::new(Ended(Completion::Completed)))
}

/// The name of the test whose thread this is.
#[track_caller]
fn current_test() -> &'static str {
    let thread = thread::current();
    let mut tests = inventory::iter::<Test>.into_iter().map(Test::name);
    let test = tests.find(|name| thread.name() == Some(name));
    test.expect("a test must ask for what it needs on its own thread")
}

/// Looks for a program that a machine may lack. Every such search goes through here, so that CI,
/// which has all programs, can also try the tests without them:
///
/// - `QUORATE_NOTE_PROGRAM_USERS=FILE` appends the name of the test to that file.
/// - With `QUORATE_HIDE_PROGRAMS=1` nothing is found.
///
/// # Panics
/// On any thread but the test's own, where a missing program could not end the test as ignored.
#[track_caller]
pub fn look_for<T>(search: impl FnOnce() -> Option<T>) -> Option<T> {
    let test = current_test();
    if let Some(path) = env::var_os("QUORATE_NOTE_PROGRAM_USERS") {
        let file = File::options().create(true).append(true).open(path);
        let noted = file.and_then(|mut file| file.write_all(format!("{test}\n").as_bytes()));
        noted.expect("QUORATE_NOTE_PROGRAM_USERS names a file that can be written");
    }
    if are_programs_hidden() { None } else { search() }
}

fn are_programs_hidden() -> bool {
    env::var_os("QUORATE_HIDE_PROGRAMS").is_some_and(|value| value == "1")
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: Arguments,
    /// Shows the output of all tests while they run, like `--nocapture`.
    #[arg(long)]
    no_capture: bool,
    /// Further filters. A test runs if it matches any filter.
    filters: Vec<String>,
}

/// Runs the tests that the command line selects, and ends the process.
pub fn run() -> ! {
    run_after(|_| ())
}

/// Like [`run`]. Before the first test, `build` gets the names of those that will run, and compiles
/// the programs that they need. It is not called if no test can find a program.
pub fn run_after(build: impl FnOnce(&[&str])) -> ! {
    let CommandLine { mut arguments, no_capture, filters } = CommandLine::parse();
    arguments.nocapture |= no_capture || arguments.show_output;
    let threads = env::var("RUST_TEST_THREADS").ok().and_then(|text| text.parse().ok());
    let usual = thread::available_parallelism().map_or(1, usize::from) * TESTS_PER_PROCESSOR;
    arguments.test_threads = arguments.test_threads.or(threads).or(Some(usual));
    let mut tests: Vec<&'static Test> = inventory::iter::<Test>.into_iter().collect();
    tests.sort_by_key(|test| test.name());
    tiers::check_covers(&tests).unwrap_or_else(|error| refuse(&error));
    let trials: Vec<Trial> = tests.iter().map(|test| test.to_trial(&arguments)).collect();
    filters::apply(&mut arguments, filters, &trials).unwrap_or_else(|error| refuse(&error));
    if !arguments.list && !are_programs_hidden() {
        let will_run = |(test, trial): &(&&Test, &Trial)| {
            !arguments.is_filtered_out(trial) && test.reason_to_skip(&arguments).is_none()
        };
        let running = tests.iter().zip(&trials).filter(will_run);
        build(&running.map(|(test, _)| test.name()).collect::<Vec<_>>());
    }
    signals::catch_ignored();
    capture::capture_panics();
    let conclusion = libtest_mimic::run(&arguments, trials);
    print_times();
    conclusion.exit()
}

/// Ends the process before any test has run, with the exit code of a failed test.
fn refuse(error: &str) -> ! {
    std::eprintln!("error: {error}");
    std::process::exit(101)
}

/// Prints the time of each test that took more than a second, the slowest last.
#[allow(clippy::print_stdout, reason = "a part of the report")]
fn print_times() {
    let mut times = TIMES.lock().unwrap_or_else(PoisonError::into_inner);
    times.retain(|(time, _)| *time > Duration::from_secs(1));
    times.sort();
    if !times.is_empty() {
        std::println!("tests that took more than a second:");
    }
    for (time, name) in times.iter() {
        std::println!("{:7.1} s  {name}", time.as_secs_f64());
    }
}

impl Test {
    fn name(&self) -> &'static str {
        self.path.split_once("::").map_or(self.path, |(_crate, name)| name)
    }

    /// Says why the test is reported as ignored without being started, if it is.
    fn reason_to_skip(&self, arguments: &Arguments) -> Option<String> {
        if arguments.ignored || arguments.include_ignored {
            return None;
        }
        self.ignored.map(str::to_owned).or_else(|| tiers::reason_to_skip(self))
    }

    fn to_trial(&'static self, arguments: &Arguments) -> Trial {
        let runs_ignored = arguments.ignored || arguments.include_ignored;
        let reason_to_skip = self.reason_to_skip(arguments);
        let captures = !arguments.nocapture;
        // libtest-mimic prints the reason only if a test is ignored while it runs.
        let run = move || match reason_to_skip {
            Some(reason) => Ok(Completion::ignored_with(reason)),
            None => self.run(captures),
        };
        Trial::ignorable_test(self.name(), run)
            .with_ignored_flag(runs_ignored && self.ignored.is_some())
    }

    /// Runs the function on a new thread with the test's name.
    fn run(&self, captures: bool) -> Result<Completion, Failed> {
        let name = self.name();
        let function = self.function;
        if captures {
            capture::begin(name);
        }
        let began = Instant::now();
        let (running, ended) = mpsc::channel::<()>();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            let _running = running;
            function();
        })?;
        if ended.recv_timeout(SLOW) == Err(RecvTimeoutError::Timeout) {
            std::eprintln!("test {name} has been running for over {} seconds", SLOW.as_secs());
        }
        let result = thread.join();
        TIMES.lock().unwrap_or_else(PoisonError::into_inner).push((began.elapsed(), name));
        let output = capture::end(name);
        match result.map_err(|payload| payload.downcast::<Ended>()) {
            Ok(()) => Ok(Completion::Completed),
            Err(Ok(ended)) => Ok(ended.0),
            Err(Err(_)) => Err(output.into()),
        }
    }
}
