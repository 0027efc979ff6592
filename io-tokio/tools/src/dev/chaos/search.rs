//! Looks for faults that make the command fail, and makes sure that they are the cause.
//!
//! ```text
//! two calm runs -> single faults -> seeds
//!                        '-- fails --> with a pause instead of a revocation -> with fewer faults
//!                                      -> five times more -> passes without faults -> a finding
//! ```

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use tokio::time::Instant;

use super::plan::{self, Occurrences};
use super::proxy::LeaseEnd;
use super::record::Observations;
use super::report::{self, Finding, Rate, Summary};
use super::run::{End, Outcome, Runner};
use super::schedule::{Fault, Kind, Place, describe};
use super::{Flags, RUNS_DIFFER, nothing_run, show};
use crate::command_line::Failure;

const SEEDS: u64 = 20;
const REPEATS: u32 = 5;
/// Fewest of the repeats that must fail. A busy machine can fail a correct test once or twice.
const FAILED_REPEATS_MIN: u32 = 2;
/// A run may take this long, and three times as long as a calm one.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

pub(super) struct Search<'a> {
    flags: &'a Flags,
    command: &'a [OsString],
    runner: Runner<'a>,
    /// What a run without faults shows.
    calm: Observations,
    /// The places at which only a revocation fails the command. They get pauses from then on.
    cleared: BTreeSet<Place>,
    summary: Summary,
}

impl<'a> Search<'a> {
    pub(super) fn new(flags: &'a Flags, command: &'a [OsString], runner: Runner<'a>) -> Self {
        let (calm, cleared) = Default::default();
        Self { flags, command, runner, calm, cleared, summary: Summary::new() }
    }

    /// `failure` is what has ended the search early.
    pub(super) fn into_summary(self, failure: Option<Failure>) -> Summary {
        Summary { failure, ..self.summary }
    }

    pub(super) async fn replay(&mut self, faults: &[Fault]) -> Result<(), Failure> {
        let outcome = self.run("replay", faults, LeaseEnd::Pause).await?;
        self.count(faults, &outcome);
        let made = outcome.observed.faults.len();
        if self.has_failed(&outcome) && made > 0 {
            return self.summary.add(Finding::replayed(&outcome));
        }
        if made < faults.len() {
            return Err(nothing_run(format!(
                "{}, but only {made} of the schedule's {} faults have happened. The list above \
                 says why",
                report::describe_end(outcome.end),
                faults.len()
            )));
        }
        Ok(())
    }

    pub(super) async fn explore(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        let occurrences = self.list_places().await?;
        let singles = plan::list_singles(&occurrences);
        let seeds = self.flags.seeds.unwrap_or(SEEDS);
        let total = match self.flags.minutes {
            Some(_) => String::new(),
            None => format!(" of {}", seeds.saturating_add(2 + singles.len() as u64)),
        };
        let seeds = if self.flags.minutes.is_some() { u64::MAX } else { seeds };
        let first = self.flags.start.unwrap_or_default();
        let mut singles_left = singles.len();
        let drawn = (0..seeds).map(|it| first.wrapping_add(it));
        let drawn = drawn.map(|seed| (format!(", seed {seed}"), plan::draw(&occurrences, seed)));
        let all = singles.into_iter().map(|faults| (String::new(), faults)).chain(drawn);
        let mut left_out_in_a_row = 0;
        for ((seed, faults), number) in all.zip(3_u64..) {
            if self.flags.minutes.is_some_and(|time| began.elapsed() >= time) {
                self.summary.note_untried(singles_left);
                break;
            }
            singles_left = singles_left.saturating_sub(1);
            if !self.summary.explains(&faults) {
                left_out_in_a_row = 0;
                self.examine(&format!("run {number}{total}{seed}"), &faults).await?;
                continue;
            }
            self.summary.left_out += 1;
            left_out_in_a_row += 1;
            // All faults that remain are known to fail the command.
            if left_out_in_a_row == 1_000 && singles_left == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Makes the two calm runs, and returns the occurrences that both have.
    async fn list_places(&mut self) -> Result<Occurrences, Failure> {
        let first = self.run("run 1", &[], LeaseEnd::Revoke).await?;
        if first.end != End::Exited(0) {
            return Err(nothing_run(report::describe_calm_failure("fails", &first)));
        }
        let second = self.run("run 2", &[], LeaseEnd::Revoke).await?;
        self.check_calm(&second)?;
        self.summary.runs = 2;
        self.runner.time_max = self.flags.timeout.unwrap_or(RECOVERY_TIME + 3 * second.time);
        let (occurrences, others) =
            plan::compare(&first.observed.occurrences, &second.observed.occurrences);
        self.summary.note_unsteady(&others);
        self.summary.notes.extend(first.observed.obstacles);
        self.calm = second.observed;
        self.calm.warnings.extend(first.observed.warnings);
        if occurrences.is_empty() {
            return Err(nothing_run(
                "no fault can hit this command: its calm runs have no watch or write in common, \
                 and reads get no faults. Let the code under test connect to ETCDCTL_ENDPOINTS, \
                 and turn off the test runner's cache, as with `go test -count=1`",
            ));
        }
        Ok(occurrences)
    }

    /// A command that has passed without faults must go on doing so.
    fn check_calm(&self, outcome: &Outcome) -> Result<(), Failure> {
        if outcome.end == End::Exited(0) {
            return Ok(());
        }
        let mut text = report::describe_calm_failure("sometimes fails", outcome);
        if !self.flags.endpoints.is_empty() {
            text +=
                "\n  With --endpoints, a run inherits the users and the revision of the last one.";
        }
        Err(Failure { code: RUNS_DIFFER, text })
    }

    async fn examine(&mut self, name: &str, faults: &[Fault]) -> Result<(), Failure> {
        let is_cleared = expiries(faults).any(|place| self.cleared.contains(place));
        let lease_end = if is_cleared { LeaseEnd::Pause } else { LeaseEnd::Revoke };
        let outcome = self.run(name, faults, lease_end).await?;
        self.count(faults, &outcome);
        if !self.has_failed(&outcome) {
            return Ok(());
        }
        let faults = outcome.observed.faults.clone();
        if faults.is_empty() && outcome.observed.impossible.is_empty() {
            return self.check_calm(&outcome);
        }
        let ended = self.find_cause(name, outcome, lease_end).await;
        if ended.as_ref().is_err_and(|failure| failure.code != RUNS_DIFFER) {
            self.summary.unconfirmed.push((faults, "the search has ended before that".to_owned()));
        }
        ended
    }

    /// Makes a finding of a failed run, unless that was chance, or the fault was unfair.
    async fn find_cause(
        &mut self,
        name: &str,
        mut outcome: Outcome,
        lease_end: LeaseEnd,
    ) -> Result<(), Failure> {
        let faults = outcome.observed.faults.clone();
        if lease_end == LeaseEnd::Revoke && expiries(&faults).next().is_some() {
            let paused = self.run("  with a pause", &faults, LeaseEnd::Pause).await?;
            if expiries(&paused.observed.faults).next().is_none() {
                self.summary.notes.extend(paused.observed.obstacles);
                self.summary.unconfirmed.push((faults, "no pause could end its lease".to_owned()));
                return Ok(());
            }
            if !self.has_failed(&paused) {
                self.cleared.extend(expiries(&faults).cloned());
                return Ok(());
            }
            outcome = paused;
        }
        let outcome = self.shrink(outcome).await?;
        self.confirm(name, outcome).await
    }

    /// Returns a failed run from which no single fault can be left out.
    async fn shrink(&mut self, mut failed: Outcome) -> Result<Outcome, Failure> {
        let mut position = 0;
        while failed.observed.faults.len() > position.max(1) {
            let mut fewer = failed.observed.faults.clone();
            fewer.remove(position);
            let outcome = self.run("  with fewer faults", &fewer, LeaseEnd::Pause).await?;
            if self.has_failed(&outcome) && !outcome.observed.faults.is_empty() {
                failed = outcome;
            } else {
                position += 1;
            }
        }
        // A client that never gets as far as the compaction fails for the broken stream.
        let mut milder = failed.observed.faults.clone();
        let compactions = milder.iter_mut().filter(|fault| fault.kind == Kind::Compact);
        compactions.for_each(|fault| fault.kind = Kind::Break);
        if milder == failed.observed.faults {
            return Ok(failed);
        }
        let outcome = self.run("  without a compaction", &milder, LeaseEnd::Pause).await?;
        let is_enough = self.has_failed(&outcome) && outcome.observed.faults == milder;
        Ok(if is_enough { outcome } else { failed })
    }

    async fn confirm(&mut self, name: &str, failed: Outcome) -> Result<(), Failure> {
        let faults = failed.observed.faults.clone();
        if faults.is_empty() {
            self.summary.unconfirmed.push((faults, "its faults could not be made".to_owned()));
            return Ok(());
        }
        if self.summary.explains(&faults) {
            return Ok(());
        }
        let mut rate = Rate { failed: 0, of: REPEATS };
        for repeat in 1..=REPEATS {
            let name = format!("  repeat {repeat} of {REPEATS}");
            let outcome = self.run(&name, &faults, LeaseEnd::Pause).await?;
            rate.failed += u32::from(self.has_failed(&outcome));
        }
        if rate.failed < FAILED_REPEATS_MIN {
            self.summary.unconfirmed.push((faults, format!("it failed again in {rate} repeats")));
            return Ok(());
        }
        // The test may have left a file behind, or the machine may have become too busy for it.
        let calm = self.run("  check", &[], LeaseEnd::Revoke).await?;
        self.check_calm(&calm)?;
        let finding = Finding::confirmed(name, rate, &failed, &self.calm, self.flags, self.command);
        self.summary.add(finding)
    }

    /// Runs the command, and shows the progress. Warnings that calm runs have are dropped.
    async fn run(
        &mut self,
        name: &str,
        faults: &[Fault],
        lease_end: LeaseEnd,
    ) -> Result<Outcome, Failure> {
        let mut outcome = self.runner.run(faults, lease_end).await?;
        outcome.observed.warnings.retain(|key, _| !self.calm.warnings.contains_key(key));
        let what = if faults.is_empty() { "no fault".to_owned() } else { describe(faults) };
        let result = match outcome.end {
            End::TimedOut(_) => "HANGS, and is killed",
            End::Exited(_) if self.has_failed(&outcome) => "FAILS",
            End::Exited(_) if !outcome.observed.impossible.is_empty() => {
                "a fault is not made; ends"
            }
            End::Exited(_) => "passes",
        };
        show(&format!("{name}: {what}: {result} after {:.1} s", outcome.time.as_secs_f64()));
        Ok(outcome)
    }

    fn has_failed(&self, outcome: &Outcome) -> bool {
        let Observations { faults, warnings, .. } = &outcome.observed;
        let is_warned = self.flags.fail_on_warning && !faults.is_empty() && !warnings.is_empty();
        outcome.end != End::Exited(0) || is_warned
    }

    /// Adds a planned run to the summary.
    fn count(&mut self, planned: &[Fault], outcome: &Outcome) {
        let Observations { faults, impossible, obstacles, warnings, .. } = &outcome.observed;
        self.summary.runs += 1;
        self.summary.planned_faults += planned.len();
        self.summary.made_faults += faults.len();
        self.summary.notes.extend(obstacles.iter().cloned());
        for (position, fault) in planned.iter().enumerate() {
            let before = planned[..position].iter().filter(|it| *it == fault).count();
            let is_reached =
                faults.iter().chain(impossible).filter(|it| *it == fault).count() > before;
            *self.summary.is_reached.entry((fault.clone(), before)).or_default() |= is_reached;
        }
        if self.has_failed(outcome) || faults.is_empty() {
            return;
        }
        for (key, text) in warnings {
            let warning = format!("{text}, after {}", describe(faults));
            self.summary.warnings.entry(key.clone()).or_insert(warning);
        }
    }
}

/// The places at which these faults end leases.
fn expiries(faults: &[Fault]) -> impl Iterator<Item = &Place> {
    faults.iter().filter(|fault| fault.kind == Kind::Expire).map(|fault| &fault.place)
}
