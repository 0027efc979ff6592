//! Number and latency of operations over time, in spans of one second.
//!
//! When a run exceeds the number of spans, pairs of spans are merged, and spans are twice as long
//! from then on: `1 s x 3,600`, then `2 s x 3,600`.

use std::time::Duration;

/// Most spans of a run.
const SPANS_MAX: usize = 3_600;

/// Operations that ended within one span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) count: u64,
    pub(super) least_nanos: u64,
    pub(super) most_nanos: u64,
    pub(super) sum_nanos: u64,
}

impl Span {
    fn add(&mut self, other: Self) {
        if other.count == 0 {
            return;
        }
        let is_first = self.count == 0;
        self.least_nanos =
            if is_first { other.least_nanos } else { self.least_nanos.min(other.least_nanos) };
        self.most_nanos = self.most_nanos.max(other.most_nanos);
        self.sum_nanos = self.sum_nanos.saturating_add(other.sum_nanos);
        self.count += other.count;
    }

    /// The average latency.
    pub(super) fn average_nanos(&self) -> f64 {
        self.sum_nanos as f64 / self.count.max(1) as f64
    }
}

/// The spans of a run, from its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimeSeries {
    span_seconds: u64,
    spans: Vec<Span>,
}

impl Default for TimeSeries {
    fn default() -> Self {
        Self { span_seconds: 1, spans: Vec::new() }
    }
}

impl TimeSeries {
    /// Adds an operation.
    pub(super) fn note(&mut self, since_begin: Duration, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        let one = Span { count: 1, least_nanos: nanos, most_nanos: nanos, sum_nanos: nanos };
        while since_begin.as_secs() / self.span_seconds >= SPANS_MAX as u64 {
            self.coarsen();
        }
        self.put((since_begin.as_secs() / self.span_seconds) as usize, one);
    }

    /// Adds the spans of another thread of the same run.
    pub(super) fn add(&mut self, mut other: Self) {
        while self.span_seconds < other.span_seconds {
            self.coarsen();
        }
        while other.span_seconds < self.span_seconds {
            other.coarsen();
        }
        other.spans.into_iter().enumerate().for_each(|(at, span)| self.put(at, span));
    }

    fn put(&mut self, at: usize, span: Span) {
        if self.spans.len() <= at {
            self.spans.resize(at + 1, Span::default());
        }
        self.spans[at].add(span);
    }

    fn coarsen(&mut self) {
        let finer = std::mem::take(&mut self.spans);
        self.span_seconds *= 2;
        finer.into_iter().enumerate().for_each(|(at, span)| self.put(at / 2, span));
    }

    /// The length of a span in seconds.
    pub(super) const fn span_seconds(&self) -> u64 {
        self.span_seconds
    }

    /// All spans, including empty ones.
    pub(super) fn spans(&self) -> impl ExactSizeIterator<Item = &Span> {
        self.spans.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noted(seconds: &[u64]) -> TimeSeries {
        let mut series = TimeSeries::default();
        for second in seconds {
            series.note(Duration::from_secs(*second), Duration::from_nanos(*second));
        }
        series
    }

    #[test]
    fn long_runs_have_longer_spans_and_lose_nothing() {
        let series = noted(&[0, 1, 3_600, 9_000]);
        assert_eq!(series.span_seconds(), 4);
        assert_eq!(series.spans().map(|span| span.count).sum::<u64>(), 4);
        let first = Span { count: 2, least_nanos: 0, most_nanos: 1, sum_nanos: 1 };
        assert_eq!(series.spans().next(), Some(&first));
    }

    #[test]
    fn sums_do_not_depend_on_the_order() {
        let short = noted(&[0, 5, 7]);
        let long = noted(&[4, 8_000]);
        let mut one = short.clone();
        let mut other = long.clone();
        one.add(long);
        other.add(short);
        assert_eq!(one, other);
        assert_eq!(one.spans().next().unwrap().count, 1);
        assert_eq!(one.span_seconds(), 4);
    }
}
