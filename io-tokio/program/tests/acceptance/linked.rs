//! What `main.rs` passes in, so that this library depends on neither the tools nor the oracles.

use std::io;
use std::sync::OnceLock;

use quorate_io_sim::world::recording::{Recording, SegmentReport};

static LINKED: OnceLock<Linked> = OnceLock::new();

/// The program under test, and the oracles.
pub struct Linked {
    /// Path of the `quorate` that cargo has built.
    pub program: &'static str,
    /// The commit of that build; empty if it is unknown.
    pub commit: &'static str,
    /// Folder for files that shall outlive a failed test.
    pub kept_files: &'static str,
    /// Checks a history of clients, in JSON lines, and returns the objection.
    pub check_history: fn(&str) -> Result<(), String>,
    /// Replays a recording under the oracles.
    pub check_recording: fn(&Recording) -> io::Result<CheckedRecording>,
}

/// The result of a replay under the oracles.
pub struct CheckedRecording {
    /// How the replay of each segment ended.
    pub segments: Vec<SegmentReport>,
    /// Number of entries that the oracles checked.
    pub entries: u64,
    /// Summary of the first failure.
    pub failure: Option<String>,
    /// Returns the timeline as HTML.
    pub draw: Box<dyn Fn() -> String>,
}

/// Runs the tests that the command line selects, and ends the process.
pub fn run(linked: Linked) -> ! {
    LINKED.get_or_init(|| linked);
    quorate_test_harness::run_after(crate::support::builds::build_for)
}

pub(crate) fn linked() -> &'static Linked {
    LINKED.get().expect("tests start only through `run`")
}
