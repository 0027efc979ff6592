//! Granted key ranges, merged where they touch or overlap.

use alloc::vec::Vec;

use bytes::Bytes;

/// The keys from `start` up to, not including, `end`; `None` for no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    start: Bytes,
    end: Option<Bytes>,
}

/// Spans in order, with a gap between any two.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Span>);

impl Span {
    /// Parses a range of a request: no end for one key, a zero byte for all keys from `start` on.
    pub(super) fn parse(start: &Bytes, range_end: &Bytes) -> Self {
        let end = match range_end.as_ref() {
            [] => Some([start.as_ref(), &[0]].concat().into()),
            [0] => None,
            _ => Some(range_end.clone()),
        };
        Self { start: start.clone(), end }
    }

    /// Whether it contains no key.
    pub(super) fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Whether a span that starts at `key`, not before this one, touches or overlaps this one.
    fn reaches(&self, key: &Bytes) -> bool {
        self.end.as_ref().is_none_or(|end| key <= end)
    }

    fn includes(&self, other: &Self) -> bool {
        let ends_later = match (&self.end, &other.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(others)) => others <= own,
        };
        self.start <= other.start && ends_later
    }
}

impl Ranges {
    /// Returns the union of spans in any order.
    pub(super) fn merge(mut spans: Vec<Span>) -> Self {
        spans.retain(|span| !span.is_empty());
        spans.sort_by(|one, two| one.start.cmp(&two.start));
        let mut merged: Vec<Span> = Vec::new();
        for span in spans {
            match merged.last_mut() {
                Some(last) if last.reaches(&span.start) => {
                    if !last.includes(&span) {
                        last.end = span.end;
                    }
                }
                _ => merged.push(span),
            }
        }
        Self(merged)
    }

    /// Whether a whole span is inside. An empty span is inside if its start is.
    pub(super) fn contain(&self, span: &Span) -> bool {
        let after = self.0.partition_point(|known| known.start <= span.start);
        let Some(last) = after.checked_sub(1).map(|place| &self.0[place]) else { return false };
        last.end.as_ref().is_none_or(|end| span.start < *end) && last.includes(span)
    }

    pub(super) fn check_invariants(&self) {
        let has_gap = |one: &Span, two: &Span| one.end.as_ref().is_some_and(|end| *end < two.start);
        let are_merged = self.0.is_sorted_by(has_gap) && !self.0.iter().any(Span::is_empty);
        assert!(are_merged, "granted ranges are not merged: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn span(start: &'static str, range_end: &'static str) -> Span {
        Span::parse(&start.into(), &range_end.into())
    }

    #[test]
    fn adjacent_permission_ranges_are_merged() {
        let ranges =
            Ranges::merge(vec![span("x", ""), span("b", "c"), span("a", "b"), span("a", "aa")]);
        assert_eq!(ranges.0.len(), 2);
        for inside in [span("a", "c"), span("ab", "bb"), span("x", ""), span("b", "")] {
            assert!(ranges.contain(&inside), "{inside:?}");
        }
        for outside in
            [span("a", "d"), span("a", "\0"), span("x", "y"), span("A", ""), span("c", "")]
        {
            assert!(!ranges.contain(&outside), "{outside:?}");
        }
    }

    #[test]
    fn open_ended_range_covers_all_later_keys() {
        let ranges = Ranges::merge(vec![span("m", "\0"), span("n", "o")]);
        assert_eq!(ranges.0.len(), 1);
        assert!(ranges.contain(&span("z", "\0")) && ranges.contain(&span("m", "")));
        assert!(!ranges.contain(&span("l", "\0")));
    }

    #[test]
    fn empty_range_is_checked_at_its_start_key() {
        let ranges = Ranges::merge(vec![span("b", "d"), span("x", "\0")]);
        assert!(ranges.contain(&span("c", "b")) && ranges.contain(&span("y", "c")));
        assert!(!ranges.contain(&span("d", "c")) && !ranges.contain(&span("a", "A")));
    }

    #[test]
    fn empty_permission_set_contains_no_range() {
        assert!(!Ranges::default().contain(&span("a", "")));
    }
}
