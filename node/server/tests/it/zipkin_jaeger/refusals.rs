//! Error responses and access control of Zipkin's and Jaeger's ports.

use access::exposure::Exposure;
use reqwest::Method;

use super::{
    JSON, POST_SPANS, REPORT, SETTINGS, STRATEGY, THRIFT, example, send_datagram, start, status_and_text, until,
};
use crate::access::{READ, READ_SHA256, WRITE, WRITE_SHA256, basic};
use crate::test_server::{framed, grpc_call};

#[tokio::test]
async fn bad_requests_get_errors_in_their_own_protocol() {
    let node = start(SETTINGS).await;
    let v2 = |body: &str| node.post("zipkin/api/v2/spans", JSON, body);
    let page = |origin: &str| {
        node.post("zipkin/api/v2/spans", "text/plain", "[]")
            .header("origin", origin)
    };
    let preflight = |origin: &str| {
        let request = node
            .request(Method::OPTIONS, "zipkin/api/v2/spans")
            .header("origin", origin);
        request.header("access-control-request-method", "POST")
    };
    for (request, status, expected) in [
        (
            node.post(
                "jaeger-http/api/traces",
                THRIFT,
                b"\x0c\0\x01\x0b\0\x01\x7f\xff\xff\xff",
            ),
            400,
            "length",
        ),
        (node.post("jaeger-http/api/traces", JSON, "{}"), 400, THRIFT),
        (
            node.post("jaeger-http/v1/traces", JSON, "{}"),
            421,
            "send OTLP over HTTP to port",
        ),
        (
            node.get("jaeger-http/api/traces").header("content-type", THRIFT),
            405,
            "POST",
        ),
        (v2(r#"[{"traceId":"0","id":"1"}]"#), 400, "trace id"),
        (v2(r#"[{"traceId":"x","id":"1"},{"traceId":"7","id":"1"}]"#), 202, ""),
        (node.get("zipkin/api/v2/trace/7"), 200, "0007"),
        (v2("[]"), 202, ""),
        (v2(""), 202, ""),
        (v2(r#"[{"binaryAnnotations":[]}]"#), 400, "/api/v1/spans"),
        (page("https://shop.example"), 202, ""),
        (page("https://other.example"), 403, "receivers.zipkin.allowed_origins"),
        (preflight("https://shop.example"), 204, ""),
        (
            preflight("https://other.example"),
            403,
            "receivers.zipkin.allowed_origins",
        ),
        (
            node.get("jaeger-sampling/sampling"),
            400,
            "'service' parameter must be provided once",
        ),
        (node.get("jaeger-sampling/sampling?service=a&service=b"), 400, "once"),
        (
            node.get("jaeger-query/api/traces/ff"),
            404,
            r#""msg":"trace not found""#,
        ),
        (node.get("jaeger-query/api/v3/traces/ff"), 404, r#""httpCode":404"#),
        (
            node.get("jaeger-query/api/traces?service=a&start=1"),
            400,
            "search_range_max",
        ),
        (node.post("jaeger-query/api/archive/7", JSON, ""), 501, "not supported"),
        (node.get("zipkin/api/v2/trace/ff"), 404, "00000000000000ff not found"),
    ] {
        let got = status_and_text(request).await;
        assert!(
            got.0 == status && got.1.contains(expected),
            "{status} {expected}: {got:?}"
        );
    }
    // The Arrow exporter falls back to OTLP on UNIMPLEMENTED.
    let arrow = "/opentelemetry.proto.experimental.arrow.v1.ArrowTracesService/ArrowTraces";
    for (port, path, message, code) in [
        ("jaeger-grpc", POST_SPANS, &b"\x0a\x7f"[..], "3"),
        ("jaeger-grpc", REPORT, b"", "12"),
        ("otlp-grpc", arrow, b"", "12"),
        ("jaeger-query", "/jaeger.api_v2.QueryService/ArchiveTrace", b"", "12"),
        (
            "jaeger-api-grpc",
            "/jaeger.api_v3.QueryService/GetTrace",
            b"\x0a\x02ff",
            "5",
        ),
        (
            "http",
            "/jaeger.storage.v2.TraceReader/GetTraces",
            b"\x0a\x0a\x0a\x08absent..",
            "0",
        ),
    ] {
        let got = node.call(port, path, message).await;
        assert_eq!((&*got.code, got.messages.len()), (code, 0), "{path}: {}", got.message);
    }
    node.running.stop().await;
}

fn protected(settings: &str) -> String {
    format!(
        "{settings}tenancy: {{multitenancy_enabled: true}}\naccess: {{mode: required, grants: [
            {{name: app, token_sha256: [{WRITE_SHA256}], tenants: [shop], roles: [write]}},
            {{name: people, token_sha256: [{READ_SHA256}], tenants: [shop, agents], roles: [read]}}]}}"
    )
}

#[tokio::test]
async fn every_port_checks_credential_role_and_tenant() {
    let node = start(&protected(SETTINGS)).await;
    // Authorization, tenant, and the HTTP and gRPC status of a refusal.
    let callers = |token: &str| {
        let other_role = if token == READ { WRITE } else { READ };
        [
            (String::new(), "shop", Some((401, "16"))),
            (basic(other_role), "shop", Some((403, "7"))),
            (basic(token), "shop", None),
            (format!("Bearer {token}"), "shop", None),
            (basic(token), "bank", Some((403, "7"))),
        ]
    };
    // Sampling strategies belong to no tenant, so the last caller does not apply.
    for (request, token, count) in [
        (
            node.post("zipkin/api/v2/spans", JSON, example("zipkin_json/v2")),
            WRITE,
            5,
        ),
        (node.post("zipkin/api/v1/spans", JSON, "[]"), WRITE, 5),
        (node.post("jaeger-http/api/traces", THRIFT, [0]), WRITE, 5),
        (node.get("jaeger-http/api/sampling?service=a"), WRITE, 4),
        (node.get("jaeger-sampling/?service=a"), WRITE, 4),
        (node.get("zipkin/api/v2/trace/a1"), READ, 5),
        (node.get("http/zipkin/api/v2/services"), READ, 5),
        (node.get("jaeger-query/api/traces/a1"), READ, 5),
        (node.get("http/jaeger/api/v3/services"), READ, 5),
        (node.post("jaeger-query/api/transform", JSON, "{}"), READ, 5),
    ] {
        for (credential, tenant, refusal) in &callers(token)[..count] {
            let sent = request.try_clone().unwrap().header("authorization", credential);
            let (status, text) = status_and_text(sent.header("x-scope-orgid", *tenant)).await;
            assert_eq!(
                (status > 299).then_some(status),
                refusal.map(|(status, _)| status),
                "{request:?}: {text}"
            );
        }
    }
    for (port, path, token, count) in [
        ("zipkin", REPORT, WRITE, 5),
        ("jaeger-grpc", POST_SPANS, WRITE, 5),
        ("jaeger-grpc", STRATEGY, WRITE, 4),
        ("jaeger-query", "/jaeger.api_v2.QueryService/GetServices", READ, 5),
        ("jaeger-api-grpc", "/jaeger.api_v3.QueryService/GetServices", READ, 5),
        ("http", "/jaeger.storage.v2.TraceReader/GetServices", READ, 5),
    ] {
        for (credential, tenant, refusal) in &callers(token)[..count] {
            let headers = [("authorization", &**credential), ("x-scope-orgid", tenant)];
            let got = grpc_call(node.running.addresses[port], path, &headers, framed(false, b"")).await;
            assert_eq!(
                got.code,
                refusal.map_or("0", |(_, code)| code),
                "{path}: {}",
                got.message
            );
        }
    }
    send_datagram(
        node.running.addresses["jaeger-binary"],
        &example("jaeger_thrift/binary-datagram"),
    );
    let services = |tenant| {
        status_and_text(
            node.get("zipkin/api/v2/services")
                .bearer_auth(READ)
                .header("x-scope-orgid", tenant),
        )
    };
    until(async || services("agents").await.1 == r#"["shop"]"#).await;
    assert_eq!(services("shop").await.1, r#"["front"]"#);
    until(async || status_and_text(node.get("zipkin/health")).await.0 == 200).await;
    node.running.stop().await;
}

#[tokio::test]
async fn query_apis_are_off_unless_configured_and_sampling_may_be_anonymous() {
    let node = start(&protected(
        "receivers: {zipkin: {address: 0}, jaeger: {sampling: {http: 0, anonymous: true}}}\n",
    ))
    .await;
    for url in [
        "zipkin/api/v2/services",
        "http/zipkin/api/v2/services",
        "http/jaeger/api/services",
    ] {
        assert_eq!(
            status_and_text(node.get(url).bearer_auth(READ).header("x-scope-orgid", "shop"))
                .await
                .0,
            404,
            "{url}"
        );
    }
    assert_eq!(
        node.json("jaeger-sampling/?service=a").await["probabilisticSampling"]["samplingRate"],
        0.001
    );
    node.running.stop().await;
}

#[test]
fn udp_beyond_this_machine_is_warned_of() {
    let settings = settings::parse(&protected(
        "receivers: {jaeger: {udp_compact: '0.0.0.0:6831', tenant: a}}\n",
    ))
    .unwrap();
    let warning = Exposure::of(&settings, settings.access.as_ref()).unwrap().to_string();
    assert!(
        warning.starts_with("0.0.0.0:6831") && warning.contains("without a token"),
        "{warning}"
    );
}
