//! Progress of long work on standard error: one line on a terminal, else a line now and then.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Moves to the beginning of the line and clears it.
pub(crate) const CLEAR: &str = "\r\x1b[2K";
const INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const BAR_WIDTH: usize = 30;

/// Work of a known size. Short work shows nothing.
pub struct Progress {
    what: &'static str,
    done: usize,
    total: usize,
    shown_at: Instant,
    is_on_terminal: bool,
}

impl Progress {
    /// `what` names the pieces: "objects read".
    pub fn new(what: &'static str, total: usize) -> Self {
        Self { what, done: 0, total, shown_at: Instant::now(), is_on_terminal: false }
    }

    pub fn advance(&mut self, pieces: usize) {
        self.done = self.total.min(self.done + pieces);
        let Self { what, done, total, .. } = &*self;
        let waited = self.shown_at.elapsed();
        if waited >= INTERVAL && std::io::stderr().is_terminal() {
            let bar = "█".repeat(done * BAR_WIDTH / total.max(&1));
            write(&format!("{CLEAR}{bar:░<BAR_WIDTH$} {done} of {total} {what}"));
            self.shown_at = Instant::now();
            self.is_on_terminal = true;
        } else if waited >= LOG_INTERVAL {
            write(&format!("{done} of {total} {what}\n"));
            self.shown_at = Instant::now();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_on_terminal {
            write(CLEAR);
        }
    }
}

pub(crate) fn write(text: &str) {
    // A closed terminal cannot be reported anywhere.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
