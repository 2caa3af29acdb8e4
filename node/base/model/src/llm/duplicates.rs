//! Deduplication of model calls: the one rule that says when several spans of a trace describe one request to a model.
//!
//! ```text
//! chat (framework)   8050 in, 100 out      duplicate        chat (instrumentation)  response msg_1   duplicate
//! └ create (SDK)     8050 in, 100 out      counts           create (SDK)            response msg_1   counts
//! ```
//! A call is *nested* in another if it descends from it and no tool lies between them. These are duplicates:
//! 1. a call that [agrees](agree) with a nested one that reports no less;
//! 2. a call whose tokens are the sum of the nested ones that remain;
//! 3. a nested call that agrees with one around it that remains;
//! 4. of the remaining calls with one response id that overlap or have equal tokens, all but the best.
//!
//! Running totals are first turned into each call's own tokens (`running_totals`).
//!
//! Invariants: the result does not depend on the order of the spans, and at least one call of a trace remains.
//! The web UI has a copy in `agents/duplicates.js`; both are tested on `testdata/duplicate_calls.txt`.

use std::cmp::Reverse;

use super::{Call, Step, UNKNOWN_MODEL, running_totals};

/// The ancestors among which a call looks for others. A gateway puts about four between two calls.
pub(super) const ANCESTORS_MAX: usize = 8;
/// The calls with its response id that a call is compared with. Mock servers give all calls one id.
const RIVALS_MAX: usize = 16;

/// A finished span, reduced to the fields that the rule reads.
#[derive(Debug, Clone)]
pub struct Span {
    /// The caller's number for the span.
    pub row: u32,
    pub id: [u8; 8],
    pub parent: [u8; 8],
    pub start_unix_nanos: u64,
    pub duration_nanos: i64,
    pub step: Option<Step>,
}

impl Span {
    pub fn call(&self) -> Option<&Call> {
        match &self.step {
            Some(Step::Call(call)) => Some(call),
            _ => None,
        }
    }

    pub(super) fn end_unix_nanos(&self) -> u64 {
        self.start_unix_nanos.saturating_add_signed(self.duration_nanos.max(0))
    }
}

/// Leaves the spans of one trace with the steps that count: a duplicate has none, and a call has only its own tokens.
pub fn resolve(spans: &mut [Span]) {
    running_totals::subtract(spans);
    for (is_duplicate, span) in find(spans).into_iter().zip(spans) {
        span.step.take_if(|_| is_duplicate);
    }
}

/// For each span of one trace, whether it is a call that another span describes too.
fn find(spans: &[Span]) -> Vec<bool> {
    let mut is_duplicate = vec![false; spans.len()];
    let pairs = nested_pairs(spans);
    let mut depths = vec![0; spans.len()];
    pairs.iter().for_each(|(_, (inner, _))| depths[*inner] += 1);
    let mut by_outer = Vec::from_iter(pairs.chunk_by(|(one, _), (other, _)| one.0 == other.0));
    // Innermost first. The order is total, so that a cycle of parents has one result.
    by_outer.sort_by_key(|pairs| {
        let ((at, _), _) = pairs[0];
        (Reverse(depths[at]), spans[at].id)
    });
    for pairs in by_outer {
        let ((at, outer), _) = pairs[0];
        let remaining = Vec::from_iter(
            pairs
                .iter()
                .map(|(_, inner)| *inner)
                .filter(|(at, _)| !is_duplicate[*at]),
        );
        let same = || remaining.iter().filter(|(_, inner)| agree(outer, inner));
        if same().any(|(_, inner)| detail(inner) >= detail(outer)) || is_sum(outer, &remaining) {
            is_duplicate[at] = true;
        } else {
            same().for_each(|(inner, _)| is_duplicate[*inner] = true);
        }
    }

    let mut answered = Vec::from_iter(calls(spans).filter(|(at, call)| call.response.is_some() && !is_duplicate[*at]));
    answered.sort_by_key(|(at, call)| {
        let span = &spans[*at];
        (
            call.response,
            Reverse(detail(call)),
            span.end_unix_nanos(),
            Reverse(span.start_unix_nanos),
            span.id,
        )
    });
    for rivals in answered.chunk_by(|(_, one), (_, other)| one.response == other.response) {
        let mut kept: Vec<(&Span, &Call)> = Vec::new();
        for (at, call) in rivals {
            let span = &spans[*at];
            is_duplicate[*at] = kept.iter().rev().take(RIVALS_MAX).any(|(other, its)| {
                totals(call) == totals(its)
                    || (span.start_unix_nanos < other.end_unix_nanos()
                        && other.start_unix_nanos < span.end_unix_nanos())
            });
            kept.extend((!is_duplicate[*at]).then_some((span, *call)));
        }
    }
    is_duplicate
}

/// A call with the position of its span.
type Placed<'s> = (usize, &'s Call);

fn calls(spans: &[Span]) -> impl Iterator<Item = Placed<'_>> {
    spans
        .iter()
        .enumerate()
        .filter_map(|(at, span)| Some((at, span.call()?)))
}

/// Each call with each one that is nested in it, ordered by the former. An id that several spans share is nobody's parent.
fn nested_pairs(spans: &[Span]) -> Vec<(Placed<'_>, Placed<'_>)> {
    let mut by_id = hashbrown::HashMap::with_capacity(spans.len());
    for (at, span) in spans.iter().enumerate().filter(|(_, span)| span.id != [0; 8]) {
        by_id.entry(span.id).and_modify(|only| *only = None).or_insert(Some(at));
    }
    let parent = |at: &usize| *by_id.get(&spans[*at].parent)?;
    let mut pairs = Vec::new();
    for inner in calls(spans) {
        let ancestors = std::iter::successors(parent(&inner.0), parent).take(ANCESTORS_MAX);
        let ancestors = ancestors.take_while(|at| *at != inner.0 && !matches!(spans[*at].step, Some(Step::Tool(_))));
        pairs.extend(ancestors.filter_map(|at| Some(((at, spans[at].call()?), inner))));
    }
    pairs.sort_unstable_by_key(|(outer, inner)| (outer.0, inner.0));
    pairs.dedup_by_key(|(outer, inner)| (outer.0, inner.0));
    pairs
}

/// Input and output tokens. Libraries write 0 for a count that they do not know.
fn totals(call: &Call) -> [u64; 2] {
    [0, 1].map(|position| call.tokens[position].unwrap_or(0).into())
}

/// The number of kinds of tokens that a call reports.
fn detail(call: &Call) -> usize {
    call.tokens
        .iter()
        .chain([&call.cache_write])
        .filter(|count| **count > Some(0))
        .count()
}

/// Response ids decide if both calls have one. Otherwise both counts are equal, or under one model either: libraries differ on
/// cached input and on reasoning. A call without tokens agrees with any of its model.
fn agree(one: &Call, other: &Call) -> bool {
    if let Some((one, other)) = one.response.zip(other.response) {
        return one == other;
    }
    // A name may have its provider before it, or its version after it.
    let includes = |long: &Call, short: &Call| &*short.model == UNKNOWN_MODEL || long.model.contains(&*short.model);
    let is_same_model = includes(one, other) || includes(other, one);
    match (totals(one), totals(other)) {
        ([0, 0], _) | (_, [0, 0]) => is_same_model,
        (one, other) => one == other || (is_same_model && one.into_iter().zip(other).any(|(a, b)| a > 0 && a == b)),
    }
}

/// Whether `outer` adds up the tokens of two or more requests.
fn is_sum(outer: &Call, nested: &[Placed<'_>]) -> bool {
    let mut parts = Vec::from_iter(nested.iter().map(|(_, call)| (call.response, totals(call))));
    parts.retain(|(_, totals)| *totals != [0, 0]);
    parts.sort_unstable();
    parts.dedup_by(|one, other| one.0.is_some() && one == other);
    parts.len() > 1 && totals(outer) == [0, 1].map(|at| parts.iter().map(|(_, totals)| totals[at]).sum::<u64>())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A span, and the step with which it counts.
    pub(in crate::llm) type Expected = (Span, Option<Step>);

    /// Each case's title and spans.
    pub(in crate::llm) fn cases() -> impl Iterator<Item = (&'static str, Vec<Expected>)> {
        let span = |line: &str| {
            let words = Vec::from_iter(line.split_whitespace());
            let number = |at: usize| words.get(at)?.parse::<u32>().ok();
            let [id, parent, start, end] = [0, 1, 2, 3].map(|at| u64::from(number(at).unwrap_or(0)));
            let step = words.get(4).map(|name| match *name {
                "tool" => Step::Tool("tool".into()),
                "loop" => Step::Loop,
                model => Step::Call(Call {
                    model: model.rsplit('/').next().unwrap().into(),
                    provider: model.split_once('/').map(|(provider, _)| provider.into()),
                    tokens: [5, 6, 7].map(number),
                    cache_write: None,
                    response: number(8).map(u64::from),
                }),
            });
            let span = Span {
                row: id as u32,
                id: id.to_be_bytes(),
                parent: parent.to_be_bytes(),
                start_unix_nanos: start,
                duration_nanos: (end - start).cast_signed(),
                step,
            };
            let mut counted = span.step.clone().filter(|_| !line.ends_with("duplicate"));
            if let Some(Step::Call(call)) = counted.as_mut().filter(|_| line.contains(" own ")) {
                call.tokens = [10, 11, 7].map(number);
            }
            (span, counted)
        };
        let cases = include_str!("../../testdata/duplicate_calls.txt").split("\n\n").skip(1);
        cases.map(move |case| (case.lines().next().unwrap(), case.lines().skip(1).map(span).collect()))
    }

    #[test]
    fn each_request_keeps_one_span_in_any_order() {
        for (title, mut case) in cases() {
            for _ in 0..case.len() {
                case.rotate_left(1);
                let (mut spans, expected): (Vec<_>, Vec<_>) = case.iter().cloned().unzip();
                resolve(&mut spans);
                assert_eq!(
                    Vec::from_iter(spans.into_iter().map(|span| span.step)),
                    expected,
                    "{title}"
                );
            }
        }
    }
}
