//! `quorate-sim replay --recording` and `show --recording`: what a real member recorded.

use std::io;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use clap::Args;
use quorate_core::recording::{Applied, Unreadable};
use quorate_io_sim::world::recording::{Difference, End, Origin, Recording, SegmentReport};
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::recorded::{Checker, Verdict};
use quorate_sim_tests::timeline::Names;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::say;

#[derive(Debug, Args)]
pub(super) struct RecordingArgs {
    /// Directory in which a member recorded with `quorate --record`, to run instead of a seed.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["seed", "schedule"])]
    recording: Option<PathBuf>,
    /// Number of calls, answers and other events of a recording that the oracles check after each
    /// start of its member; they hold them in memory.
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    checked_events: usize,
    /// Number of stretches of a recording to run in parallel. All but the first begin with a copy
    /// of the store, so they compare the state, but no answers.
    #[arg(long, value_name = "N", default_value_t = 1)]
    jobs: usize,
}

impl RecordingArgs {
    /// Whether a recording is to be run.
    pub(super) const fn is_given(&self) -> bool {
        self.recording.is_some()
    }

    /// Replays the recording, and prints a paragraph for each of its segments and one for the
    /// oracles. Draws it if there is a path for the page.
    pub(super) fn run(&self, lines: usize, page: Option<&Path>) -> Result<Found, io::Error> {
        let Some(folder) = &self.recording else { return Ok(Found::BadUsage) };
        // A bug that ended the member ends this program, too: its message and place are wanted.
        drop(std::panic::take_hook());
        let stretches = Recording::open(folder)?.split(self.jobs);
        let is_different = AtomicBool::new(false);
        let names = OnceLock::new();
        let replay = |stretch: &Recording, is_last: bool| -> io::Result<Verdict> {
            let mut checker = Checker::new(self.checked_events, is_last && page.is_some());
            stretch.replay_with(lines, &mut checker, &mut |segment| {
                is_different.fetch_or(!is_equal(&segment), Ordering::Relaxed);
                say(&describe(&segment).join("\n"));
            })?;
            if is_last {
                names.get_or_init(|| checker.names().clone());
            }
            Ok(checker.finish())
        };
        let verdict = thread::scope(|scope| {
            let (last, others) = stretches.split_last().expect("a recording has a segment");
            let others: Vec<_> =
                others.iter().map(|it| scope.spawn(|| replay(it, false))).collect();
            let last = replay(last, true);
            let others =
                others.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it)));
            others
                .chain([last])
                .try_fold(Verdict::default(), |all, next| next.map(|it| all.then(it)))
        })?;
        let found = if is_different.into_inner() { Found::Difference } else { Found::Nothing };
        let excerpt = &verdict.excerpt;
        let title = format!("member {}, from {}", excerpt.member, time(excerpt.unix_ms));
        let names = names.into_inner().unwrap_or_default();
        say_verdict(&verdict, &title, &names);
        if let Some(page) = page {
            super::write_file(page, &verdict.draw_with(title, &names))?;
            say(&format!("open {} in a browser", page.display()));
        }
        Ok(verdict.failure.map_or(found, |failure| failure.found))
    }
}

fn say_verdict(verdict: &Verdict, title: &str, names: &Names) {
    if let (Some(failure), Some(summary)) = (&verdict.failure, verdict.summary_with(names)) {
        return say(&format!("{title}: {}\n{summary}", failure.text));
    }
    let advice = if verdict.is_cut { "; --checked-events lets them check more" } else { "" };
    say(&format!("the oracles checked {} entries without a failure{advice}", verdict.checked));
}

/// Whether all of a segment was replayed and is equal. A killed member tears its last record.
fn is_equal(segment: &SegmentReport) -> bool {
    !matches!(segment.origin, Origin::Missing(_))
        && matches!(segment.end, End::Equal | End::Unreadable(Unreadable::Torn(_)))
}

fn describe(segment: &SegmentReport) -> Vec<String> {
    let SegmentReport { name, unix_ms: (from, until), release, events, applied, .. } = segment;
    let mut text = segment.lines.clone();
    if release.is_empty() {
        text.push(format!("{name}:"));
    } else {
        let from = time(*from);
        let until = time(*until);
        text.push(format!("{name}: recorded by {release} from {from} to {until}"));
    }
    match &segment.origin {
        Origin::Start => {}
        Origin::Checkpoint => text.push(
            "  replayed from a checkpoint, not from the member's start: this compares the state, \
             but no answers and watch events"
                .to_owned(),
        ),
        Origin::Missing(why) => text.push(format!("  skipped: {why}")),
    }
    if !matches!(segment.origin, Origin::Missing(_)) {
        let index = applied.index;
        let digest = applied.digest;
        let state = match segment.has_hashed_values {
            true => "hashed values".to_owned(),
            false => format!("digest {digest:016x}"),
        };
        text.push(format!("  {events} events, up to entry {index} with {state}"));
        text.push(format!("  {}", end(&segment.end)));
    }
    if segment.has_hashed_values && matches!(segment.end, End::Different(_)) {
        text.push(
            "  with hashed values, this also happens if a transaction compares values by order, or \
             a leader finds a corrupt member"
                .to_owned(),
        );
    }
    text
}

fn end(end: &End) -> String {
    match end {
        End::Equal => "equal to what was recorded".to_owned(),
        End::Unreadable(error) => format!("equal as far as it can be read: {error}"),
        End::Different(Difference::Outputs) => {
            "DIFFERENT: the last event gave other answers, watch events or proposals".to_owned()
        }
        End::Different(Difference::State { recorded, replayed }) => {
            let state = |applied: &Option<_>| match applied {
                Some(Applied { index, digest }) => {
                    format!("entry {index} with digest {digest:016x}")
                }
                None => "no entry".to_owned(),
            };
            let recorded = state(recorded);
            let replayed = state(replayed);
            format!("DIFFERENT: the last event applied {replayed}; recorded is {recorded}")
        }
    }
}

/// Formats a time as in `2026-01-31T23:59:59.123Z`.
fn time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000);
    let text = time.ok().and_then(|time| time.format(&Rfc3339).ok());
    text.unwrap_or_else(|| format!("{unix_ms} ms after 1970"))
}

#[cfg(test)]
mod tests {
    use super::time;

    #[test]
    fn times_are_dates() {
        assert_eq!(time(0), "1970-01-01T00:00:00Z");
        assert_eq!(time(951_825_599_999), "2000-02-29T11:59:59.999Z");
        assert_eq!(time(1_798_761_599_001), "2026-12-31T23:59:59.001Z");
    }
}
