//! Lets the programs of tests receive signals that this process was told to ignore.

use std::fs;
use std::sync::Arc;

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};

/// `nohup` and a shell's `&` make a process ignore these signals, and its children inherit that.
/// They do not inherit a handler, so this installs one without effect.
pub(crate) fn catch_ignored() {
    let status = fs::read_to_string("/proc/self/status").expect("Linux describes each process");
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|digits| u128::from_str_radix(digits.trim(), 16).ok());
    let ignored = mask.expect("the description has the ignored signals");
    for signal in [SIGHUP, SIGINT, SIGQUIT] {
        if ignored & (1 << (signal - 1)) != 0 {
            signal_hook::flag::register(signal, Arc::default()).expect("it can be caught");
        }
    }
}
