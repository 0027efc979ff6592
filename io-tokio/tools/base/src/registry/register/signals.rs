//! Catches every signal that may be meant for the command.

use std::io::{self, IsTerminal as _};
use std::task::Poll;

use quorate_io_tokio::platform;
use quorate_io_tokio::process::first_process;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::command_line::signals::is_hangup_ignored;

/// The signals that cannot be caught, or that concern this process itself.
const OWN: [Signal; 11] = [
    Signal::KILL,
    Signal::STOP,
    Signal::CHILD,
    Signal::PIPE,
    Signal::ABORT,
    Signal::BUS,
    Signal::FPE,
    Signal::ILL,
    Signal::SEGV,
    Signal::SYS,
    Signal::TRAP,
];

/// Parses the name or the number of a signal with which servers are stopped.
pub(super) fn parse_stop(text: &str) -> Result<Signal, String> {
    let known = [
        ("HUP", Signal::HUP),
        ("INT", Signal::INT),
        ("QUIT", Signal::QUIT),
        ("TERM", Signal::TERM),
        ("USR1", Signal::USR1),
        ("USR2", Signal::USR2),
        ("WINCH", Signal::WINCH),
    ];
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix("SIG").unwrap_or(&text);
    let found = known.iter().find(|(name, it)| text == *name || text.parse() == Ok(it.as_raw()));
    let error = || format!("write one of {}", known.map(|(name, _)| name).join(", "));
    found.map(|&(_, signal)| signal).ok_or_else(error)
}

/// The caught signals, which no longer end or stop this process.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// An ignored SIGHUP stays ignored, so that the command inherits that from `nohup`.
    pub(super) fn catch() -> Self {
        // A terminal sends these again and again to a background job that catches them.
        let by_terminal = |it| [Signal::TTIN, Signal::TTOU].contains(&it);
        let has_terminal = io::stderr().is_terminal();
        let wanted = platform::signals()
            .filter(|it| !(OWN.contains(it) || (has_terminal && by_terminal(*it))));
        let mut signals = Self(Vec::new());
        wanted
            .filter(|it| *it != Signal::HUP || !is_hangup_ignored())
            .for_each(|it| signals.add(it));
        signals
    }

    pub(super) fn add(&mut self, signal: Signal) {
        // An emulator may reserve a signal, which then keeps its default action.
        if let Ok(caught) = unix::signal(SignalKind::from_raw(signal.as_raw())) {
            first_process::note_caught(signal.as_raw());
            self.0.push((signal, caught));
        }
    }

    pub(super) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut caught = self.0.iter_mut();
            let next = caught.find_map(|(it, of)| of.poll_recv(context).is_ready().then_some(*it));
            next.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
