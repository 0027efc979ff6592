//! Holds back what tests print, so that only the output of failed tests is shown. Stable Rust lets
//! no other harness than its own redirect the standard macros, so this module replaces them.

use std::backtrace::Backtrace;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{panic, thread};

/// The output of the running tests, by name. It stays empty with `--nocapture`.
fn outputs() -> MutexGuard<'static, BTreeMap<&'static str, String>> {
    static OUTPUTS: Mutex<BTreeMap<&str, String>> = Mutex::new(BTreeMap::new());
    OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn begin(test: &'static str) {
    outputs().insert(test, String::new());
}

pub(crate) fn end(test: &str) -> String {
    outputs().remove(test).unwrap_or_default()
}

/// Adds a line to the output of the test whose name this thread has. Any other thread may belong to
/// any running test, so its line is added to all. Returns false if the caller must print the line.
pub fn is_captured(line: &str) -> bool {
    let thread = thread::current();
    let mut outputs = outputs();
    let owner = thread.name().filter(|name| outputs.contains_key(name));
    for (test, output) in outputs.iter_mut() {
        if owner.is_none_or(|owner| owner == *test) {
            output.extend([line, "\n"]);
        }
    }
    !outputs.is_empty()
}

/// Makes the messages of panics part of the output.
pub(crate) fn capture_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let mut text = format!("thread '{}' {info}", thread::current().name().unwrap_or("unnamed"));
        // With `RUST_BACKTRACE=1`: the callers, without the standard library and this crate.
        let backtrace = Backtrace::capture().to_string();
        let places = backtrace.lines().map(str::trim).filter(|line| line.starts_with("at "));
        for place in
            places.filter(|it| !it.contains("/rustc/") && !it.contains("sim-tests/harness/"))
        {
            text.extend(["\n  ", place]);
        }
        if !is_captured(&text) {
            print(info);
        }
    }));
}

/// Like the standard macro, but shown only if the test fails, or with `--nocapture`.
#[macro_export]
macro_rules! println {
    ($($argument:tt)+) => { $crate::capture_or!(println, $($argument)+) };
}

/// Like the standard macro, but shown only if the test fails, or with `--nocapture`.
#[macro_export]
macro_rules! eprintln {
    ($($argument:tt)+) => { $crate::capture_or!(eprintln, $($argument)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! capture_or {
    ($print:ident, $($argument:tt)+) => {{
        let line = ::std::format!($($argument)+);
        if !$crate::is_captured(&line) {
            #[allow(clippy::print_stdout, reason = "the output of a test")]
            {
                ::std::$print!("{}", line);
            }
        }
    }};
}
