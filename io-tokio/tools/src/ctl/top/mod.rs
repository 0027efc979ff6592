//! `top`: a live view of a cluster.
//!
//! ```text
//!  cluster cdf818194e3a8c32  members 3/3  leader m1  revision 1042  watches 12  leases 3
//!  NAME  ROLE      TERM  INDEX  LAG  DB     WRITES/S  READS/S  SYNC    SLOW  WATCHES
//!  m1    leader       2   2071    0  41 kB     120.0     80.5  1.9ms      0       12
//!  m2    follower     2   2071    0  41 kB     120.0      0.0  2.1ms      0        0
//!  m3    down: connection refused
//! ```
//!
//! | Column | Meaning |
//! |---|---|
//! | lag | log entries of the cluster that this member has not applied yet |
//! | writes | writes per second that this member applied since the last refresh |
//! | reads | reads per second that this member answered since the last refresh |
//! | sync | average duration of the log's fsyncs since the last refresh |
//! | slow | fsyncs of the log above 128 ms since the start; for etcd also slow applies and reads |
//! | watches | watches that this member serves |
//!
//! These figures and the alarms come from the method `Status` and from the metrics page, which
//! etcd has too. The heaviest clients are those of `clients`.

mod sample;
mod screen;
mod table;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use tokio::sync::mpsc;

use super::signals;
use super::usage::print_lines;
use crate::client::Session;
use crate::command_line::flags::duration;
use crate::command_line::{Failure, INPUTS_MAX};
use sample::{Sample, Source};
use screen::Screen;

/// Flags of `top`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// refresh interval
    #[arg(long, default_value = "2s", value_parser = duration)]
    interval: Duration,
    /// measure for one interval, print the result as text, and exit
    #[arg(long)]
    once: bool,
}

/// Runs `top` until the user quits.
pub(super) async fn top(args: Arguments, session: &Session) -> Result<(), Failure> {
    let source = Source::new(session).await?;
    let first = source.poll().await?;
    if args.once {
        tokio::time::sleep(args.interval).await;
        let second = source.poll().await?;
        let (title, clients) = table::clients(&second);
        let mut lines = vec![table::summary(&second)];
        lines.extend(table::alarms(&second));
        lines.push(table::table(&first, &second).draw() + &title);
        lines.extend(clients);
        return print_lines(&lines);
    }
    if !std::io::stdout().is_terminal() {
        return Err(Failure::usage("standard output is not a terminal; use --once"));
    }
    show(first, &source, args.interval).await
}

async fn show(first: Sample, source: &Source<'_>, interval: Duration) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let (typed, mut keys) = mpsc::channel(INPUTS_MAX);
    // This thread blocks on the terminal, and ends with the process.
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if typed.blocking_send(event).is_err() {
                return;
            }
        }
    });
    let mut terminal = ratatui::try_init().map_err(|error| Failure::new(error.to_string()))?;
    let mut screen = Screen::new(first);
    let ran = async {
        loop {
            let drawn = terminal.draw(|frame| screen.draw(frame));
            drawn.map_err(|error| Failure::new(error.to_string()))?;
            tokio::select! {
                biased;
                () = ended.wait() => return Ok(()),
                event = keys.recv() => {
                    if event.is_none_or(|event| is_enough(&event)) {
                        return Ok(());
                    }
                }
                sample = async {
                    tokio::time::sleep(interval).await;
                    source.poll().await
                } => screen.take(sample),
            }
        }
    };
    let ran = ran.await;
    ratatui::restore();
    ran
}

fn is_enough(event: &Event) -> bool {
    let Event::Key(key) = event else { return false };
    let is_interrupt =
        key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
    is_interrupt || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
}

#[cfg(test)]
mod tests;
