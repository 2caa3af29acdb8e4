//! Tests of the query APIs: translating requests to TraceQL, and encoding stored traces as responses.

use compat::fuzzing::request;
use compat::jaeger::sampling::Strategies;
use compat::plan::{Plan, Request};
use compat::{Error, jaeger, zipkin};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::converters::sample;
use crate::corpus::example;
use crate::senders::{message, samples, zipkin_protobuf};

fn plan(request: &Request) -> Result<Plan, Error> {
    match request.segments()[1] {
        "v2" => zipkin::api::plan(request, 1, &[]),
        "v3" => jaeger::http_v3::plan(request),
        _ => jaeger::http_v1::plan(request),
    }
}

fn encode(path: &str, trace: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
    match jaeger::grpc::plan(path, &[], 1).or_else(|_| plan(&request(path))) {
        Ok(Plan::Traces { each, .. }) => each(trace, bytes_max),
        other => panic!("{other:?}"),
    }
}

#[test]
fn errors_name_the_invalid_parameter() {
    for (url, expected) in [
        ("/api/traces", "parameter 'service' is required"),
        ("/api/traces?service=a&tag=k", "'tag'"),
        ("/api/traces?service=a&tags=[", "'tags'"),
        ("/api/traces?service=a&limit=-1", "'limit'"),
        ("/api/traces?service=a&start=2&end=1", "starts after its end"),
        ("/api/traces?service=a&minDuration=2s&maxDuration=1s", "'maxDuration'"),
        ("/api/traces/xyz", "hexadecimal"),
        ("/api/metrics/latencies?service=a", "'quantile' is required"),
        ("/api/metrics/latencies?service=a&quantile=NaN", "'quantile'"),
        ("/api/v3/traces?query.serviceName=a", "'query.startTimeMin' is required"),
        ("/api/v3/traces?query.filter=x", "query.filter"),
        ("/api/v2/traces?maxDuration=1", "only valid with minDuration"),
        ("/api/v2/traceMany?traceIds=a,0a", "single trace"),
        ("/api/v2/spans", "'serviceName' is required"),
    ] {
        let error = plan(&request(url)).unwrap_err();
        assert!(
            matches!(&error, Error::Malformed(text) if text.contains(expected)),
            "{url}: {error:?}"
        );
    }
}

#[test]
fn searches_with_the_most_tags_are_valid_traceql() {
    for (url, tag, count_max) in [
        (
            "/api/traces?service=a&operation=b&minDuration=1s&maxDuration=2s&tag=k:1",
            "&tag=event:1",
            32,
        ),
        (
            "/api/v2/traces?serviceName=a&spanName=b&remoteServiceName=c&minDuration=1&annotationQuery=k",
            " and k=1",
            10,
        ),
    ] {
        let with = |count: usize| plan(&request(&format!("{url}{}", tag.repeat(count - 1))));
        query::parse(with(count_max).unwrap().queries()[0]).unwrap();
        assert!(with(count_max + 1).unwrap_err().to_string().contains("at most"));
    }
}

#[test]
fn a_trace_is_encoded_for_jaegers_ui_and_grpc_api() {
    let trace = jaeger::from_datagram(&example("jaeger_thrift/compact-datagram"), 1 << 20)
        .unwrap()
        .request;
    let tag = |key: &str, kind: &str, value: Value| json!({"key": key, "type": kind, "value": value});
    let text = |key: &str, value: &str| tag(key, "string", json!(value));
    let expected = json!({
        "traceID": "0000000000001111",
        "spans": [{
            "traceID": "0000000000001111", "spanID": "0000000000000022", "flags": 1, "operationName": "GET /",
            "references": [{"refType": "FOLLOWS_FROM", "traceID": "0000000000003333", "spanID": "0000000000000044"}],
            "startTime": 1_700_000_000_000_001u64, "duration": 2500, "processID": "p1", "warnings": null,
            "tags": [
                tag("http.status_code", "int64", json!(500)), tag("raw", "binary", json!("AQI=")),
                tag("jaeger.debug", "bool", json!(true)), text("span.kind", "server"), text("otel.status_code", "ERROR"),
                tag("error", "bool", json!(true)),
            ],
            "logs": [{"timestamp": 1_700_000_000_000_101u64, "fields": [text("event", "retry"), tag("n", "float64", json!(1.5))]}],
        }],
        "processes": {"p1": {"serviceName": "shop", "tags": [text("host.name", "h1")]}},
        "warnings": null,
    });
    let json = encode("/api/traces/1", &trace, 1 << 20).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), expected);
    // A `SpansResponseChunk` is a `Batch` without a process.
    let chunk = encode("/jaeger.api_v2.QueryService/FindTraces", &trace, 1 << 20).unwrap();
    assert_eq!(
        jaeger::from_protobuf(&message(&[(1, &chunk[5..])]), 1 << 20)
            .unwrap()
            .request,
        trace
    );
}

#[test]
fn large_traces_are_streamed_in_chunks_and_responses_are_bounded() {
    let mut spans = samples(25);
    spans.iter_mut().for_each(|span| span.name = "n".repeat(100_000));
    let trace = zipkin::from_protobuf(&zipkin_protobuf(&spans), usize::MAX)
        .unwrap()
        .request;
    let streams = [
        "/jaeger.api_v2.QueryService/FindTraces",
        "/jaeger.storage.v2.TraceReader/GetTraces",
    ];
    for path in streams {
        let stream = encode(path, &trace, usize::MAX).unwrap();
        let (mut rest, mut span_counts) = (&stream[..], Vec::new());
        while let Some(([0, length @ ..], after)) = rest.split_first_chunk::<5>() {
            let length = u32::from_be_bytes(*length) as usize;
            span_counts.push(length / 100_000);
            rest = &after[length..];
        }
        assert_eq!(span_counts, [6, 6, 6, 6, 1], "{path}");
    }
    for path in streams.into_iter().chain(["/api/traces/1", "/api/v2/trace/1"]) {
        assert_eq!(encode(path, &trace, 200_000), Err(Error::TooLarge { limit: 200_000 }));
    }
}

#[test]
fn sampling_strategies_inherit_the_default_operations() {
    let strategies = Strategies::parse(&example("jaeger_strategies/strategies"), 0.001).unwrap();
    let of = |service| serde_json::from_str::<Value>(&strategies.to_json(service)).unwrap();
    let operation = |name: &str, rate: f64| json!({"operation": name, "probabilisticSampling": {"samplingRate": rate}});
    let shop = json!({"strategyType": "PROBABILISTIC", "probabilisticSampling": {"samplingRate": 0.8}, "operationSampling": {
        "defaultSamplingProbability": 0.8, "defaultLowerBoundTracesPerSecond": 0,
        "perOperationStrategies": [operation("pay", 0.2), operation("health", 0.0)]}});
    assert_eq!(of("shop"), shop);
    assert_eq!(of("slow")["rateLimitingSampling"], json!({"maxTracesPerSecond": 5}));
    assert_eq!(of("other")["probabilisticSampling"], json!({"samplingRate": 0.5}));
    let uniform = [&b"\x12\x09\x09"[..], &0.25f64.to_le_bytes()].concat();
    assert_eq!(Strategies::uniform(0.25).to_protobuf(&[]), Ok(uniform));
    assert!(Strategies::parse(br#"{"default_strategy":{"type":"probabilistic","param":2}}"#, 0.1).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn zipkin_responses_convert_back_to_the_stored_span(mut span in sample()) {
        span.name = span.name.to_lowercase();
        let trace = zipkin::from_protobuf(&zipkin_protobuf(&[span]), 1 << 20).unwrap().request;
        let json = encode("/api/v2/trace/1", &trace, 1 << 20).unwrap();
        prop_assert_eq!(zipkin::from_json(&json, 1 << 20).unwrap().request, trace);
    }

    #[test]
    fn any_text_in_a_search_yields_valid_traceql(text in r#"[ -~\n\x00ä"\\]{1,12}|-?[0-9]{1,20}(e-?[0-9]{1,2})?"#) {
        let (tags, terms) = (json!({&text: &text}).to_string(), format!("k{text}={text}"));
        let parameters = [("service", &text), ("tags", &tags), ("serviceName", &text), ("annotationQuery", &terms)];
        let parameters = Vec::from(parameters.map(|(name, value)| (name.to_owned(), value.clone())));
        for path in ["/api/traces", "/api/operations", "/api/metrics/errors", "/api/v2/traces", "/api/v2/spans"] {
            for traceql in plan(&Request { parameters: parameters.clone(), ..request(path) }).unwrap().queries() {
                prop_assert!(query::parse(traceql).is_ok(), "{traceql}: {:?}", query::parse(traceql));
            }
        }
    }
}

#[test]
fn long_tags_are_refused_before_they_are_repeated() {
    let url = format!("/api/traces?service=a&tag={}:1", "k".repeat(128 << 10));
    let error = plan(&request(&url)).unwrap_err();
    assert_eq!(error.to_string(), "the tags of a search may have at most 131072 bytes");
}

/// Converting the resource's list for each span would take 10¹⁰ steps, for an answer of 2 MB.
#[test]
fn a_large_attribute_of_the_resource_is_converted_once_for_zipkin() {
    let attribute = |value: Value| json!([{"key": "k", "value": value}]);
    let own = attribute(json!({"intValue": 1}));
    let span = json!({"traceId": "1".repeat(32), "spanId": "1".repeat(16), "attributes": own});
    let resource = json!({"attributes": attribute(json!({"arrayValue": {"values": vec![json!({}); 500_000]}}))});
    let trace = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": vec![span; 20_000]}]}]});
    let trace = wire::json::export_request(trace.to_string().as_bytes()).unwrap();
    let spans: Value = serde_json::from_slice(&encode("/api/v2/trace/1", &trace, 4 << 20).unwrap()).unwrap();
    assert_eq!(spans[19_999]["tags"], json!({"k": "1"}));
}
