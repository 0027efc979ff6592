//! The file of `--audit-log`, with its queue and its thread. `grpc/audit.rs` makes the lines.
//!
//! Invariants
//! - Adding a line never waits for the file.
//! - At most [`QUEUED_BYTES_MAX`] and [`RESERVE_BYTES`] wait. Beyond that the newest are dropped,
//!   so that a flood cannot erase what came before it.
//! - Every dropped line is counted, and the file tells the number as soon as it takes lines again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;
use tracing::warn;

use super::line::stamp;
use super::rotation::{self, Rotating};
use super::{LastLogged, Output, Rotation};

/// Most bytes of ordinary lines that wait.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// More room for important lines.
const RESERVE_BYTES: usize = 1 << 20;
/// Longest wait for the last lines.
const FLUSH_MAX: Duration = Duration::from_secs(5);

/// The settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuditSettings {
    pub(crate) path: PathBuf,
    pub(crate) rotation: Rotation,
    pub(crate) write_prefixes: Vec<String>,
    pub(crate) read_prefixes: Vec<String>,
}

/// An open audit log. Its thread ends when this is dropped.
pub(crate) struct AuditLog {
    pub(crate) settings: AuditSettings,
    queue: Sender<Queued>,
    counts: Arc<Counts>,
}

enum Queued {
    Line(Vec<u8>),
    /// Is answered when all earlier lines are written.
    Flush(Sender<()>),
}

struct Counts {
    queued_bytes: AtomicUsize,
    /// Dropped lines that the file has not told of yet.
    untold: AtomicU64,
    on_drop: Box<dyn Fn() + Send + Sync>,
}

impl Counts {
    fn note_dropped(&self) {
        self.untold.fetch_add(1, Ordering::Relaxed);
        (self.on_drop)();
    }
}

impl AuditLog {
    /// Opens the file for appending. Calls `on_drop` for each line that does not reach it.
    pub(crate) fn open(
        settings: &AuditSettings,
        on_drop: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let output = open_output(&settings.path, settings.rotation)?;
        let counts = Arc::new(Counts {
            queued_bytes: AtomicUsize::new(0),
            untold: AtomicU64::new(0),
            on_drop: Box::new(on_drop),
        });
        let (queue, queued) = channel();
        let logged = LastLogged::default();
        let mut writer = Writer { output, counts: Arc::clone(&counts), logged };
        crate::background::start_loop("audit log", move || writer.run(&queued))?;
        Ok(Self { settings: settings.clone(), queue, counts })
    }

    /// Adds a line of the time and these fields.
    pub(crate) fn push(&self, fields: &impl Serialize, is_important: bool) {
        let line = encode_line(fields);
        let bytes_max = QUEUED_BYTES_MAX + if is_important { RESERVE_BYTES } else { 0 };
        let queued_bytes = self.counts.queued_bytes.fetch_add(line.len(), Ordering::Relaxed);
        if queued_bytes + line.len() > bytes_max {
            self.counts.queued_bytes.fetch_sub(line.len(), Ordering::Relaxed);
            self.counts.note_dropped();
        } else if self.queue.send(Queued::Line(line)).is_err() {
            self.counts.note_dropped();
        }
    }

    /// Waits until all lines are written, unless the file stalls.
    pub(crate) fn flush(&self) {
        let (answer, answered) = channel();
        let _ = self.queue.send(Queued::Flush(answer));
        if answered.recv_timeout(FLUSH_MAX).is_err() {
            warn!("the audit log lacks its last lines, because its file did not take them in time");
        }
    }
}

fn open_output(path: &Path, rotation: Rotation) -> io::Result<Output> {
    // Rotation renames the path, which would break a pipe or a link such as /dev/stdout.
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return rotation::open(path).map(Output::File);
    }
    Rotating::open(path, rotation).map(Output::Rotating)
}

fn encode_line(fields: &impl Serialize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Stamped<T> {
        time: String,
        #[serde(flatten)]
        fields: T,
    }
    let stamped = Stamped { time: stamp(OffsetDateTime::now_utc()), fields };
    let mut line = serde_json::to_vec(&stamped).expect("the fields have names");
    line.push(b'\n');
    line
}

struct Writer {
    output: Output,
    counts: Arc<Counts>,
    logged: LastLogged<io::ErrorKind>,
}

impl Writer {
    fn run(&mut self, queued: &Receiver<Queued>) {
        for next in queued {
            self.tell_dropped();
            match next {
                Queued::Line(line) => self.write(&line),
                Queued::Flush(answer) => _ = answer.send(()),
            }
        }
    }

    fn write(&mut self, line: &[u8]) {
        if let Err(error) = self.output.write_line(line) {
            self.counts.note_dropped();
            if self.logged.is_due(error.kind()) {
                warn!(%error, "dropping lines of the audit log; check the disk of --audit-log");
            }
        }
        self.counts.queued_bytes.fetch_sub(line.len(), Ordering::Relaxed);
    }

    fn tell_dropped(&mut self) {
        let dropped = self.counts.untold.load(Ordering::Relaxed);
        let line = || encode_line(&serde_json::json!({ "dropped": dropped }));
        if dropped > 0 && self.output.write_line(&line()).is_ok() {
            self.counts.untold.fetch_sub(dropped, Ordering::Relaxed);
        }
    }
}
