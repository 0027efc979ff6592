//! Runs schedules in a child process, so that a run which never ends, fills the memory or overflows
//! its stack is a failure like any other.
//!
//! ```text
//!   shrink --a line of JSON: schedule, once--> quorate-sim check --a line of JSON: verdict-->
//! ```
//!
//! One child serves many runs. After a run that has ended it, another one is started.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

use quorate_io_sim::world::Schedule;
use quorate_sim_tests::failure::{Failure, Found, check_schedule};
use quorate_sim_tests::scenario::Scenario;

use super::{planted, say, watchdog};

/// The oracle's name for a run that has ended its process without a verdict.
const ABORT: &str = "abort";

/// The exit code, oracle and text of a failure, and its simulated time; `None` without one.
type Verdict = Option<(u8, String, String, u64)>;

/// `quorate-sim check`: answers each line of the standard input.
pub(super) fn serve<S: Scenario>() -> io::Result<Found> {
    let answer = |failure: Option<Failure>, at| {
        let verdict: Verdict = failure.map(|it| (it.found as u8, it.oracle.into(), it.text, at));
        say(&serde_json::json!(verdict).to_string());
    };
    let work = || {
        for line in io::stdin().lines() {
            let (text, once): (String, bool) = serde_json::from_str(&line?)?;
            let schedule = Schedule::read(&text).map_err(io::Error::other)?;
            let (report, failure) = check_schedule::<S>(&schedule, once, 0);
            answer(failure, report.ended_at);
        }
        Ok(Found::Nothing)
    };
    watchdog::watch("check".into(), work, |failure, at| answer(Some(failure), at))
}

/// Whether the run of this failure would end the calling process.
pub(super) fn ends_process(failure: &Failure) -> bool {
    [watchdog::ORACLE, ABORT].contains(&failure.oracle)
}

/// The parent's side.
#[derive(Default)]
pub(super) struct Checker(Option<Child>);

impl Checker {
    /// Like [`check_schedule`]. Returns the failure with its simulated time, if there is one.
    pub(super) fn check(
        &mut self,
        schedule: &Schedule,
        once: bool,
    ) -> io::Result<Option<(Failure, u64)>> {
        let child = match &mut self.0 {
            Some(child) => child,
            none => none.insert(spawn()?),
        };
        let mut line = String::new();
        if let (Some(input), Some(output)) = (&mut child.stdin, &mut child.stdout) {
            input
                .write_all((serde_json::to_string(&(schedule.write(), once))? + "\n").as_bytes())?;
            BufReader::new(output).read_line(&mut line)?;
        }
        let verdict: Verdict = match line.as_str() {
            "" => Some(describe_end(child)?),
            line => serde_json::from_str(line)?,
        };
        let Some((code, oracle, text, at)) = verdict else { return Ok(None) };
        let kinds = [Found::Wrong, Found::Stuck, Found::Difference];
        let found = kinds.into_iter().find(|it| *it as u8 == code).unwrap_or(Found::Crash);
        let failure = Failure { seed: schedule.plan.seed, found, oracle: oracle.leak(), text };
        if ends_process(&failure) {
            self.end();
        }
        Ok(Some((failure, at)))
    }

    /// Waits for the child, which ends with its input.
    fn end(&mut self) {
        let _ = self.0.take().map(|mut child| child.wait());
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.end();
    }
}

fn spawn() -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(planted::enabled().into_iter().flat_map(|bug| ["--planted", bug.name]));
    command.arg("check").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
}

/// The failure of a child that has ended without an answer.
fn describe_end(child: &mut Child) -> io::Result<(u8, String, String, u64)> {
    let said = child.stderr.take().map(io::read_to_string).transpose()?.unwrap_or_default();
    let status = child.wait()?;
    let last = said.lines().last().unwrap_or_default();
    let text = format!("Crash, {ABORT}: the simulator ends with {status}: {last}");
    Ok((Found::Crash as u8, ABORT.into(), text, u64::MAX))
}
