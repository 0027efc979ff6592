//! The cost of idle watches.

use quorate_tools::bench::Keys;
use quorate_tools::bench::watch::{Watching, watch_of};

use super::Run;
use crate::Outcome;
use crate::row::Row;

/// Number of watches per stream.
const STREAM_WATCHES: usize = 1_000;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let watches = run.sizes().idle_watchers;
    run.note_idle(Row::Memory, &format!("{watches} watches"), &cluster, async |connection| {
        let keys = Keys::numbered("idle/", watches as u64);
        let request = |number: usize| watch_of(keys.name(number as u64), bytes::Bytes::new());
        let mut streams = Vec::new();
        for first in (0..watches).step_by(STREAM_WATCHES) {
            let mut stream = Watching::open(&connection, request(first)).await?;
            for number in first + 1..watches.min(first + STREAM_WATCHES) {
                stream.add(request(number)).await?;
            }
            streams.push(stream);
        }
        Ok(streams)
    })
}
