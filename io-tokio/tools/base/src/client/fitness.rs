//! Decides from probes which endpoints are best, and when one loses its connections.
//!
//! ```text
//!   ticks without an answer   0 1 2 3 4 5 6 7 8
//!                                   |         '- its connections may be closed
//!                                   '- new connections go elsewhere
//! ```
//!
//! Invariants
//! - Time is counted in ticks that this process has run, so its own pause is nobody's silence.
//! - An endpoint is left only after another has done better for several ticks. Members that fail
//!   together, or return together, keep their connections.

/// Ticks without an answer after which an endpoint counts as silent.
const OVERDUE_TICKS: u32 = 3;
/// Ticks without an answer after which it may be left.
pub(crate) const SILENCE_TICKS: u32 = 8;
/// Ticks for which another must do better before that counts.
const WORSE_TICKS: u32 = 3;
/// Ticks for which another must do better than a member that cannot serve. These take 4 s in the
/// monitor, so that member first has time to tell its watches their progress.
const UNFIT_TICKS: u32 = 16;

/// How an endpoint is doing, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// It refuses most calls until it is promoted.
    Learner,
    /// It does not answer, or cannot be reached.
    #[default]
    Silent,
    /// Its process runs, but cannot be asked, as without a certificate.
    Running,
    /// It says that it cannot serve.
    Unfit,
    /// It serves.
    Fit,
}

/// The recent history of one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EndpointFitness {
    reported: Condition,
    silent_ticks: u32,
    /// Consecutive ticks in which another endpoint did better.
    worse_ticks: u32,
}

impl EndpointFitness {
    /// Takes the newest result of a probe since the last tick, if there is one.
    pub(crate) fn on_tick(&mut self, report: Option<Condition>) {
        if self.condition() == Condition::Silent && report > Some(Condition::Silent) {
            self.worse_ticks = 0;
        }
        self.reported = report.unwrap_or(self.reported);
        self.silent_ticks = match report {
            None | Some(Condition::Silent) => self.silent_ticks.saturating_add(1),
            Some(_) => 0,
        };
    }

    /// Takes the best condition of all endpoints, after each has had its tick.
    pub(crate) fn compare(&mut self, best: Condition) {
        let is_worse = best > self.condition().max(Condition::Silent);
        self.worse_ticks = if is_worse { self.worse_ticks.saturating_add(1) } else { 0 };
    }

    pub(crate) fn condition(&self) -> Condition {
        match self.silent_ticks {
            ..OVERDUE_TICKS => self.reported,
            _ => self.reported.min(Condition::Silent),
        }
    }

    /// Whether it is silent, but may just be slow.
    pub(crate) fn is_undecided(&self) -> bool {
        self.condition() == Condition::Silent && self.silent_ticks < SILENCE_TICKS
    }

    /// The ticks for which it has been in trouble while another did better, once it is abandoned.
    pub(crate) fn abandoned_ticks(&self) -> Option<u32> {
        let ticks = match self.condition() {
            Condition::Silent => {
                self.silent_ticks.min(self.worse_ticks.saturating_add(OVERDUE_TICKS))
            }
            _ => self.worse_ticks,
        };
        self.is_abandoned().then_some(ticks)
    }

    /// Whether another endpoint has done better for longer than members take to fail together.
    pub(crate) const fn has_long_been_worse(&self) -> bool {
        self.worse_ticks >= WORSE_TICKS
    }

    /// Whether it gets no more connections, and may lose those that it has.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self.condition() {
            Condition::Fit | Condition::Running => false,
            Condition::Learner => self.has_long_been_worse(),
            Condition::Unfit => self.worse_ticks >= UNFIT_TICKS,
            Condition::Silent => {
                !self.is_undecided() && self.worse_ticks >= SILENCE_TICKS - OVERDUE_TICKS
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a report per tick and endpoint, as its first letter. Returns the first tick in which
    /// each endpoint is abandoned.
    fn run(reports: [&str; 2]) -> [Option<usize>; 2] {
        use Condition::{Fit, Learner, Running, Silent, Unfit};
        let mut all = [EndpointFitness::default(); 2];
        let mut abandoned = [None; 2];
        for tick in 0..reports[0].len() {
            for (fitness, letters) in all.iter_mut().zip(reports) {
                let index = "FLRSU".find(&letters[tick..=tick]);
                fitness.on_tick(index.map(|index| [Fit, Learner, Running, Silent, Unfit][index]));
            }
            let best = all.iter().map(EndpointFitness::condition).max().unwrap();
            for (fitness, first) in all.iter_mut().zip(&mut abandoned) {
                fitness.compare(best);
                *first = first.or(fitness.is_abandoned().then_some(tick));
            }
        }
        abandoned
    }

    #[test]
    fn silent_endpoint_is_abandoned_for_one_that_answers() {
        for other in ["FFFFFFFFFF", "FFFUUUUUUU", "R.R.R.R.R."] {
            assert_eq!(run(["F.........", other]), [Some(8), None]);
            assert_eq!(run(["FS....S...", other]), [Some(8), None]);
        }
        assert_eq!(run(["S.........", "LLLLLLLLLL"]), [None, None]);
    }

    #[test]
    fn unfit_endpoint_and_learner_are_abandoned_for_a_fit_one() {
        assert_eq!(run([&"U".repeat(20), &"F".repeat(20)]), [Some(15), None]);
        assert_eq!(run(["L...", "FFFF"]), [Some(2), None]);
        assert_eq!(run([&"U".repeat(20), &"R".repeat(20)]), [None, None]);
    }

    #[test]
    fn silence_counts_only_while_another_endpoint_does_better() {
        let silence = |report, ticks_alone| {
            let mut fitness = EndpointFitness::default();
            for tick in 0..100 {
                fitness.on_tick(Some(report));
                fitness.compare(if tick < ticks_alone { report } else { Condition::Fit });
            }
            fitness.abandoned_ticks()
        };
        assert_eq!([0, 90].map(|alone| silence(Condition::Silent, alone)), [Some(100), Some(13)]);
    }

    #[test]
    fn slow_answers_and_short_elections_close_nothing() {
        assert_eq!(run([".......F.......UUF", "FFFFFFFFFFFFFFFFFF"]), [None, None]);
    }

    #[test]
    fn endpoints_that_fail_and_return_together_are_kept() {
        assert_eq!(run(["F..............FF", "FFF.........FFFFF"]), [None, None]);
        assert_eq!(run(["FUUUUUUUUF", "FFFUUUUFFF"]), [None, None]);
    }
}
