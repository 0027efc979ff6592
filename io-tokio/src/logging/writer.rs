//! Writes the lines of any log to one output, and accounts for those that do not reach it.
//!
//! ```text
//!   push ──> queue ──> thread ──> notice of dropped lines, then the line ──> output
//!     '────────── without a queue ──────────^
//! ```
//!
//! Invariants
//! - With a queue, adding a line never waits for the output, and the queue is bounded.
//! - Every line is written or counted. The output is told the count as soon as it takes lines.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, PoisonError};
use std::time::{Duration, Instant};

use super::output::Output;
use crate::mutex::Mutex;

/// Longest wait for an output that takes its last lines slowly.
pub(super) const FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long an idle writer waits before it retries a notice of dropped lines that the output
/// refused.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The ways in which logs differ.
pub(super) struct Policy {
    /// The name of the thread that empties the queue. Without one, lines are written at once.
    pub(super) thread: Option<&'static str>,
    pub(super) overflow: Overflow,
    /// A flush abandons an output that accepts no line for this long.
    pub(super) stall_max: Duration,
    /// Makes the line that says how many were dropped.
    pub(super) notice: Box<dyn Fn(u64) -> Vec<u8> + Send + Sync>,
    /// Is called for each dropped line, with the reason.
    pub(super) on_drop: OnDrop,
}

type OnDrop = Box<dyn Fn(&io::Error) + Send + Sync>;

/// The lines that a full queue drops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overflow {
    DropOldest,
    DropNewest,
}

/// The writer of one output. Its thread ends when this is dropped.
pub(super) struct Writer(Arc<Shared>);

struct Shared {
    policy: Policy,
    output: Mutex<Output>,
    /// Never held while the output is written.
    queue: Mutex<Queue>,
    has_work: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Dropped lines that no notice in the output has reported yet.
    unreported: u64,
    /// Whether a line was taken out, and is being written.
    is_writing: bool,
    /// Whether a flush waits for one more attempt at the notice.
    is_retry_due: bool,
    is_closed: bool,
}

impl Queue {
    fn has_work(&self) -> bool {
        !self.lines.is_empty() || self.is_retry_due
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }
}

impl Writer {
    pub(super) fn start(output: Output, policy: Policy) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            policy,
            output: Mutex::new(output),
            queue: Mutex::default(),
            has_work: Condvar::new(),
            has_written: Condvar::new(),
        });
        if let Some(name) = shared.policy.thread {
            let shared = Arc::clone(&shared);
            crate::background::start_loop(name, move || shared.drain())?;
        }
        Ok(Self(shared))
    }

    /// Adds a line. Lines are dropped if more than `queued_bytes_max` would wait.
    pub(super) fn push(&self, line: Vec<u8>, queued_bytes_max: usize) {
        let Shared { policy, queue, has_work, .. } = &*self.0;
        if policy.thread.is_none() {
            self.0.write(&line);
            return;
        }
        let (mut queue, mut dropped) = (queue.lock(), 0);
        let is_full = |queue: &Queue| queue.bytes + line.len() > queued_bytes_max;
        while policy.overflow == Overflow::DropOldest && is_full(&queue) && queue.pop().is_some() {
            dropped += 1;
        }
        if policy.overflow == Overflow::DropNewest && is_full(&queue) {
            dropped += 1;
        } else {
            queue.bytes += line.len();
            queue.lines.push_back(line);
        }
        queue.unreported += dropped;
        drop(queue);
        has_work.notify_one();
        for _ in 0..dropped {
            (policy.on_drop)(&io::Error::new(io::ErrorKind::WouldBlock, "the output is too slow"));
        }
    }

    /// Waits until all lines are written, unless the output stalls. Returns the number of lines
    /// that were neither written nor reported in a notice.
    pub(super) fn flush(&self) -> u64 {
        let Shared { policy, queue, has_work, has_written, .. } = &*self.0;
        if policy.thread.is_none() {
            self.0.write(&[]);
            return queue.lock().unreported;
        }
        let (mut queue, begun) = (queue.lock(), Instant::now());
        queue.is_retry_due = true;
        has_work.notify_one();
        while (queue.is_writing || queue.has_work()) && begun.elapsed() < FLUSH_MAX {
            crate::test_points::pass("log-flush");
            let waited = has_written.wait_timeout(queue, policy.stall_max);
            let (next, wait) = waited.unwrap_or_else(PoisonError::into_inner);
            queue = next;
            if wait.timed_out() {
                break;
            }
        }
        queue.unreported + queue.lines.len() as u64 + u64::from(queue.is_writing)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.has_work.notify_one();
    }
}

impl Shared {
    fn drain(&self) {
        let mut pause = Duration::MAX;
        while let Some(line) = self.wait_for_line(pause) {
            pause = if self.write(&line) { Duration::MAX } else { RETRY_PAUSE };
        }
    }

    /// Returns an empty line if only the notice is due, and `None` after the last line.
    fn wait_for_line(&self, pause: Duration) -> Option<Vec<u8>> {
        let mut queue = self.queue.lock();
        queue.is_writing = false;
        self.has_written.notify_all();
        let is_idle = |queue: &mut Queue| !queue.has_work() && !queue.is_closed;
        let waited = self.has_work.wait_timeout_while(queue, pause, is_idle);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let line = queue.pop().or_else(|| (!queue.is_closed).then(Vec::new))?;
        // The notice must also count the last line, so its attempt comes after that one.
        queue.is_retry_due &= !line.is_empty();
        queue.is_writing = true;
        Some(line)
    }

    /// Writes the notice if one is due, then the line. Returns whether nothing is left to write.
    fn write(&self, line: &[u8]) -> bool {
        let mut output = self.output.lock();
        let unreported = self.queue.lock().unreported;
        if unreported > 0 && output.write_line(&(self.policy.notice)(unreported)).is_ok() {
            self.queue.lock().unreported -= unreported;
        }
        if !line.is_empty() {
            output.write_line(line).unwrap_or_else(|error| self.count_dropped(&error));
        } else if output.has_unfinished_line() {
            let _ = output.write_line(line);
        }
        for _ in 0..output.poll_cut_lines() {
            self.count_dropped(&io::Error::other("the file ended in half a line"));
        }
        self.queue.lock().unreported == 0 && !output.has_unfinished_line()
    }

    fn count_dropped(&self, reason: &io::Error) {
        self.queue.lock().unreported += 1;
        (self.policy.on_drop)(reason);
    }
}
