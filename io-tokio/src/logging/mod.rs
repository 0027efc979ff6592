//! The log file: one line per event, as etcd writes it.
//!
//! ```text
//! {"level":"info","ts":"2026-01-02T15:04:05.999999Z","caller":"src/server.rs:81","msg":"..."}
//! ```
//!
//! Invariants
//! - Every line is one valid JSON object, whatever its fields contain.
//! - Lines are never coloured or wrapped, because tests may read them from a terminal.
//! - Only this project's events are written, not those of libraries.
//! - A log that cannot be written, or is not read, does not stop the server (`queue.rs`).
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
mod level;
mod line;
mod names;
mod options;
mod queue;
mod repeat;
mod rotation;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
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

use line::Line;
use queue::{AllOutputs, Queue, may_block};

pub use crate::disk::store_errors::capture_store_errors;
pub(crate) use audit::{AuditLog, AuditSettings};
pub(crate) use level::{level, set_level};
pub use names::MemberNames;
pub use options::{LogFormat, LogLevel, LogOutput};
pub(crate) use queue::dropped_lines;
pub use repeat::{LastLogged, repeat_interval};
use rotation::Rotating;

use crate::mutex::Mutex;
pub use rotation::Rotation;

/// The target of events that end the process. They get the level `fatal`, above `error`.
pub const FATAL: &str = "quorate::fatal";

/// Pause after an output that does not block was full.
const FULL_PAUSE: Duration = Duration::from_millis(10);

/// The queues of the process's log.
static QUEUES: OnceLock<Vec<Arc<Queue>>> = OnceLock::new();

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

#[derive(Debug)]
enum Output {
    Stderr,
    Stdout,
    File(File),
    Rotating(Rotating),
}

impl Outputs {
    /// Opens all outputs; with `rotation`, files are rotated.
    pub fn open(outputs: &[LogOutput], rotation: Option<Rotation>) -> io::Result<Self> {
        let open = |output: &LogOutput| {
            Ok(match (output, rotation) {
                (LogOutput::Stderr, _) => Output::Stderr,
                (LogOutput::Stdout, _) => Output::Stdout,
                (LogOutput::File(path), Some(rotation)) => {
                    Output::Rotating(Rotating::open(path, rotation)?)
                }
                (LogOutput::File(path), None) => {
                    Output::File(OpenOptions::new().create(true).append(true).open(path)?)
                }
            })
        };
        outputs.iter().map(open).collect::<io::Result<_>>().map(Self)
    }
}

impl Output {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Self::Stderr => write_waiting(io::stderr().lock(), line),
            Self::Stdout => write_waiting(io::stdout().lock(), line),
            Self::File(file) => file.write_all(line),
            Self::Rotating(file) => file.write_line(line),
        }
    }
}

/// Writes all bytes, also to an inherited pipe that is set not to block.
fn write_waiting(mut output: impl Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match output.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(FULL_PAUSE),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

impl Write for Outputs {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for output in &mut self.0 {
            // One full disk must not silence the other outputs.
            let _ = output.write_line(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().lock().flush()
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
        let line = Line::of(event, severity(event.metadata()), now);
        let text = match self.format {
            LogFormat::Json => line.json(),
            LogFormat::Console => line.console(),
        };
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
    let (mut direct, mut queued) = (Vec::new(), Vec::new());
    for (output, named) in Outputs::open(outputs, rotation)?.0.into_iter().zip(outputs) {
        if may_block(named) { queued.push(output) } else { direct.push(output) }
    }
    let queues: Vec<Arc<Queue>> = queued.iter().map(|_| Arc::default()).collect();
    if !install(Lines::new(level, format, AllOutputs { direct, queues: queues.clone() })) {
        return Ok(());
    }
    for (mut output, queue) in queued.into_iter().zip(QUEUES.get_or_init(|| queues)) {
        if matches!(output, Output::Stderr) {
            queue_panics(queue);
        }
        crate::background::start_loop("log output", move || queue.drain_to(&mut output))?;
    }
    Ok(())
}

/// Starts a log of JSON lines on standard error, for programs without log settings.
pub fn start_plain(level: LogLevel) -> io::Result<()> {
    install(Lines::new(level, LogFormat::Json, Outputs(vec![Output::Stderr])));
    Ok(())
}

/// Like [`start_plain`], for services, which must go on while nobody reads their log. Call
/// [`flush`] before the process ends.
pub fn start_service(level: LogLevel) -> io::Result<()> {
    start_with(level, LogFormat::Json, &[LogOutput::Stderr], None)
}

/// Waits until the log's lines are written. Gives up an output that takes none for a second.
pub fn flush() {
    QUEUES.get().into_iter().flatten().for_each(|queue| queue.flush());
}

/// Makes the value of a field that is a list, as in etcd's lines: `"urls":["a","b"]`.
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> Box<[u8]> {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    Value::from(items).to_string().into_bytes().into()
}

/// Writes one line to standard error, in the format of etcd's tools, without a log being started.
pub fn print_line(level: &str, message: &str, fields: &[(&str, &str)]) {
    let text = |text: &str| Value::from(text).to_string();
    let fields = fields.iter().map(|(name, value)| format!(",{}:{}", text(name), text(value)));
    let (level, message, fields) = (text(level), text(message), fields.collect::<String>());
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
fn queue_panics(queue: &'static Queue) {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if trace.status() == BacktraceStatus::Captured {
            text.push_str(&trace.to_string());
        }
        queue.push(text.as_bytes());
        queue.flush();
    }));
}

#[cfg(test)]
mod tests;
