//! Deduplication of model calls in a stream of batches, for counters that cannot take anything back: metrics from spans.
//!
//! The latest spans of traces with calls are remembered. A batch counts as much as it adds to its trace's total under the rule of
//! [`duplicates`]. So the totals are those of a scan, but a request has the labels of the span that arrived first, and running
//! totals count in full if they arrive before their loop.

use std::cmp::Reverse;

use hashbrown::{HashMap, HashSet};

use super::TokenTally;
use super::duplicates::{self, Span};
use crate::TraceId;

/// The spans of one trace that are remembered: two exports of an SDK.
const TRACE_SPANS_MAX: usize = 1024;

/// The recent spans of one tenant's traces with model calls.
#[derive(Debug, Default)]
pub struct RecentCalls {
    traces: HashMap<TraceId, Trace>,
    spans: usize,
    batches: u64,
}

#[derive(Debug, Default)]
struct Trace {
    spans: Vec<Span>,
    /// The last batch with a span, and its last row.
    seen: (u64, u32),
}

impl RecentCalls {
    pub fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    /// Announces a call of the next batch.
    pub fn expect(&mut self, trace: TraceId) {
        self.traces.entry(trace).or_default();
    }

    /// Whether the next batch has to include the spans of this trace.
    pub fn wants(&self, trace: &TraceId) -> bool {
        self.traces.contains_key(trace)
    }

    /// Counts a batch, and returns the ascending rows of calls with their contributions. A span that is still remembered counts nothing
    /// when it is sent again.
    pub fn add(&mut self, mut batch: Vec<(TraceId, Span)>) -> Vec<(u32, TokenTally)> {
        self.batches += 1;
        // The latest calls take their shares first: an earlier one more likely repeats a call of the last batch.
        batch.sort_unstable_by_key(|(trace, span)| (*trace, Reverse(span.start_unix_nanos), span.row));
        let mut counted = Vec::new();
        for new in batch.chunk_by(|one, other| one.0 == other.0) {
            let trace = self.traces.entry(new[0].0).or_default();
            trace.seen = (self.batches, new.iter().map(|(_, span)| span.row).max().unwrap_or(0));
            self.spans -= trace.spans.len();
            trace.add(new, &mut counted);
            self.spans += trace.spans.len();
        }
        counted.sort_unstable_by_key(|(row, _)| *row);
        counted
    }

    pub fn heap_bytes(&self) -> usize {
        self.spans * size_of::<Span>() + self.traces.capacity() * size_of::<(TraceId, Trace)>()
    }

    /// Beyond `spans_max`, forgets the traces that were seen least recently, down to three quarters of it.
    pub fn shrink_to(&mut self, spans_max: usize) {
        if self.spans.max(self.traces.len()) <= spans_max {
            return;
        }
        let mut traces = Vec::from_iter(std::mem::take(&mut self.traces));
        traces.sort_unstable_by_key(|(id, trace)| (Reverse(trace.seen), *id));
        self.spans = 0;
        for (id, trace) in traces {
            if !trace.spans.is_empty() && self.spans + trace.spans.len() <= spans_max / 4 * 3 {
                self.spans += trace.spans.len();
                self.traces.insert(id, trace);
            }
        }
    }
}

impl Trace {
    fn add(&mut self, new: &[(TraceId, Span)], counted: &mut Vec<(u32, TokenTally)>) {
        let (earlier, identity) = (self.spans.len(), |span: &Span| (span.id, span.start_unix_nanos));
        let mut known: HashSet<_> = self.spans.iter().map(identity).collect();
        let new = new
            .iter()
            .map(|(_, span)| span)
            .filter(|span| known.insert(identity(span)));
        self.spans.extend(new.cloned());
        if self.spans[earlier..].iter().any(|span| span.call().is_some()) {
            self.count_from(earlier, counted);
        }
        if self.spans.len() > TRACE_SPANS_MAX {
            self.spans.sort_by_key(|span| Reverse(span.end_unix_nanos()));
            self.spans.truncate(TRACE_SPANS_MAX);
        }
        self.spans.shrink_to_fit();
    }

    /// Divides the growth of the trace's total among the calls from position `first` on.
    fn count_from(&self, first: usize, counted: &mut Vec<(u32, TokenTally)>) {
        let [before, after] = [&self.spans[..first], &self.spans].map(|spans| {
            let mut spans = spans.to_vec();
            duplicates::resolve(&mut spans);
            let all = spans.iter().enumerate();
            Vec::from_iter(all.filter_map(|(at, span)| Some((at, span.call()?.tally()))))
        });
        let sum = |calls: &[(usize, TokenTally)], at: usize| calls.iter().map(|(_, tally)| tally[at]).sum::<u64>();
        let mut growth: TokenTally = std::array::from_fn(|at| sum(&after, at).saturating_sub(sum(&before, at)));
        for (at, mut share) in after.into_iter().filter(|(at, _)| *at >= first) {
            for (share, left) in share.iter_mut().zip(&mut growth) {
                *share = (*share).min(*left);
                *left -= *share;
            }
            counted.extend((share != TokenTally::default()).then_some((self.spans[at].row, share)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::llm::Step;

    fn sum(tallies: impl Iterator<Item = TokenTally>) -> [u64; 3] {
        tallies.fold([0; 3], |[calls, input, output], tally| {
            [calls + tally[0], input + tally[2], output + tally[4]]
        })
    }

    #[test]
    fn totals_are_those_of_a_scan_however_an_sdk_divides_and_repeats_its_spans() {
        for (title, mut case) in duplicates::tests::cases() {
            case.sort_by_key(|(span, _)| span.end_unix_nanos());
            let expected = sum(case.iter().filter_map(|(_, step)| match step {
                Some(Step::Call(call)) => Some(call.tally()),
                _ => None,
            }));
            let has_loop = case.iter().any(|(span, _)| span.step == Some(Step::Loop));
            for size in if has_loop { case.len() } else { 1 }..=case.len() {
                let mut recent = RecentCalls::default();
                let counted = case.chunks(size).chain([&case[..]]).flat_map(|batch| {
                    recent.add(batch.iter().map(|(span, _)| (TraceId([1; 16]), span.clone())).collect())
                });
                assert_eq!(sum(counted.map(|(_, tally)| tally)), expected, "{title}, {size}");
            }
        }
    }

    #[test]
    fn the_oldest_traces_are_forgotten() {
        let (mut recent, (_, case)) = (RecentCalls::default(), duplicates::tests::cases().next().unwrap());
        for trace in 0..100 {
            recent.add(vec![(TraceId([trace; 16]), case[0].0.clone())]);
            recent.shrink_to(8);
        }
        assert_eq!(
            [91, 94, 99].map(|trace| recent.wants(&TraceId([trace; 16]))),
            [false, true, true]
        );
    }
}
