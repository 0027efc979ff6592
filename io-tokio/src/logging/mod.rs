//! The log file: one line per event, as etcd writes it.
//!
//! ```text
//! {"level":"info","ts":"2026-01-02T15:04:05.999999Z","caller":"src/server/mod.rs:81","msg":"..."}
//! ```
//!
//! Invariants
//! - Every line is one valid JSON object, whatever its fields contain.
//! - No field can control a terminal, or reorder the text of its line (`escape.rs`).
//! - Lines are never coloured or wrapped, because tests may read them from a terminal.
//! - Only this project's events are written, not those of libraries.
//! - A log that cannot be written, or is not read, does not stop the server (`writer.rs`).
//!
//! Deliberately absent: sampling.
//!
//! See etcd v3.7.1 `client/pkg/logutil/zap.go`, `server/embed/config_logging.go`

#[doc(hidden)]
pub use crate::released::in_logging::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_logging::*;

mod audit;
mod escape;
mod level;
mod line;
mod names;
mod options;
mod output;
mod repeat;
mod rotation;
mod writer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::Value;
use time::OffsetDateTime;
use time::UtcOffset;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::Registry;

use escape::escape_line;
use line::Line;
use output::Output;
use writer::{Overflow, Policy, Writer};

pub use crate::disk::store_errors::capture_store_errors;
pub(crate) use audit::{AuditKeys, AuditLog, AuditSettings};
pub(crate) use escape::{escape, is_invisible};
pub(crate) use level::{level, set_level};
pub use names::MemberNames;
pub use options::{LogFormat, LogLevel, LogOutput};
pub use repeat::{LastLogged, repeat_interval};

use crate::mutex::Mutex;
pub use rotation::Rotation;

/// The target of events that end the process. They get the level `fatal`, above `error`.
pub const FATAL: &str = "quorate::fatal";

/// Most bytes that wait for one output, besides one line.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// At the end of the process, an output is abandoned if it accepts no line for this long.
const STALL_MAX: Duration = Duration::from_secs(1);

/// The writers of the process's log, one for each output.
static WRITERS: OnceLock<Vec<Arc<Writer>>> = OnceLock::new();
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// A `tracing` layer that writes events as lines.
#[derive(Debug)]
pub struct Lines<W> {
    level: Arc<Mutex<LogLevel>>,
    format: LogFormat,
    offset: UtcOffset,
    outputs: Mutex<W>,
}

/// Writes each line to several outputs.
#[derive(Debug)]
pub struct Outputs(Vec<Output>);

/// Passes each line to the writers of several outputs.
struct Writers(Vec<Arc<Writer>>);

impl Outputs {
    /// Opens all outputs; with `rotation`, files are rotated.
    pub fn open(outputs: &[LogOutput], rotation: Option<Rotation>) -> io::Result<Self> {
        outputs.iter().map(|it| Output::open(it, rotation)).collect::<io::Result<_>>().map(Self)
    }
}

impl Write for Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        for output in &mut self.0 {
            // One full disk must not silence the other outputs.
            output.write_line(line).unwrap_or_else(|error| count_dropped(&error));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for Writers {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.iter().for_each(|writer| writer.push(line.to_vec(), QUEUED_BYTES_MAX));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<W: Write> Lines<W> {
    /// Creates a layer for an output. Times are in the system's zone, which can only be read before
    /// other threads start; if that fails, in UTC.
    pub fn new(level: LogLevel, format: LogFormat, outputs: W) -> Self {
        let offset = UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC);
        Self { level: Arc::new(Mutex::new(level)), format, offset, outputs: Mutex::new(outputs) }
    }

    fn takes(&self, metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        let is_ours = target.starts_with("quorate");
        is_ours && metadata.is_event() && severity(metadata) >= *self.level.lock()
    }
}

/// Returns the level of an event.
fn severity(metadata: &Metadata<'_>) -> LogLevel {
    match *metadata.level() {
        Level::ERROR if metadata.target() == FATAL => LogLevel::Fatal,
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        _ => LogLevel::Debug,
    }
}

impl<S: Subscriber, W: Write + Send + 'static> Layer<S> for Lines<W> {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.takes(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.takes(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match *self.level.lock() {
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Error | LogLevel::Fatal => LevelFilter::ERROR,
        })
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let now = OffsetDateTime::now_utc().to_offset(self.offset);
        let text = Line::of(event, severity(event.metadata()), now).text(self.format);
        let mut outputs = self.outputs.lock();
        let _ = outputs.write_all(text.as_bytes());
    }
}

/// Starts the process's log with the configured outputs. Only the first call counts. Call
/// [`flush`] before the process ends.
pub(crate) fn start_with(
    level: LogLevel,
    format: LogFormat,
    outputs: &[LogOutput],
    rotation: Option<Rotation>,
) -> io::Result<()> {
    // This reads the time zone, so it comes before the first thread.
    let mut lines = Lines::new(level, format, Writers(Vec::new()));
    let mut writers = Vec::new();
    let mut blocking_stderr = None;
    for output in Outputs::open(outputs, rotation)?.0 {
        let is_blocking_stderr = output.may_block && output.is_stderr();
        let writer = Arc::new(start_writer(output, format, lines.offset)?);
        if is_blocking_stderr {
            blocking_stderr = Some(Arc::clone(&writer));
        }
        writers.push(writer);
    }
    lines.outputs = Mutex::new(Writers(writers.clone()));
    if install(lines) {
        WRITERS.get_or_init(|| writers);
        blocking_stderr.into_iter().for_each(queue_panics);
    }
    Ok(())
}

fn start_writer(output: Output, format: LogFormat, offset: UtcOffset) -> io::Result<Writer> {
    let notice = move |dropped| {
        let now = OffsetDateTime::now_utc().to_offset(offset);
        Line::of_dropped(dropped, now).text(format).into_bytes()
    };
    let policy = Policy {
        // Files on local disks are written at once, so that a process that is killed loses no line.
        thread: output.may_block.then_some("log output"),
        // The newest lines say why a process ends.
        overflow: Overflow::DropOldest,
        stall_max: STALL_MAX,
        notice: Box::new(notice),
        on_drop: Box::new(count_dropped),
    };
    Writer::start(output, policy)
}

fn count_dropped(_reason: &io::Error) {
    DROPPED.fetch_add(1, Ordering::Relaxed);
}

/// The number of lines that did not reach an output, in this process.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Starts a log of JSON lines on standard error, for programs without log settings.
pub fn start_plain(level: LogLevel) -> io::Result<()> {
    install(Lines::new(level, LogFormat::Json, Outputs::open(&[LogOutput::Stderr], None)?));
    Ok(())
}

/// Like [`start_plain`], for services, which must go on while nobody reads their log. Call
/// [`flush`] before the process ends.
pub fn start_service(level: LogLevel) -> io::Result<()> {
    start_with(level, LogFormat::Json, &[LogOutput::Stderr], None)
}

/// Waits until the log's lines are written. Gives up an output that takes none for a second.
pub fn flush() {
    WRITERS.get().into_iter().flatten().for_each(|writer| _ = writer.flush());
}

/// Makes the value of a field that is a list, as in etcd's lines: `"urls":["a","b"]`.
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> Box<[u8]> {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    Value::from(items).to_string().into_bytes().into()
}

/// Writes one line to standard error, in the format of etcd's tools, without a log being started.
pub fn print_line(level: &str, message: &str, fields: &[(&str, &str)]) {
    let text = |text: &str| escape_line(&Value::from(text).to_string());
    let fields = fields.iter().map(|(name, value)| format!(",{}:{}", text(name), text(value)));
    let level = text(level);
    let message = text(message);
    let fields = fields.collect::<String>();
    eprintln!("{{\"level\":{level},\"msg\":{message}{fields}}}");
}

/// Returns false if a log was started before, which then stays.
fn install<W: Write + Send + 'static>(lines: Lines<W>) -> bool {
    capture_store_errors();
    let level = Arc::clone(&lines.level);
    let is_first = tracing::subscriber::set_global_default(Registry::default().with(lines)).is_ok();
    if is_first {
        level::note_installed(level);
    }
    is_first
}

/// Sends messages of panics through the queue of standard error. Writing them directly could block
/// the thread for ever, so that a broken member would not end.
fn queue_panics(stderr: Arc<Writer>) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let trace = Backtrace::capture();
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if trace.status() == BacktraceStatus::Captured {
            text.push_str(&trace.to_string());
        }
        stderr.push(escape_line(&text).into_bytes(), QUEUED_BYTES_MAX);
        stderr.flush();
    }));
}

#[cfg(test)]
mod tests;
