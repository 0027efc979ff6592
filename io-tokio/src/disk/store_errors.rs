//! Captures the error messages of fjall, the storage engine. Its background work can fail without
//! any call returning the error.

use log::{Level, LevelFilter, Log, Metadata, Record};

use crate::background;
use crate::mutex::Mutex;

/// fjall logs this, and then fails the next write, which ends the member.
const WORKER_PANICKED: &str = "panic in background worker";

/// The last error message.
static LAST: Mutex<Option<String>> = Mutex::new(None);

struct Messages;

impl Log for Messages {
    fn enabled(&self, about: &Metadata<'_>) -> bool {
        about.level() <= Level::Error && is_of_store(about.target())
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let text = record.args().to_string();
            tracing::error!(library = record.target(), "{text}");
            if text.contains(WORKER_PANICKED) {
                background::note_panic("store worker");
            }
            *LAST.lock() = Some(text);
        }
    }

    fn flush(&self) {}
}

fn is_of_store(target: &str) -> bool {
    ["fjall", "lsm_tree"].iter().any(|name| target.starts_with(name))
}

/// Starts to capture messages, unless the process has another logger of the `log` crate. That is
/// one for the whole process, so only a program may call this.
pub fn capture_store_errors() {
    if log::set_logger(&Messages).is_ok() {
        log::set_max_level(LevelFilter::Error);
    }
}

/// Returns the last error message, if any.
pub(crate) fn last_store_error() -> Option<String> {
    LAST.lock().clone()
}
