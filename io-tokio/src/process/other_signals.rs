//! Gives the signals that do not shut a server down the effect that they have on a Go program.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustix::process::Signal;
use signal_hook::flag;

use crate::platform;

/// Signals that would end the process, and that Go ignores. Rust ignores `SIGPIPE` already.
const IGNORED: [Signal; 8] = [
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::XCPU,
    Signal::XFSZ,
];
/// Go's exit code after `SIGQUIT`. The default action would write all keys to a core file.
const QUIT_CODE: i32 = 2;

/// Installs the handlers.
pub(super) fn install() -> io::Result<()> {
    // Any handler replaces the default action. This one sets a flag that is true already, so it
    // does nothing.
    let always = Arc::new(AtomicBool::new(true));
    for number in IGNORED.map(Signal::as_raw).into_iter().chain(platform::own_signals()) {
        // Emulators keep some signals for themselves.
        let _ = flag::register(number, Arc::clone(&always));
    }
    flag::register_conditional_shutdown(Signal::QUIT.as_raw(), QUIT_CODE, always).map(drop)
}
