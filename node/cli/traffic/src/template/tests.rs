//! Checks the generated traffic by reading it with the walker that ingest uses.

use std::collections::{HashMap, HashSet};

use model::otlp::{self, RawSpanField, read_span};
use model::proto::Malformed;
use prost::Message as _;
use wire::tempopb;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::Span;
use wire::tempopb::trace::v1::span::SpanKind;

use super::*;

struct ParsedSpan {
    trace: Vec<u8>,
    span: Vec<u8>,
    parent: Vec<u8>,
    start: u64,
    end: u64,
    attributes: usize,
    events: usize,
    links: usize,
}

/// Parses every span of one copy.
fn read(templates: &Templates, copy: u64, base: u64) -> Vec<ParsedSpan> {
    let mut all = Vec::new();
    for request in 0..templates.len() {
        let bytes = templates.copy(copy, request, base);
        assert_eq!(bytes[0], 0);
        assert_eq!(
            u32::from_be_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize,
            bytes.len() - PREFIX_BYTES
        );
        let before = all.len();
        for span in otlp::spans(&bytes[PREFIX_BYTES..]) {
            let (mut attributes, mut events, mut links) = (0, 0, 0);
            let view = read_span(span.unwrap(), |repeated| -> Result<(), Malformed> {
                match repeated {
                    RawSpanField::Attribute(_) => attributes += 1,
                    RawSpanField::Event(_) => events += 1,
                    RawSpanField::Link(_) => links += 1,
                    RawSpanField::Unknown(_) | RawSpanField::Again { .. } => panic!("unknown or duplicate field"),
                }
                Ok(())
            })
            .unwrap();
            all.push(ParsedSpan {
                trace: view.trace_id.to_vec(),
                span: view.span_id.to_vec(),
                parent: view.parent_span_id.to_vec(),
                start: view.start_unix_nanos,
                end: view.end_unix_nanos,
                attributes,
                events,
                links,
            });
        }
        assert_eq!(all.len() - before, templates.spans_of(request) as usize);
    }
    all
}

#[test]
fn the_bytes_depend_only_on_the_seed_and_the_copy() {
    let (one, same, other) = (Templates::new(1), Templates::new(1), Templates::new(2));
    assert_eq!(one.copy(3, 5, 77), same.copy(3, 5, 77));
    assert_ne!(one.copy(3, 5, 77), other.copy(3, 5, 77));
    assert_ne!(one.copy(3, 5, 77), one.copy(4, 5, 77));
}

#[test]
fn a_copy_has_complete_traces_with_unique_ids() {
    let templates = Templates::new(1);
    let base = 1_700_000_000_000_000_000;
    let (first, second) = (read(&templates, 0, base), read(&templates, 1, base));
    assert_eq!(first.len() as u64, templates.spans());
    let ids: HashSet<_> = first.iter().chain(&second).map(|parsed| &parsed.span).collect();
    assert_eq!(ids.len(), first.len() + second.len(), "span ids are unique");
    let traces: HashSet<_> = first.iter().map(|parsed| parsed.trace.clone()).collect();
    let named: HashSet<_> = templates.trace_ids(0).map(|id| id.0.to_vec()).collect();
    assert_eq!(traces, named);
    let mut roots: HashMap<_, usize> = HashMap::new();
    let known: HashSet<_> = first.iter().map(|parsed| (&parsed.trace, &parsed.span)).collect();
    for parsed in &first {
        if parsed.parent.is_empty() {
            *roots.entry(&parsed.trace).or_default() += 1;
        } else {
            assert!(
                known.contains(&(&parsed.trace, &parsed.parent)),
                "every parent is in the trace"
            );
        }
        assert!(parsed.start < parsed.end && parsed.end <= base && parsed.start >= base - templates.nanos());
    }
    assert!(
        roots.len() == traces.len() && roots.values().all(|count| *count == 1),
        "one root per trace"
    );
}

/// Benchmarks rely on this: their results are per span of this traffic.
#[test]
fn span_sizes_and_contents_are_realistic() {
    let templates = Templates::new(1);
    let all = read(&templates, 0, 1_700_000_000_000_000_000);
    let spans = all.len() as f64;
    let mean = |of: fn(&ParsedSpan) -> usize| all.iter().map(of).sum::<usize>() as f64 / spans;
    let bytes: usize = (0..templates.len())
        .map(|request| templates.copy(0, request, 1 << 60).len())
        .sum();
    for (measure, value, expected) in [
        ("spans", spans, 55_000.0..55_500.0),
        ("bytes per span", bytes as f64 / spans, 450.0..550.0),
        ("spans per request", spans / templates.len() as f64, 280.0..300.1),
        ("attributes per span", mean(|parsed| parsed.attributes), 7.0..14.0),
        ("events per span", mean(|parsed| parsed.events), 0.005..0.04),
        ("links per span", mean(|parsed| parsed.links), 0.005..0.2),
    ] {
        assert!(expected.contains(&value), "{value} {measure}");
    }
}

struct Decoded {
    service: String,
    pod: String,
    span: Span,
}

fn value<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a Value> {
    let pair = attributes.iter().find(|pair| pair.key == key)?;
    pair.value.as_ref()?.value.as_ref()
}

fn text(attributes: &[KeyValue], key: &str) -> String {
    match value(attributes, key) {
        Some(Value::StringValue(text)) => text.clone(),
        _ => String::new(),
    }
}

/// Every span of one copy, by its id.
fn decoded(templates: &Templates) -> HashMap<Vec<u8>, Decoded> {
    let mut all = HashMap::new();
    for request in 0..templates.len() {
        // An export request has the same fields as Tempo's `Trace` message.
        let body = templates.copy(0, request, 1_700_000_000_000_000_000);
        let batches = tempopb::Trace::decode(&body[PREFIX_BYTES..]).unwrap().resource_spans;
        for batch in batches {
            let resource = batch.resource.unwrap().attributes;
            for span in batch.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let (service, pod) = (text(&resource, "service.name"), text(&resource, "k8s.pod.name"));
                all.insert(span.span_id.clone(), Decoded { service, pod, span });
            }
        }
    }
    all
}

#[test]
fn traces_are_plausible() {
    let all = decoded(&Templates::new(1));
    let mut callers = HashSet::new();
    for Decoded { service, pod, span } in all.values() {
        let name = &span.name;
        let is_error = span.status.as_ref().is_some_and(|status| status.code == 2);
        assert_eq!(
            is_error,
            value(&span.attributes, "error.type").is_some(),
            "{service} {name}"
        );
        assert!(
            is_error || span.status.is_none(),
            "only errors have a status: {service} {name}"
        );
        let Some(parent) = all.get(&span.parent_span_id) else {
            assert!(span.parent_span_id.is_empty() && matches!(span.kind(), SpanKind::Server | SpanKind::Consumer));
            continue;
        };
        let (parent_span, parent_name) = (&parent.span, &parent.span.name);
        assert!(
            span.start_time_unix_nano >= parent_span.start_time_unix_nano,
            "{parent_name} > {name}"
        );
        if span.kind() != SpanKind::Consumer {
            assert!(
                span.end_time_unix_nano <= parent_span.end_time_unix_nano,
                "{parent_name} > {name}"
            );
        }
        assert!(
            value(&parent_span.attributes, "db.system.name").is_none(),
            "a database calls {name}"
        );
        match span.kind() {
            SpanKind::Server => assert_eq!((parent_span.kind(), parent_name), (SpanKind::Client, name)),
            SpanKind::Consumer => assert_eq!(parent_span.kind(), SpanKind::Producer),
            _ => assert_eq!(*pod, parent.pod, "{parent_name} > {name}"),
        }
        if matches!(span.kind(), SpanKind::Server) {
            callers.insert((parent.service.clone(), service.clone()));
        }
    }
    for (caller, callee) in &callers {
        assert!(
            !callers.contains(&(callee.clone(), caller.clone())),
            "{caller} and {callee} call each other"
        );
    }
}

/// The README's and the benchmarks' queries rely on these spans.
#[test]
fn traffic_contains_the_planted_faults() {
    let all = decoded(&Templates::new(1));
    let count = |predicate: &dyn Fn(&Decoded) -> bool| all.values().filter(|span| predicate(span)).count() as f64;
    let duration = |span: &Span| span.end_time_unix_nano - span.start_time_unix_nano;
    let of = |span: &Decoded, key: &str| text(&span.span.attributes, key);
    let spans = all.len() as f64;
    for (measure, found, expected) in [
        ("errors", count(&|span| span.span.status.is_some()) / spans, 0.005..0.03),
        (
            "declined cards",
            count(&|span| of(span, "app.payment.state") == "declined"),
            5.0..100.0,
        ),
        (
            "failed root spans",
            count(&|span| span.span.parent_span_id.is_empty() && span.span.status.is_some()),
            10.0..100.0,
        ),
        (
            "slow queries",
            count(&|span| !of(span, "db.query.text").is_empty() && duration(&span.span) > 500_000_000),
            5.0..100.0,
        ),
        (
            "request ids",
            count(&|span| !of(span, "app.request.id").is_empty()) / spans,
            0.15..0.35,
        ),
        (
            "errors in the cart service",
            count(&|span| span.service == "cart" && span.span.status.is_some()),
            5.0..500.0,
        ),
    ] {
        assert!(expected.contains(&found), "{found} {measure}");
    }
    let traces = all
        .values()
        .flat_map(|span| &span.span.events)
        .map(|event| text(&event.attributes, "exception.stacktrace"));
    assert!(traces.map(|trace| trace.len()).max() > Some(3_000));
}

/// No span is sent before it has ended, and the median delay until it is sent is bounded.
#[test]
fn a_live_layout_sends_spans_soon_after_they_end() {
    for rate in [20.0, 300.0, 50_000.0] {
        let layout = Layout {
            spans: 5_000,
            window_nanos: (5_000.0 / rate * 1e9) as u64,
            is_live: true,
            ..Layout::default()
        };
        let templates = Templates::with_layout(1, layout);
        let rate = rate / 1e9;
        let begins = templates.base_after_first_request(rate) - templates.nanos() as i64;
        let (mut before, mut waits) = (0, Vec::new());
        for request in &templates.requests {
            let due = (before as f64 / rate) as i64;
            waits.push(due - (begins + request.ends as i64));
            before += u64::from(request.spans);
        }
        assert_eq!(waits.iter().min(), Some(&0));
        waits.sort_unstable();
        assert!(waits[waits.len() / 2] < 40 * SECONDS as i64, "{waits:?}");
    }
}

#[test]
fn other_layouts_have_the_same_complete_traces() {
    let all = Templates::new(1);
    let few = Templates::with_layout(
        1,
        Layout {
            spans: 1_000,
            window_nanos: 600 * SECONDS,
            copies: 3,
            ..Layout::default()
        },
    );
    let shape = |templates: &Templates| {
        let mut spans: HashMap<Vec<u8>, Vec<String>> = HashMap::new();
        for Decoded { span, .. } in decoded(templates).into_values() {
            spans.entry(span.trace_id).or_default().push(span.name);
        }
        spans.values_mut().for_each(|names| names.sort_unstable());
        spans
    };
    let (all, few_shapes) = (shape(&all), shape(&few));
    assert!((1_000..1_300).contains(&few.spans()), "{}", few.spans());
    assert!(few_shapes.iter().all(|(trace, names)| all.get(trace) == Some(names)));
    // The copies end one window after the other, the last of them now.
    let now = 1_700_000_000_000_000_000;
    let base = |copy| few.base_in_the_past(copy, now);
    assert_eq!(base(0), Some(now - 1_200 * SECONDS));
    assert_eq!((base(2), base(3)), (Some(now), None));
}
