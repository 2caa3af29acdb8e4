//! The `llm:` intrinsics of the reference evaluator, for the attributes that `random` generates.

use std::cmp::Reverse;

use model::{Scope, Value};
use query::field::Intrinsic;
use query::value::Static;

use super::values::plain;
use crate::spans::Span;

fn stored<'s>(span: &'s Span, keys: &'s [&str]) -> impl Iterator<Item = &'s Value> {
    keys.iter().flat_map(|key| span.in_scope(Scope::Span, key))
}

/// The conversation or user that the span itself names.
pub(super) fn own(which: Intrinsic, span: &Span) -> Vec<Static> {
    let keys: &[&str] = match which {
        Intrinsic::LlmUser => &["user.id"],
        _ => &["gen_ai.conversation.id", "session.id"],
    };
    stored(span, keys)
        .map(plain)
        .find(|values| !values.is_empty())
        .unwrap_or_default()
}

/// An input token costs 1, an output token 2, a cached one 0.5 and one that is written to the cache 3.
pub(super) fn of_step(which: Intrinsic, span: &Span) -> Option<Static> {
    let text = |keys: &[&str]| {
        stored(span, keys).find_map(|value| match value {
            Value::String(text) => Some(Static::str(text)),
            _ => None,
        })
    };
    let count = |keys: &[&str]| {
        stored(span, keys).find_map(|value| match value {
            Value::Int(count) => Some(*count),
            Value::Double(count) if count.fract() == 0.0 => Some(*count as i64),
            Value::String(text) => text.parse().ok(),
            _ => None,
        })
    };
    let model = text(&["gen_ai.request.model", "llm.model_name"]);
    let is_call = text(&["gen_ai.operation.name"]).map_or(model.is_some(), |kind| kind == Static::str("chat"));
    let input = count(&["gen_ai.usage.input_tokens", "llm.token_count.prompt"]);
    let (output, cached) = (
        count(&["ai.usage.outputTokens"]),
        count(&["ai.usage.cachedInputTokens"]),
    );
    let written = count(&["gen_ai.usage.cache_write.input_tokens"]);
    let (reported, of_cache) = (input.unwrap_or(0), cached.unwrap_or(0) + written.unwrap_or(0));
    let input = if of_cache > reported {
        Some(reported + of_cache)
    } else {
        input
    };
    match which {
        Intrinsic::LlmTool => text(&["tool.name"]).filter(|_| !is_call),
        _ if !is_call => None,
        Intrinsic::LlmModel => model.or(Some(Static::str("unknown"))),
        Intrinsic::LlmProvider => text(&["gen_ai.system"]),
        Intrinsic::LlmInputTokens => input.map(Static::Int),
        Intrinsic::LlmOutputTokens => output.map(Static::Int),
        Intrinsic::LlmCachedTokens => cached.map(Static::Int),
        Intrinsic::LlmCacheWriteTokens => written.map(Static::Int),
        Intrinsic::LlmCost => input.or(output).or(cached).map(|_| {
            let [input, output, cached, written] =
                [input, output, cached, written].map(|count| count.unwrap_or(0) as f64);
            Static::Float(input - cached - written + 3.0 * written + 2.0 * output + 0.5 * cached)
        }),
        other => panic!("the reference does not know {other:?}"),
    }
}

/// The positions of the calls of a trace that another of its spans describes too.
pub(super) fn duplicates(spans: &[Span], is_running: &[bool]) -> Vec<usize> {
    use Intrinsic::*;
    let finished = || (0..spans.len()).filter(|at| !is_running[*at]);
    let model = |at: usize| of_step(LlmModel, &spans[at]).map(|name| name.display());
    let response = |at: usize| stored(&spans[at], &["gen_ai.response.id"]).find(|id| matches!(id, Value::String(_)));
    let count = |which, at: usize| {
        if let Some(Static::Int(count)) = of_step(which, &spans[at]) {
            count
        } else {
            0
        }
    };
    let totals = |at| (count(LlmInputTokens, at), count(LlmOutputTokens, at));
    let kinds = [LlmInputTokens, LlmOutputTokens, LlmCachedTokens, LlmCacheWriteTokens];
    let detail = |at| kinds.iter().filter(|which| count(**which, at) > 0).count();
    let calls_above = |inner: usize| {
        let mut line = vec![inner];
        while let [parent] =
            Vec::from_iter(finished().filter(|at| spans[*at].id == spans[line[line.len() - 1]].parent))[..]
            && line.len() <= 8
            && !line.contains(&parent)
            && of_step(LlmTool, &spans[parent]).is_none()
        {
            line.push(parent);
        }
        Vec::from_iter(line.into_iter().skip(1).filter(|at| model(*at).is_some()))
    };
    let agree = |a: usize, b: usize| {
        let (x, y) = (model(a).unwrap(), model(b).unwrap());
        let same_model = x == "unknown" || y == "unknown" || x.contains(&y) || y.contains(&x);
        match (totals(a), totals(b)) {
            _ if response(a).is_some() && response(b).is_some() => response(a) == response(b),
            ((0, 0), _) | (_, (0, 0)) => same_model,
            (x, y) => x == y || (same_model && ((x.0 > 0 && x.0 == y.0) || (x.1 > 0 && x.1 == y.1))),
        }
    };
    let (mut calls, mut found) = (Vec::from_iter(finished().filter(|at| model(*at).is_some())), Vec::new());
    calls.sort_by_key(|at| (Reverse(calls_above(*at).len()), spans[*at].id));
    for &outer in &calls {
        let mut nested = calls.clone();
        nested.retain(|at| !found.contains(at) && calls_above(*at).contains(&outer));
        let mut parts = Vec::new();
        for part in nested.iter().map(|at| (response(*at), totals(*at))) {
            if part.1 != (0, 0) && (part.0.is_none() || !parts.contains(&part)) {
                parts.push(part);
            }
        }
        let sum = parts
            .iter()
            .fold((0, 0), |sum, (_, part)| (sum.0 + part.0, sum.1 + part.1));
        nested.retain(|inner| agree(outer, *inner));
        match (parts.len() > 1 && sum == totals(outer)) || nested.iter().any(|inner| detail(*inner) >= detail(outer)) {
            true => found.push(outer),
            false => found.extend(nested),
        }
    }
    calls.sort_by_key(|at| {
        (
            Reverse(detail(*at)),
            spans[*at].end(),
            Reverse(spans[*at].start),
            spans[*at].id,
        )
    });
    for (rank, &a) in calls.iter().enumerate().filter(|(_, at)| response(**at).is_some()) {
        let overlaps = |b: usize| spans[a].start < spans[b].end() && spans[b].start < spans[a].end();
        if calls[..rank]
            .iter()
            .any(|&b| !found.contains(&b) && response(a) == response(b) && (totals(a) == totals(b) || overlaps(b)))
        {
            found.push(a);
        }
    }
    found
}
