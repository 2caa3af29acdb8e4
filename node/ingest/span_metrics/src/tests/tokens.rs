//! Tests the tokens and messages of model calls.

use super::{Attribute, CLIENT, Fixture, Span, at, by_key, span, span_options, text};

#[test]
fn tokens_count_once_by_service_and_model() {
    let step = |id, operation, model, tokens| Span {
        attributes: vec![
            ("gen_ai.operation.name", text(operation)),
            ("gen_ai.request.model", text(model)),
            ("gen_ai.usage.input_tokens", Attribute::Int(tokens)),
        ],
        ..span(id, 0, "support", operation, CLIENT, 0, 10)
    };
    let mut fixture = Fixture::new(span_options());
    fixture.send(&[step(1, "chat", "large", 700), step(2, "chat", "small", 20)], at(2));
    fixture.send(
        &[step(3, "chat", "large", 300), step(4, "invoke_agent", "large", 1020)],
        at(2),
    );
    let mut tokens = |seconds| fixture.counters("traces_llm_input_tokens_total", &["service", "model"], at(seconds));
    assert_eq!(tokens(2), by_key([("support | large", 0.0), ("support | small", 0.0)]));
    assert_eq!(
        tokens(17),
        by_key([("support | large", 1000.0), ("support | small", 20.0)])
    );
}

#[test]
fn two_spans_of_one_call_count_once_in_either_order() {
    let call = |id, parent| Span {
        attributes: vec![
            ("gen_ai.request.model", text("large")),
            ("gen_ai.usage.input_tokens", Attribute::Int(50)),
            ("gen_ai.usage.cache_write.input_tokens", Attribute::Int(800)),
        ],
        ..span(id, parent, "support", "chat", CLIENT, 0, 10)
    };
    let mut fixture = Fixture::new(span_options());
    for (id, parent) in [(2, 1), (1, 0), (3, 0), (4, 3)] {
        fixture.send(&[call(id, parent)], at(2));
    }
    let mut tokens =
        |kind, seconds| fixture.counters(&format!("traces_llm_{kind}_tokens_total"), &["model"], at(seconds));
    assert_eq!(tokens("input", 2), by_key([("large", 0.0)]));
    assert_eq!(tokens("input", 17), by_key([("large", 1700.0)]));
    assert_eq!(tokens("cache_write", 17), by_key([("large", 1600.0)]));
}

#[test]
fn a_key_of_messages_can_be_a_dimension() {
    let mut options = span_options();
    options.generator.span_metrics.dimensions = vec!["final_result".to_owned()];
    let step = |id, result| Span {
        attributes: vec![("input.value", text("a loan")), ("final_result", result)],
        ..span(id, 0, "support", "decide", CLIENT, 0, 10)
    };
    let mut fixture = Fixture::new(options);
    fixture.send(
        &[step(1, text("yes")), step(2, Attribute::Int(7)), step(3, text("yes"))],
        at(2),
    );
    let [_, calls] =
        [2, 17].map(|seconds| fixture.counters("traces_spanmetrics_calls_total", &["final_result"], at(seconds)));
    assert_eq!(calls, by_key([("yes", 2.0), ("7", 1.0)]));
}
