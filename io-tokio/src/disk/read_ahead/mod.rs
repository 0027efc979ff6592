//! Parallel read-ahead for scans of a snapshot.
//!
//! ```text
//!   pieces of the range, by the numbers that keys begin with:  | 0 | 1 | 2 | 3 | 4 | ...
//!   reader 0: piece 0, 2, 4, ... --8 batches of rows--+
//!   reader 1: piece 1, 3, 5, ... --8 batches of rows--+--> the scan: 0, 1, 2, ... in order
//! ```
//!
//! A start uses it to read the key metadata, or all records of a store without it: reading rows
//! (verifying, decompressing) takes longer than processing them. The state keeps this snapshot
//! until something newer is stored. A scan reads its first rows itself, so a small table costs no
//! threads and no pieces. If no threads can be started, the whole scan runs without them.
//!
//! Deliberately absent: pieces of equal size. If the keys are distributed unevenly, one reader
//! works while the others wait, and the scan takes as long as with one.

use std::io;
use std::ops::ControlFlow;
use std::panic;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, Builder, Scope, ScopedJoinHandle};

use bytes::{Bytes, BytesMut};
use quorate_core::error::StorageFault;
use quorate_core::storage::{IsUpcoming, RecordsKey, StateRead, Table, leading_number};

/// Rows that a scan reads itself. A few keys can span all pieces, as the IDs of leases do.
const DIRECT_ROWS: usize = 2_048;
/// Maximum number of reader threads.
const READERS_MAX: usize = 4;
/// Maximum number of batches that a reader is ahead of the scan.
const BATCHES_MAX: usize = 8;
/// A batch is full when it has so many rows, or so many bytes of values.
const BATCH_ROWS: usize = 1_024;
const BATCH_BYTES: usize = 1 << 18;
/// Minimum range of leading numbers in a piece: about as many rows of 1 KiB as fit into a reader's
/// batches. A key's *leading number* is its first eight bytes, read as a big-endian integer.
const SPAN_MIN: u64 = 2_048;
/// Maximum number of pieces: finding the first row of each takes some microseconds.
const PIECES_MAX: u64 = 8_192;

/// A snapshot whose scans read ahead on several threads.
pub struct ReadAhead {
    snapshot: Arc<dyn StateRead>,
    readers: usize,
    direct_rows: usize,
}

impl ReadAhead {
    /// Wraps `snapshot`, with one reader per CPU, up to four.
    pub fn new(snapshot: Arc<dyn StateRead>) -> Self {
        let readers = thread::available_parallelism().map_or(1, usize::from).min(READERS_MAX);
        Self { snapshot, readers, direct_rows: DIRECT_ROWS }
    }
}

impl StateRead for ReadAhead {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.snapshot.get(table, key)
    }

    fn get_listed(
        &self,
        key: &[u8],
        is_upcoming: &mut IsUpcoming<'_>,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.snapshot.get_listed(key, is_upcoming)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let mut rows = 0;
        let mut rest = None;
        self.snapshot.scan(table, from, until, &mut |key, value| {
            if rows == self.direct_rows {
                rest = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            rows += 1;
            visit(key, value)
        })?;
        let Some(from) = rest.as_deref() else { return Ok(()) };
        let range = Range { snapshot: &*self.snapshot, table, from, until };
        let pieces = range.pieces();
        thread::scope(|scope| {
            let readers = (0..self.readers as u64).map(|first| {
                let numbers = (first..pieces.count).step_by(self.readers);
                Reader::start(scope, move |parts| {
                    for number in numbers {
                        if range.read(pieces.bounds(number), &parts).is_break() {
                            return;
                        }
                    }
                })
            });
            match readers.collect::<io::Result<Vec<_>>>() {
                Ok(readers) => visit_all(readers, pieces.count, visit),
                Err(_) => self.snapshot.scan(table, from, until, visit),
            }
        })
    }

    fn flushed_until(&self, table: Table) -> Option<Bytes> {
        self.snapshot.flushed_until(table)
    }

    fn cached(
        &self,
        name: &RecordsKey,
        make: &mut dyn FnMut() -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.snapshot.cached(name, make)
    }
}

/// The range of a scan.
#[derive(Clone, Copy)]
struct Range<'a> {
    snapshot: &'a dyn StateRead,
    table: Table,
    from: &'a [u8],
    /// Empty if the range has no end.
    until: &'a [u8],
}

impl<'a> Range<'a> {
    /// Divides the range. If its ends cannot be read, it is one piece, whose reader gets the error.
    fn pieces(&self) -> Pieces<'a> {
        let from = self.from;
        let until = self.until;
        let whole = Pieces { from, until, first: 0, span: 0, count: 1 };
        let Some((first, last)) = self.ends().ok().flatten() else { return whole };
        let span = SPAN_MIN.max((last - first) / PIECES_MAX + 1);
        Pieces { first, span, count: (last - first) / span + 1, ..whole }
    }

    /// Returns the leading numbers of the first and the last key; `None` if the range is empty.
    fn ends(&self) -> Result<Option<(u64, u64)>, StorageFault> {
        let Some(first) = self.first_number_from(self.from)? else { return Ok(None) };
        // Binary search: the last number is at least `low`, and less than `high`.
        let mut low = first;
        let mut high = u64::MAX;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            match self.first_number_from(&middle.to_be_bytes())? {
                Some(found) => low = found.max(middle),
                None => high = middle,
            }
        }
        Ok(Some((first, low)))
    }

    /// Returns the leading number of the first key at or after `from`.
    fn first_number_from(&self, from: &[u8]) -> Result<Option<u64>, StorageFault> {
        if !self.until.is_empty() && from >= self.until {
            return Ok(None);
        }
        let mut found = None;
        self.snapshot.scan(self.table, from, self.until, &mut |key, _| {
            found = Some(leading_number(key));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Sends all rows of a piece, then its end. Breaks if the scan has stopped.
    fn read(&self, (from, until): (Bytes, Bytes), parts: &SyncSender<Part>) -> ControlFlow<()> {
        let mut batch = Batch::default();
        let mut flow = ControlFlow::Continue(());
        let hand_on = |part: Part| match parts.send(part) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        };
        let scanned = self.snapshot.scan(self.table, &from, &until, &mut |key, value| {
            batch.push(key, value);
            if batch.is_full() {
                flow = hand_on(Part::Rows(std::mem::take(&mut batch)));
            }
            flow
        });
        flow?;
        hand_on(Part::Rows(batch))?;
        hand_on(Part::End(scanned))
    }
}

/// The pieces of a range, which is divided at the numbers `first + span`, `first + 2 * span`, ...
#[derive(Clone, Copy)]
struct Pieces<'a> {
    from: &'a [u8],
    until: &'a [u8],
    first: u64,
    span: u64,
    count: u64,
}

impl Pieces<'_> {
    /// Returns the first key of a piece, and the key that ends it.
    fn bounds(&self, piece: u64) -> (Bytes, Bytes) {
        let boundary = |piece: u64| {
            let at = (self.first + piece * self.span).to_be_bytes();
            // If the last key is shorter than eight bytes, this boundary can lie beyond the range.
            let is_beyond = !self.until.is_empty() && at[..] > *self.until;
            Bytes::copy_from_slice(if is_beyond { self.until } else { &at })
        };
        let from = if piece == 0 { Bytes::copy_from_slice(self.from) } else { boundary(piece) };
        let is_last = piece + 1 == self.count;
        let until = if is_last { Bytes::copy_from_slice(self.until) } else { boundary(piece + 1) };
        (from, until)
    }
}

/// A reader thread, and the queue of what it has read.
struct Reader<'scope> {
    parts: Receiver<Part>,
    thread: ScopedJoinHandle<'scope, ()>,
}

impl<'scope> Reader<'scope> {
    fn start(
        scope: &'scope Scope<'scope, '_>,
        read: impl FnOnce(SyncSender<Part>) + Send + 'scope,
    ) -> io::Result<Self> {
        let (sender, parts) = sync_channel(BATCHES_MAX);
        let named = Builder::new().name("ahead".to_owned());
        Ok(Self { parts, thread: named.spawn_scoped(scope, move || read(sender))? })
    }
}

/// A message from a reader to the scan.
enum Part {
    Rows(Batch),
    /// The end of a piece.
    End(Result<(), StorageFault>),
}

/// Visits the pieces in order, until `visit` breaks or a read fails.
fn visit_all(
    readers: Vec<Reader<'_>>,
    pieces: u64,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> Result<(), StorageFault> {
    let (mut parts, threads): (Vec<_>, Vec<_>) =
        readers.into_iter().map(|reader| (reader.parts.into_iter(), reader.thread)).unzip();
    let mut outcome = Ok(());
    'pieces: for turn in (0..parts.len()).cycle().take(pieces as usize) {
        loop {
            match parts[turn].next() {
                Some(Part::Rows(batch)) if batch.visit(visit).is_continue() => {}
                Some(Part::End(Ok(()))) => break,
                Some(Part::End(fault)) => {
                    outcome = fault;
                    break 'pieces;
                }
                // `visit` has stopped the scan, or the reader is gone.
                _ => break 'pieces,
            }
        }
    }
    // Dropping them ends the readers.
    drop(parts);
    for thread in threads {
        thread.join().unwrap_or_else(|panicked| panic::resume_unwind(panicked));
    }
    outcome
}

/// Rows in order of their keys.
#[derive(Default)]
struct Batch {
    /// All keys, concatenated.
    keys: BytesMut,
    /// The end of each key in `keys`, and the row's value.
    rows: Vec<(usize, Bytes)>,
    value_bytes: usize,
}

impl Batch {
    fn push(&mut self, key: &[u8], value: &Bytes) {
        self.keys.extend_from_slice(key);
        self.rows.push((self.keys.len(), value.clone()));
        self.value_bytes += value.len();
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= BATCH_ROWS || self.value_bytes >= BATCH_BYTES
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>) -> ControlFlow<()> {
        let mut begin = 0;
        self.rows.iter().try_for_each(|(end, value)| {
            let key = &self.keys[std::mem::replace(&mut begin, *end)..*end];
            visit(key, value)
        })
    }
}

#[cfg(test)]
mod tests;
