//! The bodies of the fuzz targets, shared with the test that replays their corpus. Each panics only on a bug.

use model::ShardId;
use model::proto::Malformed;
use wire::ingest::{IngestLimits, scan};

use crate::plan::{HOUR, Plan, Request};
use crate::{Converter, jaeger, logs, xray, zipkin};

const BYTES_MAX: usize = 1 << 20;
const NOW: u64 = 1_700_000_000_000_000_000;

/// Checks that a converter's output is deterministic, within its size limit, and accepted by ingest.
fn check(convert: Converter, bytes: &[u8]) {
    let converted = convert(bytes, BYTES_MAX);
    assert_eq!(converted, convert(bytes, BYTES_MAX));
    if let Ok(converted) = converted {
        assert!(converted.request.len() <= BYTES_MAX);
        scan(&converted.request, &IngestLimits::default(), |_| ShardId(0)).expect("well-formed OTLP");
    }
}

pub fn zipkin_json(bytes: &[u8]) {
    check(zipkin::from_json, bytes);
    check(zipkin::from_json_v1, bytes);
}

pub fn zipkin_protobuf(bytes: &[u8]) {
    check(zipkin::from_protobuf, bytes);
}

pub fn zipkin_thrift(bytes: &[u8]) {
    check(zipkin::from_thrift_v1, bytes);
}

pub fn jaeger_thrift(bytes: &[u8]) {
    check(jaeger::from_thrift, bytes);
    check(jaeger::from_datagram, bytes);
}

pub fn jaeger_protobuf(bytes: &[u8]) {
    check(jaeger::from_protobuf, bytes);
}

pub fn jaeger_json(bytes: &[u8]) {
    check(jaeger::from_json_trace, bytes);
}

pub fn xray_segments(bytes: &[u8]) {
    check(xray::from_datagram, bytes);
    check(|body, bytes_max| Ok(xray::from_request(body, bytes_max)?.0), bytes);
}

/// The input is a log request, as JSON or protobuf. Ingest validates the attributes, so it may refuse the output.
pub fn otlp_logs(bytes: &[u8]) {
    let from_json = wire::json::logs_request(bytes);
    let Ok(converted) = logs::from_protobuf(from_json.as_deref().unwrap_or(bytes), BYTES_MAX, 1) else {
        return;
    };
    assert!(converted.request.len() <= BYTES_MAX);
    for span in model::otlp::spans(&converted.request) {
        let span = model::otlp::read_span(span.expect("well-formed OTLP"), |_| Ok::<_, Malformed>(()));
        let span = span.expect("a well-formed span");
        assert!(span.name.is_empty() && span.end_unix_nanos == 0);
    }
    if let Ok(scan) = scan(&converted.request, &IngestLimits::default(), |_| ShardId(0)) {
        assert_eq!(
            scan.span_count() as u64 + scan.outcome().rejected(),
            scan.outcome().received
        );
    }
}

/// A tree is no deeper than the limit, and has no more values than were counted in its text.
pub fn json_tree(bytes: &[u8]) {
    let Ok(tree) = crate::json::parse(bytes) else { return };
    let mut values = 0;
    let mut level = vec![&tree];
    for _ in 0..=crate::json::DEPTH_MAX {
        let items = level.iter().copied().filter_map(serde_json::Value::as_array).flatten();
        let objects = level.iter().copied().filter_map(serde_json::Value::as_object);
        level = items.chain(objects.flat_map(serde_json::Map::values)).collect();
        values += level.len();
    }
    assert!(level.is_empty());
    assert!(values == 0 || crate::json::check_values(bytes, values - 1).is_err());
}

pub fn jaeger_strategies(bytes: &[u8]) {
    if let Ok(strategies) = jaeger::sampling::Strategies::parse(bytes, 0.5) {
        assert!(strategies.to_json("shop").contains("strategyType"));
        assert!(strategies.to_protobuf(b"\x0a\x04shop").is_ok());
    }
}

/// The input is a path, then `?`, then a query string, a gRPC message or a body.
pub fn compat_queries(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let body = bytes.splitn(2, |byte| *byte == b'?').nth(1).unwrap_or_default();
    let request = request(&text);
    let plans = [
        zipkin::api::plan(&request, HOUR, &[]),
        jaeger::http_v1::plan(&request),
        jaeger::http_v3::plan(&request),
        jaeger::grpc::plan(text.split('?').next().unwrap_or_default(), body, NOW),
    ];
    for text in plans.iter().flatten().flat_map(Plan::queries) {
        drop(query::parse(text));
    }
    if let Ok(json) = jaeger::http_v1::transform(body, BYTES_MAX) {
        serde_json::from_slice::<serde::de::IgnoredAny>(&json).expect("valid JSON");
    }
}

/// Builds a request from a URL that has no percent escapes.
pub fn request(url: &str) -> Request {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    Request {
        path: path.split('/').skip(1).map(str::to_owned).collect(),
        parameters: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        now_unix_nanos: NOW,
    }
}
