//! Gives each output that may block a queue and a thread, so that it stops nothing else.
//!
//! Files on local disks are written at once: their lines are then not lost if the process is
//! killed.
//!
//! Invariants
//! - At most [`QUEUED_BYTES_MAX`] and one line wait for an output. Beyond that the oldest are
//!   dropped, since the newest say why a process ends.
//! - Every line that an output does not get is counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{FileType, fstat, fstatfs, stat, statfs};

use super::LogOutput;
use super::Output;
use crate::mutex::Mutex;

/// Most bytes that wait for one output.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// At the end of the process, an output is given up if it takes no line for so long.
const STALL_MAX: Duration = Duration::from_secs(1);
/// Longest wait for an output that takes its last lines slowly.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// Types of file systems whose server may hang: NFS, FUSE, CIFS, SMB2, Ceph and 9P.
const REMOTE: [u32; 6] = [0x6969, 0x6573_5546, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997];

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// The number of lines that did not reach an output, in this process.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Whether a write to this output may wait for another program.
pub(super) fn may_block(output: &LogOutput) -> bool {
    let (file, system) = match output {
        LogOutput::Stderr => (fstat(io::stderr()), fstatfs(io::stderr())),
        LogOutput::Stdout => (fstat(io::stdout()), fstatfs(io::stdout())),
        LogOutput::File(path) => (stat(path), statfs(path)),
    };
    let is_file = file.is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::RegularFile);
    !is_file || system.is_ok_and(|it| REMOTE.contains(&(it.f_type as u32)))
}

fn write_or_count(output: &mut Output, line: &[u8]) {
    if output.write_line(line).is_err() {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// The lines that wait for one output.
#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    has_written: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Whether a line was taken out, and is being written.
    is_writing: bool,
    /// Dropped lines that the log has not told of yet.
    untold: u64,
}

impl Queue {
    /// Adds a line.
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        while state.bytes + line.len() > QUEUED_BYTES_MAX
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            state.untold += 1;
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        self.has_lines.notify_one();
    }

    /// Writes lines until the process ends.
    pub(super) fn drain_to(&self, output: &mut Output) {
        loop {
            write_or_count(output, &self.pop());
            let mut state = self.state.lock();
            let dropped = if state.lines.is_empty() { mem::take(&mut state.untold) } else { 0 };
            drop(state);
            if dropped > 0 {
                tracing::warn!(dropped, "dropped log lines, because an output was not read");
            }
            self.state.lock().is_writing = false;
            self.has_written.notify_all();
        }
    }

    fn pop(&self) -> Vec<u8> {
        let waited = self.has_lines.wait_while(self.state.lock(), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front().unwrap_or_default();
        state.bytes -= line.len();
        state.is_writing = true;
        line
    }

    /// Waits until all lines are written, unless the output stalls.
    pub(super) fn flush(&self) {
        let (mut state, begun) = (self.state.lock(), Instant::now());
        while (state.is_writing || !state.lines.is_empty()) && begun.elapsed() < FLUSH_MAX {
            crate::test_points::pass("log-flush");
            let waited = self.has_written.wait_timeout(state, STALL_MAX);
            let (next, wait) = waited.unwrap_or_else(PoisonError::into_inner);
            if wait.timed_out() {
                return;
            }
            state = next;
        }
    }
}

/// Passes each line to all outputs.
#[derive(Debug)]
pub(super) struct AllOutputs {
    pub(super) direct: Vec<Output>,
    pub(super) queues: Vec<Arc<Queue>>,
}

impl Write for AllOutputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queues.iter().for_each(|queue| queue.push(line));
        self.direct.iter_mut().for_each(|output| write_or_count(output, line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
