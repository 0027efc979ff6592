//! Waits for the signals that end a command.

use std::fs;
use std::future::poll_fn;
use std::task::Poll;

use quorate_io_tokio::process::first_process;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Failure;

/// The caught signals, which no longer end the process.
pub struct TerminationSignals(Vec<(SignalKind, Signal)>);

/// Catches SIGINT and SIGTERM.
pub fn ended() -> Result<TerminationSignals, Failure> {
    TerminationSignals(Vec::new()).and(SignalKind::interrupt())?.and(SignalKind::terminate())
}

/// Whether this process ignores SIGHUP, as `nohup` arranges.
pub(crate) fn is_hangup_ignored() -> bool {
    // The name of a program may be any bytes.
    let status = fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|it| u128::from_str_radix(it.trim(), 16).ok()).is_some_and(|it| it & 1 == 1)
}

impl TerminationSignals {
    /// Also catches this signal.
    pub fn and(mut self, kind: SignalKind) -> Result<Self, Failure> {
        self.0.push((kind, signal(kind).map_err(|error| Failure::new(error.to_string()))?));
        first_process::note_caught(kind.as_raw_value());
        Ok(self)
    }

    /// Also catches the SIGHUP of a closed terminal, except under `nohup`.
    pub fn or_hung_up(self) -> Result<Self, Failure> {
        if is_hangup_ignored() { Ok(self) } else { self.and(SignalKind::hangup()) }
    }

    /// Waits for one of the signals.
    pub async fn wait(&mut self) {
        self.next().await;
    }

    /// Waits for one of the signals, and returns it.
    pub async fn next(&mut self) -> SignalKind {
        poll_fn(|context| {
            for (kind, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready(*kind);
                }
            }
            Poll::Pending
        })
        .await
    }
}
