//! Lets SIGTERM and SIGINT end the first process of a container. The kernel drops a signal for that
//! process unless it has a handler, so `docker stop` would wait, and then kill it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};

/// Each signal, with a flag that stays true until a command installs its own handler.
static UNCAUGHT: LazyLock<[(i32, Arc<AtomicBool>); 2]> =
    LazyLock::new(|| [SIGINT, SIGTERM].map(|signal| (signal, Arc::new(AtomicBool::new(true)))));

/// Gives both signals the effect that they have on any other process, until they are caught.
#[cfg(feature = "internal")]
pub fn end_by_signals() {
    if std::process::id() != 1 {
        return;
    }
    for (signal, is_uncaught) in &*UNCAUGHT {
        // Shells report 128 plus the signal's number for a process that a signal has ended. An
        // error is ignored, because SIGKILL still ends the process.
        let _ = signal_hook::flag::register_conditional_shutdown(
            *signal,
            128 + signal,
            Arc::clone(is_uncaught),
        );
    }
}

/// Notes that a command handles this signal itself from now on.
pub fn note_caught(caught: i32) {
    for (_, is_uncaught) in UNCAUGHT.iter().filter(|(signal, _)| *signal == caught) {
        is_uncaught.store(false, Ordering::SeqCst);
    }
}
