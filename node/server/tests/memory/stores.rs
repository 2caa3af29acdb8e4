//! Tenants whose spans are extreme in one way each. All have the traces 1 and 2, and two versions of one service.

use std::time::SystemTime;

use prost::Message as _;
use test_spans::tempo::{attribute, text};
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, ArrayValue, KeyValue, Resource};
use wire::tempopb::trace::v1::span::Event;
use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};

use crate::client::Client;

/// Each request becomes a block.
const IMPORT: &str = "/v1/import";
const LIVE: &str = "/v1/traces";
const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const ERROR: i32 = 2;

pub(crate) struct Store {
    pub(crate) tenant: &'static str,
    pub(crate) service: String,
    path: &'static str,
    batches: fn(&str) -> Vec<Vec<ResourceSpans>>,
}

impl Store {
    pub(crate) fn all() -> Vec<Self> {
        let store = |tenant, path, service: &str, batches| Self {
            tenant,
            service: service.to_owned(),
            path,
            batches,
        };
        let long_name = "checkout".repeat(500);
        vec![
            store("texts", IMPORT, &long_name, long_values),
            store("live-texts", LIVE, &long_name, long_values),
            store("trace", IMPORT, "batch", large_traces),
            store("live-trace", LIVE, "batch", large_traces),
            store("blocks", IMPORT, "shop", small_blocks),
        ]
    }

    pub(crate) async fn send(&self, client: &Client) {
        for resource_spans in (self.batches)(&self.service) {
            let spans = Trace { resource_spans }.encode_to_vec();
            client.send_spans(self.tenant, self.path, spans).await;
        }
    }
}

pub(crate) fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// 8,000 spans, each with texts of its own that JSON has to escape.
fn long_values(service: &str) -> Vec<Vec<ResourceSpans>> {
    let long =
        |what: &str, number: u64| format!("{what} {}\n", word(number)) + &"\tat \"Cart.total\"\u{1b}\n".repeat(110);
    let span = |trace: u64, number: u64| {
        let own = 100 * trace + number;
        let items = (0..100).map(|item| any(Value::StringValue(word(item))));
        let mut span = new_span(trace, number, &long("POST", trace));
        span.attributes = vec![
            text("text", &long("body", own)),
            text("db.query.text", &long("SELECT", own)),
            attribute(
                "list",
                Value::ArrayValue(ArrayValue {
                    values: items.collect(),
                }),
            ),
        ];
        span.events = vec![Event {
            name: "exception".into(),
            attributes: vec![text("exception.stacktrace", &long("failed", own))],
            ..Event::default()
        }];
        span.status = (trace % 4 == 1).then(|| Status {
            code: ERROR,
            message: long("refused", own),
        });
        span
    };
    let trace = |trace| {
        group(
            service,
            trace,
            Vec::new(),
            Vec::from_iter((1..=20).map(|number| span(trace, number))),
        )
    };
    Vec::from_iter([1..=200, 201..=400].map(|traces| traces.map(trace).collect()))
}

/// Two traces of 10,000 small spans, of which one is still running. Zipkin's format repeats their resource for each.
fn large_traces(service: &str) -> Vec<Vec<ResourceSpans>> {
    let span = |trace: u64, number: u64| {
        let mut span = new_span(trace, number, &format!("step {}", word(number % 20)));
        span.attributes = Vec::from_iter(["a", "b", "c", "d"].map(|key| text(key, &word(number + trace))));
        span.attributes.push(text("text", &word(number)));
        if number == 2 {
            span.end_time_unix_nano = 0;
        }
        span
    };
    let trace = |trace| {
        let resource = vec![text("process.command_line", &"--flag ".repeat(200))];
        vec![group(
            service,
            trace,
            resource,
            Vec::from_iter((1..=10_000).map(|number| span(trace, number))),
        )]
    };
    vec![trace(1), trace(2)]
}

/// Blocks whose indexes, of many keys and pods, together exceed the memory of the tenant's queries.
fn small_blocks(service: &str) -> Vec<Vec<ResourceSpans>> {
    let trace = |block: u64, pod: u64| {
        let trace = 100 * block + pod;
        let mut span = new_span(trace, 1, "GET /cart");
        span.attributes = Vec::from_iter((0..20).map(|key| text(&format!("app.{}", word(20 * pod + key)), "x")));
        span.attributes.push(text("text", &word(pod)));
        let resource = vec![text("process.command_line", &format!("{} ", word(trace)).repeat(600))];
        group(service, trace, resource, vec![span])
    };
    Vec::from_iter((0..120).map(|block| Vec::from_iter((1..=50).map(|pod| trace(block, pod)))))
}

/// A text without digits, which the node would take for an id.
fn word(number: u64) -> String {
    number
        .to_string()
        .bytes()
        .map(|digit| char::from(digit - b'0' + b'g'))
        .collect()
}

/// Span 1 is the root, and the parent of all others.
fn new_span(trace: u64, number: u64, name: &str) -> Span {
    let start = (now_seconds() - 900) * 1_000_000_000 + trace * 50_000_000 + number;
    Span {
        trace_id: u128::from(trace).to_be_bytes().into(),
        span_id: number.to_be_bytes().into(),
        parent_span_id: if number == 1 {
            Vec::new()
        } else {
            1_u64.to_be_bytes().into()
        },
        name: name.to_owned(),
        kind: if number == 1 { SERVER } else { CLIENT },
        start_time_unix_nano: start,
        end_time_unix_nano: start + 1_000_000 * (1 + trace % 7),
        ..Span::default()
    }
}

fn group(service: &str, trace: u64, mut attributes: Vec<KeyValue>, spans: Vec<Span>) -> ResourceSpans {
    attributes.extend([
        text("service.name", service),
        text("service.version", if trace % 2 == 1 { "1" } else { "2" }),
        text("k8s.pod.name", &word(trace % 50)),
    ]);
    ResourceSpans {
        resource: Some(Resource {
            attributes,
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

fn any(value: Value) -> AnyValue {
    AnyValue { value: Some(value) }
}
