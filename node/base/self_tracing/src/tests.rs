//! Tests of parents, sampling and bounds, with an exporter into memory.

use std::sync::Mutex;

use futures::FutureExt as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

use super::export::{OwnIds, parse_headers, traces_url};
use super::*;

static EXPORTED: Mutex<Vec<SpanData>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Memory;

impl SpanExporter for Memory {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        EXPORTED.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// The spans of `work` in `root`, in the order of their ends.
fn trace(root: impl FnOnce() -> Span, work: impl FnOnce()) -> Vec<SpanData> {
    TRACER.get_or_init(|| {
        let provider = SdkTracerProvider::builder().with_id_generator(OwnIds::default());
        provider.with_simple_exporter(Memory).build().tracer("test")
    });
    let root = root();
    let id = root.trace_id();
    root.run(async { work() }).now_or_never().unwrap();
    drop(root);
    let mut spans = EXPORTED.lock().unwrap().clone();
    spans.retain(|span| Some(span.span_context.trace_id().to_string()) == id);
    spans
}

#[test]
fn a_trace_continues_from_the_caller_through_a_thread_to_a_peer() {
    let header = b"00-0123456789abcdef0123456789abcdef-00000000000000aa-01";
    let on_thread = || {
        let call = Span::client("call");
        let sent = call.run(async { traceparent() }).now_or_never().flatten().unwrap();
        Span::server("peer", Some(sent.as_bytes()))
            .record(Err::<(), _>("a secret"))
            .unwrap_err();
    };
    let spans = trace(
        || Span::server("search", Some(header)),
        || std::thread::spawn(propagate(on_thread)).join().unwrap(),
    );
    let [peer, call, search] = &spans[..] else {
        panic!("{spans:?}")
    };
    assert_eq!(search.parent_span_id.to_string(), "00000000000000aa");
    assert_eq!(call.parent_span_id, search.span_context.span_id());
    assert_eq!(peer.parent_span_id, call.span_context.span_id());
    assert_eq!(peer.status, Status::error(""));
}

#[test]
fn an_unsampled_caller_is_not_traced_and_a_malformed_one_gets_an_own_trace() {
    let unsampled = b"00-1123456789abcdef0123456789abcdef-00000000000000aa-00";
    let work = || assert_eq!((Span::child("scan").trace_id(), traceparent()), (None, None));
    assert_eq!(trace(|| Span::server("search", Some(unsampled)), work), []);
    let spans = trace(|| Span::server("search", Some(b"00-\xff-")), || ());
    let id = spans[0].span_context.trace_id().to_bytes();
    assert!(is_own(&id, &id) && !is_own(&[0; 16], &id) && !is_own(&id, &[0xff; 16]));
}

#[test]
fn many_reads_are_cut_and_leave_room_for_later_steps() {
    let work = || {
        (0..2 * CHILDREN_MAX).for_each(|_| drop(Span::client("read")));
        drop(Span::child("join"));
    };
    let spans = trace(|| Span::root("merge"), work);
    let [join, root] = &spans[CHILDREN_MAX..] else {
        panic!("{} spans", spans.len())
    };
    assert_eq!(join.name, "join");
    assert_eq!(root.attributes, [KeyValue::new("vivace.truncated", true)]);
}

#[test]
fn an_endpoint_may_have_the_path_of_traces_or_not() {
    for (endpoint, expected) in [
        ("http://a:4318", Some("http://a:4318/v1/traces")),
        ("https://a/otlp/", Some("https://a/otlp/v1/traces")),
        ("http://a/v1/traces", Some("http://a/v1/traces")),
        ("a:4318", None),
    ] {
        assert_eq!(traces_url(endpoint).map(String::from).as_deref(), expected);
    }
}

#[test]
fn headers_are_decoded_and_never_printed() {
    let headers = parse_headers("Authorization=Bearer%20secret=, x-scope-orgid = ops,").unwrap();
    assert_eq!(headers["authorization"], "Bearer secret=");
    assert_eq!(headers["x-scope-orgid"], "ops");
    assert!(!format!("{headers:?}").contains("secret"));
    assert_eq!(["a", "a=%0a", "=b"].map(parse_headers), [None, None, None]);
}
