//! The spans of the two stores: random traces across two teams, and requests whose foreign callee becomes slow.

use model::Value as Attribute;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use test_spans::json::{attribute, merged};

use super::draw;
use crate::random::any_spans;
use crate::spans::Span;

/// Stands in every text that the view hides, in one of the stores.
pub(super) const SECRET: &str = "s3cr3t";
pub(super) const RANDOM_TRACES: u64 = 40;
pub(super) const FIRST_REQUEST: u64 = 1_000;
pub(super) const FOREIGN_TRACE: u64 = 900;
/// The seconds before now at which the callee becomes slow.
pub(super) const SLOW_SINCE: u64 = 600;
const REQUESTS: u64 = 240;
const SECOND: u64 = 1_000_000_000;

/// Two OTLP requests, with one `ResourceSpans` for each span.
pub(super) struct Stores {
    pub(super) with_secrets: Value,
    pub(super) without: Value,
}

fn value(value: &Attribute) -> Value {
    match value {
        Attribute::String(text) => json!({"stringValue": text}),
        Attribute::Bool(flag) => json!({"boolValue": flag}),
        Attribute::Int(number) => json!({"intValue": number}),
        Attribute::Double(number) => json!({"doubleValue": number}),
        Attribute::Array(items) => json!({"arrayValue": {"values": Vec::from_iter(items.iter().map(self::value))}}),
        other => panic!("the generator never produces {other:?}"),
    }
}

/// Attributes for a span of either team. The hidden ones, also inside a map, are only in the store with secrets.
fn attributes(list: &[(String, Attribute)], is_own: bool, has_secrets: bool) -> Vec<Value> {
    let list = list.iter().filter(|(key, _)| has_secrets || key != "z");
    let mut list = Vec::from_iter(list.map(|(key, one)| json!({"key": key, "value": value(one)})));
    let mut user = vec![attribute("tier", "gold")];
    if has_secrets {
        user.push(attribute("email", SECRET));
        list.push(attribute(&format!("gen_ai.{SECRET}"), SECRET));
        list.extend(
            [SECRET, "peer.service"]
                .iter()
                .filter(|_| !is_own)
                .map(|key| attribute(key, SECRET)),
        );
    }
    list.push(json!({"key": "user", "value": {"kvlistValue": {"values": user}}}));
    list
}

/// A span with the ids, times, kind and failure of `outline`, and all else of `details`.
fn otlp((trace, service, is_own): (u64, &str, bool), outline: &Span, details: &Span, has_secrets: bool) -> Value {
    let text = |text: &str| {
        if is_own || !has_secrets {
            text.to_owned()
        } else {
            format!("{text} {SECRET}")
        }
    };
    let attributes = |list: &[(String, Attribute)]| attributes(list, is_own, has_secrets);
    let ids = |trace: u64, id: u8| json!({"traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}")});
    let events = details.events.iter().map(|event| json!({"name": text(&event.name), "timeUnixNano": outline.start, "attributes": attributes(&event.attributes)}));
    let links = details.links.iter().map(|link| {
        merged(
            ids(link.trace.into(), link.span),
            &json!({"attributes": attributes(&link.attributes)}),
        )
    });
    let code = if outline.status == 2 { 2 } else { details.status % 2 };
    let span = json!({
        "parentSpanId": if outline.parent == 0 { String::new() } else { format!("{:016x}", outline.parent) },
        "kind": outline.kind, "startTimeUnixNano": outline.start, "endTimeUnixNano": outline.end(),
        "name": text(&details.name), "traceState": text("a=b"), "status": {"code": code, "message": text(&details.message)},
        "attributes": attributes(&details.attributes), "events": Vec::from_iter(events), "links": Vec::from_iter(links),
    });
    let mut resource = attributes(details.resource.get(1..).unwrap_or_default());
    let team = if is_own { "shop".to_owned() } else { text("bank") };
    resource.extend([attribute("service.name", service), attribute("team", &team)]);
    let version = if trace.is_multiple_of(2) { "1" } else { "2" };
    resource.extend([
        attribute("k8s.pod.name", &text(&format!("{service}-{version}"))),
        attribute("service.version", &text(version)),
    ]);
    let scope = json!({"name": text(&details.library.0), "version": text("1"), "attributes": attributes(&details.library_attributes)});
    json!({"resource": {"attributes": resource}, "scopeSpans": [{"scope": scope, "spans": [merged(span, &ids(trace, outline.id))]}]})
}

impl Stores {
    /// `now` is in seconds.
    pub(super) fn random(runner: &mut TestRunner, now: u64) -> Self {
        let (mut with_secrets, mut without) = (Vec::new(), Vec::new());
        let mut add = |place: (u64, &str, bool), span: &Span, is_in_both: bool, runner: &mut TestRunner| {
            let other = if place.2 {
                span.clone()
            } else {
                draw(runner, any_spans()).remove(0)
            };
            with_secrets.push(otlp(place, span, span, true));
            without.extend(is_in_both.then(|| otlp(place, span, &other, false)));
        };
        for round in 0..RANDOM_TRACES / 4 {
            for mut span in draw(runner, any_spans()) {
                // The service "b" has spans of both teams.
                let (service, is_own) = match span.resource.get(1).map(|(key, _)| key.as_str()) {
                    Some("x") => ("a", true),
                    Some(_) => ("b", span.id % 2 == 0),
                    None => ("c", false),
                };
                (span.start, span.duration) = (span.start + (now - 2_400 + 10 * round) * SECOND, span.duration.max(1));
                add(
                    (4 * round + u64::from(span.trace), service, is_own),
                    &span,
                    true,
                    runner,
                );
            }
        }
        let base = draw(runner, any_spans()).remove(0);
        let call = |id, name: &str, kind, start, duration| Span {
            id,
            parent: id - 1,
            name: name.to_owned(),
            kind,
            start,
            duration,
            status: 0,
            links: Vec::new(),
            ..base.clone()
        };
        for request in 0..REQUESTS {
            let ago = 60 + 2 * (SLOW_SINCE - 60) * request / REQUESTS;
            let (start, took) = (
                (now - ago) * SECOND,
                if ago < SLOW_SINCE { 900_000_000 } else { 9_000_000 } + request as i64,
            );
            let trace = FIRST_REQUEST + request;
            add(
                (trace, "front", true),
                &call(1, "checkout", 2, start, took + 4_000),
                true,
                runner,
            );
            add(
                (trace, "front", true),
                &call(2, "charge", 3, start + 1_000, took + 2_000),
                true,
                runner,
            );
            add(
                (trace, "pay", false),
                &call(3, "charge", 2, start + 2_000, took),
                true,
                runner,
            );
        }
        // A wholly foreign trace, which one store lacks.
        let start = (now - 100) * SECOND;
        add(
            (FOREIGN_TRACE, SECRET, false),
            &call(1, "a", 3, start, 9),
            false,
            runner,
        );
        add((FOREIGN_TRACE, "c", false), &call(2, "a", 2, start, 5), false, runner);
        Self {
            with_secrets: json!({"resourceSpans": with_secrets}),
            without: json!({"resourceSpans": without}),
        }
    }
}
