//! Keeps the lines of a run that lie around its faults.

use std::collections::VecDeque;
use std::time::Duration;

const LINES_BEFORE: usize = 5;
const LINES_AFTER: usize = 10;

#[derive(Default)]
pub(super) struct Timeline {
    kept: Vec<String>,
    /// The newest lines, which are kept if a fault follows.
    recent: VecDeque<String>,
    /// The number of lines that were dropped since the last kept one.
    dropped: usize,
    /// The number of lines that are still kept because of the last fault.
    still_kept: usize,
}

impl Timeline {
    pub(super) fn add(&mut self, now: Duration, text: &str) {
        let line = format!("{:6.2} s  {text}", now.as_secs_f64());
        if self.still_kept > 0 {
            self.still_kept -= 1;
            self.kept.push(line);
            return;
        }
        self.recent.push_back(line);
        if self.recent.len() > LINES_BEFORE {
            self.recent.pop_front();
            self.dropped += 1;
        }
    }

    pub(super) fn add_fault(&mut self, now: Duration, text: &str) {
        self.keep_recent();
        self.still_kept = 1 + LINES_AFTER;
        self.add(now, &format!("FAULT: {text}"));
    }

    /// The kept lines, and the last ones of the run.
    pub(super) fn finish(&mut self) -> Vec<String> {
        self.keep_recent();
        std::mem::take(&mut self.kept)
    }

    fn keep_recent(&mut self) {
        let dropped = std::mem::take(&mut self.dropped);
        self.kept.extend((dropped > 0).then(|| format!("          ({dropped} more)")));
        self.kept.extend(self.recent.drain(..));
    }
}
