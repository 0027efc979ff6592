//! Gives the signals that do not shut a server down the effect that they have on a Go program.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustix::process::Signal;
use signal_hook::flag;

/// Signals that would end the process, and that Go ignores. Rust ignores `SIGPIPE` already.
const IGNORED: [Signal; 9] = [
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::POWER,
    Signal::XCPU,
    Signal::XFSZ,
];
/// Likewise the real-time signals, without those that C libraries reserve.
const REAL_TIME: RangeInclusive<i32> = 35..=64;
/// Go's exit code after `SIGQUIT`. The default action would write all keys to a core file.
const QUIT_CODE: i32 = 2;

/// Installs the handlers.
pub(super) fn install() -> io::Result<()> {
    let always = Arc::new(AtomicBool::new(true));
    for number in IGNORED.map(Signal::as_raw).into_iter().chain(REAL_TIME) {
        // Emulators keep some signals for themselves.
        let _ = flag::register(number, Arc::clone(&always));
    }
    flag::register_conditional_shutdown(Signal::QUIT.as_raw(), QUIT_CODE, always).map(drop)
}
