//! Tells the user what was found: as text, as a schedule's file, and as JUnit XML.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt::{self, Write as _};
use std::fs;
use std::io::{self, ErrorKind};

use quick_xml::escape::escape;
use tokio::time::Instant;

use super::plan::includes;
use super::record::{Observations, Suspicion, Warnings};
use super::run::{End, Outcome};
use super::schedule::{self, Fault, Kind, Place, Step, describe};
use super::{Flags, NOTHING_RUN, RUNS_DIFFER};
use crate::command_line::{Failure, print};

/// Most lines of the command's output in a report.
const OUTPUT_LINES_MAX: usize = 20;
/// Most characters of a key in the name of a schedule's file.
const NAME_CHARS_MAX: usize = 40;

/// How many of the repeats have failed.
#[derive(Clone, Copy)]
pub(super) struct Rate {
    pub(super) failed: u32,
    pub(super) of: u32,
}

impl fmt::Display for Rate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} of {}", self.failed, self.of)
    }
}

/// Faults that make the command fail.
pub(super) struct Finding {
    faults: Vec<Fault>,
    end: End,
    /// Whether the command may merely have given up at the error of a call.
    follows_error: bool,
    /// The whole report.
    text: String,
}

impl Finding {
    /// Reports a search's finding, and saves its schedule in the working directory.
    pub(super) fn confirmed(
        run: &str,
        rate: Rate,
        failed: &Outcome,
        calm: &Observations,
        flags: &Flags,
        command: &[OsString],
    ) -> Self {
        let Observations { faults, watches, leases, .. } = &failed.observed;
        let mut text = format!("{run} fails, and again in {rate} repeats:  {}\n", describe(faults));
        text += &explain(failed, true);
        for (what, count, calm) in
            [("Watches", watches, calm.watches), ("Leases", leases, calm.leases)]
        {
            if *count != calm {
                _ = writeln!(
                    text,
                    "  {what} that the client has made: {count}, and in a calm run {calm}."
                );
            }
        }
        text += &advise(faults);
        let words: Vec<_> = command.iter().map(|word| word.to_string_lossy()).collect();
        let command = shlex::try_join(words.iter().map(AsRef::as_ref)).unwrap_or_default();
        let in_one_line = command.replace(char::is_control, " ");
        let comment = format!("# This failed in {rate} repeats of: {in_one_line}");
        _ = match save(faults, &comment) {
            Ok(file) => {
                let flags = flags.for_replay();
                writeln!(text, "replay: quorate dev --chaos{flags} --schedule {file} -- {command}")
            }
            Err(error) => writeln!(text, "  The schedule cannot be saved here: {error}"),
        };
        Self::new(failed, text)
    }

    /// Reports a replay, whose output the user has seen.
    pub(super) fn replayed(failed: &Outcome) -> Self {
        let faults = &failed.observed.faults;
        let names = describe(faults);
        let details = explain(failed, false);
        let advice = advise(faults);
        Self::new(failed, format!("The replay fails:  {names}\n{details}{advice}"))
    }

    fn new(failed: &Outcome, text: String) -> Self {
        let Observations { faults, warnings, .. } = &failed.observed;
        // A client that has missed a change or repeated a transaction has not given up.
        let is_silent = failed.end == End::Exited(0)
            || warnings.keys().any(|(suspicion, _)| *suspicion != Suspicion::KeyNotBack);
        let follows_error = !is_silent && faults.iter().any(|fault| fault.kind.fails_calls());
        Self { faults: faults.clone(), end: failed.end, follows_error, text }
    }

    fn exit_code(&self) -> u8 {
        match self.end {
            End::TimedOut(_) => 3,
            End::Exited(129..=192) => 4,
            End::Exited(_) => 1,
        }
    }
}

pub(super) fn describe_end(end: End) -> String {
    match end {
        End::Exited(0) => "the command has passed".to_owned(),
        End::Exited(code @ 129..=192) => format!("signal {} has ended the command", code - 128),
        End::Exited(code) => format!("the command has ended with exit code {code}"),
        End::TimedOut(time) => format!("the command was killed after --timeout of {time:.0?}"),
    }
}

/// `how` is "fails" or "sometimes fails".
pub(super) fn describe_calm_failure(how: &str, failed: &Outcome) -> String {
    format!(
        "the command {how} without any fault; make it pass every time first.\n  Here, {}.\n{}",
        describe_end(failed.end),
        last_lines(&failed.output).trim_end()
    )
}

fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    let last = &lines[lines.len().saturating_sub(OUTPUT_LINES_MAX)..];
    // XML allows no control characters, and a terminal would obey them.
    let is_shown =
        |it: &char| *it == '\t' || (!it.is_control() && !matches!(it, '\u{fffe}' | '\u{ffff}'));
    let show =
        |line: &&str| format!("    | {}\n", line.chars().filter(is_shown).collect::<String>());
    last.iter().map(show).collect()
}

fn explain(failed: &Outcome, with_output: bool) -> String {
    let mut text = String::new();
    for warning in failed.observed.warnings.values() {
        _ = writeln!(text, "  {warning}");
    }
    text += "  The calls around the fault:\n";
    for line in &failed.observed.timeline {
        _ = writeln!(text, "  {line}");
    }
    _ = writeln!(text, "  After {:.2} s, {}.", failed.time.as_secs_f64(), describe_end(failed.end));
    if with_output {
        text += &last_lines(&failed.output);
    }
    text
}

fn advise(faults: &[Fault]) -> String {
    let advice = |kind: Kind| {
        let (rule, section) = match kind {
            Kind::Compact => ("A watch that is canceled must read again, and watch on.", "compact"),
            Kind::Expire => ("A lease can end at any time: notice it, and begin again.", "expire"),
            Kind::Break | Kind::Cut => {
                ("A watch must resume after the last event that it has got.", "break-and-cut")
            }
            Kind::Lose => (
                "A write that times out may have happened: write a unique ID, and look for it.",
                "lose",
            ),
            Kind::Delay => ("A watch must begin at the revision after a read.", "delay"),
        };
        format!("  {rule} See docs/chaos.md#{section}\n")
    };
    faults.iter().map(|fault| advice(fault.kind)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Writes a schedule, and returns the name of its file. A file with other content stays.
fn save(faults: &[Fault], comment: &str) -> io::Result<String> {
    let Fault { kind, place, .. } = &faults[0];
    let words = place.pattern.split(|it: char| !it.is_ascii_alphanumeric());
    let key: String = words.filter(|word| !word.is_empty()).flat_map(|word| ["-", word]).collect();
    let stem = format!("{}{key:.NAME_CHARS_MAX$}", kind.name());
    let lines: String = faults.iter().map(|fault| format!("{fault}\n")).collect();
    let mut name = format!("{stem}.chaos");
    for number in 2.. {
        match fs::read_to_string(&name) {
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            Ok(text) if schedule::parse(&text).is_ok_and(|it| it == faults) => return Ok(name),
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            _ => name = format!("{stem}-{number}.chaos"),
        }
    }
    fs::write(&name, format!("{comment}\n{lines}"))?;
    Ok(name)
}

/// The result of a search or a replay.
pub(super) struct Summary {
    pub(super) began: Instant,
    /// The runs that were made, without those that shrink or confirm.
    pub(super) runs: u64,
    /// The runs that were not made, because they have the faults of a finding.
    pub(super) left_out: u64,
    pub(super) planned_faults: usize,
    pub(super) made_faults: usize,
    pub(super) findings: Vec<Finding>,
    /// Whether any run has got to each planned fault. The number counts equal faults before it.
    pub(super) is_reached: BTreeMap<(Fault, usize), bool>,
    /// The faults of failed runs that are no findings, with the reasons.
    pub(super) unconfirmed: Vec<(Vec<Fault>, String)>,
    /// The warnings of runs that have passed.
    pub(super) warnings: Warnings,
    /// The faults and checks that were left out, with the reasons.
    pub(super) notes: BTreeSet<String>,
    /// The error or signal that has ended the search early.
    pub(super) failure: Option<Failure>,
}

impl Summary {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            runs: 0,
            left_out: 0,
            planned_faults: 0,
            made_faults: 0,
            findings: Vec::new(),
            is_reached: BTreeMap::new(),
            unconfirmed: Vec::new(),
            warnings: Warnings::new(),
            notes: BTreeSet::new(),
            failure: None,
        }
    }

    /// Prints a finding at once, because the search goes on.
    pub(super) fn add(&mut self, finding: Finding) -> Result<(), Failure> {
        let printed = print(format!("\n{}\n", finding.text).as_bytes());
        self.findings.push(finding);
        printed
    }

    /// Whether these faults include those of a finding, so that a failure would be no news.
    pub(super) fn explains(&self, faults: &[Fault]) -> bool {
        self.findings.iter().any(|finding| includes(faults, &finding.faults))
    }

    pub(super) fn note_unsteady(&mut self, places: &[Place]) {
        // The number of renewals depends on the time alone.
        let places: Vec<_> = places.iter().filter(|it| it.step != Step::Renewal).collect();
        let Some(first) = places.first() else { return };
        self.notes.insert(format!(
            "places that only one calm run has, such as `{first}` ({} in all). If a key's name \
             changes from run to run, make the changing part a number or a hexadecimal ID",
            places.len()
        ));
    }

    pub(super) fn note_untried(&mut self, singles: usize) {
        let note = format!("--minutes ran out before {singles} of the single faults");
        self.notes.extend((singles > 0).then_some(note));
    }

    fn list_untried(&self) -> Vec<String> {
        let missed = self.is_reached.iter().filter(|(_, is_reached)| !**is_reached);
        let missed = missed.map(|((fault, before), _)| {
            let again = if *before > 0 { " again" } else { "" };
            format!("{fault}: no run has got there{again}")
        });
        self.notes.iter().cloned().chain(missed).collect()
    }

    fn describe_runs(&self) -> String {
        let Self { runs, made_faults, planned_faults, .. } = self;
        let seconds = self.began.elapsed().as_secs_f64();
        let mut text = format!(
            "Runs: {runs}, in {seconds:.0} s. Faults that happened: {made_faults} of \
             {planned_faults}."
        );
        if self.left_out > 0 {
            _ = write!(text, " Runs left out, as they repeat a failure: {}.", self.left_out);
        }
        text
    }

    /// Prints the summary, and returns the exit code.
    pub(super) fn print(self) -> Result<u8, Failure> {
        let (after_error, silent): (Vec<_>, Vec<_>) =
            self.findings.iter().partition(|finding| finding.follows_error);
        let names =
            |findings: &[&Finding]| findings.iter().map(|it| describe(&it.faults)).collect();
        let unconfirmed = self.unconfirmed.iter();
        let unconfirmed = unconfirmed.map(|(faults, why)| format!("{}: {why}", describe(faults)));
        let lists: [(&str, Vec<String>); 5] = [
            ("Failures", names(&silent)),
            ("Failures after a call has returned an error", names(&after_error)),
            ("Failed runs that are not confirmed", unconfirmed.collect()),
            ("Warnings in runs that passed", self.warnings.values().cloned().collect()),
            ("Not tried or not checked", self.list_untried()),
        ];
        let mut text = String::new();
        for (title, items) in lists.iter().filter(|(_, items)| !items.is_empty()) {
            _ = writeln!(text, "{title}:\n  {}", items.join("\n  "));
        }
        let code = silent.iter().chain(&after_error).next().map(|finding| finding.exit_code());
        let code = code.or(self.failure.as_ref().map(|failure| failure.code));
        let code = code.or((!self.unconfirmed.is_empty()).then_some(RUNS_DIFFER));
        let code = code.unwrap_or(if self.made_faults == 0 { NOTHING_RUN } else { 0 });
        if self.planned_faults > 0 {
            let verdict = if code == 0 { " Nothing failed." } else { "" };
            _ = writeln!(text, "{}{verdict}", self.describe_runs());
        }
        print(text.as_bytes())?;
        match self.failure {
            Some(failure) => Err(Failure { code, ..failure }),
            None if code == NOTHING_RUN => {
                Err(Failure { code, text: "no fault has happened".into() })
            }
            None => Ok(code),
        }
    }

    /// One test case for the search as a whole, and one for each failure.
    pub(super) fn junit(&self) -> String {
        let case = |class: &str, name: &str, result: &str| {
            let name = escape(name);
            format!("<testcase classname=\"{class}\" name=\"{name}\">{result}</testcase>\n")
        };
        let error = |text: &str| format!("<error message=\"{}\"/>", escape(text));
        let ended = match &self.failure {
            Some(failure) if failure.text.is_empty() => error("ended by a signal"),
            Some(failure) => error(&failure.text),
            None if self.made_faults == 0 => error("no fault has happened"),
            None => String::new(),
        };
        let mut cases = case("chaos", "search", &ended);
        for finding in &self.findings {
            let class = if finding.follows_error { "chaos.after-error" } else { "chaos" };
            let end = describe_end(finding.end);
            let text = escape(&finding.text);
            let failure = format!("<failure message=\"{end}\">{text}</failure>");
            cases += &case(class, &describe(&finding.faults), &failure);
        }
        for (faults, why) in &self.unconfirmed {
            cases += &case("chaos.unconfirmed", &describe(faults), &error(why));
        }
        let untried = self.list_untried();
        for note in &untried {
            cases += &case("chaos.not-tried", note, "<skipped/>");
        }
        let failures = self.findings.len();
        let skipped = untried.len();
        let errors = self.unconfirmed.len() + usize::from(!ended.is_empty());
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n\
             <testsuite name=\"quorate dev --chaos\" tests=\"{}\" failures=\"{failures}\" \
             errors=\"{errors}\" skipped=\"{skipped}\" time=\"{:.3}\">\n\
             {cases}</testsuite>\n</testsuites>\n",
            1 + failures + skipped + self.unconfirmed.len(),
            self.began.elapsed().as_secs_f64(),
        )
    }
}
