//! Draws questions, and judges their answers span by span.
//!
//! A piece that is in flight may or may not count. Each question is therefore evaluated twice: with those pieces wherever
//! they hinder a match, for the spans that an answer must have, and wherever they help, for those that it may have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;

use crate::workload::{Piece, SPANS_MAX, SpanRef, TRACES_PER_SECOND, Version, kind_of, number, order_of, sampling_of};
use crate::{Oracle, TENANTS};

/// The spansets that questions ask for. `W` stands for a filter on the traces' numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Spanset {
    All,
    Filtered,
    Children,
    NoChildren,
    OfLargeTraces,
    BelowRoots,
    EarlyAndDone,
    EarlyAndLate,
    Running,
    OneEvent,
    /// Requests and calls.
    Counted,
    Linked,
    Linking,
    /// A witness is never stored without its linking span, so two snapshots in one answer show.
    LinkingOrWitness,
}

const SPANSETS: [(Spanset, &str); 14] = [
    (Spanset::All, "{ }"),
    (Spanset::Filtered, "{ W && span.k = 2 }"),
    (Spanset::Children, "{ W && span.k < 2 } > { }"),
    (Spanset::NoChildren, "{ W && span.k < 2 } !> { W }"),
    (Spanset::OfLargeTraces, "{ W } | count() > 4"),
    (Spanset::BelowRoots, "{ W && root.k < 2 }"),
    (Spanset::EarlyAndDone, "{ W && span.early = 1 && span.done = 1 }"),
    (Spanset::EarlyAndLate, "{ W && span.early = 1 && span.late = 1 }"),
    (Spanset::Running, "{ W && span:running = true }"),
    (Spanset::OneEvent, "{ W && event.side = 0 && event.half = 0 }"),
    (Spanset::Counted, r#"{ W && span:role != "detail" }"#),
    (Spanset::Linked, "{ W } ->> { }"),
    (Spanset::Linking, "{ } <<- { W }"),
    (
        Spanset::LinkingOrWitness,
        "({ } <<- { W }) || { W && span.witness = 1 }",
    ),
];

/// The request to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    Trace([u8; 16]),
    /// A search for all matching spans of up to 1,000 traces.
    Search(String),
    /// An instant metrics query, by span name.
    Count(String),
    /// The values of `span.u` among the spans of this filter.
    Values(String),
}

#[derive(Debug, Clone)]
pub struct Question {
    pub tenant: &'static str,
    pub form: Form,
    pub unix_seconds: Range<u64>,
    spanset: Spanset,
    traces: Range<usize>,
    asked: u64,
}

/// An answer that is marked complete.
#[derive(Debug, Clone)]
pub enum Answer {
    Trace(Vec<ResourceSpans>),
    /// The ids of a search's spans, or the values of `span.u`.
    Spans(Vec<u64>),
    /// Span names with their counts.
    Counts(Vec<(String, u64)>),
}

/// Whether a piece counts as stored.
type Has<'a> = &'a dyn Fn(Piece) -> bool;

fn is_there(span: SpanRef, has: Has<'_>) -> bool {
    Version::ALL.into_iter().any(|version| has((span, version)))
}

impl Oracle {
    /// A question about a few seconds of traces, mostly recent ones; `None` before the first trace.
    pub fn question(&mut self) -> Option<Question> {
        let newest = self.traces.len().checked_sub(1)?;
        let reach = [16, 100, 300, usize::MAX][self.below(4)];
        let trace = newest - self.below(reach.min(newest + 1));
        let first = (trace / TRACES_PER_SECOND).saturating_sub(self.below(6));
        let traces = first * TRACES_PER_SECOND..(trace / TRACES_PER_SECOND + 1 + self.below(3)) * TRACES_PER_SECOND;
        let (mut spanset, text) = SPANSETS[self.below(SPANSETS.len() + 2) % SPANSETS.len()];
        let within = match [None, Some("span.order"), None, Some(".*")][trace % 4] {
            None => format!("span.n >= {} && span.n < {}", traces.start, traces.end),
            Some(field) => {
                let orders = traces.clone().step_by(TRACES_PER_SECOND).map(order_of);
                format!(
                    "({})",
                    Vec::from_iter(orders.map(|order| format!("{field} = {order}"))).join(" || ")
                )
            }
        };
        let text = text.replace('W', &within);
        let form = match self.below(10) {
            0 => Form::Trace(self.traces[trace].id),
            1 => {
                spanset = Spanset::Filtered;
                Form::Values(SPANSETS[1].1.replace('W', &within))
            }
            2..6 if !matches!(spanset, Spanset::Running | Spanset::LinkingOrWitness) => {
                Form::Count(format!("{text} | count_over_time() by (name)"))
            }
            _ => Form::Search(text),
        };
        let traces = if matches!(form, Form::Trace(_)) {
            trace..trace + 1
        } else {
            traces
        };
        // A range that holds whole blocks lets a query learn facts about them.
        let is_wide = spanset == Spanset::Linked || (spanset != Spanset::All && self.percent(50));
        Some(Question {
            tenant: TENANTS[self.traces[trace].tenant],
            form,
            unix_seconds: self.second_of(if is_wide { 0 } else { traces.start })..self.second_of(traces.end),
            spanset,
            traces,
            asked: self.clock,
        })
    }

    /// Judges an answer that has just arrived.
    ///
    /// Errors: what is wrong with it.
    pub fn check(&mut self, question: &Question, answer: &Answer) -> Result<(), String> {
        let verdict = match answer {
            Answer::Trace(trace) => self.check_trace(question, trace),
            Answer::Spans(numbers) => self.check_spans(question, numbers),
            Answer::Counts(counts) => self.check_counts(question, counts),
        };
        verdict.map_err(|wrong| format!("{wrong}, in the complete answer to {question:?}"))
    }

    fn was_stored(&self, piece: Piece, question: &Question) -> bool {
        self.stored.get(&piece).is_some_and(|at| *at <= question.asked)
    }

    /// The spans that the answer must have, and those that it may have. `shown` are pieces that its snapshot had.
    fn bounds(&self, question: &Question, shown: &BTreeSet<Piece>) -> [BTreeSet<SpanRef>; 2] {
        let sure = |piece| self.was_stored(piece, question) || shown.contains(&piece);
        let possible = |piece| self.sent.contains(&piece);
        [
            self.evaluate(question, &sure, &possible),
            self.evaluate(question, &possible, &sure),
        ]
    }

    /// The matching spans, if the pieces `helping` are stored where they help a match, and `hindering` where they hinder it.
    fn evaluate(&self, question: &Question, helping: Has<'_>, hindering: Has<'_>) -> BTreeSet<SpanRef> {
        let mut found = BTreeSet::new();
        // A search also finds an earlier trace whose span is still running. All other spansets name their traces.
        let reaches_back = question.spanset == Spanset::All && matches!(question.form, Form::Search(_));
        let is_running = |span| helping((span, Version::Running)) && !hindering((span, Version::Finished));
        let traces = self
            .traces
            .iter()
            .enumerate()
            .take(question.traces.end)
            .filter(|(trace, own)| {
                *trace >= question.traces.start
                    || (reaches_back && (0..own.spans.len()).any(|at| is_running((*trace, at))))
            });
        for (trace, own) in traces.filter(|(_, trace)| TENANTS[trace.tenant] == question.tenant) {
            let spans = Vec::from_iter(
                (0..own.spans.len())
                    .map(|at| (trace, at))
                    .filter(|span| is_there(*span, helping)),
            );
            found.extend(spans.iter().filter_map(|at| {
                let (span, has) = (self.span(*at), |version| helping((*at, version)));
                let parent = span
                    .parent
                    .map(|parent| (trace, parent))
                    .filter(|parent| self.span(*parent).k < 2);
                let target = span
                    .link
                    .filter(|target| has(Version::Finished) && is_there(*target, helping));
                let matches = match question.spanset {
                    Spanset::All => true,
                    Spanset::Filtered => span.k == 2,
                    Spanset::Children => parent.is_some_and(|parent| is_there(parent, helping)),
                    Spanset::NoChildren => !parent.is_some_and(|parent| is_there(parent, hindering)),
                    Spanset::OfLargeTraces => spans.len() > 4,
                    Spanset::BelowRoots => own.spans[0].k < 2 && is_there((trace, 0), helping),
                    Spanset::EarlyAndDone => has(Version::Running) && has(Version::Finished),
                    Spanset::EarlyAndLate => has(Version::Running) && has(Version::Addition),
                    Spanset::Running => is_running(*at),
                    Spanset::OneEvent => span.k < 2 && has(Version::Finished),
                    Spanset::Counted => self.is_counted(*at, hindering),
                    Spanset::Linked => return target,
                    Spanset::Linking => target.is_some(),
                    Spanset::LinkingOrWitness => target.is_some() || span.is_witness,
                };
                matches.then_some(*at)
            }));
        }
        if matches!(question.form, Form::Count(_)) {
            found.retain(|span| helping((*span, Version::Finished)));
        }
        found
    }

    /// A job counts at its root, a request at its outermost layer, and a message or a call at its innermost.
    fn is_counted(&self, (trace, at): SpanRef, hindering: Has<'_>) -> bool {
        let spans = &self.traces[trace].spans;
        let is_stored = |other: usize| is_there((trace, other), hindering);
        match kind_of(trace) {
            SpanKind::Internal => spans[at].parent.is_none(),
            SpanKind::Server => !spans[at].parent.is_some_and(is_stored),
            _ => !(0..spans.len()).any(|other| spans[other].parent == Some(at) && is_stored(other)),
        }
    }

    /// The span with this [`number`].
    fn numbered(&self, number: u64) -> Result<SpanRef, String> {
        let at = (number as usize).wrapping_sub(1);
        let (trace, span) = (at / SPANS_MAX, at % SPANS_MAX);
        let exists = self.traces.get(trace).is_some_and(|trace| span < trace.spans.len());
        exists
            .then_some((trace, span))
            .ok_or_else(|| format!("span {number} was never sent"))
    }

    fn check_spans(&self, question: &Question, numbers: &[u64]) -> Result<(), String> {
        let mut found = BTreeSet::new();
        for number in numbers {
            if !found.insert(self.numbered(*number)?) {
                return Err(format!("span {number} is there twice"));
            }
        }
        let witnessed = found.iter().filter(|span| self.span(**span).is_witness);
        let shown = witnessed.map(|(trace, span)| ((*trace, span - 1), Version::Finished));
        let [must, may] = self.bounds(question, &shown.collect());
        match (must.difference(&found).next(), found.difference(&may).next()) {
            (Some(span), _) => Err(format!("{} is missing", self.describe(*span))),
            (_, Some(span)) => Err(format!("{} does not match", self.describe(*span))),
            (None, None) => Ok(()),
        }
    }

    fn check_counts(&self, question: &Question, counts: &[(String, u64)]) -> Result<(), String> {
        // The least, the counted and the most.
        let mut by_name: BTreeMap<String, [u64; 3]> = BTreeMap::new();
        for (spans, at) in self.bounds(question, &BTreeSet::new()).iter().zip([0, 2]) {
            for (trace, _) in spans {
                by_name.entry(format!("trace {trace}")).or_default()[at] += sampling_of(*trace).0;
            }
        }
        for (name, count) in counts {
            by_name.entry(name.clone()).or_default()[1] += count;
        }
        match by_name.into_iter().find(|(_, counts)| !counts.is_sorted()) {
            Some((name, [least, counted, most])) => Err(format!("{name} counts {counted}, not {least} to {most}")),
            None => Ok(()),
        }
    }

    fn check_trace(&mut self, question: &Question, trace: &[ResourceSpans]) -> Result<(), String> {
        let scopes = trace.iter().flat_map(|resource| &resource.scope_spans);
        let (mut spans, mut pieces) = (BTreeSet::new(), BTreeSet::new());
        for span in scopes.flat_map(|scope| &scope.spans) {
            let at = self.numbered(span.span_id.as_slice().try_into().map_or(0, u64::from_be_bytes))?;
            let values =
                span.attributes
                    .iter()
                    .map(|pair| match pair.value.as_ref().and_then(|any| any.value.as_ref()) {
                        Some(Value::IntValue(value)) => (pair.key.as_str(), value.cast_unsigned()),
                        _ => (pair.key.as_str(), u64::MAX),
                    });
            let mut values: Vec<_> = values.collect();
            values.sort_unstable();
            let versions = Version::ALL
                .into_iter()
                .filter(|version| values.contains(&(version.key(), 1)));
            let own = Vec::from_iter(versions.map(|version| (at, version)));
            let sent = BTreeSet::from_iter(own.iter().flat_map(|piece| self.values(*piece)));
            let is_sent = own.iter().all(|piece| self.sent.contains(piece)) && values.iter().eq(&sent);
            if !is_sent || !question.traces.contains(&at.0) || !spans.insert(at) {
                return Err(format!("{} is altered or there twice: {values:?}", self.describe(at)));
            }
            pieces.extend(own);
        }
        let trace = question.traces.start;
        let of_trace = self
            .stored
            .range(((trace, 0), Version::Running)..((trace + 1, 0), Version::Running));
        let mut missing = of_trace.filter(|(piece, _)| self.was_stored(**piece, question) && !pieces.contains(*piece));
        if let Some(((span, version), _)) = missing.next() {
            return Err(format!("{version:?} of {} is missing", self.describe(*span)));
        }
        self.store(pieces.into_iter());
        Ok(())
    }

    fn describe(&self, span: SpanRef) -> String {
        let sent = Version::ALL
            .into_iter()
            .filter(|version| self.sent.contains(&(span, *version)));
        let stored = Vec::from_iter(sent.map(|version| (version, self.stored.get(&(span, version)))));
        let trace = u128::from_be_bytes(self.traces[span.0].id);
        format!(
            "span {} of trace {} ({trace:032x}; stored at {stored:?})",
            number(span),
            span.0
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_may_differ_only_in_spans_that_are_in_flight() {
        let mut oracle = Oracle::new(1, 10_000, 1_000);
        (0..64).for_each(|_| oracle.add_trace(0));
        let is_search = |one: &Question| one.spanset == Spanset::All && matches!(one.form, Form::Search(_));
        let mut question = std::iter::from_fn(|| oracle.question()).find(is_search).unwrap();
        let batches = oracle.due(u64::MAX);
        let [must, may] = oracle.bounds(&question, &BTreeSet::new());
        let all = Vec::from_iter(may.into_iter().map(number));
        assert!(must.is_empty() && all.len() > 20);
        let mut check = |question: &Question, numbers: &[u64]| oracle.check(question, &Answer::Spans(numbers.to_vec()));
        assert_eq!((check(&question, &[]), check(&question, &all)), (Ok(()), Ok(())));
        assert!(check(&question, &[all[0], all[0]]).unwrap_err().contains("twice"));

        batches.iter().for_each(|batch| oracle.acknowledge(batch));
        question.asked = oracle.clock;
        let lacking = oracle.check(&question, &Answer::Spans(all[1..].to_vec()));
        assert!(lacking.unwrap_err().contains("is missing"));
    }
}
