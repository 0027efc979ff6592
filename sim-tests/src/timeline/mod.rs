//! Draws one run as a single HTML page that works offline in any browser, and tells its failure.
//!
//! ```text
//!   lines of the trace ---read---> Picture --JSON--> page.html
//!   plan (faults and their lengths) ---^
//!   events of the run --words--> Summary, calls and watch streams
//! ```
//!
//! The page begins with the verdict, the lanes that matter to the failure, and the summary. There
//! is a lane per member (role, term, committed and applied index, disk writes, clock error), per
//! client and per watch stream, with arrows for messages and bars for faults. All events and trace
//! lines can be searched. The page ends soon after the wrong event, and leaves out the earliest
//! data if it would become too large.

mod contrast;
mod dumps;
mod events;
mod faults;
mod labels;
mod origin;
mod read;
mod recorded;
mod requests;
mod setup;
mod subjects;
mod summary;

use quorate_io_sim::world::Plan;
use quorate_io_sim::world::trace::Line;
use serde::Serialize;

pub(crate) use contrast::split_contrast;
pub(crate) use dumps::reword;
pub use events::EventLog;
pub use faults::random_faults;
pub use labels::Names;
pub use origin::explain;
pub use summary::Summary;

use crate::failure::{Account, Failure};
use events::Event;

const PAGE: &str = include_str!("page.html");

/// Placeholder for the data in the page.
const PLACE: &str = "/*PICTURE*/null";

/// Time for which the page goes on after the wrong event, in nanoseconds.
const AFTER_FAILURE: u64 = 1_000_000_000;

/// Number of characters of an event of the summary that fit on one line of the page.
const EVENT_CHARS_MAX: usize = 116;
/// Maximum number of characters of trace lines on the page.
const LINES_CHARS_MAX: usize = 2_000_000;
/// Maximum number of characters of events on the page.
const EVENTS_CHARS_MAX: usize = 2_000_000;
/// Maximum number of arrows on the page; each takes about 60 characters.
const ARROWS_MAX: usize = 30_000;

/// All data of the page. Times are in microseconds.
#[derive(Debug, Default, Serialize)]
struct PageData {
    title: String,
    /// The calendar time from which times count, in milliseconds since 1970, for a recording.
    unix_ms: Option<u64>,
    begin: u64,
    end: u64,
    healed: Option<u64>,
    objection: Option<String>,
    summary: Option<Summary>,
    machines: Vec<Lane>,
    /// Events in words. Calls and watch messages have their own lanes, too.
    events: Vec<Event>,
    faults: Vec<Bar>,
    arrows: Vec<Arrow>,
    /// Time, index of the member, text.
    lines: Vec<(u64, Option<usize>, String)>,
}

/// The lane of one member.
#[derive(Debug, Default, Serialize)]
struct Lane {
    /// Time and member ID: a machine may restart as another member.
    names: Vec<(u64, String)>,
    /// Time, and the reason for the stop; `None` for a start.
    lives: Vec<(u64, Option<String>)>,
    /// Time, term, leader, and whether this member leads.
    roles: Vec<(u64, u64, Option<String>, bool)>,
    /// Time and commit index.
    committed: Vec<(u64, u64)>,
    /// Time and applied index.
    applied: Vec<(u64, u64)>,
    /// Batches written to the disk.
    writes: Vec<Write>,
    /// Time, clock error in microseconds, and rate error in parts per million. The clock counts as
    /// correct at the first measurement.
    clock: Vec<(u64, i64, i64)>,
}

/// One batch from the start of its write until it is on disk or lost.
#[derive(Debug, Serialize)]
struct Write {
    from: u64,
    to: Option<u64>,
    what: String,
    is_synced: bool,
    is_lost: bool,
}

/// A fault and its duration.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Bar {
    from: u64,
    to: u64,
    what: String,
}

/// A message between members. It was lost if `arrived` is `None`.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Arrow {
    from: usize,
    to: Option<usize>,
    sent: u64,
    arrived: Option<u64>,
    what: String,
}

/// Returns the HTML page of a run, which was recorded with the complete trace.
#[must_use]
pub fn draw(plan: &Plan, account: &Account) -> String {
    let Account { lines, ended_at, events, failure } = account;
    let failed_at = failure.as_ref().and_then(Failure::at);
    let end = failed_at.map_or(*ended_at, |at| (at + AFTER_FAILURE).min(*ended_at));
    let lines = &lines[..lines.partition_point(|line| line.at <= end)];
    let mut picture = read::read(lines);
    picture.title = format!("seed {}", plan.seed);
    picture.end = end / 1_000;
    picture.objection = failure.as_ref().map(|failure| failure.text.clone());
    picture.summary = account.summary(plan);
    picture.events = last_events(summary::all_events(Some(plan), events, end));
    picture.faults = faults::bars(plan, picture.end);
    picture.faults.retain(|bar| bar.from <= picture.end);
    let surplus = picture.arrows.len().saturating_sub(ARROWS_MAX);
    picture.arrows.drain(..surplus);
    picture.lines = last_lines(lines);
    picture.page()
}

impl PageData {
    fn page(mut self) -> String {
        self.summary.iter_mut().for_each(|summary| summary.shorten(EVENT_CHARS_MAX));
        let data = serde_json::to_string(&self).expect("plain data is always JSON");
        // `</script>` would end the script element early.
        PAGE.replace(PLACE, &data.replace("</", "<\\/"))
    }
}

/// Number of items at the end whose sizes add up to at most `room`.
fn last_that_fit<T>(items: &[T], room: usize, size: impl Fn(&T) -> usize) -> usize {
    let fit = items
        .iter()
        .rev()
        .scan(room, |room, item| room.checked_sub(size(item)).map(|rest| *room = rest));
    fit.count()
}

/// The last events that fit into `EVENTS_CHARS_MAX`.
fn last_events(mut events: Vec<Event>) -> Vec<Event> {
    let size = |it: &Event| 80 + it.who.len() + it.what.len() + it.result.len() + it.full.len();
    events.split_off(events.len() - last_that_fit(&events, EVENTS_CHARS_MAX, size))
}

/// The last lines that fit into `LINES_CHARS_MAX`.
fn last_lines(lines: &[Line]) -> Vec<(u64, Option<usize>, String)> {
    let first = lines.len() - last_that_fit(lines, LINES_CHARS_MAX, |line| line.text.len() + 20);
    lines[first..].iter().map(|line| (line.at / 1_000, line.node, line.text.clone())).collect()
}

#[cfg(test)]
mod tests;
