//! A read of history for several watchers that are behind. The *shell*, the program around the core
//! that does the I/O, runs it on a separate thread.
//!
//! Each watcher gets one *slice*: its events from a bounded run of revisions. A watcher's *turn* is
//! its sequence number in the catch-up queue of its stream.
//!
//! Invariant: the result depends only on the read, which has an immutable view of the store. So a
//! recording of the member's inputs need not store the result, and its replay reads the same again.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::history_cache::HistoryCache;
use super::recent::event_bytes;
use super::slices::{Cursor, Slice, SliceError, SliceReader};
use super::throttle::StepBudget;
use crate::history::History;
use crate::ids::StreamId;
use crate::member::StateInput;

/// A read ends after about this many full slices, which stay in memory until they are sent.
const SLICES_MAX: usize = 8;

/// Work on the store that the state leaves to its shell. [`run`](Self::run) it on any thread.
#[derive(Clone)]
pub struct HistoryRead(pub(super) Arc<Plan>);

/// The result of a [`HistoryRead`]. The default makes the state run that read itself.
#[derive(Clone, Default)]
pub struct HistorySlices(pub(super) Option<Box<Outcome>>);

/// The input of a read: an immutable view of the store, and the watchers to read for.
pub(super) struct Plan {
    pub(super) view: Box<dyn History + Send + Sync>,
    pub(super) cache: HistoryCache,
    pub(super) budget: StepBudget,
    /// Each stream's next watchers, with their turns in its queue.
    pub(super) streams: Vec<(StreamId, Vec<(u64, Cursor)>)>,
}

#[derive(Clone)]
pub(super) struct Outcome {
    pub(super) cache: HistoryCache,
    /// How many of the plan's streams, counted from the first, were read for.
    pub(super) streams_served: usize,
    pub(super) turns: Vec<WatcherRead>,
}

/// The slice of one watcher.
#[derive(Clone, Debug)]
pub(super) struct WatcherRead {
    pub(super) stream: StreamId,
    /// The watcher's turn.
    pub(super) number: u64,
    pub(super) cursor: Cursor,
    pub(super) read: Result<Slice, SliceError>,
}

impl HistoryRead {
    /// Reads from the store, and returns the input that answers this read.
    #[must_use]
    pub fn run(&self) -> StateInput {
        StateInput::HistoryRead(HistorySlices(Some(Box::new(self.0.read()))))
    }
}

impl Plan {
    pub(super) fn read(&self) -> Outcome {
        let mut cache = self.cache.clone();
        let mut reader = SliceReader {
            history: &*self.view,
            recent: None,
            cache: &mut cache,
            until: self.view.revision(),
            budget: self.budget,
            previous: BTreeMap::new(),
        };
        let mut turns = Vec::new();
        let mut streams_served = 0;
        let mut cost = Cost::default();
        for (stream, watchers) in &self.streams {
            let mut stream_cost = Cost::default();
            for (number, cursor) in watchers {
                let read = reader.read(cursor);
                read.iter().for_each(|slice| stream_cost.add(Cost::of(slice)));
                turns.push(WatcherRead {
                    stream: *stream,
                    number: *number,
                    cursor: cursor.clone(),
                    read,
                });
                // The stream has room for one slice, but perhaps not for more.
                if stream_cost.reaches(1, self.budget) {
                    break;
                }
            }
            streams_served += 1;
            cost.add(stream_cost);
            if cost.reaches(SLICES_MAX, self.budget) {
                break;
            }
        }
        Outcome { cache, streams_served, turns }
    }
}

/// The number of records examined for some slices, and the bytes of their events.
#[derive(Clone, Copy, Default)]
struct Cost {
    records: usize,
    bytes: usize,
}

impl Cost {
    fn of(slice: &Slice) -> Self {
        let previous = slice.events.iter().filter_map(|event| event.prev_kv.as_ref());
        let previous_bytes: usize = previous.map(|kv| kv.key.len() + kv.value.len()).sum();
        let bytes = slice.events.iter().map(event_bytes).sum::<usize>() + previous_bytes;
        Self { records: slice.records, bytes }
    }

    fn add(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
    }

    fn reaches(self, slices: usize, budget: StepBudget) -> bool {
        self.records >= slices * budget.slice_records_max
            || self.bytes >= slices * budget.slice_bytes_max
    }
}

/// Leaves out the view, which is large.
impl fmt::Debug for HistoryRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistoryRead").field("streams", &self.0.streams).finish_non_exhaustive()
    }
}

/// Leaves out the events, which a recording does not have.
impl fmt::Debug for HistorySlices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistorySlices").finish_non_exhaustive()
    }
}
