//! A progress line on the terminal.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use super::bench_run::BenchRun;
use crate::command_line::progress::{CLEAR, write};

/// Refresh interval.
const INTERVAL: Duration = Duration::from_millis(250);

/// Shows progress until it is dropped; does nothing without a terminal.
pub(super) async fn show(bench_run: &BenchRun) {
    if !std::io::stderr().is_terminal() {
        return std::future::pending().await;
    }
    let _clear = ClearLineOnDrop;
    let mut last_shown_at = Instant::now();
    let mut last_taken = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = Instant::now();
        let taken = bench_run.taken();
        let rate = (taken - last_taken) as f64 / (now - last_shown_at).as_secs_f64();
        last_shown_at = now;
        last_taken = taken;
        write(&format!("{CLEAR}{}", line(bench_run, taken, rate)));
    }
}

fn line(bench_run: &BenchRun, taken: u64, rate: f64) -> String {
    let terms = bench_run.terms();
    let seconds = bench_run.begun().elapsed().as_secs();
    let progress = match (terms.total, terms.lasts) {
        (Some(total), _) => format!(" of {total}  {}%", taken * 100 / total.max(1)),
        (None, Some(lasts)) => format!("  {seconds} s of {} s", lasts.as_secs()),
        (None, None) => format!("  {seconds} s"),
    };
    format!("{taken}{progress}  {rate:.0}/s")
}

/// Clears the line when it is dropped.
struct ClearLineOnDrop;

impl Drop for ClearLineOnDrop {
    fn drop(&mut self) {
        write(CLEAR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::bench_run::RunLimits;

    #[test]
    fn progress_line_shows_the_completed_share() {
        let counted = BenchRun::new(RunLimits { total: Some(200), ..RunLimits::default() });
        assert_eq!(line(&counted, 50, 12.4), "50 of 200  25%  12/s");
        let lasts = Some(Duration::from_secs(9));
        let timed = BenchRun::new(RunLimits { lasts, ..RunLimits::default() });
        assert_eq!(line(&timed, 50, 12.6), "50  0 s of 9 s  13/s");
    }
}
