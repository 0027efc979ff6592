//! SIGTERM and SIGINT end a long command early, with a report of what it has found.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use quorate_sim_tests::failure::Found;
use signal_hook::consts::{SIGINT, SIGTERM};

/// The number of the signal that has come; 0 if none has.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// From now on the signals do not end the process, so the caller must ask for them. That also holds
/// for a second signal, because `timeout` sends its signal twice.
pub(super) fn catch() -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_usize(signal, Arc::clone(&RECEIVED), signal as usize)?;
    }
    Ok(())
}

/// The name of the signal that has come.
pub(super) fn received() -> Option<&'static str> {
    signal_hook::low_level::signal_name(RECEIVED.load(Ordering::SeqCst) as i32)
}

/// A command that was cut short has not passed. Without a failure, it has the code that a shell
/// gives to its signal.
pub(super) fn exit_code(found: Found) -> u8 {
    match (found, RECEIVED.load(Ordering::SeqCst)) {
        (Found::Nothing, signal @ 1..) => 128 + signal as u8,
        _ => found as u8,
    }
}
