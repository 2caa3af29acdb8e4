//! The `llm:` intrinsics of the reference evaluator, for the attributes that `random` generates.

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

/// An input token costs 1, an output token 2 and a cached one 0.5.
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
    match which {
        Intrinsic::LlmTool => text(&["tool.name"]).filter(|_| !is_call),
        _ if !is_call => None,
        Intrinsic::LlmModel => model.or(Some(Static::str("unknown"))),
        Intrinsic::LlmProvider => text(&["gen_ai.system"]),
        Intrinsic::LlmInputTokens => input.map(Static::Int),
        Intrinsic::LlmOutputTokens => output.map(Static::Int),
        Intrinsic::LlmCachedTokens => cached.map(Static::Int),
        Intrinsic::LlmCost => input.or(output).or(cached).map(|_| {
            let [input, output, cached] = [input, output, cached].map(|count| count.unwrap_or(0) as f64);
            Static::Float(if cached > input { input } else { input - cached } + 2.0 * output + 0.5 * cached)
        }),
        other => panic!("the reference does not know {other:?}"),
    }
}
