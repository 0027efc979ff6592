//! Runs the acceptance tests of `lib.rs`, and gives them all that changes with a commit, a tool or
//! an oracle. To run one part: `cargo test -p quorate --test acceptance kill::`.

use std::io;

use quorate_acceptance::{CheckedRecording, Linked};
use quorate_io_sim::world::recording::Recording;
use quorate_sim_tests::model::Settings;
use quorate_sim_tests::recorded::Checker;
use quorate_sim_tests::{history, oracle};

fn main() {
    quorate_acceptance::run(Linked {
        program: env!("CARGO_BIN_EXE_quorate"),
        commit: env!("QUORATE_COMMIT"),
        kept_files: env!("CARGO_TARGET_TMPDIR"),
        check_history,
        check_recording,
    });
}

fn check_history(lines: &str) -> Result<(), String> {
    let history = history::read(lines.as_bytes()).expect("a history as the checker reads it");
    oracle::check_history(&history, Settings::default()).map_err(|violation| violation.what)
}

fn check_recording(recording: &Recording) -> io::Result<CheckedRecording> {
    let mut segments = Vec::new();
    let mut checker = Checker::new(usize::MAX, true);
    recording.replay_with(20, &mut checker, &mut |segment| segments.push(segment))?;
    let verdict = checker.finish();
    Ok(CheckedRecording {
        segments,
        entries: verdict.checked,
        failure: verdict.summary().map(|summary| summary.to_string()),
        draw: Box::new(move || verdict.draw(String::new())),
    })
}
