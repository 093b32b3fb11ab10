//! Sets of seconds, by which a reader tells "no use" from "not known".

use std::ops::Range;
use weir_proto::v1::TimeSpan;

/// A set of seconds, as ranges that are in order and do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans(Vec<Range<u64>>);

impl Spans {
    /// Adds seconds.
    pub fn insert(&mut self, mut span: Range<u64>) {
        if span.is_empty() {
            return;
        }
        let first = self.0.partition_point(|it| it.end < span.start);
        let end = self.0.partition_point(|it| it.start <= span.end);
        for joined in self.0.drain(first..end) {
            span = span.start.min(joined.start)..span.end.max(joined.end);
        }
        self.0.insert(first, span);
    }

    /// True if any second of `span` is in these spans.
    pub fn overlaps(&self, span: &Range<u64>) -> bool {
        let first = self.0.partition_point(|it| it.end <= span.start);
        self.0.get(first).is_some_and(|it| it.start < span.end)
    }

    /// The seconds of a range that it has.
    pub fn within(&self, range: &Range<u64>) -> Spans {
        let clip = |it: Range<u64>| it.start.max(range.start)..it.end.min(range.end);
        self.iter().map(clip).collect()
    }

    /// The seconds of a range that it lacks.
    pub fn gaps(&self, range: &Range<u64>) -> Spans {
        let (mut gaps, mut from) = (Spans::default(), range.start);
        for span in self.within(range).iter() {
            gaps.insert(from..span.start);
            from = span.end;
        }
        gaps.insert(from..range.end);
        gaps
    }

    /// The ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().cloned()
    }

    /// The spans as in a response.
    pub fn to_wire(&self) -> Vec<TimeSpan> {
        let span = |it: Range<u64>| TimeSpan {
            from_unix_s: it.start,
            to_unix_s: it.end,
        };
        self.iter().map(span).collect()
    }
}

impl Extend<Range<u64>> for Spans {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, spans: I) {
        spans.into_iter().for_each(|span| self.insert(span));
    }
}

impl FromIterator<Range<u64>> for Spans {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(spans: I) -> Spans {
        let mut all = Spans::default();
        all.extend(spans);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn spans_are_a_set_of_seconds(list in prop::collection::vec((0..40u64, 0..40u64), 0..8), from in 0..40u64, more in 1..20u64) {
            let (spans, range) = (Spans::from_iter(list.iter().map(|it| it.0..it.1)), from..from + more);
            let naive = BTreeSet::from_iter(list.iter().flat_map(|it| it.0..it.1));
            let seconds = |spans: Spans| Vec::from_iter(spans.iter().flatten());
            let (had, lacked): (Vec<_>, Vec<_>) = range.clone().partition(|it| naive.contains(it));
            prop_assert_eq!(spans.overlaps(&range), !had.is_empty());
            prop_assert_eq!(seconds(spans.within(&range)), had);
            prop_assert_eq!(seconds(spans.gaps(&range)), lacked);
            prop_assert!(spans.0.windows(2).all(|it| it[0].end < it[1].start));
        }
    }
}
